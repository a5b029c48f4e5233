//! Simulated clients that write under a token, as those of the HTTP server do.
//!
//! A client registers at one peer, and sends three writes with guards: an insert, another request
//! under the same idempotency key, and a queued insert that may lose. Some clients then release
//! their registration.

use quorate_core::{ClientOp, ClientSequence, Command, Index, Reply, Time};
use quorate_state::unstable::guard::{self, Caller, ClientCommand, Guard};

use crate::{
    workload::guarded::{self, Write},
    world::World,
};

/// A client between two of its requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct TokenClient {
    token: u64,
    /// A number that no other client has.
    number: u64,
    releases: bool,
    id: Option<Index>,
    /// The requests that have been answered since the registration.
    done: u64,
}

impl TokenClient {
    pub(super) fn new(token: u64, number: u64, releases: bool) -> Self {
        Self {
            token,
            number,
            releases,
            id: None,
            done: 0,
        }
    }

    /// Returns the next write, with its sequence number and its guard.
    fn write(&self) -> Option<(Write, u64, Guard)> {
        let key = self.number.wrapping_mul(4) + self.done;
        let (write, sequence) = match self.done {
            0 | 1 => (Write::Insert(key), 1),
            2 => (Write::Queued(key), 2),
            _ => return None,
        };
        let guard = Guard {
            fingerprint: Some(guard::fingerprint(&key.to_be_bytes())),
            caller: Some(Caller::Token(guarded::owner(self.token))),
        };
        Some((write, sequence, guard))
    }

    /// Returns the next request, or `None` if the client has finished.
    pub(super) fn request(&self, deadline: Time) -> Option<ClientOp> {
        let command = match (self.id, self.write()) {
            (None, _) => ClientCommand::Register(guarded::owner(self.token)).encode(),
            (Some(client), Some((write, sequence, guard))) => Command {
                client: ClientSequence {
                    client,
                    sequence,
                    open: 1 + self.number % 2 * (sequence - 1),
                },
                bytes: guard.wrap(&write.encode()),
            },
            (Some(client), None) if self.releases => ClientCommand::Release(client).encode(),
            (Some(_), None) => return None,
        };
        Some(ClientOp::Write { command, deadline })
    }
}

impl World {
    /// Checks a reply. Returns the client if it continues.
    pub(super) fn check_reply(
        &mut self,
        peer: usize,
        mut client: TokenClient,
        reply: Reply,
    ) -> Option<TokenClient> {
        match (client.id, client.write(), reply) {
            (None, _, Reply::Registered { cursor }) => client.id = Some(cursor.index),
            (Some(_), Some((write, _, guard)), Reply::Committed { outcome, .. }) => {
                match guard.accept(outcome) {
                    Some(outcome) => {
                        let result = self.checkers.access.guards.acknowledged(write, &outcome);
                        self.checkers.note(self.spot(peer), result);
                    }
                    None => self.mark("tokens: a reused key is refused"),
                }
                client.done += 1;
            }
            (Some(_), Some(_), Reply::Unknown) => client.done += 1,
            _ => return None,
        }
        Some(client)
    }
}
