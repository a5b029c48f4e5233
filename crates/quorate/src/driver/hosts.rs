//! The hosts of all open groups, and the set of those that a turn must visit.
//!
//! A host becomes *active* when it is borrowed mutably or its group has had an input. A turn works
//! on, and publishes the status of, the active hosts only, so idle groups cost it nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use quorate_core::{GroupId, OpenGroup};

use super::group::host::Host;

/// The hosts, by group.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    /// Each host, and whether it is in `active`. The flag saves a busy group the second lookup.
    all: BTreeMap<GroupId, (Host, bool)>,
    active: BTreeSet<GroupId>,
}

impl Hosts {
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &GroupId> {
        self.all.keys()
    }

    pub(super) fn get(&self, group: &GroupId) -> Option<&Host> {
        self.all.get(group).map(|(host, _)| host)
    }

    /// Returns a host and makes it active.
    pub(super) fn get_mut(&mut self, group: &GroupId) -> Option<&mut Host> {
        let (host, is_active) = self.all.get_mut(group)?;
        if !std::mem::replace(is_active, true) {
            self.active.insert(*group);
        }
        Some(host)
    }

    /// Returns a new group's name in metrics and log lines. Cost: O(groups).
    pub(super) fn unused_label(&self, group: GroupId, open: &OpenGroup) -> String {
        let label = open.key.label();
        let is_unused = |label: &String| {
            self.all
                .values()
                .all(|(host, _)| host.group_shared().log_label != *label)
        };
        [label.to_owned(), format!("{label}/{}", open.machine)]
            .into_iter()
            .find(is_unused)
            .unwrap_or_else(|| format!("{label}/{group}"))
    }

    pub(super) fn insert(&mut self, group: GroupId, host: Host) {
        self.all.insert(group, (host, true));
        self.active.insert(group);
    }

    pub(super) fn into_values(self) -> impl Iterator<Item = Host> {
        self.all.into_values().map(|(host, _)| host)
    }

    pub(super) fn activate(&mut self, groups: &[GroupId]) {
        for group in groups {
            self.get_mut(group);
        }
    }

    /// Makes all hosts active. Cost: O(groups).
    pub(super) fn activate_all(&mut self) {
        for (group, (_, is_active)) in &mut self.all {
            if !std::mem::replace(is_active, true) {
                self.active.insert(*group);
            }
        }
    }

    pub(super) fn active(&self) -> impl Iterator<Item = (GroupId, &Host)> {
        let host = |group: &GroupId| Some((*group, self.get(group)?));
        self.active.iter().filter_map(host)
    }

    /// Calls `stops` for each active host, beginning after `last` and ending with it. Returns the
    /// group for which `stops` returned true.
    pub(super) fn visit_after(
        &mut self,
        last: GroupId,
        mut stops: impl FnMut(GroupId, &mut Host) -> bool,
    ) -> Option<GroupId> {
        let after = self.active.range((Bound::Excluded(last), Bound::Unbounded));
        let mut groups = after.chain(self.active.range(..=last)).copied();
        groups.find(|group| {
            let host = self.all.get_mut(group);
            host.is_some_and(|(host, _)| stops(*group, host))
        })
    }

    /// Calls `stays` for each active host. A host for which it returns false becomes inactive.
    pub(super) fn retain_active(&mut self, mut stays: impl FnMut(GroupId, &mut Host) -> bool) {
        self.active.retain(|group| {
            self.all.get_mut(group).is_some_and(|(host, is_active)| {
                *is_active = stays(*group, host);
                *is_active
            })
        });
    }
}
