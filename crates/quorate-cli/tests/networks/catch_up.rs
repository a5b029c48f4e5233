//! Catch-ups over a slow link: bytes sent, compression, BBR, a lost snapshot, and faster writes.

use quorate_tests::{Request, Up, settles};

use crate::lan::{Host, Lan, ticket, wait_for_group};

const UP: &str = "--memory --listen 0.0.0.0:7000";
const KEYS: u64 = 60;
const VALUE_BYTES: u64 = 20_000;

/// Starts a group of one that sends at 8 Mbit/s. Its log is larger than its state, so a joiner
/// restores. Returns the peer and the option with which others join.
fn provider(host: &Host, options: &str) -> (Up, String) {
    host.throttle("8mbit");
    let peer = host.up(&format!("{UP} --bootstrap alone {options}"));
    let join = format!("{UP} --reader --peer {}", ticket(&peer));
    wait_for_group(std::slice::from_ref(host));
    for key in (0..KEYS).chain(0..KEYS) {
        let records = (0..).flat_map(|n| format!("{{\"order\":{key},\"line\":{n}}}").into_bytes());
        let value = Vec::from_iter(records.take(VALUE_BYTES as usize));
        host.put(&format!("key-{key}"), &value);
    }
    (peer, join)
}

fn wait_for_state(host: &Host) {
    settles("the joiner has the state", || {
        let status = host.get("/v1/status");
        let has_state = status["items"].as_u64().is_some_and(|items| items >= KEYS);
        has_state.then_some(()).ok_or_else(|| status.to_string())
    });
}

#[test]
fn a_joiner_receives_one_copy_which_is_compressed_unless_either_side_refuses() {
    for (at_provider, at_joiner, percent) in [
        ("", "", 1..50),
        ("--no-compression", "", 100..150),
        ("", "--no-compression", 100..150),
    ] {
        let Some(lan) = Lan::new(1_500) else { return };
        let (_provider, join) = provider(&lan.hosts[0], at_provider);
        let _joiner = lan.hosts[1].up(&format!("{join} {at_joiner}"));
        wait_for_state(&lan.hosts[1]);
        let sent = lan.hosts[0].sent() * 100 / (KEYS * VALUE_BYTES);
        let options = (at_provider, at_joiner);
        assert!(percent.contains(&sent), "{sent} % with {options:?}");
    }
}

#[test]
fn a_replay_is_compressed_unless_that_is_refused_and_shows_its_progress() {
    const MISSED: u64 = 100;
    for (option, percent) in [("", 1..50), ("--no-compression", 100..150)] {
        let Some(lan) = Lan::new(1_500) else { return };
        let (host, late) = (&lan.hosts[0], &lan.hosts[1]);
        let (provider, _) = provider(host, option);
        let ticket = ticket(&provider);
        let join = format!("--data-dir data --listen 0.0.0.0:7000 --reader --peer {ticket}");
        let mut joiner = late.up(&join);
        wait_for_state(late);
        // The items show before the snapshot is durable, and a later write only after that.
        host.put("installed", b"yes");
        late.assert_value("installed", b"yes");
        assert!(joiner.stop("TERM").0.success());
        let record = b"{\"order\":7,\"line\":1}".iter().cycle();
        let value = Vec::from_iter(record.take(VALUE_BYTES as usize).copied());
        for key in 0..MISSED {
            host.put(&format!("missed-{key}"), &value);
        }
        host.throttle("2mbit");

        let before = host.sent();
        let _joiner = late.up(&join);
        if !option.is_empty() {
            let session = settles("the replay has a pace", || {
                let session = late.get("/v1/status")["session"].clone();
                let has_pace = session["left_ms"].is_u64() && session["bytes"].as_u64() > Some(0);
                has_pace.then(|| session.clone()).ok_or(session.to_string())
            });
            assert_eq!(session["phase"], "fetching_log");
            assert!(session["entries"].as_u64() < session["entries_total"].as_u64());
            assert_eq!(metric(late, "quorate_sync_session_active"), Some(1));
        }
        late.assert_value(&format!("missed-{}", MISSED - 1), &value);
        let sent = (host.sent() - before) * 100 / (MISSED * VALUE_BYTES);
        assert!(percent.contains(&sent), "{sent} % with {option:?}");
        let latest = late.get("/v1/catch-up");
        assert!(latest["catch_up"]["anchor"].is_null(), "{latest}");
    }
}

#[test]
fn a_provider_with_bbr_outlives_a_joiner_that_dies_during_its_restore() {
    let Some(lan) = Lan::new(1_500) else { return };
    let options = "--congestion-control bbr --no-compression";
    let (_provider, join) = provider(&lan.hosts[0], options);
    let dying = lan.hosts[1].up(&join);
    settles("the restore has begun", || match lan.hosts[0].sent() {
        200_000.. => Ok(()),
        sent => Err(format!("{sent} bytes are sent")),
    });
    drop(dying);
    settles("the link has timed out", || {
        let status = lan.hosts[0].get("/v1/status");
        let peers = status["peers"].as_array();
        let is_down = peers.is_some_and(|all| all.iter().all(|peer| peer["link"] != "up"));
        is_down.then_some(()).ok_or_else(|| status.to_string())
    });
    let _joiner = lan.hosts[2].up(&join);
    wait_for_state(&lan.hosts[2]);
}

#[test]
fn a_joiner_that_outlives_its_snapshot_fetches_only_the_rest_and_the_changed_values() {
    let Some(lan) = Lan::new(1_500) else { return };
    let (host, late) = (&lan.hosts[0], &lan.hosts[1]);
    let (keys, value_bytes) = (400, 8_000);
    host.throttle("8mbit");
    let provider = host.up(&format!("{UP} --bootstrap alone --no-compression"));
    let ticket = ticket(&provider);
    let join = format!("--data-dir data --listen 0.0.0.0:7000 --reader --peer {ticket}");
    for key in (0..keys).chain(0..keys / 10) {
        host.put(&format!("key-{key}"), &vec![0; value_bytes]);
    }
    let state_bytes = (keys * value_bytes) as u64;
    let has_state = |status: &serde_json::Value| status["items"].as_u64() >= Some(keys as u64);

    let joiner = late.up(&join);
    settles("three quarters are restored", || {
        let status = late.get("/v1/status");
        let is_far = status["session"]["bytes"].as_u64() >= Some(state_bytes * 3 / 4);
        (is_far || has_state(&status))
            .then_some(())
            .ok_or_else(|| status.to_string())
    });
    drop(joiner);
    settles("the snapshot has expired", || {
        match metric(host, "quorate_sync_snapshots_held") {
            Some(0) => Ok(()),
            held => Err(format!("{held:?} snapshots are held")),
        }
    });
    // Nearly every leaf has one of these keys.
    for key in (0..keys).step_by(16) {
        host.put(&format!("key-{key}"), &vec![1; value_bytes]);
    }

    let before = host.sent();
    let _joiner = late.up(&join);
    late.assert_value("key-16", &vec![1; value_bytes]);
    let sent = host.sent() - before;
    assert!(sent < state_bytes * 6 / 10, "{sent} of {state_bytes} bytes");
}

#[test]
fn writes_that_outrun_the_link_are_reported_with_both_rates_until_they_end() {
    let Some(lan) = Lan::new(1_500) else { return };
    let (host, late) = (&lan.hosts[0], &lan.hosts[1]);
    let (_provider, join) = provider(host, "--no-compression");
    host.throttle("1mbit");
    let joiner = late.up(&join);
    let has_rates = |text: &str| text.matches("B/s").count() == 2;
    settles("the joiner and the leader report both rates", || {
        host.put("key-0", &[7; 400_000]);
        let ready = late.send(&Request::get("/readyz"));
        let ready = ready.map(|response| String::from_utf8_lossy(&response.body).into_owned());
        let texts = [
            late.get("/v1/status")["lag_warning"].to_string(),
            ready.unwrap_or_default(),
            host.get("/v1/members").to_string(),
        ];
        let is_reported = texts.iter().all(|text| has_rates(text))
            && metric(late, "quorate_sync_outrun") == Some(1);
        is_reported.then_some(()).ok_or_else(|| texts.join("\n"))
    });
    settles("the joiner's log has both rates", || {
        host.put("key-0", &[7; 400_000]);
        let log = joiner.lines().join("\n");
        log.lines().any(has_rates).then_some(()).ok_or(log)
    });

    host.throttle("1gbit");
    wait_for_state(late);
    settles("the reports have ended", || {
        let texts = format!("{} {}", late.get("/v1/status"), host.get("/v1/members"));
        (!texts.contains("lag_warning")).then_some(()).ok_or(texts)
    });
}

/// Returns the value of a gauge that has one series.
fn metric(host: &Host, name: &str) -> Option<u64> {
    let text = String::from_utf8(host.send(&Request::get("/metrics"))?.body.to_vec()).ok()?;
    let line = text
        .lines()
        .find(|line| line.starts_with(&format!("{name}{{")))?;
    line.rsplit(' ').next()?.parse().ok()
}
