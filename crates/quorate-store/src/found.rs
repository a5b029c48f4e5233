//! What recovery has read of a directory, and what it makes of it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{Canary, Cursor, GroupId, Index, Planted, RecoveredGroup};

use crate::{
    file::{FileOp, FileRequest, Requests},
    gap::FindCheckpoint,
    link::Links,
    mirror::Mirror,
    record::Position,
    recovery::StoreOptions,
    replay::Replay,
    report::{Damage, Torn},
    rewrite::{self, Beginning},
    scan::{Records, Scan, Verdict},
    segment::{self, Change, Segments},
    superblock::Superblock,
};

/// What has been read, once there is a superblock.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) superblock: Superblock,
    /// As read: records up to its sequence number are among its facts.
    pub(crate) known: u64,
    pub(crate) mirror: Mirror,
    pub(crate) scan: Scan,
    replay: Replay,
    pub(crate) segments: Segments,
    /// The last record of each group, once everything is judged.
    pub(crate) links: Links,
    /// Segments with batches that may be behind a torn tail, and those batches.
    unjudged: Vec<(u64, Batches)>,
    /// Segments of a log that is not this one any more.
    pub(crate) left_over: Vec<u64>,
    /// Files with the names of segments that are none.
    pub(crate) foreign: Vec<u64>,
    /// The bytes of the last two segments: what may have to be written again.
    tails: Vec<(u64, Bytes)>,
    pub(crate) recovered: Vec<RecoveredGroup>,
}

/// Good batches of a segment: where each begins, its number, and what is in it.
type Batches = Vec<(Position, u64, Records)>;

impl Found {
    /// Starts with a superblock, and how it is written.
    pub(crate) fn new(superblock: Superblock, mirror: Mirror, planted: Planted) -> Self {
        Self {
            known: superblock.sequence,
            mirror,
            scan: Scan::new(
                superblock.marker,
                superblock.seal,
                superblock.sequence,
                planted,
            ),
            replay: Replay::default(),
            segments: Segments::default(),
            links: Links::default(),
            unjudged: Vec::new(),
            left_over: Vec::new(),
            foreign: Vec::new(),
            tails: Vec::new(),
            recovered: Vec::new(),
            superblock,
        }
    }

    /// Takes in the next segment.
    pub(crate) fn read(&mut self, number: u64, mut bytes: Bytes) {
        if self.scan.is_foreign(&bytes) {
            self.foreign.push(number);
            return;
        }
        if self.scan.is_left_over(number, &bytes) {
            self.left_over.push(number);
            return;
        }
        let mut batches = Batches::new();
        self.scan.segment(number, &bytes, |at, sequence, records| {
            batches.push((at, sequence, records));
        });
        if self.scan.is_sound() {
            self.replay(number, batches, None);
        } else {
            self.unjudged.push((number, batches));
        }
        bytes.truncate(self.scan.length(number) as usize);
        self.tails.push((number, bytes));
        if self.tails.len() > 2 {
            self.tails.remove(0);
        }
    }

    /// Replays the batches of a segment, up to the torn tail.
    fn replay(&mut self, number: u64, batches: Batches, torn: Option<Position>) {
        self.segments.push(number, self.scan.length(number));
        for (at, sequence, records) in batches {
            if torn.is_some_and(|torn| at >= torn) {
                return;
            }
            for (group, record) in records {
                let facts = self.superblock.groups.entry(group).or_default();
                if sequence < facts.since {
                    continue;
                }
                let change = Change::of(&record);
                self.segments
                    .apply(group, change, self.replay.end(group).index);
                // Those up to the known one are among the facts, with what came after them.
                if sequence > self.known {
                    change.note(sequence, facts);
                }
                self.replay.apply(sequence, group, record);
            }
        }
    }

    /// Replays what could not be before, and names all damage; where the log was hurt, notes how
    /// far it had gone. A gap that a checkpoint closes is named too, but costs no entry after it.
    pub(crate) fn judge(
        &mut self,
        planted: Planted,
        find: &mut FindCheckpoint<'_>,
    ) -> (Verdict, Vec<Damage>) {
        let verdict = self.scan.verdict(self.superblock.seal);
        self.links = self.scan.take_links();
        for (number, batches) in std::mem::take(&mut self.unjudged) {
            self.replay(number, batches, verdict.torn);
        }
        let astray = verdict.damage.iter().filter(|bad| bad.astray);
        let astray: BTreeSet<GroupId> = astray.filter_map(|bad| bad.group).collect();
        for group in &astray {
            self.replay.doubt(*group);
        }
        let mut holes: BTreeMap<GroupId, Index> = BTreeMap::new();
        for (group, facts) in &mut self.superblock.groups {
            let first_missing = self.replay.hole(*group, self.known, facts);
            // Records of another log may be among those after the gap, so none of them is trusted.
            if let Some(genesis) = facts.genesis.filter(|_| !astray.contains(group)) {
                self.replay.close_gap(*group, genesis, find);
            }
            let whole = self.replay.whole(*group);
            let hole = self.replay.hole(*group, self.known, facts);
            let doubtful = verdict.damaged_upto > self.known
                && self.replay.touched(*group) <= verdict.damaged_upto;
            let mut floor = facts.floor.max(hole.map(|_| self.replay.end(*group)));
            if hole.is_some() {
                floor = floor.max(Some(facts.sealed));
            }
            if doubtful {
                let term = facts.ballot.term.max(facts.sealed.term);
                floor = Some(Cursor::new(term, Index(u64::MAX)));
            }
            facts.floor = floor.filter(|_| !planted.has(Canary::DamageIsTornTail));
            if first_missing.is_some() || doubtful {
                holes.insert(*group, first_missing.unwrap_or(whole.index.next()));
            }
        }
        let mut damage = Vec::new();
        for bad in &verdict.damage {
            let group = bad.group.filter(|group| holes.contains_key(group));
            let index = group.and_then(|group| holes.remove(&group));
            let at = Some(bad.at);
            damage.push(Damage { at, group, index });
        }
        damage.extend(holes.into_iter().map(|(group, index)| Damage {
            at: None,
            group: Some(group),
            index: Some(index),
        }));
        (verdict, damage)
    }

    /// Takes what was recovered of each group.
    pub(crate) fn take(&mut self) {
        for (group, facts) in &mut self.superblock.groups {
            self.recovered.push(self.replay.take(*group, facts));
        }
    }

    /// Tells whether some group's log is nowhere else, for all that is known: its peer votes alone.
    pub(crate) fn has_the_only_copy(&self) -> bool {
        self.recovered.iter().any(|group| {
            let latest = group.latest_configuration();
            match group.genesis {
                // Without any voter, what the log says of them is what was damaged.
                Some(_) => latest.voters.len().max(latest.outgoing.len()) <= 1,
                // Without a history that ended, how one began is what was damaged.
                None => group.tombstones.is_empty(),
            }
        })
    }

    /// Removes what earlier starts have written anew behind the log, and not finished: each try
    /// would take more space than the one before.
    ///
    /// Only if both copies of the superblock are good. Else the one that is not may have named it.
    pub(crate) fn remove_drafts(&mut self, requests: &mut Requests, out: &mut Vec<FileRequest>) {
        let Some(end) = self.scan.segments().max() else {
            return;
        };
        self.left_over.retain(|number| {
            let stays = *number <= end;
            if !stays {
                let name = segment::name(*number);
                requests.push(out, FileOp::Remove { name });
            }
            stays
        });
    }

    /// Writes what is left of the log anew, behind it.
    pub(crate) fn rewrite(
        &mut self,
        options: StoreOptions,
        requests: &mut Requests,
        out: &mut Vec<FileRequest>,
    ) {
        for number in self.scan.segments() {
            let file = segment::file(number);
            requests.push(out, FileOp::Close { file });
        }
        let old = self.scan.segments().chain(self.left_over.iter().copied());
        self.left_over = old.collect();
        let taken = self.left_over.iter().chain(&self.foreign);
        let newest = taken.max().copied().unwrap_or(0);
        let superblock = &mut self.superblock;
        // Never the one that the old log has.
        superblock.marker = if superblock.marker == options.marker {
            !options.marker
        } else {
            options.marker
        };
        superblock.sequence = superblock.sequence.max(self.scan.sequence());
        let beginning = Beginning {
            marker: superblock.marker,
            segment: newest.max(superblock.seal.segment).saturating_add(1),
            sequence: superblock.sequence.saturating_add(1),
            segment_bytes: options.segment_bytes,
        };
        let (segments, last, links) = rewrite::rewrite(&self.recovered, beginning, requests, out);
        (self.segments, self.links) = (segments, links);
        superblock.sequence = last.unwrap_or(superblock.sequence);
    }

    /// Cuts the torn tail off, with the segments that have nothing before it.
    pub(crate) fn cut(
        &mut self,
        at: Position,
        requests: &mut Requests,
        out: &mut Vec<FileRequest>,
    ) -> Torn {
        let mut bytes = self.scan.length(at.segment).saturating_sub(at.offset);
        for number in self.segments.drop_after(at.segment) {
            bytes = bytes.saturating_add(self.scan.length(number));
            let (file, name) = (segment::file(number), segment::name(number));
            requests.push(out, FileOp::Close { file });
            requests.push(out, FileOp::Remove { name });
        }
        let (file, length) = (segment::file(at.segment), at.offset);
        requests.push(out, FileOp::Truncate { file, length });
        self.segments.set_end(at.offset);
        self.tails.retain_mut(|(number, tail)| {
            if *number == at.segment {
                tail.truncate(at.offset as usize);
            }
            *number <= at.segment
        });
        Torn { at, bytes }
    }

    /// Writes what is above the seal once more and syncs it, the newest segment in any case: a
    /// start that was interrupted may have cut it without a sync.
    pub(crate) fn write_again(&self, requests: &mut Requests, out: &mut Vec<FileRequest>) {
        let seal = self.scan.seal();
        for (number, tail) in self
            .tails
            .iter()
            .filter(|(number, _)| *number >= seal.segment)
        {
            let file = segment::file(*number);
            let sealed = *number == seal.segment;
            let offset = if sealed {
                seal.offset.min(tail.len() as u64)
            } else {
                0
            };
            let bytes = tail.slice(offset as usize..);
            if !bytes.is_empty() {
                requests.push(
                    out,
                    FileOp::Write {
                        file,
                        offset,
                        bytes,
                    },
                );
            }
            requests.push(out, FileOp::Sync { file });
        }
    }
}
