//! The client table: which named commands were applied, and what they answered.
//!
//! A client that hears nothing of a write must be able to send it again, through any peer, without
//! having it applied twice. So a client registers by an entry of the log, whose index is its id,
//! and gives its commands numbers; the table remembers, in the tree and so in every snapshot, which
//! numbers were applied and what each answered. It decides where entries are applied, and nowhere
//! else: every peer refuses and repeats the same, at the same index.
//!
//! What an entry of a named command comes to, by the first line that fits:
//!
//! | the client ... | outcome |
//! |---|---|
//! | is not in the table, or was idle for too long | expired |
//! | has said that it would not repeat this number (it is below the lowest open one) | dropped |
//! | had this number applied, its outcome is remembered | repeated: cursor and outcome of then |
//! | had this number applied, its outcome is remembered no more | dropped |
//! | uses a number too far above its lowest open one, or the table is full | full |
//! | none of these | the command is applied; its number and outcome are remembered |
//!
//! *Open numbers.* Each command says which is the lowest number that its client may still repeat.
//! All below is forgotten at once; it only ever grows. Numbers come in any order above it, so a
//! client may have many commands under way. A number that was applied is remembered as long as it
//! is open, even if its outcome had to be dropped: "applied, answer gone" must never look like "not
//! seen". That is why numbers are limited by refusing new ones, and outcomes by dropping the oldest
//! by position in the log: of the client that goes beyond its own share, or of all.
//!
//! *Time.* A client expires when it was not used for a number of entries and for a time, both:
//! entries alone pass within a second on a busy group, time alone passes on one that stands still.
//! The time is the leader's, or peers would disagree; the leader stamps registrations and named
//! commands. But clocks differ and jump, and two leaders' clocks have nothing to do with each
//! other. So the table has a clock of its own, which only adds up what passes *between two stamps
//! of one term*, that is of one leader's clock, and never more than [`ClientLimits::step`] for one
//! entry. It never goes back; a leader whose clock is a year ahead adds nothing by that, nor does
//! one a year behind stop it; a clock that jumps adds one step. Whoever was used lately therefore
//! never expires by a wrong clock. The price: a clock that stands while nobody is stamped makes
//! clients live longer. The alternative, the highest stamp seen, expires everybody at once behind a
//! clock that is ahead, and nobody for as long as the next one is behind.
//!
//! *Expired* is a matter of numbers, not of when somebody looks: an idle client is refused though
//! its items are still there. They are removed a few at a time by the entries that follow.
//!
//! A full table refuses registrations rather than forgetting who is idle least long: what a client
//! is promised (to be known as long as it is not idle) must not depend on how many others there
//! are.
//!
//! A command costs a few changes of small items, O(log n) each; nothing that grows with the number
//! of commands of its client is ever encoded again.

pub(crate) mod items;
#[cfg(test)]
mod tests;
mod write_behind;

use bytes::Bytes;
use quorate_core::{Applied, ClientSequence, Cursor, Index, Recalled, Wall};
use serde::{Deserialize, Serialize};

pub(crate) use write_behind::WriteBehind;

use self::items::{Record, Totals};
use crate::{limits, tree::Tree};

/// The limits of the client table.
///
/// They decide what is applied: all peers of a group must have the same. Applications do not
/// choose them; simulations make them small.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ClientLimits {
    /// Clients in the table; beyond, registrations are refused.
    pub clients: u64,
    /// How many numbers from its lowest open one on a client may use.
    pub window: u64,
    /// Applied numbers that are remembered, of all clients; beyond, commands are refused.
    pub numbers: u64,
    /// Bytes of remembered outcomes of all clients; beyond, the oldest are dropped.
    pub bytes: u64,
    /// Bytes of remembered outcomes of one client; beyond, its oldest are dropped.
    pub client_bytes: u64,
    /// A client expires when it was not used for this many entries ...
    pub idle_entries: u64,
    /// ... and for this long by the table's clock, in milliseconds.
    pub idle_time: u64,
    /// How far one entry moves the table's clock at most, in milliseconds.
    pub step: u64,
    /// Numbers and clients that one entry removes at most, of those that have expired.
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

/// What a named command is to do.
#[derive(Debug)]
pub(crate) enum Admission {
    /// It is to be applied, and its outcome to be remembered.
    Apply(Admitted),
    /// It changes nothing.
    Refused(Applied),
}

/// A command that is to be applied.
#[derive(Debug)]
pub(crate) struct Admitted {
    totals: Totals,
    record: Record,
}

impl ClientLimits {
    /// Registers the client of the entry at `cursor`.
    pub(crate) fn register(&self, table: &mut WriteBehind, cursor: Cursor, at: Wall) -> Applied {
        let mut totals = self.begin(table, cursor, at);
        let room = totals.clients < self.clients;
        if room {
            totals.clients += 1;
            let record = Record {
                used: cursor.index,
                clock: totals.clock,
                open: 0,
                bytes: 0,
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

    /// Says what the command `name` of the entry at `cursor` is to do.
    ///
    /// If it is to be applied, [`ClientLimits::remember`] must follow.
    pub(crate) fn admit(
        &self,
        table: &mut WriteBehind,
        cursor: Cursor,
        name: ClientSequence,
        at: Wall,
    ) -> Admission {
        let mut totals = self.begin(table, cursor, at);
        let known = table.record(name.client);
        let live = known.filter(|record| !self.is_idle(record, cursor.index, totals.clock));
        let Some(mut record) = live else {
            table.set_totals(totals);
            return Admission::Refused(Applied::Expired);
        };
        record.used = cursor.index;
        record.clock = totals.clock;
        if name.open > record.open {
            let forgotten = table
                .set_record(name.client, record)
                .forget_below(name.open);
            totals.numbers = totals.numbers.saturating_sub(forgotten.numbers);
            release(&mut totals, &mut record, forgotten.bytes);
            record.open = name.open;
        }
        let refused = match find(table, &record, name) {
            Recalled::Applied(remembered) => Some(Applied::Repeated(Box::new(remembered))),
            Recalled::Dropped => Some(Applied::Dropped),
            Recalled::Expired => Some(Applied::Expired),
            Recalled::NotSeen => {
                let far = name.sequence - record.open >= self.window;
                (far || totals.numbers >= self.numbers).then_some(Applied::Full)
            }
        };
        match refused {
            None => Admission::Apply(Admitted { totals, record }),
            Some(refused) => {
                table.set_record(name.client, record);
                table.set_totals(totals);
                Admission::Refused(refused)
            }
        }
    }

    /// Remembers that the command `name` was applied at `cursor`, and what it answered.
    pub(crate) fn remember(
        &self,
        table: &mut WriteBehind,
        admitted: Admitted,
        cursor: Cursor,
        name: ClientSequence,
        outcome: &Bytes,
    ) {
        let Admitted {
            mut totals,
            mut record,
        } = admitted;
        totals.numbers = totals.numbers.saturating_add(1);
        let size = outcome.len() as u64;
        let fits = size <= self.client_bytes && size <= self.bytes;
        if fits {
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

    /// Says what is known of the command `name` as of `applied`, changing nothing.
    pub(crate) fn recall(
        &self,
        table: &WriteBehind,
        applied: Index,
        name: ClientSequence,
    ) -> Recalled {
        if name.client > applied {
            // Registered after this state.
            return Recalled::NotSeen;
        }
        let clock = table.totals().clock;
        match table.record(name.client) {
            Some(record) if !self.is_idle(&record, applied, clock) => find(table, &record, name),
            _ => Recalled::Expired,
        }
    }

    /// Moves the clock and removes some of those that are idle for too long.
    fn begin(&self, table: &mut WriteBehind, cursor: Cursor, at: Wall) -> Totals {
        table.write_if_many();
        let mut totals = table.totals();
        totals.tick(cursor.term, at, self.step);
        // Before so many entries nobody can be idle for that many.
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
            let (client, mut record) = items::least_recently_used(tree)?;
            if !self.is_idle(&record, index, totals.clock) {
                return Some(record);
            }
            if let Some((sequence, at)) = items::lowest_number(tree, client) {
                let bytes = items::remove_number(tree, client, sequence, at);
                totals.numbers = totals.numbers.saturating_sub(1);
                release(totals, &mut record, bytes);
                record.store(tree, client, Some(record.used));
            } else {
                record.remove(tree, client);
                totals.clients = totals.clients.saturating_sub(1);
            }
        }
        None
    }

    fn is_idle(&self, record: &Record, index: Index, clock: u64) -> bool {
        index.since(record.used) >= self.idle_entries
            && clock.saturating_sub(record.clock) >= self.idle_time
    }
}

/// Says what is known of a command of a client that is in the table.
fn find(table: &WriteBehind, record: &Record, name: ClientSequence) -> Recalled {
    if name.sequence < record.open {
        return Recalled::Dropped;
    }
    table.find(name)
}

/// Subtracts the bytes of dropped outcomes from the table's count and from their client's.
fn release(totals: &mut Totals, record: &mut Record, bytes: u64) {
    totals.bytes = totals.bytes.saturating_sub(bytes);
    record.bytes = record.bytes.saturating_sub(bytes);
}
