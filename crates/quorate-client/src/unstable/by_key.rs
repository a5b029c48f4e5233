//! The members of a connection string, which the client dials by their keys and keeps up to date.

use std::{
    fmt,
    sync::{Arc, Mutex, Once, Weak},
    time::Duration,
};

use futures::future::BoxFuture;
use quorate_api::{connection_string::ConnectionString, failure::Failure};
use quorate_env::unstable::Locked as _;
use quorate_net::{PeerId, clients::Dialer};
use tokio::time::sleep;

use crate::limits::{ANSWER_TIME, MEMBERS_POLL};

use super::{call::ApiRequest, endpoint::Endpoint, selector::Endpoints};

/// Receives the connection string after each change of the members.
pub type OnChange = Box<dyn Fn(&ConnectionString) + Send + Sync>;

/// A group's members, as far as the client knows them.
pub struct ByKey {
    /// The string, and an endpoint for each of its members.
    known: Mutex<(ConnectionString, Vec<Endpoint>)>,
    dialer: Arc<Dialer>,
    is_pooled: bool,
    on_change: OnChange,
    following: Once,
    this: Weak<Self>,
}

// The token must not reach a log.
impl fmt::Debug for ByKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ByKey({:?})", self.known.locked().1)
    }
}

impl ByKey {
    /// Does not connect yet. With `is_pooled`, every request must be safe to repeat.
    pub fn new(string: ConnectionString, is_pooled: bool, on_change: OnChange) -> Arc<Self> {
        let by_key = Arc::new_cyclic(|this| Self {
            known: Mutex::new((string.clone(), Vec::new())),
            dialer: Arc::default(),
            is_pooled,
            on_change,
            following: Once::new(),
            this: this.clone(),
        });
        by_key.set(string);
        by_key
    }

    /// Returns the string with the members that were learned last.
    pub fn string(&self) -> ConnectionString {
        self.known.locked().0.clone()
    }

    /// Closes all connections, and waits up to a few seconds until the members know.
    pub async fn close(&self) {
        self.dialer.close().await;
    }

    /// Returns true if the set of members has changed.
    fn set(&self, string: ConnectionString) -> bool {
        let mut known = self.known.locked();
        self.dialer.set_members(string.members.iter().map(|it| {
            // An address of an unknown kind is skipped, because another address may work.
            let addresses = it.1.iter().filter_map(|address| address.parse().ok());
            (PeerId(it.0), addresses.collect())
        }));
        let endpoint = |(key, _): &([u8; 32], _)| {
            let new = Endpoint::by_key(&self.dialer, PeerId(*key), &string.token);
            match known.1.iter().find(|old| **old == new) {
                Some(old) => old.clone(),
                None if self.is_pooled => new.pooled(),
                None => new,
            }
        };
        let endpoints: Vec<_> = string.members.iter().map(endpoint).collect();
        let has_changed = endpoints != known.1;
        *known = (string, endpoints);
        has_changed
    }

    /// Asks `endpoint` for the members. After a failure, the client keeps those that it knows.
    async fn ask(&self, endpoint: &Endpoint, timeout: Duration) -> Option<bool> {
        let request = ApiRequest::get("/v1/addresses", timeout);
        let listed = endpoint.exchange(request).await.ok()?.json().ok()?;
        let old = self.string();
        let new = Some(old.updated(listed)).filter(|new| *new != old)?;
        (self.on_change)(&new);
        Some(self.set(new))
    }

    /// Follows the members while the client is in use. A watch may otherwise outlast all of them.
    async fn follow(this: Weak<Self>) {
        loop {
            sleep(MEMBERS_POLL).await;
            let Some(this) = this.upgrade() else { return };
            if let Some(peer) = this.dialer.take_active() {
                let endpoint = Endpoint::by_key(&this.dialer, peer, &this.string().token);
                this.ask(&endpoint, ANSWER_TIME).await;
                // This request must not keep an idle client's connection open.
                this.dialer.take_active();
            }
        }
    }
}

impl Endpoints for ByKey {
    fn endpoints(&self) -> Result<Vec<Endpoint>, Failure> {
        Ok(self.known.locked().1.clone())
    }

    fn are_named(&self) -> bool {
        false
    }

    fn learn<'a>(&'a self, from: &'a Endpoint, timeout: Duration) -> BoxFuture<'a, bool> {
        let follow = || drop(tokio::spawn(Self::follow(self.this.clone())));
        self.following.call_once(follow);
        Box::pin(async move { self.ask(from, timeout).await == Some(true) })
    }
}
