//! The checks that every member's release understands an edit of the records.

use std::sync::Arc;

use quorate_core::{PeerId, wire::Capabilities};
use quorate_state::{
    Collections, Machine as _,
    access::{Change, Grant, Refusal},
    unstable::call,
};

use super::{Access, error::AccessError};
use crate::{
    api::{
        collection::handle::{Handle, Limits},
        group::request,
        upgrade::{self, may_precede_0_1_2},
    },
    mailbox::{access::AccessRequest, request::Request},
};

/// The version of the collections that came with the grant `Monitor`.
const MONITOR_VERSION: u32 = 4;

/// Why some members might lack a capability.
enum Obstacle {
    TooOld,
    Held,
    Unreachable,
}

impl Access {
    /// Fails if a member might not understand `change`.
    pub(super) async fn check_support(
        &self,
        change: &Change,
        is_first_edit: bool,
    ) -> Result<(), AccessError> {
        let grants = match change {
            Change::CreateToken(_, token)
            | Change::CreateTokenBelow(_, token, _)
            | Change::RenewToken(_, token) => &token.grants[..],
            _ => &[],
        };
        if grants
            .iter()
            .any(|grant| matches!(grant, Grant::Call { .. }))
        {
            self.check_call().await
        } else if grants.contains(&Grant::Monitor) {
            self.check_monitor().await
        } else if is_first_edit {
            self.check_first_edit().await
        } else {
            Ok(())
        }
    }

    /// Waits for the machine version that came with the grant `Call`.
    async fn check_call(&self) -> Result<(), AccessError> {
        if *self.machine != *Collections.name() {
            let rule = "leave out the grant call, because a custom machine has no procedures";
            return Err(AccessError::Refused(Refusal::InvalidToken(rule)));
        }
        let handle = Handle {
            shared: Arc::clone(&self.shared),
            group_shared: Arc::clone(&self.group),
            name: Arc::default(),
            limits: Limits::NONE,
        };
        let upgraded = upgrade::require(&handle, call::VERSION, self.shared.timeout / 4).await;
        upgraded.map_err(|error| AccessError::UpgradeRequired {
            reason: error.to_string(),
        })
    }

    /// Fails if a member might not apply the first edit.
    async fn check_first_edit(&self) -> Result<(), AccessError> {
        let blocks = |version| may_precede_0_1_2(&self.machine, version);
        match self.obstacle(Capabilities::ACCESS, blocks).await? {
            Some((Obstacle::TooOld, peers)) => Err(AccessError::TooOld { peers }),
            Some((Obstacle::Held, peers)) => Err(AccessError::Held { peers }),
            Some((Obstacle::Unreachable, peers)) => Err(AccessError::Unreachable { peers }),
            None => Ok(()),
        }
    }

    /// Fails if a member might not decode a token with the grant `Monitor`. Only the versions of
    /// the collections identify a release, so with another machine every member must be connected.
    async fn check_monitor(&self) -> Result<(), AccessError> {
        let may_lack = |version| *self.machine != *Collections.name() || version < MONITOR_VERSION;
        if !may_lack(self.group.status.borrow().version) {
            return Ok(());
        }
        let (reason, peers) = match self.obstacle(Capabilities::MONITOR, may_lack).await? {
            Some((Obstacle::TooOld, peers)) => ("these must be upgraded", peers),
            Some((Obstacle::Held, peers)) => ("these must lift their upgrade hold", peers),
            Some((Obstacle::Unreachable, peers)) => ("these must be connected to tell", peers),
            None => return Ok(()),
        };
        Err(AccessError::UnsupportedGrant { peers, reason })
    }

    /// `blocks` says whether a hold at a version may stand for a release without `needed`.
    async fn obstacle(
        &self,
        needed: Capabilities,
        blocks: impl Fn(u32) -> bool,
    ) -> Result<Option<(Obstacle, Vec<PeerId>)>, AccessError> {
        let holds = self.group.status.borrow().upgrade_holds.clone();
        let held = holds.into_iter().filter(|it| blocks(it.1)).map(|it| it.0);
        let held = Vec::from_iter(held);
        let mut others = Vec::from_iter(self.members());
        others.retain(|it| *it != self.shared.peer);
        let ask = |reply| AccessRequest::Support(needed, others.clone(), reply);
        let support = request(&self.shared, |it| Request::Access(Box::new(ask(it)))).await;
        let support = support.ok_or(AccessError::Closed)?;
        let with = |wanted| {
            let peers = others.iter().zip(&support).filter(|it| *it.1 == wanted);
            Vec::from_iter(peers.map(|it| *it.0))
        };
        let obstacles = [
            (Obstacle::TooOld, with(Some(false))),
            (Obstacle::Held, held),
            (Obstacle::Unreachable, with(None)),
        ];
        Ok(obstacles.into_iter().find(|it| !it.1.is_empty()))
    }
}
