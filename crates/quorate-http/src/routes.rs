//! The handlers by subject, and above them the [`table`], the router and the OpenAPI description.
//!
//! Among the subjects, `collections` imports `kv` and `watch`, and `access` imports `cluster`.
//! `procedures` imports `collections`.
//!
//! Every response has its position in the log in `Quorate-Cursor`, and every error is a JSON object
//! with a next step. The status code of a write says whether anything was changed.

pub(crate) mod access;
mod barrier;
pub(crate) mod batch;
pub(crate) mod cluster;
pub(crate) mod collections;
pub(crate) mod coordination;
pub(crate) mod dashboard;
mod jobs;
pub(crate) mod kv;
pub(crate) mod openapi;
mod procedures;
pub(crate) mod public;
pub(crate) mod route;
pub(crate) mod router;
pub(crate) mod session;
pub(crate) mod site;
pub(crate) mod table;
pub(crate) mod watch;
