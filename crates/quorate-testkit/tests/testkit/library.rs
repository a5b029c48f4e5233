//! The loss of leases and locks, several groups, and an outbox at a failover.

use std::{future::pending, sync::Mutex};

use quorate::{GroupBuilder, prelude::*};
use quorate_testkit::{Fault, Sim, check, run};
use tokio::{sync::oneshot, time::timeout};

use crate::common::{Peer, millis, secs};

fn peers(sim: &mut Sim) {
    sim.hosts("peer", 3, |host| async move {
        Peer::start(&host).await?.serve().await
    });
}

#[test]
fn a_holder_learns_of_a_cut_and_of_a_revocation_within_the_ttl() {
    check(0..2, |sim| {
        peers(sim);
        sim.client("holder", |host| async move {
            let peer = Peer::with(&host, GroupBuilder::reader).await?;
            peer.group.when().caught_up().await?;
            let revoked = peer.group.lease(secs(3)).await?;
            let kept = peer.group.lease(secs(3)).await?;
            peer.group.leases().revoke(revoked.id()).await?;
            timeout(secs(3), revoked.lost()).await?;
            assert!(timeout(secs(5), kept.lost()).await.is_err());
            host.inject(Fault::partition(&["holder"]), secs(20));
            Ok(timeout(secs(3), kept.lost()).await?)
        });
    });
}

#[test]
fn a_task_ends_with_its_lock_or_leadership_and_starts_again() {
    check(0..2, |sim| {
        peers(sim);
        let is_election = sim.seed() == 1;
        sim.client("holder", move |host| async move {
            let peer = Peer::with(&host, GroupBuilder::reader).await?;
            let lock = peer.group.lock("work").with_ttl(secs(2));
            let election = peer.group.election("work").with_ttl(secs(2));
            let (running, ended) = oneshot::channel::<()>();
            let (first, first_token) = oneshot::channel();
            let first_run = Mutex::new(Some((first, running)));
            let second_token = tokio::spawn(async move {
                let task = async |token: FencingToken| {
                    let first_run = first_run.lock().unwrap().take();
                    if let Some((first, _running)) = first_run {
                        first.send(token).unwrap();
                        pending::<()>().await;
                    }
                    token
                };
                if is_election {
                    election
                        .while_leader(7, async |leader| task(leader.token()).await)
                        .await
                } else {
                    lock.while_held(async |guard| task(guard.token()).await)
                        .await
                }
            });
            let first_token = first_token.await?;
            host.inject(Fault::partition(&["holder"]), secs(10));
            assert!(timeout(secs(2), ended).await?.is_err());
            assert!(second_token.await?? > first_token);
            Ok(())
        });
    });
}

/// Stores its own setting, which makes peers differ unless they have the same one.
struct Setting(usize);

impl StateMachine for Setting {
    type Command = ();
    type Outcome = ();
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "setting"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, (): ()) {
        Table::<u8, usize>::new(1)
            .try_insert(cx, &1, &self.0)
            .unwrap();
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

#[test]
fn a_second_group_has_its_own_label_and_its_states_are_compared() {
    let report = run(0, |sim| {
        sim.hosts("peer", 3, |host| async move {
            let peer = Peer::start(&host).await?;
            let second = peer
                .net
                .group(GroupKey::named("test"))
                .machine(Setting(host.index()));
            let second = second.bootstrap(host.bootstrap()).ready().await?;
            assert_eq!(second.label(), "test");
            for label in ["test", "test/setting"] {
                let series = format!("quorate_group_term{{group=\"{label}\"}}");
                assert!(peer.net.metrics().openmetrics().contains(&series));
            }
            second.execute(()).await?;
            peer.serve().await
        });
        sim.client("user", |_| pending());
    });
    let failure = report.failure().unwrap();
    assert!(
        failure.starts_with("states that differ, on peer-"),
        "{failure}"
    );
    assert!(failure.contains("\"test/setting\""), "{failure}");
}

#[test]
fn the_roles_are_those_of_the_shown_group() {
    check(0..2, |sim| {
        let shown = sim.seed() as usize;
        sim.show_group(shown);
        sim.client("alone", move |host| async move {
            let peer = Peer::with(&host, |group| group.bootstrap(Bootstrap::Alone)).await?;
            peer.group.when().caught_up().await?;
            assert_eq!(host.leader().is_some(), shown == 0);
            let second = peer.net.group(GroupKey::named("second"));
            let second = second.bootstrap(Bootstrap::Alone).open().await?;
            second.when().caught_up().await?;
            assert_eq!(host.leader().as_deref(), Some("alone"));
            Ok(())
        });
    });
}

#[test]
fn a_queued_write_goes_to_the_next_leader_without_a_timeout() {
    check(0..2, |sim| {
        peers(sim);
        sim.client("device", |host| async move {
            let peer = Peer::with(&host, GroupBuilder::reader).await?;
            peer.group
                .when()
                .holds(|status| status.tolerated_failures == Some(1))
                .await?;
            let outbox = peer.group.outbox().await?;
            let counter = peer.group.counter("writes");
            outbox
                .wait(outbox.push("first", counter.add(1)).await?)
                .await?;
            let old = peer.group.status().term;
            host.inject(Fault::partition(&[&host.leader().unwrap()]), secs(30));
            tokio::time::sleep(millis(10)).await;
            let id = outbox.push("second", counter.add(1)).await?;
            let when = peer.group.when();
            when.holds(|status| status.term > old && status.leader.is_some())
                .await?;
            timeout(secs(1), outbox.wait(id)).await??;
            assert_eq!(counter.get(Read::Linearizable).await?, 2);
            Ok(())
        });
    });
}
