//! InstallSnapshot (Raft, section 7): installing a restored snapshot, and staging the entries after
//! it.
//!
//! [`crate::sync`] fetches the snapshot. Meanwhile the leader streams the entries after the
//! snapshot's anchor, and the follower *stages* them. Staged entries are not part of the log: they
//! are never acknowledged or counted, and do not affect votes. They join the log in the same
//! critical section that installs the snapshot.
//!
//! A follower stages only as many bytes as its catch-up wants. It then stops answering, so the
//! leader's window closes and the chunks have the link. The leader keeps the rest in its log if it
//! can, and otherwise the next snapshot has their effects.

use super::Stream;
use crate::{
    canary::Canary,
    configuration::Configuration,
    cursor::{Cursor, Index, Term},
    disk_op::DiskWrite,
    entries::Entries,
    entry::Entry,
    id::Member,
    limits,
    outbox::Outbox,
    raft::{Raft, role::Cause},
    time::Time,
    wire::{Message, entry_size},
};

/// The most staged bytes that are requested a second time. A leader starts again at the anchor.
const RESTAGED_BYTES: usize = 64 << 10;

/// Raft's side of a restore: the need for one, and the entries that follow it.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct PendingRestore {
    /// A request that the group has not taken yet.
    behind: Option<Behind>,
    staging: Option<Staging>,
}

/// The leader has compacted the entries that this peer needs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Behind {
    /// The leader's first log index.
    pub(crate) first: Index,
}

/// The entries after one anchor, from one stream.
#[derive(Clone, Hash, Debug)]
struct Staging {
    anchor: Cursor,
    stream_id: u64,
    entries: Vec<Entry>,
    bytes: usize,
    /// The bytes above which no further entries are requested.
    wanted: usize,
    due: bool,
}

/// The result of offering entries for staging.
enum Stage {
    /// The entries are staged, or were dropped after a gap and will be resent.
    Taken,
    /// The staging buffer is full.
    Full,
    /// The entries start before the anchor.
    NotMine,
}

impl Staging {
    fn new(anchor: Cursor, stream_id: u64, wanted: usize) -> Self {
        Self {
            anchor,
            stream_id,
            entries: Vec::new(),
            bytes: 0,
            wanted,
            due: false,
        }
    }

    fn last(&self) -> Cursor {
        self.entries.last().map_or(self.anchor, |entry| {
            Cursor::new(
                entry.term,
                Index(self.anchor.index.0 + self.entries.len() as u64),
            )
        })
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        match index.0.checked_sub(self.anchor.index.0)? {
            0 => Some(self.anchor.term),
            offset => {
                let entry = self.entries.get(usize::try_from(offset - 1).ok()?)?;
                Some(entry.term)
            }
        }
    }

    /// Stages `entries`, which follow `previous`, unless they start before the anchor.
    fn take(&mut self, previous: Cursor, entries: &[Entry]) -> Stage {
        if previous.index < self.anchor.index {
            return Stage::NotMine;
        }
        self.due = true;
        if self.term_at(previous.index) != Some(previous.term) {
            return Stage::Taken;
        }
        let known = usize::try_from(self.last().index.since(previous.index)).unwrap_or(usize::MAX);
        for entry in entries.iter().skip(known) {
            self.bytes += entry_size(entry);
            self.entries.push(entry.clone());
        }
        if self.bytes > limits::STAGED_BYTES {
            Stage::Full
        } else {
            Stage::Taken
        }
    }
}

impl PendingRestore {
    /// Asks the group for a restore. The leader's log starts at `first`.
    pub(super) fn request(&mut self, first: Index) {
        self.behind = Some(Behind { first });
    }

    /// Drops a request that the group has not taken, because a new stream decides again.
    pub(super) fn withdraw_request(&mut self) {
        // The request for a restore that was lost with the state is this peer's own.
        self.behind.take_if(|it| it.first != Index(u64::MAX));
    }

    pub(in crate::raft) fn is_staging(&self) -> bool {
        self.staging.is_some()
    }

    pub(super) fn last_staged(&self) -> Option<Index> {
        Some(self.staging.as_ref()?.last().index)
    }

    /// Returns the last staged index if a `Staged` message is due.
    pub(super) fn take_staged_due(&mut self) -> Option<Index> {
        let staging = self.staging.as_mut()?;
        let is_due = std::mem::take(&mut staging.due) && staging.bytes <= staging.wanted;
        is_due.then(|| staging.last().index)
    }
}

impl Raft {
    /// Returns the bytes of the staged entries.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.restore
            .staging
            .as_ref()
            .map_or(0, |staging| staging.bytes)
    }

    /// Starts staging about `wanted` bytes of the entries after `anchor`, and asks the leader for
    /// them.
    pub(crate) fn stage_from(&mut self, anchor: Cursor, wanted: usize, out: &mut Outbox) {
        let wanted = wanted.max(RESTAGED_BYTES);
        self.restore.staging = Some(Staging::new(anchor, self.stream.id(), wanted));
        self.stage_again(out);
    }

    /// Repeats the request for the entries to stage, unless too many would arrive a second time.
    pub(crate) fn stage_again(&mut self, out: &mut Outbox) {
        let staging = self.restore.staging.as_ref();
        let Some(&Staging { anchor, .. }) = staging.filter(|one| one.bytes <= RESTAGED_BYTES)
        else {
            return;
        };
        if let Some(leader) = self.leader().filter(|leader| *leader != self.me) {
            out.send(
                leader,
                Message::StageFrom {
                    term: self.hard_state.term(),
                    run: self.stream.id(),
                    anchor,
                },
            );
        }
    }

    /// Stops staging, because the restore was abandoned.
    pub(crate) fn stop_staging(&mut self) {
        self.restore.staging = None;
    }

    /// Returns the anchor and the number of staged entries.
    pub(crate) fn staged(&self) -> Option<(Cursor, u64)> {
        self.restore
            .staging
            .as_ref()
            .map(|staging| (staging.anchor, staging.entries.len() as u64))
    }

    /// Restarts or ends staging, because a new stream may have other entries after the anchor.
    pub(in crate::raft) fn restage(&mut self, out: &mut Outbox) {
        if let Some(staging) = self
            .restore
            .staging
            .take()
            .filter(|one| one.bytes <= RESTAGED_BYTES)
        {
            self.stage_from(staging.anchor, staging.wanted, out);
        }
    }

    /// Makes a restored snapshot the base of the log, in one step.
    ///
    /// If the log contains the anchor, the entries after it stay. Otherwise the staged entries
    /// replace the log. Returns false, and installs nothing, if the anchor is not after the log's
    /// base.
    pub(crate) fn install_snapshot(
        &mut self,
        anchor: Cursor,
        configuration: Configuration,
        out: &mut Outbox,
    ) -> bool {
        let staging = self
            .restore
            .staging
            .take()
            .filter(|staging| staging.anchor == anchor);
        if anchor.index <= self.log.base().index {
            return false;
        }
        self.forget_evicted();
        let keep = self.log.matches(anchor);
        let id = out.write(DiskWrite::Base {
            base: anchor,
            configuration: Box::new(configuration.clone()),
            genesis: self.genesis,
            keep,
        });
        if keep {
            out.mark("install.log_kept");
            self.log.compact_log(anchor);
            self.log.rebase(id);
            self.configurations.compact_log(anchor.index);
        } else {
            out.mark("install.log_dropped");
            self.log.reset(anchor, id);
            if !self.planted.has(Canary::InstallKeepsConfiguration) {
                self.configurations.reset(anchor.index, configuration);
            }
            self.stream.limit_match(anchor.index);
        }
        if self.stream.is_open() {
            self.stream.extend_match(anchor.index);
        }
        self.commit.raise(anchor.index);
        self.count_uncommitted();
        if let Some(staging) =
            staging.filter(|staging| !keep && staging.stream_id == self.stream.id())
        {
            out.mark("install.staged_entries");
            let last = staging.last().index;
            let entries = Entries::from(staging.entries);
            self.configurations.note(anchor.index.next(), &entries);
            self.log.append(entries, out);
            self.stream.extend_match(last);
        }
        self.stream.request_ack();
        self.configuration_changed(out);
        true
    }

    /// Resumes from a checkpoint at `anchor`, up to which all entries are committed.
    ///
    /// A log without the anchor is too short or has uncommitted entries there, and is replaced as
    /// for a snapshot. Returns false if this peer leads with such a log, because a leader has every
    /// committed entry.
    ///
    /// A checkpoint can become durable before the hard state of its term. The peer has seen that
    /// term, since it applied entries of it.
    pub(crate) fn resume(
        &mut self,
        now: Time,
        anchor: Cursor,
        configuration: &Configuration,
        out: &mut Outbox,
    ) -> bool {
        if anchor.term > self.hard_state.term() {
            out.mark("checkpoint.ahead_of_the_ballot");
            self.become_follower(now, Cause::HigherTerm, anchor.term, None, out);
        }
        let held = anchor.index <= self.log.base().index || self.log.matches(anchor);
        if !held && !self.planted.has(Canary::ResumedOverAGap) {
            out.mark("checkpoint.ahead_of_the_log");
            return !self.is_leader() && self.install_snapshot(anchor, configuration.clone(), out);
        }
        self.commit.raise(anchor.index);
        // A leader's count of uncommitted bytes depends on the commit index.
        self.count_uncommitted();
        if self.stream.is_open() {
            self.stream.extend_match(anchor.index);
        }
        true
    }

    /// On the leader: streams the entries after `anchor` to a follower that restores from it.
    pub(in crate::raft) fn on_stage_from(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        anchor: Cursor,
        out: &mut Outbox,
    ) {
        if self.accept_reply(now, from, stream, out).is_none() {
            return;
        }
        // A new leader may not know yet that the anchor is committed. The follower checks that
        // separately.
        let good = self.stores(anchor);
        let Some(progress) = self.role.progress_mut(from) else {
            return;
        };
        if good {
            progress.stage(anchor);
        } else {
            out.mark("staging.tail_gone");
            progress.fall_behind(self.log.last().index);
            self.say_behind(from, stream.id, out);
        }
    }

    /// On the leader: handles `Staged`, which only opens the window and is not an ack.
    pub(in crate::raft) fn on_staged(
        &mut self,
        now: Time,
        from: Member,
        stream: Stream,
        upto: Index,
        out: &mut Outbox,
    ) {
        if self.accept_reply(now, from, stream, out).is_none() {
            return;
        }
        let last = self.log.last().index;
        let append_timeout = self.append_timeout();
        if let Some(progress) = self.role.progress_mut(from)
            && upto <= last
        {
            progress.staged(upto, now, append_timeout);
        }
    }

    /// Stages the leader's entries if a restore needs them. Returns false if they are for the log.
    pub(super) fn stage_entries(
        &mut self,
        previous: Cursor,
        entries: &Entries,
        out: &mut Outbox,
    ) -> bool {
        let Some(staging) = &mut self.restore.staging else {
            return false;
        };
        // A log that contains the anchor needs no staging, because only the state is restored.
        if self.log.matches(staging.anchor) {
            return false;
        }
        match staging.take(previous, entries) {
            Stage::Taken if self.planted.has(Canary::StagedIsAcked) => self.stream.request_ack(),
            Stage::Taken => {}
            Stage::Full => {
                out.mark("staging.full");
                self.stop_staging();
            }
            Stage::NotMine => return false,
        }
        true
    }

    /// Starts a new restore if one was lost with the state, because the leader keeps sending
    /// entries to stage.
    pub(in crate::raft) fn restart_lost_restore(&mut self, out: &mut Outbox) {
        if self.restore.staging.take().is_some() {
            out.mark("staging.lost_with_the_state");
            self.restore.request(Index(u64::MAX));
        }
    }

    /// Returns true if a request for a restore waits for [`Self::take_behind`].
    pub(crate) fn is_behind(&self) -> bool {
        self.restore.behind.is_some()
    }

    /// Commits the log up to an entry that this peer has applied before, if the log has it. A
    /// leader that has compacted that entry can no longer confirm it.
    pub(crate) fn commit_applied(&mut self, applied: Cursor) {
        if !self.is_leader() && self.log.matches(applied) {
            self.commit.raise(applied.index);
        }
    }

    /// Returns whether the leader said, since the last call, that this peer must restore.
    pub(crate) fn take_behind(&mut self) -> Option<Behind> {
        self.restore.behind.take()
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        canary::Planted,
        disk_op::HardState,
        entry::Body,
        event::Role,
        id::{GenesisId, Incarnation, PeerId},
        profile::GroupProfile,
        raft::RaftStart,
        random::Random,
        versions::Versions,
    };

    use super::*;

    fn member(number: u8) -> Member {
        Member {
            peer: PeerId([number; 32]),
            incarnation: Incarnation(1),
        }
    }

    fn configuration(voters: [u8; 3], learners: &[u8]) -> Configuration {
        Configuration {
            voters: voters.map(member).to_vec(),
            outgoing: Vec::new(),
            learners: learners.iter().copied().map(member).collect(),
        }
    }

    #[test]
    fn a_peer_stops_campaigning_when_a_snapshot_makes_it_a_learner() {
        let first = Entry {
            term: Term(1),
            body: Body::Configuration(Box::new(configuration([1, 2, 3], &[]))),
        };
        let start = RaftStart {
            me: member(1),
            planted: Planted::default(),
            genesis: GenesisId([7; 16]),
            profile: GroupProfile::default(),
            versions: Versions::ONLY_THE_FIRST,
            random: Random::new(7, PeerId([1; 32])),
            hard_state: HardState::default(),
            base: Cursor::ZERO,
            configuration: Configuration::default(),
            entries: vec![first],
            vote_floor: None,
            has_distinct_terms: false,
        };
        let mut out = Outbox::default();
        let mut raft = Raft::new(start, Time(0));
        raft.tick(raft.deadline(), &mut out);
        assert_eq!(raft.role(), Role::PreCandidate);
        let anchor = Cursor::new(Term(2), Index(9));
        assert!(raft.install_snapshot(anchor, configuration([2, 3, 4], &[1]), &mut out));
        assert_eq!(raft.role(), Role::Follower);
        assert_eq!(raft.deadline(), Time::NEVER, "there is nothing to ask for");
    }

    #[test]
    fn staged_entries_are_bounded() {
        let anchor = Cursor::new(Term(1), Index(4));
        let mut staging = Staging::new(anchor, 0, 0);
        // The clones share one buffer, but each counts at its full size.
        let entry = Entry {
            term: Term(1),
            body: Body::Command(vec![0; 1 << 20].into()),
        };
        let most = limits::STAGED_BYTES >> 20;
        for n in 0..most {
            let previous = Cursor::new(Term(1), Index(4 + n as u64));
            let taken = staging.take(previous, std::slice::from_ref(&entry));
            let is_full = matches!(taken, Stage::Full);
            assert_eq!(is_full, n + 1 == most, "after {n}");
        }
    }
}
