//! Quorate's transport: the iroh endpoint, links between peers, and discovery.
//!
//! This is the only crate that depends on iroh. It moves bytes and finds addresses, and makes no
//! protocol decisions. A driver reads [`Events`] and gives commands to a [`Transport`].
//!
//! ```text
//! peer A                                                       peer B
//! driver -- send(link, lane, frame) -> queue -> stream ~~~> reader -> Events -> driver
//!           never waits                bounded   QUIC                 bounded
//! ```
//!
//! One QUIC connection per pair of peers, called a link, carries all traffic. [`Lane`]s prevent
//! head-of-line blocking between kinds of traffic. A peer that sends invalid or excessive data, or
//! stops reading, loses only its own link.
//!
//! Peers in one process can use a [`MemoryNetwork`] instead of sockets. [`AnyTransport`] holds
//! either kind.
//!
//! A process that runs several peers on few cores should give its tokio runtime a small
//! `event_interval`, such as 7. With the default of 61, a busy runtime polls its sockets so rarely
//! that packets for a quiet peer wait for tens of milliseconds.

#![forbid(unsafe_code)]

mod address;
mod any_transport;
mod blocked;
mod causes;
#[doc(hidden)]
pub mod clients;
mod codes;
mod compat;
#[cfg(feature = "compression")]
mod compression;
mod congestion;
mod crash_detection;
mod deframer;
mod endpoint;
mod fixed_address;
mod idle;
mod inbox;
mod initial_rtt;
mod introduction;
mod lan;
pub mod limits;
mod link;
mod memory;
mod memory_link;
#[cfg(feature = "mesh")]
pub mod mesh;
mod outlet;
mod platform;
pub mod presets;
mod probe;
mod reachability;
mod reader;
#[doc(hidden)]
pub mod received;
mod redial;
pub mod rendezvous;
mod simulated;
mod transport;
mod unanswered;
#[doc(hidden)]
pub mod unstable;
mod writer;

pub use address::{Address, AddressError};
pub use any_transport::{AnyBatch, AnyTransport};
pub use causes::with_causes;
pub use endpoint::{EndpointOptions, Lookup, OptionError, Relay};
pub use inbox::{Event, Events};
/// The iroh crate, for applications that bring their own endpoint or router.
pub use iroh;
pub use lan::{LanDiscovery, LanError, LanEvent, LanEvents, LanStatus};
pub use link::{LinkPath, LinkStats, SendError};
pub use memory::{AlreadyAttached, MemoryNetwork, MemoryTransport};
pub use presets::{BindError, Tuning, bind, bind_exclusive};
#[doc(hidden)]
pub use probe::probe_once;
pub use probe::{ProbeError, probe};
pub use quorate_core::{CloseCode, GroupId, Lane, LinkId, NetworkId, PeerId};
pub use reachability::RelayStatus;
pub use transport::{ALPN, Batch, TooManyDials, Transport};

#[allow(deprecated)]
pub use compat::root::*;
