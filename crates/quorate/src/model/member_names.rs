//! The names of a group's members, for messages.

use std::sync::Arc;

use quorate_core::{
    GroupView, MemberName, PeerId,
    unstable::{dropped_voters, is_linked, member_names, newer_voters},
};

use crate::data_dir::Roster;

/// The names that the members have announced, and the remembered names of voters.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct MemberNames(Arc<Vec<(PeerId, MemberName)>>);

impl MemberNames {
    /// Returns the names in `view`. Allocates only if they have changed.
    pub(crate) fn updated(&self, view: &GroupView<'_>, roster: &Roster) -> Self {
        let newest = newer_voters(view).unwrap_or(view.configuration);
        let dropped = dropped_voters(view);
        // An announced name comes first, so `get` prefers it.
        let names = || {
            let voters = newest.voters.iter().chain(&newest.outgoing);
            let absent = voters.filter(|voter| !is_linked(view, **voter));
            let absent = absent
                .map(|voter| voter.peer)
                .chain(dropped.iter().copied());
            let remembered = absent.filter_map(|peer| Some((peer, roster.name(peer)?)));
            member_names(view).chain(remembered)
        };
        if names().eq(self.0.iter().map(|(peer, name)| (*peer, name))) {
            return self.clone();
        }
        let names = names().map(|(peer, name)| (peer, name.clone()));
        Self(Arc::new(names.collect()))
    }

    pub(crate) fn get(&self, peer: PeerId) -> Option<&MemberName> {
        let found = self.0.iter().find(|(member, _)| *member == peer);
        found.map(|(_, name)| name)
    }

    /// Returns the peer's name and its short id. Names need not be unique, so the id stays.
    pub(crate) fn describe(&self, peer: PeerId) -> String {
        match self.get(peer) {
            Some(name) => format!("{name} {}", peer.short()),
            None => peer.short(),
        }
    }

    /// Describes several peers, separated by commas.
    pub(crate) fn list(&self, peers: &[PeerId]) -> String {
        Vec::from_iter(peers.iter().map(|peer| self.describe(*peer))).join(", ")
    }
}
