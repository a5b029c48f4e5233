//! Checks client histories with an independent linearizability checker.
//!
//! The simulator's own oracle knows the log. The checker of `todc-utils` (Wing and Gong's algorithm
//! with Lowe's memoization) sees only requests and replies, so it shares no assumptions with the
//! oracle. Linearizability is local (Herlihy and Wing 1990), so each key is checked alone.
//!
//! An operation with an unknown outcome may take effect at any later time, or never. Its response
//! is placed at the end of the history, because no client can tell "last" from "never".

use std::{collections::BTreeMap, time::Duration};

use quorate_core::Bootstrap;
use quorate_sim::{
    Canary, DurationRange, Keep, Scenario, Storage, World,
    history::{Event, Function, Kind, Value},
    run_scenario,
};
use todc_utils::{
    linearizability::{
        WGLChecker,
        history::{Action, History},
    },
    specifications::Specification,
};

/// The sequential specification of one key.
struct Register;

/// An operation on one key.
#[derive(Clone, PartialEq, Debug)]
enum Op {
    Read(Option<String>),
    Write(Option<String>),
    Cas(Option<String>, Option<String>),
    /// A compare-and-swap with an unknown outcome.
    UnknownCas(Option<String>, Option<String>),
}

impl Specification for Register {
    type State = Option<String>;
    type Operation = Op;

    fn init() -> Self::State {
        None
    }

    fn apply(operation: &Op, state: &Self::State) -> (bool, Self::State) {
        match operation {
            Op::Read(found) => (found == state, state.clone()),
            Op::Write(value) => (true, value.clone()),
            Op::Cas(old, new) => (old == state, new.clone()),
            Op::UnknownCas(old, new) if old == state => (true, new.clone()),
            Op::UnknownCas(..) => (true, state.clone()),
        }
    }
}

fn op(event: &Event) -> Op {
    match (event.f, &event.value) {
        (Function::Read, Value::One(value)) => Op::Read(value.clone()),
        (Function::Write, Value::One(value)) => Op::Write(value.clone()),
        (_, Value::Pair([old, new])) if event.kind == Kind::Info => {
            Op::UnknownCas(old.clone(), new.clone())
        }
        (_, Value::Pair([old, new])) => Op::Cas(old.clone(), new.clone()),
        (Function::Cas, value) => panic!("an exchange of {value:?}"),
    }
}

/// The most operations with an unknown outcome that are checked per key. The search may try each of
/// them at every later position, so the history is truncated after this many.
const MAX_UNKNOWN: usize = 6;

/// The most operations that are checked per key, which also bounds the search.
const MAX_OPERATIONS: usize = 120;

/// Returns the calls and responses of each key, in the checker's format.
fn by_key(events: &[Event]) -> BTreeMap<String, Vec<(usize, Action<Op>)>> {
    let mut ends: BTreeMap<u64, Vec<&Event>> = BTreeMap::new();
    for event in events.iter().filter(|event| event.kind != Kind::Invoke) {
        ends.entry(event.process).or_default().push(event);
    }
    let mut keys: BTreeMap<String, KeyHistory> = BTreeMap::new();
    for event in events {
        // The operation's result is the next completion of the same process.
        let of_process = ends[&event.process].iter();
        let end = *of_process
            .clone()
            .find(|end| end.index >= event.index)
            .unwrap();
        let checked = keys.entry(event.key.clone()).or_default();
        match (event.kind, end.kind) {
            // Failed operations and unanswered reads constrain nothing.
            (_, Kind::Fail) => {}
            (_, Kind::Info) if event.f == Function::Read => {}
            (Kind::Invoke, _) => checked.call(end),
            _ => checked.respond(end),
        }
    }
    let whole = keys.into_iter().map(|(key, checked)| (key, checked.end()));
    whole.collect()
}

/// The checked operations of one key.
#[derive(Default)]
struct KeyHistory {
    actions: Vec<(usize, Action<Op>)>,
    open: BTreeMap<u64, Op>,
    begun: usize,
    unknown: usize,
}

impl KeyHistory {
    fn call(&mut self, end: &Event) {
        if self.begun < MAX_OPERATIONS && self.unknown < MAX_UNKNOWN {
            self.begun += 1;
            self.unknown += usize::from(end.kind == Kind::Info);
            self.open.insert(end.process, op(end));
            self.actions
                .push((end.process as usize, Action::Call(op(end))));
        }
    }

    fn respond(&mut self, end: &Event) {
        if end.kind == Kind::Ok
            && let Some(op) = self.open.remove(&end.process)
        {
            self.actions
                .push((end.process as usize, Action::Response(op)));
        }
    }

    /// Appends a response for each unanswered operation.
    fn end(mut self) -> Vec<(usize, Action<Op>)> {
        for (process, op) in self.open {
            self.actions.push((process as usize, Action::Response(op)));
        }
        self.actions
    }
}

/// Returns the keys whose histories are not linearizable.
fn non_linearizable_keys(events: &[Event]) -> Vec<String> {
    let checked = by_key(events)
        .into_iter()
        .filter(|(_, actions)| !actions.is_empty());
    checked
        .filter(|(_, actions)| {
            !WGLChecker::<Register>::is_linearizable(History::from_actions(actions.clone()))
        })
        .map(|(key, _)| key)
        .collect()
}

fn history(seed: u64) -> Vec<Event> {
    let mut scenario = Scenario::draw(seed, 3, 5);
    // Dozens of operations queue up while a state loads, and the search would try every order.
    for plan in &mut scenario.peers {
        plan.load_delay = Duration::ZERO;
    }
    let report = run_scenario(scenario, 5, Keep::History);
    assert!(report.violations.is_empty(), "{report}");
    report.history
}

#[test]
#[ignore = "slow"]
fn histories_of_generated_scenarios_are_linearizable() {
    let mut seen: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for seed in 0..24 {
        let events = history(seed);
        assert_eq!(
            non_linearizable_keys(&events),
            Vec::<String>::new(),
            "seed {seed}"
        );
        for event in &events {
            let f = match event.f {
                Function::Read => "read",
                Function::Write => "write",
                Function::Cas => "cas",
            };
            let kind = match event.kind {
                Kind::Invoke => "invoke",
                Kind::Ok => "ok",
                Kind::Fail => "fail",
                Kind::Info => "info",
            };
            *seen.entry((f, kind)).or_default() += 1;
        }
    }
    for what in [
        ("read", "ok"),
        ("write", "ok"),
        ("write", "info"),
        ("cas", "ok"),
        ("cas", "fail"),
    ] {
        let count = seen.get(&what).copied().unwrap_or_default();
        assert!(
            count > 20,
            "{what:?} {count} times: the samples show little, {seen:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_read_that_is_changed_to_an_older_value_is_not_linearizable() {
    let mut changed = 0;
    for seed in 0..24 {
        let mut events = history(seed);
        // A read that starts after two sequential writes of its key cannot return the first value.
        if let Some((read, stale)) = stale_read(&events) {
            events[read].value = Value::One(stale);
            assert!(
                !non_linearizable_keys(&events).is_empty(),
                "seed {seed}, event {read}"
            );
            changed += 1;
        }
    }
    assert!(
        changed > 3,
        "{changed} histories were changed: that shows little"
    );
}

#[test]
fn the_independent_checker_finds_a_planted_stale_read() {
    use quorate_sim::Action::{Insert, Read};
    const TIMEOUT: Duration = Duration::from_secs(4);
    let mut scenario = Scenario::calm(0, Storage::Disk, &[Bootstrap::Expect(3); 3]);
    scenario.bug = Some(Canary::ReadBeforeOwnEntry);
    // The next leader confirms a read long before its first entry is durable.
    for plan in &mut scenario.peers {
        plan.disk_delay = DurationRange::micros(20_000, 21_000);
    }
    let mut world = World::new(scenario, Keep::History);
    world.run_for(TIMEOUT);
    let leader = world.leader().unwrap();
    let write = world
        .ask(leader, Insert { key: 0, size: 16 }, TIMEOUT)
        .unwrap();
    while world.client_result(write).is_none() && world.violation().is_none() {
        world.run_for(Duration::from_micros(100));
    }
    // The followers have not yet heard that the write is committed.
    world.kill(leader);
    for follower in [(leader + 1) % 3, (leader + 2) % 3] {
        let (key, linearizable) = (0, true);
        world.ask(follower, Read { key, linearizable }, TIMEOUT);
    }
    world.run_for(TIMEOUT);
    let report = world.report(0);
    assert!(!report.violations.is_empty(), "{report}");
    // The violation ends the run before the other read has its answer.
    let has_ended = |event: &&Event| {
        let later = report.history.iter().filter(|it| it.index >= event.index);
        let mut ends = later.filter(|it| it.kind != Kind::Invoke);
        ends.any(|it| it.process == event.process)
    };
    let history = Vec::from_iter(report.history.iter().filter(has_ended).cloned());
    assert_eq!(non_linearizable_keys(&history).len(), 1, "{history:?}");
}

#[test]
fn a_refusal_before_bootstrap_is_not_recorded_as_a_second_history() {
    for seed in (0..8).filter(|seed| !Scenario::draw(*seed, 3, 5).apart) {
        assert!(
            history(seed).iter().all(|event| !event.key.contains('@')),
            "seed {seed}"
        );
    }
}

/// Returns the index of a read's completion, and a value that was overwritten before the read.
fn stale_read(events: &[Event]) -> Option<(usize, Option<String>)> {
    let begin = |end: &Event| {
        let of = |one: &&Event| one.process == end.process && one.index < end.index;
        events.iter().rev().find(of).map(|one| one.index)
    };
    let reads = events
        .iter()
        .filter(|one| one.f == Function::Read && one.kind == Kind::Ok);
    reads.into_iter().find_map(|read| {
        let began = begin(read)?;
        let writes: Vec<&Event> = events
            .iter()
            .filter(|one| one.key == read.key && one.f == Function::Write)
            .filter(|one| one.kind == Kind::Ok && one.index < began)
            .collect();
        let first = writes.first()?;
        let later = writes
            .iter()
            .any(|one| begin(one).is_some_and(|at| at > first.index));
        let fresh = read.value != first.value;
        let Value::One(stale) = first.value.clone() else {
            return None;
        };
        (later && fresh && stale.is_some()).then_some((read.index as usize, stale))
    })
}

fn event(index: u64, process: u64, kind: Kind, f: Function, value: Value) -> Event {
    Event {
        index,
        time: index,
        process,
        kind,
        f,
        key: "1".to_owned(),
        value,
    }
}

/// Numbers events and gives them one key.
fn history_of(events: &[(u64, Kind, Function, Value)]) -> Vec<Event> {
    let numbered = (0..).zip(events.iter().cloned());
    numbered
        .map(|(index, (process, kind, f, value))| event(index, process, kind, f, value))
        .collect()
}

fn one(value: &str) -> Value {
    Value::One(Some(value.to_owned()))
}

#[test]
fn an_unknown_write_may_happen_later_or_never_but_not_before_it_began() {
    let unknown = [
        (0, Kind::Invoke, Function::Write, one("a")),
        (0, Kind::Info, Function::Write, one("a")),
    ];
    let read = |value: Value| {
        [
            (1, Kind::Invoke, Function::Read, Value::One(None)),
            (1, Kind::Ok, Function::Read, value),
        ]
    };
    let none = || read(Value::One(None));
    let later = [&unknown[..], &none(), &read(one("a"))].concat();
    assert!(non_linearizable_keys(&history_of(&later)).is_empty());
    let never = [&unknown[..], &none(), &none()].concat();
    assert!(non_linearizable_keys(&history_of(&never)).is_empty());
    let before = [&read(one("a"))[..], &unknown].concat();
    assert_eq!(non_linearizable_keys(&history_of(&before)), ["1"]);
    let undone = [&unknown[..], &read(one("a")), &none()].concat();
    assert_eq!(non_linearizable_keys(&history_of(&undone)), ["1"]);
}

#[test]
fn an_acknowledged_cas_must_have_matched_its_expected_value() {
    let pair =
        |old: Option<&str>, new: &str| Value::Pair([old.map(str::to_owned), Some(new.to_owned())]);
    let write = [
        (0, Kind::Invoke, Function::Write, one("a")),
        (0, Kind::Ok, Function::Write, one("a")),
    ];
    let cas = |old, kind| {
        [
            (1, Kind::Invoke, Function::Cas, pair(old, "b")),
            (1, kind, Function::Cas, pair(old, "b")),
        ]
    };
    let good = [&write[..], &cas(Some("a"), Kind::Ok)].concat();
    assert!(non_linearizable_keys(&history_of(&good)).is_empty());
    let bad = [&write[..], &cas(None, Kind::Ok)].concat();
    assert_eq!(non_linearizable_keys(&history_of(&bad)), ["1"]);
    let unknown = [&write[..], &cas(None, Kind::Info)].concat();
    assert!(non_linearizable_keys(&history_of(&unknown)).is_empty());
}

#[test]
fn events_serialize_in_the_format_of_external_checkers() {
    let line = event(3, 1, Kind::Invoke, Function::Read, Value::One(None)).to_json();
    assert_eq!(
        line,
        r#"{"index":3,"time":3,"process":1,"type":"invoke","f":"read","key":"1","value":null}"#
    );
    let pair = Value::Pair([None, Some("7".to_owned())]);
    let line = event(4, 2, Kind::Ok, Function::Cas, pair).to_json();
    assert!(
        line.contains(r#""type":"ok","f":"cas","key":"1","value":[null,"7"]"#),
        "{line}"
    );
}

#[test]
fn a_process_is_sequential_and_ends_at_an_unknown_outcome() {
    for seed in 0..6 {
        let mut open: BTreeMap<u64, bool> = BTreeMap::new();
        let events = history(seed);
        assert!(events.is_sorted_by_key(|event| event.time));
        for (number, event) in events.iter().enumerate() {
            assert_eq!(event.index, number as u64);
            let before = open.get(&event.process).copied();
            match event.kind {
                Kind::Invoke => assert!(!before.unwrap_or(false), "{event:?}"),
                _ => assert_eq!(before, Some(true), "{event:?}"),
            }
            // A process is never reused after an unknown outcome.
            open.insert(
                event.process,
                matches!(event.kind, Kind::Invoke | Kind::Info),
            );
        }
    }
}
