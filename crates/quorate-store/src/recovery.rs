//! Recovery: reads a directory, repairs the log, increments the boot number and opens a store.
//!
//! Nothing is written until everything has been read and diagnosed. A disk that cannot be read at
//! the moment ([`RecoveryError::File`]) is thus left unchanged, and can be tried again later.
//! Single unreadable sectors count as bad bytes instead (see `reading`). Recovery handles three
//! cases:
//!
//! * A **torn tail** (bad bytes after the seal) is truncated. The valid bytes after the seal are
//!   written again and synced, because they may have been read from the page cache without being on
//!   the disk. A sync alone would prove nothing: a page whose write failed is marked clean.
//! * **Damage** (bad or missing bytes before the seal) is listed in the report. Each group's log is
//!   rewritten up to its first hole (`rewrite`). If that shortens the log, the group gets a
//!   *floor*: the later of its sealed end and its last valid record. Until the log reaches the
//!   floor again, the peer votes as if its log ended there, and never campaigns (see
//!   [`floor`](quorate_core::RecoveredGroup::floor)). The superblock stores the floor until the
//!   synced log has reached it. If the caller has a checkpoint that covers the hole, the log starts
//!   after that checkpoint instead and keeps its end (see [`LogGap`](crate::LogGap)). The damaged
//!   segments are removed, except in two cases, in which they are renamed. First, the peer is or
//!   may be a group's only voter (the configuration itself may be damaged), so no other copy
//!   exists. Second, some sectors were unreadable, and the device may return them later.
//! * If **both superblock copies are bad or missing**, the hard state is lost. The incarnation
//!   therefore ends, and a new one begins, which has promised nothing. The segments are renamed and
//!   kept, because a peer that was alone has no other copy.
//!
//! Finally, the next boot number is written to both superblock copies. The caller gets no store,
//! and so can promise nothing, until that is durable.
//!
//! The exact floor can be unknown. Damage in batches that the superblock does not reflect may have
//! destroyed the last record of a group that no later batch mentions. The floor is then set above
//! every index of the peer's current term, and so above everything that it has acked. The log
//! reaches that floor with the first entry of a later term, whose leader was elected without this
//! peer.
//!
//! After a crash at any point of recovery, the next recovery gives the same result.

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
    /// A random incarnation, used if the directory is new.
    pub incarnation: Incarnation,
    /// A random, secret batch marker, used if the directory is new or its log is rewritten.
    pub marker: u64,
    /// A random number for each start. It distinguishes this start from that of a copied directory.
    pub nonce: u64,
    /// Bytes of one segment file before the next one begins.
    pub segment_bytes: u64,
    /// Whether a peer is known to have used the directory. If so, a missing log counts as lost and
    /// not as new.
    pub lived_in: bool,
    /// The planted bug, in simulations only.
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
    /// The recovered state.
    pub recovered: Recovered,
    /// The problems that recovery found and repaired.
    pub report: Report,
}

/// Why a store could not be started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// A file could not be read or written. The directory may still be intact.
    #[error("cannot access the log files: {0}")]
    File(#[from] FileError),
    /// The directory was written in a format that this version does not know.
    #[error("the data directory has format {0}, which this version cannot read")]
    Format(u32),
    /// The driver returned a result that does not match its request.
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
    /// The number and length of each unread segment, in descending order: the next one is last.
    unread: Vec<(u64, u64)>,
    /// The read of the current segment.
    reading: Reading,
    /// Whether some parts were unreadable, so that intact bytes may have been counted as bad.
    unreadable: bool,
    report: Report,
    /// Whether this incarnation has been started before.
    restarted: bool,
    found: Option<Found>,
    /// A superblock whose incarnation has ended, and the index of its copy.
    ended: Option<(Superblock, usize)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Listing,
    Superblocks,
    Ending,
    Segment,
    /// All segments are read, but not yet diagnosed.
    Read,
    Repairing,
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

    /// Handles the result of a request. Returns the opened store or the error once recovery ends.
    ///
    /// Cost: reads the log once. Calls after recovery has ended do nothing.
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
            Phase::Repairing => {
                for answer in answers {
                    answer?;
                }
                self.boot(out);
            }
            // Errors are ignored: the next start clears the remaining files.
            Phase::Clearing => return Ok(self.opened()),
            Phase::Read | Phase::Booting | Phase::Over => {}
        }
        if self.phase == Phase::Read {
            self.repair(out, find)?;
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
        // An interrupted first start has written at most the first copy.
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
            // A copy that cannot be read now may be intact, so fail instead of discarding it.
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

    /// Rewrites and syncs the superblock copy that marks the incarnation as ended.
    ///
    /// After a failed sync, the mark may be in only one copy, and only in the page cache. The log
    /// must not be removed before the mark is durable.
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

    /// Begins a new incarnation once the end of the old one is durable. The other copy is
    /// overwritten first.
    fn succeed(&mut self, out: &mut Vec<FileRequest>) -> Result<(), RecoveryError> {
        let (ended, counts) = self.ended.take().ok_or(RecoveryError::Driver)?;
        let superblock = self.begin_another(Some(ended), out);
        self.begin(superblock, 1 - counts, out)
    }

    /// Starts reading the log of `superblock`. Copy `first` will be overwritten first.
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

    /// Returns the superblock of a new incarnation. `ended` is the old superblock, unless it is
    /// lost.
    ///
    /// If the old incarnation was ended on purpose, its segments are removed and the boots of other
    /// members are kept. If the superblock is lost, the segments are renamed.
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

    /// Diagnoses the log once all segments are read, and emits the requests that repair it.
    fn repair(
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
        self.phase = Phase::Repairing;
        Ok(())
    }

    /// Writes the next boot number to the superblock, once the log is repaired.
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
        // This also clears the leftovers of earlier, interrupted starts.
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

    /// Builds the store from the recovered state.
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
