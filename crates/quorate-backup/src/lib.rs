//! The backup store: encrypted snapshots and log segments in an object store.

#![forbid(unsafe_code)]
