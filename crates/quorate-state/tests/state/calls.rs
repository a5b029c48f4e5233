//! Machine version 5: the attempts of calls, against a model and as a stored log.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use quorate_core::{Applied, Body, ClientSequence, Index};
use quorate_state::collections::{
    Command, Compare, CounterOp, Op, Outcome, Raw, Refusal, Test,
    outbox::{Action, Position, Reply, Step},
};
use quorate_state::unstable::call::{Commit, Failure};

use crate::guards::Group;

/// The hash of the commands of [`a_stored_log_of_version_5_gives_the_same_digest`], and the state's
/// digest.
const FIXTURE: (&str, &str) = (
    "11a72064ca6133ccb77ba739379d0daa50fd85bf24d0be0549f01973031b6790",
    "767ac961c484964a152a3014fe6814013f55ef8c2e4dbbaab584bce4f38c7123",
);

/// Returns an attempt that has read the counter as `seen`. It adds `delta`, or refuses for 0.
fn attempt(seen: i64, delta: i64) -> Commit<'static> {
    let name = "counter";
    let read = Test::Counter {
        name,
        compare: Compare::Equal,
        value: seen,
    };
    let op = CounterOp::Add {
        delta,
        min: i64::MIN,
        max: i64::MAX,
    };
    Commit {
        conditions: vec![read.into()],
        reads: 1,
        ops: Vec::from_iter((delta != 0).then_some(Op::Counter { name, op })),
        result: match delta {
            0 => Err((Failure::Refused, "no")),
            1.. => Ok("true"),
            _ => Ok("false"),
        },
    }
}

/// An even call has an idempotency key, and an odd call is the first write of a device.
fn command(call: u8, commit: Commit<'_>) -> Bytes {
    let bytes = Command::Call(commit).encode();
    if call.is_multiple_of(2) {
        return bytes;
    }
    let write = Some(([1; 16], Action::Call(Raw(&bytes))));
    Command::Outbox(Step {
        device: [call; 16],
        acknowledged: 0,
        after: Position::default(),
        write,
    })
    .encode()
}

fn send(group: &mut Group, client: Index, call: u8, bytes: Bytes) -> Bytes {
    let client = ClientSequence {
        client,
        sequence: u64::from(call) + 1,
        open: 1,
    };
    let applied = if call.is_multiple_of(2) {
        group.send(quorate_core::Command { client, bytes })
    } else {
        group.apply(Body::Command(bytes))
    };
    let outcome = match applied {
        Applied::Outcome(outcome) => outcome,
        Applied::Repeated(first) => first.outcome,
        other => panic!("{other:?}"),
    };
    match Outcome::decode(&outcome).unwrap() {
        Outcome::Outbox(Reply::Receipt(receipt)) => outcome.slice_ref(receipt.detail.unwrap().0),
        _ => outcome,
    }
}

proptest! {
    #[test]
    fn the_first_attempt_without_a_conflict_decides_a_call(
        attempts in prop::collection::vec((0..12_u8, -1..=1_i64, -1..=1_i64), 0..80)
    ) {
        let mut group = Group::new(5);
        let client = group.register(1).unwrap();
        let mut counter = 0;
        let mut decided = BTreeMap::new();
        for (call, error, delta) in attempts {
            let commit = attempt(counter + error, delta);
            if error == 0 && !decided.contains_key(&call) {
                counter += delta;
                decided.insert(call, Outcome::Call(commit.result));
            }
            let expected = decided.get(&call).unwrap_or(&Outcome::Conflict(0)).encode();
            prop_assert_eq!(send(&mut group, client, call, command(call, commit)), expected);
        }
    }
}

#[test]
fn version_4_refuses_calls_as_its_release_does() {
    let mut group = Group::new(4);
    let client = group.register(1).unwrap();
    for call in [0, 1] {
        let outcome = send(&mut group, client, call, command(call, attempt(0, 1)));
        assert_eq!(outcome, Outcome::Refused(Refusal::Malformed).encode());
    }
}

#[test]
fn a_stored_log_of_version_5_gives_the_same_digest() {
    let mut group = Group::new(5);
    let client = group.register(1).unwrap();
    let unmet_requirement = Commit {
        reads: 0,
        ..attempt(9, 1)
    };
    let attempts = [
        (0, attempt(9, 1)),
        (0, attempt(0, 1)),
        (1, attempt(0, 1)),
        (1, attempt(1, 1)),
        (2, attempt(2, 0)),
        (3, unmet_requirement),
    ];
    let mut log = blake3::Hasher::new();
    for (call, commit) in attempts {
        let bytes = command(call, commit);
        log.update(&bytes);
        send(&mut group, client, call, bytes);
    }
    let digest = group.0.tree().digest().to_string();
    assert_eq!((log.finalize().to_hex().as_str(), digest.as_str()), FIXTURE);
}
