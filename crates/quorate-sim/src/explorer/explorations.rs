//! The list of explorations, each with its initial state, its bounds and its recovery condition.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupProfile, GroupView, Role, canary::Planted};

use super::{
    action::{Bounds, HOSTS},
    cluster::{Cluster, State},
    fault_free::{self, Ended},
    host::{Config, HostEvent},
    split_bootstrap,
};
use crate::util::violation::Found;

/// An exploration of one part of the protocols.
#[derive(Clone, Copy, Debug)]
pub(super) struct Exploration {
    pub(super) name: &'static str,
    /// A description of the initial state.
    pub(super) from: &'static str,
    /// The full bounds.
    pub(super) bounds: Bounds,
    /// The quick bounds, for ordinary test runs.
    pub(super) small: Bounds,
    /// The condition that the cluster must reach in a fault-free run.
    pub(super) goal: fn(&Cluster, &State) -> bool,
    start: fn(Planted) -> (Cluster, Result<State, Found>),
}

impl Exploration {
    /// Creates the cluster and its initial state.
    pub(super) fn start(&self, planted: Planted) -> (Cluster, Result<State, Found>) {
        (self.start)(planted)
    }
}

/// Bounds with no spontaneous events and no delayed queues.
pub(super) const ORDERLY: Bounds = Bounds {
    wakes: [0; HOSTS],
    elapses: 0,
    writes: 0,
    crashes: 0,
    wipes: 0,
    cuts: 0,
    holds: Some(0),
};

/// Like `ORDERLY`, but each peer's timer may fire the given number of times.
pub(super) const fn wakes(wakes: [u8; HOSTS]) -> Bounds {
    Bounds { wakes, ..ORDERLY }
}

/// Like `wakes`, with one crash.
pub(super) const fn one_crash(awake: [u8; HOSTS]) -> Bounds {
    Bounds {
        crashes: 1,
        ..wakes(awake)
    }
}

/// All explorations.
pub(super) const ALL: [Exploration; 11] = [
    Exploration {
        name: "formation",
        from: "three machines that expect each other; nothing runs",
        bounds: one_crash([1, 0, 0]),
        small: ORDERLY,
        goal: is_converged,
        start: expect_three,
    },
    Exploration {
        name: "rivals",
        from: "three machines that each expect one other; nothing runs",
        bounds: one_crash([1, 0, 0]),
        small: ORDERLY,
        goal: is_converged,
        start: expect_two,
    },
    Exploration {
        name: "unasked",
        from: "three machines that were told nothing, one of which has the lock; nothing runs",
        bounds: one_crash([1, 1, 0]),
        small: wakes([1, 1, 0]),
        goal: is_converged,
        start: nobody_said_how,
    },
    Exploration {
        name: "change",
        from: "one voter leads, two learners are ready to vote",
        bounds: Bounds {
            elapses: 1,
            crashes: 1,
            ..wakes([1, 1, 0])
        },
        small: one_crash([1, 0, 0]),
        goal: is_converged,
        start: about_to_grow,
    },
    Exploration {
        name: "replacement",
        from: "three voters, one of which has lost its disk and is a learner again",
        bounds: one_crash([1, 1, 1]),
        small: one_crash([1, 0, 0]),
        goal: is_converged,
        start: about_to_replace,
    },
    Exploration {
        name: "departure",
        from: "the only voter is about to remove itself, because its successor also leaves",
        bounds: one_crash([1, 1, 1]),
        small: one_crash([1, 0, 0]),
        goal: is_led,
        start: about_to_leave,
    },
    Exploration {
        name: "install",
        from: "three voters, one of which comes back to a leader that has dropped what it needs",
        bounds: Bounds {
            wipes: 1,
            ..wakes([1, 0, 0])
        },
        small: Bounds {
            holds: None,
            ..wakes([1, 0, 0])
        },
        goal: is_converged,
        start: about_to_install,
    },
    Exploration {
        name: "dissolve",
        from: "a history of two meets that of another one, for which it is to be given up",
        bounds: one_crash([1, 1, 0]),
        small: wakes([1, 1, 0]),
        goal: split_bootstrap::is_resolved,
        start: split_bootstrap::pair_has_higher_id,
    },
    Exploration {
        name: "race",
        from: "as for dissolve; who writes before the history is given up keeps it",
        bounds: Bounds {
            writes: 1,
            crashes: 1,
            ..wakes([1, 0, 0])
        },
        small: Bounds {
            writes: 1,
            ..wakes([1, 0, 0])
        },
        goal: split_bootstrap::is_resolved,
        start: split_bootstrap::pair_has_higher_id,
    },
    Exploration {
        name: "refuge",
        from: "a history of two meets that of another one, which is to be given up for it",
        bounds: Bounds {
            writes: 1,
            crashes: 1,
            ..wakes([0, 0, 1])
        },
        small: one_crash([0, 0, 1]),
        goal: split_bootstrap::is_resolved,
        start: split_bootstrap::pair_has_lower_id,
    },
    Exploration {
        name: "conflict",
        from: "a history of two meets that of another one, in which somebody has written",
        bounds: Bounds {
            writes: 1,
            crashes: 1,
            ..wakes([1, 0, 0])
        },
        small: Bounds {
            writes: 1,
            ..wakes([1, 1, 0])
        },
        goal: split_bootstrap::is_resolved,
        start: split_bootstrap::lone_history_is_used,
    },
];

/// Returns a profile with three voters and short timeouts for state sync.
pub(super) fn profile() -> GroupProfile {
    GroupProfile {
        voters: 3,
        replace_after: Duration::from_secs(60),
        request_timeout: Duration::from_secs(1),
        fetch_timeout: Duration::from_millis(500),
        snapshot_ttl: Duration::from_secs(2),
        keep_log: true,
        ..GroupProfile::lan()
    }
}

/// Returns true if all three hosts run, vote in their current incarnations, follow one leader in
/// one history, and have applied the same log.
pub(super) fn is_converged(cluster: &Cluster, state: &State) -> bool {
    let view = |number| cluster.host(state, number).view(&cluster.config);
    let Some(first) = view(0) else { return false };
    (0..HOSTS).filter_map(view).count() == HOSTS
        && (0..HOSTS).filter_map(view).all(|one| {
            one.genesis.is_some()
                && one.genesis == first.genesis
                && agree(&one, &first)
                && one.configuration.voters.len() == HOSTS
                && one.configuration.voters.contains(&one.me)
        })
}

/// Returns true if all hosts run, and all that have not left are members that agree with a leader.
fn is_led(cluster: &Cluster, state: &State) -> bool {
    let views: Vec<_> = (0..HOSTS)
        .filter_map(|number| cluster.host(state, number).view(&cluster.config))
        .collect();
    let Some(leader) = views.iter().find(|view| view.role == Role::Leader) else {
        return false;
    };
    views.len() == HOSTS
        && views
            .iter()
            .filter(|view| !view.has_left())
            .all(|view| agree(view, leader) && view.configuration.contains(view.me))
}

/// Returns true if two hosts have the same leader and have applied the same whole log, outside a
/// joint configuration.
fn agree(one: &GroupView<'_>, other: &GroupView<'_>) -> bool {
    one.leader.is_some()
        && one.leader == other.leader
        && one.commit == one.last.index
        && one.applied == one.last
        && one.last == other.last
        && !one.configuration.is_joint()
}

fn nothing_runs(
    forms: [(Bootstrap, Bootstrap); HOSTS],
    planted: Planted,
) -> (Cluster, Result<State, Found>) {
    let (cluster, state) = Cluster::new(Config::new(profile(), &forms, planted));
    (cluster, Ok(state))
}

fn expect_three(planted: Planted) -> (Cluster, Result<State, Found>) {
    nothing_runs(
        [(Bootstrap::Expect(3), Bootstrap::Expect(3)); HOSTS],
        planted,
    )
}

fn expect_two(planted: Planted) -> (Cluster, Result<State, Found>) {
    nothing_runs(
        [(Bootstrap::Expect(2), Bootstrap::Expect(2)); HOSTS],
        planted,
    )
}

fn nobody_said_how(planted: Planted) -> (Cluster, Result<State, Found>) {
    let form = Bootstrap::Auto { locked: true };
    let mut config = Config::new(profile(), &[(form, form); HOSTS], planted);
    config.founder = Some(0);
    let (cluster, state) = Cluster::new(config);
    (cluster, Ok(state))
}

/// Runs without faults until `wanted` holds.
pub(super) fn run_until(
    cluster: &mut Cluster,
    state: State,
    wanted: impl FnMut(&Cluster, &State) -> bool,
) -> Result<State, Found> {
    match fault_free::run(cluster, state, 20_000, wanted) {
        Ended::Reached(state) => Ok(state),
        Ended::TimeOut(state) => {
            let detail = format!("the start is not reached:\n{}", cluster.describe(&state));
            Err(Found::new("comes-back", detail))
        }
        Ended::Found(found) => Err(found),
    }
}

fn leader_of(cluster: &Cluster, state: &State) -> Option<usize> {
    (0..HOSTS).find(|number| {
        let view = cluster.host(state, *number).view(&cluster.config);
        view.is_some_and(|view| view.role == Role::Leader)
    })
}

/// Returns the last state of a fault-free run before a leader proposes a joint configuration.
fn brink(cluster: &mut Cluster, state: State) -> Result<State, Found> {
    brink_of(cluster, state, |cluster, state| {
        (0..HOSTS).any(|number| is_joint(cluster, state, number))
    })
}

/// Returns the last state of a fault-free run before `wanted` holds.
fn brink_of(
    cluster: &mut Cluster,
    state: State,
    wanted: fn(&Cluster, &State) -> bool,
) -> Result<State, Found> {
    let mut last = state.clone();
    run_until(cluster, state, |cluster, state| {
        let holds = wanted(cluster, state);
        if !holds {
            last = state.clone();
        }
        holds
    })?;
    Ok(last)
}

fn is_joint(cluster: &Cluster, state: &State, number: usize) -> bool {
    let view = cluster.host(state, number).view(&cluster.config);
    view.is_some_and(|view| view.configuration.is_joint())
}

/// Returns a cluster in which one host will bootstrap alone and two will join. No host runs yet.
fn one_founds(profile: GroupProfile, planted: Planted) -> (Cluster, State) {
    let forms =
        [Bootstrap::Alone, Bootstrap::Join, Bootstrap::Join].map(|form| (form, Bootstrap::Join));
    Cluster::new(Config::new(profile, &forms, planted))
}

fn about_to_grow(planted: Planted) -> (Cluster, Result<State, Found>) {
    let (mut cluster, state) = one_founds(profile(), planted);
    let state = brink(&mut cluster, state);
    (cluster, state)
}

fn about_to_leave(planted: Planted) -> (Cluster, Result<State, Found>) {
    let profile = GroupProfile {
        voters: 1,
        ..profile()
    };
    let (mut cluster, state) = one_founds(profile, planted);
    let admitted = |cluster: &Cluster, state: &State| {
        let view = cluster.host(state, 0).view(&cluster.config);
        let learners = view.map(|view| view.configuration.learners.len());
        is_led(cluster, state) && learners == Some(HOSTS - 1)
    };
    let state = run_until(&mut cluster, state, admitted).and_then(|mut state| {
        cluster.happen(&mut state, 0, &HostEvent::Leave)?;
        let all_joint = |cluster: &Cluster, state: &State| {
            (0..HOSTS).all(|number| is_joint(cluster, state, number))
        };
        let mut state = run_until(&mut cluster, state, all_joint)?;
        let successor = successor(&cluster, &state).unwrap_or(1);
        cluster.happen(&mut state, successor, &HostEvent::Leave)?;
        brink_of(&mut cluster, state, |cluster, state| {
            !is_joint(cluster, state, 0)
        })
    });
    (cluster, state)
}

/// Returns the host that is to replace host 0 as the voter.
fn successor(cluster: &Cluster, state: &State) -> Option<usize> {
    let view = cluster.host(state, 0).view(&cluster.config)?;
    let one = *view.configuration.voters.first()?;
    (0..HOSTS).find(|number| cluster.host(state, *number).member() == one)
}

fn about_to_replace(planted: Planted) -> (Cluster, Result<State, Found>) {
    let forms = [(Bootstrap::Expect(3), Bootstrap::Join); HOSTS];
    let (mut cluster, state) = Cluster::new(Config::new(profile(), &forms, planted));
    let state = run_until(&mut cluster, state, is_converged)
        .and_then(|mut state| {
            let leader = leader_of(&cluster, &state).unwrap_or(0);
            cluster.wipe(&mut state, (leader + 2) % HOSTS)?;
            Ok(state)
        })
        .and_then(|state| brink(&mut cluster, state));
    (cluster, state)
}

fn about_to_install(planted: Planted) -> (Cluster, Result<State, Found>) {
    let forms = [(Bootstrap::Expect(3), Bootstrap::Join); HOSTS];
    let profile = GroupProfile {
        reserve_entries: 1,
        keep_log: false,
        ..profile()
    };
    let mut config = Config::new(profile, &forms, planted);
    config.instant_disk = true;
    let (mut cluster, state) = Cluster::new(config);
    let state = run_until(&mut cluster, state, is_converged).and_then(|mut state| {
        let leader = leader_of(&cluster, &state).unwrap_or(0);
        let late = (leader + 2) % HOSTS;
        cluster.isolate(&mut state, late)?;
        cluster.happen(&mut state, leader, &HostEvent::Register)?;
        for value in 101..107 {
            cluster.happen(&mut state, leader, &HostEvent::Write(value))?;
        }
        let mut state = run_until(&mut cluster, state, |cluster, state| {
            let view = |number| cluster.host(state, number).view(&cluster.config);
            let base = view(leader).map(|view| view.base.index);
            base > view(late).map(|view| view.last.index)
        })?;
        state.reunite();
        Ok(state)
    });
    (cluster, state)
}
