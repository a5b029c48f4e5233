//! Fault-free runs, which lead to an exploration's initial state and check recovery from its final
//! states.
//!
//! All pending work finishes before time passes. All clocks then advance equally, to the earliest
//! deadline. Each state therefore has a single successor.

use quorate_core::Time;

use super::{
    action::{Action, HOSTS},
    cluster::{Cluster, State},
    host::HostEvent,
};
use crate::util::violation::Found;

/// The result of a fault-free run.
#[derive(Debug)]
pub(super) enum Ended {
    /// The wanted condition holds.
    Reached(State),
    /// The condition did not hold within the limit on actions, or before the actions ran out.
    TimeOut(State),
    /// An invariant is violated.
    Found(Found),
}

/// Runs until `wanted` holds, for at most `most` actions.
pub(super) fn run(
    cluster: &mut Cluster,
    mut state: State,
    most: usize,
    mut wanted: impl FnMut(&Cluster, &State) -> bool,
) -> Ended {
    for _ in 0..most {
        if wanted(cluster, &state) {
            return Ended::Reached(state);
        }
        match next(cluster, &state) {
            Ok(Some(after)) => state = after,
            Ok(None) => return Ended::TimeOut(state),
            Err(found) => return Ended::Found(found),
        }
    }
    Ended::TimeOut(state)
}

fn next(cluster: &mut Cluster, state: &State) -> Result<Option<State>, Found> {
    let follows = |action: &Action| {
        matches!(
            action,
            Action::Deliver { .. }
                | Action::Finish { .. }
                | Action::Work { .. }
                | Action::Start { .. }
                | Action::Join { .. }
        )
    };
    if let Some(action) = cluster.actions(state).into_iter().find(follows) {
        return cluster.after(state, action).map(Some);
    }
    let wait = |number: usize| {
        let host = cluster.host(state, number);
        let due = host.deadline().unwrap_or(Time::NEVER);
        (due != Time::NEVER).then(|| (due.since(host.now), number))
    };
    let Some((wait, first)) = (0..HOSTS).filter_map(wait).min() else {
        return Ok(None);
    };
    let mut state = state.clone();
    cluster.pass(&mut state, wait)?;
    cluster.happen(&mut state, first, &HostEvent::Wake)?;
    Ok(Some(state))
}
