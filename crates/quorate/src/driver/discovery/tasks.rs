//! The background tasks of discovery, which do all of its waiting and report to the driver.
//!
//! Each task ends when the driver drops its `JoinSet` or its end of the channel.

use std::{collections::BTreeMap, net::SocketAddr, pin::pin, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use quorate_core::PeerId;
use quorate_net::{Address, LanEvent, LanEvents, Transport, probe, probe_once};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

use crate::{
    base::host_port::HostPort,
    limits::{
        ADVERTISE_INTERVAL, HOST_FIRST_RETRY, HOST_INTERVAL, PROBE_BACKOFF, PROBE_INTERVAL, PROBES,
        RESOLVE_LIMIT, RESOLVE_TIME,
    },
    model::discovery::HostStatus,
};

/// A report from a task.
#[derive(Debug)]
pub(in crate::driver) enum Update {
    OwnAddresses(Vec<Address>),
    Lan(LanEvent),
    Host(HostStatus),
    /// A peer answered at the address of a lost member.
    Probed(SocketAddr, PeerId),
    /// The names to advertise that do not resolve, with the resolver's errors.
    Unadvertised(Vec<(HostPort, String)>),
    /// The DHT's bootstrap nodes that do not resolve, with the resolver's errors.
    UnresolvedNodes(Vec<(HostPort, String)>),
    /// The catalog's addresses of a peer that shares a group, or `None` if it no longer lists one.
    #[cfg(feature = "mesh")]
    Catalog(PeerId, Option<Vec<Address>>),
}

type Updates = mpsc::Sender<Update>;

pub(super) async fn watch_own_addresses(transport: Transport, updates: Updates) -> Option<()> {
    let mut changes = transport.watch_addresses();
    drop(transport);
    loop {
        let update = Update::OwnAddresses(changes.next().await?);
        updates.send(update).await.ok()?;
    }
}

pub(super) async fn watch_lan(mut events: LanEvents, updates: Updates) -> Option<()> {
    loop {
        updates.send(Update::Lan(events.recv().await?)).await.ok()?;
    }
}

/// Resolves `host` and probes its records, again and again, because both can change at any time.
pub(super) async fn watch_host(host: HostPort, updates: Updates) -> Option<()> {
    // The peer at each record, or `None` if the last probe had no answer.
    let mut records: BTreeMap<SocketAddr, Option<PeerId>> = BTreeMap::new();
    let mut pause = HOST_FIRST_RETRY;
    loop {
        let (began, before) = (Instant::now(), records.clone());
        let mut resolving = pin!(host.resolve(RESOLVE_LIMIT));
        let result = match timeout(RESOLVE_TIME, &mut resolving).await {
            Ok(result) => result,
            // The resolver may still get its answer from another name server.
            Err(_) => {
                if records.is_empty() {
                    let reason = format!("no answer yet after {} s", RESOLVE_TIME.as_secs());
                    let status = host_status(&host, &records, Some(reason));
                    updates.send(Update::Host(status)).await.ok()?;
                }
                resolving.await
            }
        };
        let (resolved, unresolved) = match result {
            Ok(resolved) => (resolved, None),
            // The earlier records may still be right while DNS is down.
            Err(reason) => (records.keys().copied().collect(), Some(reason)),
        };
        records.retain(|address, _| resolved.contains(address));
        let has_waited = pause >= PROBE_INTERVAL;
        let is_silent = |address| has_waited && before.get(&address) == Some(&None);
        let probe = |address| async move {
            match is_silent(address) {
                true => (address, probe_once(address).await.ok()),
                false => (address, probe(address).await.ok()),
            }
        };
        let mut probes: FuturesUnordered<_> = resolved.into_iter().map(probe).collect();
        let report = |records: &_| Update::Host(host_status(&host, records, unresolved.clone()));
        while let Some((address, peer)) = probes.next().await {
            // A new peer is reported at once, without waiting for the timeouts of other records.
            if records.insert(address, peer) != Some(peer) && peer.is_some() {
                updates.send(report(&records)).await.ok()?;
            }
        }
        updates.send(report(&records)).await.ok()?;
        let is_complete = unresolved.is_none() && records.values().all(Option::is_some);
        let longest = if is_complete {
            HOST_INTERVAL
        } else {
            PROBE_INTERVAL
        };
        pause = if records == before {
            (pause * 2).min(longest)
        } else {
            HOST_FIRST_RETRY
        };
        sleep_until(began + pause).await;
    }
}

fn host_status(
    host: &HostPort,
    records: &BTreeMap<SocketAddr, Option<PeerId>>,
    unresolved: Option<String>,
) -> HostStatus {
    let answered = records
        .iter()
        .filter_map(|(at, peer)| Some((*at, (*peer)?)));
    let silent = records.iter().filter(|(_, peer)| peer.is_none());
    HostStatus {
        host: host.clone(),
        unresolved,
        answered: answered.collect(),
        silent: silent.map(|(address, _)| *address).collect(),
    }
}

/// Probes the addresses of lost members in turn, at most [`PROBES`] per round. The pause between
/// two rounds is a quarter of the time since the last new address.
pub(super) async fn probe_lost_members(
    mut targets: watch::Receiver<Vec<SocketAddr>>,
    updates: Updates,
) -> Option<()> {
    let (mut next, mut since) = (0, Instant::now());
    loop {
        if targets.borrow().is_empty() {
            targets.wait_for(|it| !it.is_empty()).await.ok()?;
            since = Instant::now();
        }
        let (all, began) = (targets.borrow().clone(), Instant::now());
        let count = all.len().min(PROBES);
        let batch = all.iter().copied().cycle().skip(next).take(count);
        next = (next + count) % all.len().max(1);
        let probe = |address| async move { (address, probe(address).await) };
        let mut probes: FuturesUnordered<_> = batch.map(probe).collect();
        while let Some((address, answer)) = probes.next().await {
            if let Ok(peer) = answer {
                updates.send(Update::Probed(address, peer)).await.ok()?;
            }
        }
        sleep_until(began + PROBE_INTERVAL).await;
        let until = began + (since.elapsed() / 4).min(PROBE_BACKOFF);
        let has_new = targets.wait_for(|it| it.iter().any(|address| !all.contains(address)));
        if let Ok(changed) = timeout_at(until, has_new).await {
            changed.ok()?;
            since = Instant::now();
        }
    }
}

/// Keeps the advertised addresses in step with their names, which may be dynamic DNS names.
pub(super) async fn advertise(
    transport: Transport,
    hosts: Vec<HostPort>,
    mut advertised: Vec<SocketAddr>,
    updates: Updates,
) -> Option<()> {
    loop {
        let (mut resolved, failed) = resolve_all(&hosts, RESOLVE_LIMIT).await;
        if !failed.is_empty() {
            // The earlier records may still be right while DNS is down.
            let earlier = advertised.iter().filter(|it| !resolved.contains(it));
            resolved.extend(earlier.copied().collect::<Vec<_>>());
            resolved.truncate(crate::limits::HOST_RECORDS);
        }
        if resolved != advertised {
            transport.set_advertised(&advertised, &resolved).await;
            advertised = resolved;
        }
        let pause = if failed.is_empty() {
            ADVERTISE_INTERVAL
        } else {
            HOST_INTERVAL
        };
        updates.send(Update::Unadvertised(failed)).await.ok()?;
        sleep(pause).await;
    }
}

/// Reports the DHT's bootstrap nodes until all of them resolve. The endpoint resolves them too, but
/// has no way to report a failure.
pub(super) async fn check_dht_nodes(nodes: Vec<HostPort>, updates: Updates) -> Option<()> {
    loop {
        let (_, failed) = resolve_all(&nodes, RESOLVE_LIMIT).await;
        let is_done = failed.is_empty();
        updates.send(Update::UnresolvedNodes(failed)).await.ok()?;
        if is_done {
            return Some(());
        }
        sleep(HOST_INTERVAL).await;
    }
}

/// Returns the records of all `hosts`, and the hosts that do not resolve with their errors.
pub(crate) async fn resolve_all(
    hosts: &[HostPort],
    limit: Duration,
) -> (Vec<SocketAddr>, Vec<(HostPort, String)>) {
    let results = futures::future::join_all(hosts.iter().map(|host| host.resolve(limit))).await;
    let (mut resolved, mut failed) = (Vec::new(), Vec::new());
    for (host, result) in hosts.iter().zip(results) {
        match result {
            Ok(records) => resolved.extend(records),
            Err(reason) => failed.push((host.clone(), reason)),
        }
    }
    (resolved, failed)
}
