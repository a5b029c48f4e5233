//! A write-behind cache of the client table, together with the group's tree.
//!
//! A command with an idempotency key changes a dozen small items of the table, and later commands
//! of its client remove or overwrite them. Writing those items would cost several times as much as
//! the command. The totals, the active clients and their recent commands therefore stay here,
//! decoded, until there are many or a snapshot or a digest needs the whole tree. Most
//! commands are forgotten before that. Expiry and eviction are rare, so they flush the cache and
//! then work on the tree.
//!
//! Invariant: the tree and the cache together are the state, and the time of a flush changes no
//! result. The machine and readers see the tree without the cache, and never read the table.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::{ClientSequence, Cursor, Index, Recalled, Remembered};

use super::{
    items::{self, Command, Forgotten, Record, Totals},
    owners,
};
use crate::{limits, tree::Tree};

/// The tree, and the changes of the client table that it does not have yet.
#[derive(Clone, Debug)]
pub(crate) struct WriteBehind {
    tree: Tree,
    /// Replaces an item of the same size in the tree.
    totals: Option<Totals>,
    clients: BTreeMap<Index, Client>,
    pending: Pending,
    /// A record whose last use is no later than that of any client.
    pub(super) least_recent: Option<Record>,
    /// False if no client belongs to a revoked token, which saves a lookup for each command.
    pub(super) may_have_revoked: bool,
    /// A client that belongs to no token. A client gets its owner only when it registers.
    unowned: Option<Index>,
}

/// A client that has changed since the last flush.
#[derive(Clone, Debug)]
struct Client {
    /// Replaces an item of the same size in the tree.
    record: Record,
    /// The client's last use according to the tree.
    written_use: Index,
    /// The lowest of the client's numbers in the tree, which saves looking for lower ones.
    lowest_written: Option<u64>,
    /// The commands that the tree does not have, by ascending number.
    commands: VecDeque<Command>,
}

/// The cached commands of all clients, and the items and bytes that they will add to the tree.
#[derive(Clone, Copy, Debug, Default)]
struct Pending {
    commands: usize,
    items: u64,
    bytes: u64,
}

impl Client {
    fn position(&self, sequence: u64) -> Result<usize, usize> {
        match self.commands.back() {
            Some(last) if last.sequence >= sequence => {
                let commands = &self.commands;
                commands.binary_search_by_key(&sequence, |command| command.sequence)
            }
            _ => Err(self.commands.len()),
        }
    }
}

impl WriteBehind {
    /// Wraps a tree, with an empty cache.
    pub(crate) fn new(tree: Tree) -> Self {
        Self {
            tree,
            totals: None,
            clients: BTreeMap::new(),
            pending: Pending::default(),
            least_recent: None,
            may_have_revoked: true,
            unowned: None,
        }
    }

    /// Returns the tree without a flush. The machine's items are current, but the client table's
    /// may be stale.
    pub(crate) fn machines(&self) -> &Tree {
        &self.tree
    }

    /// Like [`Self::machines`], but mutable. The caller must not change the items that the
    /// cache holds.
    pub(crate) fn machines_mut(&mut self) -> &mut Tree {
        &mut self.tree
    }

    /// Discards the cache and returns the tree, so that it can be freed.
    pub(crate) fn into_machines(self) -> Tree {
        self.tree
    }

    /// Flushes the cache, and returns the whole tree.
    pub(crate) fn written(&mut self) -> &Tree {
        self.flushed()
    }

    /// As [`Self::written`], to change the table's items in the tree.
    pub(super) fn flushed(&mut self) -> &mut Tree {
        let clients = std::mem::take(&mut self.clients);
        write(&mut self.tree, self.totals.take(), &clients);
        self.pending = Pending::default();
        &mut self.tree
    }

    /// Returns the same tree as [`Self::written`], without flushing the cache.
    pub(crate) fn written_apart(&self) -> Tree {
        let mut tree = self.tree.clone();
        write(&mut tree, self.totals, &self.clients);
        tree
    }

    /// Flushes the cache if it is over its limits.
    pub(crate) fn write_if_many(&mut self) {
        if self.clients.len() + self.pending.commands > limits::CLIENT_CHANGES
            || self.pending.bytes > limits::CLIENT_CHANGED_BYTES as u64
        {
            self.flushed();
        }
    }

    /// Returns the number of items, including cached ones.
    pub(crate) fn len(&self) -> u64 {
        self.tree.len() + self.pending.items
    }

    /// Returns the bytes of all keys and values, including cached ones.
    pub(crate) fn bytes(&self) -> u64 {
        self.tree.bytes() + self.pending.bytes
    }

    /// Counts the numbers that a registered client has gained and lost towards its owner.
    pub(super) fn count_numbers(&mut self, client: Index, gained: u64, lost: u64) {
        if gained != lost
            && self.unowned != Some(client)
            && !owners::count_numbers(&mut self.tree, client, gained, lost)
        {
            self.unowned = Some(client);
        }
    }

    pub(super) fn totals(&self) -> Totals {
        let totals = self.totals.or_else(|| Totals::load(&self.tree));
        totals.unwrap_or_default()
    }

    pub(super) fn set_totals(&mut self, totals: Totals) {
        if self.totals.is_none() && Totals::load(&self.tree).is_none() {
            totals.store(&mut self.tree);
        }
        self.totals = Some(totals);
    }

    pub(super) fn record(&self, client: Index) -> Option<Record> {
        let cached = self.clients.get(&client).map(|cached| cached.record);
        cached.or_else(|| Record::load(&self.tree, client))
    }

    /// Adds a client or replaces its record, and with it the item of its last use.
    pub(super) fn set_record(&mut self, client: Index, record: Record) -> Cached<'_> {
        let tree = &mut self.tree;
        let cached = self.clients.entry(client).or_insert_with(|| {
            let written = Record::load(tree, client).unwrap_or_else(|| {
                record.store(tree, client, None);
                record
            });
            Client {
                record,
                written_use: written.used,
                lowest_written: items::lowest_number(tree, client).map(|(sequence, _)| sequence),
                commands: VecDeque::new(),
            }
        });
        cached.record = record;
        Cached {
            client,
            cached,
            tree,
            pending: &mut self.pending,
        }
    }

    /// Returns what is known of a number that is still open.
    pub(super) fn find(&self, name: ClientSequence) -> Recalled {
        let Some(cached) = self.clients.get(&name.client) else {
            return items::find(&self.tree, name);
        };
        if let Ok(at) = cached.position(name.sequence) {
            let command = &cached.commands[at];
            let outcome = command.outcome.as_deref().map(Bytes::copy_from_slice);
            let cursor = command.cursor;
            let applied = |outcome| Recalled::Applied(Remembered { cursor, outcome });
            return outcome.map_or(Recalled::Dropped, applied);
        }
        match cached.lowest_written {
            Some(lowest) if lowest <= name.sequence => items::find(&self.tree, name),
            _ => Recalled::NotSeen,
        }
    }
}

/// One cached client, to change its commands.
pub(super) struct Cached<'a> {
    client: Index,
    cached: &'a mut Client,
    tree: &'a mut Tree,
    pending: &'a mut Pending,
}

impl Cached<'_> {
    /// Remembers a number that was not seen before, with its outcome unless that is too large.
    pub(super) fn remember(self, sequence: u64, cursor: Cursor, outcome: Option<&[u8]>) {
        let command = Command {
            sequence,
            cursor,
            outcome: outcome.map(Box::from),
            is_awaited: self.cached.record.awaited.is_some(),
        };
        let (items, bytes) = command.size();
        self.pending.commands += 1;
        self.pending.items += items;
        self.pending.bytes += bytes;
        let (Ok(at) | Err(at)) = self.cached.position(sequence);
        self.cached.commands.insert(at, command);
    }

    /// Discards the large awaited outcomes of closed numbers, and returns their bytes.
    pub(super) fn discard_awaited(self, is_closed: impl Fn(u64) -> bool) -> u64 {
        let mut freed = items::discard_awaited(self.tree, self.client, &is_closed);
        for command in &mut self.cached.commands {
            let size = items::counted(command.outcome_bytes());
            if command.is_awaited && size > 0 && is_closed(command.sequence) {
                let (_, before) = command.size();
                command.outcome = None;
                let (_, after) = command.size();
                self.pending.bytes -= before - after;
                freed += size;
            }
        }
        freed
    }

    /// Forgets the numbers below `open`, and their outcomes.
    pub(super) fn forget_below(self, open: u64) -> Forgotten {
        let mut forgotten = Forgotten::default();
        let commands = &mut self.cached.commands;
        while commands.front().is_some_and(|first| first.sequence < open)
            && let Some(command) = commands.pop_front()
        {
            let (items, bytes) = command.size();
            self.pending.commands -= 1;
            self.pending.items -= items;
            self.pending.bytes -= bytes;
            forgotten.numbers += 1;
            if command.is_awaited {
                forgotten.awaited += items::counted(command.outcome_bytes());
            } else {
                forgotten.bytes += command.outcome_bytes();
            }
        }
        // A client that once had many open numbers must not keep the memory for them.
        if commands.capacity() > 4 * (commands.len() + 1) {
            commands.shrink_to(2 * (commands.len() + 1));
        }
        let lowest_written = &mut self.cached.lowest_written;
        while lowest_written.is_some_and(|lowest| lowest < open) {
            let lowest = items::lowest_number(self.tree, self.client);
            *lowest_written = lowest.map(|(sequence, _)| sequence);
            if let Some((sequence, index)) = lowest.filter(|(sequence, _)| *sequence < open) {
                items::remove_number(self.tree, self.client, sequence, index, &mut forgotten);
            }
        }
        forgotten
    }
}

fn write(tree: &mut Tree, totals: Option<Totals>, clients: &BTreeMap<Index, Client>) {
    if let Some(totals) = totals {
        totals.store(tree);
    }
    for (&client, cached) in clients {
        cached.record.store(tree, client, Some(cached.written_use));
        for command in &cached.commands {
            command.store(tree, client);
        }
    }
}
