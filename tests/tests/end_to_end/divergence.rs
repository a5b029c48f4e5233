//! A machine that is not deterministic is found out when a late peer comes.

use std::path::Path;

use crate::common::{PATIENCE, meeting_place, small_reserve, soon};
use quorate::{
    ApplyContext, Bootstrap, DivergenceState, Group, GroupKey, GroupProfile, GroupStatus, Network,
    Read, StateMachine, Table, View,
};

const SUM: Table<u64, u64> = Table::new(1);
const WRITES: u64 = 200;

/// Counts from a number that should be the same everywhere.
struct Biased(u64);

impl StateMachine for Biased {
    type Command = ();
    type Outcome = ();
    type Query = ();
    type Answer = Option<u64>;

    fn name(&self) -> &str {
        "test.biased"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, (): ()) {
        let sum = SUM.try_get(cx.view(), &0).unwrap().unwrap_or(self.0) + 1;
        SUM.try_insert(cx, &0, &sum).unwrap();
    }

    fn query(&self, view: View<'_>, (): ()) -> Option<u64> {
        SUM.try_get(view, &0).unwrap()
    }
}

async fn open(directory: &Path, form: Bootstrap, bias: u64) -> (Network, Group<Biased>) {
    let net = Network::builder("test").rendezvous(directory);
    let net = net.build().await.unwrap();
    let group = net.group(GroupKey::named("sum")).machine(Biased(bias));
    let group = group.bootstrap(form).profile(GroupProfile {
        voters: 3,
        ..small_reserve()
    });
    let group = group.open().await.unwrap();
    (net, group)
}

/// Three voters that have each applied all of a log that is gone, and a late peer.
async fn group(directory: &Path, biases: [u64; 3]) -> Vec<(Network, Group<Biased>)> {
    let mut peers = Vec::new();
    for bias in biases {
        peers.push(open(directory, Bootstrap::Expect(3), bias).await);
    }
    for _ in 0..WRITES {
        let done = soon(peers[0].1.execute(())).await.unwrap();
        for (_, group) in &peers {
            soon(group.when().applied(done.cursor)).await.unwrap();
        }
    }
    peers.push(open(directory, Bootstrap::Join, 0).await);
    peers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_differs_from_two_others_is_named_by_all_and_gets_their_state() {
    let directory = meeting_place();
    let peers = group(directory.path(), [1_000, 0, 0]).await;
    let odd = peers[0].0.peer();
    for (_, group) in &peers[..3] {
        let names =
            move |status: &GroupStatus| status.diverged.is_some_and(|(peer, _)| peer == odd);
        soon(group.when().holds(names)).await.unwrap();
        // Where the state is the wrong one, this waits for the right one.
        let sum = soon(group.query((), Read::Linearizable).timeout(PATIENCE)).await;
        assert_eq!(sum, Ok(Some(WRITES)));
    }
    let late = peers[3].1.query((), Read::Linearizable).timeout(PATIENCE);
    assert_eq!(soon(late).await, Ok(Some(WRITES)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_that_all_differ_say_so_and_wait_until_two_have_left() {
    let directory = meeting_place();
    let peers = group(directory.path(), [0, 1, 2]).await;
    for (bias, (_, group)) in (0..3).zip(&peers) {
        let disputed =
            |status: &GroupStatus| matches!(status.doubt, Some((DivergenceState::Disputed, _)));
        let status = soon(group.when().holds(disputed)).await.unwrap();
        let said = status.stall().unwrap().to_string();
        assert!(
            said.contains("no state is known to have a majority"),
            "{said}"
        );
        assert!(
            said.contains("have each peer with a different state leave"),
            "{said}"
        );
        let sum = soon(group.query((), Read::Local)).await;
        assert_eq!(sum, Ok(Some(WRITES + bias)));
    }
    for (_, group) in &peers[..2] {
        soon(group.leave(false).timeout(PATIENCE)).await.unwrap();
    }
    let (_, late) = &peers[3];
    soon(late.when().caught_up()).await.unwrap();
    let sum = soon(late.query((), Read::Linearizable)).await;
    assert_eq!(sum, Ok(Some(WRITES + 2)));
}
