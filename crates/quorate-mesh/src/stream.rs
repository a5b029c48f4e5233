//! Streams: typed publish and subscribe between peers that find each other in the catalog.
//!
//! `send_queue` and `inbox` hold the protocol's state without IO. `serve` and `subscribe` connect
//! them to the network, and `producer` and `consumer` are the application's handles.
//!
//! Consumers dial producers, because a consumer knows its position and so can resume by itself.
//!
//! A new consumer names its start as a time on the producer's monotonic clock, so it gets the items
//! that were sent while it was still connecting.

mod buffer;
mod consumer;
mod error;
pub(crate) mod fuzzing;
mod inbox;
mod producer;
mod publication;
mod send_queue;
mod serve;
mod stats;
mod subject;
mod subscribe;
#[cfg(test)]
mod tests;
mod topic;
mod wire;

use quorate_env::unstable as env;
use tokio::sync::Notify;

pub use consumer::{Consumer, ConsumerBuilder, Message};
pub use error::{OpenStreamError, RecvError, SendError};
pub use producer::{Producer, ProducerBuilder};
pub use send_queue::SlowConsumer;
pub use stats::{ConsumerInfo, ConsumerStats, ProducerId, ProducerStats};
pub use subject::{SubjectError, SubjectFilter, check_subject};
pub use topic::Topic;

/// Returns an id for a producer or a consumer that differs from those of earlier processes.
fn random_id() -> u64 {
    env::random()
}

/// Calls `check` now and after each `notify_waiters`, until it returns a value.
async fn until<R>(notify: &Notify, mut check: impl FnMut() -> Option<R>) -> R {
    loop {
        let notified = notify.notified();
        if let Some(result) = check() {
            return result;
        }
        notified.await;
    }
}
