//! Starts a store: reads what the directory holds, mends it, counts the start.
//!
//! The order matters. Nothing is written before everything has been read and judged: a disk that
//! cannot be read just now ([`RecoveryError::File`]) is left as it is, and tried again later. But
//! single sectors that cannot be read count as bad bytes (see `reading`). Then:
//!
//! * A **torn tail**, bad bytes above the seal, is cut. What lies above the seal is written once
//!   more and synced: it may have been read from the operating system's cache without being on the
//!   disk, and a page whose write once failed is marked clean, so that a sync alone would prove
//!   nothing.
//! * **Damage**, bad or missing bytes below the seal, is named in the report. What is left of each
//!   group's log, up to its first hole, is written anew (`rewrite`). Where that ends before the
//!   place where the log once ended, the group gets a *floor*: the later of the seal and its last
//!   good record. Until its log ends there again, its peer votes as if it did and never campaigns
//!   (see [`floor`](quorate_core::RecoveredGroup::floor)). The floor is a fact of the superblock;
//!   it goes when the log that is synced has got there. The damaged log is removed, but set aside
//!   if it is that of a voter that is alone, which has no others to get anything from, or may be:
//!   what the log says of its voters is damaged. So it is if parts could not be read: another time
//!   the device may give them. If the caller has a checkpoint that covers the hole, the log starts
//!   after that checkpoint instead and keeps its end (see [`LogGap`](crate::LogGap)).
//! * **Both copies of the superblock bad or gone**: the ballot is forgotten, so this life of the
//!   directory is over, and another incarnation begins, which nobody has a promise of. The log is
//!   set aside under other names, for a peer that was alone has no other copy.
//!
//! Last, both copies of the superblock get the next boot number; before that is durable the caller
//! has no store and can promise nothing.
//!
//! Where a floor is not known: damage in batches that the superblock does not reflect may have
//! taken the last record of a group that no later batch mentions. Then the floor lies above
//! everything of the terms that the peer has voted in: whatever it acknowledged is below that. The
//! log gets there with the first entry of a later term, whose leader was elected without this peer.
//!
//! A crash at any point of this leaves a directory that recovers to the same.

mod segments;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Incarnation, Lineage, Planted, Recovered};

use crate::{
    file::{
        Awaited, FileDone, FileError, FileOp, FileOpId, FileRequest, FileResult, Listed, Requests,
    },
    found::Found,
    gap::FindCheckpoint,
    limits,
    mirror::{self, Mirror, Progress},
    reading::Reading,
    record::Position,
    report::Report,
    segment,
    store::Store,
    superblock::{BadCopy, NAMES, Superblock},
};

/// How to start a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct StoreOptions {
    /// The incarnation of the directory, if it is new; at random.
    pub incarnation: Incarnation,
    /// What the batches of the directory begin with, if it is new or its log is written anew; at
    /// random, told to nobody.
    pub marker: u64,
    /// Tells this start from one of a copy of the directory; at random, at each start.
    pub nonce: u64,
    /// Bytes of one segment file before the next one begins.
    pub segment_bytes: u64,
    /// Whether it is known that a peer has lived in the directory: then a log that is not there is
    /// lost, and none that has yet to begin.
    pub lived_in: bool,
    /// The bug that a simulation planted; nothing else.
    pub planted: Planted,
}

impl StoreOptions {
    /// Options with the default sizes.
    pub fn new(incarnation: Incarnation, marker: u64, nonce: u64) -> Self {
        Self {
            incarnation,
            marker,
            nonce,
            segment_bytes: limits::SEGMENT_BYTES,
            lived_in: false,
            planted: Planted::default(),
        }
    }
}

/// A store that has started.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Opened {
    /// The store.
    pub store: Store,
    /// What it held.
    pub recovered: Recovered,
    /// What was found on the way.
    pub report: Report,
}

/// Why a store could not be started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// A file could not be read or written; the directory may be as good as before.
    #[error("cannot access the log files: {0}")]
    File(#[from] FileError),
    /// The directory was written in a format that this version does not know.
    #[error("the data directory has format {0}, which this version cannot read")]
    Format(u32),
    /// The driver gave back a result that does not fit its request.
    #[error("a result does not fit its request")]
    Driver,
}

/// Starts a store, with `execute` carrying out one request after another.
///
/// # Errors
///
/// As [`Recovery::completed`].
pub fn recover_with(
    options: StoreOptions,
    execute: impl FnMut(FileRequest) -> (FileOpId, FileResult),
) -> Result<Opened, RecoveryError> {
    recover_with_checkpoints(options, execute, &mut |_| None)
}

/// Starts a store like [`recover_with`], and calls `find` for each gap in a damaged log.
///
/// # Errors
///
/// As [`Recovery::completed`].
pub fn recover_with_checkpoints(
    options: StoreOptions,
    mut execute: impl FnMut(FileRequest) -> (FileOpId, FileResult),
    find: &mut FindCheckpoint<'_>,
) -> Result<Opened, RecoveryError> {
    let mut requests = Vec::new();
    let mut recovery = Recovery::new(options, &mut requests);
    while !requests.is_empty() {
        for request in std::mem::take(&mut requests) {
            let (id, result) = execute(request);
            if let Some(ended) = recovery.completed_with(id, result, &mut requests, find) {
                return ended;
            }
        }
    }
    Err(RecoveryError::Driver)
}

/// A store that is being started.
#[derive(Debug)]
pub struct Recovery {
    options: StoreOptions,
    requests: Requests,
    awaited: Awaited,
    answers: BTreeMap<FileOpId, FileResult>,
    phase: Phase,
    /// Segments to read, the next one first, with their lengths.
    unread: Vec<(u64, u64)>,
    /// The next one, as far as it has been read.
    reading: Reading,
    /// Whether there are parts that could not be read, so that good bytes may count as bad.
    unreadable: bool,
    report: Report,
    /// Whether the life that starts was started before.
    restarted: bool,
    found: Option<Found>,
    /// A superblock that says that its incarnation has ended, and in which copy.
    ended: Option<(Superblock, usize)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Listing,
    Superblocks,
    Ending,
    Segment,
    /// All segments are read and have yet to be judged.
    Read,
    Mending,
    Booting,
    Clearing,
    Over,
}

impl Recovery {
    /// Begins to start the store in a directory.
    pub fn new(options: StoreOptions, out: &mut Vec<FileRequest>) -> Self {
        let mut requests = Requests::default();
        requests.push(out, FileOp::List);
        Self {
            options,
            awaited: Awaited::since(0, &requests),
            requests,
            answers: BTreeMap::new(),
            phase: Phase::Listing,
            unread: Vec::new(),
            reading: Reading::new(0),
            unreadable: false,
            report: Report::default(),
            restarted: false,
            found: None,
            ended: None,
        }
    }

    /// Takes the result of a request; returns the store once it has started, or why it cannot.
    ///
    /// Cost: reads the log once. After it has returned something it does nothing any more.
    pub fn completed(
        &mut self,
        id: FileOpId,
        result: FileResult,
        out: &mut Vec<FileRequest>,
    ) -> Option<Result<Opened, RecoveryError>> {
        self.completed_with(id, result, out, &mut |_| None)
    }

    /// Takes a result like [`Recovery::completed`], and calls `find` for each gap in a damaged log.
    pub fn completed_with(
        &mut self,
        id: FileOpId,
        result: FileResult,
        out: &mut Vec<FileRequest>,
        find: &mut FindCheckpoint<'_>,
    ) -> Option<Result<Opened, RecoveryError>> {
        let ended = match self.advance(id, result, out, find) {
            Ok(None) => return None,
            Ok(Some(opened)) => Ok(opened),
            Err(error) => Err(error),
        };
        self.phase = Phase::Over;
        self.found = None;
        Some(ended)
    }

    fn advance(
        &mut self,
        id: FileOpId,
        result: FileResult,
        out: &mut Vec<FileRequest>,
        find: &mut FindCheckpoint<'_>,
    ) -> Result<Option<Opened>, RecoveryError> {
        if self.phase == Phase::Booting {
            result?;
            return self.booting(id, out);
        }
        let last = self.awaited.note(id);
        self.answers.insert(id, result);
        if last != Some(true) {
            return Ok(None);
        }
        let from = self.requests.next();
        let answers: Vec<FileResult> = std::mem::take(&mut self.answers).into_values().collect();
        match self.phase {
            Phase::Listing => self.listed(answers, out)?,
            Phase::Superblocks => self.superblocks(&answers, out)?,
            Phase::Ending => {
                for answer in answers {
                    answer?;
                }
                self.succeed(out)?;
            }
            Phase::Segment => self.segment(answers, out)?,
            Phase::Mending => {
                for answer in answers {
                    answer?;
                }
                self.boot(out);
            }
            // What is in the way still is removed at the next start.
            Phase::Clearing => return Ok(self.opened()),
            Phase::Read | Phase::Booting | Phase::Over => {}
        }
        if self.phase == Phase::Read {
            self.mend(out, find)?;
        }
        self.awaited = Awaited::since(from, &self.requests);
        Ok(None)
    }

    fn listed(
        &mut self,
        answers: Vec<FileResult>,
        out: &mut Vec<FileRequest>,
    ) -> Result<(), RecoveryError> {
        let Some(FileDone::Listed(files)) = answers.into_iter().next().transpose()? else {
            return Err(RecoveryError::Driver);
        };
        let segments = files
            .iter()
            .filter_map(|file| Some((segment::number(&file.name)?, file.length)));
        self.unread = segments.collect();
        self.unread.sort_unstable_by(|a, b| b.cmp(a));
        let length = |name: &str| {
            let file: Option<&Listed> = files.iter().find(|file| file.name == name);
            file.map_or(0, |file| file.length)
                .min(limits::SUPERBLOCK_BYTES)
        };
        // A peer that has only just been set up has written the first copy at most.
        let begun = self.options.lived_in || length(NAMES[1]) > 0;
        self.report.fresh = self.unread.is_empty() && !begun;
        for (file, name) in mirror::FILES.into_iter().zip(NAMES) {
            let open = FileOp::Open {
                file,
                name: name.to_owned(),
                create: true,
            };
            self.requests.push(out, open);
            self.requests.push(
                out,
                FileOp::Read {
                    file,
                    offset: 0,
                    length: length(name),
                },
            );
        }
        self.phase = Phase::Superblocks;
        Ok(())
    }

    fn superblocks(
        &mut self,
        answers: &[FileResult],
        out: &mut Vec<FileRequest>,
    ) -> Result<(), RecoveryError> {
        let [open_a, read_a, open_b, read_b] = answers else {
            return Err(RecoveryError::Driver);
        };
        for open in [open_a, open_b] {
            open.clone()?;
        }
        let copies = [read_a, read_b].map(|read| match read {
            Ok(FileDone::Read(bytes)) => Superblock::decode(bytes),
            _ => Err(BadCopy::Unreadable),
        });
        for copy in &copies {
            if let Err(BadCopy::Format(format)) = copy {
                return Err(RecoveryError::Format(*format));
            }
        }
        let [a, b] = &copies;
        let chosen = mirror::first_to_write([a.as_ref().ok(), b.as_ref().ok()]);
        if chosen.is_none() {
            // What cannot be read now may be good: that is no reason to forget it.
            for read in [read_a, read_b] {
                read.clone()?;
            }
        }
        let (superblock, first) = match chosen {
            Some((counts, first)) => {
                self.report.fresh = false;
                self.report.bad_copies = copies.iter().filter(|copy| copy.is_err()).count();
                let chosen = copies.into_iter().nth(counts).and_then(Result::ok);
                (chosen.ok_or(RecoveryError::Driver)?, first)
            }
            None => {
                let superblock = if self.report.fresh {
                    self.fresh()
                } else {
                    self.report.bad_copies = 2;
                    self.begin_another(None, out)
                };
                (superblock, 0)
            }
        };
        if superblock.ended
            && let Some((counts, _)) = chosen
            && let Ok(FileDone::Read(bytes)) = [read_a, read_b][counts]
        {
            self.write_end_again(superblock, counts, bytes.clone(), out);
            return Ok(());
        }
        self.begin(superblock, first, out)
    }

    /// Writes a superblock that says that the incarnation has ended once more, and syncs it.
    ///
    /// One copy alone may say so, and only the system may have it: a sync has failed. The log must
    /// not go before the disk knows.
    fn write_end_again(
        &mut self,
        ended: Superblock,
        counts: usize,
        bytes: Bytes,
        out: &mut Vec<FileRequest>,
    ) {
        let file = mirror::FILES[counts];
        let offset = 0;
        let write = FileOp::Write {
            file,
            offset,
            bytes,
        };
        self.requests.push(out, write);
        self.requests.push(out, FileOp::Sync { file });
        self.ended = Some((ended, counts));
        self.phase = Phase::Ending;
    }

    /// The disk knows that the incarnation has ended: begins another one, in the other copy first.
    fn succeed(&mut self, out: &mut Vec<FileRequest>) -> Result<(), RecoveryError> {
        let (ended, counts) = self.ended.take().ok_or(RecoveryError::Driver)?;
        let superblock = self.begin_another(Some(ended), out);
        self.begin(superblock, 1 - counts, out)
    }

    /// Goes on to read the log of a superblock, whose copy `first` is overwritten first.
    fn begin(
        &mut self,
        superblock: Superblock,
        first: usize,
        out: &mut Vec<FileRequest>,
    ) -> Result<(), RecoveryError> {
        let mirror = Mirror::new(superblock.version, first, self.options.planted);
        self.found = Some(Found::new(superblock, mirror, self.options.planted));
        self.next_segment(out)
    }

    fn fresh(&self) -> Superblock {
        Superblock {
            version: 0,
            incarnation: self.options.incarnation,
            marker: self.options.marker,
            lineage: Lineage::unborn(),
            ended: false,
            succeeds: false,
            remembered: Vec::new(),
            seal: Position::default(),
            sequence: 0,
            first: 0,
            groups: BTreeMap::new(),
        }
    }

    /// Begins another incarnation in a directory whose own has ended; what it knows of others
    /// stays, if it knows anything. One that was ended on purpose leaves no log.
    fn begin_another(
        &mut self,
        ended: Option<Superblock>,
        out: &mut Vec<FileRequest>,
    ) -> Superblock {
        self.report.ended = true;
        for (number, _) in std::mem::take(&mut self.unread) {
            let name = segment::name(number);
            let op = match &ended {
                Some(_) => FileOp::Remove { name },
                None => FileOp::Rename {
                    from: name,
                    to: segment::name_aside(self.options.incarnation.0, number),
                },
            };
            self.requests.push(out, op);
        }
        let (version, remembered, mut groups) = ended
            .map(|ended| (ended.version, ended.remembered, ended.groups))
            .unwrap_or_default();
        groups.retain(|_, facts| facts.keep_only_stepped_aside());
        Superblock {
            version,
            remembered,
            groups,
            succeeds: true,
            ..self.fresh()
        }
    }

    /// Everything has been read: judge it, and put the log in order.
    fn mend(
        &mut self,
        out: &mut Vec<FileRequest>,
        find: &mut FindCheckpoint<'_>,
    ) -> Result<(), RecoveryError> {
        let Some(found) = self.found.as_mut() else {
            return Err(RecoveryError::Driver);
        };
        let (verdict, damage) = found.judge(self.options.planted, find);
        found.take();
        if damage.is_empty() {
            if let Some(torn) = verdict.torn {
                self.report.torn = Some(found.cut(torn, &mut self.requests, out));
            }
            found.write_again(&mut self.requests, out);
            let newest = found.segments.end().map_or(0, |end| end.segment);
            if newest > 0 {
                let (file, length) = (segment::file(newest), self.options.segment_bytes);
                self.requests.push(out, FileOp::Reserve { file, length });
            }
            for number in found.scan.segments().filter(|number| *number < newest) {
                let file = segment::file(number);
                self.requests.push(out, FileOp::Close { file });
            }
        } else {
            self.report.damage = damage;
            if self.report.bad_copies == 0 {
                found.remove_drafts(&mut self.requests, out);
            }
            found.rewrite(self.options, &mut self.requests, out);
        }
        self.requests.push(out, FileOp::SyncDirectory);
        self.phase = Phase::Mending;
        Ok(())
    }

    /// The log is in order: count the start.
    fn boot(&mut self, out: &mut Vec<FileRequest>) {
        let Some(found) = self.found.as_mut() else {
            return;
        };
        let superblock = &mut found.superblock;
        self.restarted = superblock.lineage != Lineage::unborn();
        superblock.lineage.boot(self.options.nonce);
        if self.report.damage.is_empty() {
            superblock.sequence = superblock.sequence.max(found.scan.sequence());
        }
        superblock.seal = found.segments.end().unwrap_or_default();
        superblock.version = found.mirror.next_version();
        superblock.first = found.mirror.first();
        found.mirror.start(superblock, &mut self.requests, out);
        self.phase = Phase::Booting;
    }

    fn booting(
        &mut self,
        id: FileOpId,
        out: &mut Vec<FileRequest>,
    ) -> Result<Option<Opened>, RecoveryError> {
        let Some(found) = self.found.as_mut() else {
            return Ok(None);
        };
        let progress = found
            .mirror
            .completed(id, &Ok(FileDone::Done), &mut self.requests, out);
        if progress != Progress::Durable {
            return Ok(None);
        }
        let from = self.requests.next();
        // Also what a start has left over that did not come to its end.
        let stays = self.unreadable || found.has_the_only_copy();
        let left_over = std::mem::take(&mut found.left_over);
        let left_over = left_over.into_iter().map(|number| (number, stays));
        let foreign = std::mem::take(&mut found.foreign);
        let foreign = foreign.into_iter().map(|number| (number, true));
        for (number, stays) in left_over.chain(foreign) {
            let name = segment::name(number);
            let op = match stays {
                true => FileOp::Rename {
                    from: name,
                    to: segment::name_aside(self.options.nonce, number),
                },
                false => FileOp::Remove { name },
            };
            self.requests.push(out, op);
        }
        if self.requests.next() != from {
            self.requests.push(out, FileOp::SyncDirectory);
        }
        self.awaited = Awaited::since(from, &self.requests);
        if self.awaited.is_over() {
            return Ok(self.opened());
        }
        self.phase = Phase::Clearing;
        Ok(None)
    }

    /// Hands over to the store.
    fn opened(&mut self) -> Option<Opened> {
        let found = self.found.take()?;
        let recovered = Recovered {
            incarnation: found.superblock.incarnation,
            lineage: found.superblock.lineage.clone(),
            restarted: self.restarted,
            remembered: found.superblock.remembered.clone(),
            succeeds: found.superblock.succeeds,
            groups: found.recovered,
        };
        let bases = recovered
            .groups
            .iter()
            .map(|group| (group.group, group.base))
            .collect();
        let store = Store::new(
            self.options,
            std::mem::take(&mut self.requests),
            found.superblock,
            found.mirror,
            found.segments,
            found.links,
            &bases,
        );
        let report = std::mem::take(&mut self.report);
        Some(Opened {
            store,
            recovered,
            report,
        })
    }
}
