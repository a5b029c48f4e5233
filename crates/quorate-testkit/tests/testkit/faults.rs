//! Each fault has the effect that its documentation states.

use std::{
    cell::{Cell, RefCell},
    fs,
    future::pending,
    rc::Rc,
};

use quorate::{LinkState, prelude::*};
use quorate_testkit::{Fault, Host, Result, Sim, check};
use tokio::time::{Instant, sleep};

use crate::common::{ADMIN, Peer, client, millis, secs, until};

/// Adds peers, and returns their groups by index.
fn peers(sim: &mut Sim, count: usize) -> Rc<RefCell<Vec<Option<GroupWatch>>>> {
    let groups = Rc::new(RefCell::new(vec![None; count]));
    let shared = Rc::clone(&groups);
    sim.hosts("peer", count, move |host| {
        let shared = Rc::clone(&shared);
        async move {
            let peer = Peer::start(&host).await?;
            loop {
                let status = peer.group.status();
                let links = status.peers.iter().filter(|it| it.link == LinkState::Up);
                let links = links.count();
                shared.borrow_mut()[host.index()] = Some(GroupWatch { links });
                sleep(millis(10)).await;
            }
        }
    });
    groups
}

/// What a peer has last seen of its group.
#[derive(Clone, Copy, PartialEq, Debug)]
struct GroupWatch {
    links: usize,
}

async fn timed_put(host: &Host, bytes: usize) -> Result<std::time::Duration> {
    let (client, value) = (client(host, ADMIN), "x".repeat(bytes));
    let map = client.map::<String>("map");
    until(async || map.insert("first", &String::new()).await.ok()).await;
    let began = host.elapsed();
    map.insert("key", &value).await?;
    Ok(host.elapsed() - began)
}

#[test]
fn a_crash_kills_all_tasks_and_keeps_the_directory() {
    check(0..1, |sim| {
        let ticks = Rc::new(Cell::new(0));
        let counted = Rc::clone(&ticks);
        sim.host("server", move |host| {
            let ticks = Rc::clone(&counted);
            async move {
                let path = host.dir().join("boots");
                let boots = fs::read_to_string(&path).unwrap_or_default() + "x";
                assert_eq!(boots.len(), 1 + usize::from(host.elapsed() >= secs(3)));
                tokio::task::spawn_blocking(move || fs::write(path, boots)).await??;
                tokio::task::spawn_local(async move {
                    loop {
                        sleep(millis(300)).await;
                        ticks.set(ticks.get() + 1);
                    }
                });
                pending().await
            }
        });
        sim.script(secs(1)..secs(3), Fault::crash("server"));
        sim.client("user", move |_| {
            let ticks = Rc::clone(&ticks);
            async move {
                sleep(secs(4)).await;
                assert_eq!(ticks.get(), 3 + 3);
                Ok(())
            }
        });
    });
}

#[test]
fn a_pause_a_suspend_and_a_jump_move_different_clocks() {
    check(0..1, |sim| {
        sim.client("user", |host| async move {
            let faults = [
                (Fault::pause("user"), [5, 5]),
                (Fault::suspend("user"), [0, 5]),
                (Fault::clock_jump("user", 60), [0, 60]),
            ];
            for (fault, expected) in faults {
                let (monotonic, wall) = (Instant::now(), host.wall_time());
                host.inject(fault, secs(5));
                sleep(millis(10)).await;
                let passed = [monotonic.elapsed(), host.wall_time().duration_since(wall)?];
                assert_eq!(passed.map(|it| it.as_secs()), expected);
            }
            Ok(())
        });
    });
}

#[test]
fn peers_notice_a_crash_a_partition_or_a_cut_only_at_the_idle_timeout() {
    check(0..1, |sim| {
        let seen = peers(sim, 2);
        sim.client("user", move |host| {
            let seen = Rc::clone(&seen);
            async move {
                let has = async |links| {
                    let is_seen = || seen.borrow()[0] == Some(GroupWatch { links });
                    until(async || is_seen().then(|| host.elapsed())).await
                };
                let cut = Fault::cut("peer-1", "peer-0");
                for fault in [Fault::crash("peer-1"), Fault::partition(&["peer-1"]), cut] {
                    has(1).await;
                    sleep(secs(1)).await;
                    let began = host.elapsed();
                    host.inject(fault, secs(8));
                    let took = has(0).await - began;
                    assert!((millis(4_900)..secs(6)).contains(&took), "{took:?}");
                    host.healed().await;
                }
                Ok(())
            }
        });
    });
}

#[test]
fn a_request_takes_the_time_of_its_link() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("user", |host| async move {
            assert!(timed_put(&host, 100_000).await? < millis(50));
            host.inject(Fault::delay("user", millis(200)), secs(10));
            let took = timed_put(&host, 10).await?;
            assert!((millis(400)..millis(500)).contains(&took), "{took:?}");
            host.healed().await;
            host.inject(Fault::thin_link("user", 800_000), secs(10));
            let took = timed_put(&host, 100_000).await?;
            assert!((millis(990)..millis(1_100)).contains(&took), "{took:?}");
            Ok(())
        });
    });
}

#[test]
fn a_full_disk_stops_writes_until_it_has_room() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("user", |host| async move {
            timed_put(&host, 10).await?;
            let counter = client(&host, ADMIN).counter("counter");
            host.inject(Fault::full_disk("peer-0"), secs(25));
            sleep(millis(10)).await;
            assert!(counter.add(1).await.is_err());
            host.healed().await;
            until(async || counter.add(1).await.ok()).await;
            Ok(())
        });
    });
}

#[test]
fn the_group_replaces_a_crashed_leader_and_keeps_its_writes() {
    check(0..3, |sim| {
        peers(sim, 3);
        sim.client("user", |host| async move {
            let counter = client(&host, ADMIN).counter("counter");
            let before = until(async || counter.add(1).await.ok()).await;
            let leader = host.leader().unwrap();
            host.inject(Fault::crash(&leader), secs(20));
            sleep(millis(10)).await;
            assert_eq!(counter.add(1).await?, before + 1);
            assert_ne!(host.leader().unwrap(), leader);
            Ok(())
        });
    });
}

#[test]
fn keys_come_from_the_seed_only_on_a_host() {
    let key = async || {
        let net = Network::builder("keys").in_process(&quorate::MemoryNetwork::new());
        net.build().await.unwrap().peer().to_string()
    };
    let simulated = move |seed| {
        let report = quorate_testkit::run(seed, move |sim| {
            sim.client("user", move |_| async move { Err(key().await.into()) });
        });
        report.failure().unwrap()
    };
    assert_eq!(simulated(1), simulated(1));
    assert_ne!(simulated(1), simulated(2));
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    assert_ne!(runtime.block_on(key()), runtime.block_on(key()));
}
