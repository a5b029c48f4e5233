//! Transactions: branches, conditions, rollback and limits.

use super::*;
use crate::space;

fn transaction<'a>(conditions: Vec<Condition<'a>>, then: Vec<Op<'a>>) -> Command<'a> {
    let otherwise = Vec::new();
    Command::Transaction {
        conditions,
        then,
        otherwise,
    }
}

/// Returns whether `test` is true, and checks that its negation is the opposite.
fn is_true(fixture: &mut Fixture, test: Test<'_>) -> bool {
    let condition = Condition::from(test);
    let both = transaction(vec![condition.clone(), !condition], Vec::new());
    match fixture.run(&both) {
        Outcome::Transaction {
            failed: Some(at), ..
        } => at == 1,
        other => panic!("{other:?}"),
    }
}

fn get<'a>(name: &'a str, key: &'a [u8]) -> Op<'a> {
    let op = MapOp::Get(Raw(key));
    Op::Map { name, op }
}

#[test]
fn one_branch_runs_and_sees_its_own_writes() {
    let mut fixture = Fixture::new();
    let (kind, name, key) = (Kind::Map, "m", Raw(b"k"));
    let command = Command::Transaction {
        conditions: vec![!Condition::from(Test::Exists { kind, name, key })],
        then: vec![add("c", 2), add("c", 3), insert(name, b"k", b"v")],
        otherwise: vec![get(name, b"k")],
    };
    let inserted = OpOutcome::Map(MapOutcome::Previous(None));
    let (failed, outcomes) = (
        None,
        vec![OpOutcome::Number(2), OpOutcome::Number(5), inserted],
    );
    assert_eq!(
        fixture.run(&command),
        Outcome::Transaction { failed, outcomes }
    );
    assert_eq!(fixture.events().len(), 3);

    let (created, modified, lease) = (Some(fixture.revision()), Some(fixture.revision()), None);
    let entry = OpOutcome::Entry(Some((
        Raw(b"v"),
        Metadata {
            created,
            modified,
            lease,
        },
    )));
    let (failed, outcomes) = (Some(0), vec![entry]);
    assert_eq!(
        fixture.run(&command),
        Outcome::Transaction { failed, outcomes }
    );
    assert_eq!(fixture.events(), []);
}

#[test]
fn a_refused_operation_undoes_writes_and_range_removals() {
    let mut fixture = Fixture::new();
    fixture.run(&Command::All(vec![
        insert("m", b"k", b"v"),
        push("l", b"v"),
    ]));
    let (kind, name) = (Kind::Map, "m");
    let ops = vec![
        Op::Clear { kind, name },
        Op::Drop { name: "l" },
        add("l", 1),
        add("l", -2),
    ];
    let refused = Outcome::Refused(Refusal::OutOfBounds { value: 1 });
    assert_eq!(fixture.run(&transaction(Vec::new(), ops.clone())), refused);
    assert_eq!(fixture.run(&Command::All(ops)), refused);
}

#[test]
fn a_rollback_restores_the_writes_before_and_after_its_snapshot() {
    let mut fixture = Fixture::new();
    // All these keys together overflow the undo log.
    let keys: Vec<_> = (0..limits::UNDO_BYTES as u32 / 4_000)
        .map(|key| key.to_be_bytes().repeat(1_000))
        .collect();
    let large = vec![7; 2 * limits::INLINE_VALUE as usize];
    fixture.run(&Command::All(vec![
        grant(1),
        insert("m", &keys[0], &large),
        push("l", b"v"),
    ]));
    let (name, kind) = ("l", Kind::List);
    let pop = Op::List {
        name,
        op: ListOp::Pop(End::Front),
    };
    let set = Op::Set {
        name: "s",
        op: SetOp::Insert(Raw(b"k")),
    };
    let remove = Op::Map {
        name: "m",
        op: MapOp::Remove { key: Raw(&keys[0]) },
    };
    for (writes, last) in [
        (1, remove),
        (3, Op::Clear { kind, name }),
        (keys.len(), grant(2)),
    ] {
        let mut ops = vec![pop.clone(), push(name, b"w"), set.clone(), grant(1)];
        ops.extend(keys[..writes].iter().map(|key| insert("m", key, b"new")));
        ops.extend([last, add("c", 1), add("c", -2)]);
        let refused = Outcome::Refused(Refusal::OutOfBounds { value: 1 });
        assert_eq!(fixture.run(&transaction(Vec::new(), ops)), refused);
    }
}

#[test]
fn conditions_test_existence_and_values() {
    let mut fixture = Fixture::new();
    fixture.run(&Command::All(vec![
        insert("m", b"k", b"v"),
        push("l", b"v"),
    ]));
    let (first, second) = (0_u64.to_be_bytes(), 1_u64.to_be_bytes());
    for (kind, name, key, exists) in [
        (Kind::Map, "m", &b"k"[..], true),
        (Kind::Map, "m", b"other", false),
        (Kind::List, "l", &first, true),
        (Kind::List, "l", &second, false),
        (Kind::Cell, "unused", b"", false),
    ] {
        let key = Raw(key);
        assert_eq!(
            is_true(&mut fixture, Test::Exists { kind, name, key }),
            exists
        );
        for (value, is_equal) in [(Raw(b"v"), exists), (Raw(b"1"), false)] {
            assert_eq!(
                is_true(
                    &mut fixture,
                    Test::Value {
                        kind,
                        name,
                        key,
                        value
                    }
                ),
                is_equal
            );
        }
    }
    let (kind, name, key) = (Kind::Map, "l", Raw(b"k"));
    let wrong = transaction(vec![Test::Exists { kind, name, key }.into()], Vec::new());
    let found = Kind::List;
    assert_eq!(
        fixture.run(&wrong),
        Outcome::Refused(Refusal::WrongKind { found })
    );
}

#[test]
fn conditions_compare_revisions_and_numbers() {
    let mut fixture = Fixture::new();
    fixture.run(&Command::All(vec![insert("m", b"k", b"1"), add("c", 7)]));
    let created = fixture.revision();
    fixture.one(insert("m", b"k", b"v")).unwrap();
    let modified = fixture.revision();
    let (kind, name, key) = (Kind::Map, "m", Raw(b"k"));
    for (compare, expected) in [
        (Compare::Equal, [true, false, true, false, false, true]),
        (Compare::Less, [false, true, false, false, true, false]),
        (Compare::Greater, [false, false, false, true, false, false]),
    ] {
        let tests = [
            Test::Created {
                name,
                key,
                compare,
                revision: created,
            },
            Test::Created {
                name,
                key,
                compare,
                revision: modified,
            },
            Test::Modified {
                name,
                key,
                compare,
                revision: modified,
            },
            Test::Modified {
                name,
                key,
                compare,
                revision: created,
            },
            Test::Counter {
                name: "c",
                compare,
                value: 8,
            },
            Test::Len {
                kind,
                name,
                compare,
                len: 1,
            },
        ];
        assert_eq!(tests.map(|test| is_true(&mut fixture, test)), expected);
    }
}

#[test]
fn a_range_is_unchanged_until_a_write_within_it_or_a_new_history() {
    let remove = |key| Op::Map {
        name: "m",
        op: MapOp::Remove { key: Raw(key) },
    };
    for (writes, epoch, expected) in [
        (
            vec![insert("m", b"a", b""), insert("m", b"d", b"")],
            0,
            true,
        ),
        (vec![insert("m", b"b", b"")], 0, false),
        (vec![insert("m", b"c", b"")], 0, false),
        (vec![remove(b"b")], 0, false),
        (vec![remove(b"b"), insert("m", b"c", b"")], 0, false),
        (vec![], 1, false),
    ] {
        let mut fixture = Fixture::new();
        fixture.one(insert("m", b"b", b"")).unwrap();
        let (range, since) = (RawRange::new(b"b", Some(b"d")), fixture.revision());
        fixture.run(&Command::All(writes));
        space::set_epoch(&mut fixture.tree, epoch);
        space::set_epoch(&mut fixture.follower, epoch);
        space::set_epoch(&mut fixture.older, epoch);
        let test = Test::RangeUnchanged {
            name: "m",
            range,
            len: 1,
            since,
        };
        assert_eq!(is_true(&mut fixture, test), expected);
    }
}

#[test]
fn another_collection_is_unchanged_until_any_write() {
    let (mut fixture, name) = (Fixture::new(), "l");
    let (kind, read) = (
        Kind::List,
        Op::List {
            name,
            op: ListOp::Get(0),
        },
    );
    for write in [
        push(name, b"v"),
        push(name, b"v"),
        Op::Clear { kind, name },
        Op::Drop { name },
    ] {
        let test = Test::Unchanged {
            name,
            modified: modified(fixture.view(), name),
        };
        fixture.one(read.clone()).unwrap();
        assert!(is_true(&mut fixture, test.clone()));
        fixture.one(write).unwrap();
        assert!(!is_true(&mut fixture, test));
    }
}

#[test]
fn a_transaction_over_a_limit_is_refused() {
    let mut fixture = Fixture::new();
    let large = vec![1; limits::OUTCOME / 2];
    fixture.run(&Command::All(vec![
        insert("m", b"a", &large),
        insert("m", b"b", &large),
    ]));
    let keys: Vec<_> = (0..limits::COMMAND_ITEMS as u32)
        .map(u32::to_be_bytes)
        .collect();
    let op = MapOp::Extend(keys.iter().map(|key| (Raw(key), Raw(b""))).collect());
    let extend = Op::Map { name: "many", op };
    fixture.one(extend.clone()).unwrap();
    let (range, len, since) = (RawRange::default(), keys.len() as u64, fixture.revision());
    let scan = Condition::from(Test::RangeUnchanged {
        name: "many",
        range,
        len,
        since,
    });
    let reads = vec![add("c", 1), get("m", b"a"), get("m", b"b")];
    let op = MapOp::Range {
        range,
        from: End::Front,
        limit: 2,
    };
    let too_many = limits::TRANSACTION + 1;
    for (command, refusal) in [
        (
            transaction(Vec::new(), reads.clone()),
            Refusal::OutcomeTooLarge,
        ),
        (Command::All(reads), Refusal::OutcomeTooLarge),
        (
            Command::One(Op::Map { name: "m", op }),
            Refusal::OutcomeTooLarge,
        ),
        (
            transaction(Vec::new(), vec![add("c", 1); too_many]),
            Refusal::TooMany,
        ),
        (
            transaction(vec![scan.clone(); too_many], Vec::new()),
            Refusal::TooMany,
        ),
        (
            transaction(vec![scan; 5], Vec::new()),
            Refusal::ScanTooLarge,
        ),
        (
            transaction(Vec::new(), vec![extend; 2]),
            Refusal::TooManyItems,
        ),
    ] {
        assert_eq!(fixture.run(&command), Outcome::Refused(refusal));
    }
    // Version 1 has no limit on outcomes, and its commands keep working.
    let released = Command::All(vec![insert("m", b"a", b""), insert("m", b"b", b"")]);
    assert!(matches!(fixture.run(&released), Outcome::All(_)));
}
