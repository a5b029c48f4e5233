//! What memory a peer needs while it restores a state from others.
//!
//! The late peer is a process of its own, led to the others by a ticket: what three of them hold
//! must not count. The state is made by commands that say what to fill it with, because a value may
//! be larger than a command.

use std::time::Duration;

use anyhow::Context as _;
use quorate::{
    ApplyContext, Bootstrap, Group, GroupProfile, ItemError, Network, StateMachine, Table, Ticket,
    View,
};

use crate::{catch_up, cluster, memory, process};

/// The hidden argument that makes this program such a late peer.
pub(crate) const ARGUMENT: &str = "restore-from";

/// What a restore may take beside the state, whatever its size.
const ALLOWANCE: f64 = (64 << 20) as f64;
const PEERS: usize = 3;
const SECRET: [u8; 32] = [7; 32];
/// Values of several megabytes take their time on a busy machine.
const PATIENCE: Duration = Duration::from_secs(60);

/// A state to be restored.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Load {
    /// How many items it has.
    pub(crate) items: u64,
    /// How many bytes each value has.
    pub(crate) value: usize,
    /// How many items a command fills in.
    pub(crate) at_once: u64,
}

/// 64 values of 16 MiB.
pub(crate) const LARGE: Load = Load {
    items: 64,
    value: 16 << 20,
    at_once: 1,
};

/// 10,000,000 items of 16 bytes.
pub(crate) const SMALL: Load = Load {
    items: 10_000_000,
    value: 8,
    at_once: 10_000,
};

/// Measures the peak of the late peer's memory, without what it had at its start and without 64
/// MiB, as a multiple of the state's bytes.
pub(crate) async fn ratio(load: Load) -> anyhow::Result<f64> {
    let first = Peer::start(None).await?;
    let ticket = first.net.ticket(SECRET);
    let mut peers = vec![first];
    while peers.len() < PEERS {
        let peer = Peer::start(Some(&ticket)).await?;
        peer.group.when().caught_up().await?;
        peers.push(peer);
    }
    for first in (0..load.items).step_by(load.at_once as usize) {
        let fill = (first, load.at_once, load.value);
        peers[0].group.execute(fill).await?.outcome?;
    }
    let mut late = process::this()?;
    late.arg(format!("--{ARGUMENT}={ticket}"));
    let measuring = tokio::task::spawn_blocking(move || process::number_from(&mut late));
    let ratio = measuring.await??;
    for peer in peers {
        peer.net.close().await;
    }
    Ok(ratio)
}

/// Is that process: restores what the ticket's peer and the others have, and returns the ratio.
pub(crate) async fn restore_here(ticket: &Ticket) -> anyhow::Result<f64> {
    let before = memory::of_this_process(memory::PEAK)?;
    let peer = Peer::start(Some(ticket)).await?;
    let mut events = peer.group.events().await?;
    catch_up::restored(&mut events).await?;
    let peak = memory::of_this_process(memory::PEAK)? - before;
    // The driver publishes the status after the events of the same turn.
    peer.group.when().caught_up().await?;
    let bytes = peer.group.status().bytes;
    anyhow::ensure!(bytes > 0, "the status does not show the restored state");
    peer.net.close().await;
    Ok((peak - ALLOWANCE) / bytes as f64)
}

struct Peer {
    net: Network,
    group: Group<Filling>,
}

impl Peer {
    /// Starts the first peer, or one that a ticket leads to the others.
    async fn start(ticket: Option<&Ticket>) -> anyhow::Result<Self> {
        let net = Network::builder("bench").without_rendezvous();
        let net = net.timeout(PATIENCE);
        let (net, form) = match ticket {
            Some(ticket) => (net.ticket(ticket), Bootstrap::Join),
            None => (net, Bootstrap::Alone),
        };
        let net = net.build().await?;
        let group = net.group(net.ticket(SECRET).group_key("filled"));
        let group = group
            .machine(Filling)
            .bootstrap(form)
            .profile(GroupProfile {
                // A few commands make all of the state: they must not be there to be replayed.
                reserve_entries: 8,
                ..cluster::short_log()
            });
        let group = group.open().await.context("a peer opens the group")?;
        Ok(Self { net, group })
    }
}

const ITEMS: Table<u64, String> = Table::new(1);

/// Fills in as many items, from the first on, with values of that many bytes.
struct Filling;

impl StateMachine for Filling {
    type Command = (u64, u64, usize);
    type Outcome = Result<(), ItemError>;
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "bench.filling"
    }

    fn apply(
        &self,
        cx: &mut ApplyContext<'_>,
        (first, count, bytes): (u64, u64, usize),
    ) -> Result<(), ItemError> {
        // As it is stored, the text's length stands before it.
        let value = |nth: u64| {
            let number = nth.to_string();
            let rest = bytes.saturating_sub(1 + number.len());
            number + &".".repeat(rest)
        };
        (first..first + count).try_for_each(|nth| ITEMS.try_insert(cx, &nth, &value(nth)))
    }

    fn query(&self, _: View<'_>, (): ()) {}
}
