//! What only a directory has: a lock, permissions, and files of killed writes.

use std::fs;

use quorate_vault::{Checkpointer, Vault, VaultError, rebuild_catalog_local};

use crate::place::{Place, ids, latest, make};

#[tokio::test]
async fn a_directory_has_one_writer_at_a_time() {
    let place = Place::local();
    let writer = place.open().await;
    let refused = place.try_open().await.expect_err("it is in use");
    let text = refused.to_string();
    assert!(matches!(refused, VaultError::Locked { .. }));
    assert!(text.contains(&place.path().display().to_string()), "{text}");
    assert!(text.contains(&std::process::id().to_string()), "{text}");
    assert!(rebuild_catalog_local(&place.path()).await.is_err());
    assert!(place.vault().list().await.is_ok(), "readers need no lock");
    drop(writer);
    place.open().await;
    assert!(
        rebuild_catalog_local(&place.path())
            .await
            .expect("it is free")
            .was_good
    );
}

#[tokio::test]
async fn a_new_directory_is_its_owners_alone() {
    let place = Place::local();
    let below = place.path().join("a/b");
    assert!(Vault::local(&below).is_err(), "a reader makes nothing");
    assert!(!below.exists());
    Checkpointer::open_local(&below).await.expect("it is made");
    #[cfg(unix)]
    for path in [place.path().join("a"), below] {
        let mode = fs::metadata(&path).expect("it is there").permissions();
        assert_eq!(
            std::os::unix::fs::PermissionsExt::mode(&mode) & 0o777,
            0o700
        );
    }
}

#[tokio::test]
async fn what_killed_writes_have_left_is_swept() {
    let place = Place::local();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["a"]).await;
    drop(writer);
    let hash = blake3::hash(b"b");
    let left = [
        format!("chunk/{hash}#1"),
        format!("chunk/{hash}#27"),
        format!("manifest/{hash}#1"),
        "catalog/00000000000000000009#1".to_owned(),
        format!("chunk/{hash}"),
    ];
    let foreign = [
        "notes#1",
        "chunk/notes#1",
        &format!("chunk/{hash}#x"),
        "catalog/9#1",
    ];
    for name in left.iter().map(String::as_str).chain(foreign) {
        fs::write(place.file(name), "half").expect("it writes");
    }
    let (_, opened) = place.try_open().await.expect("it opens");
    assert_eq!((opened.leftovers, opened.failed_deletes), (5, 0));
    for name in &left {
        assert!(!place.file(name).exists(), "{name}");
    }
    for name in foreign {
        assert!(place.file(name).exists(), "{name}");
    }
    let mut bytes = 0;
    for name in place.all_names().await {
        // The store lists it, but it is not ours.
        if !name.ends_with("#x") {
            bytes += place.read(&name).await.len() as u64;
        }
    }
    assert_eq!(opened.bytes_in_use, bytes);
}

#[tokio::test]
#[cfg(unix)]
async fn file_names_that_are_no_object_paths_are_skipped() {
    let place = Place::local();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["a"]).await;
    drop(writer);
    let strays = ["catalog", "manifest", "chunk"].map(|below| place.file(below).join("Icon\r"));
    for stray in &strays {
        fs::write(stray, "").expect("it writes");
    }
    let mut writer = place.open().await;
    make(&mut writer, 2, &["b"]).await;
    make(&mut writer, 3, &["c"]).await;
    assert_eq!(writer.gc(&[]).await.expect("it collects").removed.len(), 1);
    let (_, words) = latest(&place.vault()).await.loaded.expect("it loads");
    assert_eq!(words, ["c"]);
    assert!(strays.iter().all(|stray| stray.exists()));
}

#[tokio::test]
async fn a_duplicate_shares_all_parts_and_replaces_the_older_checkpoint() {
    let place = Place::local();
    let mut writer = place.open().await;
    assert_eq!(writer.duplicate_latest().await.expect("it is empty"), None);
    make(&mut writer, 1, &["a"]).await;
    let original = make(&mut writer, 2, &["b", "c"]).await;
    writer.release_spare_space().await;
    assert_eq!(place.names("catalog").await.len(), 1);
    let duplicate = writer.duplicate_latest().await.expect("it is intact");
    assert_eq!(duplicate.expect("there is one").about, original.about);
    writer.gc(&[]).await.expect("it collects");
    assert_eq!(ids(writer.list()), [2, 3]);
    assert_eq!(place.names("chunk").await.len(), 2);
    let (_, words) = latest(&place.vault()).await.loaded.expect("it loads");
    assert_eq!(words, ["b", "c"]);
}

#[tokio::test]
async fn a_damaged_checkpoint_is_not_duplicated() {
    let place = Place::local();
    let mut writer = place.open().await;
    make(&mut writer, 1, &["a"]).await;
    let chunk = place.names("chunk").await.remove(0);
    place.write(&chunk, "b").await;
    assert!(writer.duplicate_latest().await.is_err());
    assert_eq!(ids(writer.list()), [1]);
}
