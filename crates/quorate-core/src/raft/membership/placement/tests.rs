//! Tests of the choice of voters.

use proptest::prelude::*;

use super::*;
use crate::{id::Incarnation, raft::assessment::Contact};

const ZONES: [Option<&str>; 4] = [Some("a"), Some("b"), Some("c"), None];

fn candidate(number: u8, zone: Option<&str>) -> Candidate<'_> {
    let member = Member {
        peer: PeerId([number; 32]),
        incarnation: Incarnation(1),
    };
    Candidate {
        zone,
        ..Candidate::new(member, Assessment::healthy(Planted::default()))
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
        let VoterChange { old, new, .. } = change;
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
    for at in absent {
        keep_away(&mut group, *at, Absence::Long);
    }
    group.asked = asked;
    settle(&mut group)
}

fn keep_away(group: &mut Placement<'_>, voter: usize, absence: Absence) {
    let voter = &mut group.voters[voter];
    voter.absence = absence;
    voter.assessment.contact = Contact::Silent;
    group.gone.push(voter.member);
}

/// Returns one durable member for each letter, which names its zone.
fn zoned(zones: &str) -> Vec<Candidate<'_>> {
    let of = |at: usize| candidate(at as u8, Some(&zones[at..=at]));
    (0..zones.len()).map(of).collect()
}

/// Lets the voters at `order` stop one after the other. Returns the number of voters after each.
fn stop_in_turn(members: &[Candidate<'_>], order: &[usize]) -> Vec<usize> {
    let mut group = group(members, members.len(), 5);
    let stop = |at: &usize| {
        let old = members[*at].member;
        let voter = |group: &Placement<'_>| group.voters.iter().position(|it| it.member == old);
        let position = voter(&group).unwrap();
        group.voters[position].assessment.is_stopping = true;
        match group.at_stop(old) {
            AtStop::Leaves(approved) => group.voters = group.after(approved.change()),
            AtStop::Stays => group.voters[position].assessment.contact = Contact::Silent,
            AtStop::Waits => panic!("no voter is behind"),
        }
        group.voters.len()
    };
    order.iter().map(stop).collect()
}

#[test]
fn a_stop_leaves_no_pair_and_no_quorum_without_a_disk() {
    assert_eq!(stop_in_turn(&mixed("ddddd"), &[0, 1, 2, 3]), [4, 3, 3, 1]);
    assert_eq!(stop_in_turn(&mixed("ddm"), &[0, 1]), [3, 3]);
    assert_eq!(stop_in_turn(&mixed("dddmm"), &[0]), [3]);

    let members = mixed("dmd");
    let mut group = group(&members[..2], 1, 5);
    assert_eq!(group.replace(members[0].member, Reason::Stop), None);
    group.ready.push(members[2]);
    let change = group.replace(members[0].member, Reason::Stop).unwrap();
    assert_eq!(change.new, [members[2].member]);
}

#[test]
fn voters_that_all_stop_together_keep_their_votes() {
    let mut members = mixed("ddd");
    for member in &mut members {
        member.assessment.is_stopping = true;
    }
    assert_eq!(
        group(&members, 3, 5).at_stop(members[0].member),
        AtStop::Stays
    );
}

#[test]
fn only_voters_in_memory_are_removed_after_a_short_absence() {
    for (kinds, expected) in [("ddddd", 5), ("dddmm", 3), ("mmmmm", 3)] {
        let mut group = group(&mixed(kinds), 5, 5);
        keep_away(&mut group, 3, Absence::Short);
        keep_away(&mut group, 4, Absence::Short);
        assert_eq!(settle(&mut group).len(), expected, "{kinds}");
    }
}

#[test]
fn the_expected_number_counts_only_without_a_durable_majority() {
    for (kinds, voters, expected) in [("dmm", 1, 1), ("ddm", 2, 2), ("dmm", 2, 3)] {
        let mut group = group(&mixed(kinds), voters, 5);
        group.expected = 3;
        assert_eq!(settle(&mut group).len(), expected, "{kinds}");
    }
}

#[test]
fn growth_keeps_the_zones_that_the_group_survives_unless_it_was_asked_for() {
    for (zones, asked, expected) in [
        ("abcaa", 0, 3),
        ("abcaa", 5, 5),
        ("abcab", 0, 5),
        ("aabbb", 0, 5),
        // A swap spreads these three voters, and five would not survive the loss of zone a.
        ("aabac", 0, 3),
    ] {
        let mut group = group(&zoned(zones), 3, 5);
        group.asked = asked;
        assert_eq!(settle(&mut group).len(), expected, "{zones}");
    }
}

#[test]
fn peers_in_memory_get_votes_in_a_durable_group_only_on_request() {
    for (kinds, voters, asked, expected) in [
        ("dmmmm", 1, 0, 1),
        ("dmm", 1, 2, 3),
        ("ddmmm", 1, 3, 3),
        ("dmmmm", 1, 5, 5),
        ("ddmmm", 1, 0, 1),
        ("ddmmm", 2, 0, 2),
        ("dddmm", 1, 0, 3),
        ("dddmm", 3, 0, 3),
        ("dddmm", 3, 5, 5),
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
        keep_away(&mut group, 0, Absence::Long);
        assert_eq!(settle(&mut group).len(), expected, "{capacity}");
    }
}

#[test]
fn no_guarantee_rests_on_a_voter_whose_profile_is_unknown() {
    let mut members = mixed("dddmd");
    members[2].is_known = false;
    members[2].is_pinned = true;
    assert_eq!(without(&members, &[1, 2, 4], 0).len(), 5);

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
        let removal = group(&members, members.len(), 5).remove(&[members[0].member], Reason::Order);
        assert_eq!(removal.unwrap().change().old.len(), expected, "{kinds}");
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
        let has_durable_majority = |voters: &[Candidate<'_>]| 2 * durable(voters) > voters.len();
        let was_durable = has_durable_majority(&group.voters);
        let least = (voters - 1) | 1;
        prop_assert!((least..=target.max(voters)).contains(&settle(&mut group).len()));
        let is_pinned = group.voters.iter().any(|voter| voter.is_pinned);
        prop_assert!(has_durable_majority(&group.voters) || !was_durable || is_pinned);
    }
}
