//! The admission of clients, which shares no limit with the group's links or the mesh.
//!
//! Authenticated and unauthenticated connections have separate limits. A new connection closes the
//! oldest unauthenticated one, so idle connections cannot keep out a client that has a token.

use std::{
    collections::{BTreeSet, VecDeque},
    net::IpAddr,
    sync::{Arc, Mutex},
    time::Instant,
};

use iroh::{
    TransportAddr,
    endpoint::{Connection, Incoming, VarInt},
    protocol::{IncomingFilter, IncomingFilterOutcome},
};
use quorate_env::unstable::Locked as _;
use tokio::sync::mpsc;

use super::{ALPN, Stream};
use crate::{
    codes::{self, Closing},
    limits::{
        CLIENT_CONNECTIONS, CLIENT_HANDSHAKE_BURST, CLIENT_HANDSHAKE_INTERVAL, CLIENT_STREAMS,
        CLIENT_WINDOW, UNAUTHENTICATED_CLIENTS,
    },
    transport::Transport,
};

/// The clients of one transport.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slot(Arc<Mutex<Clients>>);

#[derive(Debug, Default)]
struct Clients {
    server: Option<mpsc::Sender<Accepted>>,
    /// The oldest first.
    unauthenticated: VecDeque<Connection>,
    /// The ids of the authenticated connections.
    authenticated: BTreeSet<usize>,
}

/// A client's connection, which is unauthenticated at first. Dropping it closes the connection.
#[derive(Debug)]
pub struct Accepted {
    connection: Connection,
    slot: Slot,
}

impl Transport {
    /// Starts to accept clients, until the queue is dropped. Returns `None` if a queue exists.
    #[doc(hidden)]
    pub fn accept_clients(&self) -> Option<mpsc::Receiver<Accepted>> {
        let mut clients = self.clients().0.locked();
        if clients.server.as_ref().is_some_and(|it| !it.is_closed()) {
            return None;
        }
        let (sender, receiver) = mpsc::channel(UNAUTHENTICATED_CLIENTS);
        clients.server = Some(sender);
        Some(receiver)
    }
}

impl Slot {
    /// Passes a new connection to the server, or refuses it.
    pub(crate) fn admit(&self, connection: Connection) {
        let mut clients = self.0.locked();
        let Some(server) = clients.server.clone().filter(|it| !it.is_closed()) else {
            return close(&connection, "the peer does not serve clients by key");
        };
        let Ok(place) = server.try_reserve() else {
            return close(&connection, CROWDED);
        };
        if clients.unauthenticated.len() >= UNAUTHENTICATED_CLIENTS
            && let Some(oldest) = clients.unauthenticated.pop_front()
        {
            close(&oldest, CROWDED);
        }
        clients.unauthenticated.push_back(connection.clone());
        drop(clients);
        let slot = self.clone();
        place.send(Accepted { connection, slot });
    }
}

const CROWDED: &str = "the peer has too many unauthenticated clients";

impl Accepted {
    /// Waits for the next stream. Returns `None` once the connection has closed. Cancel-safe.
    pub async fn stream(&self) -> Option<Stream> {
        let (send, recv) = self.connection.accept_bi().await.ok()?;
        Some(Stream {
            send,
            recv,
            _dialed: None,
        })
    }

    /// Returns the client's current IP address, or `None` if it comes through a relay.
    pub fn source(&self) -> Option<IpAddr> {
        let paths = self.connection.paths();
        let path = paths.iter().max_by_key(|path| path.is_selected())?;
        match path.remote_addr() {
            TransportAddr::Ip(address) => Some(address.ip().to_canonical()),
            _ => None,
        }
    }

    /// Gives the connection the limits of an authenticated client, unless it has them.
    ///
    /// # Errors
    /// The limit on authenticated connections, which is reached.
    pub fn authenticate(&self) -> Result<(), usize> {
        let (id, mut clients) = (self.connection.stable_id(), self.slot.0.locked());
        if clients.authenticated.contains(&id) {
            return Ok(());
        }
        if clients.authenticated.len() >= CLIENT_CONNECTIONS {
            return Err(CLIENT_CONNECTIONS);
        }
        clients.authenticated.insert(id);
        clients.unauthenticated.retain(|it| it.stable_id() != id);
        let (window, streams) = (VarInt::from(CLIENT_WINDOW), VarInt::from(CLIENT_STREAMS));
        self.connection.set_receive_window(window);
        self.connection.set_max_concurrent_bi_streams(streams);
        Ok(())
    }

    /// Closes the connection at once, and tells the client the reason.
    pub fn close(&self, reason: &str) {
        close(&self.connection, reason);
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        self.close("the peer is stopping");
        let (id, mut clients) = (self.connection.stable_id(), self.slot.0.locked());
        if !clients.authenticated.remove(&id) {
            clients.unauthenticated.retain(|it| it.stable_id() != id);
        }
    }
}

/// Limits the rate of clients' handshakes, which cost a signature on the threads that run Raft.
/// Other protocols pass.
///
/// Over the rate, a client must first prove its address. Those that have done so have a rate of
/// their own, which forged packets cannot use up.
///
/// A ClientHello that spans packets hides its protocol. It may be a member's, so such handshakes
/// have the same two rates apart from those of the known clients.
pub(crate) fn handshake_filter() -> IncomingFilter {
    let rates = Mutex::new(Rates([[Instant::now(); 2]; 2]));
    Arc::new(move |incoming: &Incoming| {
        let offered = incoming.decrypt().and_then(|initial| initial.alpns());
        let is_client = offered.map(|all| all.map_while(Result::ok).any(|it| it == ALPN));
        rates
            .locked()
            .admit(is_client, incoming.remote_addr_validated(), Instant::now())
    })
}

/// When each rate has its whole burst again, by known protocol and by validated address.
struct Rates([[Instant; 2]; 2]);

impl Rates {
    /// `is_client` is `None` if the first packet does not show the protocol.
    fn admit(
        &mut self,
        is_client: Option<bool>,
        is_validated: bool,
        now: Instant,
    ) -> IncomingFilterOutcome {
        if is_client == Some(false) {
            return IncomingFilterOutcome::Accept;
        }
        let restored = &mut self.0[usize::from(is_client.is_some())][usize::from(is_validated)];
        if *restored < now + CLIENT_HANDSHAKE_INTERVAL * CLIENT_HANDSHAKE_BURST {
            *restored = now.max(*restored) + CLIENT_HANDSHAKE_INTERVAL;
            IncomingFilterOutcome::Accept
        } else if is_validated {
            IncomingFilterOutcome::Reject
        } else {
            IncomingFilterOutcome::Retry
        }
    }
}

fn close(connection: &Connection, reason: &str) {
    connection.close(Closing::Aborted.number(), codes::clip(reason));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handshakes_that_hide_their_protocol_have_rates_of_their_own() {
        let start = Instant::now();
        let mut rates = Rates([[start; 2]; 2]);
        let mut accepted = |is_client, is_validated, now| {
            let outcomes = (0..100).map(|_| rates.admit(is_client, is_validated, now));
            let accepted = outcomes.filter(|it| matches!(it, IncomingFilterOutcome::Accept));
            accepted.count()
        };
        for is_client in [Some(true), None] {
            for is_validated in [false, true] {
                let burst = CLIENT_HANDSHAKE_BURST as usize;
                assert_eq!(accepted(is_client, is_validated, start), burst);
                let later = start + CLIENT_HANDSHAKE_INTERVAL;
                assert_eq!(accepted(is_client, is_validated, later), 1);
            }
        }
        assert_eq!(accepted(Some(false), false, start), 100);
    }
}
