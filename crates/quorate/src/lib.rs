//! Quorate: groups of peers that organize themselves and never lose an acknowledged write.
//!
//! Peers that share a network's name find each other, form groups, elect a leader, replicate a log
//! of commands, and bring a lagging peer up to date from every healthy peer at once. This page is a
//! guide; each item says what it costs, how it fails, and what dropping its future means.
//!
//! ```no_run
//! use quorate::prelude::*;
//!
//! # async fn shop() -> Result<(), Box<dyn std::error::Error>> {
//! let net = Network::builder("shop").build().await?;
//! let group = net.group(GroupKey::named("orders")).open().await?;
//! group.when().leader_elected().await?;
//! let stock = group.map::<String, u64>("stock");
//! let done = stock.insert("apple".to_owned(), 7).await?;
//! assert_eq!(stock.get("apple", Read::AtLeast(done.cursor)).await?, Some(7));
//! net.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! With [`NetworkBuilder::data_dir`] on every peer, a write is acknowledged once a majority of the
//! voters has synced it to disk, and it survives a restart of all peers. Without a data directory
//! a peer keeps its log in memory, and a write survives while a majority of the voters keeps
//! running.
//!
//! # A peer, and how it finds others
//!
//! A [`Network`] is one peer: a key, an endpoint, and a driver. On one machine peers meet in a
//! directory of the user ([`NetworkBuilder::rendezvous`] names another). Beyond it a peer is let in
//! by a [`Ticket`], or told of others by [`NetworkBuilder::add_peer`]. An application that has an
//! iroh endpoint of its own mounts the network on it: [`NetworkBuilder::mount`].
//!
//! # A group, and how it comes to be
//!
//! A [`Group`] is named by its key and its machine. Opened without a [`Bootstrap`], one peer founds
//! it and the others join; [`Bootstrap::Expect`] has several found it together. A group grows by
//! itself, from one voter to three to five, and replaces those that are gone for long.
//! [`Group::when`] has its conditions as futures, [`Group::status`] says how it stands and why it
//! may not decide, and [`Group::events`] what happens.
//!
//! # Writing and reading
//!
//! A [`Map`] is one of many in a group. A write ends in [`Committed`]: a quorum has it, at a
//! cursor, with an outcome that is the same on every peer. Or it ends in a [`WriteError`], which
//! says whether anything may have changed, and gives the value back where trying again makes sense.
//! A read says how fresh it must be: [`Read`]. [`Map::changes`] follows a map from any cursor on.
//! [`Map::page`] lists the keys of a [`KeyRange`], and [`Map::insert_many`] writes a batch
//! atomically.
//!
//! Values are encoded with postcard, and a write is refused if its value could not be read back.
//! The wrapper `Cbor` (feature `cbor`, on by default) stores JSON values and structs that will gain
//! fields.
//!
//! A write whose answer was lost is [`WriteError::Unknown`]. A [`Client`] spares its user that
//! doubt: its writes are applied once, whatever happens to leaders and links on the way.
//!
//! ```no_run
//! # use quorate::prelude::*;
//! # async fn pay(group: Group) -> Result<(), Box<dyn std::error::Error>> {
//! let client = group.client().await?;
//! let stock = group.map::<String, u64>("stock");
//! client.write(stock.insert("pear".to_owned(), 3)).await?;
//! # Ok(())
//! # }
//! ```
//!
//! # A machine of one's own
//!
//! Where maps are not enough, a group runs the application's own [`StateMachine`]: commands with
//! outcomes, queries with answers, and [`Table`]s for a memory. Snapshots, digests and catch-up
//! come by themselves.
//!
//! ```no_run
//! use quorate::prelude::*;
//! use serde::{Deserialize, Serialize};
//!
//! /// Hands out numbers, each of them once.
//! struct Numbers;
//!
//! const NEXT: Table<String, u64> = Table::new(1);
//!
//! #[derive(Debug, Serialize, Deserialize)]
//! struct Draw { series: String }
//!
//! impl StateMachine for Numbers {
//!     type Command = Draw;
//!     type Outcome = Result<u64, ItemError>;
//!     type Query = String;
//!     type Answer = Result<u64, ItemError>;
//!
//!     fn name(&self) -> &str {
//!         "example.numbers"
//!     }
//!
//!     fn apply(&self, cx: &mut ApplyContext<'_>, draw: Draw) -> Result<u64, ItemError> {
//!         NEXT.try_update(cx, &draw.series, |last| last.unwrap_or(0) + 1)
//!     }
//!
//!     fn query(&self, state: View<'_>, series: String) -> Result<u64, ItemError> {
//!         Ok(NEXT.try_get(state, &series)?.unwrap_or(0))
//!     }
//! }
//!
//! # async fn draw(net: Network) -> Result<(), Box<dyn std::error::Error>> {
//! let group = net.group(GroupKey::named("numbers")).machine(Numbers).open().await?;
//! let series = || "invoices".to_owned();
//! let drawn = group.execute(Draw { series: series() }).await?.outcome?;
//! let last = group.query(series(), Read::Linearizable).await??;
//! assert!(last >= drawn);
//! # Ok(())
//! # }
//! ```
//!
//! # Stopping
//!
//! [`Network::close`] hands leadership over and says goodbye, within two seconds; a peer without a
//! data directory gives up its seats, too. [`Group::leave`] gives up one seat,
//! [`Group::transfer_leader`] only the lead.
//! Dropping all handles of a network is a crash to the others. A peer whose endpoint has closed
//! stops by itself: [`Network::endpoint_failure`] says why.
//!
//! # What happens
//!
//! What happens is said as [`Events`], and to whoever listens to `tracing`, under targets that
//! stay: `quorate::group` (histories, leaders, members), `quorate::link` (links to peers),
//! `quorate::sync` (snapshots and catch-ups), `quorate::disk` (data directories); `quorate` for
//! the rest of this crate, and `quorate_net` for the transport. INFO and above are rare; DEBUG
//! follows a peer step by step.
//!
//! # Futures, queues and tests
//!
//! The futures of all operations are `Send` and `'static`, and do nothing before they are polled.
//! Every queue is bounded: see [`limits`]. [`testing::Cluster`] is a whole group in one process,
//! over real QUIC, whose peers can be killed, paused and cut off.

#![forbid(unsafe_code)]

mod api;
mod base;
mod compat;
pub mod data_dir;
mod driver;
pub mod limits;
mod mailbox;
mod model;
pub mod prelude;
pub mod rendezvous;
pub mod testing;

pub use api::admin::{AdminRequest, LeaveError, TransferError};
pub use api::client::{Client, ClientError, ClientWrite};
pub use api::group::{Group, StateDigest};
pub use api::machine::Querying;
pub use api::map::{Exchange, Map};
pub use api::metrics::Metrics;
pub use api::network::{BuildError, Network, NetworkBuilder};
pub use api::open::{GroupBuilder, OpenError};
pub use api::read::{Read, Reading};
pub use api::when::{When, WhenClosed};
pub use api::write::{Committed, Write, WriteError};
pub use base::name::{ClientId, IdempotencyKey, NameError};
pub use base::position::{Position, PositionError};
pub use base::ticket::{Ticket, TicketError};
pub use model::changes::{Change, Changes, ChangesError, Since};
pub use model::checkpoints;
pub use model::checkpoints::{CheckpointError, Checkpoints};
pub use model::event::{Events, EventsClosed, EventsLagged};
pub use model::peers::{LinkState, PeerStatus};
pub use model::progress::{SessionPhase, SessionProgress, SourceProgress};
pub use model::query::ReadError;
pub use model::range::{KeyRange, Page};
pub use model::recovery::RecoveryReport;
pub use model::snapshot::{MapIter, Snapshot};
pub use model::stall::{Stall, StallReason};
pub use model::status::GroupStatus;
pub use quorate_core::{
    Bootstrap, CheckpointPolicy, CloseCode, Configuration, Cursor, Digest, DivergenceState, Event,
    GenesisId, GroupEvent, GroupId, GroupKey, GroupProfile, Incarnation, Index, LearnerReason,
    Member, NetworkId, PeerId, Refusal, Role, SessionId, SessionView, Term, Versions,
};
pub use quorate_net::{
    ALPN, Address, MemoryNetwork, Transport, Tuning, iroh, presets, with_causes,
};
#[cfg(feature = "cbor")]
pub use quorate_state::Cbor;
pub use quorate_state::collections::{Key, KeyReader, KeyWriter, Lookup, Refusal as WriteRefusal};
pub use quorate_state::{
    ApplyContext, Collections, ItemError, ItemId, OpaqueMachine, Sequence, SequenceError,
    StateMachine, Table, View,
};

#[allow(deprecated)]
pub use compat::root::*;
