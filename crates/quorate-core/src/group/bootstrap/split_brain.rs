//! Split-brain resolution between two histories of one group.
//!
//! Peers that cannot reach each other may bootstrap the same group twice. Acknowledged writes in
//! either history must survive, so histories are never merged. An *empty* history, one without user
//! commands, may be dissolved in favour of the other.
//!
//! | Local history | Other history | Result |
//! |---|---|---|
//! | empty | used | the local history dissolves into the other |
//! | empty | empty, lower genesis id | the same |
//! | empty | empty, higher genesis id | nothing: the other history dissolves |
//! | used | empty | nothing: the other history dissolves |
//! | used | used | a conflict: both continue, and both report it |
//!
//! Dissolving needs a leader on both sides, and a restarted peer without a leader does not know
//! that its history is used. So any two histories that still coexist after [`UNRESOLVED`] are
//! reported as a conflict too.
//!
//! **Reporting.** A member that is connected to the other history sends [`Message::Met`] to the
//! members of its own history. Only the leader forwards the message, so the report
//! ends when the last link to the other history does. `Met` implies that the other history has a
//! leader. Only a used history, which cannot dissolve, sends it regardless.
//!
//! **Stepping aside.** An operator ends a conflict by making each peer of one history give it up.
//! Such a peer has a new incarnation and a tombstone with [`STEPPED_ASIDE`]. The tombstone keeps it
//! out of that history, but is never sent, because the history's other members may continue.
//!
//! **Decision.** Only the log of the dissolving history decides. Its leader proposes a dissolve
//! entry, which takes effect when it is applied unless a user command precedes it
//! ([`HistoryStatus`]). An acknowledged command therefore always preserves its history, and a
//! command after the dissolve entry is answered with *superseded*. The leader proposes the entry
//! when a member of either history reports that the other one is established and currently has a
//! leader. Rejected alternative: a proof signed by a quorum of the other history. This peer cannot
//! verify that history's membership, and a lie can destroy only an empty history.
//!
//! **No cycles.** Order histories by "used before empty", then by genesis id. A history dissolves
//! only into one that was lower when it was observed. A used history never dissolves, and becoming
//! used only lowers a history. So a chain of dissolved histories descends strictly and ends at a
//! live one. It does not matter if the target becomes used or dissolves later, because the members
//! of a dissolved history join any established history of the group.
//!
//! **After dissolving.** A peer that applies the dissolve entry deletes its log and stores a
//! *tombstone*, which names both histories, in the same write. It takes no further part in the old
//! history, never bootstraps another, and joins the other one as a learner. It keeps its
//! incarnation, because its votes and acks belong to the old history, whose messages it now drops.
//! In the other history it can at most have refused the genesis, and a leader there proves that the
//! refusal did not matter. The old hard state stays on disk until the peer votes again, which can
//! only make it more cautious.
//!
//! **Late members.** Some peers may leave after the dissolve entry commits and before the others
//! know it. The remaining peers either elect a leader that has the entry, or have no quorum. For
//! the second case, a peer with a tombstone answers every message of the old history with
//! [`Message::Dissolved`], and sends that unasked to connected peers. The receiver believes:
//!
//! - nobody, if it has applied a user command;
//! - anybody, if it has no entry and so nothing to lose;
//! - otherwise a voter of its own configuration, since voters are trusted about the log.
//!
//! **Failure cases.**
//!
//! - A crash: the entry commits or not, like any other. The tombstone and the deletion of the log
//!   are one write, which precedes all writes for the next history.
//! - A partition: the cut-off side campaigns without success until it hears of the tombstone.
//! - The other history is lost for good: no peer bootstraps again by itself, because that history
//!   may have acknowledged writes. The peers wait and report the history that they wait for.
//! - A lying peer with the key can dissolve an empty history into one that does not exist, and can
//!   keep a joining peer out of a history for the rest of its incarnation. It cannot affect a used
//!   history.
//! - All other members restart without their data: the remaining member stays in the old history,
//!   because it believes none of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    canary::Canary,
    cursor::Cursor,
    disk_op::{DiskId, DiskWrite},
    entry::Body,
    event::GroupEvent,
    fate::{HistoryStatus, STEPPED_ASIDE},
    group::{Group, applier::Applier, state_sync::StateSync},
    id::{GenesisId, Member, PeerId},
    limits,
    outbox::Outbox,
    profile::GroupProfile,
    raft::Raft,
    time::{Now, Time},
    wire::{GroupAnnouncement, Message},
};

/// The interval at which connected members of two histories repeat their announcements.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// How long a report about another history stays valid.
const REPORT_TTL: Duration = Duration::from_secs(2);

/// How long two histories may coexist before that is a conflict, even if one of them seems empty.
const UNRESOLVED: Duration = Duration::from_secs(4);

/// How long an empty history gets to dissolve before all members are told of it.
const SHARE_AFTER: Duration = Duration::from_secs(1);

/// One peer's knowledge of the other histories of its group.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct SplitBrainResolver {
    /// The histories that this peer has given up, each with its successor.
    tombstones: BTreeMap<GenesisId, GenesisId>,
    /// The successor in the latest tombstone.
    went_to: Option<GenesisId>,
    /// The tombstones that are being written.
    pending_tombstones: Vec<(DiskId, GenesisId)>,
    /// The other histories that were recently reported.
    others: BTreeMap<GenesisId, Other>,
    /// The reported conflicts in which both histories are used.
    conflicts: BTreeSet<GenesisId>,
    /// The other reported histories: they have outlasted [`UNRESOLVED`], but are not known to be
    /// used on both sides.
    unresolved: BTreeSet<GenesisId>,
    /// The dissolve entry proposed last.
    proposed: Option<Cursor>,
    /// When to check the other histories again.
    look_at: Option<Time>,
}

/// Another history of the group.
#[derive(Clone, Copy, Hash, Debug)]
struct Other {
    /// Whether it has applied user commands. This never becomes false again.
    used: bool,
    /// When it was last reported to have a leader.
    led: Option<Time>,
    heard: Time,
    /// When this peer first heard of it.
    since: Time,
    /// When one of its own members last announced it, and whether with a leader.
    announced: Option<(Time, bool)>,
}

impl SplitBrainResolver {
    /// Starts with the tombstones that the durable log held.
    pub(crate) fn new(tombstones: impl IntoIterator<Item = (GenesisId, GenesisId)>) -> Self {
        let mut split_brain = Self::default();
        for (genesis, into) in tombstones {
            split_brain.tombstones.insert(genesis, into);
            split_brain.went_to = Some(into);
        }
        split_brain
    }

    /// Returns true if this peer has given up a history. Such a peer never bootstraps.
    pub(crate) fn has_tombstone(&self) -> bool {
        !self.tombstones.is_empty()
    }

    /// Returns true if this peer has a tombstone for `genesis`.
    pub(crate) fn is_dissolved(&self, genesis: GenesisId) -> bool {
        self.tombstones.contains_key(&genesis)
    }

    /// Returns the history that `genesis` dissolved into, unless this peer only stepped aside.
    fn successor(&self, genesis: GenesisId) -> Option<GenesisId> {
        let into = self.tombstones.get(&genesis).copied();
        into.filter(|into| *into != STEPPED_ASIDE)
    }

    /// Returns the histories that this peer has given up, each with its successor.
    pub(crate) fn tombstones(&self) -> &BTreeMap<GenesisId, GenesisId> {
        &self.tombstones
    }

    /// Returns the history that this peer's last history dissolved into, if any.
    pub(crate) fn went_to(&self) -> Option<GenesisId> {
        self.went_to.filter(|into| *into != STEPPED_ASIDE)
    }

    /// Returns true if this peer gave up its last history because an operator told it to.
    pub(crate) fn has_stepped_aside(&self) -> bool {
        self.went_to == Some(STEPPED_ASIDE)
    }

    /// Returns every history that is reported as a conflict, the used ones first.
    pub(crate) fn reported(&self) -> impl Iterator<Item = GenesisId> + '_ {
        self.conflicts.iter().chain(&self.unresolved).copied()
    }

    /// Returns the conflicting histories that are known to be used, like the local one.
    pub(crate) fn conflicts(&self) -> &BTreeSet<GenesisId> {
        &self.conflicts
    }

    /// Returns when the other histories are checked next.
    pub(crate) fn deadline(&self) -> Time {
        self.look_at.unwrap_or(Time::NEVER)
    }

    /// Records a report about another history.
    fn note(&mut self, now: Time, genesis: GenesisId, used: bool, led: bool) {
        if self.successor(genesis).is_some() {
            return;
        }
        if self.others.len() >= limits::OTHER_HISTORIES && !self.others.contains_key(&genesis) {
            let oldest = self.others.iter().min_by_key(|(_, other)| other.heard);
            if let Some(oldest) = oldest.map(|(genesis, _)| *genesis) {
                self.others.remove(&oldest);
            }
        }
        let fresh = Other {
            used: false,
            led: None,
            heard: now,
            since: now,
            announced: None,
        };
        let mut news = !self.others.contains_key(&genesis);
        let other = self.others.entry(genesis).or_insert(fresh);
        news |= (used && !other.used) || (led && other.led.is_none());
        other.used |= used;
        other.heard = now;
        if led {
            other.led = Some(now);
        }
        if news || self.look_at.is_none() {
            self.look_at = Some(now);
        }
    }

    /// Drops stale reports, and schedules the next check if any remain.
    fn expire(&mut self, now: Time) {
        self.others
            .retain(|_, other| now.since(other.heard) < REPORT_TTL);
        for other in self.others.values_mut() {
            other.led = other.led.filter(|led| now.since(*led) < REPORT_TTL);
            other.announced = other
                .announced
                .filter(|(at, _)| now.since(*at) < REPORT_TTL);
        }
        self.look_at = (!self.others.is_empty()).then(|| now.after(ANNOUNCE_INTERVAL));
    }

    /// Updates the reported conflicts, and emits an event for each one that begins or ends.
    fn report(&mut self, used: bool, out: &mut Outbox) {
        let mut ended: BTreeSet<GenesisId> = self.reported().collect();
        self.conflicts.clear();
        self.unresolved.clear();
        for (genesis, other) in &self.others {
            let mark = if used && other.used {
                self.conflicts.insert(*genesis);
                "meeting.conflict"
            } else if other.heard.since(other.since) >= UNRESOLVED {
                self.unresolved.insert(*genesis);
                "meeting.unresolved"
            } else {
                continue;
            };
            if !ended.remove(genesis) {
                out.mark(mark);
                out.event(GroupEvent::Conflict { other: *genesis });
            }
        }
        for other in ended {
            out.event(GroupEvent::ConflictEnded { other });
        }
    }

    /// Returns the history that the empty history `mine` should dissolve into, if any.
    fn better_than(&self, mine: GenesisId) -> Option<GenesisId> {
        let led = self.others.iter().filter(|(_, other)| other.led.is_some());
        let better = led.filter(|(genesis, other)| other.used || **genesis < mine);
        better
            .min_by_key(|(genesis, other)| (!other.used, **genesis))
            .map(|(genesis, _)| *genesis)
    }
}

impl Group {
    /// Handles an announcement of another history. If that history was dissolved, tells the sender.
    pub(in crate::group) fn on_foreign_genesis(
        &mut self,
        now: Time,
        from: Member,
        announcement: GroupAnnouncement,
        out: &mut Outbox,
    ) {
        let Some(genesis) = announcement
            .genesis
            .filter(|_| announcement.genesis != self.history.genesis())
        else {
            return;
        };
        if self.tell_of_tombstone(from, genesis, out) || !announcement.established {
            return;
        }
        if self.lasting_genesis().is_some() {
            let led = announcement.leader.is_some();
            self.split_brain.note(now, genesis, announcement.used, led);
            if let Some(other) = self.split_brain.others.get_mut(&genesis) {
                other.announced = Some((now, led));
            }
        }
    }

    /// Handles a member's report of another history.
    pub(in crate::group) fn on_met(
        &mut self,
        now: Time,
        from: Member,
        genesis: GenesisId,
        used: bool,
    ) {
        let raft = self.raft.as_ref();
        let is_member = raft.is_some_and(|raft| raft.configuration().1.contains(from));
        if is_member && self.history.genesis() != Some(genesis) {
            self.split_brain.note(now, genesis, used, true);
        }
    }

    /// Returns true if `genesis` was dissolved, and tells `to` so once the tombstone is durable.
    pub(in crate::group) fn tell_of_tombstone(
        &mut self,
        to: Member,
        genesis: GenesisId,
        out: &mut Outbox,
    ) -> bool {
        let Some(into) = self.split_brain.successor(genesis) else {
            return false;
        };
        let durable = self
            .split_brain
            .pending_tombstones
            .iter()
            .all(|(_, one)| *one != genesis);
        if durable {
            out.send_to_history(to, genesis, Message::Dissolved { genesis, into });
        }
        true
    }

    /// Checks the other histories if that is due: reports conflicts, or starts a dissolve.
    pub(in crate::group) fn tick_split_brain(&mut self, now: Time, out: &mut Outbox) {
        if self.split_brain.look_at.is_none_or(|at| now < at) {
            return;
        }
        self.split_brain.expire(now);
        let is_used = self.history.status().is_used();
        self.split_brain.report(is_used, out);
        let (Some(mine), Some(raft)) = (self.history.genesis(), &self.raft) else {
            return;
        };
        let announcement = self.announcement();
        for (member, other) in self.formation.established_peers() {
            let Some(genesis) = other.genesis.filter(|genesis| *genesis != mine) else {
                continue;
            };
            out.send(member, Message::Standing(announcement));
            // If both sides forgot each other during a pause, neither would speak again.
            if announcement.established && self.split_brain.successor(genesis).is_none() {
                self.split_brain.look_at = Some(now.after(ANNOUNCE_INTERVAL));
            }
        }
        self.share_other_histories(now, raft, out);
        if self.history.status() != HistoryStatus::Empty {
            return;
        }
        let Some(into) = self.split_brain.better_than(mine) else {
            return;
        };
        let Some(other) = self.split_brain.others.get(&into) else {
            return;
        };
        let (used, first_hand) = (other.used, other.announced.is_some());
        if raft.is_leader() {
            self.propose_dissolve(now, into, used, out);
        } else if let Some(leader) = raft.leader().filter(|_| first_hand) {
            let genesis = into;
            out.send(leader, Message::Met { genesis, used });
        }
    }

    /// Reports other histories to the connected members, which may have no link to them.
    fn share_other_histories(&self, now: Time, raft: &Raft, out: &mut Outbox) {
        let is_used = self.history.status().is_used();
        for (&genesis, other) in &self.split_brain.others {
            let is_connected = !self.peers_in(genesis).is_empty();
            let may_share = match other.announced.filter(|_| is_connected) {
                Some((_, led)) => is_used || led,
                None => is_used && raft.is_leader(),
            };
            if !may_share || now.since(other.since) < SHARE_AFTER {
                continue;
            }
            let (members, used) = (raft.configuration().1, other.used);
            for member in self
                .presence
                .linked()
                .iter()
                .filter(|peer| members.contains(**peer))
            {
                out.send(*member, Message::Met { genesis, used });
            }
        }
    }

    /// Returns the connected peers that are members of the history `genesis`.
    pub(in crate::group) fn peers_in(&self, genesis: GenesisId) -> Vec<PeerId> {
        let peers = self.formation.established_peers();
        let peers = peers.filter(|(_, announcement)| announcement.genesis == Some(genesis));
        peers.map(|(member, _)| member.peer).collect()
    }

    /// On the leader: proposes to dissolve this history, unless such a proposal is pending.
    fn propose_dissolve(&mut self, now: Time, into: GenesisId, used: bool, out: &mut Outbox) {
        let Some(raft) = &mut self.raft else { return };
        let under_way = self.split_brain.proposed.is_some_and(|cursor| {
            // A proposal from an earlier term may have been lost in the leader change.
            cursor.term == raft.hard_state().term
        });
        if under_way {
            return;
        }
        if let Some(cursor) = raft.propose(Body::Dissolve { into }, out) {
            self.split_brain.proposed = Some(cursor);
            out.mark(if used {
                "meeting.dissolve_into_used"
            } else {
                "meeting.dissolve_higher_id"
            });
            if self.planted.has(Canary::DissolvedWhenProposed) {
                self.dissolve(now, into, out);
            }
        }
    }

    /// Handles the history status that the replica reports, and dissolves the history if it says
    /// so.
    pub(in crate::group) fn on_history_status(
        &mut self,
        now: Now,
        status: HistoryStatus,
        out: &mut Outbox,
    ) {
        let applied = self.applier.applied.index;
        let through = |cursor: &mut Cursor| cursor.index <= applied;
        if self.split_brain.proposed.take_if(through).is_some() && status.is_used() {
            out.mark("meeting.dissolve_void");
        }
        if self.history.status() == status {
            return;
        }
        self.history.on_status(status);
        if let Some(into) = status.dissolved_into() {
            out.mark("meeting.dissolved");
            self.dissolve(now.time, into, out);
        } else if self.split_brain.look_at.is_some() {
            self.split_brain.look_at = Some(now.time);
        }
    }

    /// Handles a peer's claim that the local history was dissolved.
    pub(in crate::group) fn on_dissolved(
        &mut self,
        now: Time,
        from: Member,
        genesis: GenesisId,
        into: GenesisId,
        out: &mut Outbox,
    ) {
        let Some(raft) = self
            .raft
            .as_ref()
            .filter(|_| self.history.genesis() == Some(genesis))
        else {
            return;
        };
        let voter = raft.configuration().1.is_voter(from) || raft.leader() == Some(from);
        if self.history.status().is_used() || !(voter || raft.log().is_empty()) || into == genesis {
            out.mark("meeting.tombstone_not_believed");
            return;
        }
        out.mark("meeting.late_member_told");
        self.dissolve(now, into, out);
    }

    /// Shuts down the local history's Raft instance and writes its tombstone.
    fn dissolve(&mut self, now: Time, into: GenesisId, out: &mut Outbox) {
        let (Some(genesis), Some(mut raft)) = (self.history.end(), self.raft.take()) else {
            return;
        };
        if raft.is_leaving() || raft.has_left() {
            self.joining.leave();
            if !raft.has_left() {
                out.event(GroupEvent::Left);
            }
        }
        raft.dissolve(now, out);
        self.write_tombstone(genesis, into, out);
    }

    /// Writes a tombstone and resets all state of the history.
    fn write_tombstone(&mut self, genesis: GenesisId, into: GenesisId, out: &mut Outbox) {
        // The pending messages belong to the dissolved history.
        out.belongs_to(genesis);
        self.forget_history();
        self.formation.established();
        self.formation.retire();
        self.joining.on_dissolved();
        let tombstones = std::mem::take(&mut self.split_brain.tombstones);
        let pending_tombstones = std::mem::take(&mut self.split_brain.pending_tombstones);
        self.split_brain = SplitBrainResolver {
            tombstones,
            pending_tombstones,
            went_to: Some(into),
            ..SplitBrainResolver::default()
        };
        self.split_brain.tombstones.insert(genesis, into);
        if self.split_brain.tombstones.len() > limits::TOMBSTONES {
            let other = self
                .split_brain
                .tombstones
                .keys()
                .find(|one| **one != genesis);
            if let Some(other) = other.copied() {
                self.split_brain.tombstones.remove(&other);
            }
        }
        let write = out.write(DiskWrite::Dissolve { genesis, into });
        self.split_brain.pending_tombstones.push((write, genesis));
        out.event(GroupEvent::Dissolved { genesis, into });
    }

    /// Resets the applier, the catch-up, the checkpoints and the other per-history state.
    pub(in crate::group) fn forget_history(&mut self) {
        let profile: &GroupProfile = &self.profile;
        self.state_sync = StateSync::new(profile);
        self.applier = Applier::new(self.applier.versions(), self.planted);
        self.checkpoints.forget();
        self.heard_voters = None;
        self.history.restart_state();
    }

    /// Handles a completed write. If it was a tombstone, announces that to the connected peers.
    pub(in crate::group) fn on_tombstone_durable(&mut self, id: DiskId, out: &mut Outbox) {
        let place = self
            .split_brain
            .pending_tombstones
            .iter()
            .position(|(one, _)| *one == id);
        let Some(place) = place else { return };
        let (_, genesis) = self.split_brain.pending_tombstones.remove(place);
        for peer in self.presence.linked().to_vec() {
            self.tell_of_tombstone(peer, genesis, out);
        }
    }
}

/// Returns the sort key by which a joining peer picks the member to ask.
///
/// Members that know a leader come first. Among two histories, the one that will survive comes
/// first. Within a history, the leader comes first.
pub(in crate::group) fn preference(
    member: Member,
    announcement: &GroupAnnouncement,
) -> (bool, bool, Option<GenesisId>, bool) {
    (
        announcement.leader.is_none(),
        !announcement.used,
        announcement.genesis,
        announcement.leader != Some(member),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(number: u8) -> GenesisId {
        GenesisId([number; 16])
    }

    fn met(others: &[(u8, bool, bool)]) -> SplitBrainResolver {
        let mut split_brain = SplitBrainResolver::default();
        for (number, used, led) in others {
            split_brain.note(Time(1), id(*number), *used, *led);
        }
        split_brain
    }

    #[test]
    fn an_empty_history_goes_to_a_used_one_before_a_lower_one() {
        assert_eq!(met(&[]).better_than(id(5)), None);
        assert_eq!(met(&[(6, false, true)]).better_than(id(5)), None);
        assert_eq!(met(&[(6, true, true)]).better_than(id(5)), Some(id(6)));
        let three = [(3, false, true), (4, false, true), (9, true, true)];
        assert_eq!(met(&three).better_than(id(5)), Some(id(9)));
        assert_eq!(met(&three[..2]).better_than(id(5)), Some(id(3)));
        assert_eq!(
            met(&[(3, true, false)]).better_than(id(5)),
            None,
            "no leader"
        );
    }

    #[test]
    fn reports_of_many_histories_evict_only_the_oldest() {
        let mut split_brain = met(&[(1, true, true)]);
        for number in 0..=u8::MAX {
            split_brain.note(Time(2 + u64::from(number)), id(number), false, false);
            assert!(split_brain.others.len() <= limits::OTHER_HISTORIES);
        }
        assert!(split_brain.others.contains_key(&id(u8::MAX)));
    }

    #[test]
    fn of_a_buried_history_nothing_is_noted() {
        let mut split_brain = SplitBrainResolver::new([(id(1), id(2))]);
        split_brain.note(Time(1), id(1), true, true);
        assert_eq!(split_brain.better_than(id(5)), None);
        assert!(split_brain.has_tombstone() && split_brain.is_dissolved(id(1)));
    }

    #[test]
    fn news_grow_old() {
        let mut split_brain = met(&[(3, true, true)]);
        let later = Time(1).after(REPORT_TTL);
        split_brain.note(later, id(3), true, false);
        split_brain.expire(later);
        assert_eq!(
            split_brain.better_than(id(5)),
            None,
            "its leader may be gone"
        );
        split_brain.expire(later.after(REPORT_TTL));
        assert_eq!(split_brain.deadline(), Time::NEVER);
    }
}
