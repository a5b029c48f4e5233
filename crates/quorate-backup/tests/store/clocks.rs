//! Restores to a time and prunes by age, after a wrong clock or a late writer.

use std::time::Duration;

use chrono::TimeDelta;
use quorate_backup::{Mark, Part, Reader, Retention, StoreError, Target, Time, Writer};
use quorate_core::Index;

use crate::model::*;

const YEAR: u64 = 400 * 86_400;

/// Stores one entry per time, from index 1 on. Every fifth entry has a snapshot, as has the first.
async fn store(memory: &Memory, times: &[Time]) -> Writer {
    let writer = writer(&memory.config()).await;
    for (index, time) in (1..).zip(times) {
        let marks = [Mark::new(Index(index), *time)];
        let appended = writer.append(Index(index), vec![entry(index)], &marks);
        appended.await.unwrap();
        if index == 1 || index % 5 == 0 {
            let mut about = about(index);
            about.created = *time;
            let parts = state(index).into_iter().map(Part::of);
            writer.add_snapshot(about, 1, parts).await.unwrap();
        }
    }
    writer
}

/// Returns the index that each time means, also after a compaction has hidden the times in larger
/// segments. `None` means that the time is refused as uncertain.
async fn locate<const N: usize>(stored: &[Time], asked: [u64; N]) -> [Option<u64>; N] {
    let reader = store(&Memory::new(), stored).await.reader();
    let mut found = [[None; N]; 2];
    for round in &mut found {
        for (index, at) in round.iter_mut().zip(asked) {
            *index = match restore(&reader, Target::Time(time(at))).await {
                Err(StoreError::UncertainTime { .. }) => None,
                restored => Some(restored.unwrap()),
            };
        }
        reader.compact(false).await.unwrap();
    }
    assert_eq!(found[0], found[1]);
    found[0]
}

#[tokio::test]
async fn times_around_a_clock_in_the_future_stay_usable() {
    let stored = [10, 20, YEAR, 40, 50, 60].map(time);
    let found = locate(&stored, [15, 25, 45, 70]).await;
    assert_eq!(found, [Some(1), None, Some(4), Some(6)]);
}

#[tokio::test]
async fn a_clock_that_steps_back_never_adds_later_writes() {
    let stored = [5_010, 5_020, 30, 40, 50, 60].map(time);
    assert_eq!(
        locate(&stored, [5_015, 5_025, 45]).await,
        [Some(1), None, None]
    );
    let corrected = [5_010, 5_020, 30, 40, 5_050, 5_060].map(time);
    let found = locate(&corrected, [5_015, 5_035, 5_055]).await;
    assert_eq!(found, [None, None, Some(5)]);
}

#[tokio::test]
async fn a_clock_that_was_reset_spoils_only_its_own_period() {
    let reset = Time::UNIX_EPOCH + TimeDelta::days(1);
    let stored = [time(10), time(20), reset, time(40), time(50)];
    assert_eq!(
        locate(&stored, [15, 25, 45]).await,
        [Some(1), None, Some(4)]
    );
}

#[tokio::test]
async fn the_skew_between_two_writers_is_no_error() {
    let skewed = time(20) - TimeDelta::milliseconds(300);
    let stored = [time(10), time(20), skewed, time(30)];
    assert_eq!(locate(&stored, [15, 25]).await, [Some(1), Some(3)]);
}

#[tokio::test]
async fn a_time_before_a_late_mark_is_refused() {
    let writer = fill(&Memory::new().config(), 10).await;
    let marks = [Mark::new(Index(12), time(500)).late(Some(time(100)))];
    for index in [11, 12] {
        let appended = writer.append(Index(index), vec![entry(index)], &marks);
        appended.await.unwrap();
    }
    let reader = writer.reader();
    assert_eq!(restore(&reader, Target::Time(time(99))).await.unwrap(), 10);
    let refused = restore(&reader, Target::Time(time(300))).await.unwrap_err();
    assert!(
        refused.to_string().contains("between index 10 and 12"),
        "{refused}"
    );
}

#[tokio::test]
async fn a_time_before_an_entry_that_only_a_snapshot_has_is_refused_with_its_cause() {
    let writer = store(&Memory::new(), &[10, 20, 30].map(time)).await;
    let mut about = about(4);
    about.created = time(40);
    let parts = state(4).into_iter().map(Part::of);
    writer.add_snapshot(about, 1, parts).await.unwrap();
    let (reader, target) = (writer.reader(), Target::Time(time(35)));
    let refused = restore(&reader, target).await.unwrap_err().to_string();
    assert!(refused.contains("between index 3 and 4"), "{refused}");
    let marks = [Mark::new(Index(4), time(40))];
    let appended = writer.append(Index(4), vec![entry(4)], &marks);
    appended.await.unwrap();
    assert_eq!(restore(&reader, target).await.unwrap(), 3);
}

#[tokio::test]
async fn a_quiet_group_restores_to_a_past_time_with_a_warning() {
    let reader = fill(&Memory::new().config(), 10).await.reader();
    let plan = reader
        .plan(None, Target::Time(time(NOW - 1)))
        .await
        .unwrap();
    assert_eq!(plan.target, Index(10));
    assert!(plan.warnings[0].contains("the backup ends at"));
    let future = reader.plan(None, Target::Time(time(NOW + 60))).await;
    assert!(matches!(future, Err(StoreError::OutOfRange { .. })));
}

/// Stores 30 entries that are 10 s apart, with an error of the clock at some indexes. Returns the
/// first index that stays after a prune to 100 s, on a machine whose clock shows `now`.
async fn first_kept(wrong: std::ops::Range<u64>, error: i64, now: u64) -> (u64, usize) {
    let error = |index| TimeDelta::seconds(if wrong.contains(&index) { error } else { 0 });
    let times = Vec::from_iter((1..=30).map(|index| time(index * 10) + error(index)));
    let memory = Memory::new();
    store(&memory, &times).await;
    let config = memory.config().clock(move || time(now));
    let (reader, mut retention) = (Reader::open(&config).await.unwrap(), Retention::default());
    retention.keep_for = Some(Duration::from_secs(100));
    let pruned = reader.prune(&retention, false).await.unwrap();
    (ranges(&reader)[0].0, pruned.warnings.len())
}

#[tokio::test]
async fn a_prune_by_age_keeps_what_a_wrong_clock_makes_look_old() {
    let year = YEAR as i64;
    assert_eq!(first_kept(0..0, 0, NOW).await, (20, 0));
    assert_eq!(first_kept(0..0, 0, 2 * YEAR).await, (20, 0));
    assert_eq!(first_kept(7..8, year, NOW).await, (20, 1));
    assert_eq!(first_kept(30..31, year, NOW).await, (15, 1));
    assert_eq!(first_kept(30..31, year, 2 * YEAR).await, (15, 0));
    assert_eq!(first_kept(18..27, -5_000, NOW).await, (1, 1));
}

#[tokio::test]
async fn a_prune_does_not_remove_the_evidence_of_a_step() {
    let stored = [5_010, 5_020, 30, 40, 50, 60, 5_070, 5_080].map(time);
    let reader = store(&Memory::new(), &stored).await.reader();
    let mut retention = Retention::default();
    retention.keep_last = Some(1);
    reader.prune(&retention, false).await.unwrap();
    assert_eq!(ranges(&reader), [(5, 8)]);
    let refused = restore(&reader, Target::Time(time(5_015))).await;
    assert!(matches!(refused, Err(StoreError::UncertainTime { .. })));
    assert_eq!(
        restore(&reader, Target::Time(time(5_075))).await.unwrap(),
        7
    );
}
