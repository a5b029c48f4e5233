//! Restores over a slow link: bytes sent, optional compression and BBR congestion control.

use quorate_tests::{Up, settles};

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
