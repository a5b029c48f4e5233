//! Rotation of the members' secret, and members that have missed one.

use std::{
    pin::pin,
    sync::Arc,
    task::{Context, Wake, Waker},
};

use quorate::{Event, GroupKey, testing::Cluster};
use tokio::sync::Notify;

use super::{SECRET, Site, stored, until};
use crate::common::{PATIENCE, soon};

struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Drops `future` after `polls` polls. Returns its output if it has completed by then.
async fn interrupt<F: Future>(future: F, polls: usize) -> Option<F::Output> {
    let (mut future, woken) = (pin!(future), Arc::new(Woken(Notify::new())));
    let waker = Waker::from(Arc::clone(&woken));
    for _ in 0..polls {
        let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
        if let std::task::Poll::Ready(output) = poll {
            return Some(output);
        }
        soon(woken.0.notified()).await;
    }
    None
}

// On one thread, the driver cannot answer during a poll, so each poll makes one step.
#[tokio::test]
#[ignore = "slow"]
async fn another_member_completes_a_rotation_that_was_dropped_at_any_step() {
    let site = Site::in_process();
    let [a, b, c] = site.closed_group(["a", "b", "c"]).await;
    let mut events = a.net.events().await.unwrap();
    let mut was_half_done = false;
    for polls in 1.. {
        let old = *stored(&site, "c").policy.secrets.last().unwrap();
        let outcome = interrupt(a.access.rotate_secret(), polls).await;
        a.deposit().await;
        was_half_done |= a.access.status().rotating;
        assert!(!soon(b.access.rotate_secret()).await.unwrap().rotating);
        b.confirmed().await;
        let kept = stored(&site, "c");
        assert!(kept.progress().has_secret && kept.policy.accepted == 1);
        assert_ne!(kept.policy.secrets.last(), Some(&old));
        assert_eq!(c.total().await, polls as u64);
        if let Some(outcome) = outcome {
            assert!(!outcome.unwrap().rotating);
            break;
        }
    }
    assert!(was_half_done);
    while let Some(event) = futures::FutureExt::now_or_never(futures::StreamExt::next(&mut events))
    {
        assert!(!matches!(event, Some(Ok(Event::PeerDown { .. })) | None));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_member_returns_to_a_leader_that_it_has_never_listed() {
    let site = Site::quic();
    let [a, b, c] = site.closed_group(["a", "b", "c"]).await;
    let absent = c.peer();
    c.stop().await;
    soon(a.access.sync()).await.unwrap();
    soon(a.group.remove_member(absent)).await.unwrap();
    soon(a.access.revoke_member(b.peer())).await.unwrap();
    soon(a.access.rotate_secret()).await.unwrap();
    b.stop().await;
    let (d, e) = (site.invited("d", &a).await, site.invited("e", &a).await);
    for member in [&d, &e] {
        soon(member.group.when().voter()).await.unwrap();
    }
    soon(d.access.revoke_member(a.peer())).await.unwrap();
    a.stop().await;
    d.deposit().await;
    let listed = stored(&site, "c").policy.listed;
    assert!(!listed.contains_key(&d.peer()) && !listed.contains_key(&e.peer()));

    let c = site.start("c").await;
    assert_eq!(c.total().await, 1);
    let is_back = d
        .group
        .when()
        .holds(move |it| it.configuration.life_of(absent).is_some());
    soon(is_back).await.unwrap();
    d.confirmed().await;
    let [returned, other] = ["c", "d"].map(|it| stored(&site, it));
    assert_eq!(returned.policy, other.policy);
    assert!(returned.progress().has_secret);
}

#[tokio::test(start_paused = true)]
async fn the_leader_learns_through_a_voter_that_a_learner_has_the_new_secret() {
    let key = GroupKey::secret("tunnel", SECRET);
    let cluster = Cluster::builder(3).memory().key(key).timeout(PATIENCE);
    let mut cluster = soon(cluster.start()).await.unwrap();
    // A fourth peer stays a learner.
    let learner = soon(cluster.add()).await.unwrap();
    soon(cluster.caught_up(learner)).await.unwrap();
    let (leader, _) = soon(cluster.leader()).await.unwrap();
    let access = cluster.peer(leader).group.access();
    assert!(soon(access.close()).await.unwrap().closed);

    cluster.partition(&[&[leader], &[learner]]);
    assert!(!soon(access.rotate_secret()).await.unwrap().rotating);
    let id = cluster.peer(learner).net.peer();
    until(&access, |access| {
        let mut peers = access.status().peers.into_iter();
        peers.find(|it| it.peer == id && it.up_to_date == Some(true))
    })
    .await;
}
