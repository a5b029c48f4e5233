//! Checks the commit rule: a leader commits only entries of its own term that are durable on a
//! quorum of the effective configuration (Raft, sections 5.3 and 5.4.2, figure 8; joint: section
//! 6).
//!
//! Whenever a leader's commit index advances, the checker compares it with the durable logs. A
//! voter that has crashed since its ack still counts, because the entry was durable when it acked.
//! An entry of an earlier term can be on a majority and still be overwritten. It commits only
//! together with an entry of the leader's term, so the new commit index must point to such an
//! entry.
//!
//! A peer that has dissolved the history has dropped its log, after the dissolve entry committed.
//! It need not still hold the later entries that it acked, because they have no effect.

use quorate_core::{Cursor, GroupId, GroupView, Index, Member, Role, Term};

use super::synced::Synced;
use crate::util::{text::text, violation::Found};

/// The commit index that was last checked, for one run of a peer's process.
#[derive(Debug, Default)]
pub(crate) struct CommitQuorum {
    judged: Index,
    /// The term in which the peer was leader at the last check, if any.
    led: Option<Term>,
    /// The cursor of the checkpoint that the peer started from. It was committed earlier.
    began: Cursor,
}

impl CommitQuorum {
    /// Records the cursor at which the peer's state starts.
    pub(crate) fn begins(&mut self, at: Cursor) {
        self.began = at;
    }

    /// Checks one peer. `synced_of` returns the model of a member's durable logs.
    pub(crate) fn observe<'a>(
        &mut self,
        group: GroupId,
        view: &GroupView<'_>,
        synced_of: impl Fn(Member) -> Option<&'a Synced>,
    ) -> Result<(), Found> {
        let leads = (view.role == Role::Leader).then_some(view.ballot.term);
        let before = std::mem::replace(&mut self.led, leads);
        if view.commit == self.judged {
            return Ok(());
        }
        self.judged = view.commit;
        let (Some(leads), Some(term)) = (leads, view.term_at(view.commit)) else {
            return Ok(());
        };
        let cursor = Cursor::new(term, view.commit);
        // A checkpoint's cursor was committed under an earlier configuration.
        if cursor == self.began {
            return Ok(());
        }
        if before == Some(leads) && term != leads {
            return Err(Found::new(
                "commits-its-own-term",
                text!(
                    "the leader of {} advances its commit index to {cursor}, an entry of an \
                     earlier term",
                    leads
                ),
            ));
        }
        let holds = |member: Member| {
            synced_of(member)
                .and_then(|synced| synced.log(group))
                .is_some_and(|log| {
                    let dissolved = |genesis| log.tombstones.contains(&genesis);
                    log.covers(cursor) || view.genesis.is_some_and(dissolved)
                })
        };
        if view.configuration.quorum(holds) {
            return Ok(());
        }
        let copies: Vec<Member> = view
            .configuration
            .all_voters()
            .into_iter()
            .filter(|member| holds(*member))
            .collect();
        Err(Found::new(
            "committed-on-a-quorum",
            text!(
                "the leader commits {cursor}, which is durable only on {} of {}",
                copies,
                view.configuration
            ),
        ))
    }
}
