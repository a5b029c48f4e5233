//! Commands whose transfers take longer than their timeout.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use quorate_tests::{Up, World};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    runtime::Runtime,
    time::sleep,
};

/// A value of this size takes over 6 s, and a command with `--timeout-ms 2s` waits for 5 s.
const BYTES: usize = 600_000;
const CHUNK: usize = 10_000;
const CHUNK_TIME: Duration = Duration::from_millis(100);

/// A relay that slows each connection down, and counts the bytes of both directions.
struct Link {
    address: SocketAddr,
    carried: Arc<AtomicUsize>,
    _runtime: Runtime,
}

impl Link {
    fn to(peer: SocketAddr) -> Self {
        let runtime = Runtime::new().unwrap();
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        let carried = Arc::<AtomicUsize>::default();
        let counter = Arc::clone(&carried);
        runtime.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let (requests, to_client) = client.into_split();
                let (responses, to_peer) = TcpStream::connect(peer).await.unwrap().into_split();
                tokio::spawn(carry(requests, to_peer, Arc::clone(&counter)));
                tokio::spawn(carry(responses, to_client, Arc::clone(&counter)));
            }
        });
        Self {
            address,
            carried,
            _runtime: runtime,
        }
    }
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, carried: Arc<AtomicUsize>) {
    let mut chunk = vec![0; CHUNK];
    while let Ok(size @ 1..) = from.read(&mut chunk).await
        && to.write_all(&chunk[..size]).await.is_ok()
    {
        carried.fetch_add(size, Relaxed);
        sleep(CHUNK_TIME * size as u32 / CHUNK as u32).await;
    }
}

#[test]
#[ignore = "slow"]
fn a_large_job_is_pushed_and_run_in_one_transfer_each() {
    let world = World::new();
    let peer = world.alone();
    let link = Link::to(peer.http);
    let http = format!("--http={}", link.address);
    let push = [
        "queue",
        "push",
        "q",
        "--text",
        "-",
        &http,
        "--timeout-ms=2s",
    ];
    world.run_with(&push, &vec![b'x'; BYTES]).code(0);
    let options = ["queue", "work", "q", "--text", &http, "--timeout-ms=2s"];
    let script = ["--", "sh", "-c", "echo $QUORATE_JOB_DELIVERIES $(wc -c)"];
    let worker = Up::spawn(world.command(&[&options[..], &script].concat()));
    worker.wait_line(|line| line == format!("1 {BYTES}"));
    let carried = link.carried.load(Relaxed);
    assert!(carried < 2 * BYTES + BYTES / 4, "{carried}");
}
