//! Lists the missing parts of an assembly, for fetch requests.

use std::ops::Range;

use quorate_core::Part;

use super::Assembly;
use crate::limits;

impl Assembly {
    /// Returns up to `max` parts that are missing: ranges of items first, then pieces.
    pub fn missing(&self, max: usize) -> Vec<Part> {
        let mut missing = Vec::new();
        let mut next = 0;
        let kept = self
            .nodes
            .iter()
            .map(|(rank, child)| (*rank, child.count))
            .chain(std::iter::once((self.tree.len, 0)));
        for (rank, count) in kept {
            if next < rank {
                self.missing_items(next..rank, max, &mut missing);
            }
            next = rank + count;
            if missing.len() >= max {
                return missing;
            }
        }
        for (rank, pieces) in &self.values {
            for piece in pieces.missing() {
                if missing.len() >= max {
                    return missing;
                }
                missing.push(Part::Piece { rank: *rank, piece });
            }
        }
        missing
    }

    /// Lists the parts of a gap, which is split at partly received oversize leaves.
    fn missing_items(&self, gap: Range<u64>, max: usize, missing: &mut Vec<Part>) {
        let mut next = gap.start;
        for (rank, oversize) in self.oversize.range(gap.clone()) {
            if next < *rank {
                missing.push(items(next, *rank, 0));
            }
            next = rank + oversize.head.count;
            for number in oversize.pieces.missing() {
                if missing.len() >= max {
                    return;
                }
                let offset = number * limits::PIECE as u64;
                missing.push(items(*rank, next, offset));
            }
        }
        if next < gap.end && missing.len() < max {
            missing.push(items(next, gap.end, 0));
        }
    }
}

fn items(start: u64, end: u64, offset: u64) -> Part {
    Part::Items { start, end, offset }
}
