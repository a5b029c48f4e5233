//! Upgrades: which version of the state machine the group's commands are applied by.
//!
//! **The problem.** Replicas agree only while the same code runs on each of them. A new binary
//! whose machine does something else with the same command must not do it before all the others do.
//!
//! **The rule.** The version in effect is part of the replicated state. A history begins at version
//! 1; an entry [`Body::Upgrade`] in the log changes it for every command after it, on every peer
//! at the same place, and never back. A peer runs a command only if its machine reads the version
//! in effect there. So replicas cannot part, whoever was started with whatever; what is left is
//! that nobody be shut out, and that is what the leader's care is for.
//!
//! **Who says what.** Each peer states the range of versions that its machine reads in every ack,
//! and a leader keeps it with the stream: a follower that was started anew has a new link,
//! which begins a new stream, in which it has said nothing yet. Nothing of it is durable.
//!
//! **When the leader proposes.** At a heartbeat, once it has committed an entry of its term and its
//! state has been given that entry and every upgrade before it, so that it knows the version in
//! effect: if every member of the committed configuration (voters, learners and itself) has stated
//! its range, was heard just now, and all of them read a version higher than the one in effect, the
//! highest of those. Nobody has to ask. The decision to upgrade is the operator's, and it is made
//! by starting the last peer with the new binary; a second step would be forgotten, and its lack
//! shows nowhere. Whoever wants to keep a way back lets the machine say that it reads no more than
//! it did until the time has come. A member that is gone holds the upgrade up until it is back or
//! let go.
//!
//! **A new group.** The leader of a log without commands does not wait for a heartbeat, and holds
//! the first commands back until it has proposed the upgrade. Otherwise a race would decide which
//! version applies them. The hold ends when a member states that it cannot upgrade, and after one
//! election timeout at the latest.
//!
//! | what happens | what follows |
//! |---|---|
//! | the leader is lost before the entry commits | the next one looks anew; a second does no harm |
//! | a member comes back with an older binary | it stops before the first command it cannot run |
//! | a peer joins that cannot run it | it stays a learner, stops, and is told why |
//! | a leader cannot run it | it appends no command, and transfers leadership to a voter that can |
//! | no voter can | a learner that can replaces the leader ([`super::membership::leave`]) |
//! | the last voter that can wants to go | it stays until another one can |
//!
//! A peer that is *too old* keeps its log, acknowledges and votes: the group counts on that. It
//! waits longer before it campaigns, since somebody who can lead to some purpose may be there. It
//! gives no reads. It goes on applying what no machine is needed for, because an upgrade may be
//! what it waits for: a group all of whose members read 2 and 3 begins at 1, and its leader orders
//! no command before it has upgraded.
//!
//! Rejected: to refuse a peer that is too old at the door. It may hold the one copy that a quorum
//! needs. Rejected: to let it drop the entries that it cannot apply. If all members are too old,
//! because somebody has taken the new binary back everywhere, the entries are all there is.
//!
//! What stands in a log must be read by whoever starts from it: a binary that no longer runs a
//! version cannot replay commands of that version, and needs a snapshot of a peer that could.

use super::{Raft, replication::progress::Progress, role::RoleState};
use crate::{
    canary::Canary,
    client::{Reply, RequestId},
    cursor::{Cursor, Index},
    entry::Body,
    outbox::Outbox,
    time::Time,
    versions::Versions,
};

/// What a peer knows of the version in effect.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct ActiveVersion {
    /// What the machine here reads.
    pub(super) versions: Versions,
    /// The version after the entry at `upto`.
    version: u32,
    /// The last entry that the state was given.
    pub(super) upto: Index,
    /// Where the last upgrade stands that this peer has proposed; another leader may have replaced
    /// it.
    proposed: Cursor,
    /// When this peer first held a command back for the upgrade of a new group.
    held_since: Option<Time>,
}

impl ActiveVersion {
    /// Starts at the beginning of a history.
    pub(super) fn new(versions: Versions) -> Self {
        Self {
            versions,
            version: Versions::BEGINNING,
            upto: Index(0),
            proposed: Cursor::ZERO,
            held_since: None,
        }
    }
}

impl Raft {
    /// Takes note of the version in effect after the last entry that the state was given.
    pub(crate) fn note_version(&mut self, upto: Index, version: u32, out: &mut Outbox) {
        self.active_version.upto = upto;
        self.active_version.version = version;
        if self.is_too_old() {
            self.reads.refuse(&Reply::TooOld, out);
        }
    }

    /// Returns the version in effect, if the state here is of this log: else it is not known.
    fn version_in_effect(&self) -> Option<u32> {
        let known = !self.lacks_state && self.active_version.upto >= self.log.base().index;
        known.then_some(self.active_version.version)
    }

    /// Returns the versions that this peer agrees to. An operator's hold excludes those that are
    /// later than both the held version and the one in effect.
    pub(super) fn accepted_versions(&self) -> Versions {
        let ActiveVersion {
            versions, version, ..
        } = self.active_version;
        let held = self.directory.own.held_version;
        let last = held.map_or(u32::MAX, |held| held.max(version).max(versions.first()));
        Versions::new(versions.first()..=versions.last().min(last)).unwrap_or(versions)
    }

    /// Tells whether the machine here cannot run what comes next, for all that is known.
    pub(super) fn is_version_unsupported(&self) -> bool {
        let version = self.version_in_effect();
        version.is_some_and(|version| !self.active_version.versions.contains(version))
    }

    /// Tells whether the version in effect is newer than all that the machine here reads.
    pub(crate) fn is_too_old(&self) -> bool {
        let version = self.version_in_effect();
        version.is_some_and(|version| version > self.active_version.versions.last())
    }

    /// Refuses a read of a state that the machine here does not read.
    pub(super) fn refuse_too_old(&self, request: RequestId, out: &mut Outbox) -> bool {
        let refused = self.is_too_old();
        if refused {
            out.mark("upgrade.read_refused");
            out.reply(request, Reply::TooOld);
        }
        refused
    }

    /// Tells whether a follower has said that it runs the version in effect; any does if nobody
    /// knows which that is.
    pub(super) fn runs_what_is_in_effect(&self, follower: &Progress) -> bool {
        self.version_in_effect().is_none_or(|version| {
            let stated = follower.versions;
            stated.is_some_and(|versions| versions.contains(version))
        })
    }

    /// On the leader: proposes the next upgrade if it is due, or steps back if it cannot run what
    /// is in effect.
    pub(super) fn tick_upgrade(&mut self, now: Time, out: &mut Outbox) {
        if !self.is_established_leader() || self.is_transferring() {
            return;
        }
        if let Some(version) = self.next_version(now).filter(|_| !self.is_too_old()) {
            self.propose_upgrade(version, out);
        } else if self.stays_version_unsupported() {
            out.mark(if self.is_too_old() {
                "upgrade.leader_is_too_old"
            } else {
                "upgrade.leader_is_too_new"
            });
            self.transfer_before_leave(now, out);
        }
    }

    /// On the leader: upgrades a group that has no commands yet as soon as possible. Returns true
    /// while commands must wait for that.
    pub(super) fn upgrade_new_group(&mut self, now: Time, out: &mut Outbox) -> bool {
        if !self.can_upgrade_before_first_command() {
            return false;
        }
        if let Some(version) = self.next_version(now) {
            self.propose_upgrade(version, out);
        }
        if self.upgrades() || !self.proposals.has_queued() {
            return false;
        }
        let held_since = *self.active_version.held_since.get_or_insert(now);
        now.since(held_since) < self.profile.election_min
    }

    /// Returns true if the log has no command, and no member is known to lack a newer version.
    fn can_upgrade_before_first_command(&self) -> bool {
        let (RoleState::Leader(leader), Some(version)) = (&self.role, self.version_in_effect())
        else {
            return false;
        };
        let has_newer = |versions: Versions| versions.last() > version;
        let mut stated = leader.followers.values().filter_map(|it| it.versions);
        has_newer(self.accepted_versions())
            && self.log.base() == Cursor::ZERO
            && stated.all(has_newer)
            && !self.log.entries().iter().any(|it| it.body.is_command())
    }

    fn propose_upgrade(&mut self, version: u32, out: &mut Outbox) {
        if let Some(cursor) = self.propose(Body::Upgrade { version }, out) {
            out.mark("upgrade.proposed");
            self.active_version.proposed = cursor;
        }
    }

    /// Tells whether the machine here cannot run what comes next, and will not either.
    pub(super) fn stays_version_unsupported(&self) -> bool {
        self.is_version_unsupported() && !self.upgrades()
    }

    /// Tells whether an upgrade that this peer has proposed is still to come.
    fn upgrades(&self) -> bool {
        let ActiveVersion { upto, proposed, .. } = self.active_version;
        let stands = self.log.term_at(proposed.index) == Some(proposed.term);
        upto < proposed.index && stands
    }

    /// Returns the version to upgrade to, if all members can.
    fn next_version(&self, now: Time) -> Option<u32> {
        let RoleState::Leader(leader) = &self.role else {
            return None;
        };
        let (versions, upto) = (self.accepted_versions(), self.active_version.upto);
        let version = self.version_in_effect()?;
        let (changed_at, configuration) = self.configurations.latest();
        if upto < leader.first || self.upgrades() || changed_at > self.commit {
            return None;
        }
        if self.planted.has(Canary::UpgradeUnheard) {
            return Some(versions.last()).filter(|last| *last > version);
        }
        let mut common = versions;
        for member in configuration.members() {
            if member != self.me {
                let other = leader.followers.get(&member)?;
                if now.since(other.last_contact) >= self.profile.election_min {
                    return None;
                }
                common = common.common_with(other.versions?)?;
            }
        }
        Some(common.last()).filter(|last| *last > version)
    }
}
