//! The claims of the status and the probes, put to the test under a lasting fault and writes.
//!
//! One member gets the fault. An operator then stops as many voters as the group says it survives,
//! and later one more. After each step, [`checks`] acts on the claims of every running peer.

mod checks;
mod remote;

use std::time::Duration;

use futures::future::join_all;
use quorate::{Bootstrap, GroupBuilder, GroupProfile};
use quorate_client::Change;
use quorate_testkit::{Fault, Host, Result, Sim, check};
use tokio::time::{sleep, timeout};

use self::{checks::CLAIM_LAG, remote::Remote};
use crate::common::{ADMIN, Peer, client, millis, secs, until};

/// Longer than any run.
const FOR_GOOD: Duration = secs(3_600);

/// The bits per second of a thin link: a quarter of the writes.
const THIN: u32 = 160_000;

#[derive(Clone, Copy, PartialEq)]
enum Lasting {
    FullDisk,
    ThinLink,
    NoDownlink,
    NoUplink,
}

const FAULTS: [Lasting; 4] = [
    Lasting::FullDisk,
    Lasting::ThinLink,
    Lasting::NoDownlink,
    Lasting::NoUplink,
];

/// The members of a group.
#[derive(Clone, Copy)]
struct Shape {
    voters: usize,
    spares: usize,
    readers: usize,
}

impl Shape {
    const fn new(voters: usize, spares: usize, readers: usize) -> Self {
        Self {
            voters,
            spares,
            readers,
        }
    }

    fn add_hosts(self, sim: &mut Sim, has_short_log: bool) {
        let count = self.voters + self.spares + self.readers;
        sim.hosts("peer", count, move |host| async move {
            let options = |group| self.options(group, host.index(), has_short_log);
            Peer::with(&host, options).await?.serve().await
        });
    }

    fn options(self, group: GroupBuilder, index: usize, has_short_log: bool) -> GroupBuilder {
        let mut profile = GroupProfile {
            voters: self.voters,
            reader: index >= self.voters + self.spares,
            ..GroupProfile::lan()
        };
        let mut group = group.zone(format!("zone-{}", index % 3));
        if has_short_log {
            // A member that falls behind then needs a restore, which a thin link never finishes.
            profile.reserve_entries = 8;
            profile.pinned_bytes = 64 << 10;
            group = group.max_log_bytes(1 << 20);
        }
        let bootstrap = if index < self.voters {
            Bootstrap::Expect(self.voters)
        } else {
            Bootstrap::Join
        };
        group.profile(profile).bootstrap(bootstrap)
    }
}

const SHAPES: [Shape; 5] = [
    Shape::new(3, 0, 0),
    Shape::new(3, 2, 0),
    Shape::new(1, 0, 6),
    Shape::new(5, 0, 1),
    Shape::new(3, 0, 5),
];

/// Waits until the group has formed, and returns its peers.
async fn formed(host: &Host, voters: usize) -> Vec<Remote> {
    let urls = host.urls("peer", 80);
    let peers = join_all(urls.iter().map(|url| Remote::find(url))).await;
    for peer in &peers {
        let is_complete = async || peer.spare_voters().await == Some(voters / 2);
        until(async || is_complete().await.then_some(())).await;
    }
    peers
}

/// Writes 80 kB a second through `peer`, without waiting for the outcomes.
fn start_writes(host: &Host, peer: &Remote) {
    let (host, peer) = (host.clone(), peer.clone());
    tokio::spawn(async move {
        loop {
            let key = format!("load-{}", host.random(100));
            let words = (0..1_000).map(|_| host.random(u64::MAX));
            let value = words.flat_map(u64::to_le_bytes).collect();
            let peer = peer.clone();
            tokio::spawn(async move { peer.put(&key, value, secs(1)).await });
            sleep(millis(100)).await;
        }
    });
}

fn inject(host: &Host, fault: Lasting, victim: &Remote, others: &[Remote]) {
    let name = victim.name.as_str();
    let others = others.iter().map(|other| other.name.as_str());
    let faults = match fault {
        Lasting::FullDisk => vec![Fault::full_disk(name)],
        Lasting::ThinLink => vec![Fault::thin_link(name, THIN)],
        Lasting::NoDownlink => others.map(|other| Fault::cut(other, name)).collect(),
        Lasting::NoUplink => others.map(|other| Fault::cut(name, other)).collect(),
    };
    for fault in faults {
        host.inject(fault, FOR_GOOD);
    }
}

/// Stops up to `count` voters among `peers`, and removes them from the list.
async fn stop_voters(host: &Host, peers: &mut Vec<Remote>, count: usize) {
    let voters = peers[0].voters().await;
    for _ in 0..count {
        // The first peer takes the writes, so it stays.
        let votes = |at: &usize| voters.contains(&peers[*at].id);
        if let Some(at) = (1..peers.len()).find(votes) {
            host.inject(Fault::crash(&peers.remove(at).name), FOR_GOOD);
        }
    }
}

async fn operator(host: Host, shape: Shape, fault: Lasting) -> Result {
    let mut others = formed(&host, shape.voters).await;
    others.sort_by_cached_key(|_| host.random(u64::MAX));
    let victim = others.remove(0);
    start_writes(&host, &others[0]);
    sleep(secs(3)).await;
    inject(&host, fault, &victim, &others);
    sleep(CLAIM_LAG).await;
    if fault == Lasting::NoUplink {
        // The victim learns which links are dead only after those have timed out at both ends.
        sleep(CLAIM_LAG).await;
    }
    checks::act_on_claims(&victim, &others).await;

    let claimed = checks::claimed_spares(&victim, &others).await;
    if claimed > 0 {
        stop_voters(&host, &mut others, claimed).await;
        sleep(CLAIM_LAG).await;
        let written = others[0].put("survived", Vec::new(), CLAIM_LAG).await;
        assert_eq!(written, Ok(()), "the group claimed {claimed} spare voters");
        checks::act_on_claims(&victim, &others).await;
    }
    stop_voters(&host, &mut others, 1).await;
    sleep(CLAIM_LAG).await;
    checks::act_on_claims(&victim, &others).await;
    Ok(())
}

fn set_up_lasting_fault(sim: &mut Sim) {
    // The three periods have no common factor, so 60 seeds try every combination.
    let seed = sim.seed();
    let shape = SHAPES[(seed % 5) as usize];
    shape.add_hosts(sim, seed % 3 == 2);
    let fault = FAULTS[(seed % 4) as usize];
    sim.client("operator", move |host| operator(host, shape, fault));
}

#[test]
fn every_claim_holds_under_a_lasting_fault() {
    check(0..quorate_tests::thorough(1, 2), set_up_lasting_fault);
}

/// With this seed, a thin link delays the heartbeats and the answers of a voter that the quorum
/// needs by about an election timeout, again and again.
#[test]
fn the_claims_hold_while_a_stuck_voter_answers_late() {
    const SEED: u64 = 1_756_386_757_033;
    check(SEED..SEED + 1, set_up_lasting_fault);
}

/// A long round trip, as the queue of a thin link causes, lengthens the leader's allowance for lag.
#[test]
fn a_distant_voter_that_holds_up_the_writes_is_named_in_time() {
    check(0..2, |sim| {
        Shape::new(3, 0, 0).add_hosts(sim, false);
        sim.client("operator", |host| async move {
            let mut peers = formed(&host, 3).await;
            let leader = peers[0].status().await["leader"].take();
            peers.sort_by_key(|peer| leader != peer.id);
            host.inject(Fault::delay(&peers[1].name, millis(700)), FOR_GOOD);
            sleep(secs(30)).await;
            host.inject(Fault::crash(&peers.remove(2).name), FOR_GOOD);
            until(async || peers[0].put("ready", Vec::new(), secs(2)).await.ok()).await;

            let leader = peers[0].status().await["leader"].take();
            peers.sort_by_key(|peer| leader != peer.id);
            host.inject(Fault::thin_link(&peers[1].name, THIN), FOR_GOOD);
            let words = (0..100_000).map(|_| host.random(u64::MAX));
            let value = words.flat_map(u64::to_le_bytes).collect();
            let why = peers[0].put("large", value, CLAIM_LAG).await.unwrap_err();
            assert!(why.contains(&peers[1].id[..10]), "{why}");
            let why = peers[0].availability().await.unwrap_err();
            assert!(why.contains("no quorum for writes"), "{why}");
            Ok(())
        });
    });
}

#[test]
fn a_watch_leaves_a_peer_that_falls_behind() {
    check(0..2, |sim| {
        let has_short_log = sim.seed() % 2 == 1;
        Shape::new(1, 0, 1).add_hosts(sim, has_short_log);
        sim.client("app", |host| async move {
            let peers = formed(&host, 1).await;
            let mut reader_first = host.urls("peer", 80);
            reader_first.reverse();
            let builder = quorate_client::Client::builder().addresses(reader_first);
            let mut watch = builder.token(ADMIN).build()?.kv().watch("tick").await?;
            start_writes(&host, &peers[0]);
            host.inject(Fault::thin_link("peer-1", THIN), FOR_GOOD);
            let kv = client(&host, ADMIN).kv();
            let ticks = async {
                for tick in 0..40_u8 {
                    kv.put("tick", vec![tick]).await.unwrap();
                    sleep(millis(500)).await;
                }
            };
            let seen = timeout(secs(25), async {
                for tick in 0..40_u8 {
                    let changes = watch.next().await.unwrap();
                    assert!(
                        matches!(&changes[..], [Change::Put { value, .. }] if *value == [tick])
                    );
                }
            });
            Ok(tokio::join!(ticks, seen).1?)
        });
    });
}

#[test]
fn a_peer_whose_writes_queue_on_its_uplink_is_unavailable_until_they_have_left() {
    check(0..1, |sim| {
        Shape::new(1, 0, 0).add_hosts(sim, false);
        sim.client("device", |host| async move {
            let peer = Peer::with(&host, |group| group.reader().bootstrap(Bootstrap::Join)).await?;
            let (map, when) = (peer.group.map::<u8, String>("files"), peer.group.when());
            until(async || map.insert(0, String::new()).await.ok()).await;
            host.inject(Fault::thin_link("device", THIN), secs(15));
            let write = map.insert(1, "x".repeat(900_000)).timeout(CLAIM_LAG);
            assert!(write.await.is_err());
            sleep(CLAIM_LAG).await;
            let cause = peer.group.status().stall().map(|stall| stall.cause);
            assert_eq!(cause, Some(quorate::StallReason::SlowWrites));
            when.holds(|status| status.stall().is_none()).await?;
            Ok(())
        });
    });
}

#[test]
fn two_voters_that_cannot_reach_each_other_are_named() {
    check(0..1, |sim| {
        Shape::new(3, 0, 0).add_hosts(sim, false);
        sim.client("operator", |host| async move {
            let mut peers = formed(&host, 3).await;
            let leader = peers[0].status().await["leader"].take();
            peers.retain(|peer| leader != peer.id);
            host.inject(Fault::cut(&peers[0].name, &peers[1].name), FOR_GOOD);
            host.inject(Fault::cut(&peers[1].name, &peers[0].name), FOR_GOOD);
            let why = until(async || peers[0].get("/readyz?spare=1", secs(1)).await.err()).await;
            let listed = peers[0].status().await["unlinked_voters"].to_string();
            for peer in &peers {
                assert!(why.contains(&peer.id[..10]), "{why}");
                assert!(listed.contains(&peer.id), "{listed}");
            }
            Ok(())
        });
    });
}

#[test]
fn a_learner_names_the_voter_that_no_longer_hears_it() {
    check(0..1, |sim| {
        Shape::new(1, 0, 1).add_hosts(sim, false);
        sim.client("operator", |host| async move {
            let peers = formed(&host, 1).await;
            host.inject(Fault::cut("peer-1", "peer-0"), FOR_GOOD);
            let why = until(async || peers[1].availability().await.err()).await;
            assert!(why.contains(&peers[0].id[..10]), "{why}");
            Ok(())
        });
    });
}
