//! What is lost, damaged or put there by others, on a store that fails besides.

use std::sync::Arc;

use quorate_vault::{
    CheckpointId, Checkpointer, Depth, ListedCheckpoint, Unusable, Vault, Wanted, rebuild_catalog,
};

use crate::{
    faulty::{Chance, Faults, Faulty},
    place::{Place, WANTED, ids, latest, load_all, make, read_words},
};

const SEEDS: u64 = 200;

/// How often something is tried on a store that does not do a third of what it is asked for.
const TRIES: usize = 200;

/// What the name of a catalog begins with.
const CATALOG: &str = "catalog/";

/// Somebody's file among the parts.
const FOREIGN: &str = "chunk/notes.txt";

/// A checkpoint, and what it is made of.
struct Made {
    id: CheckpointId,
    words: Vec<String>,
    /// The objects that it needs.
    needs: Vec<String>,
}

/// A vault with some checkpoints, whose store fails now and then.
struct Ground {
    place: Place,
    faulty: Faulty,
    chance: Chance,
    made: Vec<Made>,
}

impl Ground {
    async fn new(seed: u64, place: Place) -> Self {
        let mut chance = Chance::new(seed);
        let mut writer = place.open().await;
        let mut made: Vec<Made> = Vec::new();
        for index in 1..=2 + chance.below(3) {
            // One part is its own, and others may be shared.
            let mut words = vec![format!("own {index}")];
            words.extend((0..4).map(|word| format!("shared {word}")));
            words.retain(|word| word.starts_with("own") || chance.below(2) == 0);
            let parts: Vec<&str> = words.iter().map(String::as_str).collect();
            let before = place.names("manifest").await;
            let id = make(&mut writer, index, &parts).await.id;
            let hashes = parts.iter().map(|word| blake3::hash(word.as_bytes()));
            let mut needs: Vec<String> = hashes.map(|hash| format!("chunk/{hash}")).collect();
            needs.extend(place.names("manifest").await);
            needs.retain(|name| !before.contains(name));
            made.push(Made { id, words, needs });
        }
        place.write(FOREIGN, "keep me").await;
        Self {
            faulty: Faulty::over(&place.store, seed),
            place,
            chance,
            made,
        }
    }

    /// The vault, whose store does not do, or does not confirm, much of what it is asked for.
    fn troubled(&mut self) -> Vault {
        self.faulty.set(Faults {
            refused: self.chance.below(20),
            lost: self.chance.below(20),
            detached: self.chance.below(2) == 0,
            ..Faults::default()
        });
        Vault::over(Arc::new(self.faulty.clone()), "troubled")
    }

    /// Damages a part, a manifest or a catalog; returns its name and whom it hurts.
    async fn damage(&mut self) -> (String, Vec<CheckpointId>) {
        let mut all = self.place.all_names().await;
        all.retain(|name| name != FOREIGN);
        let name = all.swap_remove(self.chance.below(all.len() as u64) as usize);
        let mut bytes = self.place.read(&name).await;
        let at = self.chance.below(bytes.len() as u64) as usize;
        match self.chance.below(3) {
            0 => bytes.truncate(at),
            1 => bytes[at] ^= 1 << self.chance.below(8),
            _ => bytes.clear(),
        }
        // A catalog that is gone is one that was never written.
        if bytes.is_empty() && !name.starts_with(CATALOG) {
            self.place.delete(&name).await;
        } else {
            self.place.write(&name, bytes).await;
        }
        let hurt = self.made.iter().filter(|it| it.needs.contains(&name));
        let hurt = hurt.map(|it| it.id).collect();
        (name, hurt)
    }

    /// Opens the vault for writing, in trouble and then in peace; all that was made is there.
    async fn reopen(&mut self) {
        let mut tries = 0;
        while Checkpointer::open(self.troubled()).await.is_err() {
            tries += 1;
            assert!(tries < TRIES, "it never opens");
        }
        let writer = self.place.open().await;
        let made: Vec<u64> = self.made.iter().map(|it| it.id.0).collect();
        assert_eq!(ids(writer.list()), made);
        for (id, words) in load_all(&self.place.vault()).await {
            let made = self.made.iter().find(|it| it.id == id);
            assert_eq!(words.as_ref().ok(), made.map(|it| &it.words));
        }
    }
}

async fn lose_the_list(seed: u64, place: Place) {
    let mut ground = Ground::new(seed, place).await;
    for catalog in ground.place.names("catalog").await {
        ground.place.delete(&catalog).await;
    }
    let before = ground.place.all_names().await;
    let mut tries = 0;
    while ground.place.names("catalog").await.is_empty() {
        let refused = Checkpointer::open(ground.troubled()).await;
        assert!(refused.is_err(), "it starts without its list");
        assert_eq!(ground.place.all_names().await, before);
        // It may fail, and must not leave out what it could not read.
        if let Ok(rebuilt) = rebuild_catalog(&ground.troubled()).await {
            assert!(rebuilt.left_out.is_empty(), "{:?}", rebuilt.left_out);
        }
        tries += 1;
        assert!(tries < TRIES, "it is never rebuilt");
    }
    ground.reopen().await;
    assert_eq!(ground.place.read(FOREIGN).await, b"keep me");
}

/// Damages one object; tells whether it was a catalog.
async fn damage_something(seed: u64, place: Place) -> bool {
    let mut ground = Ground::new(seed, place).await;
    let (name, hurt) = ground.damage().await;
    let mut tries = 0;
    loop {
        tries += 1;
        assert!(tries < TRIES, "{name} is never found");
        let Ok(problems) = ground.troubled().verify(Depth::Deep).await else {
            continue;
        };
        // What could not be read is not called damaged.
        let known = |why: &Unusable| !matches!(why, Unusable::Unread { .. });
        let known = problems.into_iter().filter(|problem| known(&problem.why));
        let known: Vec<_> = known.collect();
        assert!(
            known.iter().all(|it| it.object.ends_with(&name)),
            "{known:?}, not {name}"
        );
        if let Some(found) = known.first() {
            // A manifest that is not given out does not tell whether it needs it.
            assert!(found.hurts.iter().all(|id| hurt.contains(id)), "{name}");
            break;
        }
    }
    let quiet = ground.place.vault().verify(Depth::Deep).await;
    let quiet = quiet.expect("it looks");
    assert_eq!((quiet.len(), &quiet[0].hurts), (1, &hurt), "{name}");
    let other_kind = Wanted {
        fingerprint: "another",
        ..WANTED
    };
    for _ in 0..10 {
        let read = |_: &ListedCheckpoint, parts| read_words(parts);
        let loaded = ground.troubled().latest(other_kind, read).await;
        assert!(loaded.is_err(), "a state of another kind is stepped over");
        if let Ok(found) = ground.troubled().latest(WANTED, read).await
            && let Some((from, words)) = found.loaded
        {
            let made = ground.made.iter().find(|it| it.id == from.id);
            assert_eq!(made.map(|it| &it.words), Some(&words));
        }
    }
    let is_catalog = name.starts_with(CATALOG);
    if is_catalog {
        // Who only reads may miss the newest checkpoint until somebody has restored the list.
        ground.reopen().await;
        let mended = ground.place.vault().verify(Depth::Deep).await;
        assert!(mended.expect("it looks").is_empty(), "{name} is left");
    }
    let whole = ground.made.iter().rev().find(|it| !hurt.contains(&it.id));
    let loaded = latest(&ground.place.vault()).await.loaded;
    let words = loaded.map(|(_, words)| words);
    assert_eq!(words.as_ref(), whole.map(|it| &it.words));
    assert_eq!(ground.place.read(FOREIGN).await, b"keep me");
    is_catalog
}

#[tokio::test]
async fn a_lost_list_is_made_anew_whatever_fails() {
    for seed in 0..SEEDS {
        lose_the_list(seed, Place::memory()).await;
    }
    for seed in 0..SEEDS / 40 {
        lose_the_list(seed, Place::local()).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn damage_is_found_and_stepped_over_whatever_fails() {
    let mut catalogs = 0;
    for seed in 0..SEEDS {
        catalogs += u64::from(damage_something(seed, Place::memory()).await);
    }
    assert!(
        catalogs > SEEDS / 20,
        "only {catalogs} catalogs were damaged"
    );
    for seed in 0..SEEDS / 40 {
        damage_something(seed, Place::local()).await;
    }
}
