//! A group whose log and state are functions of the index, and a store to back it up to.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::TryStreamExt;
use quorate_backup::{
    About, BackupKey, ConfigRecord, Depth, HistoryInfo, Mark, Part, Plan, Reader, Role,
    StoreConfig, StoreError, Target, Time, Uploaded, Writer,
    object_store::{ObjectStore, ObjectStoreExt, memory::InMemory, path::Path},
    testing::FaultyStore,
};
use quorate_core::{Body, Configuration, Cursor, Entry, GenesisId, GroupId, Index, Term};

pub(crate) const HISTORY: GenesisId = GenesisId([1; 16]);
pub(crate) const OTHER_HISTORY: GenesisId = GenesisId([2; 16]);
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// The index whose [`time`] the clocks of the tests show.
pub(crate) const NOW: u64 = 100_000;

pub(crate) fn key() -> BackupKey {
    BackupKey::from_bytes([9; 32])
}

pub(crate) fn info(history: GenesisId) -> HistoryInfo {
    let mut info = HistoryInfo::new(history, GroupId([3; 16]));
    info.network = "confidential network".to_owned();
    info.group_name = "shop".to_owned();
    info
}

/// Returns the time at which the entry at `index` was committed: one entry per second.
pub(crate) fn time(index: u64) -> Time {
    Time::from_timestamp(1_800_000_000 + index as i64, 0).unwrap()
}

pub(crate) fn entry(index: u64) -> Entry {
    Entry {
        term: Term(1 + index / 50),
        body: Body::Command(format!("confidential command {index}").into()),
    }
}

/// Returns the parts of the state at `index`. Later parts change less often.
pub(crate) fn state(index: u64) -> Vec<Bytes> {
    let part = |part: u64| format!("confidential part {part}: {}", index >> (3 * part)).into();
    (0..4).map(part).collect()
}

pub(crate) fn about(index: u64) -> About {
    About {
        identifier: None,
        fingerprint: "model".to_owned(),
        cursor: Cursor::new(entry(index).term, Index(index)),
        commands: Some(index),
        items: 4,
        state_bytes: 0,
        digest: [0; 32],
        created: time(index),
    }
}

pub(crate) async fn append(
    writer: &Writer,
    range: RangeInclusive<u64>,
) -> Result<Uploaded, StoreError> {
    let marks: Vec<Mark> = range
        .clone()
        .map(|at| Mark::new(Index(at), time(at)))
        .collect();
    let first = Index(*range.start());
    writer
        .append(first, range.map(entry).collect(), &marks)
        .await
}

pub(crate) async fn snapshot(writer: &Writer, index: u64) -> Result<Uploaded, StoreError> {
    let parts = state(index).into_iter().map(Part::of);
    writer.add_snapshot(about(index), 1, parts).await
}

pub(crate) fn configuration() -> ConfigRecord {
    ConfigRecord::new(Index(1), Configuration::default(), 1)
}

pub(crate) async fn open(config: &StoreConfig, history: GenesisId, holder: &str) -> Writer {
    Writer::open(config, info(history), holder, TIMEOUT)
        .await
        .unwrap()
}

/// Opens a writer that has the lease and a configuration record.
pub(crate) async fn writer(config: &StoreConfig) -> Writer {
    let writer = open(config, HISTORY, "a").await;
    assert_eq!(writer.poll(Index(0)).await.unwrap(), Role::Writer);
    writer.add_configuration(configuration()).await.unwrap();
    writer
}

/// Backs up the entries up to `last` in segments of 10, with snapshots at 5 and at multiples of 40.
pub(crate) async fn fill(config: &StoreConfig, last: u64) -> Writer {
    let writer = writer(config).await;
    snapshot(&writer, 5).await.unwrap();
    for end in (10..=last).step_by(10) {
        append(&writer, (end - 9).max(6)..=end).await.unwrap();
        if end % 40 == 0 {
            snapshot(&writer, end).await.unwrap();
        }
    }
    writer
}

/// Downloads everything that a plan needs, and compares it with the model.
pub(crate) async fn follow(reader: &Reader, plan: &Plan) -> Result<(), StoreError> {
    if let Some(snapshot) = &plan.snapshot {
        let parts: Vec<Bytes> = reader.parts(snapshot).try_collect().await?;
        assert_eq!(parts, state(snapshot.index().0));
    }
    let mut next = plan.first_entry().0;
    let mut segments = reader.segments(plan.history.id, Index(next), plan.target);
    while let Some(segment) = segments.try_next().await? {
        assert_eq!(segment.first, Index(next));
        assert_eq!(
            segment.entries,
            Vec::from_iter((next..=segment.last().0).map(entry))
        );
        next = segment.last().0 + 1;
    }
    assert_eq!(next, plan.target.0 + 1);
    Ok(())
}

pub(crate) async fn restore(reader: &Reader, target: Target) -> Result<u64, StoreError> {
    let plan = reader.plan(None, target).await?;
    follow(reader, &plan).await.map(|()| plan.target.0)
}

pub(crate) fn ranges(reader: &Reader) -> Vec<(u64, u64)> {
    let ranges = reader.catalog().status().ranges;
    ranges.iter().map(|it| (it.first.0, it.last.0)).collect()
}

pub(crate) async fn assert_intact(reader: &Reader) {
    assert_eq!(reader.verify(Depth::Deep).await.unwrap().problems, []);
}

/// Checks, in a new process, that every advertised index and time restores.
pub(crate) async fn assert_all_points_restore(config: &StoreConfig) -> Reader {
    let reader = Reader::open(config).await.unwrap();
    assert_intact(&reader).await;
    for (first, last) in ranges(&reader) {
        for index in first..=last {
            let plan = reader.plan(None, Target::Time(time(index))).await.unwrap();
            assert_eq!(plan.target, Index(index));
            follow(&reader, &plan).await.unwrap();
        }
    }
    reader
}

/// A store in memory.
pub(crate) struct Memory(pub(crate) Arc<InMemory>);

impl Memory {
    pub(crate) fn new() -> Self {
        Self(Arc::new(InMemory::new()))
    }

    pub(crate) fn plain(&self) -> StoreConfig {
        StoreConfig::custom(self.0.clone(), "memory").clock(|| time(NOW))
    }

    pub(crate) fn config(&self) -> StoreConfig {
        self.plain().key(key())
    }

    /// Returns a separate connection to the store, with its own faults.
    pub(crate) fn faulty(&self, seed: u64) -> (Arc<FaultyStore>, StoreConfig) {
        let store = FaultyStore::new(self.0.clone(), seed);
        (
            store.clone(),
            StoreConfig::custom(store, "memory")
                .clock(|| time(NOW))
                .key(key()),
        )
    }

    pub(crate) async fn contents(&self) -> BTreeMap<String, Bytes> {
        let mut contents = BTreeMap::new();
        for object in self.0.list(None).try_collect::<Vec<_>>().await.unwrap() {
            let bytes = self.0.get(&object.location).await.unwrap().bytes().await;
            contents.insert(object.location.to_string(), bytes.unwrap());
        }
        contents
    }

    pub(crate) async fn names(&self, prefix: &str) -> Vec<String> {
        let names = self.contents().await.into_keys();
        names.filter(|name| name.starts_with(prefix)).collect()
    }

    /// Replaces or deletes an object.
    pub(crate) async fn set(&self, name: &str, bytes: Option<Bytes>) {
        match bytes {
            Some(bytes) => drop(self.0.put(&Path::from(name), bytes.into()).await.unwrap()),
            None => self.0.delete(&Path::from(name)).await.unwrap(),
        }
    }
}
