//! Transactions: conditions, typed outcomes, atomicity and bad input.

mod optimistic;
mod order_book;

use quorate::{
    Condition, FirstWrite, KeyRange, WriteRefusal,
    limits::{COMMAND, TRANSACTION_OPERATIONS},
    prelude::*,
};

use crate::{
    collections::{FRESH, outcome, refusal, start},
    common::{assert_equal, soon},
};

#[tokio::test(start_paused = true)]
async fn one_branch_is_applied_with_typed_outcomes() {
    let (cluster, group) = start(3).await;
    let stock = group.map::<String, u64>("stock");
    let (orders, sold) = (group.list::<String>("orders"), group.counter("sold"));
    outcome(stock.insert("apple".into(), 7)).await;
    let sale = || {
        let batch = stock.insert_many([("apple".into(), 6), ("pear".into(), 1)]);
        let pushes = ["a", "b"].map(|order| orders.push_back(order.into()));
        let first = Some(group.once("first").set(1_u8));
        let sale = group.transaction().when(stock.value_is("apple", &7));
        sale.then((batch, pushes, sold.add(2), first))
            .otherwise(stock.fetch("apple").map_outcome(|it| it.unwrap().value))
            .commit()
    };
    let before = group.snapshot(FRESH).await.unwrap();
    let applied = Branch::Then((1, vec![1, 2], 2, Some(FirstWrite::Won)));
    assert_eq!(outcome(sale()).await, applied);
    assert_eq!(outcome(sale()).await, Branch::Otherwise(6));

    let after = group.snapshot(FRESH).await.unwrap();
    for (snapshot, apples, sales) in [(before, 7, 0), (after, 6, 2)] {
        let stock = snapshot.view(&stock).unwrap();
        assert_eq!(stock.get("apple"), Ok(Some(apples)));
        assert_eq!(snapshot.view(&orders).unwrap().len(), sales);
        assert_eq!(snapshot.view(&sold).unwrap().get(), sales as i64);
    }
    assert_equal(&cluster).await;
}

async fn holds(group: &Group, condition: Condition) -> bool {
    let transaction = group.transaction().when(condition);
    outcome(transaction.commit()).await.succeeded()
}

#[tokio::test(start_paused = true)]
async fn each_condition_and_its_negation() {
    let (_cluster, group) = start(1).await;
    let (map, set) = (group.map::<u8, u8>("map"), group.set::<u8>("set"));
    let (list, counter) = (group.list::<u8>("list"), group.counter("counter"));
    let (cell, once) = (group.cell::<u8>("cell"), group.once::<u8>("once"));
    let queue = group.priority_queue::<u8, u8, u8>("queue");
    let first = (map.insert(1, 1), set.insert(1), list.push_back(1));
    let second = (counter.add(5), cell.set(1), queue.insert(1, 1, 1));
    outcome(group.atomically((first, second))).await;
    outcome(map.insert(1, 2)).await;
    let entry = map.entry(&1, FRESH).await.unwrap().unwrap();
    let (created, modified) = (entry.created.unwrap(), entry.modified.unwrap());
    let pairs = [
        (map.value_is(&1, &2), map.value_is(&1, &1)),
        (map.has_key(&1), map.has_key(&2)),
        (map.lacks_key(&2), map.lacks_key(&1)),
        (map.modified_at(&1, modified), map.modified_at(&1, created)),
        (map.created_at(&1, created), map.created_at(&1, None)),
        (
            map.modified_after(&1, created),
            map.modified_after(&1, modified),
        ),
        (map.len_is(1), list.len_is(0)),
        (queue.len_below(2), set.len_below(1)),
        (set.has_key(&1), set.has_key(&2)),
        (queue.has_key(&1), queue.has_key(&2)),
        (list.value_is(0, &1), list.value_is(1, &1)),
        (cell.value_is(&1), once.value_is(&1)),
        (cell.has_value(), once.has_value()),
        (counter.value_is(5), counter.value_is(4)),
        (counter.at_least(5), counter.at_least(6)),
        (counter.at_most(5), counter.at_most(4)),
    ];
    for (yes, no) in pairs {
        assert!(holds(&group, yes.clone()).await, "{yes:?}");
        assert!(!holds(&group, !yes.clone()).await, "{yes:?}");
        assert!(!holds(&group, no.clone()).await, "{no:?}");
        let both = group.transaction().when(yes).when(no);
        assert!(!outcome(both.commit()).await.succeeded());
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_through_another_peer_gets_the_first_outcome() {
    let (cluster, group) = start(3).await;
    let client = soon(group.client()).await.unwrap().id();
    let key: IdempotencyKey = format!("{client}/1").parse().unwrap();
    for peer in 0..3 {
        let group = &cluster.peer(peer).group;
        let hits = group.counter("hits");
        let first = group.transaction().when(hits.value_is(0)).then(hits.add(1));
        let write = first.commit().idempotency_key(key);
        assert_eq!(outcome(write).await, Branch::Then(1));
    }
    let hits = group.counter("hits");
    let keyed = group.atomically(hits.add(1).idempotency_key(key));
    let invalid = soon(keyed).await.unwrap_err();
    assert!(matches!(invalid, WriteError::InvalidTransaction { .. }));
    assert_eq!(hits.get(FRESH).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_bad_transaction_changes_nothing() {
    let (cluster, group) = start(1).await;
    let (map, hits) = (group.map::<u8, Vec<u8>>("map"), group.counter("hits"));
    let out_of_range = group.atomically((hits.add(1), group.list::<u8>("list").remove(0)));
    let expected = WriteRefusal::OutOfRange { index: 0, len: 0 };
    assert_eq!(refusal(out_of_range).await, expected);
    let too_many = Vec::from_iter((0..=TRANSACTION_OPERATIONS).map(|_| hits.add(1)));
    let too_many = group.atomically(too_many);
    assert_eq!(refusal(too_many).await, WriteRefusal::TooMany);
    let halves = [1, 2].map(|key| map.insert(key, vec![0; COMMAND / 2]));
    let too_large = soon(group.atomically(halves)).await;
    assert!(matches!(too_large, Err(WriteError::TooLarge)));

    let net = &cluster.peer(0).net;
    let foreign = net.group(GroupKey::named("other"));
    let foreign = foreign.bootstrap(Bootstrap::Alone).open().await.unwrap();
    let foreign = foreign.counter("hits");
    let guarded = group.transaction().when(foreign.value_is(0));
    let guarded = guarded.then(hits.add(1)).commit();
    for write in [
        guarded.map_outcome(drop),
        group.atomically(foreign.add(1)).map_outcome(drop),
        group.atomically(group.atomically(())),
    ] {
        let error = soon(write).await.unwrap_err();
        assert!(matches!(error, WriteError::InvalidTransaction { .. }));
    }
    assert_eq!(group.collections(FRESH).await, Ok(Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn different_operations_can_be_collected_at_run_time() {
    let (_cluster, group) = start(1).await;
    let map = group.map::<u8, u8>("map");
    let insert = map.insert(1, 1).map_outcome(|old| format!("{old:?}"));
    let remove = map.remove_range(&KeyRange::all());
    let operations = vec![
        insert.without_input(),
        remove.map_outcome(|count| count.to_string()),
    ];
    assert_eq!(outcome(group.atomically(operations)).await, ["None", "1"]);
}

#[tokio::test(start_paused = true)]
async fn a_fencing_token_guards_both_forms() {
    let (_cluster, group) = start(3).await;
    let sold = group.counter("sold");
    let guard = soon(group.lock("checkout").lock()).await.unwrap();
    let held = guard.is_held();
    let sale = || group.transaction().when(held.clone()).then(sold.add(1));
    let optimistic = || {
        group.transact(|tx| {
            tx.require(held.clone());
            tx.write(sold.add(1))
        })
    };
    assert_eq!(outcome(sale().commit()).await, Branch::Then(1));
    assert_eq!(soon(optimistic()).await.unwrap().outcome, 2);
    soon(guard.unlock()).await.unwrap();
    assert_eq!(outcome(sale().commit()).await, Branch::Otherwise(()));
    let error = soon(optimistic()).await.unwrap_err();
    assert!(matches!(error, TransactError::ConditionFailed));
}
