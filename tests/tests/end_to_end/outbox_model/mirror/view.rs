//! A mirror's view, with the queued writes on top.

use quorate_client::{
    ErrorKind, Operation,
    offline::{OutboxError, WriteState},
};

use super::rig::{EVERYTHING, MAP, Rig, reaches, text};
use crate::common::{PATIENCE, soon};

#[tokio::test]
async fn a_view_predicts_what_the_group_makes_of_each_operation() {
    let rig = Rig::start().await;
    let (client, map) = (&rig.admin, rig.admin.map::<i64>(MAP));
    let (set, counter) = (client.set("set"), client.counter("counter"));
    rig.fill("p/", 2).await;
    rig.fill("q/", 3).await;
    set.insert("old").await.unwrap();
    counter.set(5).await.unwrap();
    let (offline, all) = rig.open_map().await;
    let part = map.mirror_prefix(&offline, "p/").await.unwrap();
    let keys = set.mirror(&offline).await.unwrap();
    let number = counter.mirror(&offline).await.unwrap();
    let kv = client.map::<String>("kv").mirror(&offline).await.unwrap();
    let sync = async || {
        let syncs = async { tokio::try_join!(all.sync(), part.sync(), keys.sync()) };
        soon(syncs).await.unwrap();
        soon(number.sync()).await.unwrap();
        soon(kv.sync()).await.unwrap();
    };
    let views = || {
        let maps = [&all, &part].map(|it| text(&it.view().unwrap()));
        let (keys, number) = (text(&keys.view().unwrap()), text(&number.view().unwrap()));
        [maps.join(" | "), keys, number, text(&kv.view().unwrap())].join(" | ")
    };
    sync().await;

    rig.block(EVERYTHING);
    let operations: [Operation; 13] = [
        map.insert("p/gone", &1).into(),
        map.remove_prefix("p/").into(),
        map.insert_if_absent("p/0000", &2).into(),
        map.insert_if_absent("q/0000", &3).into(),
        map.compare_exchange("q/0000", Some(&9), Some(&4)).into(),
        map.compare_exchange("q/0001", Some(&0), Some(&5)).into(),
        map.remove("q/0002").into(),
        set.clear().into(),
        set.insert("new").into(),
        counter.add(2).into(),
        counter.add_within(100, 0..=10).into(),
        client.counter("other").add(50).into(),
        Operation::put("k", "v"),
    ];
    let (outbox, mut last) = (offline.outbox(), 0);
    for operation in operations {
        let write = client.transaction().then(operation);
        last = outbox.push("", &write).await.unwrap();
    }
    let wanted = "p/0000=2? q/0000=0 q/0001=5? | p/0000=2? | new=()? | ()=7? | k=v?";
    assert_eq!(views(), wanted);
    assert_eq!(all.view().unwrap().get("q/0002").unwrap(), None);
    assert!(all.view().unwrap().get("p/0000").unwrap().unwrap().pending);
    assert_eq!(text(&number.stored().unwrap()), "()=5");

    rig.block(None);
    soon(outbox.wait(last)).await.unwrap();
    sync().await;
    assert_eq!(views(), wanted.replace('?', ""));
}

#[tokio::test]
async fn a_view_shows_outcomes_that_the_mirror_has_not_received() {
    let rig = Rig::start().await;
    let (client, counter) = (&rig.admin, rig.admin.counter("counter"));
    let offline = rig.open().await;
    let (mirror, outbox) = (counter.mirror(&offline).await.unwrap(), offline.outbox());
    let view = || text(&mirror.view().unwrap());
    reaches(&mirror, "()=0").await;
    rig.block(EVERYTHING);
    let add = |delta| client.transaction().then(counter.add(delta));
    let conflict = add(10).when(counter.equals(99)).otherwise(counter.add(100));
    let refused = outbox.push("conflict", &conflict).await.unwrap();
    let applied = outbox.push("plain", &add(1)).await.unwrap();
    assert_eq!(view(), "()=11?");
    let early = outbox.dismiss([applied]).await;
    assert_eq!(early, Err(OutboxError::Pending(applied)));

    rig.block("/v1/collections");
    soon(outbox.wait(applied)).await.unwrap();
    let state = outbox.wait(refused).await.unwrap().state;
    assert!(matches!(state, WriteState::Refused { .. }), "{state:?}");
    assert_eq!(outbox.results(applied).unwrap(), [101]);
    assert_eq!(view(), "()=101");
    outbox.dismiss([refused, applied]).await.unwrap();
    assert_eq!(text(&mirror.stored().unwrap()), "()=0");
    assert_eq!(view(), "()=101");

    rig.block(None);
    reaches(&mirror, "()=101").await;
    assert_eq!(view(), "()=101");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_mirror_reports_that_it_waits_for_a_receipt() {
    let rig = Rig::start().await;
    let (map, (offline, mirror)) = (rig.admin.map::<i64>(MAP), rig.open_map().await);
    let write = |key| rig.admin.transaction().then(map.insert(key, &1));
    let outbox = offline.outbox();
    outbox.push("", &write("a")).await.unwrap();
    reaches(&mirror, "a=1").await;
    offline.close().await;

    // After a restart, any pending write may have been sent.
    rig.block("/v1/outbox");
    let offline = rig.open().await;
    offline.outbox().push("", &write("b")).await.unwrap();
    offline.close().await;
    write("c").commit().await.unwrap();
    let (_offline, mirror) = rig.open_map().await;
    let error = soon(mirror.sync()).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable);
    assert!(error.to_string().contains("queued write"), "{error}");
    assert_eq!(text(&mirror.view().unwrap()), "a=1 b=1?");
    rig.block(None);
    reaches(&mirror, "a=1 b=1 c=1").await;
}

#[tokio::test]
async fn locks_leases_and_empty_transactions_are_not_queued() {
    let rig = Rig::start().await;
    let (client, outbox) = (&rig.admin, rig.open().await.outbox());
    let lock = client.lock("lock", PATIENCE).await.unwrap();
    let queue = client.queue::<u8>("queue");
    queue.push(&1).await.unwrap();
    let job = queue.claim(PATIENCE).await.unwrap();
    let writes = [
        client.transaction(),
        client.transaction().when(lock.held()).then(queue.push(&2)),
        client.transaction().then(job.ack_op()),
        client.transaction().then(client.counter("").add(1)),
    ];
    for write in writes {
        let pushed = outbox.push("", &write).await;
        assert!(matches!(pushed, Err(OutboxError::Invalid(_))), "{pushed:?}");
    }
    assert_eq!(outbox.writes(), []);
}
