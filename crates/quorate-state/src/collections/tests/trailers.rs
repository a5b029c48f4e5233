//! Machine version 3: one item per key, the conversion of older keys, and everything that must
//! carry a trailer along.

use quorate_core::{GroupId, Incarnation, Member, PeerId};

use super::*;
use crate::{
    Fork,
    new_history::{FirstState, Origin},
    tree::{Assembly, LocalNodeIndex, Rebuild, chunk::Want},
};

static LARGE: [u8; limits::INLINE_VALUE as usize + 1] = [7; _];

/// Returns the map "m" with one key from each version, and a large value from version 3.
fn mixed() -> Fixture {
    let mut fixture = Fixture::new();
    for (version, key) in [(1, b"1"), (2, b"2"), (3, b"3")] {
        fixture.version = version;
        fixture.one(insert("m", key, b"value")).unwrap();
    }
    fixture.one(insert("m", b"4", &LARGE)).unwrap();
    fixture
}

fn entries(tree: &Tree) -> Vec<(Bytes, Metadata)> {
    let map = MapView::new(View::new(tree), "m").unwrap();
    let entry = |(key, _)| map.entry(key).map(|(value, it)| (value.to_bytes(), it));
    map.iter().map(entry).map(Option::unwrap).collect()
}

#[test]
fn the_digest_of_version_3_never_changes() {
    assert_eq!(
        mixed().digest().to_string(),
        "8444b9603b177df342a960af944b50a11008dce984c0279206b1bde01d2184e3"
    );
}

#[test]
fn a_write_converts_its_key_and_keeps_the_created_revision() {
    let mut fixture = mixed();
    // The registry's record and the hidden item of key 2 come on top of the keys.
    assert_eq!(fixture.tree.len(), 4 + 2);
    for value in [&b"other"[..], b"again", b"", &LARGE, b"small"] {
        for key in [b"1", b"2", b"3", b"4"] {
            fixture.one(insert("m", key, value)).unwrap();
            assert_eq!(entries(&fixture.tree), entries(&fixture.older));
        }
        assert_eq!(fixture.tree.len(), 4 + 1);
    }
}

#[test]
fn a_rollback_restores_trailers_and_hidden_items() {
    let mut fixture = mixed();
    for key in [b"1", b"2", b"3", b"4"] {
        let op = MapOp::Remove { key: Raw(key) };
        for write in [insert("m", key, b"other"), Op::Map { name: "m", op }] {
            // The fixture checks that a refusal keeps the digest.
            let refused = fixture.run(&Command::All(vec![write, add("c", -1)]));
            assert!(matches!(refused, Outcome::Refused(_)));
        }
    }
}

#[test]
fn a_range_condition_sees_revisions_in_both_places() {
    let mut fixture = mixed();
    for (end, len, first_unchanged) in [(b"2", 1, 0), (b"3", 2, 2), (b"4", 3, 3)] {
        for index in 0..5 {
            let test = Test::RangeUnchanged {
                name: "m",
                range: RawRange::new(b"1", Some(end)),
                len,
                since: Revision::new(0, Cursor::new(Term(1), Index(index))),
            };
            let holds = Condition::from(test).holds(fixture.view(), &mut 10);
            assert_eq!(holds, Ok(index >= first_unchanged), "{end:?} at {index}");
        }
    }
    let before = fixture.tree.clone();
    fixture.one(insert("m", b"3", b"value")).unwrap();
    assert_ne!(fixture.digest(), before.digest());
    assert_eq!(View::new(&before).differences(fixture.view()).count(), 0);
    assert_eq!(before.differences(&fixture.tree).with_trailers().count(), 1);
}

#[test]
fn sections_chunks_and_new_histories_keep_trailers() {
    let tree = mixed().tree;
    let mut rebuild = Rebuild::new(tree.salt());
    for section in tree.sections() {
        rebuild.push(&section.encode()).unwrap();
    }
    assert_eq!(
        entries(&rebuild.finish(tree.digest()).unwrap()),
        entries(&tree)
    );

    let mut assembly = Assembly::new(tree.digest(), tree.len(), tree.salt());
    let want = Want {
        start: 0,
        end: tree.len(),
        offset: 0,
        max_items: u64::MAX,
        max_bytes: u64::MAX,
    };
    let accepted = assembly.offer(&tree.read_range(&want).unwrap().encoded);
    for (rank, _) in accepted.unwrap().wanted {
        assembly.offer(&tree.read_piece(rank, 0).unwrap()).unwrap();
    }
    assert_eq!(entries(&assembly.finish().unwrap()), entries(&tree));

    let voter = Member {
        peer: PeerId([1; 32]),
        incarnation: Incarnation(1),
    };
    let (anchor, origin) = (Cursor::ZERO, Origin::new(GroupId([1; 16]), voter, 1, 0));
    let old = Fork {
        anchor,
        tree: tree.clone(),
    };
    let first = FirstState::new(old, origin).unwrap();
    assert_eq!(entries(&first.state.tree), entries(&tree));
}

#[test]
fn a_sketch_recovers_an_item_whose_trailer_alone_has_changed() {
    let mut fixture = Fixture::new();
    fixture.version = 3;
    for key in 0..300_u32 {
        fixture.one(insert("m", &key.to_be_bytes(), b"v")).unwrap();
    }
    let mut local = LocalNodeIndex::new(&fixture.tree);
    while local.advance(usize::MAX / 2) {}
    fixture.one(insert("m", &[0, 0, 0, 150], b"v")).unwrap();
    let tree = &fixture.tree;
    let mut assembly = Assembly::new(tree.digest(), tree.len(), tree.salt());
    let all = (0, tree.len());
    let outline = tree.read_outline(all, 1, false).unwrap();
    let mut nodes = assembly
        .offer_outline(all, &outline, &mut local)
        .unwrap()
        .nodes;
    while let Some(node) = nodes.pop() {
        let sketch = tree.read_sketch(node.0, node.1).unwrap();
        nodes.extend(
            assembly
                .offer_outline(node, &sketch, &mut local)
                .unwrap()
                .nodes,
        );
    }
    assert_eq!(entries(&assembly.finish().unwrap()), entries(tree));
}
