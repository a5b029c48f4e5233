//! Checks commands with an idempotency key: each applies at most once, and all replies agree.
//!
//! Each committed entry must have the result that the model of the client table ([`Table`]) gives,
//! on every peer. The committed log must justify each reply: a cursor is that of the one entry that
//! took effect, and a refusal follows from the rules and stays true. A registration is acknowledged
//! to only one client, or two clients would share sequence numbers.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{Applied, Body, ClientSequence, Cursor, Entry, Index, Recalled, Reply};
use quorate_state::{
    ClientLimits,
    access::is_edit,
    unstable::guard::{ClientCommand, Guard, Owner},
};

use super::table::Table;
use crate::util::{text::text, violation::Found};

/// The idempotency keys in use, and the model of the client table.
#[derive(Debug)]
pub(crate) struct SessionChecker {
    table: Table,
    /// The operation that owns each idempotency key.
    owners: BTreeMap<(Index, u64), usize>,
    /// The committed registrations, and whether each has been acknowledged.
    registered: BTreeMap<Index, bool>,
    /// How many entries had each kind of result.
    counts: BTreeMap<&'static str, u64>,
}

impl SessionChecker {
    pub(crate) fn new(limits: ClientLimits) -> Self {
        Self {
            table: Table::new(limits),
            owners: BTreeMap::new(),
            registered: BTreeMap::new(),
            counts: BTreeMap::new(),
        }
    }

    /// Records the operation that owns an idempotency key.
    pub(crate) fn name(&mut self, name: ClientSequence, operation: usize) {
        self.owners.insert((name.client, name.sequence), operation);
    }

    /// Returns how many entries had each kind of result, for coverage.
    pub(crate) fn counts(&self) -> &BTreeMap<&'static str, u64> {
        &self.counts
    }

    /// Checks a committed entry and its apply result. Returns the operation that takes effect, if
    /// it has an idempotency key. `tokens` are the tokens that exist before the entry.
    pub(crate) fn commit(
        &mut self,
        cursor: Cursor,
        entry: &Entry,
        applied: &Applied,
        tokens: &BTreeSet<Owner>,
    ) -> Result<Option<usize>, Found> {
        self.table.keep_owners(tokens);
        let expected = match &entry.body {
            Body::Register { at } => self.table.register(cursor, *at, None),
            Body::Named(named) if ClientCommand::decode(named).is_some() => {
                match ClientCommand::decode(named) {
                    Some(ClientCommand::Register(owner)) if tokens.contains(&owner) => {
                        self.table.register(cursor, named.at, Some(owner))
                    }
                    Some(ClientCommand::Release(client)) => {
                        self.table.release(cursor, named.at, client)
                    }
                    _ => {
                        self.table.pass(cursor);
                        Applied::Expired
                    }
                }
            }
            Body::Named(named) if !is_edit(named) => {
                let says = match applied {
                    Applied::Outcome(outcome) => outcome.clone(),
                    _ => Bytes::new(),
                };
                self.table.command(cursor, named.client, named.at, &says)
            }
            _ => {
                self.table.pass(cursor);
                return Ok(None);
            }
        };
        if expected != *applied {
            return Err(Found::new(
                match tokens.is_empty() {
                    true => "client-table",
                    false => "client-table-with-tokens",
                },
                text!(
                    "entry {cursor} gives '{}', but the model gives '{}'",
                    applied,
                    expected
                ),
            ));
        }
        *self.counts.entry(count_of(applied)).or_insert(0) += 1;
        match (&entry.body, applied) {
            // The guard checker follows these commands.
            (Body::Named(named), _) if Guard::split(&named.bytes).0.caller.is_some() => Ok(None),
            (Body::Named(named), Applied::Outcome(_)) => {
                let name = (named.client.client, named.client.sequence);
                match self.owners.get(&name) {
                    Some(operation) => Ok(Some(*operation)),
                    None => Err(Found::new(
                        "exactly-once",
                        text!("entry {cursor} is {}, which no client sent", named.client),
                    )),
                }
            }
            (Body::Register { .. }, Applied::Registered) => {
                self.registered.insert(cursor.index, false);
                Ok(None)
            }
            _ => Ok(None),
        }
    }

    /// Checks the reply to a registration. Returns the client's id if it succeeded.
    pub(crate) fn registered(&mut self, reply: &Reply) -> Result<Option<Index>, Found> {
        let Reply::Registered { cursor } = reply else {
            return match reply {
                Reply::Unknown
                | Reply::Busy
                | Reply::Unavailable
                | Reply::Superseded
                | Reply::Closed => Ok(None),
                reply => Err(Found::new(
                    "client-table",
                    text!("a registration gets the reply '{}'", reply),
                )),
            };
        };
        match self.registered.insert(cursor.index, true) {
            Some(false) => Ok(Some(cursor.index)),
            _ => Err(Found::new(
                "client-table",
                format!("the registration at {cursor} is uncommitted or acknowledged twice"),
            )),
        }
    }

    /// Checks that the model justifies a refusal by the client table.
    pub(crate) fn refused(&self, name: ClientSequence, reply: &Reply) -> Result<(), Found> {
        let known = self.table.find(name);
        let justified = match reply {
            Reply::Expired => known == Recalled::Expired,
            _ => matches!(known, Recalled::Dropped | Recalled::Expired),
        };
        if justified {
            return Ok(());
        }
        Err(Found::new(
            "client-table",
            text!(
                "{} gets the reply '{}', but the model gives '{}'",
                name,
                reply,
                known
            ),
        ))
    }
}

fn count_of(applied: &Applied) -> &'static str {
    match applied {
        Applied::Silent => "client table: silent",
        Applied::Outcome(_) => "client table: applied",
        Applied::Repeated(_) => "client table: repeated",
        Applied::Registered => "client table: registered",
        Applied::Expired => "client table: expired",
        Applied::Dropped => "client table: dropped",
        Applied::Full => "client table: full",
        Applied::Superseded => "client table: superseded",
    }
}
