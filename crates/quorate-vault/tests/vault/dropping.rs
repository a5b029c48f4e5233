//! Operations may be dropped at any point, while the store goes on with what it had begun.

use std::{collections::BTreeSet, future::poll_fn, pin::pin, sync::Arc, task::Poll};

use quorate_vault::{CheckpointId, Checkpointer, Vault};

use crate::{
    faulty::{Faults, Faulty},
    place::{Place, about, go_on, load_all, make, parts},
};

/// Lets a future go so far, and drops it; tells whether it had ended.
async fn drop_after(polls: usize, future: impl Future) -> bool {
    let mut future = pin!(future);
    for _ in 0..polls {
        let ended = poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_ready())).await;
        if ended {
            return true;
        }
        tokio::task::yield_now().await;
    }
    false
}

async fn open(place: &Place, seed: u64) -> Checkpointer {
    let faulty = Faulty::over(&place.store, seed);
    faulty.set(Faults {
        detached: true,
        ..Faults::default()
    });
    let opened = Checkpointer::open(Vault::over(Arc::new(faulty), "slow")).await;
    opened.expect("it opens").0
}

async fn check(place: &Place, writer: &mut Checkpointer) {
    let listed = place.vault().list().await.expect("it lists").checkpoints;
    assert_eq!(writer.list(), listed);
    for (id, words) in load_all(&place.vault()).await {
        words.unwrap_or_else(|damage| panic!("checkpoint {id}: {damage}"));
    }
    writer.gc(&[]).await.expect("it collects");
    assert_eq!(place.names("manifest").await.len(), 2);
    for (id, words) in load_all(&place.vault()).await {
        words.unwrap_or_else(|damage| panic!("checkpoint {id}: {damage}"));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn making_a_checkpoint_may_be_dropped_at_any_point() {
    for seed in 0..10 {
        for polls in 0.. {
            let place = Place::memory();
            let mut writer = open(&place, seed).await;
            make(&mut writer, 1, &["a", "b"]).await;
            let words = parts(&["b", "c", "d", "e"]);
            let create = writer.create(about(2), words.into_iter(), go_on);
            let ended = drop_after(polls, create).await;
            make(&mut writer, 3, &["c", "e"]).await;
            check(&place, &mut writer).await;
            if ended {
                assert!(polls > 10, "it was never dropped");
                break;
            }
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_new_writer_may_come_while_the_store_still_writes_for_the_old_one() {
    for seed in 0..10 {
        for polls in 0.. {
            let place = Place::memory();
            let mut writer = open(&place, seed).await;
            make(&mut writer, 1, &["a", "b"]).await;
            let words = parts(&["b", "c", "d", "e"]);
            let create = writer.create(about(2), words.into_iter(), go_on);
            let ended = drop_after(polls, create).await;
            drop(writer);
            let mut writer = place.open().await;
            for _ in 0..20 {
                tokio::task::yield_now().await;
            }
            let listed = place.vault().list().await.expect("it lists").checkpoints;
            assert_eq!(writer.list(), listed);
            make(&mut writer, 3, &["c", "e"]).await;
            check(&place, &mut writer).await;
            if ended {
                break;
            }
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn collecting_may_be_dropped_at_any_point() {
    for seed in 0..10 {
        for polls in 0.. {
            let place = Place::memory();
            let mut writer = open(&place, seed).await;
            for (index, words) in [(1, ["a", "b"]), (2, ["c", "d"]), (3, ["d", "e"])] {
                make(&mut writer, index, &words).await;
            }
            let ended = drop_after(polls, writer.gc(&[])).await;
            // What was about to be deleted is needed again.
            make(&mut writer, 4, &["b", "a"]).await;
            check(&place, &mut writer).await;
            if ended {
                assert!(polls > 10, "it was never dropped");
                break;
            }
        }
    }
}

#[tokio::test]
async fn readers_always_find_a_list_while_it_changes() {
    let place = Place::memory();
    let mut writer = open(&place, 1).await;
    make(&mut writer, 1, &["a"]).await;
    let faulty = Faulty::over(&place.store, 2);
    faulty.set(Faults {
        detached: true,
        ..Faults::default()
    });
    let reader = Vault::over(Arc::new(faulty), "slow");
    let changes = tokio::spawn(async move {
        for change in 0..300 {
            let reason = Some(format!("change {change}"));
            writer.pin(CheckpointId(1), reason).await.expect("it pins");
        }
    });
    let mut seen = BTreeSet::new();
    while !changes.is_finished() {
        let listing = reader.list().await.expect("there is always one");
        assert!(listing.damaged_catalogs.is_empty());
        seen.insert(listing.checkpoints[0].pinned.clone());
    }
    assert!(seen.len() > 20, "it changed meanwhile: {seen:?}");
}
