//! Initial states for split-brain explorations: two separately bootstrapped histories meet.
//!
//! Hosts 0 and 1 have bootstrapped together, and host 2 alone. Then they connect. The ids of the
//! two histories are random, so salts are tried until the ids have the required order. State
//! operations are not instant here, because the checks must see the log between the commit of a
//! dissolve and its tombstone.

use std::collections::BTreeSet;

use quorate_core::{Bootstrap, GenesisId, GroupView, Role, canary::Planted};

use super::{
    action::HOSTS,
    cluster::{Cluster, State},
    explorations::{is_converged, profile, run_until},
    host::{Config, HostEvent},
};
use crate::util::violation::Found;

/// The host that bootstrapped alone.
const LONE: usize = 2;

/// The limit on salts to try. Each gives the required order with probability 1/2.
const MAX_SALTS: u64 = 64;

/// The lone host's history has the lower id, so the pair's history must dissolve.
pub(super) fn pair_has_higher_id(planted: Planted) -> (Cluster, Result<State, Found>) {
    bootstrap_separately(planted, |pair, lone| pair > lone)
}

/// The pair's history has the lower id, so the lone host's history must dissolve.
pub(super) fn pair_has_lower_id(planted: Planted) -> (Cluster, Result<State, Found>) {
    bootstrap_separately(planted, |pair, lone| pair < lone)
}

/// The pair's history has the lower id, but must dissolve because the lone host's history is used.
pub(super) fn lone_history_is_used(planted: Planted) -> (Cluster, Result<State, Found>) {
    let (mut cluster, state) = pair_has_lower_id(planted);
    let state = state.and_then(|mut state| {
        let partition = state.apart();
        cluster.isolate(&mut state, LONE)?;
        cluster.happen(&mut state, LONE, &HostEvent::Write(100))?;
        let mut state = run_until(&mut cluster, state, |cluster, state| {
            is_settled(cluster, state)
                && view(cluster, state, LONE).is_some_and(|view| view.history_status().is_used())
        })?;
        state.keep_apart(partition);
        Ok(state)
    });
    (cluster, state)
}

/// Returns a state in which hosts 0 and 1 share a history, host 2 has another, and all may connect.
/// `is_ordered` must hold for the ids of the pair's history and the lone host's.
fn bootstrap_separately(
    planted: Planted,
    is_ordered: fn(GenesisId, GenesisId) -> bool,
) -> (Cluster, Result<State, Found>) {
    // Each host uses the same mode at its first start and after a restart.
    let modes = [Bootstrap::Expect(2), Bootstrap::Expect(2), Bootstrap::Alone];
    let modes = modes.map(|mode| (mode, mode));
    let mut salt = 0;
    loop {
        let mut config = Config::new(profile(), &modes, planted);
        config.apart = true;
        config.instant_state = false;
        config.salt = salt << 32;
        let (mut cluster, mut state) = Cluster::new(config);
        let state = cluster
            .isolate(&mut state, LONE)
            .and_then(|()| run_until(&mut cluster, state, is_settled));
        let ids = state.as_ref().ok().and_then(|state| {
            let genesis = |host| view(&cluster, state, host)?.genesis;
            Some((genesis(0)?, genesis(LONE)?))
        });
        salt += 1;
        if salt < MAX_SALTS && ids.is_some_and(|(pair, lone)| !is_ordered(pair, lone)) {
            continue;
        }
        let state = state.map(|mut state| {
            state.reunite();
            state
        });
        return (cluster, state);
    }
}

fn view<'a>(cluster: &'a Cluster, state: &State, host: usize) -> Option<GroupView<'a>> {
    cluster.host(state, host).view(&cluster.config)
}

/// Returns true if every host has a leader, has applied its whole log, and is in no joint change.
fn is_settled(cluster: &Cluster, state: &State) -> bool {
    (0..HOSTS).all(|host| {
        view(cluster, state, host).is_some_and(|view| {
            view.genesis.is_some()
                && view.leader.is_some()
                && view.commit == view.last.index
                && view.applied == view.last
                && !view.configuration.is_joint()
        })
    })
}

/// Returns true if the split brain is resolved and no acknowledged write is lost. Either one
/// history remains, or both are used, both have a leader, and all members report the conflict.
pub(super) fn is_resolved(cluster: &Cluster, state: &State) -> bool {
    if !is_settled(cluster, state) {
        return false;
    }
    let views: Vec<GroupView<'_>> = (0..HOSTS)
        .filter_map(|host| view(cluster, state, host))
        .collect();
    let histories: BTreeSet<GenesisId> = views.iter().filter_map(|view| view.genesis).collect();
    let mut acknowledged = cluster.ghost(state).acknowledged();
    if !acknowledged.all(|id| histories.contains(&id)) {
        return false;
    }
    if histories.len() == 1 {
        return is_converged(cluster, state);
    }
    let leaders = views.iter().filter(|view| view.role == Role::Leader);
    leaders.count() == histories.len()
        && views.iter().all(|view| {
            let others = histories.iter().filter(|id| view.genesis != Some(**id));
            view.history_status().is_used() && view.conflicts().iter().eq(others)
        })
}
