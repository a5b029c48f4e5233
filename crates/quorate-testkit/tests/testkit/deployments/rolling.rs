//! Version 2 is deployed host by host and taken back, under crashes and beside writers.

use std::{cell::Cell, rc::Rc, time::Duration};

use quorate::health::ProblemKind;
use quorate_client::{Client, offline::Offline};
use quorate_testkit::{FaultKind, Host, Result, Sim, check};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{Fleet, TASKS, fill};
use crate::common::{ADMIN, client, millis, secs, until};

/// The time after its start at which the other members surely know of a host.
const JOINED: Duration = secs(3);

#[derive(Clone)]
struct Run {
    fleet: Fleet,
    /// The last time at which no host had version 2.
    unprotected_at: Rc<Cell<Duration>>,
    /// The fields that were checked beside a host with version 1.
    mixed_checks: Rc<Cell<u32>>,
    is_over: Rc<Cell<bool>>,
}

impl Run {
    fn runs(&self, version: u32, since: Duration) -> bool {
        let slots = self.fleet.0.borrow();
        let mut running = slots.iter().filter_map(|slot| slot.running.as_ref());
        running.any(|running| running.version == version && running.since <= since)
    }

    async fn observe(self, host: Host) -> Result {
        while !self.is_over.get() {
            if !self.runs(2, host.elapsed().saturating_sub(JOINED)) {
                self.unprotected_at.set(host.elapsed());
            }
            sleep(millis(20)).await;
        }
        Ok(())
    }

    /// Sets the new field of one task, lets others rewrite the task, and reads the field again.
    async fn own_task(self, host: Host) -> Result {
        let (mut client, id) = (client(&host, ADMIN), host.index() as u64);
        let mut due = 0;
        while !self.is_over.get() {
            sleep(millis(300)).await;
            due += 1;
            let began = host.elapsed();
            let edit = client.call_procedure::<()>("edit", json!({"id": id, "due": due}));
            if edit.await.is_err() {
                client = one_peer(&host);
                continue;
            }
            // The first client has found a host with version 2, and stays there.
            rewrite(&one_peer(&host), id).await;
            let Ok(stored) = client.call_procedure::<Option<u64>>("due", id).await else {
                continue;
            };
            if self.unprotected_at.get() < began {
                assert_eq!(stored, Some(due), "task {id} has lost its field");
                let is_mixed = self.runs(1, began);
                self.mixed_checks
                    .set(self.mixed_checks.get() + u32::from(is_mixed));
            }
        }
        Ok(())
    }

    /// Queues old calls, and one new call after the rollback.
    async fn device(self, host: Host) -> Result {
        let client = client(&host, ADMIN);
        let offline = Offline::open(&client, host.dir()).await?;
        let outbox = offline.outbox();
        let mut last = None;
        while !self.is_over.get() {
            let id = host.random(TASKS);
            last = Some(outbox.push_call("", "edit", json!({"id": id})).await?);
            sleep(millis(400)).await;
        }
        outbox.wait(last.unwrap()).await?;
        outbox.push_call("", "due", 0).await?;
        let blocked = self.fleet.await_problem(ProblemKind::BlockedCall).await;
        assert!(blocked.contains("\"due\""), "{blocked}");
        Ok(())
    }

    async fn operator(self, host: Host) -> Result {
        let client = client(&host, ADMIN);
        fill(&client).await;
        for index in 0..3 {
            self.fleet.deploy(&host, index, 2).await;
            sleep(secs(4 + host.random(3))).await;
        }
        until(async || {
            self.fleet
                .visits(0)
                .await
                .filter(|all| all.len() as u64 == TASKS)
        })
        .await;
        for index in 0..3 {
            if index == 2 {
                // The crashes may have prevented every check so far, and this is the last chance.
                until(async || (self.mixed_checks.get() > 0).then_some(())).await;
            }
            self.fleet.0.borrow_mut()[index].accepts_migrations = true;
            self.fleet.deploy(&host, index, 1).await;
            sleep(secs(4 + host.random(3))).await;
        }
        host.healed().await;
        self.is_over.set(true);
        let visits = until(async || self.fleet.visits(0).await).await;
        assert_eq!(visits, [1; TASKS as usize]);
        Ok(())
    }
}

/// Returns a client that cannot leave a random peer.
fn one_peer(host: &Host) -> Client {
    let url = host.urls("peer", 80).swap_remove(host.random(3) as usize);
    let builder = Client::builder().addresses([url]).token(ADMIN);
    builder.timeout(millis(500)).build().unwrap()
}

/// Writes a task back through a procedure, and through its typed route.
async fn rewrite(client: &Client, id: u64) {
    drop(client.call_procedure::<()>("edit", json!({"id": id})).await);
    let board = client.map::<Value>("tasks").keyed::<u64>();
    if let Ok(Some(task)) = board.get(&id).await {
        drop(board.compare_exchange(&id, Some(&task), Some(&task)).await);
    }
}

fn scenario(sim: &mut Sim) {
    let run = Run {
        fleet: Fleet::start(sim),
        unprotected_at: Rc::default(),
        mixed_checks: Rc::default(),
        is_over: Rc::default(),
    };
    sim.random_faults(&[FaultKind::Crash], secs(45));
    sim.finish_within(secs(300));
    let [observer, writer, device] = [(); 3].map(|()| run.clone());
    sim.client("observer", move |host| observer.clone().observe(host));
    sim.client("writer", move |host| writer.clone().own_task(host));
    sim.client("device", move |host| device.clone().device(host));
    sim.client("operator", move |host| run.clone().operator(host));
}

#[test]
fn a_deployment_and_its_rollback_lose_no_field_and_migrate_once() {
    check(0..quorate_tests::thorough(1, 2), scenario);
}
