//! The client table: deduplicates commands that have an idempotency key, and stores their outcomes.
//!
//! A client that gets no reply to a write must be able to resend it, through any peer, without it
//! being applied twice. A client therefore registers with a log entry, whose index becomes its id,
//! and gives each command a sequence number. The table records which numbers were applied, and
//! their outcomes. It is part of the tree, and so of every snapshot. Duplicates are detected only
//! when an entry is applied, so every peer makes the same decision at the same index.
//!
//! The first matching row decides the result of a command with an idempotency key:
//!
//! | Case | Result |
//! |---|---|
//! | The client is not in the table, or has been idle for too long. | expired |
//! | The number is below the client's lowest open number. | dropped |
//! | The number was applied, and its outcome is stored. | repeated: the first cursor and outcome |
//! | The number was applied, but its outcome is not stored. | dropped |
//! | The number is too far above the lowest open one, or the table is full. | full |
//! | The command is a procedure's call whose reads have changed. | a conflict; nothing is stored |
//! | The client acknowledges, and the outcome is large and has no room. | full; rolled back |
//! | Otherwise | applied; the number and the outcome are stored |
//!
//! *Open numbers.* Each command carries the lowest number that its client may still retry. That
//! bound only grows, and everything below it is forgotten at once. Numbers above it may arrive in
//! any order, so a client can have many commands in flight. An applied number is remembered while
//! it is open, even if its outcome was evicted, because it must never look like a new number. The
//! two limits are therefore enforced differently. Too many numbers cause new commands to be
//! refused. Too many outcome bytes cause the oldest outcomes in log order to be evicted: the
//! client's own if it exceeds its share, and otherwise those of any client. A client that
//! acknowledges its outcomes loses none in this way: see `clients/awaited.rs`.
//!
//! *Time.* A client expires once it has been idle for both a number of entries and a duration.
//! Neither suffices alone: a busy group applies those entries within a second, and time also passes
//! while a group is stalled. All peers must use the same time, so the leader timestamps
//! registrations and keyed commands. But clocks jump, and two leaders' clocks are unrelated. The
//! table therefore has its own monotonic clock. It adds up only the time *between two timestamps of
//! one term*, which come from one leader, and at most [`ClientLimits::step`] per entry. A leader
//! whose clock is a year ahead or behind has no effect, and a jump adds only one step. So a wrong
//! clock never expires a recently used client. The price is that clients live longer when no
//! timestamped entries advance the clock. The alternative was to use the highest timestamp seen. A
//! fast clock would then expire all clients at once, and none would expire until later leaders'
//! clocks had caught up.
//!
//! *Expiry* depends only on the index and the clock, and not on when cleanup runs. An expired
//! client is refused even while its items still exist. Later entries remove them, a few at a time.
//!
//! A full table refuses registrations instead of evicting a live client. The guarantee that a
//! client stays registered while it is active must not depend on the number of other clients.
//!
//! *Owners.* From version 4 of the collections on, a client may belong to a token. Once the table
//! has its limit of clients or of numbers, a reserve above that limit stays open to the owners that
//! hold little, so one token cannot starve the others. The clients without an owner count as one
//! owner. A revoked token's clients are removed like expired ones, and before them.
//!
//! A command changes a few small items, at O(log n) each. It never re-encodes anything that grows
//! with the number of its client's commands.

mod awaited;
pub(crate) mod command;
pub(crate) mod items;
mod owners;
#[cfg(test)]
mod tests;
mod write_behind;

use bytes::Bytes;
use quorate_core::{Applied, ClientSequence, Cursor, Index, Recalled, Wall};
use serde::{Deserialize, Serialize};

pub(crate) use write_behind::WriteBehind;

use self::{
    items::{Forgotten, Record, Totals},
    owners::Count,
};
use crate::{
    guard::{self, Owner},
    limits,
    tree::Tree,
    unstable::has_room,
};

/// The limits of the client table.
///
/// The limits affect apply results, so all peers of a group must use the same values. Applications
/// do not choose them; only simulations lower them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ClientLimits {
    /// The most clients in the table. Further registrations are refused.
    pub clients: u64,
    /// How many numbers a client may use, counted from its lowest open number.
    pub window: u64,
    /// The most applied numbers stored for all clients together. Further commands are refused.
    pub numbers: u64,
    /// The most bytes of outcomes stored for all clients together. The oldest are evicted first.
    pub bytes: u64,
    /// The most bytes of outcomes stored for one client. Its oldest are evicted first.
    pub client_bytes: u64,
    /// A client expires when it was not used for this many entries ...
    pub idle_entries: u64,
    /// ... and for this long by the table's clock, in milliseconds.
    pub idle_time: u64,
    /// How far one entry moves the table's clock at most, in milliseconds.
    pub step: u64,
    /// The most numbers and records of expired clients that one entry removes.
    pub sweep: u64,
}

impl Default for ClientLimits {
    fn default() -> Self {
        Self {
            clients: limits::CLIENTS,
            window: limits::CLIENT_WINDOW,
            numbers: limits::CLIENT_NUMBERS,
            bytes: limits::OUTCOME_BYTES,
            client_bytes: limits::CLIENT_OUTCOME_BYTES,
            idle_entries: limits::CLIENT_IDLE_ENTRIES,
            idle_time: limits::CLIENT_IDLE_TIME,
            step: limits::CLIENT_CLOCK_STEP,
            sweep: limits::CLIENT_SWEEP,
        }
    }
}

/// The table's decision about a command with an idempotency key.
#[derive(Debug)]
pub(crate) enum Admission {
    /// Apply the command, and store its outcome.
    Apply(Admitted),
    /// Do not apply the command, and return this result.
    Refused(Applied),
}

/// A command that is to be applied.
#[derive(Debug)]
pub(crate) struct Admitted {
    totals: Totals,
    record: Record,
    /// The numbers that the command has closed, which its owner's count still includes.
    closed: u64,
    /// Whether the command may have a large outcome.
    has_room: bool,
}

impl Admitted {
    /// Records that `client` was active, and keeps the command's number free for another command.
    pub(crate) fn leave_unused(self, table: &mut WriteBehind, client: Index) {
        table.count_numbers(client, 0, self.closed);
        table.set_record(client, self.record);
        table.set_totals(self.totals);
    }
}

impl ClientLimits {
    /// Registers the client of the entry at `cursor`.
    pub(crate) fn register(
        &self,
        table: &mut WriteBehind,
        cursor: Cursor,
        at: Wall,
        owner: Option<Owner>,
    ) -> Applied {
        let mut totals = self.begin(table, cursor, at);
        let own = || held(table, &totals, owner).clients;
        let room = has_room(self.clients, totals.clients, own);
        if room {
            if let Some(owner) = &owner {
                owners::add(table.machines_mut(), cursor.index, owner);
            }
            totals.clients += 1;
            let record = Record {
                used: cursor.index,
                clock: totals.clock,
                open: 0,
                bytes: 0,
                awaited: None,
            };
            table.set_record(cursor.index, record);
        }
        table.set_totals(totals);
        if room {
            Applied::Registered
        } else {
            Applied::Full
        }
    }

    /// Removes `client` with its numbers, of which it has at most [`Self::window`].
    pub(crate) fn release(&self, table: &mut WriteBehind, cursor: Cursor, at: Wall, client: Index) {
        let mut totals = self.begin(table, cursor, at);
        let tree = table.flushed();
        while let Some(record) = Record::load(tree, client) {
            remove_one(tree, &mut totals, client, record);
        }
        table.set_totals(totals);
    }

    /// Decides whether to apply the command with key `name`, in the entry at `cursor`.
    ///
    /// If the command is applied, the caller must then call [`ClientLimits::remember`].
    pub(crate) fn admit(
        &self,
        table: &mut WriteBehind,
        cursor: Cursor,
        name: ClientSequence,
        at: Wall,
    ) -> Admission {
        let Some(mut admitted) = self.touch(table, cursor, at, name.client, name.open) else {
            return Admission::Refused(Applied::Expired);
        };
        let Admitted {
            totals,
            record,
            closed,
            ..
        } = admitted;
        let refused = match find(table, &record, name) {
            Recalled::Applied(remembered) => Some(Applied::Repeated(Box::new(remembered))),
            Recalled::Dropped => Some(Applied::Dropped),
            Recalled::Expired => Some(Applied::Expired),
            Recalled::NotSeen => {
                let far = name.sequence - record.open >= self.window;
                let own = || {
                    let owner = owners::of(table.machines(), name.client);
                    let uncounted = owner.map_or(0, |_| closed);
                    held(table, &totals, owner)
                        .numbers
                        .saturating_sub(uncounted)
                };
                let room = has_room(self.numbers, totals.numbers, own);
                (far || !room).then_some(Applied::Full)
            }
        };
        if let Some(refused) = refused {
            admitted.leave_unused(table, name.client);
            return Admission::Refused(refused);
        }
        admitted.has_room = self.find_room(table, &mut admitted, name);
        Admission::Apply(admitted)
    }

    /// Begins an entry of `client`, and forgets its numbers below `open`. Returns `None` if the
    /// client has expired.
    fn touch(
        &self,
        table: &mut WriteBehind,
        cursor: Cursor,
        at: Wall,
        client: Index,
        open: u64,
    ) -> Option<Admitted> {
        let mut totals = self.begin(table, cursor, at);
        let known = table.record(client);
        let live = known.filter(|record| !self.is_idle(record, cursor.index, totals.clock));
        let Some(mut record) = live else {
            table.set_totals(totals);
            return None;
        };
        record.used = cursor.index;
        record.clock = totals.clock;
        let mut closed = 0;
        if open > record.open {
            let forgotten = table.set_record(client, record).forget_below(open);
            subtract(
                table.machines_mut(),
                &mut totals,
                (client, &mut record),
                forgotten,
            );
            record.open = open;
            closed = forgotten.numbers;
        }
        Some(Admitted {
            totals,
            record,
            closed,
            has_room: true,
        })
    }

    /// Records that the command with key `name` was applied at `cursor`, with its outcome.
    /// `has_echo` says that the outcome starts with a guard's echo.
    pub(crate) fn remember(
        &self,
        table: &mut WriteBehind,
        admitted: Admitted,
        cursor: Cursor,
        name: ClientSequence,
        (outcome, has_echo): (&Bytes, bool),
    ) {
        let Admitted {
            mut totals,
            mut record,
            closed,
            ..
        } = admitted;
        table.count_numbers(name.client, 1, closed);
        totals.numbers = totals.numbers.saturating_add(1);
        let size = outcome.len() as u64;
        // An outcome that fits must also fit with its echo.
        let bare = size.saturating_sub(if has_echo { guard::ECHO as u64 } else { 0 });
        let fits = bare <= self.client_bytes && bare <= self.bytes;
        if fits && record.awaited.is_some() {
            let client = (name.client, &mut record);
            awaited::count(
                table.machines_mut(),
                &mut totals,
                client,
                items::counted(size),
                0,
            );
        } else if fits {
            self.make_room(table, &mut totals, &mut record, name.client, size);
            record.bytes = record.bytes.saturating_add(size);
            totals.bytes = totals.bytes.saturating_add(size);
        }
        let cached = table.set_record(name.client, record);
        cached.remember(name.sequence, cursor, fits.then_some(outcome));
        table.set_totals(totals);
    }

    /// Drops the oldest outcomes of `client`, and then of all clients, until `size` more bytes fit.
    ///
    /// `record` is that of `client`, and is newer than the table's copy.
    fn make_room(
        &self,
        table: &mut WriteBehind,
        totals: &mut Totals,
        record: &mut Record,
        client: Index,
        size: u64,
    ) {
        while record.bytes.saturating_add(size) > self.client_bytes {
            let tree = table.flushed();
            let Some(oldest) = items::oldest_of(tree, client) else {
                break;
            };
            release(totals, record, items::remove_answer(tree, client, oldest));
        }
        while totals.bytes.saturating_add(size) > self.bytes {
            let tree = table.flushed();
            let Some((oldest, owner)) = items::oldest(tree) else {
                break;
            };
            if owner == client {
                release(totals, record, items::remove_answer(tree, owner, oldest));
            } else if let Some(mut other) = Record::load(tree, owner) {
                release(
                    totals,
                    &mut other,
                    items::remove_answer(tree, owner, oldest),
                );
                other.store(tree, owner, Some(other.used));
            } else {
                break;
            }
        }
    }

    /// Looks up the command with key `name` as of index `applied`, without changing the table.
    pub(crate) fn recall(
        &self,
        table: &WriteBehind,
        applied: Index,
        name: ClientSequence,
    ) -> Recalled {
        if name.client > applied {
            // The client's registration has not been applied here yet.
            return Recalled::NotSeen;
        }
        let clock = table.totals().clock;
        match table.record(name.client) {
            Some(record) if !self.is_idle(&record, applied, clock) => find(table, &record, name),
            _ => Recalled::Expired,
        }
    }

    /// Advances the table's clock, and removes some items of revoked and of expired clients.
    fn begin(&self, table: &mut WriteBehind, cursor: Cursor, at: Wall) -> Totals {
        table.write_if_many();
        let mut totals = table.totals();
        totals.tick(cursor.term, at, self.step);
        for _ in 0..self.sweep {
            let revoked = table.may_have_revoked.then(|| table.machines());
            let Some(client) = revoked.and_then(owners::first_revoked) else {
                table.may_have_revoked = false;
                break;
            };
            let tree = table.flushed();
            match Record::load(tree, client) {
                Some(record) => remove_one(tree, &mut totals, client, record),
                None => owners::forget(tree, client),
            }
        }
        // No client can expire while the log is shorter than `idle_entries`.
        let old_enough = cursor.index.0 >= self.idle_entries;
        // A later use has a higher index and no lower clock, so its client cannot expire earlier.
        let is_idle = |record: Record| self.is_idle(&record, cursor.index, totals.clock);
        if old_enough && table.least_recent.is_none_or(is_idle) {
            table.least_recent = self.expire(table.flushed(), &mut totals, cursor.index);
        }
        totals
    }

    /// Removes up to [`Self::sweep`] numbers and records of idle clients. Returns the record of the
    /// least recently used client, if the removal has reached one that is not idle.
    fn expire(&self, tree: &mut Tree, totals: &mut Totals, index: Index) -> Option<Record> {
        for _ in 0..self.sweep {
            let (client, record) = items::least_recently_used(tree)?;
            if !self.is_idle(&record, index, totals.clock) {
                return Some(record);
            }
            remove_one(tree, totals, client, record);
        }
        None
    }

    fn is_idle(&self, record: &Record, index: Index, clock: u64) -> bool {
        index.since(record.used) >= self.idle_entries
            && clock.saturating_sub(record.clock) >= self.idle_time
    }
}

/// Marks the clients of a revoked token for removal by the following entries.
pub(crate) fn revoke(table: &mut WriteBehind, owner: &Owner) {
    owners::revoke(table.machines_mut(), owner);
    table.may_have_revoked = true;
}

/// Returns the clients and numbers of `owner`, or those that have no owner.
fn held(table: &WriteBehind, totals: &Totals, owner: Option<Owner>) -> Count {
    let Some(owner) = owner else {
        let owned = owners::count(table.machines(), &[]);
        return Count {
            clients: totals.clients.saturating_sub(owned.clients),
            numbers: totals.numbers.saturating_sub(owned.numbers),
        };
    };
    owners::count(table.machines(), &owner)
}

/// Removes the lowest number of a client, or else the client, from a flushed tree.
fn remove_one(tree: &mut Tree, totals: &mut Totals, client: Index, mut record: Record) {
    if let Some((sequence, at)) = items::lowest_number(tree, client) {
        let mut forgotten = Forgotten::default();
        items::remove_number(tree, client, sequence, at, &mut forgotten);
        subtract(tree, totals, (client, &mut record), forgotten);
        record.store(tree, client, Some(record.used));
        owners::count_numbers(tree, client, 0, 1);
    } else {
        record.remove(tree, client);
        totals.clients = totals.clients.saturating_sub(1);
        owners::forget(tree, client);
    }
}

/// Looks up a command of a registered client.
fn find(table: &WriteBehind, record: &Record, name: ClientSequence) -> Recalled {
    if name.sequence < record.open {
        return Recalled::Dropped;
    }
    table.find(name)
}

/// Subtracts forgotten numbers and their outcomes from all counts but the owner's numbers.
fn subtract(
    tree: &mut Tree,
    totals: &mut Totals,
    (client, record): (Index, &mut Record),
    forgotten: Forgotten,
) {
    totals.numbers = totals.numbers.saturating_sub(forgotten.numbers);
    release(totals, record, forgotten.bytes);
    awaited::count(tree, totals, (client, record), 0, forgotten.awaited);
}

/// Subtracts the bytes of dropped outcomes from the table's count and from their client's.
fn release(totals: &mut Totals, record: &mut Record, bytes: u64) {
    totals.bytes = totals.bytes.saturating_sub(bytes);
    record.bytes = record.bytes.saturating_sub(bytes);
}
