//! Adversarial key levels and all-equal values neither corrupt a tree nor inflate its memory.

use proptest::prelude::*;
use quorate_core::{Cursor, Index, Term};

use super::{model::nodes, transfer::fetch, *};
use crate::{
    ApplyContext, Sequence, limits,
    tree::{Assembly, Rebuild, build::Spine, leaf::Leaf, value::Draft},
};

/// A key of this level that sorts by `place`.
fn ground(place: u32, level: u8) -> Vec<u8> {
    (0_u64..)
        .map(|attempt| (u64::from(place) << 32 | attempt).to_be_bytes())
        .find(|key| SALT.level(key) == level)
        .unwrap()
        .to_vec()
}

/// Checks that a tree is that of its content, in not much more memory than one built at once.
#[track_caller]
fn sound(tree: &Tree) {
    let model = content(tree);
    assert_eq!(spec::shape(tree), spec::shape_of(&model));
    assert_eq!(tree.digest().0, spec::digest_of(&model));
    let (has, needs) = (tree.overhead(), build(&model).overhead());
    assert!(has <= 2 * needs, "{has} bytes where {needs} do");
}

#[test]
fn keys_of_one_level_make_a_tree_that_can_be_fetched() {
    for (level, len) in [(0, 5_000), (1, 2_000), (2, 100), (3, 8)] {
        let (mut tree, mut model) = (Tree::new(SALT), Model::new());
        for key in (0..len).map(|i| ground(i * 7 % len, level)) {
            tree.insert(&key, &[level; 60]).unwrap();
            model.insert(key, vec![level; 60]);
        }
        assert_eq!(tree.root.node.height(), level);
        sound(&tree);
        let mut assembly = Assembly::new(tree.digest(), tree.len(), SALT);
        fetch(&mut assembly, &tree, || (500, 1 << 20));
        assert_eq!(content(&assembly.finish().unwrap()), model);
    }
}

/// Returns the tree of `model` as a faulty voter might have it: only every `step`th boundary starts
/// a leaf.
fn with_missing_boundaries(model: &Model, step: usize) -> Tree {
    let (mut spine, mut leaf, mut boundaries) = (Spine::default(), Leaf::default(), 0);
    let mut close = |leaf: Leaf| {
        let level = SALT.level(leaf.key(0));
        spine.push(leaf, level);
    };
    for (key, value) in model {
        if SALT.level(key) > 0 && !leaf.is_empty() {
            boundaries += 1;
            if boundaries % step == 0 {
                close(std::mem::take(&mut leaf));
            }
        }
        leaf.insert(leaf.len(), Draft::new(key, value[..].into()));
    }
    close(leaf);
    spine.finish(SALT)
}

proptest! {
    #[test]
    fn a_trusted_tree_that_lacks_boundaries_still_works(
        step in 2_usize..9,
        edits in prop::collection::vec((0..8, any::<prop::sample::Index>()), 0..300),
    ) {
        let mut model: Model = keys().iter().map(|key| (key.clone(), vec![1])).collect();
        let faulty = with_missing_boundaries(&model, step);
        prop_assert_ne!(faulty.digest(), build(&model).digest());
        let mut assembly = Assembly::new(faulty.digest(), faulty.len(), SALT).trusting_shape();
        fetch(&mut assembly, &faulty, || (50, 1 << 20));
        let mut tree = assembly.finish().unwrap();
        for (kind, index) in edits {
            let key = index.get(keys());
            match kind {
                0 => {
                    let rank = tree.rank(key);
                    tree.remove_ranks(rank..rank + 5);
                    let removed = model.extract_if(key.clone().., |_, _| true);
                    removed.take(5).for_each(drop);
                }
                1..4 => prop_assert_eq!(tree.remove(key).is_some(), model.remove(key).is_some()),
                _ => {
                    tree.insert(key, &[2]).unwrap();
                    model.insert(key.clone(), vec![2]);
                }
            }
        }
        prop_assert!(model.keys().all(|key| tree.contains(key)));
        let mut checkpoint = Rebuild::new(SALT);
        for section in tree.sections() {
            checkpoint.push(&section.encode()).unwrap();
        }
        prop_assert_eq!(content(&checkpoint.finish(tree.digest()).unwrap()), model);
    }
}

/// A wide node that is split near its front must release its spare capacity. Otherwise
/// repeated splits make memory quadratic in the number of items.
#[test]
fn a_wide_node_that_is_cut_again_and_again_gives_its_room_back() {
    let large = vec![0; limits::INLINE_VALUE as usize + 1];
    for (level, value) in [(1, &[][..]), (0, &large)] {
        let mut tree = Tree::new(SALT);
        for place in 0..300 {
            tree.insert(&ground(2 * place, level), value).unwrap();
        }
        for place in 0..100 {
            tree.insert(&ground(2 * place + 1, level + 1), b"").unwrap();
        }
        sound(&tree);
    }
}

#[test]
fn a_wide_node_that_is_emptied_gives_its_room_back() {
    let large = vec![0; limits::INLINE_VALUE as usize + 1];
    for (level, value) in [(1, &[][..]), (0, &large)] {
        let keys = (0..300).map(|place| ground(place, level));
        let model: Model = keys.map(|key| (key, value.to_vec())).collect();
        let mut tree = build(&model);
        for key in model.keys().skip(3) {
            tree.remove(key).unwrap();
        }
        sound(&tree);
    }
}

#[test]
fn small_items_of_one_length_have_little_overhead() {
    let mut tree = Tree::new(SALT);
    for key in 0..20_000_u64 {
        tree.insert(&key.to_be_bytes(), &[0; 8]).unwrap();
    }
    assert!(tree.overhead() < 16 * tree.len(), "{}", tree.overhead());
}

#[test]
fn values_that_shrink_give_their_room_back() {
    let mut tree = Tree::new(SALT);
    for len in [10_000, 1] {
        for key in inner_keys(50) {
            tree.insert(&key, &vec![0; len]).unwrap();
        }
    }
    sound(&tree);
}

#[test]
fn differences_in_a_wide_leaf_have_the_right_large_values() {
    let keys = inner_keys(12);
    let value = |at: usize| vec![at as u8; 1 + at % 2 * limits::INLINE_VALUE as usize];
    let tree = build(&keys.iter().cloned().zip((0..).map(value)).collect());
    let empty = Tree::new(SALT);
    for (from, key) in keys.iter().enumerate() {
        let found = empty.differences_from(&tree, key);
        assert!(
            found
                .map(|item| item.new.unwrap().to_bytes())
                .eq((from..12).map(value))
        );
    }
}

#[test]
fn equal_items_of_a_sequence_make_a_usual_tree_of_which_an_insert_changes_little() {
    let insert = |tree: &mut Tree, rank| {
        let cx = &mut ApplyContext::new(tree, Cursor::new(Term(1), Index(1)), 1, None);
        Sequence::new(1).try_insert(cx, rank, &0_u8).unwrap();
    };
    let mut tree = Tree::new(SALT);
    (0..10_000).for_each(|len| insert(&mut tree, len / 2));
    assert!((16..32).contains(&(tree.len() / spec::leaves(&tree).count() as u64)));
    for _ in 0..100 {
        let before = tree.clone();
        insert(&mut tree, 3_000);
        let fresh = nodes(&tree).difference(&nodes(&before)).count();
        assert!(fresh <= 16, "{fresh} of some 450 nodes");
    }
}
