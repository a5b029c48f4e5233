//! Stores the members' names in the records of a closed group.
//!
//! A peer announces its name only over its links. An operator needs the name most once the peer is
//! gone, to revoke it.

use quorate_core::MemberStatus;
use quorate_state::access::Change;
use tokio::time::sleep;

use super::{Access, error::AccessError};
use crate::{api::members, limits::NAME_POLL, model::peers::LinkState};

impl Access {
    /// Stores the names after each change of the members or of the links. Never completes.
    pub(super) async fn keep_names(&self) {
        let (mut seen, mut is_due) = (None, false);
        loop {
            sleep(NAME_POLL).await;
            let now = self.view().admission.policy.is_closed.then(|| {
                let status = self.group.status.borrow();
                let links = status.peers.iter().filter(|it| it.link == LinkState::Up);
                let links = Vec::from_iter(links.map(|it| (it.peer, it.since)));
                (status.configuration.clone(), status.leader, links)
            });
            // A name arrives shortly after its link, so each change causes two passes.
            let has_changed = now != seen;
            if has_changed || is_due {
                is_due = self.store_names().await.is_err() || has_changed;
            }
            seen = now;
        }
    }

    /// Sends no edit if the records have all names.
    pub(super) async fn store_names(&self) -> Result<(), AccessError> {
        let members = members::list(&self.shared, self.group.group).await;
        let members = members.map_err(AccessError::Member)?.members;
        let records = self.view().records.clone();
        let news = |it: &MemberStatus| {
            let (peer, name) = (it.member.peer, it.name.as_ref()?.to_string());
            // Another member may know a later name of a peer that is down.
            let is_new = |stored: String| stored != name && it.reachable == Some(true);
            let is_new = records.peer_name(peer).is_none_or(is_new);
            is_new.then_some((peer, name))
        };
        let names = Vec::from_iter(members.iter().filter_map(news));
        if !names.is_empty() && records.policy().is_closed {
            self.edit(&Change::Name(names)).await?;
        }
        Ok(())
    }
}
