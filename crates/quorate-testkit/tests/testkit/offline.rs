//! Outboxes and mirrors on thin links, at the quota, and with writes that cannot be sent.

use std::{fs, path::Path};

use quorate::{Bootstrap, GroupKey, Network, Read, View, unstable::retire_devices};
use quorate_client::{
    Client,
    offline::{Offline, WriteState},
};
use quorate_state::{Fork, unstable::devices::records};
use quorate_testkit::{Fault, Host, Result, Sim, check};
use tokio::time::{sleep, timeout};

use crate::common::{ADMIN, Peer, client, millis, secs, until};

fn peers(sim: &mut Sim, count: usize) {
    sim.hosts("peer", count, |host| async move {
        let limited = |it: quorate::GroupBuilder| it.max_state_bytes(2 << 20);
        let peer = Peer::with(&host, |it| limited(it).bootstrap(host.bootstrap()));
        peer.await?.serve().await
    });
}

async fn device(host: &Host) -> Result<(Client, Offline)> {
    let client = client(host, ADMIN);
    until(async || client.counter("counter").add(1).await.ok()).await;
    let offline = Offline::open(&client, host.dir()).await?;
    let id = insert(&client, &offline, "first", 1).await?;
    offline.outbox().wait(id).await?;
    Ok((client, offline))
}

async fn insert(client: &Client, offline: &Offline, key: &str, bytes: usize) -> Result<u64> {
    let insert = client.map::<String>("map").insert(key, &"x".repeat(bytes));
    Ok(offline
        .outbox()
        .push(key, &client.transaction().then(insert))
        .await?)
}

#[test]
fn a_large_write_and_a_large_page_cross_a_thin_link_once() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            let small = client.counter("counter").mirror(&offline).await?;
            // The value needs 40 s in each direction, which is more than any timeout.
            host.inject(Fault::thin_link("phone", 128_000), secs(200));
            let began = host.elapsed();
            let id = insert(&client, &offline, "large", 640_000).await?;
            small.sync().await?;
            offline.outbox().wait(id).await?;
            let mirror = client.map::<String>("map").mirror(&offline).await?;
            until(async || mirror.stored().ok()).await;
            let took = host.elapsed() - began;
            assert!((secs(80)..secs(88)).contains(&took), "{took:?}");
            Ok(())
        });
    });
}

#[test]
fn a_members_large_write_crosses_a_thin_link_once_and_outlasts_its_leader() {
    check(0..1, |sim| {
        peers(sim, 3);
        sim.client("laptop", |host| async move {
            let peer = Peer::with(&host, |it| it.reader().bootstrap(Bootstrap::Join)).await?;
            let (outbox, map) = (
                peer.group.outbox().await?,
                peer.group.map::<u32, String>("m"),
            );
            let push = |bytes| outbox.push("write", map.insert(0, "x".repeat(bytes)));
            outbox.wait(push(1).await?).await?;
            // The value needs 10 s in each direction.
            host.inject(Fault::thin_link("laptop", 240_000), secs(200));
            let began = host.elapsed();
            outbox.wait(push(300_000).await?).await?;
            let took = host.elapsed() - began;
            assert!((secs(20)..secs(25)).contains(&took), "{took:?}");

            let id = push(300_000).await?;
            sleep(secs(1)).await;
            for peer in ["peer-0", "peer-1", "peer-2"] {
                host.inject(Fault::crash(peer), secs(1));
            }
            timeout(secs(45), outbox.wait(id)).await??;
            Ok(())
        });
    });
}

#[test]
fn a_large_write_is_sent_again_if_its_peer_loses_power_after_the_upload() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            host.inject(Fault::pause("peer-0"), secs(2));
            sleep(millis(10)).await;
            let id = insert(&client, &offline, "large", 50_000).await?;
            sleep(secs(1)).await;
            host.inject(Fault::crash("peer-0"), secs(1));
            // The allowance for the upload ends only after 16 s.
            timeout(secs(13), offline.outbox().wait(id)).await??;
            Ok(())
        });
    });
}

#[test]
fn a_large_write_leaves_peers_that_hang() {
    check(0..1, |sim| {
        peers(sim, 3);
        sim.client("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            for peer in ["peer-0", "peer-1", "peer-2"] {
                // A large transfer allows 30 s of silence.
                host.inject(Fault::pause(peer), secs(45));
                sleep(millis(10)).await;
                let id = insert(&client, &offline, "large", 500_000).await?;
                offline.outbox().wait(id).await?;
                assert!(!host.is_healed());
                host.healed().await;
            }
            Ok(())
        });
    });
}

#[test]
fn a_write_over_the_quota_stops_no_mirror_and_can_be_withdrawn_and_pushed_again() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            let (map, outbox) = (client.map::<String>("map"), offline.outbox());
            let mirror = map.mirror_prefix(&offline, "s").await?;
            map.insert("s", &"old".to_owned()).await?;
            let mut keys = 0;
            while map
                .insert(&format!("k{keys}"), &"x".repeat(300_000))
                .await
                .is_ok()
            {
                keys += 1;
            }
            let stuck = insert(&client, &offline, "stuck", 500_000).await?;
            let room = client.transaction().then(map.remove_prefix("k"));
            let room = outbox.push("room", &room).await?;
            until(async || outbox.status().problem).await;
            map.insert("s", &"new".to_owned()).await?;
            mirror.sync().await?;
            assert_eq!(mirror.stored()?.get("s")?.unwrap().value, "new");

            assert!(mirror.view()?.get("stuck")?.is_some());
            outbox.withdraw(stuck).await?;
            assert!(mirror.view()?.get("stuck")?.is_none());
            let state = outbox.wait(stuck).await?.state;
            assert!(
                matches!(state, WriteState::Refused { reason, .. } if reason.contains("withdrawn"))
            );
            outbox.wait(room).await?;
            assert_eq!(
                outbox.transaction(stuck).unwrap()["then"][0]["key"],
                "stuck"
            );
            outbox.wait(outbox.push_again(stuck).await?).await?;
            assert!(map.get("stuck").await?.is_some());
            Ok(())
        });
    });
}

#[test]
fn a_withdrawal_outlasts_a_restart_and_reports_a_write_that_had_arrived() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            host.inject(Fault::cut("peer-0", "phone"), secs(10));
            sleep(millis(10)).await;
            let arrived = insert(&client, &offline, "arrived", 1).await?;
            sleep(millis(100)).await;
            let unsent = insert(&client, &offline, "unsent", 1).await?;
            for id in [arrived, unsent] {
                offline.outbox().withdraw(id).await?;
            }
            offline.close().await;
            let outbox = Offline::open(&client, host.dir()).await?.outbox();
            let (arrived, unsent) = (outbox.wait(arrived).await?, outbox.wait(unsent).await?);
            assert!(arrived.is_withdrawn && matches!(arrived.state, WriteState::Applied { .. }));
            assert!(matches!(unsent.state, WriteState::Refused { .. }));
            assert_eq!(client.map::<String>("map").get("unsent").await?, None);
            Ok(())
        });
    });
}

#[test]
fn a_mirror_does_not_count_a_write_twice_whose_receipt_cannot_be_stored() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            let counter = client.counter("adds");
            let mirror = counter.mirror(&offline).await?;
            mirror.sync().await?;
            host.inject(Fault::delay("phone", millis(100)), secs(1));
            let add = client.transaction().then(counter.add(1));
            let id = offline.outbox().push("add", &add).await?;
            host.inject(Fault::full_disk("phone"), secs(40));
            until(async || offline.outbox().status().problem).await;
            let error = mirror.sync().await.unwrap_err().to_string();
            assert!(error.contains("check the disk"), "{error}");
            while offline.outbox().status().pending > 0 || !host.is_healed() {
                assert_eq!(mirror.view()?.get(&())?.unwrap().value, 1);
                sleep(millis(20)).await;
            }
            offline.outbox().wait(id).await?;
            until(async || mirror.sync().await.ok()).await;
            assert_eq!(mirror.stored()?.get(&())?.unwrap().value, 1);
            Ok(())
        });
    });
}

#[test]
fn a_member_withdraws_a_write_and_a_mirror_returns_the_items_that_decode() {
    check(0..1, |sim| {
        sim.client("peer-0", |host| async move {
            let peer = Peer::start(&host).await?;
            let (outbox, counter) = (peer.group.outbox().await?, peer.group.counter("adds"));
            let (client, offline) = device(&host).await?;
            client.map::<u32>("map").insert("number", &1).await?;
            let mirror = client.map::<u32>("map").mirror(&offline).await?;
            mirror.sync().await?;
            let items = mirror.stored()?.try_items()?;
            assert_eq!(
                Vec::from_iter(items.iter().map(|it| it.is_ok())),
                [false, true]
            );

            let first = outbox.push("first", counter.add(1)).await?;
            let second = outbox.push("second", counter.add(10)).await?;
            outbox.withdraw(second).await?;
            assert_eq!(outbox.view().await?.get(&counter)?.get(), 1);
            outbox.wait(first).await?;
            assert!(matches!(
                outbox.wait(second).await?.state,
                WriteState::Refused { .. }
            ));
            let again = outbox.push_again(second).await?;
            outbox.wait(again).await?;
            assert_eq!(outbox.result(again, counter.add(0))?, 11);
            Ok(())
        });
    });
}

#[test]
fn a_member_reads_its_queued_writes_back() {
    check(0..1, |sim| {
        sim.client("peer-0", |host| async move {
            let peer = Peer::start(&host).await?;
            let (group, outbox) = (&peer.group, peer.group.outbox().await?);
            let (notes, list) = (group.map::<u32, String>("notes"), group.list::<u32>("list"));
            let edit = notes.compare_exchange(1, Some("old".into()), Some("new".into()));
            let edit = outbox.push("edit", edit).await?;
            let state = outbox.wait(edit).await?.state;
            assert!(matches!(state, WriteState::Refused { .. }));
            notes.insert(2, "other".into()).await?;
            let content = outbox.content(edit, &notes)?;
            assert_eq!((content.len(), content.get(&1)?), (1, Some("new".into())));

            let stock = group.counter("stock");
            let both = group.transaction().when(notes.lacks_key(&2));
            let both = both.then((list.set(9, 7), stock.add(-3))).commit();
            let both = outbox.push("both", both).await?;
            assert_eq!(outbox.content(both, &list)?.get(0)?, Some(7));
            assert_eq!(outbox.content(both, &stock)?.get(), -3);
            assert!(outbox.content(both, &notes)?.is_empty());
            assert!(outbox.content(both, &group.counter("list")).is_err());

            let bounded = group.atomically((list.push_back(41), list.pop_front()));
            let bounded = outbox.push("bounded", bounded).await?;
            assert_eq!(outbox.content(bounded, &list)?.get(0)?, Some(41));
            Ok(())
        });
    });
}

#[test]
fn a_retired_member_keeps_its_writes_and_continues_as_a_new_device() {
    check(0..1, |sim| {
        sim.client("peer-0", |host| async move {
            let peer = Peer::start(&host).await?;
            let (outbox, counter) = (peer.group.outbox().await?, peer.group.counter("adds"));
            outbox
                .wait(outbox.push("first", counter.add(1)).await?)
                .await?;
            let state = Fork::from(peer.group.snapshot(Read::Linearizable).await?);
            let all = Vec::from_iter(records(View::new(&state.tree), &[0; 16]).map(|it| it.device));
            assert_eq!(
                retire_devices(&peer.group, &all, u64::MAX).await?.outcome,
                1
            );

            let second = outbox.push("second", counter.add(10)).await?;
            let stop = outbox.wait(second).await.unwrap_err().to_string();
            assert!(stop.contains("retired"), "{stop}");
            outbox.restart(true).await?;
            outbox.wait(second).await?;
            assert_eq!(counter.get(Read::Linearizable).await?, 11);
            Ok(())
        });
    });
}

fn copy(from: &Path, to: &Path) -> Result {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        match entry.file_type()?.is_dir() {
            true => copy(&entry.path(), &to.join(entry.file_name()))?,
            false => drop(fs::copy(entry.path(), to.join(entry.file_name()))?),
        }
    }
    Ok(())
}

#[test]
fn the_outbox_of_a_copied_member_names_the_cause_of_its_end() {
    check(0..1, |sim| {
        peers(sim, 3);
        sim.client("laptop", |host| async move {
            let [first, second] = ["first", "second"].map(|it| host.dir().join(it));
            for directory in [&first, &first, &second] {
                let net = Network::builder("test").data_dir(directory).build().await?;
                let group = net
                    .group(GroupKey::named("test"))
                    .bootstrap(Bootstrap::Join);
                let group = group.open().await?;
                let outbox = group.outbox().await?;
                if *directory == second {
                    until(async || net.has_ended().then_some(())).await;
                    assert!(outbox.status().problem.unwrap().contains("older copy"));
                    break;
                }
                outbox
                    .wait(outbox.push("add", group.counter("n").add(1)).await?)
                    .await?;
                sleep(secs(10)).await;
                net.close().await;
                if !second.exists() {
                    copy(&first, &second)?;
                }
            }
            Ok(())
        });
    });
}

#[test]
fn a_write_that_is_withdrawn_in_an_outage_is_not_delivered_by_a_retry() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            let net = Network::builder("test").data_dir(host.dir().join("member"));
            let net = net.build().await?;
            let group = net
                .group(GroupKey::named("test"))
                .bootstrap(Bootstrap::Join);
            let group = group.reader().open().await?;
            let (member, counter) = (group.outbox().await?, group.counter("adds"));
            member.wait(member.push("", counter.add(1)).await?).await?;
            sleep(secs(5)).await;

            host.inject(Fault::crash("peer-0"), secs(61));
            sleep(secs(60)).await;
            let first = insert(&client, &offline, "undone", 1).await?;
            let second = member.push("undone", counter.add(1)).await?;
            sleep(millis(300)).await;
            offline.outbox().withdraw(first).await?;
            member.withdraw(second).await?;
            for write in [
                offline.outbox().wait(first).await?,
                member.wait(second).await?,
            ] {
                assert!(
                    matches!(write.state, WriteState::Refused { .. }),
                    "{write:?}"
                );
            }
            Ok(())
        });
    });
}

#[test]
fn an_upload_survives_the_delay_that_it_causes_on_its_link() {
    check(0..1, |sim| {
        peers(sim, 1);
        sim.client("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            host.inject(Fault::thin_link("phone", 128_000), secs(200));
            let id = insert(&client, &offline, "large", 640_000).await?;
            sleep(secs(1)).await;
            host.inject(Fault::delay("phone", secs(3)), secs(20));
            timeout(secs(60), offline.outbox().wait(id)).await??;
            Ok(())
        });
    });
}

#[test]
fn a_device_that_cannot_store_a_receipt_does_not_send_the_write_again() {
    check(0..1, |sim| {
        sim.client("peer-0", |host| async move {
            let peer = Peer::start(&host).await?;
            let index = || peer.group.status().applied.index.0;
            sleep(secs(15)).await;
            let before = index();
            sleep(secs(30)).await;
            assert_eq!(index(), before);
            Ok(())
        });
        sim.host("phone", |host| async move {
            let (client, offline) = device(&host).await?;
            host.inject(Fault::delay("phone", millis(100)), secs(1));
            insert(&client, &offline, "applied", 1).await?;
            host.inject(Fault::full_disk("phone"), secs(60));
            std::future::pending().await
        });
    });
}
