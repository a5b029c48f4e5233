//! Measures the throughput of a stream beside plain iroh, and optionally mosaik, in one run.
//!
//! `just bench-component stream_figures [--quick] [MOSAIK]`
//!
//! `MOSAIK` is the path of the program in `bench/mosaik`. `--quick` sends a hundredth of the items.

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::{env, net::Ipv4Addr, process::Command, time::Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate::{Network, mesh::Mesh};
use quorate_net::{Tuning, bind, iroh::endpoint::Connection, limits, presets::Loopback};
use serde::{Serialize, de::DeserializeOwned};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SMALL: usize = 100;
const SMALL_ITEMS: usize = 500_000;
const LARGE: usize = 64 << 10;
const LARGE_ITEMS: usize = 8_192;
const ROUNDS: usize = 5;
const RAW_ALPN: &[u8] = b"/raw/1";

fn main() -> Result<()> {
    let (flags, paths): (Vec<_>, Vec<_>) = env::args().skip(1).partition(|it| it == "--quick");
    let divisor = if flags.is_empty() { 1 } else { 100 };
    // The same runtime as in `bench` and `bench/mosaik`.
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.event_interval(7).enable_all().build()?;
    let small = runtime.block_on(runtime.spawn(measure(divisor)))??;
    drop(runtime);
    if let Some(program) = paths.first() {
        let theirs = mosaik(program)?;
        println!("100 B:  mosaik {theirs:.0} items/s");
        println!("100 B:  stream / mosaik = {:.2}", small / theirs);
    }
    Ok(())
}

/// Prints both sizes beside plain iroh, and returns the rate of small items.
async fn measure(divisor: usize) -> Result<f64> {
    let (a, b) = (bind_raw(1).await?, bind_raw(2).await?);
    b.set_alpns(vec![RAW_ALPN.to_vec()]);
    let accept = async { anyhow::Ok(b.accept().await.context("closed")?.await?) };
    let (dialed, accepted) = tokio::join!(a.connect(b.addr(), RAW_ALPN), accept);
    let raw = [dialed?, accepted?];
    for connection in &raw {
        connection.set_receive_window(Tuning::lan().link_window.into());
        connection.set_max_concurrent_uni_streams(16_u32.into());
    }
    let first = network(None).await?;
    let second = network(Some(&first)).await?;
    let meshes = [
        first.mesh([7; 32]).join().await?,
        second.mesh([7; 32]).join().await?,
    ];
    let (text, count) = ("x".repeat(SMALL), SMALL_ITEMS / divisor);
    let small = compare("100 B: ", &meshes, &raw, text, SMALL, count).await?;
    let (block, count) = (Bytes::from(vec![7; LARGE]), LARGE_ITEMS / divisor);
    compare("64 KiB:", &meshes, &raw, block, LARGE, count).await?;
    tokio::join!(a.close(), b.close());
    Ok(small)
}

async fn bind_raw(seed: u8) -> Result<quorate_net::iroh::Endpoint> {
    Ok(bind(Loopback::default(), &[seed; 32]).await?)
}

async fn network(seed: Option<&Network>) -> Result<Network> {
    let builder = Network::builder("stream-figures")
        .mesh_only()
        .without_rendezvous();
    let mut builder = builder.listen((Ipv4Addr::LOCALHOST, 0).into());
    if let Some(seed) = seed {
        builder = builder.add_peer(seed.peer(), seed.addresses());
    }
    Ok(builder.build().await?)
}

/// Alternates rounds of a stream and of plain iroh. Returns the stream's items per second.
async fn compare<T: Clone + Serialize + DeserializeOwned + Send + 'static>(
    name: &str,
    meshes: &[Mesh; 2],
    raw: &[Connection; 2],
    item: T,
    size: usize,
    count: usize,
) -> Result<f64> {
    let producer = meshes[0].produce::<T>(name.trim())?;
    let mut consumer = meshes[1].consume::<T>(name.trim())?;
    producer.wait_for_consumers(1).await?;
    let (mut ours, mut plain) = (Vec::new(), Vec::new());
    for _ in 0..=ROUNDS {
        let began = Instant::now();
        let reader = tokio::spawn(async move {
            for _ in 0..count {
                consumer.recv().await.context("the stream ended")??;
            }
            anyhow::Ok(consumer)
        });
        for _ in 0..count {
            producer.send(item.clone()).await?;
        }
        consumer = reader.await??;
        ours.push(count as f64 / began.elapsed().as_secs_f64());
        plain.push(count as f64 / raw_seconds(raw, size * count).await?);
    }
    let (ours, plain) = (median(ours), median(plain));
    let mib = |rate: f64| rate * size as f64 / f64::from(1 << 20);
    println!("{name} stream {ours:.0} items/s, {:.0} MiB/s", mib(ours));
    println!("{name} raw iroh {:.0} MiB/s", mib(plain));
    println!("{name} stream / raw iroh = {:.2}", ours / plain);
    Ok(ours)
}

/// Ignores the first round, in which the congestion window grows.
fn median(mut rounds: Vec<f64>) -> f64 {
    rounds[1..].sort_by(f64::total_cmp);
    rounds[1 + ROUNDS / 2]
}

/// Sends `total` bytes in large writes, without framing or copies, and returns the time.
async fn raw_seconds([from, to]: &[Connection; 2], total: usize) -> Result<f64> {
    let mut send = from.open_uni().await?;
    let block = Bytes::from(vec![7; 256 << 10]);
    let began = Instant::now();
    let writer = tokio::spawn(async move {
        for offset in (0..total).step_by(block.len()) {
            let size = block.len().min(total - offset);
            send.write_chunk(block.slice(..size)).await?;
        }
        send.finish()?;
        anyhow::Ok(send)
    });
    let mut recv = to.accept_uni().await?;
    let mut chunks = vec![Bytes::new(); limits::READ_CHUNKS];
    let mut received = 0;
    while let Some(count) = recv.read_many_chunks(&mut chunks).await? {
        received += chunks[..count].iter().map(Bytes::len).sum::<usize>();
    }
    let seconds = began.elapsed().as_secs_f64();
    writer.await??;
    ensure!(received == total, "bytes were lost");
    Ok(seconds)
}

fn mosaik(program: &str) -> Result<f64> {
    let mut command = Command::new(program);
    // A proxy that never answers keeps its endpoints from publishing their addresses.
    let proxy = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    command.env("HTTPS_PROXY", format!("http://{}", proxy.local_addr()?));
    let output = command.arg("mosaik.stream_100b_per_s").output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} failed: {errors}");
    let line: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    line["value"].as_f64().context("mosaik printed no value")
}
