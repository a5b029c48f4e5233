//! The shrinker, which reduces a failing scenario to a small one that still fails.
//!
//! A generated scenario has hundreds of faults and thousands of operations, and a bug needs only a
//! few. The shrinker removes parts as long as *the same invariant* is violated. This is delta
//! debugging (Zeller and Hildebrandt, 2002), reduced to removing pieces of halving size. Events
//! after the violation cannot have caused it, so they are removed without a run. Faults follow,
//! because they matter most to a reader, then operations, peers, times and magnitudes.
//!
//! Shrinking works because the simulator's random draws are counter-based and separate for each
//! purpose. Removing a part does not change the draws of the rest, so a smaller scenario repeats a
//! part of the failing run.
//!
//! A candidate that violates another invariant is rejected, because it does not explain the
//! original failure. Each trial is one run, and the number of trials is limited. The caller may
//! stop earlier, and then gets the smallest scenario so far.

use std::time::Duration;

use quorate_core::{Bootstrap, GroupProfile};
use quorate_state::ClientLimits;
use serde_json::Value;

use crate::{
    scenario::{
        PeerPlan, Scenario,
        fault::Fault,
        file,
        network_plan::NetworkPlan,
        operation::{Action, Operation},
        packet_faults::PacketFaults,
        permanent,
    },
    util::violation::Violation,
};

/// The limit on runs per shrink. It allows minutes for a short scenario, and most need far fewer.
pub const TRIALS: u64 = 3_000;

/// The limit on rounds over all parts. Removing one part may make another unnecessary.
const ROUNDS: usize = 4;

/// The result of [`shrink`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Shrunk {
    /// The smallest failing scenario that was found.
    pub scenario: Scenario,
    /// The violation in that scenario.
    pub violation: Violation,
    /// The number of runs that shrinking took.
    pub trials: u64,
}

/// Reduces a failing scenario to a smaller one that violates the same invariant.
///
/// `run` runs a candidate and returns its violation. `more` is called before each run with the
/// number of runs so far, and stops the search by returning false.
pub fn shrink(
    scenario: Scenario,
    violation: Violation,
    run: impl FnMut(&Scenario) -> Option<Violation>,
    more: impl FnMut(u64) -> bool,
) -> Shrunk {
    let mut shrinker = Shrinker {
        best: scenario,
        violation,
        trials: 0,
        run,
        more,
        over: false,
    };
    shrinker.cut_tail();
    for _ in 0..ROUNDS {
        let before = shrinker.best.clone();
        shrinker.leave_out(|scenario| &mut scenario.faults);
        shrinker.leave_out(|scenario| &mut scenario.operations);
        shrinker.leave_out(|scenario| &mut scenario.broken);
        shrinker.leave_out(|scenario| &mut scenario.beside);
        for place in 0..shrinker.best.beside.len() {
            shrinker.leave_out(|scenario| &mut scenario.beside[place].operations);
        }
        shrinker.leave_peers_out();
        shrinker.shorten();
        shrinker.calm_down();
        shrinker.soften_faults();
        if shrinker.over || shrinker.best == before {
            break;
        }
    }
    Shrunk {
        scenario: shrinker.best,
        violation: shrinker.violation,
        trials: shrinker.trials,
    }
}

struct Shrinker<R, M> {
    best: Scenario,
    violation: Violation,
    trials: u64,
    run: R,
    more: M,
    over: bool,
}

impl<R, M> Shrinker<R, M>
where
    R: FnMut(&Scenario) -> Option<Violation>,
    M: FnMut(u64) -> bool,
{
    /// Accepts `candidate` if it is valid and violates the same invariant. Returns true if so.
    fn attempt(&mut self, candidate: Scenario) -> bool {
        if self.over || candidate == self.best || file::check(&candidate).is_err() {
            return false;
        }
        if self.trials >= TRIALS || !(self.more)(self.trials) {
            self.over = true;
            return false;
        }
        self.trials += 1;
        let Some(violation) = (self.run)(&candidate) else {
            return false;
        };
        if violation.invariant != self.violation.invariant {
            return false;
        }
        self.best = candidate;
        self.violation = violation;
        self.cut_tail();
        true
    }

    /// Attempts a copy of the best scenario, modified by `change`.
    fn attempt_with(&mut self, change: impl FnOnce(&mut Scenario)) -> bool {
        let mut candidate = self.best.clone();
        change(&mut candidate);
        self.attempt(candidate)
    }

    /// Removes the events after the violation, which cannot have caused it.
    fn cut_tail(&mut self) {
        let end = self.violation.at;
        let best = &mut self.best;
        best.faults.retain(|fault| fault.at <= end);
        best.operations.retain(|operation| operation.at <= end);
        for group in &mut best.beside {
            group.operations.retain(|operation| operation.at <= end);
        }
        best.safety = best.safety.min(end);
    }

    /// Tries to remove items of a list: all of them, then halves, quarters, down to single items.
    fn leave_out<T>(&mut self, list: impl Fn(&mut Scenario) -> &mut Vec<T>) {
        self.attempt_with(|scenario| list(scenario).clear());
        let mut size = list(&mut self.best).len().div_ceil(2);
        while size > 0 && !self.over {
            let mut start = 0;
            while start < list(&mut self.best).len() {
                let end = (start + size).min(list(&mut self.best).len());
                let gone = self.attempt_with(|scenario| {
                    list(scenario).drain(start..end);
                });
                if !gone {
                    start = end;
                }
            }
            size /= 2;
        }
    }

    fn leave_peers_out(&mut self) {
        for peer in (0..self.best.peers.len()).rev() {
            let smaller = without_peer(&self.best, peer, false);
            if !smaller.is_some_and(|smaller| self.attempt(smaller)) {
                // The peer's operations may matter even if the peer does not, so move them.
                let smaller = without_peer(&self.best, peer, true);
                smaller.map(|smaller| self.attempt(smaller));
            }
        }
    }

    /// Tries earlier times for the starts, the faults and the operations.
    fn shorten(&mut self) {
        for peer in 0..self.best.peers.len() {
            self.attempt_with(|scenario| scenario.peers[peer].start = Duration::ZERO);
        }
        while self.attempt_with(|scenario| {
            let ends = |scenario: &Scenario| {
                let fault = scenario.faults.last().map(|fault| fault.at);
                fault.max(scenario.operations.last().map(|one| one.at))
            };
            let end = ends(scenario).unwrap_or_default();
            scenario.safety = end.max(scenario.safety / 2);
        }) {}
        while self.attempt_with(|scenario| {
            scenario.faults.iter_mut().for_each(|fault| fault.at /= 2);
            scenario.operations.iter_mut().for_each(|one| one.at /= 2);
            scenario.safety /= 2;
        }) {}
    }

    /// Tries to remove packet faults, slow machines, small limits and large values.
    fn calm_down(&mut self) {
        let keep_log = self.best.profile.keep_log;
        self.attempt_with(|scenario| {
            scenario.network = NetworkPlan::calm();
            scenario.peers.iter_mut().for_each(calm_peer);
        });
        self.attempt_with(|scenario| scenario.network.weather = PacketFaults::FAIR);
        self.attempt_with(|scenario| scenario.network = NetworkPlan::calm());
        for peer in 0..self.best.peers.len() {
            self.attempt_with(|scenario| calm_peer(&mut scenario.peers[peer]));
        }
        self.attempt_with(|scenario| scenario.client_limits = ClientLimits::default());
        self.attempt_with(|scenario| {
            scenario.profile = GroupProfile {
                keep_log,
                ..GroupProfile::lan()
            };
        });
        self.attempt_with(|scenario| scenario.operations.iter_mut().for_each(plain));
        for number in 0..self.best.operations.len() {
            if number < self.best.operations.len() {
                self.attempt_with(|scenario| plain(&mut scenario.operations[number]));
            }
        }
    }

    /// Halves the durations of each fault, as long as the scenario still fails.
    fn soften_faults(&mut self) {
        let mut number = 0;
        while number < self.best.faults.len() {
            let fault = &self.best.faults[number];
            let half = halved(fault);
            let gone = half.as_ref().is_none_or(|half| half == fault);
            let softer = half.filter(|_| !gone);
            let taken = softer.is_some_and(|softer| {
                self.attempt_with(|scenario| scenario.faults[number] = softer)
            });
            if !taken {
                number += 1;
            }
        }
    }
}

/// Gives a peer exact clocks and a fast machine. Keeps its start time and bootstrap modes.
fn calm_peer(plan: &mut PeerPlan) {
    *plan = PeerPlan {
        machine: plan.machine,
        start: plan.start,
        again: plan.again,
        reads: std::mem::take(&mut plan.reads),
        ..PeerPlan::calm(plan.form)
    };
}

/// Removes an operation's idempotency key, and gives it the smallest value.
fn plain(operation: &mut Operation) {
    operation.client = None;
    match &mut operation.action {
        Action::Insert { size, .. } | Action::Exchange { size, .. } => *size = 8,
        Action::Remove { .. } | Action::Read { .. } | Action::Command { .. } => {}
    }
}

/// Returns the scenario without `peer`. The other peers keep their machine numbers, and therefore
/// their random draws. The peer's operations move to the next peer if `clients_move` is set, and
/// are dropped otherwise.
///
/// Returns `None` for the only peer, and for one of three or more peers with `Expect(2)`.
fn without_peer(scenario: &Scenario, peer: usize, clients_move: bool) -> Option<Scenario> {
    if scenario.peers.len() < 2 {
        return None;
    }
    let mut smaller = scenario.clone();
    for (number, plan) in smaller.peers.iter_mut().enumerate() {
        plan.machine = Some(scenario.machine(number));
    }
    let gone = smaller.peers.remove(peer);
    let pair = Bootstrap::Expect(2);
    let expecting = smaller.peers.iter().filter(|plan| plan.form == pair);
    if gone.form == pair && expecting.count() > 1 {
        return None;
    }
    for plan in &mut smaller.peers {
        if gone.form == pair && plan.form == pair {
            // The other peer now bootstraps alone. In memory, it must not do so after a restart.
            (plan.form, plan.again) = (Bootstrap::Alone, Bootstrap::Join);
            continue;
        }
        for form in [&mut plan.form, &mut plan.again] {
            if let (Bootstrap::Expect(count), Bootstrap::Expect(_)) = (form, gone.form) {
                *count = (*count).saturating_sub(1).max(1);
            }
        }
    }
    let moved = |number: usize| (number != peer).then(|| number - usize::from(number > peer));
    let faults = smaller.faults.iter();
    smaller.faults = faults
        .filter_map(|fault| file::renumber(fault, &moved))
        .collect();
    smaller.broken = permanent::renumber(&smaller.broken, &moved);
    let next = if clients_move {
        Some(peer % smaller.peers.len())
    } else {
        None
    };
    let beside = smaller.beside.iter_mut();
    let beside = beside.map(|group| &mut group.operations);
    for operations in beside.chain([&mut smaller.operations]) {
        operations.retain_mut(|operation| {
            let to = moved(operation.peer).or(next);
            operation.peer = to.unwrap_or_default();
            to.is_some()
        });
    }
    Some(smaller)
}

/// Returns the fault with all its durations halved, in whole milliseconds.
fn halved(fault: &Fault) -> Option<Fault> {
    let mut value = serde_json::to_value(&fault.kind).ok()?;
    let fields = value.as_object_mut()?.values_mut();
    for fields in fields.filter_map(Value::as_object_mut) {
        for field in fields.values_mut() {
            if let Ok(lasts) = serde_json::from_value::<Duration>(field.clone()) {
                let millis = u64::try_from(lasts.as_millis() / 2).ok()?;
                *field = serde_json::to_value(Duration::from_millis(millis)).ok()?;
            }
        }
    }
    Some(Fault {
        at: fault.at,
        kind: serde_json::from_value(value).ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::fault::FaultKind;

    fn violation(invariant: &'static str, at: Duration) -> Violation {
        Violation {
            invariant,
            detail: String::new(),
            peer: None,
            at,
            event: 0,
        }
    }

    /// Stands for a run: fails at the first crash of peer 2's machine that comes after a storm, if
    /// somebody has read before it; without a storm it fails for another reason.
    fn run(scenario: &Scenario) -> Option<Violation> {
        let storm = |fault: &&Fault| matches!(fault.kind, FaultKind::Storm { .. });
        let crash = scenario.faults.iter().find(|fault| match fault.kind {
            FaultKind::Crash { peer, .. } => scenario.machine(peer) == 2,
            _ => false,
        })?;
        let read = scenario
            .operations
            .iter()
            .any(|one| matches!(one.action, Action::Read { .. }) && one.at < crash.at);
        let stormy = scenario
            .faults
            .iter()
            .filter(storm)
            .any(|one| one.at < crash.at);
        match (stormy, read) {
            (true, true) => Some(violation("wanted", crash.at)),
            (false, _) => Some(violation("other", crash.at)),
            (true, false) => None,
        }
    }

    /// A seed whose scenario fails as wanted.
    fn failing() -> (Scenario, Violation) {
        let drawn = (0..200).map(|seed| Scenario::draw(seed, 5, 60));
        drawn
            .filter_map(|scenario| run(&scenario).map(|found| (scenario, found)))
            .find(|(_, found)| found.invariant == "wanted")
            .unwrap()
    }

    #[test]
    fn shrinking_keeps_only_the_causes_of_the_failure() {
        let (scenario, found) = failing();
        assert!(scenario.faults.len() > 5 && scenario.operations.len() > 100);
        let shrunk = shrink(scenario, found, run, |_| true);
        let names: Vec<&str> = shrunk
            .scenario
            .faults
            .iter()
            .map(|one| one.kind.name())
            .collect();
        assert_eq!(names, ["storm", "crash"]);
        assert_eq!(shrunk.scenario.operations.len(), 1);
        assert_eq!(shrunk.scenario.machine(shrunk.scenario.peers.len() - 1), 2);
        assert_eq!(shrunk.violation.invariant, "wanted");
        assert_eq!(run(&shrunk.scenario), Some(shrunk.violation));
        assert!(shrunk.trials < 400, "{} trials", shrunk.trials);
    }

    #[test]
    fn shrinking_stops_at_its_limit() {
        let (scenario, found) = failing();
        let shrunk = shrink(scenario, found, run, |trials| trials < 3);
        assert_eq!(shrunk.trials, 3);
        assert_eq!(run(&shrunk.scenario), Some(shrunk.violation));
    }

    #[test]
    fn removing_a_peer_removes_its_operations_and_faults() {
        let scenario = Scenario::draw(1, 5, 60);
        let smaller = without_peer(&scenario, 1, false).unwrap();
        let machines: Vec<u64> = (0..4).map(|peer| smaller.machine(peer)).collect();
        assert_eq!(machines, [0, 2, 3, 4]);
        let of = |scenario: &Scenario, machine| {
            let at = |one: &&Operation| scenario.machine(one.peer) == machine;
            scenario.operations.iter().filter(at).count()
        };
        for machine in [0, 2, 3, 4] {
            assert_eq!(of(&scenario, machine), of(&smaller, machine));
        }
        assert!(smaller.operations.len() < scenario.operations.len());
        let smaller = without_peer(&scenario, 4, true).unwrap();
        assert_eq!(smaller.operations.len(), scenario.operations.len());
        assert!(smaller.operations.iter().all(|one| one.peer < 4));
    }
}
