//! Groups that a data directory has and that are not open.

use std::time::Duration;

use quorate_core::{
    Body, Boot, Bootstrap, Configuration, Cursor, Effect, Entry, GenesisId, GroupId, GroupKey,
    HardState, Input, RecoveredGroup, Term, limits,
};

use crate::common::{Wire, member};

/// The log of a group whose voters are `voters`, with a command of `bytes` behind the first entry.
fn log(group: GroupId, voters: &[u8], bytes: usize) -> RecoveredGroup {
    let configuration = Configuration {
        voters: voters.iter().copied().map(member).collect(),
        ..Configuration::default()
    };
    let bodies = [
        Body::Configuration(Box::new(configuration)),
        Body::Command(vec![7; bytes].into()),
    ];
    let term = Term(1);
    RecoveredGroup {
        group,
        genesis: Some(GenesisId([9; 16])),
        founding: None,
        refused: Vec::new(),
        tombstones: Vec::new(),
        ballot: HardState {
            term,
            voted_for: None,
        },
        base: Cursor::ZERO,
        configuration: Configuration::default(),
        entries: bodies.map(|body| Entry { term, body }).to_vec(),
        floor: None,
    }
}

fn other() -> GroupId {
    GroupKey::named("another").group_id("count")
}

#[test]
fn a_log_too_long_to_be_written_once_more_waits_until_its_group_is_opened() {
    for (bytes, copies) in [(100, 1), (limits::COPIED_LOG as usize, 0)] {
        let mut wire = Wire::new(0, Bootstrap::Join);
        wire.add_with(Bootstrap::Join, |recovered| {
            recovered.groups.push(log(other(), &[0], bytes));
        });
        wire.quiet();
        let effects = wire.nodes[0].handle(wire.now, Input::Cold(other()));
        let writes = effects.iter().filter(|one| matches!(one, Effect::Disk(_)));
        assert_eq!(writes.count(), copies, "{bytes} bytes");
    }
}

#[test]
fn an_incarnation_does_not_end_for_one_group_while_it_has_the_only_log_of_another() {
    for only_log in [false, true] {
        let mut wire = Wire::new(0, Bootstrap::Join);
        let group = wire.group;
        for number in 0..3 {
            wire.add_with(Bootstrap::Join, |recovered| {
                recovered.groups.push(log(group, &[0, 1, 2], 1));
                if number > 0 {
                    // They have met a later start of the first one.
                    let later = Boot {
                        number: 40,
                        nonce: 4,
                    };
                    recovered.remembered.push((member(0), later));
                } else if only_log {
                    recovered.groups.push(log(other(), &[0], 1));
                }
            });
        }
        let ended = wire.run(Duration::from_secs(5), |wire| {
            wire.nodes[0].peer.has_ended()
        });
        assert_eq!(ended, !only_log);
    }
}

#[test]
fn a_peer_that_starts_again_without_a_group_is_not_to_be_found_there() {
    let mut wire = Wire::new(2, Bootstrap::Expect(2));
    let second = wire.open_everywhere("another", Bootstrap::Expect(2));
    let linked = |wire: &Wire, group: GroupId| {
        let view = wire.nodes[0].peer.view(group).expect("open");
        let members = view.members();
        members.iter().filter(|other| other.linked).count()
    };
    let both = |wire: &Wire| linked(wire, wire.group) == 1 && linked(wire, second) == 1;
    assert!(wire.run(Duration::from_secs(2), both));
    // The new link is there before anybody has missed the old one.
    wire.restart_unnoticed(1);
    let first_only = |wire: &Wire| linked(wire, wire.group) == 1 && linked(wire, second) == 0;
    assert!(wire.run(Duration::from_secs(2), first_only));
}
