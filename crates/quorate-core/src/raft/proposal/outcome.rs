//! Translation of a proposal's outcome into the reply to its client.
//!
//! [`crate::raft::proposal`] defines when each outcome occurs. The client table answers for a
//! command that was applied before (dissertation, section 6.3).

use super::queue::Proposals;
use crate::{
    client::Reply,
    cursor::{Cursor, Term},
    limits,
    outbox::Outbox,
    state_op::{Applied, Recalled},
    wire::{ForwardOutcome, Outcomes, Replication},
};

/// Returns the outcome of the entry at `cursor`. `sent` is true if a log may hold another copy.
#[inline]
pub(in crate::raft) fn of_entry(cursor: Cursor, sent: bool, applied: Applied) -> ForwardOutcome {
    let outcome = match applied {
        Applied::Outcome(outcome) => ForwardOutcome::Committed { cursor, outcome },
        Applied::Repeated(remembered) => ForwardOutcome::Committed {
            cursor: remembered.cursor,
            outcome: remembered.outcome,
        },
        Applied::Registered => ForwardOutcome::Registered { cursor },
        Applied::Expired => ForwardOutcome::Expired,
        Applied::Dropped => ForwardOutcome::Dropped,
        Applied::Full => ForwardOutcome::Busy,
        Applied::Superseded => ForwardOutcome::Superseded,
        Applied::Silent => ForwardOutcome::Unknown,
    };
    adjust_for_copies(sent, outcome)
}

/// Turns the outcomes that promise "not applied" into `Unknown` if a log may hold another copy. A
/// client can be released between two copies.
pub(in crate::raft) fn adjust_for_copies(sent: bool, outcome: ForwardOutcome) -> ForwardOutcome {
    match outcome {
        ForwardOutcome::Busy | ForwardOutcome::Expired if sent => ForwardOutcome::Unknown,
        outcome => outcome,
    }
}

/// Returns the outcome that the client table reports, or `None` if it has not seen the command.
pub(in crate::raft) fn known(recalled: &Recalled) -> Option<ForwardOutcome> {
    Some(match recalled {
        Recalled::Applied(remembered) => ForwardOutcome::Committed {
            cursor: remembered.cursor,
            outcome: remembered.outcome.clone(),
        },
        // A copy may have been applied before the client expired.
        Recalled::Expired => ForwardOutcome::Unknown,
        Recalled::Dropped => ForwardOutcome::Dropped,
        Recalled::NotSeen => return None,
    })
}

#[inline]
pub(in crate::raft) fn reply(outcome: ForwardOutcome) -> Reply {
    match outcome {
        ForwardOutcome::Committed { cursor, outcome } => Reply::Committed { cursor, outcome },
        ForwardOutcome::Registered { cursor } => Reply::Registered { cursor },
        ForwardOutcome::Busy | ForwardOutcome::NotLeader => Reply::Busy,
        ForwardOutcome::Unknown => Reply::Unknown,
        ForwardOutcome::Superseded => Reply::Superseded,
        ForwardOutcome::Expired => Reply::Expired,
        ForwardOutcome::Dropped => Reply::Dropped,
    }
}

impl Proposals {
    /// Sends the pending outcomes of forwarded proposals to the peers that forwarded them.
    pub(in crate::raft) fn flush_outcomes(&mut self, term: Term, out: &mut Outbox) {
        if self.outcomes.is_empty() {
            return;
        }
        for (member, outcomes) in std::mem::take(&mut self.outcomes) {
            let mut rest = outcomes.into_iter().peekable();
            while rest.peek().is_some() {
                let mut bytes = 0;
                let mut part = Vec::new();
                while let Some((_, outcome)) = rest.peek() {
                    let size = 32
                        + match outcome {
                            ForwardOutcome::Committed { outcome, .. } => outcome.len(),
                            _ => 0,
                        };
                    if !part.is_empty()
                        && (bytes + size > limits::APPEND_BYTES
                            || part.len() == limits::APPEND_ENTRIES)
                    {
                        break;
                    }
                    bytes += size;
                    part.extend(rest.next());
                }
                out.frame(
                    member,
                    Replication::Outcomes(Outcomes {
                        term,
                        outcomes: part,
                    }),
                );
            }
        }
    }
}
