//! A restore does not fetch nodes that exist locally, wherever they came from.

use proptest::{prelude::*, sample::Index};
use quorate_core::Part;

use super::{
    transfer::{fetch, mixed, read},
    *,
};
use crate::tree::{Assembly, LocalNodeIndex};

/// Descends by outlines into the nodes that differ. Returns the bytes that were read.
fn look(
    assembly: &mut Assembly,
    tree: &Tree,
    local_index: &mut LocalNodeIndex,
    nodes: u64,
) -> usize {
    let (mut left, mut bytes) = (vec![((0, tree.len()), false)], 0);
    while let Some(((start, end), known)) = left.pop() {
        let outline = tree.read_outline((start, end), nodes, known).unwrap();
        bytes += outline.len();
        let outlined = assembly
            .offer_outline((start, end), &outline, local_index)
            .unwrap();
        let all = [&outlined.here, &outlined.nodes, &outlined.leaves];
        let told = all.into_iter().flatten().map(|(_, end)| *end).max();
        let told = told.expect("it tells where it begins");
        assert!(told > start);
        left.extend(outlined.nodes.into_iter().map(|node| (node, true)));
        left.extend((told < end).then_some(((told, end), false)));
    }
    bytes
}

pub(super) fn index_of(tree: &Tree) -> LocalNodeIndex {
    let mut local_index = LocalNodeIndex::new(tree);
    while local_index.advance(10_000) {}
    local_index
}

#[test]
fn ten_changed_items_of_many_cost_some_kilobytes() {
    let key = |item: u32| item.to_be_bytes();
    let mut old = Tree::new(SALT);
    for item in 0..200_000 {
        old.insert(&key(item), &[7; 100]).unwrap();
    }
    let mut new = old.clone();
    for item in (0..200_000).step_by(20_000) {
        new.insert(&key(item), b"changed").unwrap();
    }
    let mut assembly = Assembly::new(new.digest(), new.len(), SALT);
    let mut bytes = look(&mut assembly, &new, &mut index_of(&old), 256);
    let outlines = bytes;
    while let Some(part) = assembly.missing(1).first() {
        let chunk = read(&new, part, u64::MAX, 1 << 20).unwrap();
        bytes += chunk.len();
        assembly.offer(&chunk).unwrap();
    }
    assert!(bytes < 100_000, "{bytes}, {outlines} of them outlines");
    assert_eq!(assembly.finish().unwrap().digest(), new.digest());
}

#[test]
fn items_of_an_abandoned_snapshot_are_reused_for_the_next() {
    let old = build(&mixed());
    let mut new = old.clone();
    new.insert(b"a new key", b"a new value").unwrap();
    let mut begun = Assembly::new(old.digest(), old.len(), SALT);
    while begun.items().0 < old.len() / 2 {
        let part = begun.missing(1).remove(0);
        begun
            .offer(&read(&old, &part, 40, 10_000).unwrap())
            .unwrap();
    }
    // The next large value lacks only its last piece.
    let values = |begun: &Assembly| begun.missing(usize::MAX).into_iter();
    let pieces: Vec<Part> = values(&begun)
        .filter(|part| matches!(part, Part::Piece { .. }))
        .collect();
    let (_, but_one) = pieces.split_last().expect("some are large");
    for part in but_one {
        begun.offer(&read(&old, part, 1, 1).unwrap()).unwrap();
    }
    let (there, _) = begun.items();
    let mut local_index = LocalNodeIndex::new(&Tree::new(SALT));
    local_index.add(begun);
    while local_index.advance(1_000) {}
    let mut assembly = Assembly::new(new.digest(), new.len(), SALT);
    look(&mut assembly, &new, &mut local_index, 20);
    let (found, _) = assembly.items();
    assert!(found < there && found > there / 2, "{found} of {there}");
    fetch(&mut assembly, &new, || (u64::MAX, 1 << 20));
    let tree = assembly.finish().unwrap();
    assert_eq!(content(&tree), content(&new));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn local_items_are_reused_after_any_changes(
        gone in prop::collection::vec(any::<Index>(), 0..30),
        new in prop::collection::vec(any::<Index>(), 0..30),
        nodes in 1_u64..200,
    ) {
        let (mut before, mut after) = (mixed(), mixed());
        for key in gone {
            after.remove(key.get(keys()));
        }
        for key in new {
            before.remove(key.get(keys()));
        }
        let (before, after) = (build(&before), build(&after));
        let mut assembly = Assembly::new(after.digest(), after.len(), SALT);
        look(&mut assembly, &after, &mut index_of(&before), nodes);
        fetch(&mut assembly, &after, || (u64::MAX, 1 << 20));
        let tree = assembly.finish().unwrap();
        prop_assert_eq!(tree.digest(), after.digest());
        prop_assert_eq!(spec::shape(&tree), spec::shape(&after));
        // Everything is there, large values too, and not only its hashes.
        let items = |tree: &Tree| -> Vec<(Vec<u8>, Vec<u8>)> {
            tree.iter().map(|(key, value)| (key.to_vec(), value.to_bytes().to_vec())).collect()
        };
        prop_assert_eq!(items(&tree), items(&after));
    }
}
