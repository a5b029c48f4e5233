//! Sketches rebuild nodes from local elements, and never yield anything but the snapshot.

use proptest::{prelude::*, sample::Index};

use super::{
    local_index::index_of,
    transfer::{fetch, mixed},
    *,
};
use crate::tree::Assembly;

/// Descends as a session does: a sketch of each differing node, and its outline if that fails.
/// `garble` may change each sketch. Returns the assembly and the bytes that were read.
fn descend(old: &Tree, new: &Tree, nodes: u64, garble: impl Fn(&mut [u8])) -> (Assembly, usize) {
    let mut assembly = Assembly::new(new.digest(), new.len(), SALT);
    let mut local_index = index_of(old);
    let (mut left, mut bytes) = (vec![((0, new.len()), false, false)], 0);
    while let Some((range @ (start, end), told, sketches)) = left.pop() {
        let sketch = sketches.then(|| new.read_sketch(start, end)).flatten();
        let mut sketch = sketch.map(Vec::from);
        sketch.iter_mut().for_each(|sketch| garble(sketch));
        let outline = || new.read_outline(range, nodes, told).unwrap().into();
        let chunk = sketch.unwrap_or_else(outline);
        bytes += chunk.len();
        match assembly.offer_outline(range, &chunk, &mut local_index) {
            Ok(outlined) if outlined.nodes != [range] => {
                let all = [&outlined.here, &outlined.nodes, &outlined.leaves];
                let upto = all.into_iter().flatten().map(|it| it.1).max().unwrap();
                left.extend(outlined.nodes.into_iter().map(|node| (node, true, true)));
                left.extend((upto < end).then_some(((upto, end), false, false)));
            }
            _ => {
                assert!(sketches, "an outline always makes progress");
                left.push((range, told, false));
            }
        }
    }
    (assembly, bytes)
}

fn numbered(items: u32) -> Tree {
    let mut builder = Builder::new(SALT);
    for item in 0..items {
        builder.push(&(2 * item).to_be_bytes(), &[7; 100]).unwrap();
    }
    builder.finish()
}

#[test]
fn scattered_changes_arrive_in_sketches_alone() {
    let old = numbered(200_000);
    let mut new = old.clone();
    for key in (0_u32..400_000).step_by(120_000) {
        new.insert(&key.to_be_bytes(), b"changed").unwrap();
        new.insert(&(key + 10_001).to_be_bytes(), b"new").unwrap();
        new.remove(&(key + 20_000).to_be_bytes()).unwrap();
    }
    let (mut assembly, bytes) = descend(&old, &new, 256, |_| {});
    assert_eq!(assembly.missing(1), []);
    assert!(bytes < 25_000, "{bytes}");
    assert_eq!(content(&assembly.finish().unwrap()), content(&new));
}

#[test]
fn a_leaf_with_many_changes_is_left_to_a_range() {
    let old = numbered(20_000);
    let mut new = old.clone();
    for item in 10_000_u32..10_030 {
        new.insert(&(2 * item).to_be_bytes(), b"changed").unwrap();
    }
    let (mut assembly, _) = descend(&old, &new, 64, |_| {});
    let (kept, all) = assembly.items();
    assert!((5..300).contains(&(all - kept)), "{kept} of {all}");
    fetch(&mut assembly, &new, || (u64::MAX, 1 << 20));
    assert_eq!(content(&assembly.finish().unwrap()), content(&new));
}

#[test]
fn a_sketch_has_the_documented_bytes() {
    let keys = inner_keys(5);
    let tree = build(&keys.iter().map(|key| (key.clone(), vec![])).collect());
    let item = |at: usize| [&[4, 0][..], &keys[at]].concat();
    let mut expected = vec![1, 4, 5];
    for at in 0..5 {
        let hash = blake3::keyed_hash(tree.root.node.hash(), &item(at));
        expected.extend(&hash.as_bytes()[..4]);
    }
    expected.push(6);
    expected.extend(item(0).iter().zip(item(4)).map(|(a, b)| a ^ b));
    for at in 1..4 {
        expected.push(6);
        expected.extend(item(at));
    }
    expected.extend(&keys[0]);
    assert_eq!(tree.read_sketch(0, 5).unwrap(), expected);
    assert_eq!(tree.read_sketch(0, 4), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_changes_and_any_garbled_sketches_end_in_the_snapshot(
        gone in prop::collection::vec(any::<Index>(), 0..10),
        added in prop::collection::vec(any::<Index>(), 0..10),
        nodes in 1_u64..40,
        flip in prop::option::of((any::<Index>(), 1_u8..)),
    ) {
        let (mut old, mut new) = (mixed(), mixed());
        for key in gone {
            new.remove(key.get(keys()));
        }
        for key in added {
            old.remove(key.get(keys()));
        }
        let snapshot = build(&new);
        let (mut assembly, _) = descend(&build(&old), &snapshot, nodes, |sketch| {
            if let Some((at, bits)) = flip {
                *at.get_mut(sketch) ^= bits;
            }
        });
        fetch(&mut assembly, &snapshot, || (u64::MAX, 1 << 20));
        let tree = assembly.finish().unwrap();
        prop_assert_eq!(spec::shape(&tree), spec::shape(&snapshot));
        prop_assert!(content(&tree) == new);
    }
}
