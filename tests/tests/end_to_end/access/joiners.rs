//! Closed admission, invitations and the admission callback.

use std::time::Duration;

use futures::future::join_all;
use quorate::{
    Bootstrap, Network, PeerId,
    access::{Invitation, RedeemError, Refusal},
    limits::CREDENTIAL,
};

use super::{Member, SECRET, Site};
use crate::common::soon;

async fn redeem(net: &Network, invitation: &Invitation) -> Result<[u8; 32], RedeemError> {
    soon(net.redeem(invitation)).await.map(|it| it.secret)
}

fn refused(refusal: Refusal) -> Result<[u8; 32], RedeemError> {
    Err(RedeemError::Refused(refusal.to_string()))
}

async fn only_an_invited_peer_joins(site: Site) {
    let [a, b, _c] = site.closed_group(["a", "b", "c"]).await;
    a.deposit().await;
    let uninvited = site.start("d").await;
    uninvited.refused().await;
    assert_eq!(uninvited.group.status().genesis, None);
    uninvited.stop().await;

    let (net, invitation) = (site.network("d").await, b.invite(false).await);
    assert_eq!(redeem(&net, &invitation).await, Ok(SECRET));
    assert_eq!(redeem(&net, &invitation).await, Ok(SECRET));
    let late = site.builder().build().await.unwrap();
    let used = refused(Refusal::InvitationUsed);
    assert_eq!(redeem(&late, &invitation).await, used);

    // An admitted peer joins, although it is told to bootstrap.
    let d = Member::open(net, Bootstrap::Alone).await;
    assert_eq!(d.total().await, 1);
    soon(d.group.when().members(4)).await.unwrap();
    let status = d.confirmed().await;
    let listed = status.peers.iter().find(|it| it.peer == d.peer()).unwrap();
    assert_eq!(listed.admitted_by, Some(b.peer()));
    assert_eq!(status.invitations[0].used_by, Some(d.peer()));
    d.stop().await;
    assert_eq!(site.start("d").await.total().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_an_invited_peer_joins_over_quic() {
    only_an_invited_peer_joins(Site::quic()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_invited_peer_joins_in_process() {
    only_an_invited_peer_joins(Site::in_process()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invitation_admits_one_of_two_racing_peers_and_none_once_revoked_or_expired() {
    let site = Site::in_process();
    let [a, b] = site.closed_group(["a", "b"]).await;
    let start = async || site.builder().build().await.unwrap();
    let nets = [start().await, start().await];
    let one = a.invite(false).await;
    let mut other = one.clone();
    other.peer = b.peer();
    let results = join_all([redeem(&nets[0], &one), redeem(&nets[1], &other)]).await;
    assert!(results.contains(&Ok(SECRET)), "{results:?}");
    assert!(results.contains(&refused(Refusal::InvitationUsed)));

    let (reusable, info) = soon(a.access.invite(&a.net, super::HOUR, true))
        .await
        .unwrap();
    for _ in 0..2 {
        assert_eq!(redeem(&start().await, &reusable).await, Ok(SECRET));
    }
    soon(b.access.revoke_invitation(&info.id)).await.unwrap();
    let late = start().await;
    let unknown = refused(Refusal::NoSuchInvitation);
    assert_eq!(redeem(&late, &reusable).await, unknown);
    let expired = soon(a.access.invite(&a.net, Duration::ZERO, false)).await;
    let result = redeem(&late, &expired.unwrap().0).await;
    assert_eq!(result, refused(Refusal::InvitationExpired));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_callback_sees_the_joiners_key_and_credential_and_cannot_admit_a_revoked_key() {
    let site = Site::quic();
    let [a] = site.closed_group(["a"]).await;
    a.access.admit(SECRET, |peer, credential| async move {
        assert!(!credential.is_empty(), "this panic is part of the test");
        credential.starts_with(&peer.0)
    });
    let invitation = |peer: PeerId, length| {
        let mut credential = peer.0.to_vec();
        credential.resize(length, 0);
        Invitation::new("access", "bank", a.peer(), a.net.addresses(), credential)
    };
    let net = site.builder().build().await.unwrap();
    let longest = CREDENTIAL - "bank".len();
    let too_long = redeem(&net, &invitation(net.peer(), longest + 1)).await;
    assert_eq!(too_long, Err(RedeemError::TooLarge));
    let borrowed = redeem(&net, &invitation(a.peer(), longest)).await;
    assert_eq!(borrowed, refused(Refusal::NoSuchInvitation));
    let panicked = redeem(&net, &invitation(net.peer(), 0)).await;
    assert_eq!(panicked, borrowed);
    assert_eq!(a.access.status().peers.len(), 1);

    let own = invitation(net.peer(), longest);
    assert_eq!(redeem(&net, &own).await, Ok(SECRET));
    assert_eq!(a.access.status().peers.len(), 2);
    soon(a.access.revoke_member(net.peer())).await.unwrap();
    assert_eq!(redeem(&net, &own).await, refused(Refusal::Revoked));
}

#[tokio::test(start_paused = true)]
async fn an_absent_inviter_another_network_and_a_closed_network_are_told_apart() {
    let net = Site::in_process().builder();
    let net = net.timeout(Duration::from_secs(5)).build().await.unwrap();
    let of = |network| Invitation::new(network, "bank", PeerId([1; 32]), Vec::new(), "code");
    let absent = redeem(&net, &of("access")).await;
    assert_eq!(absent, Err(RedeemError::Unreachable));
    let invitation = "other".to_owned();
    let other = redeem(&net, &of("other")).await;
    assert_eq!(other, Err(RedeemError::OtherNetwork { invitation }));
    net.close().await;
    assert_eq!(redeem(&net, &of("access")).await, Err(RedeemError::Closed));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_file_stops_the_start_and_another_members_copy_repairs_it() {
    let site = Site::in_process();
    let [a, b] = site.closed_group(["a", "b"]).await;
    b.stop().await;
    let path = site.dir("b").join("access");
    let bytes = std::fs::read(&path).unwrap();
    let mode = std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap());
    assert_eq!(mode & 0o077, 0);
    std::fs::write(&path, &bytes[..bytes.len() - 1]).unwrap();
    let error = soon(site.builder().data_dir(site.dir("b")).build()).await;
    let message = quorate::with_causes(error.unwrap_err());
    assert!(message.contains(path.to_str().unwrap()), "{message}");
    assert!(message.contains("a copy from another member"), "{message}");

    std::fs::copy(site.dir("a").join("access"), path).unwrap();
    let b = site.start("b").await;
    soon(b.access.sync()).await.unwrap();
    b.deposit().await;
    assert_eq!(a.total().await, 1);
}
