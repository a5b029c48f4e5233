//! The tutorial's simulation, of the function `issue` in the parent module.

use std::time::Duration;

use quorate::prelude::*;
use quorate_testkit::{FaultKind, Sim};

pub(crate) fn office(sim: &mut Sim) {
    sim.hosts("clerk", 3, |host| async move {
        let net = Network::builder("office").data_dir(host.dir());
        let net = net.build().await?;
        let group = net.group(GroupKey::named("invoices"));
        let group = group.bootstrap(host.bootstrap()).open().await?;
        loop {
            super::issue(&group).await?;
            let state = group.snapshot(Read::Local).await?;
            let next = state.view(&group.counter("next"))?.get();
            let issued = state.view(&group.counter("issued"))?.get();
            assert_eq!(next, issued, "two invoices have one number");
        }
    });
    sim.random_faults(FaultKind::ALL, Duration::from_secs(20));
    sim.client("timer", |host| async move {
        host.healed().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        Ok(())
    });
}
