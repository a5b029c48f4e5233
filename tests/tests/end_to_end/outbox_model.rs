//! Two clients and a member write through their outboxes under seeded faults.
//!
//! A seed fixes the order of the faults, but not the timing of the peers. To try other seeds, set
//! `QUORATE_OUTBOX_SEEDS=FIRST..END`.

mod device;
mod link;
mod mirror;
mod world;

use std::{fs, sync::Arc};

use futures::{StreamExt as _, stream};
use quorate::{data_dir::Recovery, outbox::Stop};
use quorate_tests::Dice;

use crate::common::{eventually, soon};
use device::Kind;
use link::Mode;
use world::{CLIENTS, MEMBER, World};

#[derive(Clone, Copy, Debug)]
enum Fault {
    ChangeLink,
    KillClient,
    KillBeforeReceipt,
    RepeatBatches,
    Dismiss,
    KillLeader,
    KillMember,
    IsolateMember,
    Compact,
    ReplaceToken,
    CopyDirectory,
}

/// The faults of every run, which the seed shuffles.
const FAULTS: [(Fault, usize); 11] = [
    (Fault::ChangeLink, 6),
    (Fault::KillClient, 3),
    (Fault::KillBeforeReceipt, 2),
    (Fault::RepeatBatches, 5),
    (Fault::Dismiss, 3),
    (Fault::KillLeader, 1),
    (Fault::KillMember, 2),
    (Fault::IsolateMember, 1),
    (Fault::Compact, 2),
    (Fault::ReplaceToken, 1),
    (Fault::CopyDirectory, 1),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_queued_write_takes_effect_once_and_in_order() {
    let seeds = std::env::var("QUORATE_OUTBOX_SEEDS").unwrap_or_else(|_| "0..1".to_owned());
    let (first, end) = seeds.split_once("..").expect("the seeds are FIRST..END");
    let seeds = stream::iter(first.parse::<u64>().unwrap()..end.parse().unwrap());
    seeds.for_each_concurrent(2, |it| Box::pin(run(it))).await;
}

async fn run(seed: u64) {
    let mut dice = Dice::new(seed);
    let mut world = Box::pin(World::start()).await;
    let mut faults = FAULTS.map(|(fault, count)| vec![fault; count]).concat();
    while !faults.is_empty() {
        for _ in 0..dice.below(12) {
            let kinds = [Kind::Plain, Kind::Plain, Kind::Conflict, Kind::Invalid];
            let device = &mut world.devices[dice.below(3)];
            device.push(kinds[dice.below(4)]).await;
            device.check().await;
        }
        let fault = faults.swap_remove(dice.below(faults.len()));
        let client = dice.below(CLIENTS);
        println!("seed {seed}: {fault:?}, with client {client}");
        Box::pin(inject(&mut world, fault, client, &mut dice)).await;
        world.check().await;
    }
    world.settle().await;
    let batches = world.net.lock().unwrap().batches.clone();
    for batch in batches.iter().rev().take(50) {
        // A peer may close the connection of a revoked token before it has read the body.
        drop(soon(link::exchange(&world.net, batch)).await);
    }
    world.settle().await;
    println!("seed {seed}: recovery");
    Box::pin(recover(&mut world)).await;
    world.close().await;
}

async fn inject(world: &mut World, fault: Fault, client: usize, dice: &mut Dice) {
    match fault {
        Fault::ChangeLink => {
            use Mode::{LosesBatches, LosesReceipts, Offline, Online};
            let mode = [Online, Offline, LosesBatches, LosesReceipts][dice.below(4)];
            world.connect(client, mode);
        }
        Fault::KillClient => world.reopen(client).await,
        Fault::KillBeforeReceipt => {
            world.heal();
            world.connect(client, Mode::LosesReceipts);
            let lost = *world.links[client].lost.borrow();
            world.devices[client].push(Kind::Conflict).await;
            world.devices[client].push(Kind::Plain).await;
            world
                .wait(|it| *it.links[client].lost.borrow() > lost)
                .await;
            world.reopen(client).await;
        }
        Fault::RepeatBatches => {
            let batches = world.net.lock().unwrap().batches.clone();
            for age in [0, 1, dice.below(batches.len())] {
                let batch = batches[batches.len() - 1 - age].clone();
                let net = Arc::clone(&world.net);
                tokio::spawn(async move { link::exchange(&net, &batch).await });
            }
        }
        Fault::Dismiss => world.devices[dice.below(3)].dismiss().await,
        Fault::KillLeader => {
            world.heal();
            let leader = soon(world.cluster.leader()).await.unwrap().0;
            world.kill(leader).await;
            soon(world.cluster.leader()).await.unwrap();
            world.restart(leader).await;
        }
        Fault::KillMember => {
            world.devices[MEMBER].push(Kind::Plain).await;
            world.kill(MEMBER).await;
            world.restart(MEMBER).await;
        }
        Fault::IsolateMember => world.isolate_member(),
        Fault::Compact => world.compact().await,
        Fault::ReplaceToken => {
            world.revoke_token(client).await;
            world.connect(client, Mode::Online);
            world.devices[client].push(Kind::Plain).await;
            let problem = |it: &World| it.devices[client].handle.status().problem;
            let is_revoked = |it: &World| problem(it).is_some_and(|it| it.contains("revoked"));
            world.wait(is_revoked).await;
            world.tokens[client] = world::create_token(&world.cluster, client).await;
            world.reopen(client).await;
        }
        Fault::CopyDirectory => copy_directory(world, client).await,
    }
}

/// Copies a client's directory. Once the original has written, the copy must stop.
async fn copy_directory(world: &mut World, client: usize) {
    let copy = tempfile::tempdir().unwrap();
    world.devices[client].handle.close().await;
    for file in fs::read_dir(world.client_directory(client)).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
    }
    world.reopen(client).await;
    world.devices[client].push(Kind::Plain).await;
    world.settle().await;
    let copy = world.open(client, copy.path()).await;
    let id = copy.push(world.devices[client].name, Kind::Plain, 0).await;
    eventually(async || copy.status().stopped).await;
    assert_eq!(copy.status().stopped, Some(Stop::Diverged));
    assert_eq!(copy.writes().pop().unwrap().id, id);
    assert!(copy.status().pending > 0);
    copy.close().await;
}

/// Recovers the group from the member. All outboxes must stop, and continue when they are told to.
async fn recover(world: &mut World) {
    (0..CLIENTS).for_each(|client| world.connect(client, Mode::Offline));
    for peer in 0..MEMBER {
        world.kill(peer).await;
    }
    // A leader without a quorum would append the member's writes, and the recovery would keep them.
    world.kill(MEMBER).await;
    world.restart(MEMBER).await;
    for device in &mut world.devices {
        device.push(Kind::Conflict).await;
        device.push(Kind::Plain).await;
        // A view has no place for a receipt of the new history until its mirror is reloaded.
        device.may_lack = usize::MAX >> 1;
    }
    world.kill(MEMBER).await;
    let recovery = Recovery::new(world.peer_directory(MEMBER));
    recovery.accept_data_loss().await.unwrap();
    world.restart(MEMBER).await;
    // The member has no last known state in the new history until it has caught up.
    eventually(async || world.cluster.peer(MEMBER).group.last_known().await.ok()).await;
    (0..CLIENTS).for_each(|client| world.connect(client, Mode::Online));
    for at in 0..world.devices.len() {
        let status = |it: &World| it.devices[at].handle.status();
        world.wait(|it| status(it).stopped.is_some()).await;
        let status = status(world);
        assert_eq!(
            (status.stopped, status.pending),
            (Some(Stop::OtherHistory), 2)
        );
        world.devices[at].handle.restart().await;
    }
    world.settle().await;
}
