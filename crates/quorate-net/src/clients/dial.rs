//! [`Dialer`]: a client's endpoint, and one connection to each member that the client uses.
//!
//! The endpoint has a random key, no lookup service, and only the relays of the members. It is
//! bound at the first dial, and replaced when the members need other relays or interfaces.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::{Arc, Mutex},
};

use iroh::{
    Endpoint, EndpointAddr, EndpointId, SecretKey,
    endpoint::{Connection, ConnectionError},
};
use quorate_core::PeerId;
use quorate_env::unstable::Locked as _;
use tokio::{runtime::Handle, sync::Mutex as AsyncMutex, time::timeout};

use super::{ALPN, Stream};
use crate::{
    address::Address,
    causes::with_causes,
    endpoint::{EndpointOptions, Relay},
    limits::{DIAL_TIME, DIALER_WINDOW},
    presets::Tuning,
};

const OTHER_KEY: &str = "a peer with another key has its address now, as after a restore, and \
    each device then needs a new connection string";

/// Opens streams to the members of a group.
#[derive(Debug, Default)]
pub struct Dialer {
    members: Mutex<BTreeMap<PeerId, Member>>,
    bound: AsyncMutex<Option<Arc<Bound>>>,
}

#[derive(Clone, Debug, Default)]
struct Member {
    addresses: Vec<Address>,
    /// Locked during a dial, so that concurrent requests share the connection.
    dialed: Arc<AsyncMutex<Option<Arc<Dialed>>>>,
    /// Whether a stream was opened since the last [`Dialer::take_active`].
    was_used: bool,
}

/// A connection. Each of its streams has a reference to it.
#[derive(Debug)]
pub(super) struct Dialed {
    connection: Connection,
    _bound: Arc<Bound>,
}

#[derive(Debug)]
struct Bound {
    endpoint: Endpoint,
    options: EndpointOptions,
    runtime: Handle,
}

impl Drop for Bound {
    /// Tells the members, which would otherwise wait for the idle timeout.
    fn drop(&mut self) {
        let endpoint = self.endpoint.clone();
        self.runtime.spawn(async move { endpoint.close().await });
    }
}

impl Dialer {
    /// Replaces the members. Open streams are not affected.
    pub fn set_members(&self, new: impl IntoIterator<Item = (PeerId, Vec<Address>)>) {
        let mut members = self.members.locked();
        let mut old = std::mem::take(&mut *members);
        for (peer, addresses) in new {
            let kept = old.remove(&peer).unwrap_or_default();
            members.insert(peer, Member { addresses, ..kept });
        }
    }

    /// Opens a stream to `peer`, and first dials it if necessary. Waits while the connection is at
    /// its limit of streams. Cancel-safe.
    ///
    /// # Errors
    /// The cause, for people. The member has received nothing.
    pub async fn open(&self, peer: PeerId) -> Result<Stream, String> {
        let member = self.members.locked().get_mut(&peer).map(|member| {
            member.was_used = true;
            member.clone()
        });
        let member = member.ok_or("it is no longer a member")?;
        let mut current = member.dialed.lock().await;
        let is_open = |it: &Arc<Dialed>| it.connection.close_reason().is_none();
        let dialed = match current.clone().filter(is_open) {
            Some(dialed) => dialed,
            None => {
                let dialing = timeout(DIAL_TIME, Box::pin(self.dial(peer, member.addresses)));
                let late = |_| format!("no answer within {} s", DIAL_TIME.as_secs());
                Arc::clone(current.insert(dialing.await.map_err(late)??))
            }
        };
        drop(current);
        let (send, recv) = dialed.connection.open_bi().await.map_err(describe)?;
        Ok(Stream {
            send,
            recv,
            _dialed: Some(dialed),
        })
    }

    /// Returns true if the connection to `peer` is open.
    pub fn is_connected(&self, peer: PeerId) -> bool {
        let dialed = |it: &Member| it.dialed.try_lock().ok()?.clone();
        let dialed = self.members.locked().get(&peer).and_then(dialed);
        dialed.is_some_and(|it| it.connection.close_reason().is_none())
    }

    /// Returns why the last connection to `peer` has closed, if it has.
    pub fn close_reason(&self, peer: PeerId) -> Option<String> {
        let members = self.members.locked();
        let dialed = members.get(&peer)?.dialed.try_lock().ok()?.clone()?;
        dialed.connection.close_reason().map(describe)
    }

    /// Returns a connected member that has an open stream, or has had one since the last call.
    pub fn take_active(&self) -> Option<PeerId> {
        let mut active = None;
        for (peer, member) in self.members.locked().iter_mut() {
            let was_used = std::mem::take(&mut member.was_used);
            let is_active = |it: &Arc<Dialed>| {
                (was_used || Arc::strong_count(it) > 1) && it.connection.close_reason().is_none()
            };
            if (member.dialed.try_lock()).is_ok_and(|it| it.as_ref().is_some_and(is_active)) {
                active = Some(*peer);
            }
        }
        active
    }

    /// Closes the endpoint, and waits up to a few seconds until the members know. Cancel-safe.
    pub async fn close(&self) {
        let bound = self.bound.lock().await.take();
        if let Some(bound) = bound {
            bound.endpoint.close().await;
        }
    }

    async fn dial(&self, peer: PeerId, addresses: Vec<Address>) -> Result<Arc<Dialed>, String> {
        let id = EndpointId::from_bytes(&peer.0).map_err(|_| "its key is invalid")?;
        let addr = EndpointAddr::from_parts(id, addresses.into_iter().map(Into::into));
        let bound = self.bind().await?;
        let connection = bound.endpoint.connect(addr, ALPN).await;
        let connection = connection.map_err(with_causes).map_err(|why| {
            // iroh's verifier reports any key but the dialed one in this way.
            match why.contains("UnknownIssuer") {
                true => OTHER_KEY.to_owned(),
                false => why,
            }
        })?;
        connection.set_receive_window(DIALER_WINDOW.into());
        Ok(Arc::new(Dialed {
            connection,
            _bound: bound,
        }))
    }

    async fn bind(&self) -> Result<Arc<Bound>, String> {
        let (options, mut current) = (self.options(), self.bound.lock().await);
        if let Some(bound) = &*current
            && (bound.options.listen, &bound.options.relays) == (options.listen, &options.relays)
            && !bound.endpoint.is_closed()
        {
            return Ok(Arc::clone(bound));
        }
        let endpoint = options.bind(&SecretKey::generate().to_bytes()).await;
        Ok(Arc::clone(current.insert(Arc::new(Bound {
            endpoint: endpoint.map_err(with_causes)?,
            options,
            runtime: Handle::current(),
        }))))
    }

    fn options(&self) -> EndpointOptions {
        let (mut relays, mut listen) = (BTreeSet::new(), IpAddr::from(Ipv4Addr::LOCALHOST));
        for address in self.members.locked().values().flat_map(|it| &it.addresses) {
            match address {
                Address::Ip(ip) if ip.is_ipv4() && ip.ip().is_loopback() => continue,
                Address::Ip(_) => {}
                Address::Relay(url) => drop(relays.insert(Relay::Url(url.clone()))),
            }
            listen = Ipv6Addr::UNSPECIFIED.into();
        }
        let mut options = EndpointOptions::new((listen, 0).into(), Tuning::wan());
        options.relays.extend(relays);
        options
    }
}

fn describe(error: ConnectionError) -> String {
    match &error {
        ConnectionError::ApplicationClosed(close) if !close.reason.is_empty() => {
            String::from_utf8_lossy(&close.reason).into_owned()
        }
        _ => crate::codes::read(&error).1,
    }
}
