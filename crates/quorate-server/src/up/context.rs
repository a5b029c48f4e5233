//! [`Context`]: what a program's hooks, tasks and routes know of their server.

use std::{any::type_name, collections::BTreeMap, fmt, sync::Arc};

use clap::ArgMatches;
use quorate::{Collections, Group, Network, Ticket};

/// A running server, as its program sees it. Clones are cheap.
pub struct Context<M = Collections>(pub(super) Arc<Inner<M>>);

pub(super) struct Inner<M> {
    pub(super) network: Network,
    pub(super) group: Group<M>,
    pub(super) secret: [u8; 32],
    pub(super) url: String,
    pub(super) options: OwnOptions,
}

/// The values of the program's own options, and the type of each.
pub(crate) struct OwnOptions {
    pub(crate) values: ArgMatches,
    pub(crate) types: BTreeMap<String, &'static str>,
}

impl<M> Context<M> {
    /// Returns the group, which is open but may have no quorum. [`Group::when`] waits for one.
    pub fn group(&self) -> &Group<M> {
        &self.0.group
    }

    /// Returns the peer, which has joined its mesh.
    pub fn network(&self) -> &Network {
        &self.0.network
    }

    /// Returns a ticket with this peer's current addresses. It contains the network's secret.
    pub fn ticket(&self) -> Ticket {
        self.0.network.ticket(self.0.secret)
    }

    /// Returns the scheme and the bound address of the HTTP server, such as
    /// `http://127.0.0.1:8080`. The address is `0.0.0.0` if `--http` names every interface.
    pub fn url(&self) -> &str {
        &self.0.url
    }

    /// Returns the value of one of the program's [own options](crate::App::option), or `None` if
    /// it was not given and has no default. A switch that was not given is `Some(false)`.
    ///
    /// # Panics
    /// If the option was not declared, or with another type.
    #[track_caller]
    pub fn option<T: Clone + Send + Sync + 'static>(&self, name: &str) -> Option<T> {
        let (options, wanted) = (&self.0.options, type_name::<T>());
        match options.types.get(name) {
            None => panic!("there is no option {name:?}: declare it with `App::option`"),
            Some(declared) => assert!(
                *declared == wanted,
                "the option {name:?} has the type {declared}, not {wanted}"
            ),
        }
        options.values.get_one(&own_option_id(name)).cloned()
    }
}

/// Keeps the ids of a program's options apart from those of the server's.
pub(crate) fn own_option_id(name: &str) -> String {
    format!("--{name}")
}

impl<M> Clone for Context<M> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

// This implementation leaves out the secret and the options.
impl<M> fmt::Debug for Context<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("url", &self.0.url)
            .finish_non_exhaustive()
    }
}
