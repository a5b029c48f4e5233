//! Callers with short timeouts at a hung peer, and waits without a limit in an outage.

use std::{net::SocketAddr, time::Duration};

use quorate_tests::World;
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    time::{advance, pause, resume, timeout},
};

use super::{
    LONG, PATIENCE, client,
    mock::{Mock, error},
};

/// Forwards to `peer` until `true` is sent, and then keeps all connections open in silence.
async fn hanging(peer: SocketAddr) -> (SocketAddr, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, (hang, hangs)) = (listener.local_addr().unwrap(), watch::channel(false));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut hangs = hangs.clone();
            tokio::spawn(async move {
                let mut peer = TcpStream::connect(peer).await.unwrap();
                tokio::select! {
                    biased;
                    () = async { drop(hangs.wait_for(|it| *it).await) } => {}
                    _ = copy_bidirectional(&mut client, &mut peer) => return,
                }
                std::future::pending::<()>().await;
            });
        }
    });
    (address, hang)
}

/// Repeats a call with a timeout that is shorter than any choice of a peer beside a hung one.
macro_rules! hastily {
    ($call:expr) => {{
        let repeated = async {
            loop {
                if let Ok(ended) = timeout(Duration::from_millis(200), $call).await {
                    break ended.unwrap();
                }
            }
        };
        timeout(PATIENCE, Box::pin(repeated)).await.unwrap()
    }};
}

#[tokio::test]
async fn a_caller_that_drops_its_calls_leaves_a_hung_peer() {
    let world = World::new();
    let peer = world.alone();
    let (first, hang) = hanging(peer.http).await;
    let kv = client([first, peer.http], LONG).kv();
    let cursor = kv.put("k", "1").await.unwrap();
    let mut watch = kv.watch_after("", &cursor).await.unwrap();
    hang.send_replace(true);
    assert!(hastily!(kv.get("k")).is_some());
    let late = client([first, peer.http], LONG).kv();
    assert!(hastily!(late.get("k")).is_some());

    kv.put("k", "2").await.unwrap();
    // This wait takes the first position, and the silence begins.
    drop(timeout(Duration::from_millis(100), watch.next()).await);
    pause();
    advance(Duration::from_secs(15)).await;
    resume();
    kv.put("k", "3").await.unwrap();
    assert_eq!(hastily!(watch.next()).len(), 1);
}

/// Forwards to `peer`, but has no quorum for the first `count` requests for `route`.
fn stalling(peer: SocketAddr, route: &'static str, mut count: usize) -> SocketAddr {
    let mock = Mock::start(move |request| {
        if count > 0 && request.path.contains(route) {
            count -= 1;
            return error(503, "no_quorum");
        }
        request.forward(&request.path, peer)
    });
    mock.http
}

#[tokio::test]
async fn a_wait_without_a_limit_survives_an_outage_at_each_step() {
    let world = World::new();
    let peer = world.alone();
    // The attempts are 100 ms apart, so the outage is longer than a call.
    let stalled = |route| client([stalling(peer.http, route, 14)], Duration::from_secs(1));
    let direct = client([peer.http], PATIENCE);
    for route in ["/available", "/v1/clients", "/claim"] {
        let name = &route.replace('/', "");
        direct.queue(name).push(&1).await.unwrap();
        let queue = stalled(route).queue::<u8>(name);
        let claim = timeout(PATIENCE, queue.claim(Duration::from_secs(10))).await;
        assert_eq!(claim.unwrap().unwrap().value().unwrap(), 1);
    }
    let lock = timeout(PATIENCE, stalled("/v1/leases").lock("l", LONG)).await;
    assert!(!lock.unwrap().unwrap().is_lost());

    let http = format!("--http={}", stalling(peer.http, "/v1/leases", 2));
    let script = ["--", "sh", "-c", "exit 9"];
    let words = [&["lock", "other", "--ttl=10m", &http][..], &script].concat();
    world.run(&words).code(9);
}
