//! Tests of the choice of voters.

use proptest::prelude::*;

use super::*;
use crate::id::Incarnation;

const ZONES: [Option<&str>; 4] = [Some("a"), Some("b"), Some("c"), None];

fn candidate(number: u8, zone: Option<&str>) -> Candidate<'_> {
    Candidate {
        member: Member {
            peer: PeerId([number; 32]),
            incarnation: Incarnation(1),
        },
        is_known: true,
        is_durable: true,
        capacity: u64::MAX,
        is_pinned: false,
        zone,
        priority: 0,
        leadership: (0, false),
    }
}

/// Returns a group whose first `voters` members vote.
fn group<'a>(members: &[Candidate<'a>], voters: usize, target: usize) -> Placement<'a> {
    Placement {
        voters: members[..voters].to_vec(),
        ready: members[voters..].to_vec(),
        target,
        may_swap: true,
        ..Placement::default()
    }
}

/// Applies changes until there is none, and returns the voters' numbers.
fn settle(group: &mut Placement<'_>) -> Vec<u8> {
    for _ in 0..100 {
        let Some(change) = group.next_change() else {
            let mut voters =
                Vec::from_iter(group.voters.iter().map(|voter| voter.member.peer.0[0]));
            voters.sort_unstable();
            return voters;
        };
        let (old, new) = change.parts();
        let leaving = Vec::from_iter(
            group
                .voters
                .extract_if(.., |voter| old.contains(&voter.member)),
        );
        let entering = Vec::from_iter(
            group
                .ready
                .extract_if(.., |learner| new.contains(&learner.member)),
        );
        for old in leaving
            .iter()
            .filter(|voter| !group.gone.contains(&voter.member))
        {
            assert!(!old.is_pinned && (!old.is_durable || entering[0].is_durable));
            group.ready.push(*old);
        }
        group.gone.retain(|voter| !old.contains(voter));
        group.voters.extend(&entering);
        for new in &entering {
            assert!(group.voters.iter().all(|voter| group.reach(voter, new)));
        }
    }
    panic!("the voters keep changing");
}

fn cut(group: &mut Placement<'_>, pairs: &[(u8, u8)]) {
    let of = |(one, other): &(u8, u8)| pair(PeerId([*one; 32]), PeerId([*other; 32]));
    group.unreachable = pairs
        .iter()
        .filter(|pair| pair.0 != pair.1)
        .map(of)
        .collect();
}

#[test]
fn each_criterion_outweighs_the_later_ones() {
    let mut members = Vec::from_iter((0..7).map(|number| candidate(number, ZONES[0])));
    let third = |members: &[Candidate<'_>], pairs: &[(u8, u8)]| {
        let mut group = group(members, 2, 3);
        group.may_swap = false;
        cut(&mut group, pairs);
        settle(&mut group)[2]
    };
    assert_eq!(third(&members, &[]), 2);
    members[3].priority = 1;
    assert_eq!(third(&members, &[]), 3);
    members[4].zone = ZONES[1];
    assert_eq!(third(&members, &[]), 4);
    assert_eq!(third(&members, &[(0, 4)]), 3);
    members[5].is_pinned = true;
    assert_eq!(third(&members, &[]), 5);
    members[2..6]
        .iter_mut()
        .for_each(|candidate| candidate.is_durable = false);
    assert_eq!(third(&members, &[]), 6);
}

#[test]
fn two_learners_are_promoted_together_only_if_they_reach_each_other() {
    let members = Vec::from_iter((0..5).map(|number| candidate(number, None)));
    let mut group = group(&members, 1, 5);
    cut(&mut group, &[(1, 2), (1, 3), (1, 4), (2, 3)]);
    assert_eq!(settle(&mut group), [0, 2, 4]);
}

#[test]
fn a_member_without_a_zone_takes_no_vote_from_a_server() {
    let zones = [0, 0, 1, 1, 2, 3, 3].map(|number| ZONES[number]);
    let members = Vec::from_iter(
        (0..)
            .zip(zones)
            .map(|(number, zone)| candidate(number, zone)),
    );
    assert_eq!(group(&members, 5, 5).next_change(), None);
}

#[test]
fn of_equal_voters_the_preferred_leader_keeps_its_vote() {
    let zones = [0, 0, 1, 2].map(|number| ZONES[number]);
    for preferred in [0, 1] {
        let mut members = Vec::from_iter(
            (0..)
                .zip(zones)
                .map(|(number, zone)| candidate(number, zone)),
        );
        members[usize::from(preferred)].leadership.0 = 1;
        assert_eq!(settle(&mut group(&members, 3, 3)), [preferred, 2, 3]);
    }
}

/// Returns one member for each letter: `d` with a disk, and `m` without.
fn mixed(kinds: &str) -> Vec<Candidate<'static>> {
    let of = |(number, kind)| Candidate {
        is_durable: kind == 'd',
        ..candidate(number, None)
    };
    (0..).zip(kinds.chars()).map(of).collect()
}

/// Returns the voters that remain if all `members` vote, and the `absent` ones stay away.
fn without(members: &[Candidate<'_>], absent: &[usize], asked: usize) -> Vec<u8> {
    let mut group = group(members, members.len(), members.len());
    group.absent = absent.iter().map(|at| members[*at].member).collect();
    group.gone = group.absent.clone();
    group.asked = asked;
    settle(&mut group)
}

#[test]
fn peers_in_memory_get_a_durable_groups_majority_only_on_request() {
    for (kinds, voters, asked, expected) in [
        ("dmmmm", 1, 0, 1),
        ("dmm", 1, 2, 3),
        ("ddmmm", 1, 3, 3),
        ("dmmmm", 1, 5, 5),
        ("ddmmm", 1, 0, 1),
        ("ddmmm", 2, 0, 3),
        ("dddmm", 1, 0, 5),
        ("dddmm", 3, 0, 5),
        ("mmmmm", 1, 0, 5),
        ("dmm", 2, 0, 1),
        ("dm", 2, 2, 2),
    ] {
        let mut group = group(&mixed(kinds), voters, 5);
        group.asked = asked;
        assert_eq!(settle(&mut group).len(), expected, "{kinds}, {asked} asked");
    }
}

#[test]
fn a_learner_that_would_lower_the_quota_below_the_state_gets_no_vote() {
    let mut members = mixed("ddd");
    members[2].capacity = 100;
    let mut group = group(&members, 1, 3);
    group.state_bytes = 100;
    assert_eq!(settle(&mut group), [0]);
    assert_eq!(group.unfit(&members[2], &[]), Some(Unfit::TooSmall));
    group.voters[0].capacity = 100;
    assert_eq!(settle(&mut group), [0, 1, 2]);
}

#[test]
fn absent_voters_lose_their_votes_only_if_the_group_gains() {
    assert_eq!(without(&mixed("ddddd"), &[1, 3], 0), [0, 2, 4]);
    assert_eq!(without(&mixed("dddd"), &[1], 0), [0, 2, 3]);
    assert_eq!(without(&mixed("ddddd"), &[1], 0).len(), 5);
    assert_eq!(without(&mixed("ddd"), &[1], 0).len(), 3);
    assert_eq!(without(&mixed("ddddd"), &[1, 3], 5).len(), 5);
    assert_eq!(without(&mixed("dddmm"), &[1, 2], 0).len(), 5);

    let mut members = mixed("ddddd");
    for (member, zone) in members.iter_mut().zip([0, 0, 1, 1, 2]) {
        member.zone = ZONES[zone];
    }
    assert_eq!(without(&members, &[0, 1], 0).len(), 5);
    assert_eq!(without(&members, &[0, 2], 0), [1, 3, 4]);
    members[0].is_pinned = true;
    assert_eq!(without(&members, &[0, 2], 0).len(), 5);
}

#[test]
fn absent_voters_in_memory_do_not_stay_for_their_zones() {
    let mut members = mixed("dddmm");
    for (member, zone) in members.iter_mut().zip([0, 0, 1, 1, 2]) {
        member.zone = ZONES[zone];
    }
    assert_eq!(without(&members, &[3, 4], 0), [0, 1, 2]);
}

#[test]
fn one_absent_voter_loses_its_vote_if_its_limit_is_in_the_way() {
    for (voters, capacity, state_bytes, expected) in [
        (5, 400, 0, 4),
        (5, 900, 0, 5),
        (5, 900, 950, 4),
        (5, 1_000, 1_001, 5),
        (3, 400, 950, 3),
    ] {
        let mut members = mixed(&"d".repeat(voters));
        members.iter_mut().for_each(|voter| voter.capacity = 1_000);
        members[0].capacity = capacity;
        let mut group = group(&members, voters, voters);
        group.state_bytes = state_bytes;
        group.absent = vec![members[0].member];
        group.gone = group.absent.clone();
        assert_eq!(settle(&mut group).len(), expected, "{capacity}");
    }
}

#[test]
fn no_guarantee_rests_on_a_voter_whose_profile_is_unknown() {
    let mut members = mixed("dddmm");
    members[2].is_known = false;
    assert_eq!(group(&members, 3, 5).next_change(), None);

    let mut members = mixed("ddddd");
    members[3].is_known = false;
    members[4].is_known = false;
    assert_eq!(without(&members, &[3, 4], 0), [0, 1, 2]);
    for (member, zone) in members.iter_mut().zip([0, 0, 1]) {
        member.zone = ZONES[zone];
    }
    assert_eq!(without(&members, &[3, 4], 0).len(), 5);
}

#[test]
fn a_departure_never_leaves_half_of_the_votes_in_memory() {
    for (kinds, expected) in [("ddm", 2), ("dddmm", 2), ("mdd", 1), ("ddd", 1), ("mmm", 1)] {
        let members = mixed(kinds);
        let departing = group(&members, members.len(), 5).departing_with(&[members[0].member]);
        assert_eq!(departing.len(), expected, "{kinds}");
    }
}

proptest! {
    #[test]
    fn nine_peers_in_three_zones_survive_the_loss_of_any_zone(
        order in Just(Vec::from_iter(0..9_u8)).prop_shuffle(),
        target in prop::sample::select(vec![3_usize, 5]),
    ) {
        let of = |number: &u8| candidate(*number, ZONES[usize::from(*number) % 3]);
        let members = Vec::from_iter(order.iter().map(of));
        let voters = settle(&mut group(&members, target, target));
        for zone in 0..3 {
            prop_assert!(voters.iter().filter(|number| *number % 3 == zone).count() <= target / 2);
        }
    }

    #[test]
    fn any_group_stops_changing_and_keeps_its_durable_and_pinned_voters(
        traits in prop::collection::vec((any::<bool>(), 0..6_u8, 0..4_usize, 0..3_u32), 5..12),
        pairs in prop::collection::vec((0..12_u8, 0..12_u8), 0..12),
        (voters, target) in (1..6_usize, 1..8_usize),
    ) {
        let of = |(number, (is_durable, pin, zone, priority))| Candidate {
            is_durable,
            is_pinned: pin == 0,
            priority,
            ..candidate(number, ZONES[zone])
        };
        let members = Vec::from_iter((0..).zip(traits).map(of));
        let mut group = group(&members, voters, target);
        cut(&mut group, &pairs);
        let was_durable = has_durable_majority(&group.voters);
        let least = (voters - 1) | 1;
        prop_assert!((least..=target.max(voters)).contains(&settle(&mut group).len()));
        let is_pinned = group.voters.iter().any(|voter| voter.is_pinned);
        prop_assert!(has_durable_majority(&group.voters) || !was_durable || is_pinned);
    }
}
