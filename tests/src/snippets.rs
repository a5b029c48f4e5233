//! Compiles the Rust snippets of the documentation as doctests.

/// The README.
#[doc = include_str!("../../README.md")]
#[derive(Debug)]
pub struct Readme;

/// The collections page.
#[doc = include_str!("../../book/src/collections.md")]
#[derive(Debug)]
pub struct Collections;

/// The transactions page.
#[doc = include_str!("../../book/src/transactions.md")]
#[derive(Debug)]
pub struct Transactions;

/// Two versions of an application.
#[doc = include_str!("../../book/src/versions.md")]
#[derive(Debug)]
pub struct Versions;

/// The quick start.
#[doc = include_str!("../../book/src/quick-start.md")]
#[derive(Debug)]
pub struct QuickStart;

/// Value types and schema changes.
#[doc = include_str!("../../book/src/values.md")]
#[derive(Debug)]
pub struct Values;

/// Leases and TTLs.
#[doc = include_str!("../../book/src/leases.md")]
#[derive(Debug)]
pub struct Leases;

/// Locks and elections.
#[doc = include_str!("../../book/src/locks.md")]
#[derive(Debug)]
pub struct Locks;

/// The discovery page.
#[doc = include_str!("../../book/src/discovery.md")]
#[derive(Debug)]
pub struct Discovery;

/// The catalog.
#[doc = include_str!("../../book/src/catalog.md")]
#[derive(Debug)]
pub struct Catalog;

/// Disaster recovery.
#[doc = include_str!("../../book/src/disaster-recovery.md")]
#[derive(Debug)]
pub struct DisasterRecovery;

/// Streams.
#[doc = include_str!("../../book/src/streams.md")]
#[derive(Debug)]
pub struct Streams;

/// Functions.
#[doc = include_str!("../../book/src/functions.md")]
#[derive(Debug)]
pub struct Functions;

/// Procedures.
#[doc = include_str!("../../book/src/procedures.md")]
#[derive(Debug)]
pub struct Procedures;

/// Shipping a web application.
#[doc = include_str!("../../book/src/web.md")]
#[derive(Debug)]
pub struct Web;

/// Timers and schedules.
#[doc = include_str!("../../book/src/timers.md")]
#[derive(Debug)]
pub struct Timers;

/// The consistency page.
#[doc = include_str!("../../book/src/consistency.md")]
#[derive(Debug)]
pub struct Consistency;

/// The offline page.
#[doc = include_str!("../../book/src/offline.md")]
#[derive(Debug)]
pub struct Offline;

/// The page on servers.
#[doc = include_str!("../../book/src/server.md")]
#[derive(Debug)]
pub struct Server;
