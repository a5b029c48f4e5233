//! Checks that acknowledged removals, promotions and demotions hold.
//!
//! The checker sees only requests, replies and committed configurations, and not how the leader
//! records a hold.
//!
//! - `member-change-committed`: a configuration with the change was committed before the reply.
//! - `held-stays-learner`: a removed or demoted peer does not vote again before a promotion.
//!
//! A promotion without a definite reply may take effect later, but only in a term that had begun
//! when its requester gave up.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{Configuration, MemberChange, MemberError, PeerId, Term};

use crate::{
    scenario::member_op::verb,
    util::{text::text, violation::Found},
};

/// The membership requests of a run.
#[derive(Debug, Default)]
pub(crate) struct MemberChanges {
    open: BTreeMap<u64, Open>,
    /// For each peer, the last term in which a promotion without a reply may take effect.
    unanswered: BTreeMap<PeerId, Term>,
    /// The peers that must not become voters.
    held: BTreeSet<PeerId>,
}

#[derive(Clone, Copy, Debug)]
struct Open {
    change: MemberChange,
    peer: PeerId,
    /// The number of configurations that were committed before the request.
    since: usize,
    /// Whether a promotion of the same peer may be ordered after this request.
    contested: bool,
}

impl MemberChanges {
    /// Records a request at a peer in `term`, after `since` committed configurations.
    pub(crate) fn requested(
        &mut self,
        number: u64,
        (change, peer): (MemberChange, PeerId),
        term: Term,
        since: usize,
    ) {
        let mut contested = self.unanswered.get(&peer).is_some_and(|last| *last >= term);
        for other in self.open.values_mut().filter(|it| it.peer == peer) {
            contested |= other.change == MemberChange::Promote;
            other.contested |= change == MemberChange::Promote;
        }
        if change == MemberChange::Promote {
            self.held.remove(&peer);
        }
        let open = Open {
            change,
            peer,
            since,
            contested,
        };
        self.open.insert(number, open);
    }

    /// Checks a reply, given the highest term so far and all committed configurations.
    pub(crate) fn answered(
        &mut self,
        number: u64,
        outcome: Result<(), MemberError>,
        term: Term,
        committed: &[Configuration],
    ) -> Result<(), Found> {
        let Some(open) = self.open.remove(&number) else {
            let detail = format!("membership request {number} gets a second reply");
            return Err(Found::new("answered-once", detail));
        };
        let Open { change, peer, .. } = open;
        if outcome.is_err() {
            if change == MemberChange::Promote {
                let last = self.unanswered.entry(peer).or_default();
                *last = term.max(*last);
            }
            return Ok(());
        }
        let shows = |it: &Configuration| match change {
            MemberChange::Remove => it.life_of(peer).is_none(),
            MemberChange::Promote => votes(it, peer),
            _ => !votes(it, peer),
        };
        let mut later = committed.iter().skip(open.since);
        if !later.any(|it| !it.is_joint() && shows(it)) {
            let verb = verb(change);
            let detail = text!("the request to {verb} {} succeeded without a commit", peer);
            return Err(Found::new("member-change-committed", detail));
        }
        if change != MemberChange::Promote && !open.contested {
            self.held.insert(peer);
        }
        Ok(())
    }

    /// Returns true if there is a peer that must not become a voter.
    pub(crate) fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Checks the latest committed configuration.
    pub(crate) fn judge(&self, committed: &Configuration) -> Result<(), Found> {
        match self.held.iter().find(|peer| votes(committed, **peer)) {
            None => Ok(()),
            Some(peer) => Err(Found::new(
                "held-stays-learner",
                text!(
                    "{} was removed or demoted, and votes without a promotion",
                    peer
                ),
            )),
        }
    }
}

fn votes(configuration: &Configuration, peer: PeerId) -> bool {
    configuration.voters.iter().any(|it| it.peer == peer)
}
