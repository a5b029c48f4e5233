//! How a mirror loads a collection, follows it, and continues after an interruption.

use std::time::{Duration, SystemTime};

use quorate_client::{ErrorKind, Expiry, collections::End, offline::Mirror};

use super::rig::{EVERYTHING, MAP, Rig, reaches, text};
use crate::common::{PATIENCE, eventually, soon};

/// More keys than two pages have.
const MANY: usize = 2_100;

#[tokio::test]
async fn keyed_and_single_kinds_follow_every_change() {
    let rig = Rig::start().await;
    let (client, (offline, map)) = (&rig.admin, rig.open_map().await);
    let (set, counter) = (client.set("set"), client.counter("counter"));
    let (cell, once) = (client.cell::<Option<u8>>("cell"), client.once::<u8>("once"));
    let keys = set.mirror(&offline).await.unwrap();
    let number = counter.mirror(&offline).await.unwrap();
    let value = cell.mirror(&offline).await.unwrap();
    let first = once.mirror(&offline).await.unwrap();
    let kv = client.map::<String>("kv").mirror(&offline).await.unwrap();
    let all = async |wanted: [&str; 6]| {
        reaches(&map, wanted[0]).await;
        reaches(&keys, wanted[1]).await;
        reaches(&number, wanted[2]).await;
        reaches(&value, wanted[3]).await;
        reaches(&first, wanted[4]).await;
        reaches(&kv, wanted[5]).await;
    };
    all(["", "", "()=0", "", "", ""]).await;

    let stock = client.map::<i64>(MAP);
    let write = client.transaction().then(stock.insert("b", &2));
    let write = write.then(stock.insert("", &1)).then(set.insert("x"));
    let write = write.then(counter.add(-3)).then(cell.set(&None));
    write.then(once.set(&7)).commit().await.unwrap();
    client.kv().put("k", "v").await.unwrap();
    all(["=1 b=2", "x=()", "()=-3", "()=None", "()=7", "k=v"]).await;
    let stored = map.stored().unwrap();
    assert_eq!(stored.get("b").unwrap().unwrap().value, 2);
    assert_eq!(stored.get("c").unwrap(), None);
    assert_eq!(first.stored().unwrap().get(&()).unwrap().unwrap().value, 7);
    let mistyped = client.map::<bool>(MAP).mirror(&offline).await.unwrap();
    let error = mistyped.stored().unwrap().items().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::TypeMismatch);

    let write = client
        .transaction()
        .then(stock.remove(""))
        .then(set.clear());
    let write = write.then(counter.drop()).then(cell.clear());
    write.then(once.drop()).commit().await.unwrap();
    client.kv().delete("k").await.unwrap();
    all(["b=2", "", "()=0", "", "", ""]).await;
    assert_eq!(text(&stored), "=1 b=2");
}

#[tokio::test]
async fn lists_and_queues_keep_their_order() {
    let rig = Rig::start().await;
    let (client, offline) = (&rig.admin, rig.open().await);
    let (list, queue) = (client.list::<u8>("list"), client.queue::<u8>("queue"));
    let ranking = client.priority_queue::<u8>("ranking");
    let items = list.mirror(&offline).await.unwrap();
    let jobs = queue.mirror(&offline).await.unwrap();
    let ranked = ranking.mirror(&offline).await.unwrap();
    reaches(&items, "").await;
    list.push(End::Back, &1).await.unwrap();
    list.push(End::Front, &2).await.unwrap();
    let (done, open) = (queue.push(&3).await.unwrap(), queue.push(&4).await.unwrap());
    ranking.insert("a", 9, &5).await.unwrap();
    ranking.insert("b", 1, &6).await.unwrap();
    reaches(&items, "0=2 1=1").await;
    reaches(&jobs, &format!("{done}=3 {open}=4")).await;
    reaches(&ranked, "b=6 a=5").await;
    assert_eq!(items.stored().unwrap().get(&1).unwrap().unwrap().value, 1);
    assert_eq!(ranked.stored().unwrap().get("a").unwrap().unwrap().value, 5);

    list.remove(0).await.unwrap();
    queue.claim(PATIENCE).await.unwrap().ack().await.unwrap();
    ranking.set_priority("a", 0).await.unwrap();
    reaches(&items, "0=1").await;
    reaches(&jobs, &format!("{open}=4")).await;
    reaches(&ranked, "a=5 b=6").await;
}

#[tokio::test]
async fn a_restarted_mirror_reads_offline_and_resumes_by_cursor() {
    let rig = Rig::start().await;
    let map = rig.admin.map::<i64>(MAP);
    map.insert("a", &1).await.unwrap();
    rig.block(EVERYTHING);
    let offline = rig.open_with("any", Duration::from_millis(300)).await;
    let mirror = map.mirror(&offline).await.unwrap();
    let errors = [soon(mirror.sync()).await.err(), mirror.view().err()];
    let kinds = errors.map(|it| it.unwrap().kind());
    assert_eq!(kinds, [ErrorKind::Unavailable; 2]);
    offline.close().await;

    rig.block(None);
    let (offline, mirror) = rig.open_map().await;
    soon(mirror.sync()).await.unwrap();
    rig.block(EVERYTHING);
    let cut = SystemTime::now();
    offline.close().await;
    assert!(mirror.stored().is_err() && map.mirror(&offline).await.is_err());
    map.insert("b", &2).await.unwrap();

    let (_offline, mirror) = rig.open_map().await;
    let (away, stored) = (cut.elapsed().unwrap(), mirror.stored().unwrap());
    assert_eq!(text(&stored), "a=1");
    assert!(stored.age().unwrap() >= away);
    rig.block(None);
    reaches(&mirror, "a=1 b=2").await;
    assert_ne!(mirror.stored().unwrap().cursor(), stored.cursor());
    assert!(!rig.has_reloaded());
}

/// Waits for a load of several pages, and returns its keys with a value other than 0. The writes
/// end the mirror's wait for an idle position.
async fn loaded(rig: &Rig, mirror: &Mirror<i64>, size: usize) -> Vec<String> {
    let items = eventually(async || {
        rig.admin.map(MAP).insert("0500", &0).await.unwrap();
        let items = mirror.stored().ok()?.items().unwrap();
        (items.len() > 1_000).then_some(items)
    });
    let items = items.await;
    assert_eq!(items.len(), size);
    let changed = items.into_iter().filter(|it| it.value != 0);
    changed.map(|it| it.key).collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn writes_between_the_pages_of_a_load_give_one_state() {
    for has_snapshot in [true, false] {
        let rig = Rig::start().await;
        let map = rig.admin.map::<i64>(MAP);
        rig.fill("", MANY).await;
        if !has_snapshot {
            rig.lose_snapshots();
        }
        rig.block("&start=");
        let (_offline, mirror) = rig.open_map().await;
        rig.requested("&start=").await;
        let write = rig.admin.transaction().then(map.remove("0001"));
        let write = write.then(map.insert("0000", &1));
        write.then(map.insert("2099", &1)).commit().await.unwrap();

        rig.block("/watch");
        rig.requested("/watch").await;
        if has_snapshot {
            let before = text(&mirror.stored().unwrap());
            assert_eq!(before.matches("=0").count(), MANY);
        } else {
            assert_eq!(mirror.stored().unwrap_err().kind(), ErrorKind::Unavailable);
        }
        rig.block(None);
        eventually(async || text(&mirror.stored().ok()?).contains("=1").then_some(())).await;
        assert_eq!(loaded(&rig, &mirror, MANY - 1).await, ["0000", "2099"]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_expired_cursor_keeps_the_old_items_until_a_reload_is_complete() {
    let rig = Rig::start().await;
    let map = rig.admin.map::<i64>(MAP);
    map.insert("old", &1).await.unwrap();
    let (offline, mirror) = rig.open_map().await;
    reaches(&mirror, "old=1").await;
    offline.close().await;
    map.remove("old").await.unwrap();
    rig.fill("", MANY).await;
    rig.compact().await;

    rig.block("&start=");
    let (offline, mirror) = rig.open_map().await;
    rig.requested("&start=").await;
    assert_eq!(text(&mirror.stored().unwrap()), "old=1");
    offline.close().await;
    // The abandoned reload has stored this key.
    map.remove("0001").await.unwrap();

    let (_offline, mirror) = rig.open_map().await;
    assert_eq!(text(&mirror.stored().unwrap()), "old=1");
    rig.block(None);
    assert_eq!(loaded(&rig, &mirror, MANY - 1).await, [""; 0]);
}

#[tokio::test]
async fn a_new_history_replaces_the_items() {
    let (rig, other) = (Rig::start().await, Rig::start().await);
    rig.admin.map(MAP).insert("old", &1).await.unwrap();
    other.admin.map(MAP).insert("new", &2).await.unwrap();
    let (_offline, mirror) = rig.open_map().await;
    reaches(&mirror, "old=1").await;
    rig.redirect(&other);
    reaches(&mirror, "new=2").await;
    other.admin.map(MAP).insert("new", &3).await.unwrap();
    reaches(&mirror, "new=3").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_prefix_follows_an_expiry_and_the_removal_of_a_wider_range() {
    let rig = Rig::start().await;
    let map = rig.admin.map::<i64>(MAP);
    // A removal of more than 4,096 keys is one event.
    rig.fill("a/other/", 4_100).await;
    map.insert("a/mine/1", &1).await.unwrap();
    let offline = rig.open_with(&rig.token("a/mine/").await, PATIENCE).await;
    let mirror = map.mirror_prefix(&offline, "a/mine/").await.unwrap();
    reaches(&mirror, "a/mine/1=1").await;
    let outside = mirror.stored().unwrap().get("a/other/0000");
    assert_eq!(outside.unwrap_err().kind(), ErrorKind::InvalidInput);

    let ttl = |ttl| Expiry::ttl(Duration::from_secs(ttl));
    map.insert_with("a/mine/2", &2, ttl(3_600)).await.unwrap();
    reaches(&mirror, "a/mine/1=1 a/mine/2=2").await;
    map.insert_with("a/mine/2", &2, ttl(1)).await.unwrap();
    reaches(&mirror, "a/mine/1=1").await;

    assert_eq!(map.remove_prefix("a/").await.unwrap(), 4_101);
    reaches(&mirror, "").await;
    map.insert("a/mine/3", &3).await.unwrap();
    reaches(&mirror, "a/mine/3=3").await;
}

#[tokio::test]
async fn a_revoked_token_keeps_the_items_and_reports_the_cause() {
    let rig = Rig::start().await;
    let map = rig.admin.map::<i64>(MAP);
    map.insert("a", &1).await.unwrap();
    let offline = rig.open_with(&rig.token("").await, PATIENCE).await;
    let mirror = map.mirror(&offline).await.unwrap();
    soon(mirror.sync()).await.unwrap();
    assert!(mirror.problem().is_none());

    rig.group.access().revoke_token("phone").await.unwrap();
    map.insert("a", &2).await.unwrap();
    let error = soon(mirror.sync()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unauthorized);
    let problem = mirror.problem().unwrap().to_string();
    assert!(problem.contains("revoked"), "{problem}");
    assert_eq!(text(&mirror.stored().unwrap()), "a=1");
}
