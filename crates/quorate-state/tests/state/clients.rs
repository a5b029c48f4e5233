//! A command with an idempotency key is applied once, even across a snapshot install.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{
    Applied, Body, ClientSequence, Configuration, Cursor, Entry, FetchId, GenesisId, Incarnation,
    Index, Member, Part, PeerId, Recalled, Remembered, SessionCommand, SessionId, StateDone,
    StateOp, Term, Verdict, Wall,
};
use quorate_state::{
    Collections, Replica,
    collections::{Command, MapOp, MapOutcome, MapView, Op, OpOutcome, Outcome, Raw},
};

const GENESIS: GenesisId = GenesisId([4; 16]);
const SESSION: SessionId = SessionId(3);

fn replica() -> Replica {
    let mut replica = Replica::new(Arc::new(Collections));
    replica.execute(StateOp::Begin { genesis: GENESIS });
    replica
}

fn apply(replica: &mut Replica, body: Body) -> Applied {
    let first = Cursor::new(Term(2), replica.applied().index.next());
    let entry = Entry {
        term: first.term,
        body,
    };
    let op = StateOp::Apply {
        first,
        entries: vec![entry].into(),
        outcomes: true,
    };
    match replica.execute(op) {
        Some(StateDone::Applied { outcomes, .. }) => outcomes[0].clone(),
        done => panic!("{done:?}"),
    }
}

fn name(sequence: u64, open: u64) -> ClientSequence {
    ClientSequence {
        client: Index(2),
        sequence,
        open,
    }
}

fn write(sequence: u64, open: u64, value: &'static str) -> Body {
    let op = MapOp::Insert {
        key: Raw(b"key"),
        value: Raw(value.as_bytes()),
    };
    Body::Named(Box::new(SessionCommand {
        client: name(sequence, open),
        at: Wall(1_000),
        bytes: Command::One(Op::Map { name: "map", op }).encode(),
    }))
}

/// Returns the outcome of an insert whose key had `value` before.
fn found(value: Option<&'static str>) -> Bytes {
    let previous = value.map(|value| Raw(value.as_bytes()));
    Outcome::One(OpOutcome::Map(MapOutcome::Previous(previous))).encode()
}

fn value(replica: &Replica) -> Option<Bytes> {
    let map = MapView::new(replica.view(), "map").expect("the name is short");
    map.get(b"key").map(|value| value.to_bytes())
}

/// A history in which a client was registered at index 2 and has written twice.
fn history() -> Replica {
    let mut replica = replica();
    let member = Member {
        peer: PeerId([1; 32]),
        incarnation: Incarnation(1),
    };
    let configuration = Box::new(Configuration::of_voters(vec![member]));
    apply(&mut replica, Body::Configuration(configuration));
    let registered = apply(&mut replica, Body::Register { at: Wall(1_000) });
    assert_eq!(registered, Applied::Registered);
    let first = apply(&mut replica, write(0, 0, "one"));
    assert_eq!(first, Applied::Outcome(found(None)));
    let second = apply(&mut replica, write(1, 0, "two"));
    assert_eq!(second, Applied::Outcome(found(Some("one"))));
    replica
}

fn recall(replica: &mut Replica, names: Vec<ClientSequence>) -> Vec<Recalled> {
    match replica.execute(StateOp::Recall { names }) {
        Some(StateDone::Recalled { recalled }) => {
            recalled.into_iter().map(|(_, recalled)| recalled).collect()
        }
        done => panic!("{done:?}"),
    }
}

/// Makes another replica from a snapshot of `from`.
fn install(from: &mut Replica) -> Replica {
    let anchor = from.applied();
    let Some(StateDone::Cut { items, .. }) = from.execute(StateOp::Cut { anchor }) else {
        panic!("no snapshot");
    };
    let Some(StateDone::Hashed {
        digest: Some(digest),
        ..
    }) = from.execute(StateOp::Hash { anchor })
    else {
        panic!("no digest after one slice");
    };
    let mut late = replica();
    late.execute(StateOp::Restore {
        session: SESSION,
        anchor,
        items,
        digest,
        genesis: GENESIS,
    });
    let mut start = 0;
    while start < items {
        let (fetch, end) = (FetchId(1), items);
        let part = Part::Items {
            start,
            end,
            offset: 0,
        };
        let read = from.execute(StateOp::Read {
            fetch,
            anchor,
            part,
            max_items: 1_000,
            max_bytes: 1 << 20,
        });
        let Some(StateDone::Read {
            chunk: Some(chunk), ..
        }) = read
        else {
            panic!("{read:?}");
        };
        let verified = late.execute(StateOp::Verify {
            session: SESSION,
            fetch,
            part,
            chunk,
        });
        match verified {
            Some(StateDone::Verified {
                verdict: Verdict::Kept { items, .. },
                ..
            }) => start = items.1,
            done => panic!("{done:?}"),
        }
    }
    let installed = late.execute(StateOp::Install { session: SESSION });
    assert!(
        matches!(
            installed,
            Some(StateDone::Installed {
                restored: Some(_),
                ..
            })
        ),
        "{installed:?}"
    );
    late
}

#[test]
fn a_repeat_changes_nothing_and_returns_the_first_outcome() {
    let mut replica = history();
    let before = replica.tree().len();
    let remembered = Remembered {
        cursor: Cursor::new(Term(2), Index(3)),
        outcome: found(None),
    };
    // The sequence number is used up, so the command's content does not matter.
    let again = apply(&mut replica, write(0, 0, "never"));
    assert_eq!(again, Applied::Repeated(Box::new(remembered)));
    assert_eq!(value(&replica).unwrap(), "two");
    assert_eq!(replica.tree().len(), before);

    // Once the client closes a sequence number, its outcome is dropped and a repeat is refused.
    let third = apply(&mut replica, write(2, 1, "three"));
    assert_eq!(third, Applied::Outcome(found(Some("two"))));
    assert_eq!(apply(&mut replica, write(0, 0, "never")), Applied::Dropped);
    let unregistered = Body::Named(Box::new(SessionCommand {
        client: ClientSequence {
            client: Index(3),
            ..name(9, 0)
        },
        at: Wall(1_000),
        bytes: Bytes::new(),
    }));
    assert_eq!(apply(&mut replica, unregistered), Applied::Expired);
    assert_eq!(value(&replica).unwrap(), "three");
}

#[test]
fn an_installed_snapshot_includes_the_client_table() {
    let mut one = history();
    let mut late = install(&mut one);
    let registered_later = ClientSequence {
        client: Index(99),
        ..name(0, 0)
    };
    let names = vec![name(1, 0), name(5, 0), registered_later];
    let recalled = recall(&mut late, names);
    let remembered = Remembered {
        cursor: Cursor::new(Term(2), Index(4)),
        outcome: found(Some("one")),
    };
    assert_eq!(
        recalled,
        [
            Recalled::Applied(remembered),
            Recalled::NotSeen,
            Recalled::NotSeen
        ]
    );
    for body in [
        write(1, 0, "never"),
        write(3, 0, "three"),
        write(3, 1, "never"),
        write(0, 0, "never"),
        Body::Register { at: Wall(7) },
    ] {
        assert_eq!(apply(&mut one, body.clone()), apply(&mut late, body));
        assert_eq!(one.tree().digest(), late.tree().digest());
    }
    assert_eq!(value(&late).unwrap(), "three");
}
