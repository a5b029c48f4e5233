//! Deprecated names of release 0.1.0, kept so that programs written against it still compile.
//!
//! Each inner module holds the aliases of one public module, which re-exports them. An enum or a
//! tuple struct is aliased by `pub use`, because a type alias supports neither `use Enum::*` nor
//! the tuple constructor. The compiler does not warn about the use of such an alias.

pub(crate) mod root {
    #[deprecated(note = "use `AlreadyAttached`")]
    #[doc(hidden)]
    pub use crate::AlreadyAttached as AlreadyPluggedIn;
    #[deprecated(note = "use `AnyBatch`")]
    #[doc(hidden)]
    pub type CarrierBatch<'a> = crate::AnyBatch<'a>;
    #[deprecated(note = "use `AnyTransport`")]
    #[doc(hidden)]
    pub use crate::AnyTransport as Carrier;
    #[deprecated(note = "use `LinkStats`")]
    #[doc(hidden)]
    pub type LinkFigures = crate::LinkStats;
    #[deprecated(note = "use `MemoryNetwork`")]
    #[doc(hidden)]
    pub type Switchboard = crate::MemoryNetwork;
    #[deprecated(note = "use `MemoryTransport`")]
    #[doc(hidden)]
    pub type Plug = crate::MemoryTransport;
}

pub(crate) mod limits {
    #[deprecated(note = "use `BOOTSTRAP_GUARDS`")]
    #[doc(hidden)]
    pub const REMINDERS: usize = crate::limits::BOOTSTRAP_GUARDS;
    #[deprecated(note = "use `BOOTSTRAP_GUARD_BYTES`")]
    #[doc(hidden)]
    pub const REMINDER: usize = crate::limits::BOOTSTRAP_GUARD_BYTES;
    #[deprecated(note = "use `HANDSHAKE_TIMEOUT`")]
    #[doc(hidden)]
    pub const STRANGER_TIME: std::time::Duration = crate::limits::HANDSHAKE_TIMEOUT;
    #[deprecated(note = "use `HANDSHAKE_WINDOW`")]
    #[doc(hidden)]
    pub const STRANGER_WINDOW: u32 = crate::limits::HANDSHAKE_WINDOW;
    #[deprecated(note = "use `UNAUTHENTICATED_LINKS`")]
    #[doc(hidden)]
    pub const STRANGERS: usize = crate::limits::UNAUTHENTICATED_LINKS;
}

pub(crate) mod rendezvous {
    #[deprecated(note = "use `BootstrapGuard`")]
    #[doc(hidden)]
    pub type Reminder = crate::rendezvous::BootstrapGuard;
    #[deprecated(note = "use `BootstrapLock`")]
    #[doc(hidden)]
    pub type FounderLock = crate::rendezvous::BootstrapLock;
    #[deprecated(note = "use `DiscoveryEvent`")]
    #[doc(hidden)]
    pub use crate::rendezvous::DiscoveryEvent as Sighting;
    #[deprecated(note = "use `DiscoveryEvents`")]
    #[doc(hidden)]
    pub type Sightings = crate::rendezvous::DiscoveryEvents;
    #[deprecated(note = "use `PeerRecord`")]
    #[doc(hidden)]
    pub type Card = crate::rendezvous::PeerRecord;
}

impl crate::Transport {
    #[deprecated(note = "use `link_stats`")]
    #[doc(hidden)]
    pub fn figures(&self) -> Vec<crate::LinkStats> {
        self.link_stats()
    }

    #[deprecated(note = "use `abort`")]
    #[doc(hidden)]
    pub fn tear(&self, link: crate::LinkId) {
        self.abort(link);
    }

    #[deprecated(note = "use `block_peers`")]
    #[doc(hidden)]
    pub fn bar(&self, peers: std::collections::BTreeSet<crate::PeerId>) {
        self.block_peers(peers);
    }
}

impl crate::MemoryTransport {
    #[deprecated(note = "use `link_stats`")]
    #[doc(hidden)]
    pub fn figures(&self) -> Vec<crate::LinkStats> {
        self.link_stats()
    }

    #[deprecated(note = "use `abort`")]
    #[doc(hidden)]
    pub fn tear(&self, link: crate::LinkId) {
        self.abort(link);
    }

    #[deprecated(note = "use `block_peers`")]
    #[doc(hidden)]
    pub fn bar(&self, peers: std::collections::BTreeSet<crate::PeerId>) {
        self.block_peers(peers);
    }
}

impl crate::AnyTransport {
    #[deprecated(note = "use `link_stats`")]
    #[doc(hidden)]
    pub fn figures(&self) -> Vec<crate::LinkStats> {
        self.link_stats()
    }

    #[deprecated(note = "use `abort`")]
    #[doc(hidden)]
    pub fn tear(&self, link: crate::LinkId) {
        self.abort(link);
    }

    #[deprecated(note = "use `block_peers`")]
    #[doc(hidden)]
    pub fn bar(&self, peers: std::collections::BTreeSet<crate::PeerId>) {
        self.block_peers(peers);
    }
}

impl crate::MemoryNetwork {
    #[deprecated(note = "use `attach`")]
    #[doc(hidden)]
    pub fn plug_in(
        &self,
        network: crate::NetworkId,
        secret_key: &[u8; 32],
    ) -> Result<(crate::MemoryTransport, crate::Events), crate::AlreadyAttached> {
        self.attach(network, secret_key)
    }
}
