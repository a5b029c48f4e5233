//! Checks that a vote or an acknowledgement is sent only after its state is durable.
//!
//! Reads what peers send: a granted vote must be the durable ballot, an ack must not exceed the
//! durable log nor speak of a term that a crash could take back. The checker sits where the frame
//! leaves, so a promise that was lost on the way, and did no harm this time, is found all the same.

use quorate_core::{
    Member, PeerId,
    wire::{Control, Envelope, Message},
};

use super::synced::DurableLog;
use crate::util::{text::text, violation::Found};

/// Judges one message that `from`, with this durable log of the group, sends to the peer `to`.
pub(crate) fn judge(
    from: Member,
    to: PeerId,
    message: &Control,
    log: Option<&DurableLog>,
) -> Result<(), Found> {
    let Control::Group(Envelope { address, message }) = message else {
        return Ok(());
    };
    match message {
        Message::Voted {
            term,
            granted: true,
        } => {
            let ballot = log.map(|log| log.ballot).unwrap_or_default();
            // A later ballot keeps the promise of an earlier one.
            let kept = ballot.term > *term
                || (ballot.term == *term
                    && ballot.voted_for
                        == Some(Member {
                            peer: to,
                            incarnation: address.to,
                        }));
            if !kept {
                return Err(Found::new(
                    "promise-after-sync",
                    text!(
                        "{} votes for {} in {}, but its durable state is {}",
                        from,
                        to,
                        term,
                        ballot
                    ),
                ));
            }
        }
        Message::Ack { term, matched, .. } => {
            let durable = log.map(|log| log.ballot).unwrap_or_default();
            if durable.term < *term {
                return Err(Found::new(
                    "promise-after-sync",
                    text!(
                        "{} follows {} in {}, but its durable state is {}",
                        from,
                        to,
                        term,
                        durable
                    ),
                ));
            }
            let last = log.map(|log| log.last()).unwrap_or_default();
            if last < *matched {
                return Err(Found::new(
                    "promise-after-sync",
                    text!(
                        "{} acknowledges {} to {}, but its durable log ends at {}",
                        from,
                        matched,
                        to,
                        last
                    ),
                ));
            }
        }
        Message::Accept(genesis) if log.and_then(|log| log.genesis) != Some(*genesis) => {
            return Err(Found::new(
                "promise-after-sync",
                text!("{} accepts {} before that is durable", from, genesis),
            ));
        }
        _ => {}
    }
    Ok(())
}
