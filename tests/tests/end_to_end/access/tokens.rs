//! Stored tokens, and the conditions of a group's first change.

use std::time::Duration;

use futures::future::join_all;
use quorate::{
    Bootstrap, GroupKey,
    access::{Access, AccessError, Grant, NewToken, Refusal, TokenError},
    limits::TOKEN_CONTACT,
    testing::Cluster,
};
use tokio::time::{Instant, advance};

use super::{Member, SECRET, Site, until};
use crate::common::{soon, wait_restored};

async fn create(access: &Access, name: &str) -> NewToken {
    let created = access.create_token(name, vec![Grant::Admin], None);
    soon(created).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_peer_creates_accepts_and_revokes_tokens() {
    let site = Site::quic();
    let members = site.group(["a", "b", "c"]).await;
    let [a, b, _] = members.each_ref().map(|it| &it.access);
    assert!(a.is_known() && !a.requires_tokens());
    let first = create(a, "first").await;
    assert!(first.is_first && a.requires_tokens());
    assert_eq!(a.authenticate(&first.text).as_ref(), Ok(&first.token));
    assert!(!format!("{first:?}").contains(&first.text));

    let racing = members.iter().zip(["x", "y", "z"]);
    let others = join_all(racing.map(|(it, name)| create(&it.access, name))).await;
    let again = soon(b.create_token("x", vec![Grant::Admin], None)).await;
    assert_eq!(
        again.unwrap_err(),
        AccessError::Refused(Refusal::TokenExists)
    );
    let expired = b.create_token("old", vec![Grant::Admin], Some(Duration::ZERO));
    let expired = soon(expired).await.unwrap();
    assert_eq!(b.authenticate(&expired.text), Err(TokenError::Expired));
    soon(b.revoke_token("first")).await.unwrap();
    let unknown = Err(AccessError::Refused(Refusal::NoSuchToken));
    assert_eq!(soon(a.revoke_token("first")).await, unknown);

    for Member { access, .. } in &members {
        soon(access.sync()).await.unwrap();
        assert_eq!(access.authenticate(&first.text), Err(TokenError::Unknown));
        for other in &others {
            assert!(!other.is_first);
            assert_eq!(access.authenticate(&other.text).as_ref(), Ok(&other.token));
        }
        let names = Vec::from_iter(access.tokens().into_iter().map(|it| it.name));
        assert_eq!(names, ["old", "x", "y", "z"]);
    }
    members[2].deposit().await;
    assert_eq!(members[0].total().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_survive_a_snapshot_and_a_restart() {
    let site = Site::in_process();
    let [a] = site.group(["a"]).await;
    let (kept, gone) = (
        create(&a.access, "kept").await,
        create(&a.access, "gone").await,
    );
    soon(a.access.revoke_token("gone")).await.unwrap();
    let edited = a.group.status().last.index;
    // The log is kept from the older of two checkpoints on.
    for _ in 0..3 {
        join_all((0..100).map(|_| a.deposit())).await;
        soon(a.group.checkpoint()).await.unwrap();
    }
    let compacted = a.group.when().holds(move |it| it.base.index > edited);
    soon(compacted).await.unwrap();
    let check = async |access: &Access| {
        soon(access.sync()).await.unwrap();
        assert_eq!(access.authenticate(&kept.text).as_ref(), Ok(&kept.token));
        assert_eq!(access.authenticate(&gone.text), Err(TokenError::Unknown));
    };

    let net = site.network("b").await;
    let mut events = net.events().await.unwrap();
    let b = Member::open(net, Bootstrap::Join).await;
    wait_restored(&mut events).await;
    drop(events);
    check(&b.access).await;
    b.stop().await;
    a.stop().await;

    // Alone, the peer knows that tokens are needed, but not which ones are still valid.
    let b = site.start("b").await;
    assert!(b.access.requires_tokens() && !b.access.is_known());
    let refused = b.access.authenticate(&kept.text);
    assert_eq!(refused, Err(TokenError::OutOfContact));
    let a = site.start("a").await;
    check(&a.access).await;
    check(&b.access).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_or_follower_that_is_cut_off_refuses_tokens_until_it_is_back() {
    let mut cluster = soon(Cluster::memory(3)).await.unwrap();
    for offset in [0, 1] {
        let leader = soon(cluster.leader()).await.unwrap().0;
        let [cut, one, other] = [0, 1, 2].map(|it| (leader + offset + it) % 3);
        let [access, rest] = [cut, one].map(|it| cluster.peer(it).group.access());
        let token = create(&cluster.peer(leader).group.access(), "laptop").await;
        soon(access.sync()).await.unwrap();
        let began = Instant::now();
        cluster.partition(&[&[cut], &[one, other]]);
        soon(cluster.leader_among(&[one, other])).await.unwrap();
        soon(rest.revoke_token("laptop")).await.unwrap();

        let stepped_down = cluster.peer(cut).group.when().holds(|it| !it.is_leader());
        soon(stepped_down).await.unwrap();
        let since_cut = began.elapsed();
        advance(TOKEN_CONTACT - since_cut - Duration::from_secs(1)).await;
        assert_eq!(access.authenticate(&token.text), Ok(token.token));
        advance(since_cut + Duration::from_secs(1)).await;
        let refused = access.authenticate(&token.text);
        assert_eq!(refused, Err(TokenError::OutOfContact));
        // The jump of the clock is a pause for the other peers, so they need new contact too.
        let verdict = |it: &Access| Some(it.authenticate(&token.text)).filter(|it| *it != refused);
        assert_eq!(until(&rest, verdict).await, Err(TokenError::Unknown));

        cluster.heal();
        assert_eq!(until(&access, verdict).await, Err(TokenError::Unknown));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_member_or_an_upgrade_hold_refuses_the_first_change() {
    let site = Site::in_process();
    let [a, _b, c] = site.group(["a", "b", "c"]).await;
    let peers = vec![c.peer()];
    c.stop().await;
    a.links(1).await;
    let unreachable = AccessError::Unreachable {
        peers: peers.clone(),
    };
    assert_eq!(soon(a.access.close()).await, Err(unreachable));

    let net = site.network("c").await;
    let held = net.group(GroupKey::secret("bank", SECRET));
    let held = held.machine(crate::common::bank::Bank).hold_upgrade(1);
    soon(held.open()).await.unwrap();
    let knows = a.group.when().holds(|it| !it.upgrade_holds.is_empty());
    soon(knows).await.unwrap();
    let held = AccessError::Held { peers };
    assert_eq!(soon(a.access.close()).await.unwrap_err(), held);
    let created = a.access.create_token("ci", vec![Grant::Admin], None);
    assert_eq!(soon(created).await.unwrap_err(), held);

    // The held release must still be able to use the directory.
    a.stop().await;
    assert!(!site.dir("a").join("access").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_another_machine_a_monitor_token_needs_every_member_connected() {
    let site = Site::in_process();
    let [a, _b, c] = site.group(["a", "b", "c"]).await;
    let monitor = |name| soon(a.access.create_token(name, vec![Grant::Monitor], None));
    a.links(2).await;
    monitor("first").await.unwrap();
    let gone = c.peer();
    c.stop().await;
    a.links(1).await;
    match monitor("second").await {
        Err(AccessError::UnsupportedGrant { peers, .. }) => assert_eq!(peers, [gone]),
        other => panic!("{other:?}"),
    }
    create(&a.access, "other").await;
}
