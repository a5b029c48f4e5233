//! Whatever the store does, the list is right and what was acknowledged is there.

use std::{collections::BTreeSet, ops::ControlFlow, sync::Arc};

use quorate_vault::{
    ChangeError, CheckpointId, Checkpointer, CreateError, ListedCheckpoint, Vault, VaultError,
};

use crate::{
    faulty::{Chance, Faults, Faulty},
    place::{Place, about, go_on, ids, load_all, make, parts},
};

const SEEDS: u64 = 200;
const STEPS: u64 = 40;
const WORDS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

#[tokio::test]
async fn a_list_that_cannot_be_written_stays_as_it_was() {
    let place = Place::memory();
    let faulty = Faulty::over(&place.store, 1);
    let opened = Checkpointer::open(Vault::over(Arc::new(faulty.clone()), "faulty")).await;
    let mut writer = opened.expect("it opens").0;
    let first = make(&mut writer, 1, &["a"]).await;
    faulty.set(Faults {
        no_writes_to: Some("catalog/"),
        ..Faults::default()
    });
    let failed = writer
        .create(about(2), parts(&["b"]).into_iter(), go_on)
        .await;
    assert!(
        matches!(
            &failed,
            Err(CreateError::Vault(VaultError::Unwritten { .. }))
        ),
        "{failed:?}"
    );
    let failed = writer.pin(first.id, Some("mine".to_owned())).await;
    assert!(matches!(
        failed,
        Err(ChangeError::Vault(VaultError::Unwritten { .. }))
    ));
    assert_eq!(writer.list(), std::slice::from_ref(&first));
    assert_eq!(
        place.vault().list().await.expect("it lists").checkpoints,
        [first]
    );
    // Written, but not told: that is found out.
    faulty.set(Faults {
        no_replies_from: Some("catalog/"),
        ..Faults::default()
    });
    let unsure = writer
        .create(about(2), parts(&["b"]).into_iter(), go_on)
        .await;
    assert!(
        matches!(&unsure, Err(CreateError::Vault(VaultError::Unsure { .. }))),
        "{unsure:?}"
    );
    assert_eq!(ids(writer.list()), [1, 2]);
    faulty.set(Faults::default());
    make(&mut writer, 3, &["c"]).await;
    assert_eq!(ids(writer.list()), [1, 2, 3]);
    assert_eq!(load_all(&place.vault()).await.len(), 3);
}

#[tokio::test]
async fn a_second_writer_is_noticed_before_it_does_harm() {
    let place = Place::memory();
    let (mut one, mut other) = (place.open().await, place.open().await);
    make(&mut one, 1, &["a"]).await;
    let late = other
        .create(about(1), parts(&["b"]).into_iter(), go_on)
        .await;
    assert!(
        matches!(&late, Err(CreateError::Vault(VaultError::Contended { .. }))),
        "{late:?}"
    );
    assert_eq!(other.list(), one.list());
}

/// A checkpoint as it should be.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry {
    id: u64,
    words: Vec<String>,
    pinned: Option<String>,
}

struct Run {
    place: Place,
    faulty: Faulty,
    writer: Option<Checkpointer>,
    /// Whether the writer may not know what is on the list.
    doubt: bool,
    expected: Vec<Entry>,
    highest: u64,
    /// How many the last collection was told to leave.
    excepted: usize,
    chance: Chance,
}

/// What an operation should have made of the list, and whether it said so.
struct Outcome {
    after: Vec<Entry>,
    error: Option<String>,
    unsure: bool,
}

impl Run {
    fn new(seed: u64, place: Place) -> Self {
        Self {
            faulty: Faulty::over(&place.store, seed),
            place,
            writer: None,
            doubt: false,
            expected: Vec::new(),
            highest: 0,
            excepted: 0,
            chance: Chance::new(seed + 1000),
        }
    }

    fn faults(&mut self) -> Faults {
        let mut faults = Faults {
            detached: self.chance.below(2) == 0,
            ..Faults::default()
        };
        match self.chance.below(4) {
            0 => {}
            1 => (faults.refused, faults.lost) = (5, 5),
            2 => (faults.refused, faults.lost) = (20, 20),
            _ => faults.crash = Some(self.chance.below(16)),
        }
        faults
    }

    async fn step(&mut self) {
        let faults = self.faults();
        let crashes = faults.crash.is_some();
        self.faulty.set(faults);
        let Some(mut writer) = self.writer.take() else {
            let vault = Vault::over(Arc::new(self.faulty.clone()), "faulty");
            if let Ok((writer, _)) = Checkpointer::open(vault).await {
                self.writer = Some(writer);
            }
            self.doubt = false;
            return self.check(&self.expected.clone()).await;
        };
        let outcome = match self.chance.below(10) {
            0..5 => self.create(&mut writer).await,
            5..7 => self.collect(&mut writer).await,
            7..9 => self.pin(&mut writer).await,
            _ => self.roll_back(&mut writer).await,
        };
        self.faulty.set(Faults::default());
        self.doubt &= outcome.error.is_some();
        self.doubt |= outcome.unsure;
        self.writer = Some(writer);
        self.settle(outcome).await;
        if crashes || self.chance.below(10) == 0 {
            self.writer = None;
        }
    }

    /// Finds out what became of an operation: all of it, or, if it failed, perhaps nothing.
    async fn settle(&mut self, outcome: Outcome) {
        let listed = self
            .place
            .vault()
            .list()
            .await
            .expect("it lists")
            .checkpoints;
        let is = |expected: &[Entry]| {
            let same = |(one, entry): (&ListedCheckpoint, &Entry)| {
                one.id.0 == entry.id && one.pinned == entry.pinned
            };
            listed.len() == expected.len() && listed.iter().zip(expected).all(same)
        };
        let unchanged = outcome.error.is_some() && is(&self.expected);
        let after = if unchanged {
            self.expected.clone()
        } else {
            outcome.after
        };
        assert!(is(&after), "{:?}: {listed:?}, not {after:?}", outcome.error);
        let newest = after.last().map_or(0, |entry| entry.id);
        self.highest = self.highest.max(newest);
        self.check(&after).await;
        self.expected = after;
    }

    /// Compares the store, and the list in memory, with what should be.
    async fn check(&self, expected: &[Entry]) {
        let vault = self.place.vault();
        let listed = vault.list().await.expect("it lists").checkpoints;
        if let Some(writer) = self.writer.as_ref().filter(|_| !self.doubt) {
            assert_eq!(writer.list(), listed);
        }
        let mut loaded = load_all(&vault).await;
        loaded.reverse();
        assert_eq!(loaded.len(), expected.len());
        for ((id, words), entry) in loaded.into_iter().zip(expected) {
            let words = words.expect("nothing that is listed is damaged");
            assert_eq!((id.0, &words[..]), (entry.id, &entry.words[..]));
        }
    }

    async fn create(&mut self, writer: &mut Checkpointer) -> Outcome {
        let words: Vec<&str> = WORDS
            .into_iter()
            .filter(|_| self.chance.below(2) == 0)
            .collect();
        let stop = self.chance.below(20);
        let made = writer.create(about(1), parts(&words).into_iter(), |progress| {
            if progress.parts_done == stop {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        let made = made.await;
        let listed = self.place.vault().list().await.expect("it lists");
        let newest = listed.checkpoints.last().map_or(0, |it| it.id.0);
        let mut after = self.expected.clone();
        if let Ok(made) = &made {
            assert_eq!(made.id.0, newest);
        }
        if made.is_ok() || newest > self.highest {
            assert!(newest > self.highest, "number {newest} came back");
            after.push(Entry {
                id: newest,
                words: words.into_iter().map(str::to_owned).collect(),
                pinned: None,
            });
        }
        let unsure = matches!(made, Err(CreateError::Vault(VaultError::Unsure { .. })));
        Outcome {
            after,
            error: made.err().map(|error| error.to_string()),
            unsure,
        }
    }

    async fn collect(&mut self, writer: &mut Checkpointer) -> Outcome {
        let except: Vec<CheckpointId> = self
            .expected
            .iter()
            .map(|entry| CheckpointId(entry.id))
            .filter(|_| self.chance.below(5) == 0)
            .collect();
        self.excepted = except.len();
        let mut newest = 0;
        let mut after = self.expected.clone();
        after.reverse();
        after.retain(|entry| {
            let held = entry.pinned.is_some() || except.contains(&CheckpointId(entry.id));
            newest += u64::from(!held);
            held || newest <= 2
        });
        after.reverse();
        let collected = writer.gc(&except).await;
        if let Ok(collected) = &collected {
            // Where a part was not given out, an older checkpoint may stay for it.
            let stays = |entry: &Entry| !collected.removed.contains(&CheckpointId(entry.id));
            assert!(after.iter().all(stays), "{collected:?}, not {after:?}");
            after = self
                .expected
                .iter()
                .filter(|it| stays(it))
                .cloned()
                .collect();
        }
        outcome(after, collected)
    }

    async fn pin(&mut self, writer: &mut Checkpointer) -> Outcome {
        let mut after = self.expected.clone();
        let at = self.chance.below(after.len() as u64 + 1) as usize;
        let reason = (self.chance.below(3) == 0).then(|| format!("reason {at}"));
        let Some(entry) = after.get_mut(at) else {
            let pinned = writer.pin(CheckpointId(self.highest + 1), reason).await;
            assert!(pinned.is_err());
            return outcome(after, pinned);
        };
        entry.pinned.clone_from(&reason);
        let id = CheckpointId(entry.id);
        outcome(after, writer.pin(id, reason).await)
    }

    async fn roll_back(&mut self, writer: &mut Checkpointer) -> Outcome {
        let mut after = self.expected.clone();
        if after.is_empty() {
            return outcome(after, Ok(()));
        }
        let at = self.chance.below(after.len() as u64) as usize;
        let id = CheckpointId(after[at].id);
        if after[at + 1..].iter().all(|entry| entry.pinned.is_none()) {
            after.truncate(at + 1);
        }
        outcome(after, writer.roll_back(id).await)
    }

    /// After a clean opening and a collection the store has what is needed, and nothing else.
    async fn finish(mut self) {
        self.writer = None;
        let mut writer = self.place.open().await;
        let outcome = self.collect(&mut writer).await;
        assert_eq!(outcome.error, None);
        let free = outcome.after.iter().filter(|entry| entry.pinned.is_none());
        assert!(free.count() <= 2 + self.excepted);
        let words = outcome.after.iter().flat_map(|entry| &entry.words);
        let needed: BTreeSet<String> = words
            .map(|word| format!("chunk/{}", blake3::hash(word.as_bytes())))
            .collect();
        let chunks: BTreeSet<String> = self.place.names("chunk").await.into_iter().collect();
        assert_eq!(chunks, needed);
        assert_eq!(
            self.place.names("manifest").await.len(),
            outcome.after.len()
        );
        make(&mut writer, 1, &[]).await;
        assert_eq!(self.place.names("catalog").await.len(), 2);
    }
}

fn outcome<T>(after: Vec<Entry>, result: Result<T, ChangeError>) -> Outcome {
    let unsure = matches!(result, Err(ChangeError::Vault(VaultError::Unsure { .. })));
    Outcome {
        after,
        error: result.err().map(|error| error.to_string()),
        unsure,
    }
}

#[allow(
    clippy::print_stdout,
    reason = "a test that fails tells with which seed"
)]
async fn fail_in_all_ways(seeds: u64, place: fn() -> Place) {
    for seed in 0..seeds {
        // Told if it fails.
        println!("seed {seed}");
        let mut run = Run::new(seed, place());
        for _ in 0..STEPS {
            run.step().await;
        }
        run.finish().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn whatever_fails_the_list_is_right_and_nothing_acknowledged_is_lost() {
    fail_in_all_ways(SEEDS, Place::memory).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn whatever_fails_on_real_files_the_list_is_right_and_nothing_acknowledged_is_lost() {
    fail_in_all_ways(SEEDS / 40, Place::local).await;
}
