//! The audit log of `quorate up` on streams and on a failing volume, and SIGHUP.

use std::{
    fs::{self, File},
    io::{BufRead as _, BufReader, Read},
    os::{fd::OwnedFd, unix::net::UnixStream},
    process::Command,
    time::Duration,
};

use quorate_tests::{Request, Up, World, eventually};

use super::{dir, holds, start, succeed};

fn read_until(reader: impl Read, key: &str) {
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    assert!(lines.any(|it| it.contains(&format!("\"key\":\"{key}\""))));
}

fn metric(peer: &Up, name: &str) -> String {
    let text = Request::get("/metrics").send(peer.http).unwrap().body;
    let text = String::from_utf8(text).unwrap();
    let value = text.lines().find_map(|it| it.strip_prefix(name));
    value.unwrap().trim().to_owned()
}

#[test]
fn a_failure_shows_in_the_log_the_status_and_the_metrics_and_loses_no_line() {
    let world = World::new();
    fs::create_dir(world.path("logs")).unwrap();
    let log = format!("--audit-log={}", dir(&world, "logs/audit"));
    let peer = start(&world, "a", &["--bootstrap=alone", &log]);
    fs::rename(world.path("logs"), world.path("moved")).unwrap();
    succeed(&world, &peer, &["put", "during-the-failure", "v"]);
    peer.wait_line(|line| line.contains("cannot write the audit log"));
    let status = succeed(&world, &peer, &["status"]).out;
    assert!(status.contains("AUDIT"), "{status}");
    assert_eq!(metric(&peer, "quorate_audit_failing"), "1");

    fs::create_dir(world.path("logs")).unwrap();
    peer.wait_line(|line| line.contains("the audit log works again"));
    eventually("the line is written", || {
        holds(&world, "logs", "during-the-failure").then_some(())
    });
    assert!(peer.status()["audit_warning"].is_null());
    assert_eq!(metric(&peer, "quorate_audit_dropped_lines_total"), "0");
}

#[test]
fn a_fifo_may_get_its_reader_late_and_lose_it() {
    let world = World::new();
    let fifo = dir(&world, "fifo");
    assert!(
        Command::new("mkfifo")
            .arg(&fifo)
            .status()
            .unwrap()
            .success()
    );
    let peer = start(&world, "a", &["--bootstrap=alone", "--audit-log", &fifo]);
    for key in ["first", "second"] {
        succeed(&world, &peer, &["put", key, "v"]);
        eventually("the failure shows", || {
            peer.status()["audit_warning"].as_str().map(drop)
        });
        read_until(File::open(&fifo).unwrap(), key);
    }
}

#[test]
fn stdout_may_be_a_pipe_or_a_socket() {
    let options = ["--bootstrap=alone", "--audit-log=/dev/stdout"];
    let world = World::new();
    let peer = start(&world, "a", &options);
    succeed(&world, &peer, &["put", "piped", "v"]);
    peer.wait_line(|line| line.contains("\"key\":\"piped\""));
    drop(peer);

    // This is how systemd connects a service to its journal. The shell moves stdin to stdout.
    let (journal, stream) = UnixStream::pair().unwrap();
    let patience = Some(Duration::from_secs(90));
    journal.set_read_timeout(patience).unwrap();
    let (world, shell) = (World::new(), ["sh", "-c", r#"exec "$@" >&0"#, "sh"]);
    let mut command = world.under(&shell, &["up", options[0], options[1]]);
    command.stdin(OwnedFd::from(stream));
    let _peer = Up::spawn(command);
    eventually("a write", || {
        world.run(&["put", "sent", "v"]).success().ok()
    });
    read_until(journal, "sent");
}

#[test]
fn sighup_after_a_rotation_leaves_the_peer_running() {
    let world = World::new();
    let log = dir(&world, "audit");
    let mut peer = start(&world, "a", &["--bootstrap=alone", "--audit-log", &log]);
    fs::rename(&log, world.path("audit.1")).unwrap();
    peer.signal("HUP");
    succeed(&world, &peer, &["put", "rotated", "v"]);
    eventually("the line", || {
        holds(&world, "audit", "rotated").then_some(())
    });
    assert!(peer.stop("TERM").0.success());
}

quorate_tests::also_against_booking!(sighup_after_a_rotation_leaves_the_peer_running,);
