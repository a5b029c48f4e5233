//! Names, listing and dropping, and maps from machine version 1.

use super::*;

/// Returns a first write for each kind, in the order of the kinds' numbers.
fn writes(name: &str) -> [Op<'_>; 8] {
    let it = Raw(b"it");
    let prioritized = PriorityQueueOp::Insert {
        key: it,
        priority: it,
        value: it,
        capacity: None,
        evict: None,
    };
    [
        insert(name, b"it", b"it"),
        Op::Set {
            name,
            op: SetOp::Insert(it),
        },
        push(name, b"it"),
        Op::Cell {
            name,
            op: CellOp::Set(Some(it)),
        },
        Op::Once {
            name,
            op: OnceOp::Set(it),
        },
        add(name, 1),
        Op::PriorityQueue {
            name,
            op: prioritized,
        },
        Op::Queue {
            name,
            op: QueueOp::Push(it),
        },
    ]
}

fn listing(fixture: &Fixture) -> Vec<(String, Kind, u64)> {
    let all = list(fixture.view()).into_iter();
    all.map(|it| (it.name, it.kind, it.len)).collect()
}

#[test]
fn a_name_keeps_its_kind_until_the_collection_is_dropped() {
    let mut fixture = Fixture::new();
    let empty = fixture.digest();
    for (number, write) in (1..).zip(writes("x")) {
        let found = Kind::from_number(number).unwrap();
        fixture.one(write.clone()).unwrap();
        assert_eq!(listing(&fixture), [("x".to_owned(), found, 1)]);
        for other in writes("x").into_iter().filter(|other| *other != write) {
            assert_eq!(fixture.one(other), Err(Refusal::WrongKind { found }));
        }
        assert_eq!(
            fixture.one(Op::Drop { name: "x" }),
            Ok(OpOutcome::Flag(true))
        );
        assert_eq!(fixture.events().last(), Some(&Event::Dropped));
        assert_eq!(fixture.digest(), empty);
    }
    assert_eq!(
        fixture.one(Op::Drop { name: "x" }),
        Ok(OpOutcome::Flag(false))
    );
}

#[test]
fn a_long_name_is_refused_and_a_read_creates_nothing() {
    let (mut fixture, name) = (Fixture::new(), "n".repeat(limits::NAME + 1));
    for op in writes(&name).into_iter().chain([Op::Drop { name: &name }]) {
        assert_eq!(fixture.one(op), Err(Refusal::Name));
    }
    let op = ListOp::Pop(End::Front);
    fixture.one(Op::List { name: "x", op }).unwrap();
    assert!(fixture.tree.is_empty());
    assert_eq!(kind_of(fixture.view(), &name), None);
}

#[test]
fn the_longest_key_of_version_1_is_still_accepted() {
    let mut fixture = Fixture::new();
    let key = vec![7; limits::KEY - 3];
    fixture.one(insert("m", &key[1..], b"")).unwrap();
    assert_eq!(fixture.one(insert("m", &key, b"")), Err(Refusal::Key));
    let op = MapOp::Extend(vec![(Raw(b"fits"), Raw(b"")), (Raw(&key), Raw(b""))]);
    assert_eq!(fixture.one(Op::Map { name: "m", op }), Err(Refusal::Key));
}

#[test]
fn a_map_from_version_1_is_listed_and_has_unknown_revisions() {
    let mut fixture = Fixture::new();
    fixture.version = 1;
    for (name, key) in [("old", b"a"), ("old", b"b"), ("b", b"a")] {
        fixture.one(insert(name, key, b"1")).unwrap();
    }
    for op in writes("new").into_iter().skip(1) {
        assert_eq!(fixture.one(op), Err(Refusal::Malformed));
    }
    fixture.version = 2;
    let found = Kind::Map;
    assert_eq!(
        fixture.one(add("old", 1)),
        Err(Refusal::WrongKind { found })
    );
    fixture.one(add("c", 1)).unwrap();
    let expected = [("b", found, 1), ("c", Kind::Counter, 1), ("old", found, 2)];
    let expected = expected.map(|(name, kind, len)| (name.to_owned(), kind, len));
    assert_eq!(listing(&fixture), expected);

    for _ in 0..2 {
        fixture.one(insert("old", b"a", b"2")).unwrap();
        let map = MapView::new(fixture.view(), "old").unwrap();
        assert_eq!(map.metadata(b"b"), Some(Metadata::default()));
        let Metadata {
            created, modified, ..
        } = map.metadata(b"a").unwrap();
        assert_eq!((created, modified), (None, Some(fixture.revision())));
    }
    assert_eq!(listing(&fixture), expected);
}

#[test]
fn views_and_differences_show_no_bookkeeping() {
    let mut fixture = Fixture::new();
    let before = fixture.tree.clone();
    fixture.one(insert("m", b"k", b"v")).unwrap();
    let key = [prefix(Kind::Map, "m").unwrap(), b"k".to_vec()].concat();
    assert!(fixture.view().prefix(&[]).map(|(key, _)| key).eq([&key]));
    let differences = View::new(&before).differences(fixture.view());
    assert!(differences.map(|it| it.key).eq([&key]));
    let (key, value, cursor) = (key.into(), Some("v".into()), fixture.revision().cursor);
    assert_eq!(fixture.changes, [Change { cursor, key, value }]);
}

#[test]
fn a_revision_reads_back_and_orders_by_epoch_first() {
    let (old, new): (Revision, Revision) =
        ("0.9.900".parse().unwrap(), " 1.2.3\n".parse().unwrap());
    assert!(Revision::ZERO < old && old < new);
    assert_eq!(new.to_string(), "1.2.3");
    for bad in ["", "1.2", "1.2.3.4", "1.2.x"] {
        assert_eq!(bad.parse::<Revision>(), Err(ParseRevisionError));
    }
}

#[test]
fn a_map_is_registered_again_after_a_rollback_or_a_drop() {
    let mut fixture = Fixture::new();
    let write = || insert("m", b"k", b"v");
    let refused = Command::All(vec![write(), write(), add("c", -1)]);
    assert!(matches!(fixture.run(&refused), Outcome::Refused(_)));
    for _ in 0..2 {
        fixture.one(write()).unwrap();
        fixture.one(write()).unwrap();
        assert_eq!(fixture.follower.prefix(&layout::REGISTRY).len(), 1);
        fixture.one(Op::Drop { name: "m" }).unwrap();
    }
}

#[test]
fn only_a_mark_turns_an_existing_collection_into_json_and_only_a_drop_ends_that() {
    use Declaration::{Create, CreateJson, MarkJson, RequireJson};
    let declare = |kind, declaration| Op::Declare {
        kind,
        name: "m",
        declaration,
    };
    let (mut fixture, existed) = (Fixture::new(), |flag| Ok(OpOutcome::Flag(flag)));
    assert_eq!(
        fixture.one(declare(Kind::Map, MarkJson)),
        Err(Refusal::Malformed)
    );
    // Version 1 writes no record for a map.
    fixture.version = 1;
    fixture.one(insert("m", b"k", b"v")).unwrap();
    fixture.version = 3;
    for declaration in [RequireJson, CreateJson] {
        assert_eq!(
            fixture.one(declare(Kind::Map, declaration)),
            Err(Refusal::NotJson)
        );
    }
    let found = Kind::Map;
    assert_eq!(
        fixture.one(declare(Kind::Set, MarkJson)),
        Err(Refusal::WrongKind { found })
    );
    for declaration in [MarkJson, RequireJson, CreateJson, Create] {
        assert_eq!(fixture.one(declare(Kind::Map, declaration)), existed(true));
        fixture
            .one(Op::Clear {
                kind: Kind::Map,
                name: "m",
            })
            .unwrap();
        assert!(list(fixture.view())[0].holds_json);
    }
    for (declaration, expected) in [
        (RequireJson, None),
        (Create, Some(false)),
        (CreateJson, Some(true)),
    ] {
        fixture.one(Op::Drop { name: "m" }).unwrap();
        assert_eq!(
            fixture.one(declare(Kind::List, declaration)),
            existed(false)
        );
        assert_eq!(
            list(fixture.view()).first().map(|it| it.holds_json),
            expected
        );
    }
    // A refused transaction takes the collection that it has created with it.
    let create = Op::Declare {
        kind: Kind::Counter,
        name: "n",
        declaration: CreateJson,
    };
    let refused = fixture.run(&Command::All(vec![create, add("n", -1)]));
    assert_eq!(refused, Outcome::Refused(Refusal::OutOfBounds { value: 0 }));
    assert!(!holds_json(fixture.view(), "n"));
}
