//! Machines whose rows, commands or outcomes cannot be read back.
#![allow(deprecated)] // The deprecated methods are the subject.

use std::{fmt, marker::PhantomData};

use quorate_sim::{Kinds, Simulation, SimulationError, Subject, Violation};
use quorate_state::{ApplyContext, StateMachine, Table, View};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

const DOCUMENTS: Table<u8, Value> = Table::new(7);

/// A machine that applies commands with a function.
struct Applying<C, O>(fn(&mut ApplyContext<'_>) -> O, PhantomData<fn(C)>);

impl<C, O> StateMachine for Applying<C, O>
where
    C: Serialize + DeserializeOwned + Send + 'static,
    O: Serialize + DeserializeOwned + Send + 'static,
{
    type Command = C;
    type Outcome = O;
    type Query = ();
    type Answer = ();

    fn name(&self) -> &str {
        "test.applying"
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, _: C) -> O {
        self.0(cx)
    }

    fn query(&self, _: View<'_>, (): ()) {}
}

fn subject<O>(apply: fn(&mut ApplyContext<'_>) -> O) -> Subject<Applying<u8, O>>
where
    O: Serialize + DeserializeOwned + Send + fmt::Debug + 'static,
{
    Subject::new(move || Applying(apply, PhantomData)).commands(|_| 0)
}

fn violation<O>(subject: &Subject<Applying<u8, O>>) -> Violation {
    let simulation = Simulation::of(subject).faults(Kinds::none()).seconds(5);
    simulation.run(0..1).unwrap().found.remove(0).violation
}

#[test]
fn a_row_that_a_deprecated_method_skips_is_found() {
    let in_apply = subject(|cx| DOCUMENTS.update(cx, &0, |_| json!(1)).is_ok());
    let writing = || subject(|cx| DOCUMENTS.insert(cx, &0, &json!(1)).is_ok());
    let count = |state: View<'_>| {
        assert_eq!(DOCUMENTS.iter(state).count(), 0);
        Ok(())
    };
    let in_invariant = writing().invariant("none", count);
    let in_transition = writing().transition("none", move |step| count(step.after));
    for subject in [in_apply, in_invariant, in_transition] {
        let violation = violation(&subject);
        assert_eq!(violation.invariant, "rows-are-decodable");
        assert!(violation.detail.contains("sequence 7 "), "{violation:?}");
    }
}

#[test]
fn an_outcome_that_cannot_be_read_back_is_found() {
    let violation = violation(&subject(|_| json!(1)));
    assert_eq!(violation.invariant, "outcomes-are-readable");
    assert!(violation.detail.contains("Cbor"), "{violation:?}");
}

#[test]
fn a_command_that_cannot_be_read_back_is_refused() {
    let subject = Subject::new(|| Applying(|_| (), PhantomData)).commands(|_| json!(1));
    let error = Simulation::of(&subject).run(0..1).unwrap_err();
    assert!(
        matches!(&error, SimulationError::Command(why) if why.contains("Cbor")),
        "{error}"
    );
}
