//! Descriptions of a peer's status, for responses and for the log of `quorate up`.

use quorate::{
    Checkpoints, Cursor, GroupStatus, LearnerReason, LinkState, Network, PeerStatus, Role,
    checkpoints::Activity,
};

/// The JSON value of a link to a peer that discovery does not report. Programs compare it.
pub const UNDISCOVERED: &str = "out of sight";

/// Says what an acknowledged write survives.
pub fn durability(network: &Network) -> &'static str {
    if network.recovery().is_none() {
        "memory: survives while a majority keeps running"
    } else {
        "disk: survives power loss and the end of every process, if most voters are on disk"
    }
}

/// Describes the latest checkpoint and any problem with the next one. Returns `None` if there is no
/// checkpoint and no problem.
pub(crate) fn checkpoint(checkpoints: &Checkpoints, status: &GroupStatus) -> Option<String> {
    let latest = checkpoints.latest();
    let failure = checkpoints.failure.as_ref();
    // A checkpoint is of no use while the peer has failed to load it.
    if status.applied == Cursor::ZERO
        && let Some(failure) = failure
    {
        return Some(format!("this peer has no state yet: {}", failure.text));
    }
    let trouble = match &checkpoints.activity {
        Activity::Delayed { reason, .. } => Some(format!("delayed: {reason}")),
        // A checkpoint may exist on disk but be unreadable.
        _ if latest.is_none() => failure.map(|failure| format!("failed: {}", failure.text)),
        _ => None,
    };
    let latest = latest.map(|latest| format!("at cursor {}", latest.about.cursor));
    match (latest, trouble) {
        (Some(latest), Some(trouble)) => Some(format!("{latest}; next checkpoint {trouble}")),
        (latest, trouble) => latest.or(trouble),
    }
}

/// Returns the peer's role in its group, as one word.
pub(crate) fn role(status: &GroupStatus) -> &'static str {
    if status.is_learner() {
        return "learner";
    }
    if !status.is_voter() {
        return "joiner";
    }
    match status.role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}

/// Describes the state of the link to a peer.
pub(crate) fn link(peer: &PeerStatus) -> String {
    let state = match peer.link {
        LinkState::Up => "up",
        LinkState::Down => "down",
        _ if peer.said_goodbye() => return "stopped".to_owned(),
        _ => UNDISCOVERED,
    };
    match peer.ended {
        Some(code) if peer.link != LinkState::Up => format!("{state}: {}", code.reason()),
        _ => state.to_owned(),
    }
}

/// Says why a learner does not vote.
pub(crate) fn learner_reason(why: LearnerReason) -> &'static str {
    match why {
        LearnerReason::NotCaughtUp => "still catching up",
        LearnerReason::NotSteady => "recently unresponsive",
        LearnerReason::Enough => "the group has enough voters",
        LearnerReason::Odd => "waiting for a second learner, to keep the number of voters odd",
        LearnerReason::Leaving => "leaving the group",
        LearnerReason::Reader => "configured as read-only",
        LearnerReason::Stranger => {
            "joined from another machine with only the group's name, and needs a ticket to vote"
        }
        LearnerReason::OtherVersion => "does not support the active state machine version",
        LearnerReason::Next => "next to be promoted",
    }
}
