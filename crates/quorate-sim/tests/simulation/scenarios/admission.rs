//! Changes of admission that race with a join.
//!
//! A race lasts only milliseconds, so each test tries several offsets, and one must hit it.

use std::time::Duration;

use quorate_core::Bootstrap;
use quorate_sim::{
    Action, DurationRange, Fault, FaultKind, Operation, Scenario, Storage, run_told,
};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Returns three voters under peer 0, and further peers that start at these milliseconds.
fn with_joiners(starts: &[u64]) -> Scenario {
    let mut modes = vec![Bootstrap::Join; 3 + starts.len()];
    modes[0] = Bootstrap::Alone;
    let mut scenario = Scenario::calm(1, Storage::Disk, &modes);
    scenario.safety = ms(8_000);
    scenario.profile.voters = 3;
    for (plan, start) in scenario.peers[3..].iter_mut().zip(starts) {
        plan.start = ms(*start);
    }
    scenario
}

fn request(scenario: &mut Scenario, at_ms: u64, peer: usize, words: &str) {
    scenario.operations.push(Operation {
        at: ms(at_ms),
        peer,
        action: Action::Command {
            hex: format!("access {words}").into(),
            text: format!("operator: access {words}"),
        },
        patience: ms(2_000),
        client: None,
    });
}

#[track_caller]
fn reaches(scenario: &Scenario, mark: &str) -> bool {
    let report = run_told(scenario);
    assert!(report.violations.is_empty(), "{report}");
    report.marks.contains_key(mark)
}

#[test]
fn a_request_to_join_that_waits_while_admission_closes_is_dropped() {
    assert!((0..600).step_by(20).any(|offset| {
        // The second request waits until the first joiner's admission is committed.
        let mut scenario = with_joiners(&[5_000, 5_040]);
        scenario.network.delay = DurationRange::micros(30_000, 30_000);
        request(&mut scenario, 5_000 + offset, 0, "close");
        reaches(&scenario, "membership.unlisted_join_dropped")
    }));
}

#[test]
fn a_key_that_is_revoked_while_it_redeems_an_invitation_gets_no_secret() {
    assert!((0..50).step_by(2).any(|offset| {
        let mut scenario = with_joiners(&[7_000]);
        request(&mut scenario, 4_000, 0, "close");
        request(&mut scenario, 5_000, 0, "invite 1 60000");
        request(&mut scenario, 6_000, 1, "redeem 1 3");
        scenario.faults.push(Fault {
            at: ms(6_000 + offset),
            kind: FaultKind::Pause {
                peer: 1,
                lasts: ms(500),
            },
        });
        request(&mut scenario, 6_100, 0, "revoke 3");
        reaches(&scenario, "access: a joiner is revoked before the reply")
    }));
}
