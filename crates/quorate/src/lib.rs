//! Quorate is a peer-to-peer replicated state store built on Raft and
//! [iroh](https://iroh.computer). With data directories, it loses no acknowledged write.
//!
//! Peers with the same network name discover each other and form groups. Each group is one Raft
//! cluster: it elects a leader, replicates a log of commands and applies them to a state machine. A
//! lagging peer fetches a Merkle-verified snapshot from all healthy peers in parallel.
//!
//! ```no_run
//! use quorate::prelude::*;
//!
//! # async fn shop() -> Result<(), Box<dyn std::error::Error>> {
//! let net = Network::builder("shop").build().await?;
//! let group = net.group(GroupKey::named("orders")).ready().await?;
//! let stock = group.map::<String, u64>("stock");
//! let done = stock.insert("apple".to_owned(), 7).await?;
//! assert_eq!(stock.get("apple", Read::AtLeast(done.cursor)).await?, Some(7));
//! net.close().await;
//! # Ok(())
//! # }
//! ```
//!
//! With [`NetworkBuilder::data_dir`] on every peer, a write is acknowledged once a majority of the
//! voters has fsynced it, and it survives a restart of all peers. Without a data directory a peer
//! keeps its log in memory, and a write survives only while a majority of the voters keeps running.
//!
//! # Peers and discovery
//!
//! A [`Network`] is one peer: a key, a QUIC endpoint and a driver task. Peers on one machine
//! discover each other through a per-user rendezvous directory ([`NetworkBuilder::rendezvous`]
//! selects another). A peer on another machine joins with a [`Ticket`] or with
//! [`NetworkBuilder::add_peer`]. An application that has its own iroh endpoint can share it through
//! [`NetworkBuilder::mount`].
//!
//! # Groups and membership
//!
//! A [`Group`] is identified by its key and the name of its state machine. By default one peer
//! bootstraps the group and the others join. With [`Bootstrap::Expect`], a fixed number of peers
//! bootstrap it together. Membership is automatic: a new peer joins as a learner, the group grows
//! from one voter to three to five, and it replaces voters that stay away for long.
//!
//! [`Group::when`] waits for conditions, [`Group::status`] reports the Raft state and the reason
//! for a stall, and [`Group::events`] streams events.
//!
//! # Writes and reads
//!
//! A group holds any number of named collections: [`Map`], [`Set`], [`List`], [`Cell`], [`Once`],
//! [`Counter`] and [`PriorityQueue`]. A successful write returns [`Committed`], with its log
//! position and an outcome that is the same on every peer. A failed write returns a [`WriteError`],
//! which says whether the write may have been applied, and returns the value if a retry makes
//! sense. [`Group::transaction`] and [`Group::transact`] combine writes atomically.
//!
//! Each read chooses its consistency with [`Read`]. [`Snapshot::view`] reads several collections
//! at one cursor, and a [`Watch`] streams their changes from a cursor. A peer without a quorum
//! still serves its last known state; see [`offline`].
//!
//! Values are encoded with postcard, and a write is refused if its value could not be read back.
//! The wrapper `Cbor` (feature `cbor`, on by default) stores JSON values and structs that will gain
//! fields.
//!
//! A write whose reply was lost fails with [`WriteError::Unknown`]. A [`Client`] gives each write
//! an idempotency key and retries it until its deadline, so that the write is applied at most once
//! across leader changes and lost connections.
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
//! # Leases and locks
//!
//! A key can have a TTL, or be attached to a [`Lease`] that ends when its holder dies. [`Lock`],
//! [`Election`] and the work [`Queue`] are built on leases.
//!
//! # Procedures
//!
//! A [`procedure`] is a named transaction with the application's own rules, which the program and
//! its clients call. Timers and schedules run such transactions exactly once.
//!
//! # Custom state machines
//!
//! A group can run the application's own [`StateMachine`] instead of maps. The machine defines
//! commands and queries, and stores its data in [`Table`]s. Quorate provides snapshots, digests and
//! catch-up.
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
//! # Catalog, streams and functions
//!
//! [`Network::mesh`] joins the [`mesh`], in which peers find each other by their tags, publish and
//! subscribe, and call each other's functions. It needs no group, and is behind the feature `mesh`,
//! which is on by default.
//!
//! # Shutdown
//!
//! [`Network::close`] transfers leadership and closes all links within two seconds. A peer without
//! a data directory also leaves its groups. [`Group::leave`] leaves one group, and
//! [`Group::transfer_leader`] only transfers leadership. Dropping all handles of a network looks
//! like a crash to the other peers. A peer stops by itself if its endpoint closes; see
//! [`Network::endpoint_failure`].
//!
//! # Logs and metrics
//!
//! [`Network::metrics`] renders OpenMetrics text. Log lines go to `tracing` under the stable
//! targets below. Lines at INFO and above are rare, and DEBUG follows a peer step by step.
//!
//! | Target | Subject |
//! |---|---|
//! | `quorate::group` | Bootstrap, elections and membership |
//! | `quorate::group::problem` | The start and the end of [problems](Group::problems) |
//! | `quorate::link` | Connections to peers |
//! | `quorate::sync` | Snapshots and catch-up |
//! | `quorate::disk` | Data directories |
//! | `quorate::memory` | Work that is interrupted for lack of memory |
//! | `quorate::procedure` | Failures of procedures, timers and schedules |
//! | `quorate::history` | Recovery from history |
//! | `quorate` | The rest of this crate |
//! | `quorate_mesh` | The catalog, streams and functions |
//! | `quorate_net` | The transport |
//!
//! # Futures, limits and tests
//!
//! The futures of reads, writes and admin requests are `Send` and `'static`, and do nothing until
//! they are polled. Every queue is bounded; see [`limits`]. [`testing::Cluster`] runs a whole group
//! in one process over real QUIC, and can kill, pause and partition its peers.
//!
//! # Terms
//!
//! | Term | Meaning |
//! |---|---|
//! | cursor | A log position: a Raft term and an index. See [`Cursor`]. |
//! | history | The log that descends from one bootstrap of a group. A [`GenesisId`] names it. |
//! | incarnation | One continuous memory of a peer. A peer that loses its log is a new member. |
//! | link | The connection between two peers, which all their groups share. |
//! | driver | The task that runs a peer. A *turn* is one iteration of its event loop. |
//! | checkpoint | A snapshot of the state on disk, which allows log compaction. |
//! | anchor | The cursor at which a snapshot was taken. |
//! | provider | A peer that serves a snapshot to a peer that is catching up. |

#![forbid(unsafe_code)]

pub mod access;
mod api;
#[cfg(feature = "backup")]
pub mod backup;
mod base;
pub mod catch_up;
mod compat;
pub mod data_dir;
mod driver;
mod error;
pub mod health;
#[cfg(feature = "backup")]
pub mod history;
pub mod limits;
mod mailbox;
#[cfg(feature = "mesh")]
pub mod mesh;
mod model;
pub mod offline;
#[cfg(feature = "outbox")]
pub mod outbox;
#[doc(hidden)]
pub mod platform;
pub mod prelude;
pub mod procedure;
pub mod rendezvous;
pub mod testing;
#[doc(hidden)]
pub mod unstable;

pub use api::admin::{AdminRequest, LeaveError, TransferError};
pub use api::cell::{Cell, CellEvent, CellView};
pub use api::client::{Client, ClientError, ClientWrite};
pub use api::collection::{Collection, Named, ReadOnly, ReadWrite};
pub use api::counter::{Counter, CounterEvent, CounterView};
pub use api::election::{Election, Leader, Leadership};
pub use api::exchange::Exchange;
pub use api::group::{Group, StateDigest};
pub use api::lease::{Lease, Leases};
pub use api::list::{List, ListEvent, ListView};
pub use api::lock::Lock;
pub use api::lock::guard::LockGuard;
pub use api::lock::queue::{LockInfo, LockQueue};
pub use api::machine::Querying;
pub use api::map::Map;
pub use api::map::view::{Entry, MapEvent, MapView};
pub use api::members::MemberRequest;
pub use api::metrics::Metrics;
pub use api::network::{AddPeerError, BuildError, Network, NetworkBuilder};
pub use api::once::{FirstWrite, Once};
pub use api::open::{GroupBuilder, OpenError};
pub use api::priority_queue::{
    Prioritized, PriorityQueue, PriorityQueueEvent, PriorityQueueView, WhenFull,
};
pub use api::queue::claim::Claim;
pub use api::queue::{Job, Queue, QueueEvent, QueueView};
pub use api::read::{Read, Reading};
pub use api::set::{Set, SetEvent, SetView};
pub use api::transaction::condition::Condition;
pub use api::transaction::operations::Operations;
pub use api::transaction::optimistic::Attempt;
pub use api::transaction::retry::{Transact, TransactError};
pub use api::transaction::{Branch, Transaction};
pub use api::watch::{Batch, GroupBatch, Watch};
pub use api::when::{When, WhenClosed};
pub use api::write::{Committed, Write, WriteError};
pub use base::name::{ClientId, IdempotencyKey, NameError};
pub use base::position::{Position, PositionError};
pub use base::ticket::{Ticket, TicketError};
pub use error::Error;
pub use model::changes::{Change, Changes, ChangesError, Since};
pub use model::checkpoints;
pub use model::checkpoints::{CheckpointError, Checkpoints};
pub use model::discovery;
pub use model::event::{Events, EventsClosed, EventsLagged};
pub use model::peers::{LinkState, PeerStatus};
pub use model::progress::{RestoredRange, SessionPhase, SessionProgress, SourceProgress};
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
pub use quorate_core::{Hold, MemberError, MemberName, MemberNameError, MemberStatus, Membership};
pub use quorate_net::{
    ALPN, Address, MemoryNetwork, Transport, Tuning, iroh, presets, with_causes,
};
#[cfg(feature = "cbor")]
pub use quorate_state::Cbor;
pub use quorate_state::collections::lease::{
    Expiry, ItemExpiry, LeaseId, LeaseInfo, LeaseRefusal, ParseLeaseIdError,
};
pub use quorate_state::collections::lock::{
    Contender, FencingToken, LockKind, LockOutcome, ParseFencingTokenError,
};
pub use quorate_state::collections::{
    CollectionInfo, Kind as CollectionKind, ParseRevisionError, Revision,
};
pub use quorate_state::collections::{Key, KeyReader, KeyWriter, Lookup, Refusal as WriteRefusal};
pub use quorate_state::{
    ApplyContext, Collections, ItemError, ItemId, OpaqueMachine, Sequence, SequenceError,
    StateMachine, Table, View, tables,
};

#[allow(deprecated)]
pub use compat::root::*;
