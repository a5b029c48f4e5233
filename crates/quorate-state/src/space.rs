//! The key layout of a group's tree.
//!
//! One tree holds both the runtime's metadata and the machine's items, so that one digest covers a
//! whole snapshot. A key's first byte identifies its owner. A machine sees only its own keys,
//! without that byte, so no command can touch the metadata.
//!
//! ```text
//! 0 1            the configuration at the last applied configuration entry
//! 0 2            the machine's version; absent means 1, which every history begins at
//! 0 3 to 0 8     the client table (see [`crate::clients`])
//! 0 9            the history's status; absent until a command is applied
//! 0 10 number    the blocks of a machine's opaque state, when it is serialized
//! 0 11           the history's epoch; absent means 0
//! 0 12 key       the access records (see [`crate::access`])
//! 0 13 to 0 17   the owners of clients, which belong to the client table
//! 1 key          the machine's items
//! 2 key          the bookkeeping of collections, which views and changes do not show
//! ```

use quorate_core::{Configuration, GenesisId, HistoryStatus};

use crate::tree::Tree;

/// The first byte of every key of the machine.
pub(crate) const MACHINE: u8 = 1;

/// The first byte of every hidden key of [`crate::Collections`].
pub(crate) const INDEX: u8 = 2;

const CONFIGURATION: [u8; 2] = [0, 1];
const VERSION: [u8; 2] = [0, 2];
const HISTORY_STATUS: [u8; 2] = [0, 9];
const EPOCH: [u8; 2] = [0, 11];

/// The key prefix of an opaque state's blocks.
pub(crate) const OPAQUE: [u8; 2] = [0, 10];

/// The key prefix of the access records.
pub(crate) const ACCESS: [u8; 2] = [0, 12];

/// The format version of the stored configuration.
const FORMAT: u8 = 1;

/// Stores the configuration, so that every later snapshot includes it.
pub(crate) fn set_configuration(tree: &mut Tree, configuration: &Configuration) {
    let encoded = postcard::to_extend(configuration, vec![FORMAT])
        .expect("a configuration is lists of numbers and ids");
    tree.insert(&CONFIGURATION, &encoded)
        .expect("the limits of members keep a configuration far below a largest value");
}

/// Returns the stored configuration, or `None` if it is missing or invalid.
pub fn configuration(tree: &Tree) -> Option<Configuration> {
    let encoded = tree.get(&CONFIGURATION)?.to_bytes();
    let (&FORMAT, rest) = encoded.split_first()? else {
        return None;
    };
    let configuration: Configuration = postcard::from_bytes(rest).ok()?;
    configuration.is_valid().then_some(configuration)
}

/// Returns the version of the machine that the group has agreed on.
pub fn machine_version(tree: &Tree) -> u32 {
    tree.get(&VERSION)
        .and_then(|value| value.slices().next()?.try_into().ok())
        .map_or(1, u32::from_be_bytes)
}

/// Stores the machine version in effect.
pub(crate) fn set_machine_version(tree: &mut Tree, version: u32) {
    tree.insert(&VERSION, &version.to_be_bytes())
        .expect("four bytes are far below a largest value");
}

/// Returns the epoch of the tree's history: 0, unless the history began with the state of an
/// earlier one (see [`crate::new_history`]).
pub fn epoch(tree: &Tree) -> u64 {
    tree.get(&EPOCH)
        .and_then(|value| value.slices().next()?.try_into().ok())
        .map_or(0, u64::from_be_bytes)
}

pub(crate) fn set_epoch(tree: &mut Tree, epoch: u64) {
    tree.insert(&EPOCH, &epoch.to_be_bytes())
        .expect("eight bytes are far below a largest value");
}

/// Returns true if `key` belongs to the client table.
pub(crate) fn is_client_table(key: &[u8]) -> bool {
    matches!(key, [0, 3..=8 | 13..=17, ..])
}

/// Stores the history's status.
pub(crate) fn set_history_status(tree: &mut Tree, status: HistoryStatus) {
    let into = status.dissolved_into();
    let encoded = into.as_ref().map_or(&[][..], |into| &into.0[..]);
    tree.insert(&HISTORY_STATUS, encoded)
        .expect("an id is far below a largest value");
}

/// Returns the history's status, or `None` if the stored value is invalid.
pub(crate) fn history_status(tree: &Tree) -> Option<HistoryStatus> {
    let Some(value) = tree.get(&HISTORY_STATUS) else {
        return Some(HistoryStatus::Empty);
    };
    let encoded = value.to_bytes();
    if encoded.is_empty() {
        return Some(HistoryStatus::Used);
    }
    let into = GenesisId(encoded.as_ref().try_into().ok()?);
    Some(HistoryStatus::Dissolved { into })
}

#[cfg(test)]
mod tests {
    use quorate_core::{Incarnation, Member, PeerId};

    use super::*;
    use crate::tree::Salt;

    #[test]
    fn the_history_status_round_trips() {
        let mut tree = Tree::new(Salt([1; 32]));
        assert_eq!(history_status(&tree), Some(HistoryStatus::Empty));
        let into = GenesisId([7; 16]);
        for one in [HistoryStatus::Used, HistoryStatus::Dissolved { into }] {
            set_history_status(&mut tree, one);
            assert_eq!(history_status(&tree), Some(one));
        }
        tree.insert(&HISTORY_STATUS, &[1; 15]).unwrap();
        assert_eq!(history_status(&tree), None);
    }

    #[test]
    fn a_tree_without_a_version_is_at_the_first() {
        let mut tree = Tree::new(Salt([1; 32]));
        assert_eq!(machine_version(&tree), 1);
        set_machine_version(&mut tree, 7);
        assert_eq!(machine_version(&tree), 7);
    }

    #[test]
    fn a_configuration_comes_back_and_damage_does_not() {
        let member = |id: u8| Member {
            peer: PeerId([id; 32]),
            incarnation: Incarnation(id.into()),
        };
        let mut tree = Tree::new(Salt([1; 32]));
        assert_eq!(configuration(&tree), None);
        let mut wanted = Configuration::of_voters(vec![member(3), member(1), member(2)]);
        wanted.learners = vec![member(4)];
        set_configuration(&mut tree, &wanted);
        assert_eq!(configuration(&tree), Some(wanted));

        let encoded = tree.get(&CONFIGURATION).unwrap().to_bytes();
        for cut in 0..encoded.len() {
            tree.insert(&CONFIGURATION, &encoded[..cut]).unwrap();
            assert_eq!(configuration(&tree), None);
        }
        set_configuration(&mut tree, &Configuration::default());
        assert_eq!(configuration(&tree), None, "no voters");
    }
}
