//! Node boundaries: a keyed hash of each key gives its level.
//!
//! A key of level `l` starts a new node at every height below `l`. The tree's first key starts a
//! node at every height, whatever its level. Boundaries never depend on neighbours, sizes or the
//! order of writes. Equal content therefore has one shape, and a write changes only the boundaries
//! of its own key.
//!
//! The hash is keyed with a salt that is fixed at a history's genesis, so nobody can precompute
//! keys that unbalance the trees of future histories. A writer to a running history can still
//! search for keys of one level and create wide nodes. But no key can make the tree deeper than
//! [`MAX_HEIGHT`], which bounds every recursion.

/// The mean number of items in a leaf, and of children in an inner node. One key in this many is a
/// boundary.
///
/// Items of about 100 bytes give leaves of 2 to 4 KiB. That is small enough to copy for one write
/// after a snapshot, and large enough to amortize a node's overhead.
pub const MEAN_FANOUT: u64 = 24;

/// The maximum height of a node, where leaves have height 0. A 64-bit hash gives no more levels.
pub const MAX_HEIGHT: u8 = 13;

/// A hash below `THRESHOLDS[l - 1]` has level `l` or more. Each is a 24th of the previous one.
const THRESHOLDS: [u64; MAX_HEIGHT as usize] = {
    let mut thresholds = [0; MAX_HEIGHT as usize];
    let mut threshold = u64::MAX;
    let mut level = 0;
    while level < thresholds.len() {
        threshold /= MEAN_FANOUT;
        thresholds[level] = threshold;
        level += 1;
    }
    thresholds
};

const _: () = assert!(THRESHOLDS[MAX_HEIGHT as usize - 1] > 0);

/// The hash key that determines a tree's node boundaries. It is fixed for a whole history.
///
/// The salt is not secret among peers: snapshots include it, and their digest covers it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Salt(pub [u8; 32]);

impl Salt {
    /// Returns the level of `key`: at how many heights, from the leaves up, it starts a node.
    ///
    /// Costs one hash of the key.
    pub fn level(&self, key: &[u8]) -> u8 {
        let hash = blake3::keyed_hash(&self.0, key);
        let mut first = [0; 8];
        first.copy_from_slice(&hash.as_bytes()[..8]);
        let hash = u64::from_le_bytes(first);
        let mut level = 0;
        while level < MAX_HEIGHT && hash < THRESHOLDS[usize::from(level)] {
            level += 1;
        }
        level
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_key_in_a_mean_fanout_is_a_boundary_at_each_level() {
        let salt = Salt([7; 32]);
        let mut at_least = [0_u64; 4];
        for i in 0..200_000_u64 {
            let level = salt.level(&i.to_be_bytes());
            for reached in at_least.iter_mut().take(usize::from(level)) {
                *reached += 1;
            }
        }
        // Expected 8333, 347, 14: wide bounds, the hash is fixed.
        assert!((8_000..8_700).contains(&at_least[0]), "{at_least:?}");
        assert!((280..420).contains(&at_least[1]), "{at_least:?}");
        assert!((3..35).contains(&at_least[2]), "{at_least:?}");
    }

    #[test]
    fn another_salt_makes_other_boundaries() {
        let same = (0..1_000_u64)
            .filter(|i| {
                let key = i.to_be_bytes();
                let level = Salt([1; 32]).level(&key);
                level > 0 && level == Salt([2; 32]).level(&key)
            })
            .count();
        assert!(same < 10, "{same} of some 40 boundaries coincide");
    }
}
