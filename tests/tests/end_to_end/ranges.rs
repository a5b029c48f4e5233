//! Listing a map in pages.

use quorate::{KeyRange, Page, Read, testing::Cluster};

use crate::common::soon;

fn keys(page: &Page<String, u64>) -> Vec<&str> {
    page.items.iter().map(|(key, _)| key.as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_map_pages_through_the_live_state_and_a_snapshot_through_one_cursor() {
    let cluster = soon(Cluster::memory(3)).await.unwrap();
    let writer = cluster.peer(0).group.map::<String, u64>("kv");
    let items = ["a", "b/1", "b/2", "b/3", "b/4", "b0"].map(|key| (key.to_owned(), 1));
    let written = soon(writer.insert_many(items)).await.unwrap().cursor;

    let group = &cluster.peer(1).group;
    let map = group.map::<String, u64>("kv");
    let range = KeyRange::all().prefix("b/");
    let first = soon(map.page(&range, 2, Read::Linearizable)).await.unwrap();
    assert_eq!(keys(&first), ["b/1", "b/2"]);
    assert_eq!(first.next.as_deref(), Some("b/3"));
    assert!(first.cursor >= written);

    // The key to continue at disappears between two pages.
    let snapshot = soon(group.snapshot(Read::AtLeast(written))).await.unwrap();
    let removed = soon(writer.remove("b/3".to_owned())).await.unwrap().cursor;
    let rest = range.start_at("b/3");
    let live = soon(map.page(&rest, 2, Read::AtLeast(removed)))
        .await
        .unwrap();
    assert_eq!((keys(&live), &live.next), (vec!["b/4"], &None));
    let held = snapshot.page("kv", &rest, 2).unwrap();
    assert_eq!((keys(&held), &held.next), (vec!["b/3", "b/4"], &None));
    assert_eq!(held.cursor, snapshot.cursor());

    let backwards = soon(map.page(&rest.reverse(), 9, Read::Local))
        .await
        .unwrap();
    assert_eq!(keys(&backwards), ["b/2", "b/1"]);
}
