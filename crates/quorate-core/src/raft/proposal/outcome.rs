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

/// Says what came of the entry at `cursor`; `sent` tells whether another copy may stand in a log.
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
    in_view_of(sent, outcome)
}

/// Takes back what cannot be said of a command of which another copy may stand in a log: that it
/// was surely not applied.
pub(in crate::raft) fn in_view_of(sent: bool, outcome: ForwardOutcome) -> ForwardOutcome {
    match outcome {
        ForwardOutcome::Busy if sent => ForwardOutcome::Unknown,
        outcome => outcome,
    }
}

/// Returns what can be told of a command that the client table was asked for.
pub(in crate::raft) fn known(recalled: &Recalled) -> Option<ForwardOutcome> {
    Some(match recalled {
        Recalled::Applied(remembered) => ForwardOutcome::Committed {
            cursor: remembered.cursor,
            outcome: remembered.outcome.clone(),
        },
        Recalled::Expired => ForwardOutcome::Expired,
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
    /// Sends others the outcomes of their proposals.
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
