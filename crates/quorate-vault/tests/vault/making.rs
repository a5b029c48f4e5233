//! Making and loading checkpoints.

use std::{
    ops::ControlFlow,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
};

use bytes::Bytes;
use quorate_core::Index;
use quorate_vault::{
    ChangeError, CheckpointId, CreateError, IdentifierError, LatestError, ListedCheckpoint, Part,
    Unusable, Wanted, limits,
};

use crate::place::{
    KIND, Place, WANTED, about, go_on, ids, latest, load_all, make, parts, read_words,
};

#[tokio::test]
async fn what_was_made_is_loaded_after_the_writer_is_gone() {
    for place in Place::all() {
        let mut writer = place.open().await;
        let made = make(&mut writer, 7, &["one", "two", "one", ""]).await;
        assert_eq!((made.bytes, made.parts, made.id), (9, 4, CheckpointId(1)));
        drop(writer);
        let latest = latest(&place.vault()).await;
        let (checkpoint, words) = latest.loaded.expect("it is there");
        assert_eq!(checkpoint, made);
        assert_eq!(words, ["one", "two", "one", ""]);
        assert!(latest.skipped.is_empty());
        assert_eq!(place.open().await.list(), [made]);
    }
}

#[tokio::test]
async fn unchanged_parts_are_neither_encoded_nor_written_again() {
    for place in Place::all() {
        let mut writer = place.open().await;
        let encoded = AtomicU64::new(0);
        let part = |key: u8| {
            let encoded = &encoded;
            Part::new([key; 32], move || {
                encoded.fetch_add(1, Relaxed);
                Bytes::from(vec![key; 100])
            })
        };
        let first = writer.create(about(1), (0..10).map(part), go_on).await;
        first.expect("it is made");
        assert_eq!(encoded.swap(0, Relaxed), 10);
        drop(writer);
        let mut writer = place.open().await;
        let mut last = None;
        let second = writer.create(about(2), (2..12).map(part), |progress| {
            last = Some(progress);
            ControlFlow::Continue(())
        });
        second.await.expect("it is made");
        assert_eq!(encoded.swap(0, Relaxed), 2);
        let last = last.expect("it was called");
        assert_eq!((last.parts_done, last.parts_known), (10, Some(10)));
        assert_eq!((last.reused, last.bytes_written), (8, 200));
        assert_eq!(place.names("chunk").await.len(), 12);
        // Another kind of state may mean something else by the same keys.
        let mut other = about(3);
        other.fingerprint = "others 1".to_owned();
        let third = writer.create(other, (2..12).map(part), go_on).await;
        third.expect("it is made");
        assert_eq!(encoded.load(Relaxed), 10);
    }
}

#[tokio::test]
async fn an_abandoned_checkpoint_leaves_nothing() {
    for place in Place::all() {
        let mut writer = place.open().await;
        make(&mut writer, 1, &["a", "b"]).await;
        let (manifests, chunks) = (place.names("manifest").await, place.names("chunk").await);
        for stop in 0..5 {
            let words = parts(&["b", "c", "d", "a"]);
            let abandoned = writer.create(about(2), words.into_iter(), |progress| {
                if progress.parts_done == stop {
                    return ControlFlow::Break(());
                }
                ControlFlow::Continue(())
            });
            assert!(matches!(abandoned.await, Err(CreateError::Abandoned)));
            assert_eq!(place.names("manifest").await, manifests);
            assert_eq!(place.names("chunk").await, chunks);
            assert_eq!(ids(writer.list()), [1]);
        }
        assert_eq!(
            latest(&place.vault()).await.loaded.expect("it is there").1,
            ["a", "b"]
        );
    }
}

#[tokio::test]
async fn an_abandoned_checkpoint_takes_nothing_from_others() {
    for place in Place::all() {
        let mut writer = place.open().await;
        make(&mut writer, 1, &["a"]).await;
        let chunk = place.names("chunk").await.remove(0);
        place.write(&chunk, "b").await;
        assert!(latest(writer.vault()).await.loaded.is_none());
        // The damaged part is written anew before the end comes.
        let abandoned = writer.create(about(2), parts(&["a", "c"]).into_iter(), |progress| {
            if progress.parts_done == 2 {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        assert!(matches!(abandoned.await, Err(CreateError::Abandoned)));
        assert_eq!(place.names("chunk").await, [chunk]);
        assert_eq!(
            latest(&place.vault()).await.loaded.expect("it is healed").1,
            ["a"]
        );
    }
}

#[tokio::test]
async fn a_state_of_another_kind_is_refused_and_not_stepped_over() {
    for place in Place::all() {
        let mut writer = place.open().await;
        make(&mut writer, 1, &["a"]).await;
        let mut other = about(2);
        other.fingerprint = "numbers 1".to_owned();
        writer
            .create(other, parts(&["b"]).into_iter(), go_on)
            .await
            .expect("it is made");
        let load = |_: &ListedCheckpoint, parts| read_words(parts);
        let refused = place
            .vault()
            .latest(WANTED, load)
            .await
            .expect_err("it is refused");
        let text = refused.to_string();
        assert!(
            text.contains("\"numbers 1\"") && text.contains(&format!("{KIND:?}")),
            "{text}"
        );
        assert!(matches!(refused, LatestError::OtherFingerprint { id, .. } if id.0 == 2));
        let wanted = Wanted {
            accept_older: true,
            ..WANTED
        };
        let older = place
            .vault()
            .latest(wanted, load)
            .await
            .expect("it is accepted");
        assert_eq!(older.loaded.expect("the first is ours").1, ["a"]);
        assert!(matches!(
            older.skipped[0].why,
            Unusable::OtherFingerprint { .. }
        ));
        let theirs = Wanted {
            fingerprint: "numbers 1",
            ..WANTED
        };
        let theirs = place
            .vault()
            .latest(theirs, load)
            .await
            .expect("it is theirs");
        assert_eq!(theirs.loaded.expect("the second is theirs").1, ["b"]);
        assert_eq!(ids(writer.list()), [1, 2]);
    }
}

#[tokio::test]
async fn a_checkpoint_before_the_log_is_of_no_use() {
    let place = Place::memory();
    let mut writer = place.open().await;
    make(&mut writer, 4, &["a"]).await;
    for (not_before, found) in [(4, true), (5, false)] {
        let wanted = Wanted {
            not_before: Index(not_before),
            ..WANTED
        };
        let load = |_: &ListedCheckpoint, parts| read_words(parts);
        let latest = place
            .vault()
            .latest(wanted, load)
            .await
            .expect("nothing is refused");
        assert_eq!(latest.loaded.is_some(), found);
        assert_eq!(latest.skipped.len(), usize::from(!found));
    }
}

#[tokio::test]
async fn what_is_too_large_is_refused_and_nothing_is_left() {
    let place = Place::memory();
    let mut writer = place.open().await;
    let large = Part::of(Bytes::from(vec![0; limits::PART_BYTES + 1]));
    let parts = parts(&["a"]).into_iter().chain([large]);
    let refused = writer.create(about(1), parts, go_on).await;
    assert!(matches!(
        refused,
        Err(CreateError::PartTooLarge { part: 1, .. })
    ));
    let mut long = about(1);
    long.fingerprint = "x".repeat(limits::TEXT_BYTES + 1);
    let refused = writer.create(long, std::iter::empty(), go_on).await;
    assert!(matches!(refused, Err(CreateError::About(_))));
    assert!(place.names("chunk").await.is_empty());
}

#[tokio::test]
async fn a_name_that_people_could_not_read_is_refused() {
    let place = Place::memory();
    let mut writer = place.open().await;
    let made = make(&mut writer, 1, &["a"]).await;
    for (identifier, why) in [
        (String::new(), IdentifierError::Empty),
        (" ".to_owned(), IdentifierError::Empty),
        ("a\nb".to_owned(), IdentifierError::Control),
        ("x".repeat(limits::TEXT_BYTES + 1), IdentifierError::TooLong),
    ] {
        let refused = writer.name(made.id, &identifier).await;
        assert!(matches!(refused, Err(ChangeError::Identifier(is)) if is == why));
        let mut named = about(2);
        named.identifier = Some(identifier);
        let refused = writer.create(named, std::iter::empty(), go_on).await;
        assert!(matches!(refused, Err(CreateError::Identifier(is)) if is == why));
    }
    assert_eq!(writer.list(), [made]);
}

#[tokio::test]
async fn a_checkpoint_can_be_named_later_and_once() {
    for place in Place::all() {
        let mut writer = place.open().await;
        let id = make(&mut writer, 1, &["a"]).await.id;
        writer.name(id, "before").await.expect("it has none");
        writer.name(id, "before").await.expect("it is the same");
        let refused = writer.name(id, "after").await.expect_err("it has one");
        assert!(refused.to_string().contains("\"before\""), "{refused}");
        make(&mut writer, 2, &["b"]).await;
        let named = |checkpoints: &[ListedCheckpoint]| {
            let names = checkpoints.iter().map(|it| it.about.identifier.clone());
            assert_eq!(names.collect::<Vec<_>>(), [Some("before".to_owned()), None]);
        };
        // It loads as before, and keeps its name when the list is made anew.
        assert!(load_all(writer.vault()).await.iter().all(|it| it.1.is_ok()));
        drop(writer);
        let newest = place.names("catalog").await.pop().expect("there are two");
        place.write(&newest, "nonsense").await;
        named(place.open().await.list());
        named(&place.vault().list().await.expect("it lists").checkpoints);
    }
}

#[tokio::test]
async fn operations_run_in_tasks_of_their_own() {
    fn movable<T: Send>(value: T) -> T {
        value
    }
    fn shareable<T: Send + Sync>(_: &T) {}
    let place = Place::memory();
    let mut writer = place.open().await;
    shareable(&writer);
    movable(make(&mut writer, 1, &["a"])).await;
    movable(writer.gc(&[])).await.expect("it collects");
    let vault = place.vault();
    let task = tokio::spawn(async move {
        let load = |_: &ListedCheckpoint, parts| read_words(parts);
        vault
            .latest(WANTED, load)
            .await
            .map(|latest| latest.loaded.is_some())
    });
    assert!(task.await.expect("it ends").expect("nothing is refused"));
}

#[tokio::test]
async fn prepared_parts_are_reused_unless_they_were_collected() {
    for (is_collected, expected) in [(false, 1), (true, 4)] {
        for place in Place::all() {
            let (mut writer, encoded) = (place.open().await, AtomicU64::new(0));
            make(&mut writer, 1, &["old"]).await;
            let part = |key: u8| {
                let encoded = &encoded;
                Part::new([key; 32], move || {
                    encoded.fetch_add(1, Relaxed);
                    Bytes::from(vec![b'a' + key])
                })
            };
            for keys in [0..2, 2..3, 9..10] {
                writer.prepare(KIND, keys.map(part)).await.expect("written");
            }
            assert_eq!((encoded.swap(0, Relaxed), writer.list().len()), (4, 1));
            if is_collected {
                writer.gc(&[]).await.expect("collected");
                assert_eq!(place.names("chunk").await.len(), 1);
            }
            let made = writer.create(about(2), (0..4).map(part), go_on).await;
            made.expect("it is made");
            assert_eq!(encoded.load(Relaxed), expected);
            writer.gc(&[]).await.expect("collected");
            assert_eq!(place.names("chunk").await.len(), 5);
            let (_, words) = latest(&place.vault()).await.loaded.expect("it is there");
            assert_eq!(words, ["a", "b", "c", "d"]);
        }
    }
}

#[tokio::test]
async fn a_loadable_fingerprint_counts_as_a_fallback_and_loads() {
    let place = Place::memory();
    let mut writer = place.open().await;
    for index in 1..=2 {
        make(&mut writer, index, &["old"]).await;
    }
    let (mut newer, others) = (about(3), ["newer".to_owned()]);
    newer.fingerprint.clone_from(&others[0]);
    let made = writer
        .create(newer, parts(&["new"]).into_iter(), go_on)
        .await;
    made.expect("it is made");
    writer.set_loadable(vec![KIND.to_owned()]);
    writer.gc(&[]).await.expect("collected");
    assert_eq!(ids(writer.list()), [2, 3]);
    let vault = place.vault();
    let latest = vault.latest_accepting(WANTED, &others, |_, parts| read_words(parts));
    let (_, words) = latest.await.expect("listed").loaded.expect("loaded");
    assert_eq!(words, ["new"]);
}
