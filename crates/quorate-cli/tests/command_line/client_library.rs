//! `quorate-client` against processes of `quorate up` that are killed and paused.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::try_join_all;
use quorate_client::{Change, Client, Condition, Cursor, ErrorKind, Expiry, Operation, Watch};
use quorate_tests::{Request, Up, World, eventually};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::spawn_blocking,
    time::timeout,
};

mod batches;
mod collections;
mod histories;
mod listings;
mod mock;
mod outages;
mod proxies;
mod registrations;

const PATIENCE: Duration = Duration::from_secs(60);

/// Longer than a test, so that only a release ends a lock.
const LONG: Duration = Duration::from_secs(600);

fn client(addresses: impl IntoIterator<Item = SocketAddr>, timeout: Duration) -> Client {
    let addresses = addresses.into_iter().map(|it| it.to_string());
    Client::builder()
        .addresses(addresses)
        .timeout(timeout)
        .build()
        .unwrap()
}

async fn next(watch: &mut Watch) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let describe = |change: &Change| match change {
        Change::Put { key, value, .. } => format!("{}={}", text(key), text(value)),
        Change::Delete {
            key, expired: true, ..
        } => format!("{} expired", text(key)),
        Change::Delete { key, .. } => format!("{} deleted", text(key)),
        _ => "range".to_owned(),
    };
    let changes = timeout(PATIENCE, watch.next()).await.unwrap().unwrap();
    changes.iter().map(describe).collect()
}

/// Waits until this many clients wait for the lock `l`.
async fn waiting(peer: SocketAddr, count: u64) {
    let is_reached =
        move || (Request::get("/v1/locks/l").send(peer)?.json()["waiting"] == count).then_some(());
    spawn_blocking(move || eventually("the number of waiters", is_reached))
        .await
        .unwrap();
}

#[tokio::test]
async fn keys_transactions_and_watches_agree_with_the_command() {
    let world = World::new();
    let peer = world.alone();
    let client = client([peer.http], PATIENCE);
    let kv = client.kv();
    let cursor = kv.put("a/1", "one").await.unwrap();
    assert_eq!(world.run(&["get", "a/1"]).code(0).out, "one");
    assert_eq!(kv.get("a/2").await.unwrap(), None);
    let stored: Cursor = cursor.to_string().parse().unwrap();
    let mut watch = kv.watch_after("a/", &stored).await.unwrap();

    let entry = kv.get("a/1").await.unwrap().unwrap();
    let change = client
        .transaction()
        .when(Condition::unchanged(&entry))
        .when(!Condition::exists("a/2"))
        .then(Operation::delete("a/1"))
        .then(Operation::put("a/2", "two"))
        .otherwise(Operation::get("a/1"))
        .otherwise(Operation::get("a/2"));
    assert!(change.clone().commit().await.unwrap().succeeded());
    let repeated = change.commit().await.unwrap();
    assert!(!repeated.succeeded());
    assert_eq!(repeated.entries(), [kv.get("a/2").await.unwrap().unwrap()]);
    assert_eq!(next(&mut watch).await, ["a/1 deleted", "a/2=two"]);

    let expiry = Expiry::ttl(Duration::from_millis(1));
    kv.put_with("a/3", "brief", expiry).await.unwrap();
    assert_eq!(next(&mut watch).await, ["a/3=brief"]);
    assert_eq!(next(&mut watch).await, ["a/3 expired"]);

    // Three values do not fit into one page, and the keys are not UTF-8.
    let keys = [0, 1, 2].map(|last| [0xff, b'/', last]);
    try_join_all(keys.map(|key| kv.put(key, vec![0xfe; 300_000])))
        .await
        .unwrap();
    let listing = kv.list([0xff]).await.unwrap();
    assert_eq!(
        Vec::from_iter(listing.entries().iter().map(|it| it.key())),
        keys
    );
    assert_eq!(listing.entries()[2].value(), [0xfe; 300_000]);
    assert_eq!(kv.delete_prefix([0xff]).await.unwrap(), 3);

    let foreign: Cursor = format!("{}/1/1", "0".repeat(32)).parse().unwrap();
    let refused = kv.watch_after("", &foreign).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::CursorExpired, "{refused}");
}

#[tokio::test]
async fn bad_input_and_a_wrong_token_are_refused_by_kind() {
    let world = World::new();
    let token = world.secret("token", "a-token-that-is-long-enough");
    let peer = world.up(&["--bootstrap", "alone", "--http-token-file", &token]);
    let builder = Client::builder()
        .addresses([peer.http.to_string()])
        .timeout(PATIENCE);
    let wrong = builder.clone().token("wrong-token").build().unwrap();
    let refused = wrong.kv().put("k", "v").await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unauthorized, "{refused}");
    assert!(!format!("{wrong:?}").contains("wrong-token"));

    let client = builder
        .clone()
        .token("a-token-that-is-long-enough")
        .build()
        .unwrap();
    let kv = client.kv();
    kv.put("k", "v").await.unwrap();
    for error in [
        Client::builder().build().unwrap_err(),
        builder.clone().addresses(["no port"]).build().unwrap_err(),
        builder.clone().token("two words").build().unwrap_err(),
        builder.timeout(Duration::ZERO).build().unwrap_err(),
        kv.get("").await.unwrap_err(),
        kv.put(vec![b'k'; 70_000], "v").await.unwrap_err(),
        kv.put("k", vec![0; 1 << 20]).await.unwrap_err(),
        kv.delete_prefix("").await.unwrap_err(),
        client.transaction().commit().await.unwrap_err(),
        client.lease(Duration::ZERO).await.unwrap_err(),
        client.lock(&"n".repeat(129), LONG).await.unwrap_err(),
    ] {
        assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
    }
    assert_eq!(kv.get("k").await.unwrap().unwrap().value(), b"v");
}

/// Forwards to `peer`, but closes the connection in place of the first `losses` responses to
/// transactions.
async fn lossy_proxy(peer: SocketAddr, losses: usize) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let lost = Arc::new(AtomicUsize::new(0));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let lost = Arc::clone(&lost);
            let loses = move || lost.fetch_add(1, Ordering::SeqCst) < losses;
            tokio::spawn(forward(
                client,
                TcpStream::connect(peer).await.unwrap(),
                loses,
            ));
        }
    });
    address
}

async fn forward(
    mut client: TcpStream,
    mut peer: TcpStream,
    loses: impl Fn() -> bool,
) -> std::io::Result<()> {
    let (mut request, mut response) = (vec![0; 4096], vec![0; 4096]);
    let mut is_transaction = false;
    loop {
        tokio::select! {
            read = client.read(&mut request) => match read? {
                0 => return Ok(()),
                read => {
                    is_transaction |= request.starts_with(b"POST /v1/txn");
                    peer.write_all(&request[..read]).await?;
                }
            },
            read = peer.read(&mut response) => match read? {
                0 => return Ok(()),
                _ if std::mem::take(&mut is_transaction) && loses() => return Ok(()),
                read => client.write_all(&response[..read]).await?,
            },
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_write_whose_response_is_lost_is_applied_once_or_reported_as_unknown() {
    let world = World::new();
    let mut peer = world.alone();
    let create = |client: Client, key: &str| {
        client
            .transaction()
            .when(!Condition::exists(key))
            .then(Operation::put(key, "v"))
            .commit()
    };
    let retrying = client([lossy_proxy(peer.http, 2).await], PATIENCE);
    assert!(create(retrying, "once").await.unwrap().succeeded());

    let short = Duration::from_secs(3);
    let unanswered = client([lossy_proxy(peer.http, usize::MAX).await], short);
    let error = create(unanswered, "unknown").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown, "{error}");

    peer.kill();
    let error = create(client([peer.http], short), "never")
        .await
        .unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
}

#[tokio::test]
#[ignore = "slow"]
async fn writes_a_watch_and_a_lock_outlive_the_leader() {
    for signal in ["KILL", "STOP"] {
        let world = World::new();
        let mut peers = world.group(3);
        peers.sort_by_key(|peer: &Up| peer.status()["role"] != "leader");
        let client = client(peers.iter().map(|peer| peer.http), Duration::from_secs(20));
        let lock = client.lock("l", Duration::from_secs(40)).await.unwrap();
        let start = client.kv().put("n", "0").await.unwrap();
        let mut watch = client.kv().watch_after("n", &start).await.unwrap();
        for n in 1..=6 {
            if n == 3 {
                peers[0].signal(signal);
            }
            let step = client
                .transaction()
                .when(lock.held())
                .when(Condition::value_is("n", (n - 1).to_string()))
                .then(Operation::put("n", n.to_string()));
            // Spawning also proves that the future is `Send`.
            assert!(
                tokio::spawn(step.commit())
                    .await
                    .unwrap()
                    .unwrap()
                    .succeeded()
            );
        }
        // A watch notices a paused peer only after 15 s of silence.
        peers[0].kill();
        for n in 1..=6 {
            assert_eq!(next(&mut watch).await, [format!("n={n}")]);
        }
        assert!(!lock.is_lost());
        lock.release().await.unwrap();
    }
}

#[tokio::test]
async fn a_lock_passes_on_when_it_is_dropped_and_a_cancelled_waiter_leaves_the_queue() {
    let world = World::new();
    let peer = world.alone();
    let client = client([peer.http], PATIENCE);
    let wait = || {
        let client = client.clone();
        tokio::spawn(async move { client.lock("l", LONG).await })
    };
    let first = client.try_lock("l", LONG).await.unwrap().unwrap();
    assert!(client.try_lock("l", LONG).await.unwrap().is_none());
    let cancelled = wait();
    waiting(peer.http, 1).await;
    cancelled.abort();
    waiting(peer.http, 0).await;

    let (second, token, stale) = (wait(), first.token(), first.held());
    waiting(peer.http, 1).await;
    drop(first);
    let second = timeout(PATIENCE, second).await.unwrap().unwrap().unwrap();
    assert!(second.token() > token);
    let fenced = client.transaction().when(stale).commit().await.unwrap();
    assert!(!fenced.succeeded());

    let holder = Request::get("/v1/locks/l").send(peer.http).unwrap().json();
    world
        .run(&[
            "lease",
            "revoke",
            holder["holder"]["lease"].as_str().unwrap(),
        ])
        .code(0);
    let loss = timeout(PATIENCE, second.lost()).await.unwrap();
    assert_eq!(loss.kind(), ErrorKind::Lost, "{loss}");
    assert!(second.is_lost());
}

#[tokio::test]
async fn every_call_can_run_on_any_thread() {
    let world = World::new();
    let peer = world.alone();
    let client = client([peer.http], PATIENCE);
    let calls = tokio::spawn(Box::pin(async move {
        let (kv, lease) = (client.kv(), client.lease(LONG).await?);
        let mut watch = kv.watch("").await?;
        kv.put_with("k", "v", lease.expiry()).await?;
        kv.get("k").await?;
        kv.delete("k").await?;
        kv.delete_prefix("k").await?;
        client.try_lock("l", LONG).await?.unwrap().release().await?;
        lease.revoke().await?;
        watch.next().await?;
        kv.list("").await
    }));
    assert_eq!(calls.await.unwrap().unwrap().entries(), []);
}

#[tokio::test]
async fn a_watch_starts_on_the_peer_that_still_has_its_changes() {
    let world = World::new();
    let directory = world.path("leader");
    let leader = world.up(&[
        "--bootstrap",
        "alone",
        "--data-dir",
        directory.to_str().unwrap(),
        "--checkpoint",
        "never",
    ]);
    leader.wait_ready();
    let kv = client([leader.http], PATIENCE).kv();
    let cursor = kv.put("n", "0").await.unwrap();
    kv.put("n", "1").await.unwrap();
    // A peer in memory has only a buffer of changes, which these writes overflow.
    let reader = world.up(&["--reader"]);
    reader.wait_ready();
    for _ in 0..12 {
        kv.put("large", vec![0; 900_000]).await.unwrap();
    }
    let alone = client([reader.http], PATIENCE).kv();
    alone.get("n").await.unwrap();
    let refused = alone.watch_after("n", &cursor).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::CursorExpired);
    let both = client([reader.http, leader.http], PATIENCE).kv();
    let mut watch = both.watch_after("n", &cursor).await.unwrap();
    assert_eq!(next(&mut watch).await, ["n=1"]);
}

#[tokio::test]
async fn a_lost_lock_does_not_pass_the_fence_of_a_group_that_started_again_empty() {
    let (world, other_world) = (World::new(), World::new());
    let (first, second) = (world.alone(), other_world.alone());
    let (old, new) = (
        client([first.http], PATIENCE),
        client([second.http], PATIENCE),
    );
    let lost = old.lock("l", LONG).await.unwrap();
    let _holder = new.lock("l", LONG).await.unwrap();
    let holder = Request::get("/v1/locks/l").send(first.http).unwrap().json();
    world
        .run(&[
            "lease",
            "revoke",
            holder["holder"]["lease"].as_str().unwrap(),
        ])
        .code(0);
    timeout(PATIENCE, lost.lost()).await.unwrap();
    let fenced = new
        .transaction()
        .when(lost.held())
        .then(Operation::put("k", "v"));
    assert!(!fenced.commit().await.unwrap().succeeded());
}
