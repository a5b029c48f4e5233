//! Recovery's view of a directory: the segments read so far, their diagnosis and their repair.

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
    replay::ReplayedLogs,
    report::{Damage, Torn},
    rewrite::{self, Beginning},
    scan::{Records, Scan, Verdict},
    segment::{self, Change, Segments},
    superblock::Superblock,
};

/// The state that recovery builds after it has chosen a superblock.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) superblock: Superblock,
    /// The superblock's sequence number as read. Its facts reflect all batches up to this one.
    pub(crate) known: u64,
    pub(crate) mirror: Mirror,
    pub(crate) scan: Scan,
    replay: ReplayedLogs,
    pub(crate) segments: Segments,
    /// The link to each group's last record. Set by `judge`.
    pub(crate) links: Links,
    /// Segments whose batches may lie after a torn tail. `judge` replays them.
    unjudged: Vec<(u64, Batches)>,
    /// Leftover segments of another log, such as one that a rewrite has replaced.
    pub(crate) left_over: Vec<u64>,
    /// Files that are named like segments but are not segments.
    pub(crate) foreign: Vec<u64>,
    /// The bytes of the last two segments, which `write_again` may need.
    tails: Vec<(u64, Bytes)>,
    pub(crate) recovered: Vec<RecoveredGroup>,
}

/// The valid batches of a segment: position, sequence number and records.
type Batches = Vec<(Position, u64, Records)>;

impl Found {
    /// Starts from a superblock and the writer of its two copies.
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
            replay: ReplayedLogs::default(),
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

    /// Scans the next segment, and replays it if no bad bytes have been found so far.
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
                // The facts already reflect the batches up to `known`. Applying one of those again
                // could undo a later change.
                if sequence > self.known {
                    change.note(sequence, facts);
                }
                self.replay.apply(sequence, group, record);
            }
        }
    }

    /// Replays the deferred segments and lists all damage. Sets a floor for each damaged log.
    ///
    /// A gap that a checkpoint closes is listed too, but the entries after it are kept.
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
            self.replay.discard_entries(*group);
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
            let end_unknown = verdict.damaged_upto > self.known
                && self.replay.touched(*group) <= verdict.damaged_upto;
            let mut floor = facts.floor.max(hole.map(|_| self.replay.end(*group)));
            if hole.is_some() {
                floor = floor.max(Some(facts.sealed));
            }
            if end_unknown {
                let term = facts.ballot.term.max(facts.sealed.term);
                floor = Some(Cursor::new(term, Index(u64::MAX)));
            }
            facts.floor = floor.filter(|_| !planted.has(Canary::DamageIsTornTail));
            if first_missing.is_some() || end_unknown {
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

    /// Moves each group's replayed log into `recovered`.
    pub(crate) fn take(&mut self) {
        for (group, facts) in &mut self.superblock.groups {
            self.recovered.push(self.replay.take(*group, facts));
        }
    }

    /// Returns true if this peer may be a group's only voter, so no other copy of its log exists.
    pub(crate) fn has_the_only_copy(&self) -> bool {
        self.recovered.iter().any(|group| {
            let latest = group.latest_configuration();
            match group.genesis {
                // A configuration without voters means that the damage hit the configuration.
                Some(_) => latest.voters.len().max(latest.outgoing.len()) <= 1,
                // No genesis and no tombstone means that the damage hit the genesis.
                None => group.tombstones.is_empty(),
            }
        })
    }

    /// Removes the segments of unfinished rewrites by earlier starts. Otherwise each attempt would
    /// use more space than the last.
    ///
    /// Call this only if both superblock copies are valid, because a bad copy may have referred to
    /// those segments.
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

    /// Rewrites the recovered logs into new segments after the existing ones.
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
        // The new marker must differ from the old log's.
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

    /// Truncates the log at the torn tail, and removes all later segments.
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

    /// Rewrites and syncs the bytes after the seal. The newest segment is always synced, because an
    /// interrupted start may have truncated it without a sync.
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
