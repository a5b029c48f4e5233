//! Watches over HTTP deliver each change once and in order, across reconnects. After a snapshot
//! they deliver the difference.

use quorate_tests::{PATIENCE, Request, Stream, Up, World, eventually, http::Event};
use serde_json::{Value, json};

fn watch(up: &Up, parameters: &str) -> Stream {
    let stream = Request::get(format!("/v1/watch{parameters}"))
        .open(up.http)
        .unwrap();
    assert_eq!(stream.status, 200);
    assert_eq!(stream.header("content-type"), Some("text/event-stream"));
    stream
}

fn put(up: &Up, key: &str, value: &str) -> String {
    // A retry would repeat the event, so the write gets as long as any other wait of a test.
    let path = format!("/v1/kv/{key}?timeout_ms={}", PATIENCE.as_millis());
    let answer = Request::put(path, value).send(up.http).unwrap();
    assert_eq!(answer.status, 200, "{answer:?}");
    answer.cursor().to_owned()
}

fn delete(up: &Up, key: &str) -> String {
    let answer = Request::delete(format!("/v1/kv/{key}"))
        .send(up.http)
        .unwrap();
    answer.cursor().to_owned()
}

fn event(cursor: &str, kind: &str, data: Value) -> Event {
    Event {
        id: Some(cursor.to_owned()),
        kind: kind.to_owned(),
        data: Some(data),
    }
}

#[test]
fn every_change_is_delivered_once_with_its_cursor() {
    let world = World::new();
    let up = world.alone();
    let mut stream = watch(&up, "");
    assert_eq!(stream.header("x-accel-buffering"), Some("no"));
    // The start has data, because some clients drop an event that has only an id.
    let start = stream.header("quorate-cursor").unwrap().to_owned();
    let position = event(&start, "position", json!({"cursor": start}));
    assert_eq!(stream.event(), Some(position));
    let first = put(&up, "a", "1");
    let second = put(&up, "%ff", "2");
    let third = delete(&up, "a");
    let one = event(&first, "put", json!({"key": "a", "value": "MQ=="}));
    let two = event(
        &second,
        "put",
        json!({"key_base64": "/w==", "value": "Mg=="}),
    );
    let three = event(&third, "delete", json!({"key": "a", "value": null}));
    for wanted in [&one, &two, &three] {
        assert_eq!(stream.change().as_ref(), Some(wanted));
    }
    // Resumes with `from`, and with `Last-Event-ID`.
    let mut resumed = watch(&up, &format!("?from={first}"));
    assert_eq!(resumed.header("quorate-cursor"), Some(first.as_str()));
    assert_eq!(resumed.change().as_ref(), Some(&two));
    let mut resumed = Request::get("/v1/watch")
        .header("Last-Event-ID", &second)
        .open(up.http)
        .unwrap();
    assert_eq!(resumed.change().as_ref(), Some(&three));
    // A prefix filters the changes.
    let mut some = watch(&up, &format!("?prefix=us%65rs%2F&from={third}"));
    put(&up, "other", "1");
    let last = put(&up, "users%2Fbo", "3");
    let wanted = event(&last, "put", json!({"key": "users/bo", "value": "Mw=="}));
    assert_eq!(some.change(), Some(wanted));
}

#[test]
fn a_watch_from_an_expired_cursor_fails_with_410() {
    let world = World::new();
    let up = world.alone();
    let old = put(&up, "first", "1");
    let large = "x".repeat(1_000_000);
    let mut last = old.clone();
    for n in 0..10 {
        last = put(&up, &format!("k{n}"), &large);
    }
    let gone = Request::get(format!("/v1/watch?from={old}"))
        .send(up.http)
        .unwrap();
    assert_eq!(gone.error(410), "gone");
    assert_eq!(gone.cursor(), last);
    let mut stream = watch(&up, &format!("?from={}", gone.cursor()));
    let next = put(&up, "next", "1");
    assert_eq!(stream.change().unwrap().id, Some(next));
}

#[test]
fn a_watch_from_a_future_cursor_times_out() {
    let world = World::new();
    let up = world.alone();
    let now = put(&up, "k", "1");
    let (place, index) = now.rsplit_once('/').unwrap();
    let future = format!("{place}/{}", index.parse::<u64>().unwrap() + 100);
    let late = Request::get(format!("/v1/watch?from={future}&timeout_ms=200")).send(up.http);
    assert_eq!(late.unwrap().error(504), "not_here_yet");
}

#[test]
fn watchers_are_limited_in_number_and_end_with_the_peer() {
    let world = World::new();
    let mut up = world.up(&["--bootstrap=alone", "--http-max-watches=256"]);
    up.wait_ready();
    let mut streams: Vec<Stream> = (0..256).map(|_| watch(&up, "")).collect();
    let refused = Request::get("/v1/watch").send(up.http).unwrap();
    assert_eq!(refused.error(429), "busy");
    let message = refused.json()["message"].to_string();
    assert!(message.contains("limit of 256 open watches"), "{message}");
    drop(streams.split_off(200));
    eventually("there is room again", || {
        Request::get("/v1/watch")
            .open(up.http)
            .filter(|stream| stream.status == 200)
    });
    let (status, took) = up.stop("TERM");
    assert_eq!(status.code(), Some(0));
    assert!(took.as_secs() < 3, "{took:?}");
    for mut stream in streams {
        assert_eq!(end(&mut stream)["error"], "stopping");
    }
}

/// Reads a stream to its end, and returns the reason that it gave.
fn end(stream: &mut Stream) -> Value {
    let last = std::iter::from_fn(|| stream.event()).last().unwrap();
    assert_eq!((last.kind.as_str(), last.id), ("end", None));
    last.data.unwrap()
}

#[test]
fn a_client_that_has_stopped_sending_still_gets_changes() {
    let world = World::new();
    let up = world.alone();
    let mut stream = watch(&up, "");
    stream.stop_sending();
    for value in ["1", "2"] {
        let cursor = put(&up, "k", value);
        assert_eq!(stream.change().unwrap().id, Some(cursor));
    }
}

#[test]
fn only_the_last_change_of_a_batch_has_an_id() {
    let world = World::new();
    let up = world.alone();
    let mut stream = watch(&up, "");
    let lines = b"{\"key\":\"a\",\"value\":\"\"}\n{\"key\":\"b\",\"value\":\"\"}";
    let imported = world.run_with(&["import", "-", "--json"], lines).code(0);
    assert_eq!(imported.json()["imported"], 2);
    assert_eq!(stream.change().unwrap().id, None);
    assert!(stream.change().unwrap().id.is_some());
}

#[test]
#[ignore = "slow"]
fn a_watch_is_told_that_its_peer_has_lost_the_quorum() {
    let world = World::new();
    let directory = |n: usize| world.path(&format!("peer{n}")).display().to_string();
    let start = |n| world.up(&["--expect", "3", "--data-dir", &directory(n)]);
    let mut peers: Vec<Up> = (0..3).map(start).collect();
    peers.iter().for_each(Up::wait_ready);
    let before = put(&peers[0], "early", "0");
    put(&peers[0], "early", "1");
    let mut stream = watch(&peers[0], "");
    let http = peers[0].http.to_string();
    let command = Up::spawn(world.command(&["watch", "--http", &http, "--from", &before]));
    command.wait_line(|line| line == "early = 1");
    peers[1].kill();
    peers[2].kill();
    let why = end(&mut stream);
    assert_eq!(why["error"], "no_quorum");
    command.wait_line(|line| line.contains("ended the watch: this peer is not receiving changes"));
    // The command resumes once the quorum is back.
    peers[1] = start(1);
    peers[0].wait_ready();
    eventually("a write is acknowledged", || {
        let answer = Request::put("/v1/kv/late", "2").send(peers[0].http)?;
        (answer.status == 200).then_some(())
    });
    command.wait_line(|line| line == "late = 2");
}

#[test]
#[ignore = "slow"]
fn a_slow_watcher_is_told_the_limit_and_not_that_the_peer_is_gone() {
    let world = World::new();
    let up = world.alone();
    let before = put(&up, "first", "0");
    put(&up, "first", "1");
    let mut command = Up::spawn(world.command(&["watch", "--from", &before]));
    command.wait_line(|line| line == "first = 1");
    command.signal("STOP");
    // More than the watcher's queue and the socket buffers hold.
    let large = "x".repeat(1_000_000);
    for _ in 0..60 {
        put(&up, "k", &large);
    }
    command.signal("CONT");
    command.wait_line(|line| line.contains("behind: the limit is 65536 changes or 32 MiB"));
    assert_eq!(command.wait_end().code(), Some(6));
    let lines = command.lines();
    assert!(!lines.iter().any(|line| line.contains("is unreachable")));
}

#[test]
#[ignore = "slow"]
#[cfg(target_os = "linux")]
fn watchers_that_do_not_read_share_their_events() {
    let world = World::new();
    let up = world.alone();
    let resident_mb = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", up.pid())).unwrap();
        let (_, rest) = status.split_once("VmRSS:").unwrap();
        let kb: u64 = rest.split_whitespace().next().unwrap().parse().unwrap();
        kb / 1_024
    };
    let _stalled: Vec<Stream> = (0..100).map(|_| watch(&up, "")).collect();
    let mut reading = watch(&up, "");
    let before = resident_mb();
    for n in 0..8 {
        let cursor = put(&up, "k", &n.to_string().repeat(1_000_000));
        assert_eq!(reading.change().unwrap().id, Some(cursor));
    }
    // One private copy of one event per watcher would take 133 MB.
    let grown = resident_mb().saturating_sub(before);
    assert!(grown < 120, "{grown} MB");
}

/// Waits until `peer` reports `id` as missing. Until then, the log is retained for that follower.
fn wait_missed(peer: &Up, id: &Value) {
    eventually("it is missed", || {
        let status = peer.status();
        let mut seen = status["peers"].as_array().unwrap().iter();
        let link = seen.find(|seen| seen["peer"] == *id).unwrap()["link"].clone();
        (link != "up").then_some(())
    });
}

/// Waits until the log of the leader among `peers` no longer holds the entry at `cursor`.
fn wait_pruned(peers: &[&Up], cursor: &str) {
    let index: u64 = cursor.rsplit('/').next().unwrap().parse().unwrap();
    eventually("the log is pruned", || {
        let leader = peers
            .iter()
            .find(|peer| peer.status()["role"] == "leader")?;
        let metrics = Request::get("/metrics").send(leader.http)?;
        let text = String::from_utf8_lossy(&metrics.body).into_owned();
        let mut lines = text.lines();
        let base = lines.find(|line| line.starts_with("quorate_group_base_index"))?;
        let base: u64 = base.rsplit(' ').next()?.parse().ok()?;
        (base > index).then_some(())
    });
}

/// Checks that a `position` separates a `reset` from the write at `next`.
fn assert_empty_difference(mut stream: Stream, next: &str) {
    let reset = stream.change().unwrap();
    assert_eq!(reset.kind, "reset");
    let anchor = reset.data.unwrap();
    let cursor = anchor["cursor"].as_str().unwrap();
    assert_eq!(
        stream.event(),
        Some(event(cursor, "position", anchor.clone()))
    );
    assert_eq!(stream.change().unwrap().id.as_deref(), Some(next));
}

#[test]
#[ignore = "slow"]
fn a_watcher_gets_the_difference_when_its_peer_installs_a_snapshot() {
    let world = World::new();
    let peers = world.group(3);
    let leader = eventually("a leader", || {
        let status = peers[0].status();
        status["leader"].as_str().map(str::to_owned)
    });
    let late = peers
        .iter()
        .find(|peer| peer.status()["peer"] != leader.as_str())
        .unwrap();
    let other = peers.iter().find(|peer| peer.pid() != late.pid()).unwrap();
    put(other, "stays", "same");
    put(other, "goes", "1");
    let changed = put(other, "changes", "1");
    let mut stream = watch(late, &format!("?from={changed}"));
    assert_eq!(stream.event().unwrap().id, Some(changed.clone()));
    let unaffected = watch(late, "?prefix=next");
    let id = late.status()["peer"].clone();
    late.signal("STOP");
    for peer in peers.iter().filter(|peer| peer.pid() != late.pid()) {
        wait_missed(peer, &id);
    }
    // More than the log retains for lagging followers.
    let large = "x".repeat(1_000_000);
    for _ in 0..12 {
        put(other, "big", &large);
    }
    // A restore that takes 5 s ends the watch, so the snapshot must be small.
    put(other, "big", "small");
    put(other, "changes", "2");
    delete(other, "goes");
    let living: Vec<&Up> = peers.iter().filter(|it| it.pid() != late.pid()).collect();
    wait_pruned(&living, &changed);
    late.signal("CONT");

    // Changes that were already in flight arrive before the reset.
    let reset = loop {
        let change = stream.change().unwrap();
        if change.kind == "reset" {
            break change;
        }
        assert_eq!((change.kind.as_str(), change.id.is_some()), ("put", true));
        assert_eq!(change.data.unwrap()["key"], "big");
    };
    assert_eq!(reset.id, None);
    let mut seen = std::collections::BTreeMap::new();
    while seen.len() < 3 {
        let change = stream.change().unwrap();
        assert_eq!(
            change.id, None,
            "nobody may come back from within a difference"
        );
        let data = change.data.unwrap();
        let key = data["key"].as_str().unwrap().to_owned();
        assert!(
            seen.insert(key, (change.kind, data["value"].clone()))
                .is_none()
        );
    }
    assert_eq!(seen["goes"], ("delete".to_owned(), Value::Null));
    assert_eq!(seen["changes"], ("put".to_owned(), json!("Mg==")));
    assert_eq!(seen["big"].0, "put");
    let end = stream.event().unwrap();
    assert_eq!((end.kind.as_str(), end.id.is_some()), ("position", true));
    let next = put(late, "next", "1");
    assert_empty_difference(unaffected, &next);
    let change = stream.change().unwrap();
    assert_eq!(
        (change.id, change.data.unwrap()["key"].clone()),
        (Some(next), json!("next"))
    );
}

#[test]
fn an_event_source_gets_an_ended_stream_from_a_peer_that_has_not_joined() {
    let world = World::new();
    let peer = world.up(&["--expect", "3"]);
    let watch = || Request::get("/v1/watch");
    let error = watch().send(peer.http).unwrap().error(503);
    let ended = watch().header("Accept", "text/event-stream");
    let ended = ended.send(peer.http).unwrap();
    assert_eq!(ended.status, 200);
    let start = format!("event: end\ndata: {{\"error\":\"{error}\"");
    assert!(ended.body.starts_with(start.as_bytes()), "{ended:?}");
}
