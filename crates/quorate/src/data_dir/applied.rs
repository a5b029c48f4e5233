//! `DIR/applied-a` and `DIR/applied-b`: how far each group was applied, and how old that state is.
//!
//! ```text
//! quorate-applied 1
//! sequence 7                               the copy with the higher number counts
//! group ID APPLIED DURABLE WALL AGE        two positions, and milliseconds: AGE as of WALL
//! check 1f2e... (32 digits)
//! ```
//!
//! The copies are overwritten in turn, so an interrupted write leaves the other one. A write in
//! place needs no new block and no change of the directory, which would compete with the log's
//! fsyncs. A copy that is damaged or has a newer version counts as missing. A record is always
//! true, even the old one that a release without the files leaves. So a peer that must restore a
//! snapshot first applies its own log that far.

use std::{
    collections::BTreeMap,
    fs::{File, OpenOptions},
    io::{self, ErrorKind, Read as _, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_core::{Cursor, GenesisId, GroupId, Now, Time, Wall};

use super::identity::check;
use crate::{
    base::{
        age::Age,
        position::{Position, parse_genesis},
    },
    limits::APPLIED_FILE,
    platform::{private, sync_data, sync_directory},
};

const NAMES: [&str; 2] = ["applied-a", "applied-b"];
const HEADER: &str = "quorate-applied 1";

/// The progress of one group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Record {
    pub(crate) genesis: GenesisId,
    /// The last entry that this peer has applied.
    pub(crate) applied: Cursor,
    /// The last applied entry that was in the durable log. A follower applies an entry before its
    /// own fsync ends, so after a crash its log can lack `applied`.
    pub(crate) durable: Cursor,
    pub(crate) age: Age,
}

pub(crate) type Records = BTreeMap<GroupId, Record>;

/// The two copies in one directory.
#[derive(Debug)]
pub(crate) struct AppliedFiles {
    directory: PathBuf,
    /// The number of the newest intact copy.
    sequence: u64,
    /// The copy that is written next, which is not the newest intact one.
    next: usize,
}

impl AppliedFiles {
    /// Reads the newest intact copy. A copy that cannot be used is logged and ignored.
    pub(crate) fn load(directory: &Path) -> (Self, Records) {
        let copies =
            (0..NAMES.len()).filter_map(|at| Some((read(&directory.join(NAMES[at]))?, at)));
        let newest = copies.max_by_key(|((sequence, _), _)| *sequence);
        let ((sequence, records), at) = newest.unwrap_or_default();
        let files = Self {
            directory: directory.to_owned(),
            sequence,
            next: 1 - at,
        };
        (files, records)
    }

    /// Replaces the older copy. Blocks for an fsync.
    pub(crate) fn save(&mut self, records: &Records, now: Now) -> io::Result<()> {
        let sequence = self.sequence.saturating_add(1);
        let text = text(sequence, records, now);
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(false);
        let mut file = private(&mut options).open(self.directory.join(NAMES[self.next]))?;
        let length = file.metadata()?.len();
        file.write_all(text.as_bytes())?;
        if length > text.len() as u64 {
            file.set_len(text.len() as u64)?;
        }
        sync_data(&file)?;
        if length == 0 {
            sync_directory(&self.directory)?;
        }
        (self.sequence, self.next) = (sequence, 1 - self.next);
        Ok(())
    }
}

fn read(path: &Path) -> Option<(u64, Records)> {
    let mut text = String::new();
    match File::open(path).and_then(|it| it.take(APPLIED_FILE).read_to_string(&mut text)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => read.ok().and_then(|_| parse(&text)).or_else(|| {
            tracing::warn!(
                target: "quorate::disk", path = %path.display(),
                "ignoring a record of the last known state that is damaged or of a newer release"
            );
            None
        }),
    }
}

fn text(sequence: u64, records: &Records, now: Now) -> String {
    let mut text = format!("{HEADER}\nsequence {sequence}\n");
    for (group, record) in records {
        let at = |cursor| Position::new(record.genesis, cursor);
        let (applied, durable) = (at(record.applied), at(record.durable));
        let age = u64::try_from(record.age.get(now).as_millis()).unwrap_or(u64::MAX);
        text += &format!("group {group} {applied} {durable} {} {age}\n", now.wall.0);
    }
    format!("{text}check {}\n", check(&text))
}

fn parse(text: &str) -> Option<(u64, Records)> {
    let (body, stated) = text.rsplit_once("check ")?;
    let mut lines = body.lines();
    if stated.strip_suffix('\n')? != check(body) || lines.next()? != HEADER {
        return None;
    }
    let sequence = lines.next()?.strip_prefix("sequence ")?.parse().ok()?;
    let groups = lines.filter_map(|line| line.strip_prefix("group "));
    Some((sequence, groups.map(parse_group).collect::<Option<_>>()?))
}

fn parse_group(line: &str) -> Option<(GroupId, Record)> {
    let [group, applied, durable, wall, age] = Vec::from_iter(line.split(' '))[..] else {
        return None;
    };
    let (applied, durable): (Position, Position) = (applied.parse().ok()?, durable.parse().ok()?);
    let (time, wall) = (Time(0), Wall(wall.parse().ok()?));
    let record = Record {
        genesis: applied.genesis,
        applied: applied.cursor,
        durable: durable.cursor,
        age: Age {
            at: Now { time, wall },
            then: Duration::from_millis(age.parse().ok()?),
        },
    };
    // The ids of a group and of a history have the same form.
    Some((GroupId(parse_genesis(group)?.0), record))
}

#[cfg(test)]
mod tests {
    use quorate_core::{Index, Term};

    use super::*;

    const FIXTURE: &str = include_str!("fixtures/applied-1.txt");
    const NOW: Now = Now {
        time: Time(0),
        wall: Wall(1_790_000_000_000),
    };

    fn records(index: u64) -> Records {
        let then = Duration::from_millis(250);
        let record = Record {
            genesis: GenesisId([0xb2; 16]),
            applied: Cursor::new(Term(3), Index(index)),
            durable: Cursor::new(Term(2), Index(9)),
            age: Age { at: NOW, then },
        };
        Records::from([(GroupId([0xa1; 16]), record)])
    }

    #[test]
    fn version_1_is_read_and_written_as_the_fixture_has_it() {
        assert_eq!(text(7, &records(12), NOW), FIXTURE);
        assert_eq!(parse(FIXTURE), Some((7, records(12))));
    }

    #[test]
    fn a_damaged_or_newer_copy_yields_to_the_other_and_is_overwritten_first() {
        let newer = "quorate-applied 2\nsequence 9\n";
        let newer = format!("{newer}check {}\n", check(newer));
        let changed = FIXTURE.replace("/12", "/13");
        for bad in ["", &FIXTURE[..90], &changed, &FIXTURE.repeat(2), &newer] {
            let directory = tempfile::tempdir().unwrap();
            let load = || AppliedFiles::load(directory.path());
            let mut files = load().0;
            for index in [10, 11] {
                files.save(&records(index), NOW).unwrap();
            }
            assert_eq!(load().1, records(11));
            let newest = directory.path().join(NAMES[0]);
            std::fs::write(&newest, bad).unwrap();
            let (mut files, older) = load();
            assert_eq!(older, records(10));
            files.save(&records(12), NOW).unwrap();
            assert_eq!(read(&newest), Some((2, records(12))));
        }
    }
}
