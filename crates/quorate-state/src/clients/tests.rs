//! The client table against a plain model of its rules.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use quorate_core::{Remembered, Term};

use super::{
    command::{Acknowledgement, Detail},
    *,
};
use crate::tree::Salt;

/// Limits so small that the tests reach all of them often.
const LIMITS: ClientLimits = ClientLimits {
    clients: 5,
    window: 6,
    numbers: 12,
    bytes: 400,
    client_bytes: 240,
    idle_entries: 8,
    idle_time: 100,
    step: 30,
    sweep: 3,
};

/// One client of the model.
#[derive(Clone, Debug)]
struct Known {
    used: u64,
    clock: u64,
    open: u64,
    numbers: BTreeMap<u64, u64>,
    acknowledges: bool,
    /// The outcomes that must not be evicted, by number.
    awaited: BTreeMap<u64, Remembered>,
}

fn is_large(outcome: &Bytes) -> bool {
    outcome.len() > 128
}

impl Known {
    fn awaited_bytes(&self) -> u64 {
        let outcomes = self.awaited.values().map(|kept| &kept.outcome);
        outcomes
            .filter(|outcome| is_large(outcome))
            .map(|outcome| outcome.len() as u64)
            .sum()
    }
}

/// A reference implementation of the rules, with lists and searches.
#[derive(Debug, Default)]
struct Model {
    term: u64,
    stamp: u64,
    clock: u64,
    clients: BTreeMap<u64, Known>,
    /// Index, client and what was answered, oldest first.
    answers: Vec<(u64, u64, Remembered)>,
}

impl Model {
    fn stamped(&mut self, cursor: Cursor, at: u64) {
        if cursor.term.0 == self.term && at > self.stamp {
            self.clock += (at - self.stamp).min(LIMITS.step);
        }
        (self.term, self.stamp) = (cursor.term.0, at);
        for _ in 0..LIMITS.sweep {
            let longest = self.clients.iter().min_by_key(|(_, known)| known.used);
            let Some((&client, known)) = longest else {
                return;
            };
            if !self.idle(known, cursor.index.0) {
                return;
            }
            let known = self.clients.get_mut(&client).expect("it was found");
            if let Some((number, index)) = known.numbers.pop_first() {
                known.awaited.remove(&number);
                self.answers.retain(|(at, ..)| *at != index);
            } else {
                self.clients.remove(&client);
            }
        }
    }

    fn idle(&self, known: &Known, index: u64) -> bool {
        index - known.used >= LIMITS.idle_entries && self.clock - known.clock >= LIMITS.idle_time
    }

    fn register(&mut self, cursor: Cursor, at: u64, acknowledges: bool) -> Applied {
        self.stamped(cursor, at);
        if self.clients.len() as u64 == LIMITS.clients {
            return Applied::Full;
        }
        let known = Known {
            used: cursor.index.0,
            clock: self.clock,
            open: 0,
            numbers: BTreeMap::new(),
            acknowledges,
            awaited: BTreeMap::new(),
        };
        self.clients.insert(cursor.index.0, known);
        Applied::Registered
    }

    /// Closes the numbers below `name.open`. Returns false if the client has expired.
    fn touch(&mut self, cursor: Cursor, name: ClientSequence, at: u64) -> bool {
        self.stamped(cursor, at);
        let live = self
            .clients
            .get(&name.client.0)
            .is_some_and(|known| !self.idle(known, cursor.index.0));
        if !live {
            return false;
        }
        let clock = self.clock;
        let known = self.clients.get_mut(&name.client.0).expect("it is live");
        (known.used, known.clock) = (cursor.index.0, clock);
        known.open = known.open.max(name.open);
        let open = known.open;
        let gone: BTreeSet<u64> = known
            .numbers
            .range(..open)
            .map(|(_, index)| *index)
            .collect();
        known.numbers.retain(|number, _| *number >= open);
        known.awaited.retain(|number, _| *number >= open);
        self.answers.retain(|(index, ..)| !gone.contains(index));
        true
    }

    fn acknowledge(&mut self, cursor: Cursor, at: u64, told: &Acknowledgement) {
        let is_open = |number: &u64| *number > told.last || told.open.contains(number);
        let lowest = told
            .open
            .iter()
            .fold(told.last + 1, |lowest, number| lowest.min(*number));
        if self.touch(cursor, named(told.client.0, 0, lowest), at) {
            let known = self.clients.get_mut(&told.client.0).expect("it is live");
            known.acknowledges = true;
            known
                .awaited
                .retain(|number, kept| is_open(number) || !is_large(&kept.outcome));
        }
    }

    fn awaited_bytes(&self) -> u64 {
        self.clients.values().map(Known::awaited_bytes).sum()
    }

    fn has_room(&self, name: ClientSequence) -> bool {
        let known = &self.clients[&name.client.0];
        let free = (2 * LIMITS.bytes).saturating_sub(self.awaited_bytes());
        let has_share = 2 * known.awaited_bytes() <= free || name.sequence == known.open;
        !known.acknowledges || (free > 0 && has_share)
    }

    fn discard_abandoned(&mut self) {
        let holders = self
            .clients
            .values_mut()
            .filter(|known| known.awaited_bytes() > 0);
        if let Some(known) = holders.min_by_key(|known| known.used)
            && self.clock - known.clock >= 2 * LIMITS.step
        {
            known.awaited.retain(|_, kept| !is_large(&kept.outcome));
        }
    }

    fn command(&mut self, cursor: Cursor, name: ClientSequence, at: u64, says: &Bytes) -> Applied {
        if !self.touch(cursor, name, at) {
            return Applied::Expired;
        }
        let numbers: u64 = self.clients.values().map(|c| c.numbers.len() as u64).sum();
        let known = &self.clients[&name.client.0];
        let open = known.open;
        if let Some(kept) = known.awaited.get(&name.sequence) {
            return Applied::Repeated(Box::new(kept.clone()));
        }
        if name.sequence < open {
            return Applied::Dropped;
        }
        if let Some(index) = known.numbers.get(&name.sequence) {
            let answer = self.answers.iter().find(|(at, ..)| at == index);
            return match answer {
                Some((_, _, remembered)) => Applied::Repeated(Box::new(remembered.clone())),
                None => Applied::Dropped,
            };
        }
        if name.sequence - open >= LIMITS.window || numbers >= LIMITS.numbers {
            return Applied::Full;
        }
        if !self.has_room(name) && self.awaited_bytes() >= LIMITS.bytes {
            self.discard_abandoned();
        }
        if !self.has_room(name) && is_large(says) {
            return Applied::Full;
        }
        let known = self.clients.get_mut(&name.client.0).expect("it is live");
        known.numbers.insert(name.sequence, cursor.index.0);
        let (outcome, owner) = (says.clone(), name.client.0);
        if outcome.len() as u64 <= LIMITS.client_bytes {
            let remembered = Remembered { cursor, outcome };
            if known.acknowledges {
                known.awaited.insert(name.sequence, remembered);
            } else {
                self.answers.push((cursor.index.0, owner, remembered));
            }
            self.evict(LIMITS.client_bytes, |answer| answer.1 == owner);
            self.evict(LIMITS.bytes, |_| true);
        }
        Applied::Outcome(says.clone())
    }

    /// Drops the oldest of those wanted until they take no more than `limit`.
    fn evict(&mut self, limit: u64, wanted: impl Fn(&(u64, u64, Remembered)) -> bool) {
        let size = |answer: &(u64, u64, Remembered)| answer.2.outcome.len() as u64;
        while self
            .answers
            .iter()
            .filter(|a| wanted(a))
            .map(size)
            .sum::<u64>()
            > limit
        {
            let oldest = self.answers.iter().position(&wanted).expect("there is one");
            self.answers.remove(oldest);
        }
    }

    fn recall(&self, applied: u64, name: ClientSequence) -> Recalled {
        let known = self.clients.get(&name.client.0);
        let live = known.filter(|known| !self.idle(known, applied));
        match live {
            _ if name.client.0 > applied => Recalled::NotSeen,
            None => Recalled::Expired,
            Some(known) if name.sequence < known.open => Recalled::Dropped,
            Some(known) if known.awaited.contains_key(&name.sequence) => {
                Recalled::Applied(known.awaited[&name.sequence].clone())
            }
            Some(known) => match known.numbers.get(&name.sequence) {
                None => Recalled::NotSeen,
                Some(index) => match self.answers.iter().find(|(at, ..)| at == index) {
                    Some((_, _, remembered)) => Recalled::Applied(remembered.clone()),
                    None => Recalled::Dropped,
                },
            },
        }
    }
}

/// One entry.
#[derive(Clone, Debug)]
enum Act {
    Register {
        acknowledges: bool,
    },
    Acknowledge {
        client: prop::sample::Index,
        last: u64,
        open: BTreeSet<u64>,
    },
    Other,
    Command {
        /// Which of the clients registered so far.
        client: prop::sample::Index,
        sequence: u64,
        open: u64,
        size: usize,
    },
}

fn act() -> impl Strategy<Value = Act> {
    let command = (
        any::<prop::sample::Index>(),
        prop_oneof![8 => 0_u64..14, 1 => Just(u64::MAX)],
        prop_oneof![6 => 0_u64..5, 2 => 0_u64..14, 1 => Just(u64::MAX)],
        (0_usize..28).prop_map(|tens| 10 * tens),
    );
    let open = prop::collection::btree_set(0_u64..8, 0..5);
    let acknowledgement = (any::<prop::sample::Index>(), 0_u64..8, open);
    prop_oneof![
        2 => any::<bool>().prop_map(|acknowledges| Act::Register { acknowledges }),
        2 => acknowledgement.prop_map(|(client, last, open)| Act::Acknowledge {
            client,
            last,
            open,
        }),
        2 => Just(Act::Other),
        16 => command.prop_map(|(client, sequence, open, size)| Act::Command {
            client,
            sequence,
            open,
            size,
        }),
    ]
}

fn empty() -> WriteBehind {
    WriteBehind::new(Tree::new(Salt([7; 32])))
}

/// Checks that the table's totals match its items.
fn audit(table: &WriteBehind, model: &Model) {
    let whole = table.clone().written().clone();
    assert_eq!((table.len(), table.bytes()), (whole.len(), whole.bytes()));
    let tree = &whole;
    let totals = table.totals();
    let count = |kind: u8| tree.prefix(&[0, kind]).len() as u64;
    let clients = model.clients.len() as u64;
    assert_eq!(
        (totals.clients, count(4), count(8)),
        (clients, clients, clients)
    );
    let numbers = model.clients.values().map(|c| c.numbers.len() as u64).sum();
    assert_eq!((totals.numbers, count(5)), (numbers, numbers));
    let answers = model.answers.len() as u64;
    assert_eq!((count(6), count(7)), (answers, answers));
    let bytes = |owner: Option<u64>| -> u64 {
        let of = |answer: &&(u64, u64, Remembered)| owner.is_none_or(|owner| owner == answer.1);
        let answers = model.answers.iter().filter(of);
        answers.map(|answer| answer.2.outcome.len() as u64).sum()
    };
    assert_eq!(totals.bytes, bytes(None));
    assert_eq!(
        totals.awaited.unwrap_or_default().bytes,
        model.awaited_bytes()
    );
    for (client, known) in &model.clients {
        let record = table.record(Index(*client)).expect("the model has it");
        assert_eq!(record.bytes, bytes(Some(*client)));
        let awaited = known.acknowledges.then(|| known.awaited_bytes());
        assert_eq!(record.awaited.map(|own| own.bytes), awaited);
    }
}

fn register(table: &mut WriteBehind, cursor: Cursor, at: u64, acknowledges: bool) -> Applied {
    if acknowledges {
        LIMITS.register_acknowledging(table, cursor, Wall(at), None, Detail::Whole)
    } else {
        LIMITS.register(table, cursor, Wall(at), None)
    }
}

/// Applies one entry to the table as a replica does.
fn apply(
    table: &mut WriteBehind,
    cursor: Cursor,
    name: ClientSequence,
    at: u64,
    says: &Bytes,
) -> Applied {
    match LIMITS.admit(table, cursor, name, Wall(at)) {
        Admission::Refused(applied) => applied,
        Admission::Apply(admitted) if admitted.accept(&[], says.clone(), 0).is_none() => {
            admitted.leave_unused(table, name.client);
            Applied::Full
        }
        Admission::Apply(admitted) => {
            LIMITS.remember(table, admitted, cursor, name, (says, false));
            Applied::Outcome(says.clone())
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn the_table_does_what_the_rules_say(
        acts in prop::collection::vec((act(), 0_u64..8, 0_u64..40), 1..160),
    ) {
        let mut table = empty();
        // A second table is flushed at once. The time of a flush must not change any result.
        let mut at_once = empty();
        let mut model = Model::default();
        let (mut term, mut at) = (1, 1_000_000_u64);
        let mut registered = vec![77];
        let mut applied_once = BTreeSet::new();
        for (index, (act, turn, passed)) in (1_u64..).zip(acts) {
            // Now and then another leader, whose clock is far ahead or behind; or one that jumps.
            match turn {
                0 => (term, at) = (term + 1, at ^ (1 << 40)),
                1 => at = at.saturating_sub(5_000),
                2 => at += 5_000,
                _ => at += passed,
            }
            let cursor = Cursor::new(Term(term), Index(index));
            match act {
                Act::Other => {}
                Act::Acknowledge { client, last, open } => {
                    let client = Index(*client.get(&registered));
                    let told = Acknowledgement { client, detail: Detail::Whole, last, open };
                    LIMITS.acknowledge(&mut table, cursor, Wall(at), &told);
                    LIMITS.acknowledge(&mut at_once, cursor, Wall(at), &told);
                    model.acknowledge(cursor, at, &told);
                }
                Act::Register { acknowledges } => {
                    let done = register(&mut table, cursor, at, acknowledges);
                    prop_assert_eq!(&done, &model.register(cursor, at, acknowledges));
                    register(&mut at_once, cursor, at, acknowledges);
                    // The id of a refused registration is used too.
                    registered.push(index);
                }
                Act::Command { client, sequence, open, size } => {
                    let client = Index(*client.get(&registered));
                    let name = ClientSequence { client, sequence, open };
                    let says = Bytes::from(vec![index as u8; size]);
                    let done = apply(&mut table, cursor, name, at, &says);
                    prop_assert_eq!(&done, &model.command(cursor, name, at, &says));
                    apply(&mut at_once, cursor, name, at, &says);
                    if let Applied::Outcome(_) = done {
                        prop_assert!(applied_once.insert((client, sequence)), "applied twice");
                    }
                }
            }
            audit(&table, &model);
            prop_assert_eq!(table.clone().written().digest(), at_once.written().digest());
            if turn == 3 {
                table.written();
            }
            for client in &registered {
                for sequence in [0, 3, 7, u64::MAX] {
                    let name = ClientSequence { client: Index(*client), sequence, open: 0 };
                    let recalled = LIMITS.recall(&table, cursor.index, name);
                    prop_assert_eq!(recalled, model.recall(index, name));
                }
            }
        }
    }
}

fn named(client: u64, sequence: u64, open: u64) -> ClientSequence {
    ClientSequence {
        client: Index(client),
        sequence,
        open,
    }
}

#[test]
fn a_clock_a_year_ahead_expires_nobody_and_holds_nobody_back() {
    const YEAR: u64 = 365 * 24 * 3_600 * 1_000;
    let limits = ClientLimits::default();
    let mut table = empty();
    let at = |term, index| Cursor::new(Term(term), Index(index));
    let now = 1_700_000_000_000;
    for client in 1..=3 {
        assert_eq!(
            limits.register(&mut table, at(1, client), Wall(now), None),
            Applied::Registered
        );
    }
    // A leader whose clock is ahead, and after many entries one whose clock is right.
    let index = 1_000_000;
    limits.register(&mut table, at(2, index), Wall(now + YEAR), None);
    limits.register(&mut table, at(2, index + 1), Wall(now + YEAR + 1_000), None);
    limits.register(&mut table, at(3, index + 2), Wall(now + 5_000), None);
    // A clock that is set right while its leader leads.
    limits.register(&mut table, at(3, index + 3), Wall(now + YEAR), None);
    for client in 1..=3 {
        let recalled = limits.recall(&table, Index(index + 3), named(client, 0, 0));
        assert_eq!(recalled, Recalled::NotSeen, "client {client} is known");
    }
    // Time goes on at once under a leader whose clock is a year behind that one.
    let mut wall = now;
    for minute in 0..16 {
        wall += 60_000;
        limits.register(&mut table, at(4, index + 10 + minute), Wall(wall), None);
    }
    let recalled = limits.recall(&table, Index(index + 30), named(1, 0, 0));
    assert_eq!(
        recalled,
        Recalled::Expired,
        "a quarter of an hour has passed"
    );
}

#[test]
fn a_client_in_use_never_expires_and_one_of_a_standing_group_neither() {
    let mut table = empty();
    let mut at = 0;
    let mut index = 1;
    LIMITS.register(&mut table, Cursor::new(Term(1), Index(1)), Wall(at), None);
    for sequence in 0..50 {
        // Much time but few entries, then many entries but little time.
        (index, at) = if sequence % 2 == 0 {
            (index + LIMITS.idle_entries - 1, at + 10 * LIMITS.idle_time)
        } else {
            (index + 100 * LIMITS.idle_entries, at + LIMITS.step - 1)
        };
        let cursor = Cursor::new(Term(1), Index(index));
        let done = apply(
            &mut table,
            cursor,
            named(1, sequence, sequence),
            at,
            &Bytes::new(),
        );
        assert_eq!(done, Applied::Outcome(Bytes::new()), "number {sequence}");
    }
}

#[test]
fn a_silent_client_keeps_its_outcomes_for_two_steps_of_the_clock() {
    let mut table = empty();
    let mut cursors = (1..).map(|index| Cursor::new(Term(1), Index(index)));
    for cursor in cursors.by_ref().take(2) {
        register(&mut table, cursor, 0, true);
    }
    let says = Bytes::from(vec![1; 240]);
    let mut send = |client, number, at| {
        apply(
            &mut table,
            cursors.next().unwrap(),
            named(client, number, 1),
            at,
            &says,
        )
    };
    let applied = Applied::Outcome(says.clone());
    for (client, number) in [(1, 1), (1, 2), (2, 1)] {
        assert_eq!(send(client, number, 0), applied);
    }
    // A jump of the clock counts as one step.
    assert_eq!(send(2, 2, 9_000), Applied::Full);
    assert_eq!(send(2, 2, 9_000 + LIMITS.step - 1), Applied::Full);
    assert_eq!(send(2, 2, 9_000 + LIMITS.step), applied);
    assert_eq!(send(1, 1, 9_000 + LIMITS.step), Applied::Dropped);
}

#[test]
fn damaged_items_read_as_absent() {
    let mut table = empty();
    let cursor = |index| Cursor::new(Term(1), Index(index));
    LIMITS.register(&mut table, cursor(1), Wall(1), None);
    let says = Bytes::from(vec![1; LIMITS.client_bytes as usize - 1]);
    apply(&mut table, cursor(2), named(1, 0, 0), 1, &says);
    let tree = table.written().clone();
    let keys: Vec<Vec<u8>> = tree.iter().map(|(key, _)| key.to_vec()).collect();
    for key in keys {
        let sizes = [0, 7, 8, 16, 24, 32, 40, 48, 100];
        let damages = sizes.map(|size| Some(vec![0xff; size]));
        for damage in damages.into_iter().chain([None]) {
            let mut tree = tree.clone();
            match damage {
                Some(item) => drop(tree.insert(&key, &item).unwrap()),
                None => drop(tree.remove(&key)),
            }
            let mut table = WriteBehind::new(tree);
            LIMITS.recall(&table, Index(2), named(1, 0, 0));
            apply(&mut table, cursor(3), named(1, 0, 0), 2, &says);
            apply(&mut table, cursor(4), named(1, 1, 0), 3, &says);
            apply(&mut table, cursor(5), named(1, 2, 2), 4, &says);
            LIMITS.register(&mut table, cursor(50), Wall(5), None);
        }
    }
}
