//! The client table's outcomes and items never change, because peers of different releases must
//! reach the same digest. Small limits make the random histories expire clients and drop outcomes.

use std::{collections::BTreeSet, sync::Arc};

use quorate_core::{
    Applied, Body, ClientSequence, Cursor, Entry, GenesisId, Index, SessionCommand, StateDone,
    StateOp, Term, Wall,
};
use quorate_state::{
    ClientLimits, Collections, Replica,
    collections::{Command, MapOp, Op, Raw},
};

use crate::common;

/// The hash of all outcomes and digests, from the client table of release 0.1.0.
const GOLDEN: &str = "4a22b1698ebcad94d6c89ece38925bb39e6de6a8ff7efa503f0b665bfdeba6d6";

/// A random history on one replica.
struct History {
    random: blake3::OutputReader,
    replica: Replica,
    term: u64,
    clock: u64,
    /// The next command of each registered client.
    clients: Vec<ClientSequence>,
}

impl History {
    fn new(seed: u8) -> Self {
        let scale = 1 + u64::from(seed % 4) * 5;
        let limits = ClientLimits {
            clients: 6,
            window: 8 * scale,
            numbers: 20 * scale,
            bytes: 200 * scale,
            client_bytes: 50 * scale,
            idle_entries: 10 * scale,
            idle_time: 100 * scale,
            step: 50,
            sweep: 1 + u64::from(seed % 5),
        };
        let mut replica = Replica::new(Arc::new(Collections)).with_client_limits(limits);
        let genesis = GenesisId([seed; 16]);
        replica.execute(StateOp::Begin { genesis });
        Self {
            random: blake3::Hasher::new().update(&[seed]).finalize_xof(),
            replica,
            term: 1,
            clock: 1_000,
            clients: Vec::new(),
        }
    }

    fn below(&mut self, end: u64) -> u64 {
        let mut bytes = [0; 8];
        self.random.fill(&mut bytes);
        u64::from_le_bytes(bytes) % end
    }

    /// Returns a command of one of the latest clients. Some numbers are repeated or skipped.
    fn command(&mut self) -> Body {
        let reach = 1 + self.below(8);
        let age = self.below(reach.min(self.clients.len() as u64)) as usize;
        let at = self.clients.len() - 1 - age;
        let mut client = self.clients[at];
        client.sequence += self.below(3);
        if self.below(10) == 0 {
            client.open += self.below(client.sequence - client.open + 1);
        }
        self.clients[at] = client;
        if self.below(6) == 0 {
            client.sequence = client.sequence.saturating_sub(self.below(12));
            client.open = client.open.min(client.sequence);
        }
        let longest = 1 + self.below(80);
        let value = vec![b'v'; self.below(longest) as usize];
        let (key, value) = (Raw(&b"key"[..]), Raw(&value[..]));
        let op = MapOp::Insert { key, value };
        Body::Named(Box::new(SessionCommand {
            client,
            at: Wall(self.clock),
            bytes: Command::One(Op::Map { name: "map", op }).encode(),
        }))
    }

    fn step(&mut self) -> Applied {
        self.term += u64::from(self.below(200) == 0);
        self.clock = (self.clock + self.below(40)).saturating_sub(10);
        let first = Cursor::new(Term(self.term), self.replica.applied().index.next());
        let at = Wall(self.clock);
        let body = match self.clients.is_empty() || self.below(30) == 0 {
            true => Body::Register { at },
            false => self.command(),
        };
        let term = first.term;
        let done = self.replica.execute(StateOp::Apply {
            first,
            entries: vec![Entry { term, body }].into(),
            outcomes: true,
        });
        let Some(StateDone::Applied { outcomes, .. }) = done else {
            panic!("{done:?}");
        };
        if outcomes[0] == Applied::Registered {
            self.clients.push(ClientSequence {
                client: first.index,
                sequence: 0,
                open: 0,
            });
        }
        outcomes[0].clone()
    }

    fn digest(&mut self) -> [u8; 32] {
        let anchor = self.replica.applied();
        self.replica.execute(StateOp::Cut { anchor });
        let digest = common::hash(&mut self.replica, anchor);
        self.replica.execute(StateOp::Forget { anchor });
        digest.0
    }
}

/// Returns a number for the outcome's kind, and its content.
fn encode(applied: &Applied) -> (u8, Vec<u8>) {
    match applied {
        Applied::Outcome(outcome) => (0, outcome.to_vec()),
        Applied::Repeated(first) => {
            let (Term(term), Index(index)) = (first.cursor.term, first.cursor.index);
            let cursor = [term, index].map(u64::to_le_bytes);
            (1, [cursor.as_flattened(), &first.outcome].concat())
        }
        Applied::Registered => (2, Vec::new()),
        Applied::Expired => (3, Vec::new()),
        Applied::Dropped => (4, Vec::new()),
        Applied::Full => (5, Vec::new()),
        Applied::Silent | Applied::Superseded => panic!("{applied:?}"),
    }
}

#[test]
fn random_histories_have_the_released_outcomes_and_digests() {
    let (mut hasher, mut kinds) = (blake3::Hasher::new(), BTreeSet::new());
    for seed in 0..60 {
        let mut history = History::new(seed);
        // A digest empties the write-behind cache, so the histories differ in how often they hash.
        let hash_every = [1, 30, 1_000][usize::from(seed % 3)];
        for step in 1..=3_000 {
            let (kind, content) = encode(&history.step());
            kinds.insert(kind);
            hasher.update(&[kind]).update(&content);
            if step % hash_every == 0 {
                hasher.update(&history.digest());
            }
        }
    }
    assert_eq!(kinds.len(), 6, "only {kinds:?} were reached");
    assert_eq!(hasher.finalize().to_hex().as_str(), GOLDEN);
}
