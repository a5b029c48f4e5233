//! Subscribers that resume from old cursors at about the same time share their replays.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use futures::{StreamExt as _, TryStreamExt as _, future::join_all};
use quorate::{
    ApplyContext, Bootstrap, Cursor, GroupKey, MemoryNetwork, Network, Since, StateMachine, Table,
    View, limits::BUFFERED_CHANGES,
};
use quorate_tests::Dice;

use crate::common::soon;

const TABLES: [Table<u64, u64>; 4] = [Table::new(1), Table::new(2), Table::new(3), Table::new(4)];

/// Enough commands to push the first thousands out of the buffer of changes.
const COMMANDS: u64 = BUFFERED_CHANGES as u64 + 4_000;

/// Returns the table that a command writes to. The first table gets nearly all commands.
fn table_of(command: u64) -> usize {
    [1, 2, 3].get(command as usize % 1_500).map_or(0, |it| *it)
}

/// Counts how often any replica applies a command.
struct Counting(Arc<AtomicU64>);

impl StateMachine for Counting {
    type Command = u64;
    type Outcome = ();
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "test.counting"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: u64) {
        self.0.fetch_add(1, Ordering::Relaxed);
        let table = &TABLES[table_of(command)];
        table.try_insert(cx, &command, &0).unwrap();
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

#[tokio::test]
#[ignore = "slow"]
async fn each_of_a_crowd_gets_its_own_changes_once_from_a_few_replays() {
    let (directory, applied) = (tempfile::tempdir().unwrap(), Arc::<AtomicU64>::default());
    let net = Network::builder("crowd").in_process(&MemoryNetwork::new());
    let net = net.data_dir(directory.path().join("data")).build().await;
    let net = net.unwrap();
    let group = net.group(GroupKey::named("crowd"));
    let group = group.machine(Counting(Arc::clone(&applied)));
    let group = group.bootstrap(Bootstrap::Alone).open().await.unwrap();
    soon(group.when().caught_up()).await.unwrap();
    let writes = futures::stream::iter(0..COMMANDS).map(|it| group.execute(it));
    let writes = writes.buffered(512).map_ok(|done| done.cursor);
    let cursors: Vec<Cursor> = soon(writes.try_collect()).await.unwrap();
    applied.store(0, Ordering::Relaxed);

    let mut dice = Dice::from_env();
    let subscribe = |number: usize| {
        let (table, after) = (
            if number < 8 { 0 } else { 1 + dice.below(3) },
            dice.below(3_000),
        );
        let watch = group.watch_table(&TABLES[table], Since::Cursor(cursors[after]));
        let expected = (after as u64 + 1..COMMANDS).filter(move |it| table_of(*it) == table);
        // The subscriber may leave early.
        let taken = [usize::MAX, dice.below(5)][usize::from(number % 10 == 9)];
        (watch, expected.take(taken))
    };
    let mut quick = Vec::from_iter((0..3_000).map(subscribe));
    let stalled = Vec::from_iter([0, 100, 200].map(|at| quick.remove(at)));
    // The stalled subscribers read only after all others have finished.
    for subscribers in [quick, stalled] {
        let read = subscribers.into_iter().map(async |(mut watch, expected)| {
            for key in expected {
                let batch = watch.next().await.unwrap().unwrap();
                assert_eq!(
                    (batch.cursor, batch.events[0].key),
                    (cursors[key as usize], key)
                );
            }
        });
        soon(join_all(read)).await;
    }
    let replays = applied.load(Ordering::Relaxed) / COMMANDS;
    assert!((1..30).contains(&replays), "{replays}");
}
