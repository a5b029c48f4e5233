//! The quiescent groups of a peer, in one set for each other peer and direction.
//!
//! A set has the only timers of its groups. `peer::quiescence` sends and receives its messages.

use std::{collections::BTreeMap, time::Duration};

use super::Group;
use crate::{
    id::{GroupId, Member, PeerId},
    profile::GroupProfile,
    raft::{Raft, replication::heartbeat::aligned},
    time::Time,
    wire::{Slot, Slots},
};

/// The other peer of a set, by its role in the set's groups.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Remote {
    Leader(PeerId),
    Follower(PeerId),
}

/// All sets of a peer. No set is empty.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct QuiescentSets(BTreeMap<Remote, Set>);

#[derive(Clone, Hash, Debug)]
struct Set {
    groups: BTreeMap<Slot, GroupId>,
    /// The keys of `groups`.
    slots: Slots,
    /// The shortest heartbeat interval of the groups that have been in this set.
    interval: Duration,
    /// Their shortest election timeout.
    timeout: Duration,
    /// When the next link heartbeat is sent; never to a leader.
    heartbeat_at: Time,
    /// When all groups wake unless the other peer is heard. No timeout of theirs ends earlier.
    expires_at: Time,
    /// When the last link heartbeat or ack arrived.
    heard: Time,
    /// When bulk data was last arriving from a leader.
    traffic: Time,
}

impl QuiescentSets {
    /// Returns when a link heartbeat is due or a set expires. Cost: O(sets).
    #[inline]
    pub(crate) fn deadline(&self) -> Time {
        let due = self.0.values().map(|it| it.heartbeat_at.min(it.expires_at));
        due.min().unwrap_or(Time::NEVER)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if the set of `remote` has a group in `slot`.
    pub(crate) fn is_taken(&self, remote: Remote, slot: Slot) -> bool {
        let set = self.0.get(&remote);
        set.is_some_and(|set| set.groups.contains_key(&slot))
    }

    /// Adds a group that has just quiesced to the set that it shares with `member`.
    pub(crate) fn insert(&mut self, id: GroupId, raft: &Raft, member: Member) {
        let (Some(quiescent), Some(contact)) = (raft.quiescent(), raft.last_contact(member)) else {
            return;
        };
        let GroupProfile {
            heartbeat,
            election_min,
            ..
        } = *raft.profile();
        let (remote, slack) = (remote(raft.is_leader(), member), raft.slack(member));
        let (heartbeat, election_min) = (heartbeat + slack, election_min + slack);
        let set = self.0.entry(remote).or_insert_with(|| Set {
            groups: BTreeMap::new(),
            slots: Slots::default(),
            interval: heartbeat,
            timeout: election_min,
            heartbeat_at: Time::NEVER,
            expires_at: Time::NEVER,
            heard: Time(0),
            traffic: Time(0),
        });
        set.groups.insert(quiescent.slot, id);
        set.slots.insert(quiescent.slot);
        set.interval = set.interval.min(heartbeat);
        set.timeout = set.timeout.min(election_min);
        set.expires_at = set.expires_at.min(contact.after(election_min));
        if raft.is_leader() {
            set.heartbeat_at = set.heartbeat_at.min(aligned(quiescent.since, heartbeat));
        }
    }

    /// Takes a quiescent group out of its sets, and restarts its timers from theirs.
    #[cold]
    pub(crate) fn wake(&mut self, now: Time, raft: &mut Raft) {
        let Some(quiescent) = raft.quiescent() else {
            return;
        };
        let leads = raft.is_leader();
        let mut traffic = None;
        raft.wake(now, |member| {
            let remote = remote(leads, member);
            let set = self.0.get_mut(&remote)?;
            set.groups.remove(&quiescent.slot)?;
            set.slots.remove(quiescent.slot);
            let heard = set.heard;
            traffic = (!leads).then_some((member.peer, set.traffic));
            if set.groups.is_empty() {
                self.0.remove(&remote);
            }
            (heard > quiescent.since).then_some(heard)
        });
        if let Some((leader, at)) = traffic {
            raft.on_bulk_traffic(leader, at);
        }
    }

    /// Returns when `member` was last heard, by a group's own messages or by its link.
    pub(crate) fn last_contact(&self, raft: &Raft, member: Member) -> Option<Time> {
        let own = raft.last_contact(member)?;
        let set = self.0.get(&remote(raft.is_leader(), member));
        let covering = set.zip(raft.quiescent());
        let covering = covering.filter(|(set, quiescent)| {
            set.heard > quiescent.since && set.groups.contains_key(&quiescent.slot)
        });
        Some(covering.map_or(own, |(set, _)| own.max(set.heard)))
    }

    /// Returns the slots in the set of `remote`.
    pub(crate) fn slots(&self, remote: Remote) -> Slots {
        let set = self.0.get(&remote);
        set.map(|set| set.slots.clone()).unwrap_or_default()
    }

    /// Returns the groups that have one of `slots` in the set of `remote`.
    pub(crate) fn groups(&self, remote: Remote, slots: &Slots) -> Vec<GroupId> {
        let set = self.0.get(&remote);
        let group = |slot| set?.groups.get(&slot).copied();
        slots.iter().filter_map(group).collect()
    }

    /// Records a link heartbeat or an ack that covers all groups in the set of `remote`.
    pub(crate) fn note_heard(&mut self, now: Time, remote: Remote) {
        if let Some(set) = self.0.get_mut(&remote) {
            (set.heard, set.expires_at) = (now, now.after(set.timeout));
        }
    }

    /// Records that bulk data from `leader` was arriving at `at`.
    pub(crate) fn note_traffic(&mut self, leader: PeerId, at: Time) {
        if let Some(set) = self.0.get_mut(&Remote::Leader(leader)) {
            set.traffic = set.traffic.max(at);
        }
    }

    /// Returns the groups of all sets whose other peer has been silent for too long.
    pub(crate) fn expired(&self, now: Time) -> Vec<GroupId> {
        let sets = self.0.values().filter(|set| set.expires_at <= now);
        sets.flat_map(|set| set.groups.values().copied()).collect()
    }

    /// Passes each link heartbeat that is due to `send`, and schedules the next one.
    pub(crate) fn send_heartbeats(&mut self, now: Time, mut send: impl FnMut(PeerId, Slots)) {
        for (remote, set) in &mut self.0 {
            if let Remote::Follower(peer) = remote
                && set.heartbeat_at <= now
            {
                set.heartbeat_at = aligned(now, set.interval);
                send(*peer, set.slots.clone());
            }
        }
    }
}

fn remote(leads: bool, member: Member) -> Remote {
    if leads {
        Remote::Follower(member.peer)
    } else {
        Remote::Leader(member.peer)
    }
}

impl Group {
    /// Returns true if the group is quiescent.
    #[inline]
    pub(crate) fn is_quiescent(&self) -> bool {
        let raft = self.raft.as_ref();
        raft.is_some_and(|raft| raft.quiescent().is_some())
    }

    /// Returns true if the state has applied the whole log, and no catch-up is in progress.
    pub(crate) fn is_state_current(&self) -> bool {
        let commit = self.raft.as_ref().map(Raft::commit);
        self.history.has_begun()
            && commit == Some(self.applier.applied.index)
            && self.state_sync.session.is_none()
    }
}
