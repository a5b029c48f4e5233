//! A tree that was cut into sections and put together again is the same tree.

use std::collections::BTreeMap;

use proptest::{prelude::*, sample::Index};

use super::{model::model, *};
use crate::{
    limits,
    tree::{
        Assembly, Rebuild,
        chunk::Want,
        section::{DecodedPart, NotTheTree, owned::OwnedSections},
    },
};

/// The parts of a tree and their keys, with sections and parts of these sizes.
fn parts(tree: &Tree, (most, part): (u64, usize)) -> Vec<([u8; 32], Vec<u8>)> {
    let sections = tree.sections_within(most, part);
    let parts: Vec<_> = sections
        .map(|section| (section.key(), section.encode().to_vec()))
        .collect();
    assert!(
        parts
            .iter()
            .all(|(_, bytes)| (1..=part).contains(&bytes.len()))
    );
    let mut owned = OwnedSections::within(tree.clone(), most, part);
    let encoded = owned
        .by_ref()
        .map(|part| (part.get().key(), part.get().encode().to_vec()));
    assert!(Vec::from_iter(encoded) == parts);
    assert_eq!(owned.digest(), Some(tree.digest()));
    parts
}

#[test]
fn owned_sections_pin_only_what_is_left() {
    let mut tree = Tree::new(SALT);
    assert!(parts(&tree, (1, 1)).is_empty());
    for key in 0..20_000_u32 {
        tree.insert(&key.to_be_bytes(), &[1; 96]).unwrap();
    }
    let mut sections = OwnedSections::within(tree.clone(), 20_000, 1 << 20);
    let taken = sections.nth(50).unwrap().get().ranks().end;
    assert_eq!(sections.unshared_bytes(), 0);
    let (_, released) = tree.unshared();
    assert!(released >= taken * 100);
    drop(tree);
    assert_eq!(sections.unshared_bytes(), (20_000 - taken) * 100);
}

fn rebuild<'a>(
    tree: &Tree,
    parts: impl IntoIterator<Item = &'a Vec<u8>>,
) -> Result<Tree, NotTheTree> {
    let (mut plain, mut decoded) = (Rebuild::new(SALT), Rebuild::new(SALT));
    for part in parts {
        let pushed = decoded.push_decoded(DecodedPart::new(part.clone().into()));
        assert_eq!(plain.push(part), pushed);
        pushed?;
    }
    let rebuilt = decoded.finish(tree.digest());
    assert_eq!(plain.finish(tree.digest()).is_ok(), rebuilt.is_ok());
    rebuilt
}

/// Sizes that cut small trees as the real ones cut large ones.
fn sizes() -> impl Strategy<Value = (u64, usize)> {
    (1_u64..3_000, 1_usize..500)
}

proptest! {
    #[test]
    fn the_parts_of_a_tree_make_it_again(model in model(), sizes in sizes()) {
        let tree = build(&model);
        let parts = parts(&tree, sizes);
        let again = rebuild(&tree, parts.iter().map(|(_, bytes)| bytes)).unwrap();
        prop_assert_eq!(content(&again), model);
        prop_assert_eq!(spec::shape(&again), spec::shape(&tree));
    }

    #[test]
    fn the_prefixes_of_a_restore_give_all_sections_but_the_last(
        model in model(),
        (most, part) in sizes(),
        fetches in prop::collection::vec((any::<Index>(), 1_u64..80), 0..20),
    ) {
        let tree = build(&model);
        prop_assume!(!tree.is_empty());
        let mut assembly = Assembly::new(tree.digest(), tree.len(), SALT);
        let fetches = fetches.iter().map(|(at, items)| (at.index(model.len()) as u64, *items));
        let (mut written, mut next) = (Vec::new(), 0);
        for (start, max_items) in fetches.chain([(0, u64::MAX)]) {
            let want = Want { start, end: tree.len(), offset: 0, max_items, max_bytes: u64::MAX };
            let accepted = assembly.offer(&tree.read_range(&want).unwrap().encoded).unwrap();
            for (rank, len) in accepted.wanted {
                for piece in 0..len.div_ceil(limits::PIECE as u64) {
                    assembly.offer(&tree.read_piece(rank, piece).unwrap()).unwrap();
                }
            }
            let Some(prefix) = assembly.prefix() else { continue };
            let sections = prefix.sections_within(most, part).after(next);
            for section in sections.take_while(|it| it.ranks().end < prefix.len()) {
                written.push((section.key(), section.encode().to_vec()));
                next = section.ranks().end;
            }
        }
        let last = tree.sections_within(most, part).after(next);
        prop_assert!(last.clone().all(|it| it.ranks() == (next..tree.len())));
        written.extend(last.map(|it| (it.key(), it.encode().to_vec())));
        prop_assert_eq!(written, parts(&tree, (most, part)));
        prop_assert_eq!(spec::shape(&assembly.finish().unwrap()), spec::shape(&tree));
    }

    #[test]
    fn a_key_stands_for_one_content(one in model(), other in model(), sizes in sizes()) {
        let mut known = BTreeMap::new();
        let all = [one, other].map(|model| parts(&build(&model), sizes));
        for (key, bytes) in all.into_iter().flatten() {
            let before = known.insert(key, bytes.clone());
            prop_assert!(before.is_none_or(|before| before == bytes));
        }
    }

    #[test]
    fn no_damaged_part_makes_a_tree(
        model in model(),
        sizes in sizes(),
        (at, byte) in any::<(Index, Index)>(),
        flip in 1..=255_u8
    ) {
        let tree = build(&model);
        let whole = parts(&tree, sizes).into_iter().map(|(_, bytes)| bytes);
        let whole: Vec<Vec<u8>> = whole.collect();
        prop_assume!(!whole.is_empty());
        let at = at.index(whole.len());
        let byte = byte.index(whole[at].len());
        for damage in 0..4 {
            let mut parts = whole.clone();
            match damage {
                0 => parts[at][byte] ^= flip,
                1 => parts[at].truncate(byte),
                2 => drop(parts.remove(at)),
                _ => parts.insert(at, whole[at].clone()),
            }
            prop_assert_eq!(rebuild(&tree, &parts).err(), Some(NotTheTree), "damage {}", damage);
        }
    }
}

#[test]
fn a_change_makes_few_new_parts() {
    let mut model = Model::new();
    for i in 0_u32..40_000 {
        model.insert(i.to_be_bytes().to_vec(), vec![i as u8; 100]);
    }
    let sizes = (64 << 10, 1 << 20);
    let mut tree = build(&model);
    let before: Vec<[u8; 32]> = parts(&tree, sizes)
        .into_iter()
        .map(|(key, _)| key)
        .collect();
    assert!(before.len() > 60, "{}", before.len());
    for i in [5_u32, 20_000, 39_999] {
        tree.insert(&i.to_be_bytes(), b"another value").unwrap();
    }
    let after = parts(&tree, sizes);
    let new = after
        .iter()
        .filter(|(key, _)| !before.contains(key))
        .count();
    assert!((3..=9).contains(&new), "{new} new parts for three changes");
}

#[test]
fn large_values_and_wide_leaves_are_cut_and_come_back() {
    let keys = inner_keys(5_000);
    let mut model: Model = keys.iter().map(|key| (key.clone(), vec![7; 90])).collect();
    let large = limits::INLINE_VALUE as usize;
    for (at, len) in [(3, large + 1), (4, 3 * limits::PIECE), (400, 700_001)] {
        let value = (0..len).map(|at| (at % 251) as u8).collect();
        model.insert(keys[at].clone(), value);
    }
    let tree = build(&model);
    let parts = parts(&tree, (1 << 20, 300_000));
    assert!(parts.len() > 4);
    let again = rebuild(&tree, parts.iter().map(|(_, bytes)| bytes)).unwrap();
    assert_eq!(content(&again), model);
}
