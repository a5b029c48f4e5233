//! Optimistic transactions: what conflicts, what does not, and serializability under contention.

use std::time::Duration;

use futures::future::join_all;
use quorate::{Attempt, KeyRange, Write, WriteRefusal, prelude::*};
use tokio::{runtime::Handle, task::block_in_place};

use crate::{
    collections::{FRESH, outcome, start},
    common::{assert_equal, soon},
};

/// Commits `write` from inside a transaction's closure, between its snapshot and its commit.
fn interfere(write: Write<(), ()>) {
    block_in_place(|| Handle::current().block_on(outcome(write)));
}

fn erased<I, O: 'static>(write: Write<I, O>) -> Write<(), ()> {
    write.without_input().map_outcome(drop)
}

/// Returns true if `rival` makes a transaction with `body` run a second time.
async fn conflicts<T, I, O: 'static>(
    group: &Group,
    body: impl Fn(&mut Attempt) -> Result<T, TransactError> + Sync,
    rival: Write<I, O>,
) -> bool {
    let (mut rival, mut runs) = (Some(erased(rival)), 0);
    let transaction = group.transact(|tx| {
        runs += 1;
        body(tx)?;
        tx.defer(group.counter("commits").add(1));
        if let Some(rival) = rival.take() {
            interfere(rival);
        }
        Ok(())
    });
    soon(transaction).await.unwrap();
    runs > 1
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_map_conflicts_by_key_and_by_range() {
    let (_cluster, group) = start(1).await;
    let map = group.map::<u8, u8>("map");
    outcome(map.extend([10, 20, 30, 40].map(|key| (key, 0)))).await;
    let get = |tx: &mut Attempt| Ok(tx.view(&map)?.get(&10)?);
    assert!(!conflicts(&group, get, map.insert(20, 1)).await);
    assert!(conflicts(&group, get, map.insert(10, 0)).await);
    assert!(conflicts(&group, get, map.remove(10)).await);
    assert!(conflicts(&group, get, map.insert(10, 0)).await);

    let range = KeyRange::all().less_than(&25);
    let scan = |tx: &mut Attempt| Ok(tx.view(&map)?.range(&range).count());
    assert!(!conflicts(&group, scan, map.insert(25, 0)).await);
    assert!(conflicts(&group, scan, map.insert(15, 0)).await);
    let last = |tx: &mut Attempt| Ok(tx.view(&map)?.page(&KeyRange::all().reverse(), 1)?);
    assert!(!conflicts(&group, last, map.insert(25, 1)).await);
    assert!(conflicts(&group, last, map.insert(50, 0)).await);
    let len = |tx: &mut Attempt| Ok(tx.view(&map)?.len());
    assert!(!conflicts(&group, len, map.insert(50, 1)).await);
    assert!(conflicts(&group, len, map.remove(50)).await);
    let write = |tx: &mut Attempt| tx.write(map.insert(7, 7));
    assert!(conflicts(&group, write, map.insert(7, 1)).await);
    assert_eq!(group.counter("commits").get(FRESH).await, Ok(11));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_collections_conflict_by_member_or_as_a_whole() {
    let (_cluster, group) = start(1).await;
    let (set, list) = (group.set::<u8>("set"), group.list::<u8>("list"));
    let contains = |tx: &mut Attempt| Ok(tx.view(&set)?.contains(&1));
    assert!(!conflicts(&group, contains, set.insert(2)).await);
    assert!(conflicts(&group, contains, set.insert(1)).await);
    assert!(conflicts(&group, contains, set.clear()).await);
    let front = |tx: &mut Attempt| Ok(tx.view(&list)?.front()?);
    assert!(conflicts(&group, front, list.push_back(1)).await);
    assert!(!conflicts(&group, front, set.insert(3)).await);
    assert!(conflicts(&group, front, group.drop_collection("list")).await);
    let pop = |tx: &mut Attempt| tx.write(list.pop_front());
    assert!(conflicts(&group, pop, list.push_back(1)).await);
    assert_eq!(list.len(FRESH).await, Ok(0));
    let deferred = group.counter("commits").add(1);
    assert!(!conflicts(&group, contains, deferred).await);
}

#[tokio::test(start_paused = true)]
async fn a_closure_sees_its_own_writes_and_can_abort() {
    let (_cluster, group) = start(3).await;
    let (list, hits) = (group.list::<u8>("list"), group.counter("hits"));
    let done = group.transact(|tx| {
        assert_eq!(tx.write((list.push_back(1), list.push_back(2)))?, (1, 2));
        let Err(TransactError::Write(WriteError::Refused(refusal))) =
            tx.write((hits.add(1), list.remove(9)))
        else {
            panic!("the index is out of range");
        };
        assert_eq!(refusal, WriteRefusal::OutOfRange { index: 9, len: 2 });
        assert_eq!(tx.view(&list)?.back()?, Some(2));
        tx.write(list.pop_front())
    });
    assert_eq!(soon(done).await.unwrap().outcome, Some(1));

    let last = group.status().last;
    let aborted = group.transact::<()>(|tx| {
        tx.write(hits.add(1))?;
        Err(TransactError::abort("sold out"))
    });
    let error = soon(aborted).await.unwrap_err();
    assert_eq!(error.to_string(), "the transaction was aborted: sold out");
    let read_only = group.transact(|tx| Ok(tx.view(&list)?.len()));
    let read_only = soon(read_only).await.unwrap();
    assert!(read_only.outcome == 1 && read_only.cursor >= last);
    let guarded = group.transact(|tx| {
        tx.require(list.len_is(0));
        tx.write(hits.add(1))
    });
    let error = soon(guarded).await.unwrap_err();
    assert!(matches!(error, TransactError::ConditionFailed));
    assert_eq!(hits.get(FRESH).await, Ok(0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn endless_conflicts_end_at_the_timeout() {
    let (_cluster, group) = start(1).await;
    let hits = group.counter("hits");
    outcome(hits.add(0)).await;
    let starved = group.transact(|tx| {
        interfere(erased(hits.add(1)));
        tx.write(hits.add(-1_000_000))
    });
    let error = soon(starved.timeout(Duration::from_secs(3))).await;
    let Err(TransactError::Conflict { attempts, .. }) = error else {
        panic!("unexpected {error:?}");
    };
    assert_eq!(hits.get(FRESH).await, Ok(attempts.into()));
}

#[tokio::test(start_paused = true)]
async fn concurrent_transfers_keep_the_total_across_a_leader_change() {
    let (cluster, group) = start(3).await;
    let accounts = group.map::<u8, u64>("accounts");
    outcome(accounts.extend((0..3).map(|account| (account, 100)))).await;
    let tellers = (0..6_u8).map(|teller| {
        let group = cluster.peer(usize::from(teller % 3)).group.clone();
        tokio::spawn(async move {
            let (accounts, client) = (group.map::<u8, u64>("accounts"), group.client());
            let client = client.await.unwrap();
            for round in 0..10 {
                let (from, to) = (teller % 3, (teller + 1 + round % 2) % 3);
                let transfer = group.transact(|tx| {
                    let view = tx.view(&accounts)?;
                    let (debit, credit) = (view.get(&from)?.unwrap(), view.get(&to)?.unwrap());
                    tx.write(accounts.insert(from, debit - debit / 7))?;
                    tx.write(accounts.insert(to, credit + debit / 7))?;
                    tx.defer(group.counter("transfers").add(1));
                    Ok(())
                });
                transfer.client(&client).await.unwrap();
            }
        })
    });
    let tellers = Vec::from_iter(tellers);
    let transfers = group.counter("transfers");
    let started = transfers.wait_until(|transfers| Ok(transfers.get() >= 5));
    soon(started).await.unwrap();
    soon(group.transfer_leader(None)).await.unwrap();
    for teller in soon(join_all(tellers)).await {
        teller.unwrap();
    }
    let balances = accounts.iter(FRESH).await.unwrap();
    assert_eq!(balances.map(|item| item.unwrap().1).sum::<u64>(), 300);
    assert_eq!(transfers.get(FRESH).await, Ok(60));
    assert_equal(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_job_gets_the_id_that_the_closure_saw() {
    let (_cluster, group) = start(1).await;
    let jobs = group.queue::<u8>("jobs");
    let mut unrelated = Some(erased(group.counter("other").add(1)));
    let pushing = group.transact(|tx| {
        if let Some(write) = unrelated.take() {
            interfere(write);
        }
        tx.write(jobs.push(7))
    });
    let id = soon(pushing).await.unwrap().outcome;
    let job = soon(jobs.view(FRESH)).await.unwrap().get(id).unwrap();
    assert_eq!(job.map(|job| job.value), Some(7));
}
