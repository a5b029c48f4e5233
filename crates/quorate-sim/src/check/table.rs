//! An independent model of the client table, which gives the expected result of each entry.
//!
//! The model is written from the rules alone, with plain lists and searches, so that it does not
//! share a bug with the real table. The checker feeds it the committed log and compares each
//! entry's result.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{Applied, ClientSequence, Cursor, Index, Recalled, Remembered, Wall};
use quorate_state::{ClientLimits, unstable::guard::Owner};

/// A registered client.
#[derive(Clone, Debug)]
struct Known {
    owner: Option<Owner>,
    /// Whether the owner has been revoked since the registration.
    is_orphaned: bool,
    used: Index,
    clock: u64,
    open: u64,
    /// Its applied numbers, and where each was applied.
    numbers: BTreeMap<u64, Index>,
}

/// A stored outcome and its client.
#[derive(Clone, Debug)]
struct Answer {
    owner: Index,
    remembered: Remembered,
}

/// The model's state after the committed entries so far.
#[derive(Debug)]
pub(crate) struct Table {
    limits: ClientLimits,
    stamp: (Cursor, Wall),
    clock: u64,
    clients: BTreeMap<Index, Known>,
    /// Oldest first.
    answers: Vec<Answer>,
    /// The index of the last entry that was applied.
    last: Index,
}

impl Table {
    pub(crate) fn new(limits: ClientLimits) -> Self {
        Self {
            limits,
            stamp: (Cursor::ZERO, Wall(0)),
            clock: 0,
            clients: BTreeMap::new(),
            answers: Vec::new(),
            last: Index(0),
        }
    }

    /// Applies an entry that has no client.
    pub(crate) fn pass(&mut self, cursor: Cursor) {
        self.last = cursor.index;
    }

    /// Applies a registration, and returns the expected result.
    pub(crate) fn register(&mut self, cursor: Cursor, at: Wall, owner: Option<Owner>) -> Applied {
        self.stamped(cursor, at);
        if !self.has_room(self.limits.clients, owner, |_| 1) {
            return Applied::Full;
        }
        let known = Known {
            owner,
            is_orphaned: false,
            used: cursor.index,
            clock: self.clock,
            open: 0,
            numbers: BTreeMap::new(),
        };
        self.clients.insert(cursor.index, known);
        Applied::Registered
    }

    /// Applies the release of a client, and returns the expected result.
    pub(crate) fn release(&mut self, cursor: Cursor, at: Wall, client: Index) -> Applied {
        self.stamped(cursor, at);
        self.clients.remove(&client);
        self.answers.retain(|answer| answer.owner != client);
        Applied::Expired
    }

    /// Marks the clients of all other tokens for removal.
    pub(crate) fn keep_owners(&mut self, tokens: &BTreeSet<Owner>) {
        for known in self.clients.values_mut() {
            known.is_orphaned |= known.owner.is_some_and(|it| !tokens.contains(&it));
        }
    }

    /// Returns true if `owner` may take one more of what each client has `count` of.
    fn has_room(&self, limit: u64, owner: Option<Owner>, count: fn(&Known) -> usize) -> bool {
        let all = || self.clients.values();
        let total = all().map(count).sum::<usize>() as u64;
        let own = || {
            all()
                .filter(|it| it.owner == owner)
                .map(count)
                .sum::<usize>() as u64
        };
        total < limit || (4 * total < 5 * limit && 8 * own() < limit)
    }

    /// Applies a command with an idempotency key, and returns the expected result. `says` is the
    /// command's outcome if it is applied.
    pub(crate) fn command(
        &mut self,
        cursor: Cursor,
        name: ClientSequence,
        at: Wall,
        says: &Bytes,
    ) -> Applied {
        self.stamped(cursor, at);
        if !self.is_live(name.client) {
            return Applied::Expired;
        }
        let clock = self.clock;
        if let Some(known) = self.clients.get_mut(&name.client) {
            known.used = cursor.index;
            known.clock = clock;
            known.open = known.open.max(name.open);
            let kept = known.numbers.split_off(&known.open);
            let gone: BTreeSet<Index> = std::mem::replace(&mut known.numbers, kept)
                .into_values()
                .collect();
            self.answers
                .retain(|answer| !gone.contains(&answer.remembered.cursor.index));
        }
        match self.find(name) {
            Recalled::Applied(remembered) => return Applied::Repeated(Box::new(remembered)),
            Recalled::Dropped => return Applied::Dropped,
            Recalled::Expired => return Applied::Expired,
            Recalled::NotSeen => {}
        }
        let owner = self.clients.get(&name.client).and_then(|it| it.owner);
        let has_room = self.has_room(self.limits.numbers, owner, |it| it.numbers.len());
        let Some(known) = self.clients.get_mut(&name.client) else {
            return Applied::Expired;
        };
        let far = name.sequence - known.open >= self.limits.window;
        if far || !has_room {
            return Applied::Full;
        }
        known.numbers.insert(name.sequence, cursor.index);
        self.answers.push(Answer {
            owner: name.client,
            remembered: Remembered {
                cursor,
                outcome: says.clone(),
            },
        });
        self.evict(name.client, says.len() as u64);
        Applied::Outcome(says.clone())
    }

    /// Evicts the oldest outcomes until the rest fit the limits. If the newest alone exceeds a
    /// limit, only the newest is evicted.
    fn evict(&mut self, client: Index, newest: u64) {
        if newest > self.limits.client_bytes || newest > self.limits.bytes {
            self.answers.pop();
            return;
        }
        while self.bytes(Some(client)) > self.limits.client_bytes {
            let oldest = self.answers.iter().position(|a| a.owner == client);
            self.answers.remove(oldest.unwrap_or_default());
        }
        while self.bytes(None) > self.limits.bytes {
            self.answers.remove(0);
        }
    }

    fn bytes(&self, of: Option<Index>) -> u64 {
        let wanted = |answer: &&Answer| of.is_none_or(|owner| owner == answer.owner);
        let answers = self.answers.iter().filter(wanted);
        answers
            .map(|answer| answer.remembered.outcome.len() as u64)
            .sum()
    }

    /// Looks up a command as of the last entry.
    pub(crate) fn find(&self, name: ClientSequence) -> Recalled {
        let Some(known) = self.clients.get(&name.client) else {
            return Recalled::Expired;
        };
        if !self.is_live(name.client) {
            return Recalled::Expired;
        }
        if name.sequence < known.open {
            return Recalled::Dropped;
        }
        let Some(index) = known.numbers.get(&name.sequence) else {
            return Recalled::NotSeen;
        };
        let mut answers = self.answers.iter().map(|answer| &answer.remembered);
        match answers.find(|remembered| remembered.cursor.index == *index) {
            Some(remembered) => Recalled::Applied(remembered.clone()),
            None => Recalled::Dropped,
        }
    }

    fn is_live(&self, client: Index) -> bool {
        self.clients.get(&client).is_some_and(|known| {
            self.last.since(known.used) < self.limits.idle_entries
                || self.clock - known.clock < self.limits.idle_time
        })
    }

    fn stamped(&mut self, cursor: Cursor, at: Wall) {
        self.last = cursor.index;
        let (before, stamp) = self.stamp;
        if before.term == cursor.term && at > stamp {
            self.clock += (at.0 - stamp.0).min(self.limits.step);
        }
        self.stamp = (cursor, at);
        for _ in 0..self.limits.sweep {
            let orphaned = self.clients.iter().filter(|(_, known)| known.is_orphaned);
            let Some((_, client)) = orphaned.map(|(id, known)| (known.owner, *id)).min() else {
                break;
            };
            self.remove_one(client);
        }
        for _ in 0..self.limits.sweep {
            let longest = self.clients.iter().min_by_key(|(_, known)| known.used);
            let Some(client) = longest.map(|(client, _)| *client) else {
                return;
            };
            if self.is_live(client) {
                return;
            }
            self.remove_one(client);
        }
    }

    /// Removes the lowest number of a client, or else the client.
    fn remove_one(&mut self, client: Index) {
        let numbers = self.clients.get_mut(&client).map(|it| &mut it.numbers);
        match numbers.and_then(BTreeMap::pop_first) {
            Some((_, index)) => {
                let kept = |answer: &Answer| answer.remembered.cursor.index != index;
                self.answers.retain(kept);
            }
            None => {
                self.clients.remove(&client);
            }
        }
    }
}
