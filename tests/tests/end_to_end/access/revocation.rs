//! Revocation, in the group and in the mesh.

use quorate::{
    Bootstrap, GroupKey, Network, PeerId, Read,
    access::{AccessError, Refusal},
    mesh::Mesh,
};

use super::{Member, SECRET, Site, stored};
use crate::common::soon;

async fn join_mesh(net: &Network) -> Mesh {
    soon(net.mesh(SECRET).join()).await.unwrap()
}

/// Starts a peer without a group, which has the list and the secrets of the member `name`.
async fn visitor(site: &Site, name: &str) -> (Network, Mesh) {
    let net = site.builder().mesh_only().build().await.unwrap();
    let mesh = net.mesh(SECRET).access_of(site.dir(name));
    let mesh = soon(mesh.join()).await.unwrap();
    (net, mesh)
}

/// Waits until the catalog lists exactly `peers`.
async fn lists(mesh: &Mesh, peers: &[PeerId]) {
    let listed = mesh.catalog().wait_for(|it| {
        let has_all = peers.iter().all(|peer| it.get(*peer).is_some());
        (has_all && it.len() == peers.len()).then_some(())
    });
    soon(listed).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_revoked_leader_gets_nothing_more_under_any_key_also_after_a_restart() {
    let site = Site::quic();
    let [a, b, c] = site.closed_group(["a", "b", "c"]).await;
    soon(c.group.transfer_leader(Some(c.peer()))).await.unwrap();
    let (code, old) = (c.invite(false).await, stored(&site, "c").secrets);
    let status = soon(a.access.revoke_member(c.peer())).await.unwrap();
    let revoked = status.peers.iter().filter(|it| it.revoked);
    assert!(revoked.map(|it| it.peer).eq([c.peer()]));
    assert_eq!(status.invitations, [], "{code:?}");
    a.confirmed().await;
    c.refused().await;
    c.links(0).await;
    let applied = c.group.status().commit;
    b.deposit().await;
    assert_eq!(a.total().await, 1);
    assert_eq!(a.group.status().configuration.members().len(), 2);
    assert_eq!(c.group.status().commit, applied);
    assert_eq!(
        soon(b.access.revoke_member(c.peer()))
            .await
            .unwrap()
            .peers
            .len(),
        3
    );
    for member in [c, b, a] {
        member.stop().await;
    }
    assert_eq!(stored(&site, "c").secrets, old);

    // A member without a leader has only its stored list.
    let _a = site.start("a").await;
    let c = site.start("c").await;
    c.refused().await;
    c.stop().await;
    soon(site.network("new").await.close()).await;
    let [from, to] = ["c", "new"].map(|it| site.dir(it).join("access"));
    std::fs::copy(from, to).unwrap();
    let new = site.start("new").await;
    new.refused().await;
    assert_eq!(new.group.status().genesis, None);
    new.stop().await;
    assert_eq!(stored(&site, "new").secrets, old);
}

async fn revocation_cuts_the_mesh(site: Site) {
    let [a, c] = site.closed_group(["a", "c"]).await;
    let (kept, cut) = (join_mesh(&a.net).await, join_mesh(&c.net).await);
    let (near, far) = (visitor(&site, "a").await, visitor(&site, "c").await);
    let all = [a.peer(), near.0.peer(), c.peer(), far.0.peer()];
    for mesh in [&kept, &cut, &near.1, &far.1] {
        lists(mesh, &all).await;
    }
    soon(a.access.revoke_member(c.peer())).await.unwrap();
    lists(&kept, &all[..2]).await;
    lists(&near.1, &all[..2]).await;
    let is_gone = |it: &quorate::mesh::CatalogSnapshot| it.get(all[0]).is_none().then_some(());
    soon(cut.catalog().wait_for(is_gone)).await.unwrap();
    soon(far.1.catalog().wait_for(is_gone)).await.unwrap();

    // The admitted visitor starts last, so the refused peers have had their turn.
    soon(near.0.close()).await;
    drop(kept);
    a.stop().await;
    let a = site.start("a").await;
    let kept = join_mesh(&a.net).await;
    let unlisted = site.builder().mesh_only().build().await.unwrap();
    let unlisted = (join_mesh(&unlisted).await, unlisted);
    let near = visitor(&site, "a").await;
    lists(&kept, &[a.peer(), near.0.peer()]).await;
    for mesh in [&cut, &far.1, &unlisted.0] {
        assert!(mesh.catalog().get(near.0.peer()).is_none());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn revocation_cuts_the_mesh_over_quic() {
    revocation_cuts_the_mesh(Site::quic()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn revocation_cuts_the_mesh_in_process() {
    revocation_cuts_the_mesh(Site::in_process()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_group_with_the_revoked_peer_keeps_working() {
    let site = Site::quic();
    let [a, c] = site.closed_group(["a", "c"]).await;
    let open = async |member: &Member| {
        let group = member.net.group(GroupKey::secret("other", SECRET));
        let group = soon(group.bootstrap(Bootstrap::Expect(2)).open()).await;
        group.unwrap().map::<u64, u64>("n")
    };
    let (here, there) = (open(&a).await, open(&c).await);
    soon(there.insert(1, 1)).await.unwrap();
    soon(a.access.revoke_member(c.peer())).await.unwrap();
    let deposited = soon(a.group.execute(super::deposit_to("alice", 1))).await;
    assert_eq!(soon(there.len(Read::Linearizable)).await, Ok(1));
    soon(here.insert(2, 2)).await.unwrap();
    assert_eq!(soon(there.len(Read::Linearizable)).await, Ok(2));
    assert!(c.group.status().applied < deposited.unwrap().cursor);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revocation_needs_closed_admission_another_peer_and_a_quorum_afterwards() {
    let site = Site::in_process();
    let [a, b, c] = site.group(["a", "b", "c"]).await;
    let open = Err(AccessError::Refused(Refusal::AdmissionOpen));
    assert_eq!(soon(a.access.revoke_member(b.peer())).await, open);
    assert_eq!(soon(a.access.rotate_secret()).await, open);
    soon(a.access.close()).await.unwrap();
    let own = soon(a.access.revoke_member(a.peer())).await;
    assert_eq!(own, Err(AccessError::Refused(Refusal::OwnKey)));
    c.stop().await;
    a.links(1).await;
    b.links(1).await;
    let error = soon(a.access.revoke_member(b.peer())).await.unwrap_err();
    assert!(matches!(error, AccessError::Member(_)), "{error}");
    b.deposit().await;
    assert!(b.access.status().peers.iter().all(|it| !it.revoked));
}
