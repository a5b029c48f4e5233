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
    explorations::{go, is_whole, profile},
    host::{Config, SimEvent},
};
use crate::util::violation::Found;

/// The host that bootstrapped alone.
const LONE: usize = 2;

/// The limit on salts to try. Each gives the required order with probability 1/2.
const DRAWS: u64 = 64;

/// The lone host's history has the lower id, so the pair's history must dissolve.
pub(super) fn two_go_to_one(planted: Planted) -> (Cluster, Result<State, Found>) {
    founded_apart(planted, |two, one| one < two)
}

/// The pair's history has the lower id, so the lone host's history must dissolve.
pub(super) fn one_goes_to_two(planted: Planted) -> (Cluster, Result<State, Found>) {
    founded_apart(planted, |two, one| two < one)
}

/// The pair's history has the lower id, but must dissolve because the lone host's history is used.
pub(super) fn two_meet_a_used_one(planted: Planted) -> (Cluster, Result<State, Found>) {
    let (mut cluster, state) = one_goes_to_two(planted);
    let state = state.and_then(|mut state| {
        let aside = state.apart();
        cluster.isolate(&mut state, LONE)?;
        cluster.happen(&mut state, LONE, &SimEvent::Write(100))?;
        let mut state = go(&mut cluster, state, |cluster, state| {
            is_settled(cluster, state)
                && view(cluster, state, LONE).is_some_and(|view| view.history_status().is_used())
        })?;
        state.keep_apart(aside);
        Ok(state)
    });
    (cluster, state)
}

/// Returns a state in which hosts 0 and 1 share a history, host 2 has another, and all may connect.
fn founded_apart(
    planted: Planted,
    wanted: fn(GenesisId, GenesisId) -> bool,
) -> (Cluster, Result<State, Found>) {
    let together = (Bootstrap::Expect(2), Bootstrap::Expect(2));
    let forms = [together, together, (Bootstrap::Alone, Bootstrap::Alone)];
    let mut salt = 0;
    loop {
        let mut config = Config::new(profile(), &forms, planted);
        config.apart = true;
        config.instant_state = false;
        config.salt = salt << 32;
        let (mut cluster, mut state) = Cluster::new(config);
        let state = cluster
            .isolate(&mut state, LONE)
            .and_then(|()| go(&mut cluster, state, is_settled));
        let ids = state.as_ref().ok().and_then(|state| {
            let genesis = |number| view(&cluster, state, number)?.genesis;
            Some((genesis(0)?, genesis(LONE)?))
        });
        salt += 1;
        if salt < DRAWS && ids.is_some_and(|(two, one)| !wanted(two, one)) {
            continue;
        }
        let state = state.map(|mut state| {
            state.reunite();
            state
        });
        return (cluster, state);
    }
}

fn view<'a>(cluster: &'a Cluster, state: &State, number: usize) -> Option<GroupView<'a>> {
    cluster.host(state, number).view(&cluster.config)
}

/// Returns true if every host has a leader, has applied its whole log, and is in no joint change.
fn is_settled(cluster: &Cluster, state: &State) -> bool {
    (0..HOSTS).all(|number| {
        view(cluster, state, number).is_some_and(|view| {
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
pub(super) fn have_met(cluster: &Cluster, state: &State) -> bool {
    if !is_settled(cluster, state) {
        return false;
    }
    let views: Vec<GroupView<'_>> = (0..HOSTS)
        .filter_map(|number| view(cluster, state, number))
        .collect();
    let living: BTreeSet<GenesisId> = views.iter().filter_map(|view| view.genesis).collect();
    if !cluster
        .ghost(state)
        .acknowledged()
        .all(|one| living.contains(&one))
    {
        return false;
    }
    if living.len() == 1 {
        return is_whole(cluster, state);
    }
    let leaders = views.iter().filter(|view| view.role == Role::Leader);
    leaders.count() == living.len()
        && views.iter().all(|view| {
            let others = living.iter().filter(|one| view.genesis != Some(**one));
            view.history_status().is_used() && view.conflicts().iter().eq(others)
        })
}
