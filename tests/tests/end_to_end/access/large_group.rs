//! Access control among members that have no link to each other.

use super::{Site, until};
use crate::common::soon;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn an_idle_learner_closes_the_group_and_its_revocation_reaches_the_other_learners() {
    let site = Site::in_process();
    let _voters = site.group(["a", "b", "c", "d", "e"]).await;
    let mut learners = Vec::new();
    for name in ["f", "g", "h"] {
        learners.push(site.start(name).await);
    }
    for learner in &learners {
        let is_idle = learner.group.when().holds(|it| it.idle_members.len() == 5);
        soon(is_idle).await.unwrap();
    }
    let (operator, revoked) = (&learners[0], learners[2].peer());
    assert!(soon(operator.access.close()).await.unwrap().closed);
    operator.confirmed().await;
    soon(operator.access.revoke_member(revoked)).await.unwrap();
    let knows = |access: &quorate::access::Access| {
        let mut peers = access.status().peers.into_iter();
        peers.find(|it| it.peer == revoked && it.revoked)
    };
    until(&learners[1].access, knows).await;
    operator.confirmed().await;
    learners[2].links(0).await;
}
