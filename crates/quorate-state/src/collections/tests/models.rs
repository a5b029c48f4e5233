//! Each collection against a model from the standard library: outcomes, views and events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proptest::prelude::*;

use super::*;

const NAME: &str = "it";

/// The random input of one operation. `choice` selects the operation.
#[derive(Clone, Debug)]
struct Step {
    choice: u8,
    key: Vec<u8>,
    other: Vec<u8>,
    value: Vec<u8>,
    numbers: (u64, u64),
    end: End,
}

fn steps(choices: u8) -> impl Strategy<Value = Vec<Step>> {
    let bytes = || prop::collection::vec(prop::sample::select(&[0_u8, 1, 0xff][..]), 0..3);
    let end = prop_oneof![Just(End::Front), Just(End::Back)];
    let step = (
        0..choices,
        bytes(),
        bytes(),
        bytes(),
        (0..6_u64, 0..6_u64),
        end,
    );
    let step = step.prop_map(|(choice, key, other, value, numbers, end)| Step {
        choice,
        key,
        other,
        value,
        numbers,
        end,
    });
    prop::collection::vec(step, 0..60)
}

impl Step {
    fn range(&self) -> RawRange<'_> {
        RawRange::new(&self.key, (self.end == End::Front).then_some(&self.other))
    }

    fn in_range(&self, key: &[u8]) -> bool {
        key >= &self.key[..] && self.range().end.is_none_or(|end| key < end.0)
    }
}

/// Returns a fixture with neighbors on both sides of the collection under test.
fn fixture() -> Fixture {
    let mut fixture = Fixture::new();
    for op in [
        insert("a", b"", b"1"),
        insert("iu", b"", b"2"),
        push("is", b"3"),
    ] {
        fixture.one(op).unwrap();
    }
    fixture
}

fn clear(kind: Kind) -> Op<'static> {
    Op::Clear { kind, name: NAME }
}

fn raw(value: Option<&Vec<u8>>) -> Option<Raw<'_>> {
    value.map(|value| Raw(value))
}

fn count(count: usize) -> OpOutcome<'static> {
    OpOutcome::Count(count as u64)
}

/// Applies the last command's events to a copy of a map, a set or a cell.
fn follow(fixture: &Fixture, copy: &mut BTreeMap<Vec<u8>, Vec<u8>>) {
    for event in fixture.events() {
        match event {
            Event::Put { key, value } => drop(copy.insert(key.to_vec(), value.to_vec())),
            Event::Removed { key, .. } => assert!(copy.remove(key).is_some()),
            Event::Cleared => copy.clear(),
            other => panic!("{other:?}"),
        }
    }
}

/// A map's values with their created and modified revisions.
type MapModel = BTreeMap<Vec<u8>, (Vec<u8>, Revision, Revision)>;

fn map_step(fixture: &mut Fixture, model: &mut MapModel, step: &Step) {
    let (key, other, value) = (Raw(&step.key), Raw(&step.other), Raw(&step.value));
    let now = Revision::new(0, Cursor::new(Term(1), Index(fixture.index + 1)));
    let put = |model: &mut MapModel, key: &Vec<u8>| {
        let created = model.get(key).map_or(now, |(_, created, _)| *created);
        model.insert(key.clone(), (step.value.clone(), created, now));
    };
    let before = model.clone();
    let old = raw(before.get(&step.key).map(|(value, ..)| value));
    let previous = OpOutcome::Map(MapOutcome::Previous(old));
    let (op, expected) = match step.choice {
        0..4 => {
            let if_absent = step.choice == 0;
            if !if_absent || old.is_none() {
                put(model, &step.key);
            }
            let expiry = None;
            let op = MapOp::Put {
                key,
                value,
                expiry,
                if_absent,
            };
            (op, previous)
        }
        4 => {
            model.remove(&step.key);
            (MapOp::Remove { key }, previous)
        }
        5 => {
            let (expect, value) = ((step.end == End::Front).then_some(other), Some(value));
            let swapped = old == expect;
            if swapped {
                put(model, &step.key);
            }
            let current = if swapped { value } else { old };
            let outcome = OpOutcome::Map(MapOutcome::Exchanged { swapped, current });
            (MapOp::CompareExchange { key, expect, value }, outcome)
        }
        6 => {
            put(model, &step.key);
            put(model, &step.other);
            let items = vec![(key, value), (other, value)];
            (MapOp::Extend(items), count(model.len() - before.len()))
        }
        7 => {
            model.retain(|key, _| ![&step.key, &step.other].contains(&key));
            let removed = count(before.len() - model.len());
            (MapOp::RemoveMany(vec![key, other]), removed)
        }
        8 => {
            model.retain(|key, _| !step.in_range(key));
            let removed = count(before.len() - model.len());
            (MapOp::RemoveRange(step.range()), removed)
        }
        _ => {
            let items = before.iter().rev().filter(|(key, _)| step.in_range(key));
            let items = items.map(|(key, (value, ..))| (Raw(key), Raw(value)));
            let (range, from, limit) = (step.range(), End::Back, 2);
            (
                MapOp::Range { range, from, limit },
                OpOutcome::Items(items.take(2).collect()),
            )
        }
    };
    assert_eq!(fixture.one(Op::Map { name: NAME, op }), Ok(expected));
}

fn set_step(fixture: &mut Fixture, model: &mut BTreeSet<Vec<u8>>, step: &Step) {
    let (key, both, len) = (Raw(&step.key), [&step.key, &step.other], model.len());
    let (op, expected) = match step.choice {
        0..3 => (
            SetOp::Insert(key),
            OpOutcome::Flag(model.insert(step.key.clone())),
        ),
        3 => (SetOp::Remove(key), OpOutcome::Flag(model.remove(&step.key))),
        4 => (
            SetOp::Contains(key),
            OpOutcome::Flag(model.contains(&step.key)),
        ),
        5 => {
            model.extend(both.map(Vec::clone));
            (
                SetOp::Extend(vec![key, Raw(&step.other)]),
                count(model.len() - len),
            )
        }
        6 => {
            model.retain(|key| !both.contains(&key));
            (
                SetOp::RemoveMany(vec![key, Raw(&step.other)]),
                count(len - model.len()),
            )
        }
        _ => {
            model.retain(|key| !step.in_range(key));
            (SetOp::RemoveRange(step.range()), count(len - model.len()))
        }
    };
    assert_eq!(fixture.one(Op::Set { name: NAME, op }), Ok(expected));
}

fn list_step(fixture: &mut Fixture, model: &mut VecDeque<Vec<u8>>, step: &Step) {
    let (value, (index, second), before) = (Raw(&step.value), step.numbers, model.clone());
    let (at, len) = (index as usize, model.len() as u64);
    let old = OpOutcome::Value(raw(before.get(at)));
    let check = |index, end| {
        (index < end)
            .then_some(())
            .ok_or(Refusal::OutOfRange { index, len })
    };
    let (op, expected) = match (step.choice, step.end) {
        (0..2, end) => {
            let at = if end == End::Front { 0 } else { before.len() };
            model.insert(at, step.value.clone());
            (ListOp::Push(end, value), Ok(count(model.len())))
        }
        (2, end) => {
            let at = if end == End::Front {
                0
            } else {
                before.len().wrapping_sub(1)
            };
            model.remove(at);
            (ListOp::Pop(end), Ok(OpOutcome::Value(raw(before.get(at)))))
        }
        (3..6, _) => {
            let done = check(index, len + 1).map(|()| model.insert(at, step.value.clone()));
            (ListOp::Insert(index, value), done.map(|()| OpOutcome::Done))
        }
        (6, _) => {
            model.remove(at);
            (ListOp::Remove(index), check(index, len).map(|()| old))
        }
        (7, _) => {
            let done = check(index, len).map(|()| model[at].clone_from(&step.value));
            (ListOp::Set(index, value), done.map(|()| old))
        }
        (8, _) => {
            let done = check(index, len).and(check(second, len));
            let done = done.map(|()| model.swap(at, second as usize));
            (ListOp::Swap(index, second), done.map(|()| OpOutcome::Done))
        }
        (9, _) => {
            model.truncate(at);
            (
                ListOp::Truncate(index),
                Ok(count(before.len() - model.len())),
            )
        }
        (10, _) => {
            model.extend([step.key.clone(), step.value.clone()]);
            (
                ListOp::Extend(vec![Raw(&step.key), value]),
                Ok(count(model.len())),
            )
        }
        _ => (ListOp::Get(index), Ok(old)),
    };
    assert_eq!(fixture.one(Op::List { name: NAME, op }), expected);
}

/// Keys, priorities and values, in order of arrival.
type PriorityModel = Vec<Prioritized<Vec<u8>>>;

/// Returns the items in the order in which pops at `end` return them.
fn by_priority(model: &PriorityModel, end: End) -> PriorityModel {
    let mut sorted = model.clone();
    sorted.sort_by(|a, b| match end {
        End::Front => a.priority.cmp(&b.priority),
        End::Back => b.priority.cmp(&a.priority),
    });
    sorted
}

fn priority_step(fixture: &mut Fixture, model: &mut PriorityModel, step: &Step) {
    let (key, priority, value) = (Raw(&step.key), Raw(&step.other), Raw(&step.value));
    let old = model.iter().find(|item| item.key == step.key).cloned();
    let first = by_priority(model, step.end).into_iter().next();
    let put = |model: &mut PriorityModel, value: &Vec<u8>| {
        let (key, priority, value) = (step.key.clone(), step.other.clone(), value.clone());
        model.retain(|item| item.key != key || item.priority == priority);
        match model.iter_mut().find(|item| item.key == key) {
            Some(item) => item.value = value,
            None => model.push(Prioritized {
                key,
                priority,
                value,
            }),
        }
    };
    let (op, returned, is_removed) = match step.choice {
        0..6 => {
            let (capacity, evict) = (Some(5), (step.choice > 0).then_some(step.end));
            let op = PriorityQueueOp::Insert {
                key,
                priority,
                value,
                capacity,
                evict,
            };
            let is_full = old.is_none() && model.len() == 5;
            if is_full && evict.is_none() {
                let outcome = fixture.one(Op::PriorityQueue { name: NAME, op });
                return assert_eq!(outcome, Err(Refusal::Full { capacity: 5 }));
            }
            put(model, &step.value);
            let opposite = if step.end == End::Front {
                End::Back
            } else {
                End::Front
            };
            let last = by_priority(model, opposite).pop();
            (op, if is_full { last } else { old }, is_full)
        }
        6 => {
            old.iter().for_each(|old| put(model, &old.value));
            let op = PriorityQueueOp::SetPriority { key, priority };
            let expected = OpOutcome::Value(raw(old.as_ref().map(|old| &old.priority)));
            return assert_eq!(
                fixture.one(Op::PriorityQueue { name: NAME, op }),
                Ok(expected)
            );
        }
        7 => (PriorityQueueOp::Remove(key), old, true),
        8 => (PriorityQueueOp::Pop(step.end), first, true),
        9 => (PriorityQueueOp::Peek(step.end), first, false),
        _ => (PriorityQueueOp::Get(key), old, false),
    };
    model.retain(|item| !is_removed || Some(item) != returned.as_ref());
    let expected = OpOutcome::Prioritized(returned.as_ref().map(|it| it.map(|part| Raw(part))));
    assert_eq!(
        fixture.one(Op::PriorityQueue { name: NAME, op }),
        Ok(expected)
    );
}

fn queue_step(fixture: &mut Fixture, model: &mut VecDeque<Job<Vec<u8>>>, step: &Step) {
    let lease = LeaseId(1 + step.numbers.0 % 2);
    let at = step.numbers.1 as usize % model.len().max(1);
    let (id, is_held) = model
        .get(at)
        .map_or((0, false), |job| (job.id, job.lease == Some(lease)));
    let done = is_held
        .then_some(OpOutcome::Done)
        .ok_or(Refusal::NotClaimed { id });
    let queue = |op| Op::Queue { name: NAME, op };
    match step.choice {
        0..3 => {
            let Ok(OpOutcome::Count(id)) = fixture.one(queue(QueueOp::Push(Raw(&step.value))))
            else {
                panic!("a push returns an id");
            };
            assert!(model.back().is_none_or(|last| last.id < id));
            assert_eq!(
                fixture.events(),
                [Event::JobPushed {
                    id,
                    value: &step.value
                }]
            );
            model.push_back(Job {
                id,
                value: step.value.clone(),
                deliveries: 0,
                lease: None,
            });
        }
        3..6 => {
            let claimed = model.iter_mut().find(|job| job.lease.is_none()).map(|job| {
                (job.deliveries, job.lease) = (job.deliveries + 1, Some(lease));
                Job {
                    id: job.id,
                    value: Raw(&job.value),
                    deliveries: job.deliveries,
                    lease: job.lease,
                }
            });
            assert_eq!(
                fixture.one(queue(QueueOp::Claim(lease))),
                Ok(OpOutcome::Job(claimed))
            );
        }
        6..8 => {
            assert_eq!(fixture.one(queue(QueueOp::Ack(id, lease))), done);
            model.retain(|job| !is_held || job.id != id);
        }
        8 => {
            assert_eq!(fixture.one(queue(QueueOp::Release(id, lease))), done);
            if is_held {
                model[at].lease = None;
            }
        }
        _ => {
            fixture.one(revoke(lease.0)).unwrap();
            let held = model.iter_mut().filter_map(|job| {
                job.lease.take_if(|holder| *holder == lease)?;
                Some(Event::JobReleased { id: job.id })
            });
            assert_eq!(fixture.events(), held.collect::<Vec<_>>());
            let expired = Err(lease::LeaseRefusal::Expired.into());
            assert_eq!(fixture.one(queue(QueueOp::Claim(lease))), expired);
            fixture.one(grant(lease.0)).unwrap();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn a_map_behaves_like_a_btree_map(steps in steps(11)) {
        let (mut fixture, mut model, mut copy) = (fixture(), MapModel::new(), BTreeMap::new());
        let neighbors = fixture.tree.len();
        for step in &steps {
            if step.choice == 10 {
                assert_eq!(fixture.one(clear(Kind::Map)), Ok(count(model.len())));
                model.clear();
            } else {
                map_step(&mut fixture, &mut model, step);
            }
            let map = MapView::new(fixture.view(), NAME).unwrap();
            let items = map.iter().map(|(key, value)| {
                let Metadata { created, modified, .. } = map.metadata(key).unwrap();
                (key.to_vec(), (value.to_bytes().to_vec(), created.unwrap(), modified.unwrap()))
            });
            assert_eq!(items.collect::<MapModel>(), model);
            follow(&fixture, &mut copy);
            assert!(copy.iter().eq(model.iter().map(|(key, (value, ..))| (key, value))));
            // No metadata outlives its key.
            let record = u64::from(kind_of(fixture.view(), NAME).is_some());
            let hidden = map.iter().filter(|(_, value)| value.trailer().is_empty()).count() as u64;
            assert_eq!(fixture.tree.len(), neighbors + record + map.len() + hidden);
        }
    }

    #[test]
    fn a_set_behaves_like_a_btree_set(steps in steps(9)) {
        let (mut fixture, mut model, mut copy) = (fixture(), BTreeSet::new(), BTreeMap::new());
        for step in &steps {
            if step.choice == 8 {
                assert_eq!(fixture.one(clear(Kind::Set)), Ok(count(model.len())));
                model.clear();
            } else {
                set_step(&mut fixture, &mut model, step);
            }
            let set = SetView::new(fixture.view(), NAME).unwrap();
            assert!(set.range(&[], None).eq(&model));
            let expected = model.iter().rev().filter(|key| step.in_range(key));
            assert!(set.range_rev(&step.key, step.range().end.map(|end| end.0)).eq(expected));
            follow(&fixture, &mut copy);
            assert!(copy.keys().eq(&model));
        }
    }

    #[test]
    fn a_list_behaves_like_a_vec_deque(steps in steps(12)) {
        let (mut fixture, mut model, mut copy) = (fixture(), VecDeque::new(), VecDeque::new());
        for step in &steps {
            list_step(&mut fixture, &mut model, step);
            let list = ListView::new(fixture.view(), NAME).unwrap();
            assert!(list.range(0..u64::MAX).map(|value| value.to_bytes()).eq(model.clone()));
            let (start, end) = step.numbers;
            let expected = model.iter().take(end as usize).skip(start as usize).rev().cloned();
            assert!(list.range_rev(start..end).map(|value| value.to_bytes()).eq(expected));
            for event in fixture.events() {
                match event {
                    Event::ListInserted { index, value } => {
                        copy.insert(index as usize, value.to_vec());
                    }
                    Event::ListSet { index, value } => copy[index as usize] = value.to_vec(),
                    Event::ListRemoved { index } => drop(copy.remove(index as usize)),
                    Event::ListTruncated { len } => copy.truncate(len as usize),
                    other => panic!("{other:?}"),
                }
            }
            assert_eq!(copy, model);
        }
    }

    #[test]
    fn a_cell_behaves_like_an_option(steps in steps(3)) {
        let (mut fixture, mut model, mut copy) = (fixture(), None, BTreeMap::new());
        for step in &steps {
            let value = (step.numbers.0 > 0).then_some(Raw(&step.value));
            let expect = (step.end == End::Front).then_some(Raw(&step.other));
            let (op, expected) = match step.choice {
                0 => (CellOp::Get, OpOutcome::Value(model)),
                1 => (CellOp::Set(value), OpOutcome::Value(std::mem::replace(&mut model, value))),
                _ => {
                    let swapped = model == expect;
                    model = if swapped { value } else { model };
                    let outcome = MapOutcome::Exchanged { swapped, current: model };
                    (CellOp::CompareExchange { expect, value }, OpOutcome::Map(outcome))
                }
            };
            assert_eq!(fixture.one(Op::Cell { name: NAME, op }), Ok(expected));
            let stored = CellView::new(fixture.view(), NAME).unwrap().get();
            assert_eq!(stored.map(|value| value.to_bytes()).as_deref().map(Raw), model);
            follow(&fixture, &mut copy);
            assert_eq!(raw(copy.values().next()), model);
        }
    }

    #[test]
    fn a_write_once_cell_behaves_like_a_once_cell(steps in steps(3)) {
        let (mut fixture, model) = (fixture(), std::cell::OnceCell::new());
        for step in &steps {
            let expected = Ok(OpOutcome::Value(model.get().copied()));
            let op = if step.choice == 0 { OnceOp::Set(Raw(&step.value)) } else { OnceOp::Get };
            assert_eq!(fixture.one(Op::Once { name: NAME, op }), expected);
            let won = step.choice == 0 && model.set(Raw(&step.value)).is_ok();
            assert_eq!(fixture.events().len(), usize::from(won));
            assert_eq!(fixture.one(clear(Kind::Once)), Err(Refusal::Unsupported));
            let stored = OnceView::new(fixture.view(), NAME).unwrap().get();
            assert_eq!(stored.map(|it| it.to_bytes()).as_deref().map(Raw), model.get().copied());
        }
    }

    #[test]
    fn a_counter_behaves_like_checked_addition(
        adds in prop::collection::vec((prop_oneof![-5_i64..5, any::<i64>()], any::<bool>()), 0..40)
    ) {
        let (mut fixture, mut value) = (fixture(), 0_i64);
        for (delta, is_bounded) in adds {
            let (min, max) = if is_bounded { (-3, 3) } else { (i64::MIN, i64::MAX) };
            let expected = match i64::try_from(i128::from(value) + i128::from(delta)) {
                Err(_) => Err(Refusal::Overflow { value }),
                Ok(sum) if sum < min || sum > max => Err(Refusal::OutOfBounds { value }),
                Ok(sum) => Ok(sum),
            };
            let op = CounterOp::Add { delta, min, max };
            let outcome = fixture.one(Op::Counter { name: NAME, op });
            assert_eq!(outcome, expected.map(OpOutcome::Number));
            assert_eq!(fixture.events(), Vec::from_iter(expected.map(Event::Counter)));
            value = expected.unwrap_or(value);
            assert_eq!(CounterView::new(fixture.view(), NAME).unwrap().get(), value);
        }
    }

    #[test]
    fn a_priority_queue_behaves_like_a_stable_sort(steps in steps(12)) {
        let (mut fixture, mut model) = (fixture(), PriorityModel::new());
        for step in &steps {
            if step.choice == 11 && step.numbers.0 == 0 {
                assert_eq!(fixture.one(clear(Kind::PriorityQueue)), Ok(count(model.len())));
                model.clear();
            }
            priority_step(&mut fixture, &mut model, step);
            let queue = PriorityQueueView::new(fixture.view(), NAME).unwrap();
            for end in [End::Front, End::Back] {
                let items = queue.iter(end).map(|item| item.map(|part| part.to_vec()));
                assert_eq!(items.collect::<Vec<_>>(), by_priority(&model, end));
            }
        }
    }

    #[test]
    fn a_queue_delivers_its_oldest_unclaimed_job(steps in steps(11)) {
        let (mut fixture, mut model) = (fixture(), VecDeque::new());
        fixture.run(&Command::All(vec![grant(1), grant(2)]));
        for step in &steps {
            if step.choice == 10 && step.numbers.0 == 0 {
                assert_eq!(fixture.one(clear(Kind::Queue)), Ok(count(model.len())));
                model.clear();
            }
            queue_step(&mut fixture, &mut model, step);
            let queue = QueueView::new(fixture.view(), NAME).unwrap();
            let jobs = queue.iter().map(|Job { id, value, deliveries, lease }| {
                Job { id, value: value.to_bytes().to_vec(), deliveries, lease }
            });
            assert_eq!(jobs.collect::<VecDeque<_>>(), model);
            let available = model.iter().filter(|job| job.lease.is_none()).count();
            assert_eq!(queue.available(), available as u64);
        }
    }
}
