//! Sends the attempts of one call, all under the same idempotency key or outbox number.

use bytes::Bytes;
use quorate_state::{
    collections::{
        Command, Raw,
        outbox::{Action, Step},
    },
    unstable::guard::Guard,
};
use tokio::time::{Instant, sleep, timeout_at};

use super::Procedures;
use crate::{
    api::{
        client::{Client, ClientError, Number},
        lease::is_transient,
        write::{Committed, Write, WriteError},
    },
    base::name::IdempotencyKey,
    limits::LEASE_RETRY,
    mailbox::request::WriteClass,
};

/// The record in the group that applies a call at most once.
pub(crate) enum Key {
    Caller(IdempotencyKey),
    /// A number of this peer's own client. The first commit takes it, because an open number limits
    /// the later ones, and a closure can be slow.
    Own(Option<(Client, Number)>),
    /// A step without its write, and the write's chain.
    Outbox(Step<'static>, [u8; 16]),
}

/// The destination of a call's attempts.
pub(crate) struct Target {
    key: Key,
    guard: Guard,
    /// Whether an attempt may have reached the log. Even after a conflict, a delayed copy of that
    /// attempt can find its conditions true again.
    has_sent: bool,
}

impl Default for Target {
    fn default() -> Self {
        Self::new(Key::Own(None), Guard::default())
    }
}

impl Target {
    pub(crate) fn new(key: Key, guard: Guard) -> Self {
        Self {
            key,
            guard,
            has_sent: false,
        }
    }

    pub(super) fn is_outbox(&self) -> bool {
        matches!(self.key, Key::Outbox(..))
    }

    pub(super) fn has_callers_key(&self) -> bool {
        matches!(self.key, Key::Caller(_))
    }

    /// Returns the error of the whole call, given that of its last step.
    pub(super) fn failure(&self, error: WriteError<()>) -> WriteError<()> {
        let is_final = matches!(error, WriteError::KeyReused { .. });
        if self.has_sent && error.is_surely_not_applied() && !is_final {
            return WriteError::Unknown;
        }
        error
    }

    /// Repeats `command` until it has an outcome, or until `deadline`.
    pub(super) async fn send(
        &mut self,
        procedures: &Procedures,
        command: Bytes,
        deadline: Instant,
    ) -> Result<Committed<Bytes>, WriteError<()>> {
        loop {
            if let Key::Own(own @ None) = &mut self.key {
                let client = timeout_at(deadline, procedures.client()).await;
                let client = client.unwrap_or(Err(WriteError::Unavailable { value: () }))?;
                let number = client.number();
                *own = Some((client, number));
            }
            let write = self.write(procedures, &command).guarded(self.guard);
            let write = write.class(WriteClass::Undelayed);
            let error = match write.timeout(deadline - Instant::now()).await {
                Ok(done) => {
                    self.has_sent = true;
                    return Ok(done);
                }
                Err(error) => error,
            };
            if let (WriteError::Expired { .. }, Key::Own(own)) = (&error, &mut self.key) {
                let expired = own.take().map(|(client, _)| client.id());
                let mut client = procedures.0.client.lock().await;
                client.take_if(|client| Some(client.id()) == expired);
                if self.has_sent || Instant::now() >= deadline {
                    return Err(WriteError::Unknown);
                }
                continue;
            }
            if let (WriteError::Busy { .. }, Key::Own(Some((client, _)))) = (&error, &self.key) {
                client.acknowledge();
            }
            self.has_sent |= matches!(error, WriteError::Unknown | WriteError::Superseded { .. });
            if !is_transient(&error) || Instant::now() + LEASE_RETRY >= deadline {
                return Err(error);
            }
            sleep(LEASE_RETRY).await;
        }
    }

    fn write(&self, procedures: &Procedures, command: &Bytes) -> Write<(), Bytes> {
        let group = &procedures.0.group;
        let write = |command| {
            Write::new(&group.shared, group.id(), Ok(command), (), |outcome| {
                Ok(outcome.clone())
            })
        };
        match &self.key {
            Key::Caller(key) => write(command.clone()).idempotency_key(*key),
            Key::Own(own) => {
                let (client, number) = own.as_ref().expect("`send` has taken a number");
                write(command.clone()).idempotency_key(number.name(client.id()))
            }
            Key::Outbox(step, chain) => {
                let step = Step {
                    write: Some((*chain, Action::Call(Raw(command)))),
                    ..*step
                };
                write(Command::Outbox(step).encode())
            }
        }
    }
}

impl Procedures {
    /// Returns this peer's own client, and registers one if necessary. Cancel-safe.
    async fn client(&self) -> Result<Client, WriteError<()>> {
        let mut own = self.0.client.lock().await;
        loop {
            if let Some(client) = &*own {
                return Ok(client.clone());
            }
            match self.0.group.client().await {
                Ok(client) => *own = Some(client),
                Err(ClientError::Busy) => return Err(WriteError::Busy { value: () }),
                Err(ClientError::Closed) => return Err(WriteError::Closed { value: () }),
                Err(_) => sleep(LEASE_RETRY).await,
            }
        }
    }
}
