//! A bank whose transfers arrive in every way, under random faults and a rolling change of code.
//!
//! Each applied transfer stores a random receipt, which is also its result. A second run would find
//! that receipt and refuse, so a caller sees any transfer that is not deduplicated.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use quorate::{Attempt, prelude::*, procedure::Procedure};
use quorate_client::{ErrorKind, offline::Offline};
use quorate_testkit::{Fault, FaultKind, Host, Result, Sim, check};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::common::{ADMIN, Peer, client, millis, secs, until};

const BALANCES: Named<Map<u64, i64>> = Named::new("balances");
const RECEIPTS: Named<Map<u64, u64>> = Named::new("receipts");
const OLD: Procedure<Transfer, u64> = Procedure::new("transfer");
/// Only the later code has this procedure.
const NEW: Procedure<Transfer, u64> = Procedure::new("transfer-2");
const TWICE: &str = "the transfer ran twice";

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Transfer {
    id: u64,
    from: u64,
    to: u64,
}

#[derive(Default)]
struct Model {
    transfers: Vec<Transfer>,
    /// The receipt that a caller got, or `None` if it was told that nothing was changed.
    told: BTreeMap<u64, Option<u64>>,
    finished: usize,
}

#[derive(Clone)]
struct App {
    host: Host,
    model: Rc<RefCell<Model>>,
}

fn transfer(
    tx: &mut Attempt,
    transfer: Transfer,
    receipt: u64,
) -> std::result::Result<u64, TransactError> {
    if tx
        .write(tx.collection(RECEIPTS).insert(transfer.id, receipt))?
        .is_some()
    {
        return Err(TransactError::abort(TWICE));
    }
    let balances = tx.collection(BALANCES);
    for (account, change) in [(transfer.from, -1), (transfer.to, 1)] {
        let balance = tx.view(&balances)?.get(&account)?.unwrap_or(0) + change;
        if balance < -2 {
            return Err(TransactError::abort("overdrawn"));
        }
        tx.write(balances.insert(account, balance))?;
    }
    Ok(receipt)
}

impl App {
    /// Returns the next transfer, or `None` after the faults. The callers share their moments, so
    /// that they conflict.
    async fn next(&self) -> Option<Transfer> {
        sleep(millis(
            500 - u64::from(self.host.elapsed().subsec_millis()) % 500,
        ))
        .await;
        let transfers = &mut self.model.borrow_mut().transfers;
        let transfer = Transfer {
            id: transfers.len() as u64,
            from: self.host.random(3),
            to: self.host.random(3),
        };
        transfers.push(transfer);
        (!self.host.is_healed()).then_some(transfer)
    }

    fn procedure(&self) -> &'static str {
        let is_new = self.host.elapsed() > secs(4) && self.host.random(2) == 0;
        if is_new { NEW.name() } else { OLD.name() }
    }

    fn tell(&self, id: u64, result: std::result::Result<u64, impl ToString>) {
        let result = result.map_err(|error| assert!(!error.to_string().contains(TWICE)));
        self.model.borrow_mut().told.insert(id, result.ok());
    }

    async fn peer(self) -> Result {
        let peer = Peer::start(&self.host).await?;
        let procedures = peer.group.procedures();
        let has_new_code = self.host.elapsed() > secs(3);
        for procedure in [OLD].into_iter().chain(has_new_code.then_some(NEW)) {
            let host = self.host.clone();
            procedures.add(procedure, move |tx, _, order| {
                transfer(tx, order, host.random(1 << 50))
            });
        }
        let outbox = peer.group.outbox().await?;
        while let Some(order) = self.next().await {
            if self.host.random(4) == 0 {
                drop(outbox.push_call(order.id.to_string(), OLD, order).await);
                continue;
            }
            match procedures.call(OLD, order).await {
                Err(error) if !error.is_surely_not_applied() => {}
                result => self.tell(order.id, result.map(|done| done.outcome)),
            }
        }
        for write in outbox.writes() {
            outbox.wait(write.id).await?;
            self.tell(write.label.parse()?, outbox.call_result(write.id, OLD));
        }
        self.model.borrow_mut().finished += 1;
        peer.serve().await
    }

    async fn caller(self) -> Result {
        let client = client(&self.host, ADMIN);
        while let Some(order) = self.next().await {
            if self.host.random(8) == 0 {
                // The request arrives, and its reply waits for longer than an attempt.
                let peer = format!("peer-{}", self.host.random(3));
                let length = secs(5).min(secs(12).saturating_sub(self.host.elapsed()));
                self.host
                    .inject(Fault::cut(&peer, self.host.name()), length);
            }
            match client.call_procedure(self.procedure(), order).await {
                Err(error) if error.kind() == ErrorKind::OutcomeUnknown => {
                    assert_ne!(error.code(), Some("refused"), "{error}");
                }
                result => self.tell(order.id, result),
            }
        }
        self.model.borrow_mut().finished += 1;
        Ok(())
    }

    async fn device(self) -> Result {
        let offline = Offline::open(&client(&self.host, ADMIN), self.host.dir()).await?;
        let outbox = offline.outbox();
        while let Some(order) = self.next().await {
            drop(
                outbox
                    .push_call(&order.id.to_string(), self.procedure(), order)
                    .await,
            );
        }
        for write in outbox.writes() {
            let state = outbox.wait(write.id).await?.state;
            let receipt = outbox
                .results(write.id)
                .and_then(|results| results[0].as_u64());
            self.tell(write.label.parse()?, receipt.ok_or(format!("{state:?}")));
        }
        self.model.borrow_mut().finished += 1;
        Ok(())
    }

    /// Joins without any procedure, and compares the state with what the callers were told.
    async fn auditor(self) -> Result {
        until(async || (self.model.borrow().finished == 5).then_some(())).await;
        let peer = Peer::with(&self.host, quorate::GroupBuilder::reader).await?;
        let state = until(async || peer.group.snapshot(Read::Linearizable).await.ok()).await;
        let receipts = state.view(&peer.group.collection(RECEIPTS))?;
        let model = self.model.borrow();
        let mut expected = [0; 3];
        for order in &model.transfers {
            let receipt = receipts.get(&order.id)?;
            assert_eq!(
                receipt,
                *model.told.get(&order.id).unwrap_or(&receipt),
                "{}",
                order.id
            );
            expected[order.from as usize] -= i64::from(receipt.is_some());
            expected[order.to as usize] += i64::from(receipt.is_some());
        }
        let balances = state.view(&peer.group.collection(BALANCES))?;
        assert_eq!(
            [0, 1, 2].map(|account| balances.get(&account).unwrap().unwrap_or(0)),
            expected
        );
        assert!(expected.iter().all(|balance| *balance >= -2));
        Ok(())
    }
}

fn bank(sim: &mut Sim) {
    let model = Rc::<RefCell<Model>>::default();
    let app = move |host| App {
        host,
        model: Rc::clone(&model),
    };
    let [peer, caller, device, auditor] = [(); 4].map(|()| app.clone());
    sim.hosts("peer", 3, move |host| peer(host).peer());
    sim.client("caller", move |host| caller(host).caller());
    sim.host("device", move |host| device(host).device());
    sim.client("auditor", move |host| auditor(host).auditor());
    for index in 0..3 {
        // The calls of that moment are in flight.
        let start = secs(3 + 3 * index) + millis(sim.seed() % 10);
        sim.script(
            start..start + secs(1),
            Fault::crash(&format!("peer-{index}")),
        );
    }
    let kinds = [
        FaultKind::Crash,
        FaultKind::Cut,
        FaultKind::Partition,
        FaultKind::Delay,
    ];
    sim.random_faults(&kinds, secs(12));
}

#[test]
fn each_transfer_applies_once_and_keeps_its_first_result() {
    let seeds = quorate_tests::thorough(2, 8);
    check(0..quorate_tests::rounds(seeds, 1_000), bank);
}
