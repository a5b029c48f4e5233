use super::*;

const ROLES: [(Role, &str); 4] = [
    (Role::Follower, "follower"),
    (Role::PreCandidate, "pre-candidate"),
    (Role::Candidate, "candidate"),
    (Role::Leader, "leader"),
];

fn name(role: Role) -> &'static str {
    let named = ROLES.iter().find(|(other, _)| *other == role);
    named.expect("all four are there").1
}

fn words(cause: Cause) -> &'static str {
    match cause {
        Cause::ElectionTimeout => "an election timeout",
        Cause::TimeoutNow => "TimeoutNow from the leader",
        Cause::PreVotes => "a quorum would vote for it",
        Cause::Votes => "votes of a quorum, its own durable",
        Cause::LeaderHeard => "a leader of its term",
        Cause::HigherTerm => "a higher term",
        Cause::VoteGiven => "it votes for another candidate",
        Cause::NotVoter => "it is no longer a voter",
        Cause::NoQuorum => "no contact with a quorum",
        Cause::Removed => "its removal is committed",
        Cause::Left => "it has left the group",
        Cause::NoSpace => "its disk is full",
        Cause::StateLost => "its state is lost",
        Cause::Poisoned => "the group is poisoned",
    }
}

/// Draws the table, role by role.
fn diagram() -> String {
    let mut lines = Vec::new();
    for (role, title) in ROLES {
        lines.push(title.to_owned());
        for transition in TRANSITIONS
            .iter()
            .filter(|transition| transition.from == role)
        {
            let (cause, to) = (words(transition.cause), name(transition.to));
            lines.push(format!("  {cause:<35} -> {to:<13}  {}", transition.source));
        }
    }
    lines.join("\n")
}

#[test]
fn the_header_draws_the_table() {
    let header: Vec<&str> = include_str!("../role.rs")
        .lines()
        .skip_while(|line| *line != "//! ```text")
        .skip(1)
        .take_while(|line| *line != "//! ```")
        .map(|line| line.trim_start_matches("//! "))
        .collect();
    let drawn = diagram();
    // Seen with `--nocapture`.
    println!("{drawn}");
    assert_eq!(header.join("\n"), drawn, "the diagram is:\n{drawn}");
}

#[test]
fn a_cause_leads_from_a_role_to_one_other_and_all_roles_can_be_reached() {
    for (number, transition) in TRANSITIONS.iter().enumerate() {
        let again =
            |other: &Transition| (other.from, other.cause) == (transition.from, transition.cause);
        assert!(
            !TRANSITIONS[number + 1..].iter().any(again),
            "{transition:?}"
        );
    }
    let mut reached = vec![Role::Follower];
    for _ in ROLES {
        for transition in TRANSITIONS {
            if reached.contains(&transition.from) && !reached.contains(&transition.to) {
                reached.push(transition.to);
            }
        }
    }
    assert_eq!(reached.len(), ROLES.len());
}

#[test]
fn only_a_candidate_with_a_quorum_s_votes_begins_to_lead() {
    let transitions: Vec<&Transition> = TRANSITIONS
        .iter()
        .filter(|transition| transition.to == Role::Leader)
        .collect();
    assert_eq!(transitions.len(), 1);
    assert_eq!(
        (transitions[0].from, transitions[0].cause),
        (Role::Candidate, Cause::Votes)
    );
}
