//! The Rust types of collections. `clients/scenarios` covers their operations and failover.

use quorate_client::{
    Condition, Error, ErrorKind, Operation,
    collections::{ChangeKind, End, RawBytes},
};
use quorate_tests::World;
use serde::{Deserialize, Serialize};

use super::{LONG, PATIENCE, client};

#[derive(PartialEq, Debug, Serialize, Deserialize)]
struct Stock {
    left: u32,
    price: Option<f64>,
}

#[tokio::test]
async fn structs_pass_through_a_transaction_a_watch_and_a_claim() -> Result<(), Error> {
    let world = World::new();
    let peer = world.alone();
    let client = client([peer.http], PATIENCE);
    let price = Some(0.5);

    let stock = client.map::<Stock>("stock");
    let parcels = client.queue::<String>("parcels");
    stock.insert("apple", &Stock { left: 7, price }).await?;
    let apple = stock.entry("apple").await?.expect("it was just inserted");
    let mut watch = stock.watch_after(&stock.items().await?.cursor).await?;

    let left = apple.value.left - 1;
    let count = client.counter("sold").add(1);
    let sale = client
        .transaction()
        .when(stock.unchanged(&apple))
        .then(stock.insert("apple", &Stock { left, price }))
        .then(parcels.push(&apple.key))
        .then(&count);
    assert_eq!(sale.clone().commit().await?.result(&count)?, Some(1));
    assert_eq!(sale.commit().await?.result(&count)?, None);

    let change = watch.next().await?.remove(0);
    assert_eq!(change.kind, ChangeKind::Put);
    assert_eq!(change.value, Some(Stock { left: 6, price }));

    let job = parcels.claim(LONG).await?;
    let done = client
        .transaction()
        .then(job.ack_op())
        .then(client.set("shipped").insert(&job.value()?));
    done.commit().await?;
    drop(job);
    let shipped = tokio::spawn(async move { client.set("shipped").items().await });
    assert_eq!(shipped.await.unwrap()?.items, ["apple"]);
    assert!(parcels.try_claim(LONG).await?.is_none());
    Ok(())
}

#[tokio::test]
async fn a_transaction_spans_collections_and_the_bytes_of_kv() -> Result<(), Error> {
    let world = World::new();
    let peer = world.alone();
    let client = client([peer.http], PATIENCE);
    let kv = client.kv();
    kv.put("text", "one").await?;
    let text = kv.get("text").await?.unwrap();
    let mixed = client
        .transaction()
        .when(Condition::unchanged(&text))
        .when(Condition::value_is("text", "one"))
        .when(!Condition::exists([0xff]))
        .then(client.counter("writes").add(1))
        .then(Operation::put([0xff], [0xfe]))
        .then(Operation::get([0xff]))
        .then(Operation::get("text"))
        .then(Operation::delete("text"))
        .then(Operation::get("text"));
    let outcome = mixed.commit().await?;
    assert_eq!(outcome.entries(), [kv.get([0xff]).await?.unwrap(), text]);
    let raw = client.map::<RawBytes>("kv").keyed::<RawBytes>();
    let found = raw.get(&RawBytes(vec![0xff])).await?;
    assert_eq!(found, Some(RawBytes(vec![0xfe])));
    Ok(())
}

#[tokio::test]
async fn a_value_of_another_type_is_an_error_and_is_never_lost() -> Result<(), Error> {
    let world = World::new();
    let peer = world.alone();
    let client = client([peer.http], PATIENCE);
    let (typed, loose) = (client.list::<Stock>("l"), client.list::<bool>("l"));
    let mut watch = typed.watch().await?;
    let (left, price) = (1, Some(f64::NAN));
    let nan = typed.push(End::Back, &Stock { left, price }).await;
    assert_eq!(nan.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(loose.push(End::Back, &true).await?, 1);

    let read = typed.get(0).await.unwrap_err();
    let popped = typed.pop(End::Back).await.unwrap_err();
    assert!(popped.to_string().contains("was applied"), "{popped}");
    assert_eq!(popped.json(), Some(r#"{"value":true}"#));
    assert_eq!(loose.size().await?, 0);
    let watched = [watch.next().await, watch.next().await].map(Result::unwrap_err);
    let mut resumed = loose.watch_after(watch.cursor()).await?;
    assert_eq!(resumed.next().await?[0].value, Some(true));

    client.queue("q").push(&true).await?;
    let job = client.queue::<Stock>("q").claim(LONG).await?;
    for error in [read, popped, job.value().unwrap_err()]
        .iter()
        .chain(&watched)
    {
        assert_eq!(error.kind(), ErrorKind::TypeMismatch, "{error}");
        assert!(error.to_string().contains("Stock"), "{error}");
    }
    job.ack().await
}
