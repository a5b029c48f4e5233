//! Permanent faults, which persist while the rest of the cluster must recover.
//!
//! Recovery after every fault has ended proves little, because the healthy peers may have waited
//! for a faulty one. A scenario therefore lists permanent faults. At the end of the safety phase
//! they are applied in order, each only if the healthy peers still have a quorum without the
//! affected peer ([`crate::world::liveness::heal`]).

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::util::rng::Rng;

/// A fault that persists while the rest of the cluster must recover.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct PermanentFault {
    /// The affected peer.
    pub peer: usize,
    /// The fault. A peer that is already down stays down.
    pub how: PermanentFaultKind,
}

/// The kind of a [`PermanentFault`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum PermanentFaultKind {
    /// The peer is down.
    Down,
    /// The peer is suspended, as by `SIGSTOP`.
    Paused,
    /// `isolated`: the peer can neither send nor receive.
    #[serde(alias = "isolated")]
    Apart,
    /// `inbound-partition`: the peer can send, but not receive.
    #[serde(alias = "inbound-partition")]
    Deaf,
    /// `outbound-partition`: the peer can receive, but not send.
    #[serde(alias = "outbound-partition")]
    Mute,
    /// The peer's disk is full. A peer without a disk is down instead.
    NoSpace,
    /// Each disk operation takes about an election timeout, or longer.
    SlowDisk,
}

impl PermanentFaultKind {
    const ALL: [Self; 7] = [
        Self::Down,
        Self::Paused,
        Self::Apart,
        Self::Deaf,
        Self::Mute,
        Self::NoSpace,
        Self::SlowDisk,
    ];
}

/// Draws the permanent faults. One seed in three has none, which keeps its liveness phase short.
pub(crate) fn draw(seed: u64, nodes: usize) -> Vec<PermanentFault> {
    let mut rng = Rng::new(seed, "broken", 0);
    if rng.below(3) == 0 {
        return Vec::new();
    }
    let mut peers: Vec<usize> = (0..nodes).collect();
    rng.shuffle(&mut peers);
    peers.truncate(1 + rng.index(nodes));
    let how = |peer| PermanentFault {
        peer,
        how: PermanentFaultKind::ALL[rng.index(PermanentFaultKind::ALL.len())],
    };
    peers.into_iter().map(how).collect()
}

/// Renumbers the peers with `change`, and drops the faults of peers for which it returns `None`.
pub(crate) fn renumber(
    list: &[PermanentFault],
    change: &dyn Fn(usize) -> Option<usize>,
) -> Vec<PermanentFault> {
    let renumbered = |one: &PermanentFault| {
        let peer = change(one.peer)?;
        Some(PermanentFault { peer, ..*one })
    };
    list.iter().filter_map(renumbered).collect()
}

/// Returns the first peer that is listed twice.
pub(crate) fn twice(list: &[PermanentFault]) -> Option<usize> {
    let mut seen = BTreeSet::new();
    let mut peers = list.iter().map(|one| one.peer);
    peers.find(|peer| !seen.insert(*peer))
}
