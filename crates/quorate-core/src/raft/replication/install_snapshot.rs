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
    raft::{
        Raft,
        role::{Cause, RoleState},
    },
    time::Time,
    wire::{Message, entry_size},
};

/// The most staged bytes that are requested a second time. A leader starts again at the anchor.
const RESTAGED_BYTES: usize = 64 << 10;

/// The entries after one anchor, from one stream.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Staging {
    anchor: Cursor,
    stream_id: u64,
    entries: Vec<Entry>,
    bytes: usize,
    /// The bytes above which no further entries are requested.
    wanted: usize,
    due: bool,
}

/// The result of offering entries for staging.
pub(crate) enum Stage {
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

    pub(in crate::raft) fn anchor(&self) -> Cursor {
        self.anchor
    }

    pub(in crate::raft) fn last(&self) -> Cursor {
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
    pub(in crate::raft) fn take(&mut self, previous: Cursor, entries: &[Entry]) -> Stage {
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

    /// Returns the last staged index if a `Staged` message is due.
    pub(in crate::raft) fn take_due(&mut self) -> Option<Index> {
        let is_due = std::mem::take(&mut self.due) && self.bytes <= self.wanted;
        is_due.then(|| self.last().index)
    }
}

impl Raft {
    /// Returns the bytes of the staged entries.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.staging.as_ref().map_or(0, |staging| staging.bytes)
    }

    /// Starts staging about `wanted` bytes of the entries after `anchor`, and asks the leader for
    /// them.
    pub(crate) fn stage_from(&mut self, anchor: Cursor, wanted: usize, out: &mut Outbox) {
        let wanted = wanted.max(RESTAGED_BYTES);
        self.staging = Some(Staging::new(anchor, self.stream_id, wanted));
        self.stage_again(out);
    }

    /// Repeats the request for the entries to stage, unless too many would arrive a second time.
    pub(crate) fn stage_again(&mut self, out: &mut Outbox) {
        let staging = self.staging.as_ref();
        let Some(&Staging { anchor, .. }) = staging.filter(|one| one.bytes <= RESTAGED_BYTES)
        else {
            return;
        };
        if let Some(leader) = self.leader.filter(|leader| *leader != self.me) {
            out.send(
                leader,
                Message::StageFrom {
                    term: self.hard_state.term,
                    run: self.stream_id,
                    anchor,
                },
            );
        }
    }

    /// Stops staging, because the restore was abandoned.
    pub(crate) fn stop_staging(&mut self) {
        self.staging = None;
    }

    /// Returns the anchor and the number of staged entries.
    pub(crate) fn staged(&self) -> Option<(Cursor, u64)> {
        self.staging
            .as_ref()
            .map(|staging| (staging.anchor, staging.entries.len() as u64))
    }

    /// Restarts or ends staging, because a new stream may have other entries after the anchor.
    pub(in crate::raft) fn restage(&mut self, out: &mut Outbox) {
        if let Some(staging) = self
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
            .staging
            .take()
            .filter(|staging| staging.anchor == anchor);
        if anchor.index <= self.log.base().index {
            return false;
        }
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
            self.matched = self.matched.min(anchor.index);
        }
        if self.stream_id != 0 {
            self.matched = self.matched.max(anchor.index);
        }
        self.commit = self.commit.max(anchor.index);
        self.count_uncommitted();
        if let Some(staging) =
            staging.filter(|staging| !keep && staging.stream_id == self.stream_id)
        {
            out.mark("install.staged_entries");
            let last = staging.last().index;
            let entries = Entries::from(staging.entries);
            self.configurations.note(anchor.index.next(), &entries);
            self.log.append(entries, out);
            self.matched = self.matched.max(last);
        }
        self.ack_due = true;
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
        if anchor.term > self.hard_state.term {
            out.mark("checkpoint.ahead_of_the_ballot");
            self.become_follower(now, Cause::HigherTerm, anchor.term, None, out);
        }
        let held = anchor.index <= self.log.base().index || self.log.matches(anchor);
        if !held && !self.planted.has(Canary::ResumedOverAGap) {
            out.mark("checkpoint.ahead_of_the_log");
            return !self.is_leader() && self.install_snapshot(anchor, configuration.clone(), out);
        }
        self.commit = self.commit.max(anchor.index);
        // A leader's count of uncommitted bytes depends on the commit index.
        self.count_uncommitted();
        if self.stream_id != 0 {
            self.matched = self.matched.max(anchor.index);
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
        let good = self.log.matches(anchor);
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let Some(progress) = leader.followers.get_mut(&from) else {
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
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        if let Some(progress) = leader.followers.get_mut(&from)
            && upto <= last
        {
            progress.staged(upto, now, append_timeout);
        }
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
    fn what_is_staged_is_bounded() {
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
