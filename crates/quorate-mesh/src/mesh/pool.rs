//! The outgoing connections of streams and functions, one per peer and protocol.
//!
//! Only the dialer opens streams and only the dialer closes an idle connection, so a close never
//! races with a new stream.

use std::{collections::BTreeMap, sync::Arc, sync::Mutex};

use quorate_core::PeerId;
use quorate_env::unstable::Locked as _;
use quorate_net::mesh::{ConnectError, Connection, Protocol};
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::Mesh;
use crate::{catalog::PeerInfo, limits::CONNECTION_IDLE};

#[derive(Default)]
pub(super) struct Pool(Mutex<BTreeMap<(PeerId, Protocol), Slot>>);

struct Slot {
    /// The result of the dial, which all concurrent callers share.
    dialed: watch::Receiver<Option<Result<Connection, ConnectError>>>,
    /// The instance of the peer that the catalog listed at the time of the dial.
    instance: Option<u64>,
    used_at: Instant,
}

impl Pool {
    pub(super) async fn connect(
        &self,
        mesh: &Mesh,
        peer: PeerId,
        protocol: Protocol,
    ) -> Result<Connection, ConnectError> {
        let instance = mesh.catalog().get(peer).as_ref().map(PeerInfo::instance);
        let mut dialed = {
            let mut slots = self.0.locked();
            if mesh.is_closed() {
                return Err(ConnectError::Closed);
            }
            let dial = || Slot::dial(mesh, peer, protocol, instance);
            let slot = slots.entry((peer, protocol)).or_insert_with(dial);
            // The connection to a crashed peer looks open until its idle timeout.
            if slot.has_failed() || (instance.is_some() && instance != slot.instance) {
                *slot = dial();
            }
            slot.used_at = Instant::now();
            slot.dialed.clone()
        };
        let result = dialed.wait_for(Option::is_some).await;
        let result = result.ok().and_then(|it| it.clone());
        result.unwrap_or(Err(ConnectError::Closed))
    }

    /// Drops failed and idle connections, for ever.
    pub(super) async fn close_idle(&self) {
        loop {
            sleep(CONNECTION_IDLE / 4).await;
            self.0.locked().retain(|_, slot| {
                if matches!(&*slot.dialed.borrow(), Some(Ok(it)) if it.is_in_use()) {
                    slot.used_at = Instant::now();
                }
                !slot.has_failed() && slot.used_at.elapsed() < CONNECTION_IDLE
            });
        }
    }

    pub(super) fn clear(&self) {
        self.0.locked().clear();
    }
}

impl Slot {
    /// Dials in a task, so that a caller that gives up does not cancel the dial for the others.
    fn dial(mesh: &Mesh, peer: PeerId, protocol: Protocol, instance: Option<u64>) -> Self {
        let (result, dialed) = watch::channel(None);
        let transport = Arc::clone(&mesh.0.transport);
        let addresses = mesh.catalog().addresses(peer).unwrap_or_default();
        mesh.spawn(async move {
            result.send_replace(Some(transport.dial(peer, addresses, protocol).await));
        });
        Self {
            dialed,
            instance,
            used_at: Instant::now(),
        }
    }

    fn has_failed(&self) -> bool {
        match &*self.dialed.borrow() {
            Some(Ok(connection)) => connection.is_closed(),
            Some(Err(_)) => true,
            None => false,
        }
    }
}
