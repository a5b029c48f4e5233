//! In these tests a snapshot is its index, and each entry overwrites one byte.

use futures::FutureExt as _;

use super::*;

fn at(index: usize) -> Position {
    format!("{}/1/{index}", "ab".repeat(16)).parse().unwrap()
}

/// Enforces the limit, and returns the snapshots that remain.
async fn trimmed(table: &PageSnapshots<usize>) -> Vec<usize> {
    table.trim(async |older, newer| newer - older).await;
    let entries = &table.table.locked().entries;
    entries.iter().map(|entry| entry.snapshot).collect()
}

#[tokio::test(start_paused = true)]
async fn a_full_table_evicts_the_least_recently_used_snapshot() {
    let table = PageSnapshots::new(usize::MAX, Arc::default());
    let list = |index| table.insert_listing(at(index), index);
    let ids = Vec::from_iter((0..=PAGE_SNAPSHOTS).map(list));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(list(0), ids[0]);
    assert_eq!(trimmed(&table).await[..2], [0, 2]);
}

#[tokio::test(start_paused = true)]
async fn polled_first_pages_give_way_to_a_listing_that_continues() {
    let table = PageSnapshots::new(100, Arc::default());
    let list = |index| table.insert_listing(at(index), index);
    let ids = [0, 60, 120].map(list);
    assert_eq!(trimmed(&table).await, [60, 120]);
    assert_eq!(table.bytes(), 60);
    table.get(ids[1].as_bytes()).unwrap();
    list(60);
    list(180);
    assert_eq!(trimmed(&table).await, [60]);
}

#[tokio::test(start_paused = true)]
async fn only_another_export_can_end_an_export() {
    let table = PageSnapshots::new(100, Arc::default());
    let close = Arc::new(Notify::new());
    let _first = table.insert_export(at(0), 0, Arc::clone(&close));
    table.insert_listing(at(500), 500);
    assert_eq!(trimmed(&table).await, [0]);
    assert!(close.notified().now_or_never().is_none());
    let second = table.insert_export(at(500), 500, Arc::default());
    assert_eq!(trimmed(&table).await, [500]);
    assert!(close.notified().now_or_never().is_some());
    drop(second);
    assert!(trimmed(&table).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_outlasts_the_transfer_of_a_page_but_not_its_listing() {
    let table = PageSnapshots::new(0, Arc::default());
    let id = table.insert_listing(at(1), ());
    table.allow_transfer(at(1), 1_000_000);
    sleep(Duration::from_secs(250)).await;
    assert!(table.get(id.as_bytes()).is_some());
    sleep(LAST_PAGE_TIME * 2).await;
    assert!(table.get(id.as_bytes()).is_none());
}

#[tokio::test(start_paused = true)]
async fn an_idle_snapshot_is_freed_without_a_request() {
    let table = PageSnapshots::new(0, Arc::default());
    let state = Arc::new(());
    for _ in 0..2 {
        let id = table.insert_listing(at(1), Arc::clone(&state));
        for _ in 0..3 {
            sleep(PAGE_SNAPSHOT_IDLE / 2).await;
            let (position, snapshot) = table.get(id.as_bytes()).unwrap();
            table.insert_listing(position, snapshot);
        }
        sleep(PAGE_SNAPSHOT_IDLE * 2).await;
        assert_eq!(Arc::strong_count(&state), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn pressure_ends_listings_before_exports() {
    let table = PageSnapshots::new(usize::MAX, Arc::default());
    let close = Arc::new(Notify::new());
    let _export = table.insert_export(at(0), 0, Arc::clone(&close));
    table.insert_listing(at(1), 1);
    for _ in 0..2 {
        table.table.locked().expire(Pressure::High);
        assert_eq!(trimmed(&table).await, [0]);
    }
    assert!(!table.table.locked().expire(Pressure::Critical));
    assert!(close.notified().now_or_never().is_some());
}
