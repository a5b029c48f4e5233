//! An acknowledged value or command can be read, and an unchanged value can be exchanged.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    fmt::Debug,
    sync::atomic::{AtomicU8, Ordering},
};

use futures::future::join_all;
use quorate::{
    ApplyContext, Bootstrap, Cbor, Group, GroupKey, IdempotencyKey, Network, Read, StateMachine,
    Table, View, WriteError, testing::Cluster,
};
use serde::{Deserialize, Serialize, Serializer, de::DeserializeOwned};
use serde_json::{Value, json};
use tracing::Level;

use crate::common::{log_capture::Capture, soon};

#[track_caller]
fn assert_unreadable<T: Debug, I: Debug>(result: Result<T, WriteError<I>>) {
    let error = result.unwrap_err();
    assert!(matches!(error, WriteError::Encoding { .. }), "{error}");
    assert!(error.to_string().contains("`quorate::Cbor`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_map_refuses_json_values_unless_they_are_wrapped() {
    let cluster = soon(Cluster::memory(1)).await.unwrap();
    let group = &cluster.peer(0).group;
    let client = soon(group.client()).await.unwrap();
    let document = || json!({"name": "Ada", "tags": [1, null, 2.5]});
    let plain = group.map::<u8, Value>("documents");
    assert_unreadable(soon(plain.insert(1, document())).await);
    assert_unreadable(soon(plain.insert_many([(1, document())])).await);
    assert_unreadable(soon(plain.compare_exchange(1, None, Some(document()))).await);
    assert_unreadable(soon(client.write(plain.insert(1, document()))).await);
    assert_eq!(soon(plain.len(Read::Linearizable)).await, Ok(0));

    let wrapped = group.map::<u8, Cbor<Value>>("documents");
    soon(wrapped.insert(1, Cbor(document()))).await.unwrap();
    assert_eq!(
        soon(wrapped.get(&1, Read::Linearizable)).await,
        Ok(Some(Cbor(document())))
    );
}

/// Stores `stored`, then exchanges it as a `V` that was read from the map, with and without a
/// client.
async fn assert_exchanges<S, V>(group: &Group, stored: S, other: V)
where
    S: Serialize + DeserializeOwned + Clone + Debug,
    V: Serialize + DeserializeOwned + Clone + Debug + PartialEq,
{
    let client = soon(group.client()).await.unwrap();
    let map = group.map::<bool, V>("exchanged");
    for key in [false, true] {
        let seed = group.map::<bool, S>("exchanged");
        soon(seed.insert_many([(key, stored.clone())]))
            .await
            .unwrap();
        let read = soon(map.get(&key, Read::Linearizable)).await.unwrap();
        let wrong = soon(map.compare_exchange(key, Some(other.clone()), None)).await;
        assert!(!wrong.unwrap().outcome.swapped);

        let exchange = map.compare_exchange(key, read, Some(other.clone()));
        let done = match key {
            true => soon(client.write(exchange)).await,
            false => soon(exchange).await,
        };
        assert!(done.unwrap().outcome.swapped);
        assert_eq!(
            soon(map.get(&key, Read::Linearizable)).await,
            Ok(Some(other.clone()))
        );
    }
}

fn squares(count: u32) -> HashMap<u32, u32> {
    (0..count).map(|n| (n, n * n)).collect()
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct OldUser {
    name: String,
}

#[derive(Clone, PartialEq, Default, Debug, Serialize, Deserialize)]
struct NewUser {
    name: String,
    #[serde(default)]
    visits: u32,
}

#[tokio::test(start_paused = true)]
async fn an_unchanged_value_is_exchanged_although_its_bytes_differ() {
    let cluster = soon(Cluster::memory(3)).await.unwrap();
    let group = &cluster.peer(1).group;
    assert_exchanges(group, squares(40), squares(41)).await;
    assert_exchanges(group, squares(40), BTreeMap::from([(1_u32, 1_u32)])).await;
    let sets = |count| vec![Some((0..count).collect::<HashSet<u32>>())];
    assert_exchanges(group, sets(40), sets(41)).await;
    assert_exchanges(group, Cbor(sets(40)), Cbor(sets(41))).await;
    // A list in another order is another value.
    assert_exchanges(group, vec![1, 2], vec![2, 1]).await;
    let name = "Ada".to_owned();
    assert_exchanges(group, Cbor(OldUser { name }), Cbor(NewUser::default())).await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_exchanges_of_a_hash_map_lose_no_update() {
    let cluster = soon(Cluster::memory(3)).await.unwrap();
    let map = |peer| cluster.peer(peer).group.map::<u8, HashMap<u32, u32>>("m");
    soon(map(0).insert(0, squares(40))).await.unwrap();
    let writers = (0..3).map(|peer| async move {
        let mut swaps = 0;
        while swaps < 10 {
            let read = map(peer).get(&0, Read::Linearizable).await.unwrap();
            let mut next = read.clone().unwrap();
            *next.get_mut(&0).unwrap() += 1;
            let done = map(peer).compare_exchange(0, read, Some(next)).await;
            swaps += u32::from(done.unwrap().outcome.swapped);
        }
    });
    soon(join_all(writers)).await;
    let read = soon(map(0).get(&0, Read::Linearizable)).await.unwrap();
    assert_eq!(read.unwrap()[&0], 30);
}

/// An unordered collection that cannot be recognized: each decoded copy has another order.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "Vec<u8>")]
struct Bag(Vec<u8>);

impl From<Vec<u8>> for Bag {
    fn from(mut items: Vec<u8>) -> Self {
        static COPIES: AtomicU8 = AtomicU8::new(1);
        items.rotate_left(COPIES.fetch_add(1, Ordering::Relaxed).into());
        Self(items)
    }
}

impl Serialize for Bag {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

#[tokio::test(start_paused = true)]
async fn an_exchange_that_cannot_be_decided_names_the_cause() {
    let cluster = soon(Cluster::memory(1)).await.unwrap();
    let group = &cluster.peer(0).group;
    let bags = group.map::<u8, Bag>("bags");
    soon(bags.insert(0, Bag((0..100).collect()))).await.unwrap();
    let read = soon(bags.get(&0, Read::Linearizable)).await.unwrap();
    let error = soon(bags.compare_exchange(0, read, None))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("`BTreeSet`"), "{error}");

    let maps = group.map::<u8, HashMap<u32, u32>>("maps");
    soon(maps.insert(0, squares(100))).await.unwrap();
    let client = soon(group.client()).await.unwrap().id();
    let name: IdempotencyKey = format!("{client}/1").parse().unwrap();
    let named = maps
        .compare_exchange(0, Some(squares(100)), None)
        .idempotency_key(name);
    let error = soon(named).await.unwrap_err();
    assert!(matches!(error, WriteError::Incomparable { .. }), "{error}");
    assert!(error.is_surely_not_applied() && error.to_string().contains("`HashMap`"));
    assert_eq!(soon(maps.len(Read::Linearizable)).await, Ok(1));
}

#[test]
fn equal_hash_maps_have_equal_bytes_in_cbor() {
    let encode = || quorate_state::value::encode_checked(&Cbor([squares(100)])).unwrap();
    assert_eq!(encode(), encode());
}

/// Stores an unreadable row with the deprecated methods.
struct Lenient;

const ROWS: Table<u8, Value> = Table::new(3);

#[allow(deprecated)]
impl StateMachine for Lenient {
    type Command = Option<Value>;
    type Outcome = ();
    type Query = ();
    type Answer = Option<Value>;

    fn name(&self) -> &str {
        "test.lenient"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, _: Option<Value>) {
        ROWS.update(cx, &0, |_| json!(1)).unwrap();
    }

    fn query(&self, state: View<'_>, (): ()) -> Option<Value> {
        ROWS.get(state, &0)
    }
}

async fn lenient() -> (Network, Group<Lenient>) {
    let net = Network::builder("test").in_process(&quorate::MemoryNetwork::new());
    let net = net.build().await.unwrap();
    let group = net.group(GroupKey::named("rows")).machine(Lenient);
    let group = group.bootstrap(Bootstrap::Alone).open().await.unwrap();
    (net, group)
}

#[tokio::test(start_paused = true)]
async fn a_command_that_peers_could_not_decode_is_not_proposed() {
    let (net, group) = lenient().await;
    assert_unreadable(soon(group.execute(Some(json!(1)))).await);
    assert_unreadable(soon(group.submit(Some(json!(1)))).await);
    net.close().await;
}

#[test]
fn a_skipped_row_raises_an_alarm_in_the_log_and_the_metrics() {
    Capture::run(async |capture| {
        let (net, group) = lenient().await;
        let assert_counted = |count: u64| {
            let line = format!("quorate_group_undecodable_rows_total{{group=\"rows\"}} {count}\n");
            let metrics = net.metrics().openmetrics();
            assert!(metrics.contains(&line), "{metrics}");
        };
        soon(group.execute(None)).await.unwrap();
        assert_counted(0);
        for _ in 0..5 {
            soon(group.execute(None)).await.unwrap();
        }
        assert_counted(5);
        assert_eq!(soon(group.query((), Read::Local)).await, Ok(None));
        assert_counted(6);
        net.close().await;

        // The log has a line at the totals 1, 2 and 4.
        let log = capture.take();
        let errors = log.iter().filter(|it| it.level == Level::ERROR);
        let alarms =
            errors.filter(|it| it.fields["message"].contains("sequence 3 does not decode"));
        assert_eq!(alarms.count(), 3, "{log:?}");
    });
}
