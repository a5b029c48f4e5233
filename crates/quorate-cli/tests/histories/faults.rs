//! The faults. Each lasts until its effect was seen, so a fault without an effect fails the test.

use quorate_tests::{Dice, rounds};

use super::{
    clients::Clients,
    cluster::{Cluster, Leader, PEERS, ip},
    namespace::Namespace,
};
use crate::torture::voters;

/// The fewest writes that must succeed between two events.
const WRITES: usize = 25;

/// The size of the values that make a state or a gap large.
const LARGE_VALUE: usize = 256 << 10;

/// The large values in the state. In a small state, a snapshot is cheaper than any replay.
const STATE_VALUES: usize = 16;

/// New keys of more than 1 MiB, which the leader does not send by itself.
const REPLAY_VALUES: usize = 5;

/// Writes of one key, whose log is twice the size of the state.
const SNAPSHOT_VALUES: usize = 2 * STATE_VALUES;

/// How often an absence is tried. The leader's choice of the way also depends on measured speeds.
const ABSENCES: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    /// A peer returns with an empty disk.
    Erase,
    /// A follower returns, and fetches the missed entries from the other members.
    Replay,
    /// A follower returns, and installs a snapshot.
    Snapshot,
    /// The leader and a follower are killed.
    Kill,
    /// The leader is suspended until it has a successor.
    Pause,
    /// The leader and a follower lose contact with the majority, but not with their clients.
    Partition,
    KillAll,
}

impl Fault {
    /// The absences fill the ten seconds until an erased voter is replaced.
    pub(super) const ALL: [Self; 7] = [
        Self::Erase,
        Self::Replay,
        Self::Snapshot,
        Self::Kill,
        Self::Pause,
        Self::Partition,
        Self::KillAll,
    ];
}

/// Injects one fault after the other, while the clients work.
pub(super) struct Nemesis<'a> {
    cluster: &'a mut Cluster,
    clients: &'a Clients,
    namespace: Option<&'a Namespace>,
    dice: Dice,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(
        cluster: &'a mut Cluster,
        clients: &'a Clients,
        namespace: Option<&'a Namespace>,
        dice: Dice,
    ) -> Self {
        for number in 0..STATE_VALUES {
            clients.set(&format!("state-{number}"), vec![0; LARGE_VALUE]);
        }
        Self {
            cluster,
            clients,
            namespace,
            dice,
        }
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        // The group has a quorum during an absence even if an erased voter is not yet replaced.
        if !matches!(fault, Fault::Replay | Fault::Snapshot) {
            voters(&self.cluster.peers);
        }
        let leader = self.cluster.leader_after(0, &[]);
        let follower = (leader.peer + 1 + self.dice.below(PEERS - 1)) % PEERS;
        self.clients.note_fault("start", &format!("{fault:?}"));
        match fault {
            Fault::Erase => self.erase(),
            Fault::Replay | Fault::Snapshot => {
                let has_happened = (0..ABSENCES).any(|tried| self.absence(follower, fault, tried));
                assert!(has_happened, "no {fault:?} in {ABSENCES} absences");
            }
            Fault::Kill => {
                let victims = [leader.peer, follower];
                self.cluster.kill(&victims);
                self.wait_for_successor(leader, &victims);
                self.cluster.restart(&victims);
            }
            Fault::Pause => {
                self.cluster.peers[leader.peer].signal("STOP");
                self.wait_for_successor(leader, &[leader.peer]);
                self.cluster.peers[leader.peer].signal("CONT");
            }
            Fault::Partition => self.partition(leader),
            Fault::KillAll => {
                let all = Vec::from_iter(0..PEERS);
                self.cluster.kill(&all);
                self.clients.wait_for("error", 1);
                self.cluster.restart(&all);
            }
        }
        self.clients.note_fault("stop", &format!("{fault:?}"));
        self.wait_for_writes();
    }

    fn erase(&mut self) {
        let victim = self.dice.below(PEERS);
        let old_id = self.cluster.peers[victim].status()["peer"].clone();
        self.cluster.kill(&[victim]);
        self.cluster.erase(victim);
        self.cluster.restart(&[victim]);
        assert_ne!(self.cluster.peers[victim].status()["peer"], old_id);
    }

    /// Lets `victim` miss writes. Returns true if it has caught up in the way that `fault` names.
    fn absence(&mut self, victim: usize, fault: Fault, tried: usize) -> bool {
        let keys = match fault {
            Fault::Replay => Vec::from_iter((0..REPLAY_VALUES).map(|key| format!("gap-{key}"))),
            _ => vec!["gap".to_owned(); SNAPSHOT_VALUES * (tried + 1)],
        };
        self.cluster.kill(&[victim]);
        for key in &keys {
            let value = vec![self.dice.below(256) as u8; LARGE_VALUE];
            self.clients.set(key, value);
        }
        self.wait_for_writes();
        self.cluster.restart(&[victim]);
        self.clients.delete_prefix("gap");
        // Both ways fetch bytes from the members, but only a snapshot has items.
        let has_fetched = |unit: &str| {
            let name = format!("quorate_sync_fetched_{unit}_total");
            self.cluster.metric(victim, &name) > 0.0
        };
        has_fetched("bytes") && has_fetched("items") == (fault == Fault::Snapshot)
    }

    fn partition(&mut self, leader: Leader) {
        let namespace = self.namespace.unwrap();
        // One client knows only these two peers.
        let minority = [leader.peer, (leader.peer + 1) % PEERS];
        cut_off(namespace, &minority);
        self.wait_for_successor(leader, &minority);
        self.clients.wait_for("error", 1);
        heal(namespace);
    }

    /// Waits until the peers that are not `absent` have replaced `leader`, and commit writes.
    fn wait_for_successor(&mut self, leader: Leader, absent: &[usize]) {
        self.cluster.leader_after(leader.term, absent);
        self.wait_for_writes();
    }

    fn wait_for_writes(&mut self) {
        let writes = WRITES + self.dice.below(rounds(WRITES, 10 * WRITES));
        self.clients.wait_for("write ok", writes);
    }
}

/// Drops all packets between `minority` and the other peers. Clients have another address.
pub(super) fn cut_off(namespace: &Namespace, minority: &[usize]) {
    let side = |is_minority: bool| {
        let peers = (0..PEERS).filter(|peer| minority.contains(peer) == is_minority);
        Vec::from_iter(peers.map(|peer| ip(peer).to_string())).join(",")
    };
    let (few, many) = (side(true), side(false));
    namespace.run(&format!(
        "nft add table ip cut ; \
         add chain ip cut input {{ type filter hook input priority 0 ; }} ; \
         add rule ip cut input ip saddr {{ {few} }} ip daddr {{ {many} }} drop ; \
         add rule ip cut input ip saddr {{ {many} }} ip daddr {{ {few} }} drop"
    ));
}

pub(super) fn heal(namespace: &Namespace) {
    namespace.run("nft delete table ip cut");
}
