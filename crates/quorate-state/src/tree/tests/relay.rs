//! A partial assembly serves the same chunks as the complete tree.

use std::collections::BTreeSet;

use proptest::{prelude::*, sample::Index};

use super::{transfer::mixed, *};
use crate::tree::{Assembly, chunk::Want};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn all_that_has_come_is_served_byte_for_byte_and_nothing_else(
        cuts in prop::collection::vec((any::<Index>(), 1_u64..80), 0..12),
        (max_items, max_bytes) in (1_u64..60, 1_u64..600_000),
    ) {
        let tree = build(&mixed());
        let mut assembly = Assembly::new(tree.digest(), tree.len(), SALT);
        let want = |start, max_items, offset| {
            Want { start, end: u64::MAX, offset, max_items, max_bytes }
        };
        let mut came = BTreeSet::new();
        for (start, items) in cuts {
            let (start, mut next) = (start.index(tree.len() as usize) as u64, Some(0));
            while let Some(offset) = next {
                let chunk = tree.read_range(&want(start, items, offset)).unwrap();
                let accepted = assembly.offer(&chunk.encoded).unwrap();
                for (rank, _) in accepted.wanted {
                    prop_assert_eq!(assembly.read_piece(rank, 0), None);
                    let piece = tree.read_piece(rank, 0).unwrap();
                    assembly.offer(&piece).unwrap();
                    prop_assert_eq!(assembly.read_piece(rank, 0), Some(piece));
                }
                came.extend(accepted.ranks);
                next = chunk.next_offset;
            }
        }
        for start in 0..tree.len() + 2 {
            let mut next = Some(0);
            while let Some(offset) = next {
                let want = want(start, max_items, offset);
                let served = assembly.read_range(&want);
                prop_assert!(served == assembly.excerpt(start).read_range(&want));
                prop_assert_eq!(served.is_some(), came.contains(&start));
                let Some(served) = served else { break };
                let whole = tree.read_range(&Want { end: served.ranks.end, ..want });
                next = served.next_offset;
                prop_assert!(Ok(served) == whole);
            }
        }
    }
}
