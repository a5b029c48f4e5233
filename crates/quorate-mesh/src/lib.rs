//! The catalog of peers, streams and functions: communication between peers outside any group.

#![forbid(unsafe_code)]

mod catalog;
#[cfg(test)]
mod fixture;
mod function;
#[doc(hidden)]
pub mod host;
pub mod limits;
mod mesh;
mod stream;
mod value;

#[doc(hidden)]
pub use catalog::fuzzing::{receive_catalog_frames, sample_catalog_frames};
pub use catalog::{
    Catalog, CatalogEvent, CatalogEvents, CatalogSnapshot, PeerFilter, PeerInfo, RecordError,
    check_name, check_tag,
};
#[doc(hidden)]
pub use function::reencode_call_frame;
pub use function::{
    AllReplies, CallContext, CallError, Caller, Function, Handler, HandlerBuilder, Replies,
    ServeError, UnavailableCause, UnknownCause,
};
pub use host::JoinError;
pub use mesh::{Mesh, MeshClosed};
pub use quorate_net::mesh::{ALPNS, ConnectError};
#[doc(hidden)]
pub use stream::fuzzing::{
    stream_reply, stream_reply_samples, stream_request, stream_request_samples,
};
pub use stream::{
    Consumer, ConsumerBuilder, ConsumerInfo, ConsumerStats, Message, OpenStreamError, Producer,
    ProducerBuilder, ProducerId, ProducerStats, RecvError, SendError, SlowConsumer, SubjectError,
    SubjectFilter, Topic, check_subject,
};
pub use value::PayloadError;
