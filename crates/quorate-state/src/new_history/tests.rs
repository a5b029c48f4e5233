//! Tests of log replay and of the first state of a new history.

use bytes::Bytes;
use quorate_core::{Body, HardState, Incarnation, PeerId, Term, Wall};

use super::*;
use crate::{ApplyContext, View};

/// Stores each command as a key, with the epoch as its value. Panics at an empty command.
struct Epochs;

impl Machine for Epochs {
    fn name(&self) -> &str {
        "test.epochs"
    }

    fn versions(&self) -> RangeInclusive<u32> {
        1..=2
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes {
        assert!(!command.is_empty(), "empty command");
        cx.put(command, &cx.epoch().to_be_bytes()).unwrap();
        Bytes::new()
    }
}

const GROUP: GroupId = GroupId([1; 16]);

fn member(id: u8) -> Member {
    Member {
        peer: PeerId([id; 32]),
        incarnation: Incarnation(id.into()),
    }
}

fn command(text: &'static str) -> Body {
    Body::Command(Bytes::from_static(text.as_bytes()))
}

fn log(genesis: GenesisId, base: Cursor, bodies: Vec<Body>) -> RecoveredGroup {
    let term = base.term.max(Term(2));
    RecoveredGroup {
        group: GROUP,
        genesis: Some(genesis),
        founding: None,
        refused: Vec::new(),
        tombstones: Vec::new(),
        ballot: HardState::default(),
        base,
        configuration: Configuration::default(),
        entries: Vec::from_iter(bodies.into_iter().map(|body| Entry { term, body })),
        floor: None,
    }
}

fn old_log(mut bodies: Vec<Body>) -> RecoveredGroup {
    let voters = Configuration::of_voters(vec![member(1), member(2), member(3)]);
    bodies.insert(0, Body::Configuration(Box::new(voters)));
    log(GenesisId([9; 16]), Cursor::ZERO, bodies)
}

fn replay(checkpoint: Option<Fork>, log: &RecoveredGroup) -> Result<Fork, ReplayError> {
    replay_log(Arc::new(Epochs), checkpoint, log)
}

#[test]
fn a_new_history_keeps_the_machines_state_and_nothing_of_the_old_group() {
    let register = Body::Register { at: Wall(5) };
    let bodies = vec![register, command("a"), Body::Upgrade { version: 2 }];
    let old = replay(None, &old_log(bodies)).unwrap();
    assert!(old.tree.iter().any(|(key, _)| space::is_client_table(key)));
    assert_eq!(space::epoch(&old.tree), 0);

    let first = FirstState::new(old, Origin::new(GROUP, member(2), 7, 1_000)).unwrap();
    let tree = &first.state.tree;
    assert_eq!(first.state.anchor, Cursor::new(Term(3), Index(5)));
    assert_eq!(tree.salt(), salt(first.genesis));
    assert_eq!(space::configuration(tree).unwrap().members(), [member(2)]);
    assert_eq!(space::machine_version(tree), 2);
    assert_eq!(space::history_status(tree), Some(HistoryStatus::Used));
    assert!(!tree.iter().any(|(key, _)| space::is_client_table(key)));

    let next = log(first.genesis, first.state.anchor, vec![command("b")]);
    let next = replay(Some(first.state), &next).unwrap();
    let epoch_of = |key: &[u8]| View::new(&next.tree).get(key).unwrap().to_bytes();
    assert_eq!(epoch_of(b"a")[..], 0_u64.to_be_bytes());
    assert_eq!(epoch_of(b"b")[..], 1_000_u64.to_be_bytes());

    let slow_clock = FirstState::new(next, Origin::new(GROUP, member(2), 8, 3)).unwrap();
    assert_eq!(slow_clock.epoch, 1_001);
}

#[test]
fn a_checkpoint_replaces_the_entries_that_it_covers_even_beyond_the_log() {
    let whole = old_log(vec![command("a"), command("b")]);
    let short = old_log(vec![command("a")]);
    let (end, middle) = (replay(None, &whole).unwrap(), replay(None, &short).unwrap());
    for (checkpoint, log) in [(middle, &whole), (end.clone(), &short)] {
        let state = replay(Some(checkpoint), log).unwrap();
        assert_eq!(state.anchor, end.anchor);
        assert_eq!(state.tree.digest(), end.tree.digest());
    }
}

#[test]
fn a_log_that_cannot_be_replayed_gives_the_reason() {
    let base = Cursor::new(Term(2), Index(10));
    let compacted = replay(None, &log(GenesisId([9; 16]), base, Vec::new()));
    assert_eq!(compacted.unwrap_err(), ReplayError::NoState { base });
    let newer = old_log(vec![Body::Upgrade { version: 3 }, command("a")]);
    let newer = replay(None, &newer).unwrap_err();
    assert!(matches!(newer, ReplayError::Version { version: 3, .. }));
    let panicked = replay(None, &old_log(vec![command("")])).unwrap_err();
    assert!(matches!(panicked, ReplayError::Panicked { .. }));
}
