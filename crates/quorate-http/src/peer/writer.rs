//! Idempotency keys for writes that arrive without one.
//!
//! If the leader fails while a write without a key is in flight, the outcome is unknown, and the
//! caller would wait until its deadline to learn only that. The peer therefore registers as a
//! client at the first such write and sends all of them with its own keys. A lost write is then
//! retried at the next leader and applied once.
//!
//! The client is replaced long before the group expires it for being idle, and whenever the peer
//! joins another history. If the group's client table is full, writes go without a key. A request
//! that brings its own key keeps it.
//!
//! Each write is one log entry, so every request keeps its own cursor, outcome and deadline.
//! Concurrent requests share a frame and an fsync through the driver's turn.

use std::{sync::Mutex, time::Duration};

use futures::{FutureExt as _, TryFutureExt, future::Either};
use quorate::{
    Client, ClientError, Committed, IdempotencyKey, Write, WriteError, unstable::guarded,
};
use quorate_env::unstable::Locked as _;
use quorate_state::unstable::guard::Guard;
use tokio::time::{Instant, timeout};

use crate::{
    base::{error::ApiError, limits::OWN_CLIENT_IDLE},
    peer::{data_state::App, fingerprint},
};

/// What a request says about how to send its write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteOptions {
    pub(crate) key: Option<IdempotencyKey>,
    pub(crate) timeout: Duration,
    /// Has a fingerprint if there is a `key`. A handler adds the body that it reads.
    pub(crate) guard: Guard,
}

impl WriteOptions {
    /// Adds a body of bytes to the fingerprint.
    pub(crate) fn with_bytes(mut self, body: &[u8]) -> Self {
        let head = self.guard.fingerprint;
        self.guard.fingerprint = head.map(|it| fingerprint::with_bytes(it, body));
        self
    }

    /// Adds a JSON body to the fingerprint.
    pub(crate) fn with_json(mut self, body: &[u8]) -> Self {
        let head = self.guard.fingerprint;
        self.guard.fingerprint = head.map(|it| fingerprint::with_json(it, body));
        self
    }
}

/// The client that this peer registers at its first write without an idempotency key.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    own: Mutex<Option<Own>>,
    registering: tokio::sync::Mutex<()>,
}

#[derive(Debug)]
struct Own {
    client: Client,
    used: Instant,
}

impl App {
    /// Sends a write and waits for its outcome. Uses the request's idempotency key, or else a key
    /// of this peer's own client.
    ///
    /// An `async fn` would hold several copies of the write, and each request moves this future.
    pub(crate) fn write<I, O>(
        &self,
        write: Write<I, O>,
        options: WriteOptions,
    ) -> impl Future<Output = Result<Committed<O>, ApiError>>
    where
        WriteError<I>: std::fmt::Display,
    {
        let Some(name) = options.key else {
            let unknown = || self.write_error(&WriteError::<I>::Unknown);
            let committing = Box::pin(self.commit(write, options));
            return Either::Left(committing.map(move |done| done?.ok_or_else(unknown)));
        };
        let write = guarded(write, options.guard).idempotency_key(name);
        let explain = move |error| match error {
            // An outcome without a fingerprint can still belong to a write of another kind.
            WriteError::KeyReused { .. } | WriteError::Decoding { .. } => {
                ApiError::name_in_use(&name.to_string())
            }
            error => self.write_error(&error),
        };
        Either::Right(TryFutureExt::map_err(
            write.timeout(options.timeout),
            explain,
        ))
    }

    /// Sends a write with an idempotency key of this peer's own client. Returns `None` if the write
    /// was applied but its outcome was too large to keep.
    pub(crate) async fn commit<I, O>(
        &self,
        write: Write<I, O>,
        options: WriteOptions,
    ) -> Result<Option<Committed<O>>, ApiError>
    where
        WriteError<I>: std::fmt::Display,
    {
        let (began, mut within) = (Instant::now(), options.timeout);
        let write = guarded(
            write,
            Guard {
                fingerprint: None,
                ..options.guard
            },
        );
        let client = if let Some(client) = self.own_client(began) {
            Ok(Ok(client))
        } else {
            let registered = Box::pin(timeout(within, self.register_own_client())).await;
            within = within.saturating_sub(began.elapsed());
            registered
        };
        let write = write.timeout(within);
        let done = match client {
            Ok(Ok(client)) => client.write(write).await,
            Ok(Err(ClientError::Busy)) => write.await,
            Ok(Err(ClientError::Closed)) => return Err(ApiError::stopping()),
            // The write itself was never sent.
            Ok(Err(_)) | Err(_) => return Err(ApiError::no_quorum(self.why())),
        };
        match done {
            Ok(done) => Ok(Some(done)),
            // The HTTP caller does not know this client, so report a retryable error instead.
            Err(WriteError::Expired { .. }) => {
                self.writer.own.locked().take();
                Err(ApiError::busy("this peer must register as a client again"))
            }
            Err(WriteError::Dropped { .. }) => Ok(None),
            Err(error) => Err(self.write_error(&error)),
        }
    }

    /// Returns this peer's own client, unless a new one must be registered.
    fn own_client(&self, now: Instant) -> Option<Client> {
        let genesis = quorate::unstable::applied(&self.group).genesis?;
        let mut own = self.writer.own.locked();
        let is_usable =
            |own: &&mut Own| own.client.id().genesis == genesis && now - own.used < OWN_CLIENT_IDLE;
        let own = own.as_mut().filter(is_usable)?;
        own.used = now;
        Some(own.client.clone())
    }

    /// Waits for a leader. Cancel-safe: the next call continues an abandoned registration.
    async fn register_own_client(&self) -> Result<Client, ClientError> {
        let _turn = self.writer.registering.lock().await;
        if let Some(client) = self.own_client(Instant::now()) {
            return Ok(client);
        }
        loop {
            match Box::pin(self.registrations.register(&self.group, None, true)).await {
                Ok(client) => {
                    *self.writer.own.locked() = Some(Own {
                        client: client.clone(),
                        used: Instant::now(),
                    });
                    return Ok(client);
                }
                Err(error @ (ClientError::Busy | ClientError::Closed)) => return Err(error),
                // Retry until the caller's timeout cancels this future.
                Err(_) => {}
            }
        }
    }
}
