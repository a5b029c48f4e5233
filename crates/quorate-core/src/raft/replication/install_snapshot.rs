//! InstallSnapshot (Raft, section 7): installing a restored snapshot, and staging the entries after
//! it.
//!
//! [`crate::sync`] fetches the snapshot. Meanwhile the leader streams the entries after the
//! snapshot's anchor, and the follower *stages* them. Staged entries are not part of the log: they
//! are never acknowledged or counted, and do not affect votes. They join the log in the same
//! critical section that installs the snapshot.
//!
//! In the paper, the follower receives these entries only after the snapshot. It then never catches
//! up if sending the state takes longer than the leader retains entries.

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

/// The entries after one anchor, from one stream.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Staging {
    anchor: Cursor,
    stream_id: u64,
    entries: Vec<Entry>,
    bytes: usize,
    due: bool,
}

/// What became of entries that were offered for staging.
pub(crate) enum Stage {
    /// They are staged, or were before, or leave a gap that will be sent again.
    Taken,
    /// There is no room: a newer anchor is needed.
    Full,
    /// They do not belong behind the anchor.
    NotMine,
}

impl Staging {
    fn new(anchor: Cursor, stream_id: u64) -> Self {
        Self {
            anchor,
            stream_id,
            entries: Vec::new(),
            bytes: 0,
            due: false,
        }
    }

    /// Returns the anchor.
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

    /// Takes `entries`, which follow `previous`, if they follow the anchor.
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

    /// Returns up to where entries are staged, if that is to be said.
    pub(in crate::raft) fn take_due(&mut self) -> Option<Index> {
        std::mem::take(&mut self.due).then(|| self.last().index)
    }
}

impl Raft {
    /// Returns how many bytes of entries are staged behind an anchor.
    pub(crate) fn staged_bytes(&self) -> usize {
        self.staging.as_ref().map_or(0, |staging| staging.bytes)
    }

    /// Stages what follows `anchor` from now on, and asks the leader for it.
    pub(crate) fn stage_from(&mut self, anchor: Cursor, out: &mut Outbox) {
        if self
            .staging
            .as_ref()
            .is_none_or(|staging| staging.anchor != anchor || staging.stream_id != self.stream_id)
        {
            self.staging = Some(Staging::new(anchor, self.stream_id));
        }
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

    /// Stops staging: the restore was given up.
    pub(crate) fn stop_staging(&mut self) {
        self.staging = None;
    }

    /// Returns the anchor behind which entries are staged, and how many are.
    pub(crate) fn staged(&self) -> Option<(Cursor, u64)> {
        self.staging
            .as_ref()
            .map(|staging| (staging.anchor, staging.entries.len() as u64))
    }

    /// Starts staging anew: another stream may order other entries after the anchor.
    pub(in crate::raft) fn restage(&mut self, out: &mut Outbox) {
        if let Some(anchor) = self.staging.as_ref().map(|staging| staging.anchor) {
            self.staging = None;
            self.stage_from(anchor, out);
        }
    }

    /// Puts a restored snapshot under the log: one critical section.
    ///
    /// If the log holds the anchor, what follows it stays; otherwise the log is dropped and the
    /// staged entries become it. Returns false, and changes nothing, if the anchor is not ahead of
    /// the log's base.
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

    /// Goes on behind a state that a checkpoint held: what led to it was committed.
    ///
    /// A log that does not hold the anchor ends before it, or holds what came to nothing, and is
    /// replaced as by a restored snapshot. Returns false, and changes nothing, if this peer leads
    /// with such a log: a leader's has all that was ever committed.
    ///
    /// A checkpoint may have got to the disk before the hard state of its term did: whoever has
    /// applied entries of a term has heard of the term.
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
        // A leader counted what it took for uncommitted when it was elected.
        self.count_uncommitted();
        if self.stream_id != 0 {
            self.matched = self.matched.max(anchor.index);
        }
        true
    }

    /// On the leader: streams what follows `anchor` to a follower that restores from it.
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
        // Whether the anchor is committed is not known to every leader at once; whoever restores
        // asks for that apart.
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

    /// On the leader: entries up to `upto` are staged; that is flow control, not an ack.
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
    fn who_installs_that_it_votes_no_more_campaigns_no_more() {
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
        let mut staging = Staging::new(anchor, 0);
        // They share their bytes: it is counted what they would take.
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
