//! State machine upgrades, which select the version that applies the group's commands.
//!
//! **Problem.** Replicas agree only while they apply commands in the same way. A new binary must
//! not change a command's behaviour before all other replicas can do the same.
//!
//! **Rule.** The *active version* is part of the replicated state. A history starts at version 1. A
//! [`Body::Upgrade`] entry raises the version for all later commands, at the same index on every
//! peer, and nothing lowers it. A peer applies a command only if its machine supports the active
//! version. So replicas cannot diverge, whichever binaries they run. The leader's remaining job is
//! to avoid locking a member out.
//!
//! **Reporting.** Every ack states the range of versions that the sender supports. The leader keeps
//! the range in memory, per replication stream. A restarted follower has a new stream, so its range
//! is unknown until its next ack.
//!
//! **Proposing.** At a heartbeat, the leader proposes the highest version that all members support,
//! if that is above the active version and these conditions hold:
//!
//! - The leader knows the active version: it has committed an entry of its term, and has passed
//!   that entry and all earlier upgrades to its state machine.
//! - The latest configuration is committed.
//! - Every voter and learner has stated its range and has responded recently.
//!
//! The operator triggers an upgrade by starting the last peer with the new binary. A separate
//! command would be easy to forget, and nothing would show the omission. To keep a rollback
//! possible, let the machine report only its old versions until the upgrade is wanted. An
//! unreachable member delays the upgrade until it returns or is removed.
//!
//! **A new group.** The leader of a log without commands does not wait for a heartbeat, and holds
//! the first commands back until it has proposed the upgrade. Otherwise a race would decide which
//! version applies them. The hold ends when a member states that it cannot upgrade, and after one
//! election timeout at the latest.
//!
//! | Event | Result |
//! |---|---|
//! | the leader fails before the entry commits | the next one checks again; a repeat is harmless |
//! | a member restarts with an older binary | it stops before the first command it cannot run |
//! | a joining peer cannot run the version | it stays a learner, stops applying and reports why |
//! | the leader cannot run it | it appends no command, and transfers to a voter that can |
//! | no voter can run it | a learner that can replaces the leader ([`super::membership::leave`]) |
//! | the last voter that can run it asks to leave | it stays until another voter can |
//!
//! A peer is *too old* if the active version is above its range. It keeps its log, acknowledges and
//! votes, because the group depends on that. It serves no reads, and campaigns later than the peers
//! that can serve clients. It misses changes to the access records, so in a group that has those,
//! the leader refuses its writes.
//!
//! A peer that cannot run the active version still applies entries other than commands, because it
//! may be waiting for an upgrade. For example, a group whose members all support only versions 2
//! and 3 starts at version 1, and its leader appends no command until it has upgraded.
//!
//! Rejected alternatives:
//!
//! - Refuse the link of a peer that is too old. That peer may hold the one copy that a quorum
//!   needs.
//! - Let that peer drop the entries that it cannot apply. If the new binary was rolled back on all
//!   members, those entries are the only copy of the data.
//!
//! A binary that has dropped support for a version cannot replay that version's commands. It needs
//! a snapshot from a peer that has applied them.

use super::{Raft, replication::progress::Progress};
use crate::{
    canary::Canary,
    client::{Reply, RequestId},
    cursor::{Cursor, Index},
    entry::Body,
    id::Member,
    outbox::Outbox,
    time::Time,
    versions::Versions,
    wire::Capabilities,
};

/// This peer's knowledge of the active state machine version.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct ActiveVersion {
    /// The versions that the local machine supports.
    versions: Versions,
    /// The version after the entry at `upto`.
    version: u32,
    /// The last entry that was passed to the state machine.
    upto: Index,
    /// The cursor of the last upgrade that this peer proposed. Another leader may have replaced it.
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

    pub(super) fn upto(&self) -> Index {
        self.upto
    }
}

impl Raft {
    /// Records the active version after `upto`, the last entry passed to the state machine.
    pub(crate) fn note_version(&mut self, upto: Index, version: u32, out: &mut Outbox) {
        self.active_version.upto = upto;
        self.active_version.version = version;
        if self.is_too_old() {
            self.refuse_reads(&Reply::TooOld, out);
        }
    }

    /// Returns the active version, or `None` if the local state does not connect to the log.
    pub(super) fn version_in_effect(&self) -> Option<u32> {
        let known =
            !self.local_state.lacks_state() && self.active_version.upto >= self.log.base().index;
        known.then_some(self.active_version.version)
    }

    /// Returns the versions that this peer agrees to. An operator's hold excludes those that are
    /// later than both the held version and the one in effect.
    pub(super) fn accepted_versions(&self) -> Versions {
        let ActiveVersion {
            versions, version, ..
        } = self.active_version;
        let held = self.peers.directory().own.held_version;
        let last = held.map_or(u32::MAX, |held| held.max(version).max(versions.first()));
        Versions::new(versions.first()..=versions.last().min(last)).unwrap_or(versions)
    }

    /// Returns true if the active version is known and the local machine does not support it.
    pub(super) fn is_version_unsupported(&self) -> bool {
        let version = self.version_in_effect();
        version.is_some_and(|version| !self.active_version.versions.contains(version))
    }

    /// Returns true if the active version is newer than all that the local machine supports.
    pub(crate) fn is_too_old(&self) -> bool {
        let version = self.version_in_effect();
        version.is_some_and(|version| version > self.active_version.versions.last())
    }

    /// Refuses a read if this peer is too old. Returns true if it was refused.
    pub(super) fn refuse_too_old(&self, request: RequestId, out: &mut Outbox) -> bool {
        let refused = self.is_too_old();
        if refused {
            out.mark("upgrade.read_refused");
            out.reply(request, Reply::TooOld);
        }
        refused
    }

    /// Returns true if a follower has reported support for the active version, or if that version
    /// is unknown.
    pub(super) fn runs_what_is_in_effect(&self, follower: &Progress) -> bool {
        self.version_in_effect().is_none_or(|version| {
            let stated = follower.versions();
            stated.is_some_and(|versions| versions.contains(version))
        })
    }

    /// On the leader: returns true if the group has access records and `member` may be too old to
    /// have applied them.
    pub(super) fn cannot_check_tokens(&self, member: Member) -> bool {
        let (Some(leader), Some(version)) = (self.role.leader(), self.version_in_effect()) else {
            return false;
        };
        if !self.peers.directory().uses_access || version == Versions::BEGINNING {
            return false;
        }
        match leader
            .followers
            .get(&member)
            .and_then(|progress| progress.versions())
        {
            Some(stated) => stated.last() < version,
            // A write can overtake the first ack. Only an earlier release sends it without a guard,
            // and a group that is being upgraded is still below the leader's last version.
            None => {
                self.peers.lacks(member.peer, Capabilities::SYNC_2)
                    && version == self.active_version.versions.last()
            }
        }
    }

    /// On the leader: proposes the next upgrade if it is due, or transfers leadership if this peer
    /// cannot run the active version.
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
        if self.is_upgrade_pending() || !self.proposals.has_queued() {
            return false;
        }
        let held_since = *self.active_version.held_since.get_or_insert(now);
        now.since(held_since) < self.profile.election_min
    }

    /// Returns true if the log has no command, and no member is known to lack a newer version.
    fn can_upgrade_before_first_command(&self) -> bool {
        let (Some(leader), Some(version)) = (self.role.leader(), self.version_in_effect()) else {
            return false;
        };
        let has_newer = |versions: Versions| versions.last() > version;
        let mut stated = leader
            .followers
            .values()
            .filter_map(|progress| progress.versions());
        has_newer(self.accepted_versions())
            && self.log.base() == Cursor::ZERO
            && stated.all(has_newer)
            && !self
                .log
                .entries()
                .iter()
                .any(|entry| entry.body.is_command())
    }

    fn propose_upgrade(&mut self, version: u32, out: &mut Outbox) {
        if let Some(cursor) = self.propose(Body::Upgrade { version }, out) {
            out.mark("upgrade.proposed");
            self.active_version.proposed = cursor;
        }
    }

    /// Returns true if the active version is unsupported and no upgrade of this peer is pending.
    pub(super) fn stays_version_unsupported(&self) -> bool {
        self.is_version_unsupported() && !self.is_upgrade_pending()
    }

    /// Returns true if an upgrade that this peer proposed is in the log and not yet active.
    fn is_upgrade_pending(&self) -> bool {
        let ActiveVersion { upto, proposed, .. } = self.active_version;
        let stands = self.log.term_at(proposed.index) == Some(proposed.term);
        upto < proposed.index && stands
    }

    /// Returns the highest version that all members support, if an upgrade to it is due.
    fn next_version(&self, now: Time) -> Option<u32> {
        let leader = self.role.leader()?;
        let versions = self.accepted_versions();
        let upto = self.active_version.upto;
        let version = self.version_in_effect()?;
        let (changed_at, configuration) = self.configurations.latest();
        if upto < leader.first() || self.is_upgrade_pending() || changed_at > self.commit.index() {
            return None;
        }
        if self.planted.has(Canary::UpgradeUnheard) {
            return Some(versions.last()).filter(|last| *last > version);
        }
        let mut common = versions;
        for member in configuration.members() {
            if member != self.me {
                let other = leader.followers.get(&member)?;
                if now.since(other.last_contact()) >= self.profile.election_min {
                    return None;
                }
                common = common.common_with(other.versions()?)?;
            }
        }
        Some(common.last()).filter(|last| *last > version)
    }
}
