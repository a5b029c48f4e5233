//! A sequence behaves like a `Vec`, and every change writes only a few items.

use proptest::{prelude::*, sample};
use quorate_core::{Cursor, Term};

use super::{
    order::{Line, PAGE},
    *,
};
use crate::{
    limits,
    space::MACHINE,
    tree::{Rebuild, Salt, Tree},
    value::encode_value,
};

const SALT: Salt = Salt([3; 32]);
const LIST: Sequence<u64> = Sequence::new(1);

/// Ranks for a given length: the front, the back, a fixed rank, the middle, anywhere.
const SPOTS: [fn(u64) -> u64; 5] = [
    |_| 0,
    |ranks| ranks - 1,
    |ranks| 100.min(ranks - 1),
    |ranks| ranks / 2,
    |ranks| 0x9e37_79b9_7f4a_7c15 % ranks,
];

fn at(tree: &mut Tree, index: u64) -> ApplyContext<'_> {
    ApplyContext::new(tree, Cursor::new(Term(1), Index(index)), 1, None)
}

fn filled(len: u64) -> Tree {
    let mut tree = Tree::new(SALT);
    for value in 0..len {
        LIST.try_push_back(&mut at(&mut tree, value / 3), &value)
            .unwrap();
    }
    tree
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_sequence_is_a_vec(
        steps in prop::collection::vec((0..7, any::<sample::Index>(), 1..70, 0..9_u64), 0..30)
    ) {
        let (mut tree, mut model, mut value) = (Tree::new(SALT), Vec::new(), 0);
        for (kind, place, times, index) in steps {
            let cx = &mut at(&mut tree, index);
            let place = place.index(model.len() + 3);
            let rank = place as u64;
            for _ in 0..times {
                value += 1;
                let len = model.len() as u64;
                let beyond = SequenceError::OutOfRange { rank, len };
                match kind {
                    0 => model.insert(0, (LIST.try_push_front(cx, &value)?, value)),
                    1 => model.push((LIST.try_push_back(cx, &value)?, value)),
                    2 if rank > len => assert_eq!(LIST.try_insert(cx, rank, &value), Err(beyond)),
                    2 => model.insert(place, (LIST.try_insert(cx, rank, &value)?, value)),
                    3 => assert_eq!(LIST.pop_front(cx)?, (len > 0).then(|| model.remove(0).1)),
                    4 => assert_eq!(LIST.pop_back(cx)?, model.pop().map(|item| item.1)),
                    5 if rank >= len => assert_eq!(LIST.remove(cx, rank), Err(beyond)),
                    5 => assert_eq!(LIST.remove(cx, rank)?, model.remove(place).1),
                    _ if rank >= len => assert_eq!(LIST.try_set(cx, rank, &value), Err(beyond)),
                    _ => {
                        LIST.try_set(cx, rank, &value)?;
                        model[place].1 = value;
                    }
                }
            }
            let (state, values) = (cx.view(), || model.iter().map(|item| item.1));
            prop_assert_eq!(LIST.try_len(state)?, model.len() as u64);
            let item = LIST.try_id(state, rank)?.zip(LIST.try_get(state, rank)?);
            prop_assert_eq!(item.as_ref(), model.get(place));
            prop_assert!(LIST.try_iter(state).map(Result::unwrap).eq(values()));
            let range = LIST.try_range(state, rank..rank + 70);
            prop_assert!(range.eq(values().skip(place).take(70).map(Ok)));
            let after = (Bound::Excluded(rank), Bound::Included(u64::MAX));
            prop_assert!(LIST.try_range(state, after).eq(values().skip(place + 1).map(Ok)));
        }
    }

    #[test]
    fn a_refusal_on_a_corrupt_page_changes_nothing(
        which in 0..4_u64,
        height in prop_oneof![0..3_u8, any::<u8>()],
        lines in prop::collection::vec((0..5_u64, prop_oneof![0..40_u64, any::<u64>()]), 0..70),
    ) {
        let mut tree = filled(100);
        let key = tree.range(which..4).next().unwrap().0.to_vec();
        let head = (Some((u64::MAX, u64::MAX)), u64::MAX, height, &lines);
        let value = if which == 0 { encode_value(&head) } else { encode_value(&lines) };
        tree.insert(&key, &value.unwrap()).unwrap();
        prop_assert!(LIST.try_iter(View::new(&tree)).flatten().count() as u64 <= tree.len());
        for step in 0..120 {
            let before = tree.clone();
            let cx = &mut at(&mut tree, 50);
            let refused = match step % 4 {
                0 => LIST.try_insert(cx, step, &0).is_err(),
                _ => LIST.remove(cx, step / 2).is_err(),
            };
            prop_assert_eq!(before.differences(&tree).next().is_none(), refused);
        }
    }
}

#[test]
fn wherever_it_grows_and_shrinks_each_change_is_small_and_nothing_is_left() {
    // More than two heights of pages can hold.
    const LEN: u64 = (limits::SEQUENCE_PAGE * limits::SEQUENCE_PAGE) as u64 + 1;
    for (grow, shrink) in SPOTS.iter().zip(SPOTS.iter().cycle().skip(1)) {
        let (mut tree, mut model) = (Tree::new(SALT), Vec::new());
        for step in 0..2 * LEN {
            let (cursor, mut feed) = (Cursor::new(Term(1), Index(step)), Vec::new());
            let cx = &mut ApplyContext::new(&mut tree, cursor, 1, Some(&mut feed));
            if step < LEN {
                let rank = grow(step + 1);
                LIST.try_insert(cx, rank, &step).unwrap();
                model.insert(rank as usize, step);
            } else {
                let rank = shrink(model.len() as u64);
                assert_eq!(LIST.remove(cx, rank), Ok(model.remove(rank as usize)));
            }
            // The value, the head, and two pages of two heights.
            assert!(feed.len() <= 6 && feed.iter().all(|change| change.key.len() <= 18));
        }
        assert_eq!(tree.len(), 1, "only the head stays");
    }
}

#[test]
fn a_page_that_runs_low_shares_with_a_full_neighbour() {
    let mut tree = filled(96);
    for value in 0..17 {
        assert_eq!(LIST.pop_front(&mut at(&mut tree, 99)), Ok(Some(value)));
    }
    let pages = tree.prefix(&[MACHINE, 1, PAGE]);
    let lines = pages.map(|(_, page)| decode_value::<Vec<Line>>(&page.to_bytes()).unwrap().len());
    assert!(lines.eq([39, 40]));
    assert!(
        LIST.try_iter(View::new(&tree))
            .map(Result::unwrap)
            .eq(17..96)
    );
}

#[test]
fn no_id_comes_twice() {
    let mut tree = Tree::new(SALT);
    let ids = [5, 5, 7, 2].map(|index| {
        let cx = &mut at(&mut tree, index);
        let id = LIST.try_push_back(cx, &0).unwrap();
        LIST.pop_back(cx).unwrap();
        assert_eq!(LIST.try_get_by_id(cx.view(), id), Ok(None));
        (id.index.0, id.ordinal)
    });
    assert_eq!(ids, [(5, 0), (5, 1), (7, 0), (7, 1)]);
}

#[test]
fn an_oversized_or_unreadable_value_changes_nothing() {
    let mut tree = filled(9);
    let before = tree.digest();
    let (texts, cx) = (Sequence::<String>::new(1), &mut at(&mut tree, 9));
    let long = "v".repeat(limits::VALUE as usize);
    assert_eq!(texts.try_push_back(cx, &long), Err(ItemError::Value.into()));
    assert_eq!(texts.pop_back(cx), Err(SequenceError::Unreadable));
    assert_eq!(Sequence::<u64>::new(2).pop_back(cx), Ok(None));
    assert!(LIST.try_insert(cx, u64::MAX, &0).is_err());
    assert_eq!(tree.digest(), before);
}

#[test]
fn strict_methods_report_undecodable_items_and_refuse_unreadable_values() {
    let mut tree = filled(3);
    let before = tree.digest();
    let cx = &mut at(&mut tree, 9);
    let (flags, unreadable) = (Sequence::<bool>::new(1), SequenceError::Unreadable);
    assert_eq!(flags.try_get(cx.view(), 2), Err(unreadable));
    assert_eq!(flags.try_get(cx.view(), 3), Ok(None));
    assert!(
        flags
            .try_iter(cx.view())
            .eq([Ok(false), Ok(true), Err(unreadable)])
    );

    let (values, value) = (Sequence::new(1), serde_json::json!(1));
    let refused = SequenceError::Item(ItemError::NoRoundTrip);
    assert_eq!(values.try_push_back(cx, &value), Err(refused));
    assert_eq!(values.try_push_front(cx, &value), Err(refused));
    assert_eq!(values.try_set(cx, 0, &value), Err(refused));
    assert_eq!(tree.digest(), before);
}

#[test]
fn an_undecodable_page_ends_an_iteration_with_an_error() {
    let mut tree = filled(200);
    let (page, _) = tree.prefix(&[MACHINE, 1, PAGE]).last().unwrap();
    let page = page.to_vec();
    tree.insert(&page, &[0xff]).unwrap();
    let items: Vec<_> = LIST.try_iter(View::new(&tree)).collect();
    let (last, rest) = items.split_last().unwrap();
    assert_eq!(*last, Err(SequenceError::Unreadable));
    assert!(rest.iter().all(Result::is_ok));
}

/// The digest must never change: peers of different versions compare it.
#[test]
fn a_restored_sequence_goes_on_to_the_same_golden_digest() {
    let tree = filled(3_000);
    let mut rebuild = Rebuild::new(SALT);
    for section in tree.sections() {
        rebuild.push(&section.encode()).unwrap();
    }
    for mut tree in [rebuild.finish(tree.digest()).unwrap(), tree] {
        let cx = &mut at(&mut tree, 5_000);
        for value in 0..1_000 {
            LIST.remove(cx, value * 7 % 900).unwrap();
            LIST.try_insert(cx, 2_000, &value).unwrap();
        }
        assert_eq!(
            tree.digest().to_string(),
            "73316ea57ffb9a6e05aee8129a4f54cb4ee94d07f73ffeabd970790079ed3a41"
        );
    }
}
