//! Operator mistakes in a group that has a backup, and how the commands report them.

use std::{fs, path::Path};

use quorate_tests::{Up, eventually};

use super::{Site, Written, files, keys_at, ticket, wait_stored, write};

const ALONE: &[&str] = &["--bootstrap", "alone"];

fn backup_error(up: &Up) -> String {
    eventually("the backup reports a failure", || {
        up.status()["backup"]["error"].as_str().map(str::to_owned)
    })
}

/// Starts the peer in `dir`, writes, and stops it once the backup has the writes.
fn write_and_stop(site: &Site, dir: &str, prefix: &str, count: u64) -> Written {
    let mut up = site.up(dir, ALONE);
    let written = write(&up, prefix, count);
    wait_stored(&up, &written);
    up.stop("TERM");
    written
}

#[test]
#[ignore = "slow"]
fn a_group_that_is_put_back_from_a_copy_does_not_mix_the_backup() {
    let site = Site::new();
    let mut stored = write_and_stop(&site, "a", "base", 1);
    let mut copy = std::process::Command::new("cp");
    copy.args(["-a", &site.path("a"), &site.path("copy")]);
    assert!(copy.status().unwrap().success());
    stored.extend(write_and_stop(&site, "a", "lost", 5));
    // The second start finds a log that is longer than the stored one, with the same terms.
    for _ in 0..2 {
        let mut up = site.up("copy", &[]);
        write(&up, "new", 8);
        assert!(backup_error(&up).contains("put back from a copy"));
        up.wait_line(|line| line.contains("NOT backed up"));
        up.stop("TERM");
    }
    assert_eq!(site.restored_keys("new", &[]), keys_at(&stored, u64::MAX));
}

#[test]
#[ignore = "slow"]
fn a_restart_without_the_backup_warns_until_that_is_confirmed() {
    let site = Site::new();
    write_and_stop(&site, "a", "key", 1);
    for _ in 0..2 {
        let mut up = site.start("a");
        up.wait_line(|line| line.contains("backup: OFF") && line.contains(&site.url));
        let status = site.world.run(&["status"]).code(0).out;
        assert!(status.contains("--no-backup"), "{status}");
        up.stop("TERM");
    }
    for flags in [&["--no-backup"][..], &[]] {
        let mut up = site
            .world
            .up(&[&["--data-dir", &site.path("a")], flags].concat());
        assert!(up.status()["backup_warning"].is_null());
        up.stop("TERM");
    }
}

#[test]
#[ignore = "slow"]
fn a_deleted_store_starts_again_once_the_cache_is_deleted() {
    let site = Site::new();
    let mut up = site.up("a", ALONE);
    let mut written = write(&up, "old", 2);
    wait_stored(&up, &written);
    fs::rename(&site.url, site.path("gone")).unwrap();
    written.extend(write(&up, "new", 2));
    assert!(backup_error(&up).contains("which is gone"));
    up.stop("TERM");
    fs::remove_dir_all(site.path("a/backup-cache")).unwrap();
    written.extend(write_and_stop(&site, "a", "later", 1));
    assert_eq!(site.restored_keys("new", &[]), keys_at(&written, u64::MAX));
}

#[test]
#[ignore = "slow"]
fn a_peer_joins_a_restored_group_that_has_not_yet_taken_over_the_store() {
    let site = Site::new();
    let mut written = write_and_stop(&site, "a", "old", 1);
    let secret = site.world.secret("other.key", &"ab".repeat(32));
    site.restore("first", &["--key-file", &secret]).code(0);
    let mut first = site.start("first");
    let joiner = site.up("second", &["--peer", &ticket(&first)]);
    joiner.wait_ready();
    first.stop("TERM");
    let _first = site.up("first", &[]);
    written.extend(write(&joiner, "new", 1));
    wait_stored(&joiner, &written);
}

#[test]
#[ignore = "slow"]
fn a_copy_that_lacks_its_last_segment_names_an_intact_point() {
    let site = Site::new();
    let written = write_and_stop(&site, "a", "early", 3);
    let segments = Path::new(&site.url).join("segment");
    let copied = files(&segments);
    write_and_stop(&site, "a", "late", 1);
    for path in files(&segments)
        .keys()
        .filter(|it| !copied.contains_key(*it))
    {
        fs::remove_file(path).unwrap();
    }
    let index = written.values().max().unwrap().to_string();
    let refused = site.restore("new", &["--json"]);
    refused.fails(6, "is missing", &format!("--to-index {index}`"));
    let keys = site.restored_keys("new", &["--to-index", &index]);
    assert_eq!(keys, keys_at(&written, u64::MAX));
}

#[test]
fn a_time_after_the_last_write_restores_the_latest_state_with_a_warning() {
    let site = Site::new();
    let written = write_and_stop(&site, "a", "key", 2);
    let now = chrono::Utc::now().to_rfc3339();
    let ran = site.restore("new", &["--to-time", &now]).code(0);
    assert!(
        ran.err.contains("warning: the backup ends at"),
        "{}",
        ran.err
    );
    assert_eq!(site.keys(&site.start("new")), keys_at(&written, u64::MAX));
}

#[test]
fn restore_and_recover_accept_a_minimum_epoch() {
    const EPOCH: u64 = 1 << 50;
    let site = Site::new();
    write_and_stop(&site, "a", "key", 1);
    let flags = ["--json", "--epoch-above", &EPOCH.to_string()];
    let restored = site.restore("new", &flags).code(0).json();
    assert_eq!(restored["restored"]["epoch"], EPOCH + 1);
    let recover = ["recover", &site.path("a"), "--accept-data-loss"];
    let recovered = site.world.run(&[&recover[..], &flags].concat()).code(0);
    assert!(recovered.out.contains(&(EPOCH + 1).to_string()));
    let refused = site.restore("other", &["--epoch-above", &u64::MAX.to_string()]);
    refused.code(2);
}

#[test]
fn a_removed_peer_is_not_a_member_in_the_backup() {
    let site = Site::new();
    let first = site.up("a", ALONE);
    first.wait_ready();
    let dir = site.path("b");
    let mut second = site.world.up(&["--data-dir", &dir, "--reader"]);
    second.wait_ready();
    let removed = second.status()["peer"].as_str().unwrap().to_owned();
    second.kill();
    let http = first.http.to_string();
    site.world
        .run(&["member", "remove", &removed, "--http", &http])
        .code(0);
    wait_stored(&first, &write(&first, "key", 1));
    drop(first);
    let listed = site.backup("list", &["--json"]).code(0).json();
    let last = listed["configurations"].as_array().unwrap().last().unwrap();
    assert!(!last.to_string().contains(&removed), "{last}");
    site.restore("new", &[]).code(0);
    assert!(
        !fs::read_to_string(site.path("new/restored"))
            .unwrap()
            .contains(&removed)
    );
}
