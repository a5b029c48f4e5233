//! A device's writes, delivered late, twice and out of order, against a model.

use proptest::prelude::*;

use super::super::{
    CellOp, Collections, Command, CounterOp, CounterView, Declaration, Kind, MapOp, OnceOp, Op,
    OpOutcome, Outcome, Raw, Refusal,
    outbox::{Action, Position, Reply, Step, Verdict, has_lost, position},
};
use crate::{
    limits,
    machine::{ApplyContext, Machine as _, View},
    tree::{Salt, Tree},
    unstable::devices,
};
use quorate_core::{Cursor, Index, Term};

/// A state, its last index and its machine version.
struct Group(Tree, u64, u32);

impl Group {
    fn new(version: u32) -> Self {
        Self(Tree::new(Salt([1; 32])), 0, version)
    }

    fn apply(&mut self, command: &Command<'_>) -> bytes::Bytes {
        self.1 += 1;
        let cursor = Cursor::new(Term(2), Index(self.1));
        let mut cx = ApplyContext::new(&mut self.0, cursor, self.2, None);
        Collections.apply(&mut cx, &command.encode())
    }

    /// Sends write `number` of copy `copy`. Returns a receipt's verdict and index, or the reply.
    fn send(
        &mut self,
        copy: u8,
        (number, acknowledged): (u64, u64),
        action: Option<Action<'_>>,
    ) -> Result<(Verdict, u64), Reply<'static>> {
        let chain = |number: u64| match number {
            0 => [0; 16],
            _ => (u128::from(number) << 8 | u128::from(copy)).to_be_bytes(),
        };
        let (sequence, write) = (number - 1, action.map(|it| (chain(number), it)));
        let chain = chain(sequence);
        let command = Command::Outbox(Step {
            device: [7; 16],
            acknowledged,
            after: Position { sequence, chain },
            write,
        });
        match Outcome::decode(&self.apply(&command)).unwrap() {
            Outcome::Outbox(Reply::Receipt(it)) => Ok((it.verdict, it.cursor.index.0)),
            Outcome::Outbox(Reply::Current) => Err(Reply::Current),
            Outcome::Outbox(Reply::Gap) => Err(Reply::Gap),
            Outcome::Outbox(Reply::Full) => Err(Reply::Full),
            Outcome::Outbox(Reply::Diverged) => Err(Reply::Diverged),
            Outcome::Outbox(Reply::Retired) => Err(Reply::Retired),
            other => panic!("{other:?}"),
        }
    }
}

fn add_one() -> bytes::Bytes {
    let (delta, min, max) = (1, 0, i64::MAX);
    let op = CounterOp::Add { delta, min, max };
    Command::One(Op::Counter { name: "n", op }).encode()
}

proptest! {
    #[test]
    fn a_retired_device_stays_refused(
        steps in prop::collection::vec((0..6_u64, 0..20_u64), 0..40),
        upgrade in 0..10_usize,
    ) {
        let (mut group, add) = (Group::new(3), add_one());
        let (mut writes, mut last_write, mut is_retired) = (0, None, false);
        for (at, (number, before)) in steps.into_iter().enumerate() {
            group.2 = if at < upgrade { 3 } else { 4 };
            if number == 0 {
                let hashes = [[6; 16], [7; 16], [7; 16]];
                let outcome = group.apply(&Command::RetireDevices(Raw(&hashes.concat()), before));
                let retires = group.2 == 4 && !is_retired && writes > 0
                    && last_write.is_none_or(|index| index < before);
                let expected = match group.2 {
                    3 => Outcome::Refused(Refusal::Malformed),
                    _ => Outcome::One(OpOutcome::Count(retires.into())),
                };
                prop_assert_eq!(outcome, expected.encode());
                is_retired |= retires;
            } else {
                let reply = group.send(0, (number, 0), Some(Action::Run(Raw(&add))));
                prop_assert_eq!(reply == Err(Reply::Retired), is_retired);
                if !is_retired && number == writes + 1 {
                    (writes, last_write) = (number, (group.2 == 4).then_some(group.1));
                }
            }
            let view = View::new(&group.0);
            prop_assert_eq!(CounterView::new(view, "n").unwrap().get(), writes as i64);
            let record = devices::records(view, &[0; 16]).next();
            let expected = (writes > 0 && !is_retired).then_some((writes, writes, last_write));
            prop_assert_eq!(record.map(|it| (it.writes, it.receipts, it.last_write)), expected);
            prop_assert_eq!(devices::totals(view).bytes == 10, is_retired);
        }
    }

    #[test]
    fn each_number_is_decided_once(
        sends in prop::collection::vec((1..9_u64, 0..4_u64, any::<bool>()), 0..60),
    ) {
        let (mut group, add) = (Group::new(3), add_one());
        let (mut decided, mut dropped) = (Vec::new(), 0);
        for (number, lag, skips) in sends {
            let last = decided.len() as u64;
            let acknowledged = (number - 1).min(last).saturating_sub(lag);
            let action = if skips { Action::Skip(Raw(b"no")) } else { Action::Run(Raw(&add)) };
            let reply = group.send(0, (number, acknowledged), Some(action));
            if number == last + 1 {
                decided.push((if skips { Verdict::Skipped } else { Verdict::Applied }, group.1));
                dropped = dropped.max(acknowledged);
            }
            let expected = match decided.get(number as usize - 1) {
                _ if number <= dropped => Err(Reply::Diverged),
                receipt => receipt.copied().ok_or(Reply::Gap),
            };
            prop_assert_eq!(reply, expected);
            let applied = decided.iter().filter(|it| it.0 == Verdict::Applied).count();
            let view = View::new(&group.0);
            prop_assert_eq!(CounterView::new(view, "n").unwrap().get(), applied as i64);
            prop_assert_eq!(position(view, &[7; 16]).sequence, decided.len() as u64);
        }
    }
}

#[test]
fn a_copy_and_a_group_that_lost_writes_diverge_and_receipts_are_bounded() {
    let (mut group, add) = (Group::new(3), add_one());
    let run = Some(Action::Run(Raw(&add)));
    assert_eq!(group.send(0, (3, 2), run), Err(Reply::Diverged));
    for number in 1..=limits::RECEIPTS {
        assert!(group.send(0, (number, 0), run).is_ok());
    }
    let (next, items) = (limits::RECEIPTS + 1, group.0.len());
    assert_eq!(group.send(0, (next, 0), run), Err(Reply::Full));
    assert_eq!(group.send(1, (1, 0), run), Err(Reply::Diverged));
    assert_eq!(group.send(1, (next, 0), None), Err(Reply::Diverged));
    assert_eq!(group.send(0, (next, next - 1), None), Err(Reply::Current));
    assert_eq!(group.0.len(), items - limits::RECEIPTS);
}

/// Queues `command` twice under `version`. Returns each stored verdict, and what a sender derives.
fn twice(command: &Command<'_>, version: u32) -> [(Verdict, bool); 2] {
    let (mut tree, command) = (Tree::new(Salt([1; 32])), command.encode());
    [1, 2].map(|device| {
        let step = Command::Outbox(Step {
            device: [device; 16],
            acknowledged: 0,
            after: Position::default(),
            write: Some(([1; 16], Action::Run(Raw(&command)))),
        });
        let cursor = Cursor::new(Term(2), Index(device.into()));
        let mut cx = ApplyContext::new(&mut tree, cursor, version, None);
        match Outcome::decode(&Collections.apply(&mut cx, &step.encode())).unwrap() {
            Outcome::Outbox(Reply::Receipt(it)) => {
                (it.verdict, has_lost(&command, it.detail.map(|it| it.0)))
            }
            other => panic!("{other:?}"),
        }
    })
}

fn transaction(then: Vec<Op<'_>>) -> Command<'_> {
    Command::Transaction {
        conditions: Vec::new(),
        then,
        otherwise: Vec::new(),
    }
}

fn put(value: Raw<'_>, if_absent: bool) -> Op<'_> {
    let (key, expiry) = (Raw(b"k"), None);
    let op = MapOp::Put {
        key,
        value,
        expiry,
        if_absent,
    };
    Op::Map { name: "n", op }
}

#[test]
fn a_lone_write_that_has_lost_is_stored_as_such_from_version_4_on() {
    let (name, applied, large) = ("n", (Verdict::Applied, false), [0; limits::RECEIPT_BYTES]);
    for value in [Raw(b"v"), Raw(&large)] {
        let op = OnceOp::Set(value);
        let (declaration, kind) = (Declaration::CreateJson, Kind::Map);
        let check = Op::Declare {
            kind,
            name,
            declaration,
        };
        for command in [
            Command::One(put(value, true)),
            Command::One(Op::Once { name, op }),
            transaction(vec![check, put(value, true)]),
        ] {
            assert_eq!(twice(&command, 3), [applied, (Verdict::Applied, true)]);
            assert_eq!(
                twice(&command, 4),
                [applied, (Verdict::ConditionFailed, true)]
            );
        }
        let both = transaction(vec![put(value, false), put(value, true)]);
        for command in [Command::One(put(value, false)), both] {
            assert_eq!(twice(&command, 4), [applied; 2]);
        }
    }
    let (expect, value) = (None, Some(Raw(b"v")));
    let op = CellOp::CompareExchange { expect, value };
    let exchange = transaction(vec![Op::Cell { name, op }]);
    assert_eq!(twice(&exchange, 3), [applied, (Verdict::Applied, true)]);
    assert_eq!(twice(&exchange, 4)[1].0, Verdict::ConditionFailed);
}
