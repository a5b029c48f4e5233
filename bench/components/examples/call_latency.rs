//! Measures the latency of a function call in round trips of plain iroh, in one run.
//!
//! `just bench-component call_latency [CALLS]`
//!
//! Both sides exchange 100 bytes between two endpoints on loopback. Plain iroh echoes them on one
//! open stream. Rounds alternate, so that a change in the machine's speed affects both.

#![allow(clippy::print_stdout, reason = "a benchmark prints its results")]

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use quorate::{
    Network,
    mesh::{Caller, Function},
};
use quorate_net::{
    bind,
    iroh::endpoint::{Connection, RecvStream, SendStream},
    presets::Loopback,
};

const ECHO: Function<Bytes, Bytes> = Function::new("echo");
const RAW_ALPN: &[u8] = b"/raw/1";
const SECRET: [u8; 32] = [7; 32];
const SIZE: usize = 100;
const ROUNDS: usize = 7;

fn main() -> Result<()> {
    let calls = std::env::args().nth(1).map_or(Ok(5_000), |it| it.parse());
    let calls: usize = calls.context("CALLS is the number of calls per round")?;
    ensure!(calls > 0, "CALLS must be at least 1");
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build()?;
    // On a worker thread, as an application's tasks are: waking the main thread costs more.
    runtime.block_on(runtime.spawn(compare(calls)))?
}

async fn compare(calls: usize) -> Result<()> {
    let near = bind(Loopback::default(), &[1; 32]).await?;
    let far = bind(Loopback::default(), &[2; 32]).await?;
    far.set_alpns(vec![RAW_ALPN.to_vec()]);
    let accept = async { anyhow::Ok(far.accept().await.context("closed")?.await?) };
    let (dialed, accepted) = tokio::join!(near.connect(far.addr(), RAW_ALPN), accept);
    tokio::spawn(echo(accepted?));
    let dialed = dialed?;
    let mut stream = dialed.open_bi().await?;

    let name = format!("call-latency-{}", std::process::id());
    let server = Network::builder(&name).mesh_only().build().await?;
    let client = Network::builder(&name).mesh_only().build().await?;
    let handler = server.mesh(SECRET).join().await?.handler(&ECHO);
    let _handler = handler.serve(async |_, request| Ok(request))?;
    let caller = client.mesh(SECRET).join().await?.caller(&ECHO);

    let mut ratios = Vec::new();
    // Round 0 warms up.
    for round in 0..=ROUNDS {
        let raw = raw_round(&mut stream, calls).await?.as_secs_f64() * 1e6;
        let call = call_round(&caller, calls).await?.as_secs_f64() * 1e6;
        if round > 0 {
            println!("round {round}: plain iroh {raw:.1} us, call {call:.1} us (medians)");
            ratios.push(call / raw);
        }
    }
    ratios.sort_by(f64::total_cmp);
    let ratio = ratios[ROUNDS / 2];
    println!("call latency: {ratio:.2} plain iroh round trips (target: at most 1.5)");
    tokio::join!(client.close(), server.close(), near.close(), far.close());
    Ok(())
}

async fn echo(connection: Connection) -> Result<()> {
    let (mut send, mut recv) = connection.accept_bi().await?;
    while let Some(chunk) = recv.read_chunk(SIZE).await? {
        send.write_chunk(chunk).await?;
    }
    Ok(())
}

async fn raw_round((send, recv): &mut (SendStream, RecvStream), calls: usize) -> Result<Duration> {
    let (mut times, mut message) = (Vec::with_capacity(calls), [7; SIZE]);
    for _ in 0..calls {
        let start = Instant::now();
        send.write_all(&message).await?;
        recv.read_exact(&mut message).await?;
        times.push(start.elapsed());
    }
    Ok(median(times))
}

async fn call_round(caller: &Caller<Bytes, Bytes>, calls: usize) -> Result<Duration> {
    let (mut times, request) = (Vec::with_capacity(calls), Bytes::from(vec![7; SIZE]));
    for _ in 0..calls {
        let start = Instant::now();
        let reply = caller.call(&request).await?;
        times.push(start.elapsed());
        ensure!(reply == request, "the reply differs from the request");
    }
    Ok(median(times))
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort_unstable();
    times[times.len() / 2]
}
