//! Damage is found, named and survived.

use std::sync::Arc;

use quorate_vault::{
    CheckpointId, Checkpointer, Depth, Unusable, Vault, VaultError, limits, rebuild_catalog,
};

use crate::faulty::{Faults, Faulty};
use crate::place::{Place, ids, latest, load_all, make};

/// What can become of a file.
fn damaged(good: &[u8]) -> Vec<(String, Vec<u8>)> {
    let (middle, last) = (good.len() / 2, good.len() - 1);
    let mut all = Vec::new();
    for at in [0, middle, last] {
        all.push((format!("cut at {at}"), good[..at].to_vec()));
        let mut flipped = good.to_vec();
        flipped[at] ^= 1;
        all.push((format!("flipped at {at}"), flipped));
    }
    all
}

#[tokio::test]
async fn every_damage_is_reported_and_an_older_checkpoint_is_loaded() {
    for place in Place::all() {
        let mut writer = place.open().await;
        make(&mut writer, 1, &["first", "both"]).await;
        let before = place.all_names().await;
        make(&mut writer, 2, &["second", "both"]).await;
        let after = place.all_names().await;
        let new: Vec<&String> = after.iter().filter(|name| !before.contains(name)).collect();
        assert_eq!(new.len(), 3, "a catalog, a manifest and a chunk");
        for name in new {
            let good = place.read(name).await;
            for (what, bad) in damaged(&good) {
                let is_short = bad.len() < good.len();
                place.write(name, bad).await;
                let problems = place.vault().verify(Depth::Deep).await.expect("it looks");
                assert_eq!(problems.len(), 1, "{name} {what}: {problems:?}");
                assert!(
                    problems[0].object.ends_with(name.as_str()),
                    "{what}: {problems:?}"
                );
                assert!(problems[0].to_string().contains(name.as_str()));
                let is_catalog = name.starts_with("catalog");
                let hurts = if is_catalog {
                    vec![]
                } else {
                    vec![CheckpointId(2)]
                };
                assert_eq!(problems[0].hurts, hurts, "{name} {what}");
                let shallow = place
                    .vault()
                    .verify(Depth::Shallow)
                    .await
                    .expect("it looks");
                let unseen = name.starts_with("chunk") && !is_short;
                assert_eq!(shallow.is_empty(), unseen, "{name} {what}");
                let latest = latest(&place.vault()).await;
                assert_eq!(
                    latest.loaded.expect("the first is good").1,
                    ["first", "both"]
                );
                let told = if is_catalog {
                    &latest.damaged_catalogs[0]
                } else {
                    &latest.skipped[0].to_string()
                };
                assert!(told.contains(name.as_str()), "{told}");
            }
            place.write(name, good).await;
        }
        assert!(
            place
                .vault()
                .verify(Depth::Deep)
                .await
                .expect("it looks")
                .is_empty()
        );
    }
}

#[tokio::test]
async fn one_bad_part_is_reported_with_all_whom_it_hurts() {
    let place = Place::memory();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["both"]).await;
    let shared = place.names("chunk").await.remove(0);
    make(&mut writer, 2, &["both", "more"]).await;
    place.delete(&shared).await;
    let problems = place
        .vault()
        .verify(Depth::Shallow)
        .await
        .expect("it looks");
    assert_eq!(problems.len(), 1);
    assert_eq!(problems[0].hurts, [CheckpointId(1), CheckpointId(2)]);
    assert!(matches!(problems[0].why, Unusable::Missing { .. }));
}

#[tokio::test]
async fn a_damaged_part_is_written_anew_and_not_shared() {
    for place in Place::all() {
        let mut writer = place.open().await;
        make(&mut writer, 1, &["always"]).await;
        let chunk = place.names("chunk").await.remove(0);
        place.write(&chunk, "alwayz").await;
        // Whoever reads it, through the writer's vault, tells the writer.
        assert!(latest(writer.vault()).await.loaded.is_none());
        make(&mut writer, 2, &["always", "new"]).await;
        let all = load_all(&place.vault()).await;
        assert!(all.iter().all(|(_, words)| words.is_ok()), "{all:?}");
        // A part that is gone, or too short, needs nobody to tell.
        place.write(&chunk, "alway").await;
        make(&mut writer, 3, &["always"]).await;
        place.delete(&chunk).await;
        make(&mut writer, 4, &["always"]).await;
        assert!(
            place
                .vault()
                .verify(Depth::Deep)
                .await
                .expect("it looks")
                .is_empty()
        );
    }
}

#[tokio::test]
async fn without_its_catalog_nothing_is_touched_until_it_is_rebuilt() {
    for place in Place::all() {
        let mut writer = place.open().await;
        let mut made = Vec::new();
        for (index, word) in [(1, "a"), (2, "b"), (3, "c")] {
            made.push(make(&mut writer, index, &[word]).await);
        }
        drop(writer);
        for catalog in place.names("catalog").await {
            place.delete(&catalog).await;
        }
        let (manifests, chunks) = (place.names("manifest").await, place.names("chunk").await);
        for refused in [
            place.try_open().await.err(),
            place.vault().list().await.err(),
        ] {
            let refused = refused.expect("its catalog is lost");
            assert!(matches!(refused, VaultError::CatalogLost { .. }));
            let text = refused.to_string();
            let name = place.vault();
            let name = format!("{name:?}");
            let named = text
                .split(" is missing or damaged")
                .next()
                .and_then(|it| it.rsplit(' ').next());
            assert!(named.is_some_and(|named| name.contains(named)), "{text}");
            assert!(text.contains("rebuild-catalog"));
        }
        assert_eq!(place.names("manifest").await, manifests);
        assert_eq!(place.names("chunk").await, chunks);
        // One has lost a part, and cannot come back.
        place.delete(&format!("chunk/{}", blake3::hash(b"b"))).await;
        let rebuilt = rebuild_catalog(&place.vault())
            .await
            .expect("it is rebuilt");
        assert_eq!(ids(&rebuilt.checkpoints), [1, 3]);
        assert_eq!(rebuilt.left_out.len(), 1);
        assert_eq!(rebuilt.checkpoints[1].about, made[2].about);
        assert!(
            rebuilt
                .checkpoints
                .iter()
                .all(|checkpoint| checkpoint.pinned.is_some())
        );
        let again = rebuild_catalog(&place.vault())
            .await
            .expect("there is nothing to do");
        assert!(again.was_good && again.checkpoints == rebuilt.checkpoints);
        let mut writer = place.open().await;
        assert_eq!(writer.list(), rebuilt.checkpoints);
        assert_eq!(make(&mut writer, 4, &["d"]).await.id, CheckpointId(4));
    }
}

#[tokio::test]
async fn a_damaged_catalog_costs_no_checkpoint_and_no_pin() {
    for place in Place::all() {
        let mut writer = place.open().await;
        for (index, word) in [(1, "a"), (2, "b"), (3, "c"), (4, "d")] {
            make(&mut writer, index, &[word]).await;
        }
        let reason = Some("mine".to_owned());
        writer
            .pin(CheckpointId(1), reason.clone())
            .await
            .expect("it pins");
        writer.gc(&[]).await.expect("it collects");
        assert_eq!(ids(writer.list()), [1, 3, 4]);
        make(&mut writer, 5, &["e"]).await;
        drop(writer);
        let newest = place.names("catalog").await.pop().expect("there are two");
        place.write(&newest, "nonsense").await;
        assert_eq!(
            ids(&place.vault().list().await.expect("it lists").checkpoints),
            [1, 3, 4]
        );
        let (mut writer, opened) = place.try_open().await.expect("it opens");
        assert_eq!(opened.damaged_catalogs.len(), 1);
        assert!(opened.damaged_catalogs[0].contains(newest.as_str()));
        assert_eq!(opened.leftovers, 0);
        assert_eq!(ids(writer.list()), [1, 3, 4, 5]);
        assert_eq!(writer.list()[0].pinned, reason);
        for (index, word) in [(6, "f"), (7, "g"), (8, "h")] {
            make(&mut writer, index, &[word]).await;
        }
        let collected = writer.gc(&[]).await.expect("it collects");
        assert_eq!(collected.removed, [CheckpointId(6)]);
        let all = load_all(&place.vault()).await;
        assert!(
            all.len() == 6 && all.iter().all(|(_, words)| words.is_ok()),
            "{all:?}"
        );
        // It is settled: nothing is restored a second time.
        writer.pin(CheckpointId(3), None).await.expect("it unpins");
        drop(writer);
        let (writer, opened) = place.try_open().await.expect("it opens");
        assert!(opened.damaged_catalogs.is_empty());
        assert_eq!(writer.list()[1].pinned, None);
    }
}

#[tokio::test]
async fn a_damaged_catalog_goes_once_a_good_one_says_all_that_counts() {
    for place in Place::all() {
        let mut writer = place.open().await;
        for (index, word) in [(1, "a"), (2, "b")] {
            make(&mut writer, index, &[word]).await;
        }
        drop(writer);
        let [older, newest] = &place.names("catalog").await[..] else {
            panic!("there are two");
        };
        // As long as no other can be written, what is left of it stays.
        let good = place.read(newest).await;
        place.write(newest, "nonsense").await;
        let faulty = Faulty::over(&place.store, 1);
        faulty.set(Faults {
            no_writes_to: Some("catalog/"),
            ..Faults::default()
        });
        let refused = Checkpointer::open(Vault::over(Arc::new(faulty), "full")).await;
        assert!(refused.is_err());
        assert_eq!(place.read(newest).await, b"nonsense");
        // Whichever of the two it is, one opening leaves two good ones.
        for (damaged, restored) in [(newest, true), (older, false)] {
            place.write(newest, good.clone()).await;
            place.write(damaged, "nonsense").await;
            let found = place
                .vault()
                .verify(Depth::Shallow)
                .await
                .expect("it looks");
            assert!(found[0].object.ends_with(damaged.as_str()), "{found:?}");
            let (writer, opened) = place.try_open().await.expect("it opens");
            assert_eq!(opened.damaged_catalogs.len(), usize::from(restored));
            assert_eq!(ids(writer.list()), [1, 2]);
            let found = place.vault().verify(Depth::Deep).await.expect("it looks");
            assert!(found.is_empty(), "{found:?}");
            let left = place.names("catalog").await;
            assert!(left.len() == 2 && !left.contains(damaged), "{left:?}");
            for catalog in &left {
                place.delete(catalog).await;
            }
        }
    }
}

#[tokio::test]
async fn rebuilding_a_whole_list_replaces_only_the_older_one_that_is_damaged() {
    let place = Place::memory();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["a"]).await;
    drop(writer);
    let older = place.names("catalog").await.remove(0);
    place.write(&older, "nonsense").await;
    let rebuild = async || rebuild_catalog(&place.vault()).await.expect("it is good");
    let rebuilt = rebuild().await;
    assert!(rebuilt.was_good && rebuilt.checkpoints[0].pinned.is_none());
    assert!(
        rebuilt.replaced[0].to_string().contains(&older),
        "{rebuilt:?}"
    );
    let (before, again) = (place.all_names().await, rebuild().await);
    assert!(again.replaced.is_empty() && place.all_names().await == before);
}

#[tokio::test]
async fn what_was_collected_before_a_list_was_damaged_is_no_loss() {
    for place in Place::all() {
        let mut writer = place.open().await;
        for (index, word) in [(1, "a"), (2, "b"), (3, "c")] {
            make(&mut writer, index, &[word]).await;
        }
        let collected = writer.gc(&[]).await.expect("it collects");
        assert_eq!(collected.removed, [CheckpointId(1)]);
        drop(writer);
        let newest = place.names("catalog").await.pop().expect("there are two");
        place.write(&newest, "nonsense").await;
        let look = async || place.vault().verify(Depth::Deep).await.expect("it looks");
        let problems = look().await;
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].object.ends_with(&newest) && problems[0].hurts.is_empty());
        // A part that is gone besides is missed.
        place.delete(&format!("chunk/{}", blake3::hash(b"c"))).await;
        let problems = look().await;
        assert_eq!(problems[1].hurts, [CheckpointId(3)], "{problems:?}");
    }
}

#[tokio::test]
async fn a_catalog_that_is_not_given_out_is_waited_for_until_somebody_gives_it_up() {
    let place = Place::memory();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["a"]).await;
    make(&mut writer, 2, &["b"]).await;
    drop(writer);
    let newest = place.names("catalog").await.pop().expect("there are two");
    let faulty = Faulty::over(&place.store, 1);
    faulty.set(Faults {
        no_reads_of: Some(newest.clone()),
        ..Faults::default()
    });
    let vault = Vault::over(Arc::new(faulty), "bad");
    let before = place.all_names().await;
    let refused = Checkpointer::open(vault.clone())
        .await
        .expect_err("it may come back");
    assert!(refused.to_string().contains(newest.as_str()));
    assert_eq!(place.all_names().await, before);
    let rebuilt = rebuild_catalog(&vault).await.expect("it is given up");
    assert_eq!(ids(&rebuilt.checkpoints), [1, 2]);
    let (writer, _) = Checkpointer::open(vault)
        .await
        .expect("there is a newer one");
    assert_eq!(ids(writer.list()), [1, 2]);
}

#[tokio::test]
async fn hostile_manifests_cost_only_themselves() {
    let place = Place::memory();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["a"]).await;
    drop(writer);
    let name = place.names("manifest").await.remove(0);
    let good = String::from_utf8(place.read(&name).await).expect("a text");
    let hostile = [
        String::new(),
        "[".repeat(100_000),
        good.replace("\"id\":1", "\"id\":18446744073709551615"),
        good.replace("\"length\":1", "\"length\":18446744073709551615"),
        good.replace("\"length\":1", "\"length\":-1"),
        good.replace("\"key\":\"", "\"key\":\"0"),
        good.replace("2023", "+99999999999"),
    ];
    for text in &hostile {
        assert_ne!(*text, good);
        let hash = blake3::hash(text.as_bytes());
        place.write(&format!("manifest/{hash}"), text.clone()).await;
    }
    for catalog in place.names("catalog").await {
        place.delete(&catalog).await;
    }
    let rebuilt = rebuild_catalog(&place.vault())
        .await
        .expect("it is rebuilt");
    assert_eq!(ids(&rebuilt.checkpoints), [1]);
    assert_eq!(
        rebuilt.left_out.len(),
        hostile.len(),
        "{:?}",
        rebuilt.left_out
    );
}

#[tokio::test]
async fn what_is_not_ours_stays() {
    for place in Place::all() {
        let hash = blake3::hash(b"somebody's").to_string();
        let foreign = [
            "notes.txt".to_owned(),
            "photos/one".to_owned(),
            "chunk/notes.txt".to_owned(),
            format!("chunk/{}", hash.to_uppercase()),
            format!("chunk/{hash}.old"),
            format!("chunk/old/{hash}"),
            format!("manifest/{}", &hash[1..]),
            format!("manifest/old/{hash}"),
            "catalog/7".to_owned(),
            "catalog/99999999999999999999".to_owned(),
        ];
        for name in &foreign {
            place.write(name, "keep me").await;
        }
        let mut writer = place.open().await;
        for index in 1..=4 {
            make(&mut writer, index, &["a"]).await;
        }
        writer.gc(&[]).await.expect("it collects");
        drop(writer);
        place
            .write(&format!("chunk/{hash}"), "ours by its name")
            .await;
        let (_, opened) = place.try_open().await.expect("it opens");
        assert_eq!(opened.leftovers, 1);
        for name in &foreign {
            assert_eq!(place.read(name).await, b"keep me", "{name}");
        }
    }
}

/// Turns a bit of a part around.
async fn rot(place: &Place, name: &str) {
    let mut bytes = place.read(name).await;
    bytes[0] ^= 1;
    place.write(name, bytes).await;
}

#[tokio::test]
async fn a_part_that_rots_while_the_writer_runs_is_written_anew_in_time() {
    let place = Place::memory();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["a", "b", "c"]).await;
    for chunk in place.names("chunk").await {
        rot(&place, &chunk).await;
    }
    for index in 2..2 + limits::READ_EACH {
        make(&mut writer, index, &["a", "b", "c"]).await;
    }
    let problems = writer.vault().verify(Depth::Deep).await.expect("it looks");
    assert!(problems.is_empty(), "{problems:?}");
}

#[tokio::test]
async fn nothing_is_shared_with_a_checkpoint_of_which_no_state_came() {
    let place = Place::memory();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["old"]).await;
    let before = place.names("chunk").await;
    let words = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9"];
    make(&mut writer, 2, &words).await;
    for chunk in place.names("chunk").await {
        if !before.contains(&chunk) {
            rot(&place, &chunk).await;
        }
    }
    // The reader stops at the first bad part, and has not seen the others.
    let older = latest(writer.vault())
        .await
        .loaded
        .expect("the older one is good");
    assert_eq!(older.1, ["old"]);
    let made = make(&mut writer, 3, &words).await;
    assert_eq!(
        load_all(writer.vault()).await[0],
        (made.id, Ok(words.map(str::to_owned).into()))
    );
}
