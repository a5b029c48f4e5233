//! A user's own state machine on the kit: its tables, its companion group and its upgrade.

use std::{future::pending, ops::RangeInclusive};

use futures::StreamExt as _;
use quorate::{ApplyContext, StateMachine, Table, View, prelude::*};
use quorate_testkit::{Fault, Host, Result, check};

use crate::common::{secs, until};

/// The version that has applied each command. The collections use this number for their notes.
const VERSIONS: Table<u8, u32> = Table::new(255);
const OTHER: Table<u8, String> = Table::new(1);

/// A program that supports the versions up to this one.
struct Recorder(u32);

impl StateMachine for Recorder {
    type Command = u8;
    type Outcome = u32;
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "test.recorder"
    }

    fn versions(&self) -> RangeInclusive<u32> {
        1..=self.0
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, key: u8) -> u32 {
        OTHER.try_insert(cx, &key, &"other".to_owned()).unwrap();
        VERSIONS.try_insert(cx, &key, &cx.version()).unwrap();
        VERSIONS.delete(cx, &(key - 1));
        cx.version()
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

async fn open(
    host: &Host,
    newest: u32,
    bootstrap: Bootstrap,
) -> Result<(Network, Group<Recorder>)> {
    let net = Network::builder("test")
        .data_dir(host.dir())
        .build()
        .await?;
    let group = net.group(GroupKey::named("test")).machine(Recorder(newest));
    let group = group.bootstrap(bootstrap).open().await?;
    Ok((net, group))
}

#[test]
fn a_watch_of_a_table_follows_a_rolling_upgrade() {
    check(0..2, |sim| {
        sim.hosts("peer", 3, |host| async move {
            let newest = if host.elapsed() < secs(5) { 1 } else { 2 };
            let _peer = open(&host, newest, host.bootstrap()).await?;
            pending().await
        });
        for at in 0..3 {
            let time = secs(5 + 3 * at)..secs(6 + 3 * at);
            sim.script(time, Fault::crash(&format!("peer-{at}")));
        }
        sim.client("user", |host| async move {
            let (_net, group) = open(&host, 2, Bootstrap::Join).await?;
            let since = Since::Cursor(group.when().caught_up().await?.applied);
            let mut watch = group.watch_table(&VERSIONS, since);
            let mut other = group.watch_table(&OTHER, since);
            assert_eq!(group.execute(1).await?.outcome, 1);
            until(async || (group.status().version == 2).then_some(())).await;
            let done = group.execute(2).await?;

            let mut rows = async || {
                let events = watch.next().await.unwrap().unwrap().events;
                Vec::from_iter(events.into_iter().map(|it| (it.key, it.value)))
            };
            assert_eq!(rows().await, [(1, Some(1))]);
            assert_eq!(rows().await, [(2, Some(2)), (1, None)]);
            assert_eq!(other.next().await.unwrap()?.events.len(), 1);
            assert_eq!(other.next().await.unwrap()?.cursor, done.cursor);
            let mut mistyped = group.watch_table(&Table::<u64, u32>::new(255), since);
            assert!(mistyped.next().await.unwrap().is_err());
            Ok(())
        });
    });
}

#[test]
fn one_key_opens_a_machine_and_the_collections_beside_it() {
    check(0..1, |sim| {
        sim.client("peer", |host| async move {
            let (net, machine) = open(&host, 1, Bootstrap::Alone).await?;
            let companion = net.group(GroupKey::named("test"));
            let companion = companion.bootstrap(Bootstrap::Alone).open().await?;
            let guard = companion.lock("batch").lock().await?;
            machine.execute(1).await?;
            guard.unlock().await?;
            Ok(())
        });
    });
}
