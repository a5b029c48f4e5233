//! The tokio runtime of the commands that run no peer.

use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
};

use quorate_client::unstable::by_key::ByKey;
pub(crate) use quorate_server::unstable::runtime::multi_threaded;
use tokio::{runtime::Builder, time::timeout};

use crate::base::{
    limits::DISCONNECT_TIME,
    outcome::{Failure, Outcome},
};

/// The connections of `--connect`. The kernel does not close them at exit, so [`run`] does.
pub(crate) static BY_KEY: OnceLock<Arc<ByKey>> = OnceLock::new();

/// Runs a command that waits for a peer or a disk.
pub(crate) fn run(command: impl Future<Output = Result<(), Failure>>) -> Outcome {
    let runtime = Builder::new_current_thread().enable_all().build();
    match runtime {
        // The future is boxed, so that `block_on` is not compiled once for each command.
        Ok(runtime) => {
            let command: Pin<Box<dyn Future<Output = _>>> = Box::pin(command);
            let ended = runtime.block_on(command);
            if let Some(by_key) = BY_KEY.get() {
                let closed = async { timeout(DISCONNECT_TIME, by_key.close()).await };
                runtime.block_on(closed).unwrap_or_default();
                // The endpoint may have left a name lookup on a blocking thread.
                runtime.shutdown_background();
            }
            ended.into()
        }
        Err(error) => Outcome::Failed(error.into()),
    }
}
