//! The WebAssembly module of the npm package `quorate-by-key`, which is its only caller.
//!
//! The module reads connection strings, dials members, and makes one HTTP exchange per QUIC stream.
//! Timeouts, retries and the choice of a member are in TypeScript. JavaScript cannot drop a future,
//! so a function that waits takes a promise that cancels the wait.

#![forbid(unsafe_code)]

mod congestion;
mod connection;
mod exchange;
mod members;
mod stream;

use std::{error::Error, iter};

use js_sys::Promise;
use quorate_api::escape;
use wasm_bindgen::JsError;
use wasm_bindgen_futures::JsFuture;

pub use connection::Connection;
pub use exchange::{Exchange, Response};
pub use members::{parse, update};

/// Runs `work`, and drops it once `cancelled` settles.
async fn until<T, E: Error>(
    cancelled: Promise,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, JsError> {
    let cancellation = async {
        drop(JsFuture::from(cancelled).await);
        Err(JsError::new("cancelled"))
    };
    futures_lite::future::or(async { work.await.map_err(describe) }, cancellation).await
}

/// Converts an error with its causes, which may contain a member's text.
fn describe(error: impl Error) -> JsError {
    let mut text = error.to_string();
    for cause in iter::successors(error.source(), |&cause| cause.source()) {
        text = format!("{text}: {cause}");
    }
    JsError::new(&escape::inert(&text))
}
