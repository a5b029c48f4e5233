//! State machines that are nondeterministic or panic.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use quorate_sim::{Findings, Kinds, Simulation, Subject};
use quorate_state::{ApplyContext, StateMachine, Table, View};

const LAST: Table<u64, u64> = Table::new(1);

/// The bug of a state machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Mistake {
    /// The outcome depends on a counter outside the replicated state.
    ReturnsHiddenState,
    /// The stored value depends on a counter outside the replicated state.
    StoresHiddenState,
    /// The command 7 causes a panic.
    Panics,
}

struct Counter {
    mistake: Mistake,
    count: Arc<AtomicU64>,
}

impl StateMachine for Counter {
    type Command = u64;
    type Outcome = u64;
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "test.counter"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: u64) -> u64 {
        let count = self.count.fetch_add(1, Ordering::Relaxed);
        let stored = match self.mistake {
            Mistake::StoresHiddenState => count,
            _ => command,
        };
        LAST.try_insert(cx, &0, &stored).unwrap();
        match self.mistake {
            Mistake::ReturnsHiddenState => count,
            Mistake::Panics => {
                assert_ne!(command, 7, "seven is too much");
                0
            }
            Mistake::StoresHiddenState => 0,
        }
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

fn findings_of(mistake: Mistake, count: fn() -> Arc<AtomicU64>) -> Findings {
    let make = move || Counter {
        mistake,
        count: count(),
    };
    let subject = Subject::new(make).commands(|dice| dice.below(10));
    let simulation = Simulation::of(&subject).peers(3).seconds(10);
    simulation.run(0..2).unwrap()
}

#[test]
fn hidden_state_in_an_instance_is_found_by_applying_twice() {
    for mistake in [Mistake::ReturnsHiddenState, Mistake::StoresHiddenState] {
        let findings = findings_of(mistake, Arc::default);
        let finding = &findings.found[0];
        assert_eq!(finding.violation.invariant, "apply-is-repeatable");
        assert_eq!(finding.after, (1, 0, 2), "{findings}");
        let text = findings.to_string();
        assert!(text.contains("in a new instance"), "{text}");
    }
}

#[test]
fn hidden_state_shared_by_all_instances_is_found() {
    static SHARED: std::sync::LazyLock<Arc<AtomicU64>> = std::sync::LazyLock::new(Arc::default);
    let findings = findings_of(Mistake::ReturnsHiddenState, || SHARED.clone());
    assert_eq!(findings.found[0].violation.invariant, "apply-is-repeatable");
    assert_eq!(findings.found[0].after, (1, 0, 1), "{findings}");
}

#[test]
fn a_panic_is_reported_with_its_command_and_location() {
    let findings = findings_of(Mistake::Panics, Arc::default);
    let finding = &findings.found[0];
    assert_eq!(finding.violation.invariant, "apply-does-not-panic");
    assert_eq!(finding.after, (1, 0, 1), "{findings}");
    let detail = &finding.violation.detail;
    assert!(detail.starts_with("7 at ("), "{detail}");
    assert!(detail.contains("nondeterminism.rs:"), "{detail}");
    assert!(detail.contains("seven is too much"), "{detail}");
}

#[test]
fn a_panic_in_an_invariant_is_a_violation() {
    let make = || Counter {
        mistake: Mistake::Panics,
        count: Arc::default(),
    };
    let subject =
        Subject::new(make)
            .commands(|dice| dice.below(5))
            .invariant("below-four", |state| {
                let last = LAST.try_get(state, &0).unwrap().unwrap_or_default();
                assert!(last < 4, "{last} was stored");
                Ok(())
            });
    let simulation = Simulation::of(&subject).faults(Kinds::none()).seconds(5);
    let findings = simulation.run(0..1).unwrap();
    let violation = &findings.found[0].violation;
    assert_eq!(violation.invariant, "below-four");
    assert!(violation.detail.contains("4 was stored"), "{violation:?}");
    assert_eq!(findings.found[0].after, (1, 0, 1), "{findings}");
}
