//! The values that a backup stores with each history, in addition to the application's.
//!
//! A store belongs to the group that first wrote to it. A group that was restored under another key
//! has another id, so each history also records the id of its own group.

use quorate_backup::{Catalog, HistoryInfo};
use quorate_core::GroupId;

pub(super) const EPOCH: &str = "quorate.epoch";
pub(super) const GROUP: &str = "quorate.group";

/// Returns the id of the group that wrote a history.
pub(super) fn group(info: &HistoryInfo) -> GroupId {
    let own = info.attributes.get(GROUP);
    let own = own.and_then(|id| u128::from_str_radix(id, 16).ok());
    own.map_or(info.group, |id| GroupId(id.to_be_bytes()))
}

/// Returns the group that owns the store, if `member_of` has written a history to it.
pub(super) fn owner(catalog: &Catalog, member_of: GroupId) -> Option<GroupId> {
    let mut histories = catalog.histories().iter().map(|history| &history.info);
    let own = histories.find(|info| group(info) == member_of)?;
    Some(own.group)
}

/// Returns the highest epoch of any history in the store.
pub(super) fn highest_epoch(catalog: &Catalog) -> u64 {
    let histories = catalog.histories().iter();
    let epochs = histories.filter_map(|it| it.info.attributes.get(EPOCH)?.parse().ok());
    epochs.max().unwrap_or(0)
}
