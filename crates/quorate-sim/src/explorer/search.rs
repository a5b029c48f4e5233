//! The explorer's breadth-first search.
//!
//! The search is breadth-first, so the first path to a violation is a shortest one. A state is
//! dropped once its successors are known. Only its parent and its action are kept, which suffice to
//! replay and describe the path.

use std::{collections::VecDeque, fmt};

use quorate_core::canary::Planted;

use super::{
    action::{Action, Bounds},
    cluster::{Cluster, State},
    explorations::Exploration,
    fault_free::{self, Ended},
    stable::Stable,
    visited::Visited,
};
use crate::util::violation::Found;

/// The result of an exploration.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Explored {
    /// The name of the exploration.
    pub name: &'static str,
    /// The bounds that were used.
    pub bounds: Bounds,
    /// The number of distinct cluster states.
    pub states: usize,
    /// The number of transitions, including those to known states.
    pub transitions: u64,
    /// The number of distinct states of single peers.
    pub hosts: usize,
    /// The depth of the breadth-first search, in actions.
    pub depth: usize,
    /// Whether all states within the bounds were visited before the limit on states was reached.
    pub complete: bool,
    /// The number of final states from which the cluster recovered in a fault-free run.
    pub came_back: usize,
    /// The coverage marks that were reached.
    pub marks: Vec<&'static str>,
    /// The first violation, if any.
    pub violation: Option<Counterexample>,
}

/// A violated invariant, with a shortest path to it.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Counterexample {
    /// The invariant's name.
    pub invariant: &'static str,
    /// A description of the violation.
    pub detail: String,
    /// The steps of the path, as text.
    pub way: Vec<String>,
}

/// The limit on actions in a fault-free recovery run.
const CALM: usize = 4_000;

/// The limit on final states from which recovery is checked. They are sampled across the search.
const TRIALS: usize = 200;

struct Search {
    cluster: Cluster,
    visited: Visited,
    /// The parent and the action of each state, in the order of discovery.
    trail: Vec<(u32, Action)>,
    frontier: VecDeque<(u32, State)>,
    transitions: u64,
    depth: usize,
    lasts: u64,
    came_back: usize,
}

/// Runs an exploration, and stops at `most` states.
pub(super) fn explore(
    exploration: &Exploration,
    bounds: Bounds,
    planted: Planted,
    most: usize,
) -> Explored {
    let (cluster, start) = exploration.start(planted);
    let mut start = match start {
        Ok(start) => start,
        Err(found) => return not_started(exploration, bounds, found),
    };
    start.allow(bounds);
    let mut search = Search {
        cluster,
        visited: Visited::new(),
        trail: Vec::new(),
        frontier: VecDeque::new(),
        transitions: 0,
        depth: 0,
        lasts: 0,
        came_back: 0,
    };
    let first = start.clone();
    search.add(0, Action::Elapse, start);
    let violation = search.run(exploration, most);
    let violation = violation.map(|(at, last, found)| {
        let way = search.way(at, last);
        search.tell(exploration, &first, &way, &found)
    });
    Explored {
        name: exploration.name,
        bounds,
        states: search.trail.len(),
        transitions: search.transitions,
        hosts: search.cluster.hosted(),
        depth: search.depth,
        complete: violation.is_none() && search.frontier.is_empty(),
        came_back: search.came_back,
        marks: search.cluster.marks.keys().copied().collect(),
        violation,
    }
}

fn not_started(exploration: &Exploration, bounds: Bounds, found: Found) -> Explored {
    let (invariant, detail) = found.parts();
    Explored {
        name: exploration.name,
        bounds,
        states: 0,
        transitions: 0,
        hosts: 0,
        depth: 0,
        complete: false,
        came_back: 0,
        marks: Vec::new(),
        violation: Some(Counterexample {
            invariant,
            detail,
            way: vec!["on the calm way to where the exploration starts".to_owned()],
        }),
    }
}

type Ending = (u32, Option<Action>, Found);

impl Search {
    fn add(&mut self, before: u32, action: Action, state: State) {
        if self.visited.insert(Stable::of(&state)) {
            let number = u32::try_from(self.trail.len()).unwrap_or(u32::MAX);
            self.trail.push((before, action));
            self.frontier.push_back((number, state));
        }
    }

    fn run(&mut self, exploration: &Exploration, most: usize) -> Option<Ending> {
        let mut level_ends = 0;
        while let Some((number, state)) = self.frontier.pop_front() {
            if self.trail.len() >= most {
                self.frontier.push_front((number, state));
                return None;
            }
            let actions = self.cluster.actions(&state);
            if actions.is_empty()
                && let Err(found) = self.come_back(exploration, &state)
            {
                return Some((number, None, found));
            }
            for action in actions {
                self.transitions += 1;
                match self.cluster.after(&state, action) {
                    Ok(after) => self.add(number, action, after),
                    Err(found) => return Some((number, Some(action), found)),
                }
            }
            if number == level_ends {
                level_ends = u32::try_from(self.trail.len() - 1).unwrap_or(u32::MAX);
                self.depth += usize::from(!self.frontier.is_empty());
            }
        }
        None
    }

    /// Checks that the cluster reaches its goal without faults from a state with no enabled action.
    fn come_back(&mut self, exploration: &Exploration, state: &State) -> Result<(), Found> {
        self.lasts += 1;
        // Sample the first few final states, and later only some.
        let tried =
            self.lasts <= 16 || self.lasts.is_power_of_two() || self.lasts.is_multiple_of(97);
        // After the loss of a quorum's disks, only an operator can recover the group.
        if !tried || self.came_back >= TRIALS || !self.cluster.has_quorums(state) {
            return Ok(());
        }
        let goal = exploration.goal;
        let (mut aside, state) = self.cluster.aside(state);
        match fault_free::run(&mut aside, state, CALM, |cluster, state| {
            goal(cluster, state)
        }) {
            Ended::Reached(_) => {
                self.came_back += 1;
                Ok(())
            }
            Ended::TimeOut(state) => {
                let hosts = aside.describe(&state);
                let detail = format!("left alone, the cluster does not come back:\n{hosts}");
                Err(Found::new("comes-back", detail))
            }
            Ended::Found(found) => Err(found),
        }
    }

    fn way(&self, at: u32, last: Option<Action>) -> Vec<Action> {
        let mut way: Vec<Action> = last.into_iter().collect();
        let mut at = at;
        while at != 0 {
            let (before, action) = self.trail[at as usize];
            way.push(action);
            at = before;
        }
        way.reverse();
        way
    }

    /// Replays a path and describes each step.
    fn tell(
        &mut self,
        exploration: &Exploration,
        first: &State,
        way: &[Action],
        found: &Found,
    ) -> Counterexample {
        let mut told = vec![format!("(start) {}", exploration.from)];
        let mut state = first.clone();
        for action in way {
            told.push(format!(
                "{action}{}",
                self.cluster.describe_frame(&state, *action)
            ));
            let Ok(after) = self.cluster.after(&state, *action) else {
                break;
            };
            for line in self.cluster.difference(&state, &after) {
                told.push(format!("      {line}"));
            }
            state = after;
        }
        let (invariant, detail) = found.parts();
        Counterexample {
            invariant,
            detail,
            way: told,
        }
    }
}

/// Prints one line of counts, and the path to the violation if there is one.
impl fmt::Display for Explored {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = match (&self.violation, self.complete) {
            (Some(_), _) => "VIOLATION",
            (None, true) => "complete",
            (None, false) => "cut off",
        };
        writeln!(
            f,
            "{}: {} states, {} transitions, {} hosts, depth {}, {end}; recovered from {}; {}",
            self.name,
            self.states,
            self.transitions,
            self.hosts,
            self.depth,
            self.came_back,
            self.bounds
        )?;
        if let Some(found) = &self.violation {
            writeln!(f, "violation of {}: {}", found.invariant, found.detail)?;
            for step in &found.way {
                writeln!(f, "  {step}")?;
            }
        }
        Ok(())
    }
}
