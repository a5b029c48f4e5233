//! `history`, on the backup of a group that the library runs.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::Stdio,
    time::Duration,
};

use quorate::{
    Group, Map,
    backup::{Backup, BackupOptions, store::StoreConfig},
    testing::Cluster,
};
use quorate_tests::{Ran, World};

type Kv = Map<Vec<u8>, Vec<u8>>;

/// Runs `before` without a backup and `during` with one, and returns what `during` returns.
fn back_up<T>(
    directory: &Path,
    before: impl AsyncFnOnce(&Kv),
    during: impl AsyncFnOnce(&Kv) -> T,
) -> T {
    back_up_group(
        directory,
        async |group| before(&group.map("kv")).await,
        async |group| during(&group.map("kv")).await,
    )
}

fn back_up_group<T>(
    directory: &Path,
    before: impl AsyncFnOnce(&Group),
    during: impl AsyncFnOnce(&Group) -> T,
) -> T {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(Box::pin(async {
        let profile = quorate::GroupProfile {
            reserve_entries: 64,
            ..quorate::GroupProfile::lan()
        };
        let cluster = Cluster::builder(1).memory().profile(profile).start();
        let cluster = cluster.await.unwrap();
        let group = &cluster.peer(0).group;
        before(group).await;
        let options = BackupOptions::new(StoreConfig::directory(directory));
        let backup = Box::pin(Backup::start(group, options)).await.unwrap();
        backup.flush().await.unwrap();
        let result = during(group).await;
        backup.flush().await.unwrap();
        backup.close(Duration::from_secs(60)).await;
        result
    }))
}

async fn put(kv: &Kv, key: &[u8], value: &[u8]) -> u64 {
    let done = kv.insert(key.to_vec(), value.to_vec()).await.unwrap();
    done.cursor.index.0
}

fn history(world: &World, options: &[&str]) -> Ran {
    let url = world.path("store");
    world.run(&[&["history", url.to_str().unwrap()], options].concat())
}

#[test]
fn changes_are_printed_in_order_within_the_prefix_and_the_range() {
    let world = World::new();
    let writes = async |kv: &Kv| {
        let first = put(kv, b"users/a", b"1").await;
        put(kv, b"\xff", b"").await;
        let failing = kv.compare_exchange(b"users/a".to_vec(), None, Some(b"2".to_vec()));
        failing.await.unwrap();
        kv.remove(b"users/a".to_vec()).await.unwrap();
        first
    };
    let first = back_up(&world.path("store"), async |_| {}, writes);
    let [second, last] = [first + 1, first + 3];
    let lines = [
        format!("{{\"index\":{first},\"key\":\"users/a\",\"value\":\"MQ==\"}}\n"),
        format!("{{\"index\":{second},\"key_base64\":\"/w==\",\"value\":\"\"}}\n"),
        format!("{{\"index\":{last},\"key\":\"users/a\",\"value\":null}}\n"),
    ];
    let printed = |options: &[&str]| history(&world, options).code(0).out;
    assert_eq!(printed(&[]), lines.concat());
    assert_eq!(printed(&["--from", "0"]), lines.concat());
    assert_eq!(
        printed(&["--prefix", "users/"]),
        lines[0].clone() + &lines[2]
    );
    let [second, next] = [second, last + 1].map(|index| index.to_string());
    assert_eq!(printed(&["--from", &second, "--to", &second]), lines[1]);
    assert_eq!(printed(&["--from", &next]), "");
    history(&world, &["--to", "999"]).fails(1, "index 999 is outside", "within a range");
    history(&world, &["--from", "999"]).fails(1, "index 999 is outside", "within a range");
    history(&world, &["--from", "3", "--to", "2"]).fails(2, "is after --to", "swap");

    for segment in fs::read_dir(world.path("store/segment")).unwrap() {
        fs::write(segment.unwrap().path(), "damaged").unwrap();
    }
    history(&world, &[]).fails(6, "segment/", "backup verify");
}

#[test]
#[ignore = "slow"]
fn a_late_backup_starts_with_its_keys_and_a_closed_pipe_ends_the_output_quietly() {
    let world = World::new();
    let before = async |kv: &Kv| {
        for round in 0..1_000_u32 {
            put(kv, b"old", &round.to_le_bytes()).await;
        }
    };
    let during = async |kv: &Kv| {
        for _ in 0..8 {
            put(kv, b"large", &vec![0; 200_000]).await;
        }
    };
    back_up(&world.path("store"), before, during);
    let all = history(&world, &["--prefix", "old"]).code(0);
    assert!(all.err.contains("keys that existed"), "{}", all.err);
    assert!(
        all.out.ends_with("\"old\",\"value\":\"5wMAAA==\"}\n"),
        "{}",
        all.out
    );
    history(&world, &["--from", "1"]).fails(1, "no source has entries 1 to", "omit --from");

    let mut command = world.command(&["history", world.path("store").to_str().unwrap()]);
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    lines.next().unwrap().unwrap();
    drop(lines);
    let ended = child.wait_with_output().unwrap();
    let errors = String::from_utf8(ended.stderr).unwrap();
    assert!(ended.status.success() && errors == all.err, "{errors}");
}

#[test]
fn all_prints_every_collection_and_an_expiry_says_so() {
    let world = World::new();
    let writes = async |group: &Group| {
        let (kv, jobs): (Kv, _) = (group.map("kv"), group.queue::<u8>("jobs"));
        let short = Duration::from_millis(1);
        let writes = (
            group.counter("visits").add(1),
            group.list::<String>("names").push_back("ann".into()),
            group.priority_queue::<u8, u8, u8>("ranks").insert(1, 2, 3),
            jobs.push_after(7, Duration::from_secs(3600)),
            kv.insert_with_ttl(b"a".to_vec(), b"1".to_vec(), short),
        );
        let done = group.atomically(writes).await.unwrap();
        kv.wait_until(|kv| Ok(kv.is_empty())).await.unwrap();
        group
            .lock("internal")
            .lock()
            .await
            .unwrap()
            .unlock()
            .await
            .unwrap();
        (done.cursor.index.0, done.outcome.3)
    };
    let (index, job) = back_up_group(&world.path("store"), async |_| {}, writes);
    let all = history(&world, &["--all"]).code(0).out;
    let lines = Vec::from_iter(all.lines());
    let expected = [
        r#""visits","kind":"counter","event":"put","count":1"#,
        r#""names","kind":"list","event":"inserted","position":0,"value":"A2Fubg==""#,
        r#""ranks","kind":"priority queue","event":"put","key_base64":"AQ==","priority":"Ag==""#,
        &format!(r#""jobs","kind":"queue","event":"pushed","job":{job},"value":"Bw==""#),
        &format!(r#""jobs","kind":"queue","event":"delayed","job":{job}"#),
        r#""kv","kind":"map","event":"put","#,
    ];
    assert_eq!(lines.len(), expected.len() + 1, "{all}");
    for (line, expected) in lines.iter().zip(expected) {
        let start = format!("{{\"index\":{index},\"collection\":{expected}");
        assert!(line.starts_with(&start), "{line}");
    }
    assert!(lines[6].contains(r#""event":"expired""#), "{all}");
    let keys = history(&world, &[]).code(0).out;
    let expiry = "\"key\":\"a\",\"value\":null,\"expired\":true}\n";
    assert!(
        keys.lines().count() == 2 && keys.ends_with(expiry),
        "{keys}"
    );
}

#[test]
fn decoding_adds_what_needs_no_type() {
    let world = World::new();
    let writes = async |group: &Group| {
        let task = quorate::Cbor(serde_json::json!({"done": true}));
        let tasks = group.map::<String, quorate::Cbor<serde_json::Value>>("tasks");
        tasks.insert("one".to_owned(), task).await.unwrap();
        // These bytes are also the CBOR of the string "b".
        let names = group.map::<u64, String>("names");
        names.insert(1, "ab".to_owned()).await.unwrap();
    };
    back_up_group(&world.path("store"), async |_| {}, writes);
    let all = history(&world, &["--all", "--decode"]).code(0).out;
    let lines = Vec::from_iter(all.lines());
    assert!(
        lines[0].ends_with(r#""key":"one","value_json":{"done":true}}"#),
        "{all}"
    );
    assert!(lines[1].ends_with(r#""value":"AmFi"}"#), "{all}");
}
