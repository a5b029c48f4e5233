//! After a panic in a state machine, the peer rebuilds the state. Its other groups keep running.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use crate::common::{
    PATIENCE,
    bank::{Ask, bank, deposit_to},
    soon, wait_for,
};
use quorate::{
    ApplyContext, Bootstrap, GroupEvent, GroupKey, MemoryNetwork, Network, Read, StateMachine,
    Table, View, WriteError,
};

const COUNT: Table<u64, u64> = Table::new(1);

/// A counter that can panic in the middle of a command.
struct Fragile {
    panics_once: Arc<AtomicBool>,
}

/// The command that always panics.
const POISON: u64 = u64::MAX;

impl StateMachine for Fragile {
    type Command = u64;
    type Outcome = u64;
    type Query = ();
    type Answer = u64;

    fn name(&self) -> &str {
        "test.fragile"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, more: u64) -> u64 {
        let before = COUNT.try_get(cx.view(), &0).unwrap().unwrap_or(0);
        let now = before.saturating_add(more);
        COUNT.try_insert(cx, &0, &now).unwrap();
        assert!(!self.panics_once.swap(false, Ordering::Relaxed), "once");
        assert!(more != POISON, "always at this command");
        now
    }

    fn query(&self, view: View<'_>, (): ()) -> u64 {
        COUNT.try_get(view, &0).unwrap().unwrap_or(0)
    }
}

fn lost(event: GroupEvent) -> Option<String> {
    match event {
        GroupEvent::StateLost { text, .. } => Some(text),
        _ => None,
    }
}

#[tokio::test(start_paused = true)]
async fn one_panic_rebuilds_the_state_and_a_repeated_panic_poisons_only_its_group() {
    let memory = MemoryNetwork::new();
    let net = Network::builder("fragile").in_process(&memory);
    let net = net.build().await.unwrap();
    let panics_once = Arc::new(AtomicBool::new(false));
    let machine = Fragile {
        panics_once: Arc::clone(&panics_once),
    };
    let key = GroupKey::named("fragile");
    let group = net.group(key).machine(machine).bootstrap(Bootstrap::Alone);
    let group = group.open().await.unwrap();
    let mut events = net.events().await.unwrap();
    for count in 1..=20 {
        assert_eq!(soon(group.execute(1)).await.unwrap().outcome, count);
    }
    panics_once.store(true, Ordering::Relaxed);
    // The command's outcome is either unknown, or that of its replay.
    let met = soon(group.execute(1)).await;
    assert!(matches!(met, Ok(_) | Err(WriteError::Unknown)), "{met:?}");
    assert_eq!(soon(wait_for(&mut events, lost)).await, "once");
    let next = soon(group.execute(1)).await.unwrap();
    assert_eq!(next.outcome, 22, "nothing is lost and nothing twice");
    let count = soon(group.query((), Read::Linearizable)).await;
    assert_eq!(count, Ok(22));
    assert_eq!(group.status().poisoned, None);

    // A repeated panic poisons this group, but no other group of the peer.
    let refused = soon(group.execute(POISON)).await;
    assert!(refused.is_err(), "{refused:?}");
    let poisoned = |event| matches!(event, GroupEvent::Poisoned { .. }).then_some(());
    soon(wait_for(&mut events, poisoned)).await;
    let late = soon(group.execute(1)).await;
    let closed = matches!(late, Err(WriteError::Closed { value: 1 }));
    assert!(closed, "{late:?}");
    let bank = bank(&net).bootstrap(Bootstrap::Alone).open().await.unwrap();
    soon(bank.execute(deposit_to("alice", 5))).await.unwrap();
    assert_eq!(soon(bank.query(Ask::Total, Read::Local)).await, Ok(5));
    net.close().await;
}

#[tokio::test]
async fn the_only_voter_rebuilds_its_state_from_entries_on_disk() {
    let (memory, directory) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let net = Network::builder("fragile")
        .in_process(&memory)
        .data_dir(directory.path());
    let net = net.timeout(PATIENCE).build().await.unwrap();
    let panics_once = Arc::new(AtomicBool::new(false));
    let machine = Fragile {
        panics_once: Arc::clone(&panics_once),
    };
    let group = net
        .group(GroupKey::named("fragile"))
        .machine(machine)
        .bootstrap(Bootstrap::Alone);
    let group = group.log_retention(2, 200).open().await.unwrap();
    let mut events = net.events().await.unwrap();
    for count in 1..=40 {
        soon(group.execute(1)).await.unwrap();
        if count == 10 {
            soon(group.checkpoint()).await.unwrap();
        }
    }
    assert!(quorate::unstable::entry_bytes(&group.status()) < 500);
    panics_once.store(true, Ordering::Relaxed);
    soon(group.submit(1)).await.unwrap();
    soon(wait_for(&mut events, lost)).await;
    assert_eq!(soon(group.execute(1)).await.unwrap().outcome, 42);
    net.close().await;
}
