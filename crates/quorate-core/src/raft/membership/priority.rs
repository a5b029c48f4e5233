//! Leader priority: the leader transfers leadership to a healthy voter with a higher priority.
//!
//! Priority never affects an election, so it cannot delay a failover. The target must be caught up
//! and must have answered without a pause for [`STABLE_TIMEOUTS`] election timeouts, which keeps a
//! crash-looping peer from taking over. Equal priorities never cause a transfer.
//!
//! A leader that was itself elected by a transfer waits [`PAUSE_TIMEOUTS`] election timeouts,
//! because an operator or a slow disk moved leadership on purpose. That pause does not apply to a
//! voter that has reconnected since, such as the old leader after a restart. The same pause follows
//! every attempt, because a failed transfer blocks writes for an election timeout.

use crate::{
    id::Member,
    outbox::Outbox,
    raft::{Raft, replication::progress::Progress},
    time::Time,
};

/// 3 s with the default profile.
const STABLE_TIMEOUTS: u32 = 6;

/// 60 s with the default profile.
const PAUSE_TIMEOUTS: u32 = 120;

/// The times that limit a leader's transfers by priority.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct PriorityTimers {
    /// Whether the term began with a transfer.
    is_transferee: bool,
    /// The first heartbeat of a term that began with a transfer.
    transferred_at: Option<Time>,
    next_attempt: Time,
}

impl PriorityTimers {
    pub(super) fn new(is_transferee: bool) -> Self {
        Self {
            is_transferee,
            ..Self::default()
        }
    }
}

impl Raft {
    /// Starts a transfer to the best voter with a higher priority, if one is due.
    pub(in crate::raft) fn tick_priority(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        if leader.membership.priority.is_transferee {
            leader.membership.priority.transferred_at.get_or_insert(now);
        }
        let (index, configuration) = self.configurations.latest();
        if now < leader.membership.priority.next_attempt
            || index > self.commit.index()
            || configuration.is_joint()
        {
            return;
        }
        let Some(target) = self.preferred_voter(now) else {
            return;
        };
        self.start_transfer(now, Some(target.peer), out)
            .unwrap_or_default();
        if self.transferee() == Some(target)
            && let Some(leader) = self.role.leader_mut()
        {
            out.mark("transfer.by_priority");
            let pause = self.profile.election_max.saturating_mul(PAUSE_TIMEOUTS);
            leader.membership.priority.next_attempt = now.after(pause);
        }
    }

    /// Returns true if a transfer made this peer the leader less than an election timeout ago.
    pub(super) fn is_recent_transferee(&self, now: Time) -> bool {
        let Some(leader) = self.role.leader() else {
            return false;
        };
        let is_recent = |at| now.since(at) < self.profile.election_max;
        leader.membership.priority.is_transferee
            && leader
                .membership
                .priority
                .transferred_at
                .is_none_or(is_recent)
    }

    /// Returns true if `member` is a voter with a higher priority than this peer.
    pub(in crate::raft) fn has_higher_priority(&self, member: Member) -> bool {
        let own = self.peers.directory().own.leader_priority;
        let contact = self.peers.directory().others.get(&member.peer);
        contact.is_some_and(|contact| contact.profile.leader_priority > own)
            && self.configurations.latest().1.is_voter(member)
    }

    fn preferred_voter(&self, now: Time) -> Option<Member> {
        let leader = self.role.leader()?;
        let timeout = self.profile.election_max;
        let rank = |(member, progress): (&Member, &Progress)| {
            let contact = self.peers.directory().others.get(&member.peer)?;
            let priority = contact.profile.leader_priority;
            if priority <= self.peers.directory().own.leader_priority {
                return None;
            }
            let paused = Some(contact.linked_at) <= leader.membership.priority.transferred_at;
            let wait = if paused {
                PAUSE_TIMEOUTS
            } else {
                STABLE_TIMEOUTS
            };
            let stable = now.since(progress.stable_since().max(contact.linked_at));
            let fit = self.configurations.latest().1.voters.contains(member)
                && !self.is_poor_leader(*member)
                && !self.has_left_backlog(now, *member)
                && stable >= timeout.saturating_mul(wait)
                && self.promotion_obstacle(now, *member).is_none();
            fit.then_some((priority, *member))
        };
        let best = leader.followers.iter().filter_map(rank).max();
        best.map(|(_, member)| member)
    }
}
