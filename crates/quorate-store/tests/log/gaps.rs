//! Damage that a checkpoint covers costs no later entry, and other damage is never hidden.

use quorate_core::{Cursor, DiskWrite, HardState, Index, LogBase, RecoveredGroup, Term};
use quorate_store::{LogGap, MemoryFiles, Opened, Recovery, recover_with_checkpoints};

use crate::{
    common::{Dice, Driver, Log, command, configuration, fate, genesis, group, member, options},
    damage::{SEGMENT, recover},
};

/// The index of the last entry. Entry `i` is filled with the byte `i` and has a batch of its own.
const LAST: u8 = 30;

const BALLOT: HardState = HardState {
    term: Term(3),
    voted_for: None,
};

fn written() -> (MemoryFiles, Log) {
    let mut driver = Driver::start(options(SEGMENT), MemoryFiles::crashing()).expect("it is new");
    driver.submit(group(1), DiskWrite::Genesis(genesis(group(1), 7)));
    let voted_for = Some(member(1));
    driver.submit(
        group(1),
        DiskWrite::Ballot(HardState {
            voted_for,
            ..BALLOT
        }),
    );
    for index in 2..=LAST {
        let previous = driver.log(group(1)).end();
        driver.append(group(1), previous, vec![command(3, index, 40)]);
    }
    driver.seal();
    driver.settle();
    let log = driver.log(group(1));
    (driver.files, log)
}

fn at(index: u8) -> Cursor {
    Cursor::new(BALLOT.term, Index(index.into()))
}

fn damage_entry(files: &mut MemoryFiles, index: u8) {
    let place = files.names().find_map(|name| {
        let content = files.content(name)?;
        let offset = content.windows(40).position(|bytes| bytes == [index; 40])?;
        Some((name.to_owned(), content, offset))
    });
    let (name, mut content, offset) = place.expect("the entry is in a segment");
    content[offset] ^= 1;
    files.replace(&name, content);
}

/// Answers with a checkpoint at `cursor`, whether or not that closes the gap.
fn checkpoint(cursor: Cursor) -> impl FnMut(&LogGap<'_>) -> Option<LogBase> {
    move |gap| {
        Some(LogBase {
            cursor,
            configuration: *configuration(),
            genesis: gap.genesis,
        })
    }
}

fn recover_from(files: &mut MemoryFiles, cursor: Cursor) -> Opened {
    let execute = |request| files.execute(request);
    recover_with_checkpoints(options(SEGMENT), execute, &mut checkpoint(cursor)).expect("it starts")
}

#[track_caller]
fn assert_continues_after(found: &RecoveredGroup, index: u8, log: &Log) {
    assert_eq!((found.base, found.floor), (at(index), None));
    assert_eq!(found.entries, log.entries[index.into()..]);
    assert_eq!(found.configuration, *configuration());
    assert_eq!(found.ballot.voted_for, Some(member(1)));
}

#[test]
fn the_log_keeps_its_end_exactly_if_the_checkpoint_covers_the_damage() {
    let (whole, log) = written();
    for damaged in 2..LAST {
        for covered in 2..=LAST {
            let mut files = whole.clone();
            damage_entry(&mut files, damaged);
            let opened = recover_from(&mut files, at(covered));
            assert_eq!(opened.report.damage[0].index, Some(at(damaged).index));
            // The next start has no checkpoint to ask for, and finds the same.
            let again = recover(&mut files).expect("it starts");
            assert_eq!(again.report.damage, []);
            for found in [&opened.recovered.groups[0], &again.recovered.groups[0]] {
                if covered >= damaged {
                    assert_continues_after(found, covered, &log);
                } else {
                    assert_eq!(Log::from(found).end().index, at(damaged - 1).index);
                    assert_eq!(found.floor, Some(at(LAST)));
                }
            }
        }
    }
}

#[test]
fn damage_after_the_checkpoint_still_limits_the_vote() {
    for later in [20, LAST] {
        let (mut files, _) = written();
        damage_entry(&mut files, 5);
        damage_entry(&mut files, later);
        let opened = recover_from(&mut files, at(10));
        assert_eq!(opened.recovered.groups[0].floor, Some(at(LAST)));
    }
}

#[test]
fn a_checkpoint_of_another_term_closes_no_gap() {
    let (mut files, _) = written();
    damage_entry(&mut files, 5);
    let opened = recover_from(&mut files, Cursor::new(Term(2), Index(10)));
    let found = &opened.recovered.groups[0];
    assert_eq!((found.base, found.floor), (Cursor::ZERO, Some(at(LAST))));
}

#[test]
fn a_missing_segment_is_reported_although_a_checkpoint_covers_it() {
    let (mut files, log) = written();
    files.remove("log-0000000001");
    let opened = recover_from(&mut files, at(20));
    assert_ne!(opened.report.damage, []);
    assert_continues_after(&opened.recovered.groups[0], 20, &log);
    let again = recover(&mut files).expect("it starts");
    assert_continues_after(&again.recovered.groups[0], 20, &log);
}

#[test]
fn a_crash_at_any_point_of_the_repair_loses_nothing() {
    let (mut damaged, log) = written();
    damage_entry(&mut damaged, 5);
    for steps in 0.. {
        let mut files = damaged.clone();
        let mut queue = Vec::new();
        let mut recovery = Recovery::new(options(SEGMENT), &mut queue);
        let finished = (0..steps).any(|_| {
            let (id, result) = files.execute(queue.remove(0));
            let ended = recovery.completed_with(id, result, &mut queue, &mut checkpoint(at(10)));
            ended.is_some()
        });
        files.crash(fate(&mut Dice::new(steps * 2)));
        let opened = recover_from(&mut files, at(10));
        assert_continues_after(&opened.recovered.groups[0], 10, &log);
        if finished {
            return;
        }
    }
}
