//! Tests of the encoding of membership messages.

use proptest::prelude::*;

use super::*;
use crate::{
    id::{GenesisId, GroupId, Incarnation},
    wire::Extension,
};

const ADDRESS: Address = Address {
    group: GroupId([1; 16]),
    genesis: GenesisId([2; 16]),
    to: Incarnation(3),
};

fn samples() -> Vec<MemberMessage> {
    let (term, number, peer) = (Term(4), 5, PeerId([6; 32]));
    let with_fields = [
        MemberError::WouldLoseQuorum {
            reachable: 1,
            voters: 2,
        },
        MemberError::TooOld { peer },
        MemberError::UnknownRelease { peer },
    ];
    let not_ready = REASONS.map(|reason| MemberError::NotReady { reason });
    let errors = PLAIN.into_iter().chain(with_fields).chain(not_ready);
    let outcomes = errors.map(Err).chain([Ok(Index(300))]);
    let mut all = Vec::from_iter(outcomes.map(|outcome| MemberMessage::Changed {
        term,
        number,
        outcome,
    }));
    all.extend(CHANGES.map(|change| MemberMessage::Change {
        term,
        number,
        change,
        peer,
    }));
    let row = Row {
        key: [7; 8],
        reachable: true,
        stuck: None,
        outdated: true,
        lacks_links: false,
        unfit: None,
        learner: Some(LearnerReason::Next),
        lag: 9,
    };
    let report = Report {
        target_voters: 3,
        blocked_swap: None,
        rows: vec![
            row,
            Row {
                unfit: Some(Unfit::TooSmall),
                learner: None,
                ..row
            },
        ],
    };
    all.push(MemberMessage::Report { number, report });
    all.push(MemberMessage::Query { number });
    let slow = PlacementMessage::SlowCommits {
        waited: Duration::from_millis(1_500),
        bytes: 300,
    };
    all.extend([slow, PlacementMessage::Deposed(term, peer)].map(MemberMessage::Placement));
    let (anchor, digest) = (Cursor::new(term, Index(300)), Digest([8; 32]));
    all.push(MemberMessage::Digest { anchor, digest });
    all.push(MemberMessage::Profile(MemberProfile {
        name: "db-1".parse().ok(),
        leader_priority: 2,
        ..MemberProfile::default()
    }));
    all
}

#[test]
fn every_message_decodes_to_itself_and_no_prefix_does() {
    for message in samples() {
        let message = Extension::Member(ADDRESS, message);
        let frame = message.encode();
        assert_eq!(Extension::decode(&frame), Ok(Some(message)));
        assert!((0..frame.len()).all(|end| Extension::decode(&frame[..end]).is_err()));
    }
}

#[test]
fn a_profile_has_the_documented_bytes() {
    let frame = Extension::Member(ADDRESS, samples().pop().unwrap()).encode();
    assert_eq!(frame[..2], [0x40, 1]);
    assert_eq!(&frame[42..], b"\x02\x04db-1");
}

proptest! {
    #[test]
    fn a_garbled_frame_is_refused_or_encodes_again(
        message in proptest::sample::select(samples()),
        edits in proptest::collection::vec(any::<(proptest::sample::Index, u8)>(), 1..8),
    ) {
        let mut frame = Extension::Member(ADDRESS, message).encode().to_vec();
        for (at, byte) in edits {
            *at.get_mut(&mut frame) = byte;
        }
        if let Ok(Some(message)) = Extension::decode(&frame) {
            prop_assert_eq!(Extension::decode(&message.encode()), Ok(Some(message)));
        }
    }
}

#[test]
fn settings_follow_the_fields_of_a_released_profile() {
    let profile = MemberProfile {
        max_state_bytes: Some(100),
        is_default_limit: true,
        digest_interval: Some(Duration::from_millis(7)),
        ..MemberProfile::default()
    };
    let message = Extension::Member(ADDRESS, MemberMessage::Profile(profile));
    let released = Extension::Member(ADDRESS, MemberMessage::Profile(MemberProfile::default()));
    let expected = [&released.encode()[..], &[101, 1, 0, 8]].concat();
    assert_eq!(message.encode(), expected);
    assert_eq!(Extension::decode(&message.encode()), Ok(Some(message)));
}

#[test]
fn reasons_of_stuck_members_follow_the_rows_of_a_released_report() {
    use StuckReason::{FullDisk, Lagging, NoState, Restoring};
    let report = |reasons: [Option<StuckReason>; 5]| {
        let row = |stuck| Row {
            key: [7; 8],
            reachable: true,
            stuck,
            outdated: false,
            lacks_links: false,
            unfit: None,
            learner: None,
            lag: 9,
        };
        let report = Report {
            target_voters: 3,
            blocked_swap: None,
            rows: reasons.map(row).to_vec(),
        };
        Extension::Member(ADDRESS, MemberMessage::Report { number: 1, report })
    };
    let message = report([
        Some(Lagging),
        None,
        Some(FullDisk),
        Some(Restoring),
        Some(NoState),
    ]);
    let expected = [&report([None; 5]).encode()[..], &[0x01, 0x32, 0x04]].concat();
    assert_eq!(message.encode(), expected);
    assert_eq!(Extension::decode(&message.encode()), Ok(Some(message)));
}
