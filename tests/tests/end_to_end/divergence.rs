//! A late peer's catch-up detects a nondeterministic state machine.

use crate::common::{PATIENCE, short_log, soon};
use quorate::{
    ApplyContext, Bootstrap, DivergenceState, Group, GroupKey, GroupProfile, GroupStatus,
    MemoryNetwork, Network, Read, StateMachine, Table, View,
};

const SUM: Table<u64, u64> = Table::new(1);
const WRITES: u64 = 200;

/// Counts up from its bias, so peers with different biases diverge.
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

async fn open(memory: &MemoryNetwork, bootstrap: Bootstrap, bias: u64) -> (Network, Group<Biased>) {
    let net = Network::builder("test").in_process(memory);
    let net = net.build().await.unwrap();
    let group = net.group(GroupKey::named("sum")).machine(Biased(bias));
    let group = group.bootstrap(bootstrap).profile(GroupProfile {
        voters: 3,
        ..short_log()
    });
    let group = group.open().await.unwrap();
    (net, group)
}

/// Starts three voters, writes until their logs are compacted, and adds a late peer.
async fn group(memory: &MemoryNetwork, biases: [u64; 3]) -> Vec<(Network, Group<Biased>)> {
    let mut peers = Vec::new();
    for bias in biases {
        peers.push(open(memory, Bootstrap::Expect(3), bias).await);
    }
    for _ in 0..WRITES {
        let done = soon(peers[0].1.execute(())).await.unwrap();
        for (_, group) in &peers {
            soon(group.when().applied(done.cursor)).await.unwrap();
        }
    }
    peers.push(open(memory, Bootstrap::Join, 0).await);
    peers
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_peer_that_diverges_from_the_majority_is_reported_and_repaired() {
    let memory = MemoryNetwork::new();
    let peers = group(&memory, [1_000, 0, 0]).await;
    let odd = peers[0].0.peer();
    for (_, group) in &peers[..3] {
        let names =
            move |status: &GroupStatus| status.diverged.is_some_and(|(peer, _)| peer == odd);
        soon(group.when().holds(names)).await.unwrap();
        // On the diverged peer, the read waits until the state is replaced.
        let sum = soon(group.query((), Read::Linearizable).timeout(PATIENCE)).await;
        assert_eq!(sum, Ok(Some(WRITES)));
    }
    let late = peers[3].1.query((), Read::Linearizable).timeout(PATIENCE);
    assert_eq!(soon(late).await, Ok(Some(WRITES)));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn three_different_states_stall_the_group_until_two_peers_leave() {
    let memory = MemoryNetwork::new();
    let peers = group(&memory, [0, 1, 2]).await;
    for (bias, (_, group)) in (0..3).zip(&peers) {
        let disputed =
            |status: &GroupStatus| matches!(status.doubt, Some((DivergenceState::Disputed, _)));
        let status = soon(group.when().holds(disputed)).await.unwrap();
        let message = status.stall().unwrap().to_string();
        assert!(
            message.contains("no state is known to have a majority"),
            "{message}"
        );
        assert!(
            message.contains("have each peer with a different state leave"),
            "{message}"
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
