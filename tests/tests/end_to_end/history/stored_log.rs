//! A generated log with a model of its changes, and a backup that holds it.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use bytes::Bytes;
use quorate::{
    backup::store::{
        About, ConfigRecord, HistoryInfo, Part, Reader, StoreConfig, Time, Writer,
        object_store::memory::InMemory, testing::FaultyStore,
    },
    history::{Recovery, Scope},
};
use quorate_core::{
    Body, ClientSequence, Configuration, Cursor, Entry, GenesisId, GroupId, Incarnation, Index,
    Member, PeerId, SessionCommand, StateOp, Term, Wall,
};
use quorate_state::{
    Collections, Machine as _, Replica,
    collections::{Command, MapOp, Op, Raw, encode_key, encode_value},
};

use super::application::Seen;

pub(super) const GENESIS: GenesisId = GenesisId([7; 16]);

/// The entries from index 1 on, and the changes that they make to the map `docs`.
pub(super) struct StoredLog {
    pub(super) entries: Vec<Entry>,
    pub(super) changes: Vec<Seen>,
}

pub(super) fn configuration() -> Configuration {
    let (peer, incarnation) = (PeerId([1; 32]), Incarnation(1));
    Configuration::of_voters(vec![Member { peer, incarnation }])
}

/// Encodes a write. With `expect`, the write is a compare-and-set.
pub(super) fn write(name: &str, key: u64, expect: Option<u64>, value: Option<u64>) -> Bytes {
    let key = encode_key(&key);
    let [expect, value] = [expect, value].map(|it| it.map(|it| encode_value(&it).unwrap()));
    let (key, expect, value) = (Raw(&key), expect.as_deref(), value.as_deref());
    let op = match (expect.map(Raw), value.map(Raw)) {
        (None, Some(value)) => MapOp::Insert { key, value },
        (None, None) => MapOp::Remove { key },
        (expect, value) => MapOp::CompareExchange { key, expect, value },
    };
    Command::One(Op::Map { name, op }).encode()
}

impl StoredLog {
    /// Mixes writes that change `docs` with every kind of entry that does not.
    pub(super) fn generate(seed: u64, len: u64) -> Self {
        let (mut changes, mut state) = (Vec::new(), BTreeMap::new());
        let at = Wall::default();
        let mut named = Body::Noop;
        let mut bodies = vec![
            Body::Configuration(Box::new(configuration())),
            Body::Register { at },
        ];
        for index in 3..=len {
            let dice = blake3::hash(&[seed.to_le_bytes(), index.to_le_bytes()].concat());
            let (kind, key) = (dice.as_bytes()[0] % 10, u64::from(dice.as_bytes()[1] % 16));
            let (current, new) = (state.get(&key).copied(), Some(index));
            let docs = |expect, value| Body::Command(write("docs", key, expect, value));
            let (body, change) = match kind {
                0 => (Body::Noop, None),
                1 => (Body::Command(write("other", key, None, new)), None),
                2 => (Body::Command(Bytes::from_static(b"\x09unknown")), None),
                3 => (docs(Some(u64::MAX), new), None),
                4 => (named.clone(), None),
                5 => (docs(None, None), current.map(|_| None)),
                6 => (docs(current, new), Some(new)),
                7 => {
                    let client = ClientSequence {
                        client: Index(2),
                        sequence: index,
                        open: index,
                    };
                    let bytes = write("docs", key, None, new);
                    named = Body::Named(Box::new(SessionCommand { client, at, bytes }));
                    (named.clone(), Some(new))
                }
                _ => (docs(None, new), Some(new)),
            };
            if let Some(value) = change {
                state.remove(&key);
                state.extend(value.map(|value| (key, value)));
                changes.push((index, key, value));
            }
            bodies.push(body);
        }
        let entry = |(index, body)| Entry {
            term: Self::cursor(index).term,
            body,
        };
        let entries = (1..).zip(bodies).map(entry).collect();
        Self { entries, changes }
    }

    pub(super) fn cursor(index: u64) -> Cursor {
        Cursor::new(Term(1 + index / 70), Index(index))
    }

    pub(super) fn changes_in(&self, range: RangeInclusive<u64>) -> Vec<Seen> {
        let within = self.changes.iter().filter(|it| range.contains(&it.0));
        within.copied().collect()
    }

    /// Returns the items at `index`, followed by all later changes.
    pub(super) fn items_and_changes(&self, index: u64) -> Vec<Seen> {
        let earlier = self.changes_in(0..=index).into_iter();
        let state: BTreeMap<u64, Option<u64>> = earlier.map(|it| (it.1, it.2)).collect();
        let items = state.into_iter().filter(|(_, value)| value.is_some());
        let items = items.map(|(key, value)| (index, key, value));
        items.chain(self.changes_in(index + 1..=u64::MAX)).collect()
    }

    /// Stores the entries in `range`, in segments of 20.
    pub(super) async fn append(&self, writer: &Writer, range: RangeInclusive<u64>) {
        let entries = &self.entries[*range.start() as usize - 1..*range.end() as usize];
        for (first, segment) in range.step_by(20).zip(entries.chunks(20)) {
            let appending = writer.append(Index(first), segment.to_vec(), &[]);
            appending.await.unwrap();
        }
    }

    pub(super) async fn snapshot(&self, writer: &Writer, index: u64) {
        let mut replica = Replica::new(Arc::new(Collections));
        replica.begin_from(GENESIS, None, Index(0));
        replica.execute(StateOp::Apply {
            first: Self::cursor(1),
            entries: self.entries[..index as usize].to_vec().into(),
            outcomes: false,
        });
        let tree = replica.tree();
        let about = About {
            identifier: None,
            fingerprint: "test".to_owned(),
            cursor: Self::cursor(index),
            commands: None,
            items: tree.len(),
            state_bytes: tree.bytes(),
            digest: tree.digest().0,
            created: Time::default(),
        };
        let parts: Vec<_> = tree.sections().map(|it| Part::of(it.encode())).collect();
        let adding = writer.add_snapshot(about, 1, parts.into_iter());
        adding.await.unwrap();
    }

    /// Stores the whole log, with a snapshot at each of `snapshots`.
    pub(super) async fn store(&self, config: &StoreConfig, snapshots: &[u64]) -> Writer {
        let writer = open_writer(config, GENESIS, GroupId([2; 16])).await;
        self.append(&writer, 1..=self.entries.len() as u64).await;
        for index in snapshots {
            self.snapshot(&writer, *index).await;
        }
        writer
    }
}

pub(super) async fn open_writer(config: &StoreConfig, id: GenesisId, group: GroupId) -> Writer {
    let mut info = HistoryInfo::new(id, group);
    (info.machine, info.starts_empty) = (Collections.name().to_owned(), true);
    let opening = Writer::open(config, info, "test", Duration::from_secs(3_600));
    let writer = Box::pin(opening).await.unwrap();
    Box::pin(writer.poll(Index(1))).await.unwrap();
    let record = ConfigRecord::new(Index(1), configuration(), 1);
    writer.add_configuration(record).await.unwrap();
    writer
}

/// Returns an empty store whose client does not retry, so that every fault reaches the recovery.
pub(super) fn faulty_store(seed: u64) -> (Arc<FaultyStore>, StoreConfig) {
    let store = FaultyStore::new(Arc::new(InMemory::new()), seed);
    let config = StoreConfig::custom(store.clone(), "faulty");
    (store, config.plaintext().retries(0))
}

/// Returns a recovery of the map `docs`.
pub(super) fn docs(reader: &Reader) -> Recovery {
    Recovery::from_backup(reader.clone()).scope(Scope::map("docs"))
}
