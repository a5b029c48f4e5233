//! Operations on many items: range removals, their events, and inserts into one gap of a list.

use std::sync::Arc;

use quorate_core::{Body, Entry, GenesisId, StateOp};

use super::*;
use crate::{Replica, StateHost};

/// Applies one entry to a replica.
fn apply(replica: &mut Replica, body: Body) {
    let term = Term(2);
    replica.execute(StateOp::Apply {
        first: Cursor::new(term, replica.applied().index.next()),
        entries: vec![Entry { term, body }].into(),
        outcomes: false,
    });
}

fn filled_replica(keys: u32) -> Replica {
    let mut replica = Replica::new(Arc::new(Collections));
    let genesis = GenesisId([5; 16]);
    replica.execute(StateOp::Begin { genesis });
    apply(&mut replica, Body::Upgrade { version: 2 });
    let keys: Vec<_> = (0..keys).map(u32::to_be_bytes).collect();
    for keys in keys.chunks(limits::COMMAND_ITEMS) {
        let op = MapOp::Extend(keys.iter().map(|key| (Raw(key), Raw(b"v"))).collect());
        let command = Command::One(Op::Map { name: "m", op });
        apply(&mut replica, Body::Command(command.encode()));
    }
    replica.watch(true);
    replica
}

const CLEAR: Op<'static> = Op::Clear {
    kind: Kind::Map,
    name: "m",
};

#[test]
fn clearing_a_million_keys_reports_one_range_and_frees_them_later() {
    let mut replica = filled_replica(1_000_000);
    apply(&mut replica, Body::Command(Command::One(CLEAR).encode()));
    assert!(replica.tree().len() < 10);
    let changes = replica.take_changes();
    let events = (0..changes.len()).map(|at| event(&changes, at).unwrap().2);
    let (range, count) = (RawRange::default(), 1_000_000);
    assert!(events.eq([Event::RangeRemoved { range, count }, Event::Cleared]));
    let (mut host, mut slices) = (StateHost::new(replica), 0);
    while !host.is_idle() {
        host.begin_turn();
        assert!(host.step().unwrap().into_reply().is_none());
        slices += 1;
    }
    assert!(slices > 100, "freed in {slices} slices");
}

#[test]
fn a_replay_can_ask_for_every_removal() {
    let keys = limits::REPORTED_REMOVALS as u32 + 1;
    let mut replica = filled_replica(keys);
    replica.report_every_removal(true);
    apply(&mut replica, Body::Command(Command::One(CLEAR).encode()));
    let changes = replica.take_changes();
    assert_eq!(
        changes.iter().filter(|it| !is_note(it)).count(),
        keys as usize
    );
}

#[test]
fn a_removal_has_its_cause_also_after_a_filter() {
    let mut fixture = Fixture::new();
    let leased = |key| {
        let (expiry, if_absent) = (Some(lease::Expiry::Lease(LeaseId(1))), false);
        let op = MapOp::Put {
            key: Raw(key),
            value: Raw(b""),
            expiry,
            if_absent,
        };
        Op::Map { name: "m", op }
    };
    fixture.run(&Command::All(vec![grant(1), leased(b"a"), leased(b"b")]));
    fixture.one(CLEAR).unwrap();
    let removed = |key, cause| Event::Removed { key, cause };
    let cleared = [
        removed(b"a", Cause::Cleared),
        removed(b"b", Cause::Cleared),
        Event::Cleared,
    ];
    assert_eq!(fixture.events(), cleared);

    // The lease still lists the cleared keys, but has no claim on a key that is written again.
    fixture.run(&Command::All(vec![
        insert("m", b"a", b""),
        leased(b"c"),
        leased(b"d"),
    ]));
    fixture.one(revoke(1)).unwrap();
    let only_d = [prefix(Kind::Map, "m").unwrap(), b"d".to_vec()].concat();
    assert_eq!(
        fixture.events(),
        [removed(b"c", Cause::Expired), removed(b"d", Cause::Expired)]
    );
    fixture.changes.retain(|change| concerns(change, &only_d));
    assert_eq!(fixture.events(), [removed(b"d", Cause::Expired)]);
    let other = prefix(Kind::Map, "mm").unwrap();
    assert!(
        !fixture
            .changes
            .iter()
            .any(|change| concerns(change, &other))
    );
}

#[test]
fn inserts_into_one_gap_keep_the_order_and_short_keys() {
    let patterns: [fn(u64) -> u64; 3] = [|len| len / 2, |len| len.min(1), |len| len.max(1) - 1];
    for index_at in patterns {
        let (mut fixture, mut model) = (Fixture::new(), Vec::new());
        let values: Vec<_> = (0..20_000_u32).map(u32::to_be_bytes).collect();
        for values in values.chunks(1_000) {
            let ops = values.iter().map(|value| {
                let index = index_at(model.len() as u64);
                model.insert(index as usize, &value[..]);
                Op::List {
                    name: "l",
                    op: ListOp::Insert(index, Raw(value)),
                }
            });
            assert!(matches!(
                fixture.run(&Command::All(ops.collect())),
                Outcome::All(_)
            ));
            assert_eq!(fixture.events().len(), values.len());
        }
        let list = ListView::new(fixture.view(), "l").unwrap();
        assert!(
            list.range(0..u64::MAX)
                .map(|value| value.to_bytes())
                .eq(model)
        );
        let longest = fixture.view().prefix(&[]).map(|(key, _)| key.len()).max();
        assert!(longest < Some(1_000), "{longest:?}");
    }
}

#[test]
fn every_job_that_can_be_pushed_can_be_claimed() {
    let (mut fixture, value) = (Fixture::new(), vec![7; limits::JOB + 1]);
    let queue = |op| Op::Queue { name: "q", op };
    let too_long = queue(QueueOp::Push(Raw(&value)));
    assert_eq!(fixture.one(too_long), Err(Refusal::Value));
    let longest = queue(QueueOp::Push(Raw(&value[1..])));
    assert_eq!(fixture.one(longest), Ok(OpOutcome::Count(1)));
    let claim = queue(QueueOp::Claim(LeaseId(u64::MAX)));
    let claimed = fixture.run(&Command::All(vec![grant(u64::MAX), claim]));
    assert!(matches!(claimed, Outcome::All(all) if matches!(all[1], OpOutcome::Job(Some(_)))));
}

/// An application's machine that has a version 2 of its own, and keeps maps.
struct Embedding;

impl Machine for Embedding {
    fn name(&self) -> &str {
        "embedding"
    }

    fn versions(&self) -> RangeInclusive<u32> {
        1..=2
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes {
        Collections.apply(cx, command)
    }
}

#[test]
fn the_version_of_another_machine_does_not_upgrade_its_maps() {
    let mut replica = Replica::new(Arc::new(Embedding));
    let genesis = GenesisId([5; 16]);
    replica.execute(StateOp::Begin { genesis });
    apply(&mut replica, Body::Upgrade { version: 2 });
    for op in [insert("m", b"k", b"v"), push("l", b"v")] {
        apply(&mut replica, Body::Command(Command::One(op).encode()));
    }
    assert_eq!(replica.view().version(), 2);
    assert_eq!(replica.view().count(&[]), 1);
    assert!(replica.tree().first(&[crate::space::INDEX]).is_none());
}

#[test]
fn a_map_is_registered_again_in_a_new_history() {
    let mut replica = filled_replica(1);
    let write = || Body::Command(Command::One(insert("m", b"k", b"v")).encode());
    apply(&mut replica, write());
    let genesis = GenesisId([6; 16]);
    replica.execute(StateOp::Begin { genesis });
    apply(&mut replica, Body::Upgrade { version: 2 });
    apply(&mut replica, write());
    assert_eq!(replica.tree().prefix(&layout::REGISTRY).len(), 1);
}
