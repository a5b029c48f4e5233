//! The catalog of peers, streams and functions: communication between peers outside any group.

#![forbid(unsafe_code)]

mod frame;
mod value;

pub use value::PayloadError;
