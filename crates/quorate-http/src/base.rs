//! Errors, limits, and the parts of requests and responses. Nothing here knows the peer.

pub(crate) mod blob;
pub(crate) mod body;
pub(crate) mod budget;
pub(crate) mod capacity;
pub(crate) mod codec;
pub(crate) mod connection;
pub(crate) mod consistency;
pub(crate) mod error;
pub(crate) mod event_source;
pub(crate) mod fields;
pub(crate) mod forwarded_stream;
pub(crate) mod limits;
pub(crate) mod metadata;
pub(crate) mod offload;
pub(crate) mod parameter;
pub(crate) mod params;
pub(crate) mod parse;
pub(crate) mod platform;
pub(crate) mod precondition;
pub(crate) mod representation;
pub(crate) mod response;
pub(crate) mod short_text;
