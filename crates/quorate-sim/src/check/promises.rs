//! Checks that a vote or an acknowledgement is sent only after its state is durable.
//!
//! A granted vote must match the durable hard state. An ack must not exceed the durable log, and
//! its term must be durable. The checker inspects frames as they are sent, so it also finds a
//! premature promise that the network happened to lose.

use quorate_core::{
    Member, PeerId,
    wire::{Control, Envelope, Message},
};

use super::synced::DurableLog;
use crate::util::{text::text, violation::Found};

/// Checks a message that `from` sends to `to`. `log` is the sender's durable log of the group.
pub(crate) fn judge(
    from: Member,
    to: PeerId,
    message: &Control,
    log: Option<&DurableLog>,
) -> Result<(), Found> {
    let Control::Group(Envelope { address, message }) = message else {
        return Ok(());
    };
    let durable = log.map(|log| log.ballot).unwrap_or_default();
    let detail = match message {
        Message::Voted {
            term,
            granted: true,
        } => {
            let candidate = Member {
                peer: to,
                incarnation: address.to,
            };
            // A later durable term also prevents a second vote in this term.
            let is_vote = durable.term == *term && durable.voted_for == Some(candidate);
            if is_vote || durable.term > *term {
                return Ok(());
            }
            text!("votes for {} in {}, but has {}", to, term, durable)
        }
        Message::Ack { term, .. } if durable.term < *term => {
            text!("follows {} in {}, but has {}", to, term, durable)
        }
        Message::Ack { matched, .. } => {
            let last = log.map(|log| log.last()).unwrap_or_default();
            if last >= *matched {
                return Ok(());
            }
            text!("acks {} to {}, but has only {}", matched, to, last)
        }
        Message::Accept(genesis) if log.and_then(|log| log.genesis) != Some(*genesis) => {
            text!("accepts {}, which is not", genesis)
        }
        _ => return Ok(()),
    };
    let detail = text!("{} {detail} on disk", from);
    Err(Found::new("promise-after-sync", detail))
}
