//! Text for users: ids, sizes, counts and descriptions of a peer's status.

pub(crate) mod encoding;
pub(crate) mod parse;

use chrono::{DateTime, Local};
use quorate::{
    Checkpoints, Cursor, GroupStatus, LearnerReason, LinkState, Network, PeerStatus, Role,
    StallReason, checkpoints::Activity, discovery::DiscoveryStatus,
};

/// The next step after a split brain.
pub(crate) const CONFLICT: &str = "choose the history to keep (after `quorate recover`, the \
    recovered one). Stop each peer of the other history, run `quorate step-aside DIR` on its data \
    directory and start it again. Writes that only that history has are lost unless you copy them \
    first with `quorate export`";

/// What to do where peers have different data at one cursor.
pub(crate) const DIVERGED: &str = "a peer that differs from a majority of voters fetches their \
    state automatically, and without such a majority all peers wait; check for a mismatched \
    program or faulty memory";

/// The JSON value of a link to a peer that discovery does not report. Programs compare it.
pub(crate) const UNDISCOVERED: &str = "out of sight";

/// Says what an acknowledged write survives.
pub(crate) fn durability(network: &Network) -> &'static str {
    if network.recovery().is_none() {
        "memory: survives while a majority keeps running"
    } else {
        "disk: survives power loss and the end of every process, if most voters are on disk"
    }
}

/// Says up to where the state is kept in a checkpoint, or what keeps it from that; nothing where
/// there is neither.
pub(crate) fn checkpoint(checkpoints: &Checkpoints, status: &GroupStatus) -> Option<String> {
    let latest = checkpoints.latest();
    let failure = checkpoints.failure.as_ref();
    // What is kept is of no use as long as the peer could not take it up.
    if status.applied == Cursor::ZERO
        && let Some(failure) = failure
    {
        return Some(format!("this peer has no state yet: {}", failure.text));
    }
    let trouble = match &checkpoints.activity {
        Activity::Delayed { reason, .. } => Some(format!("delayed: {reason}")),
        // What was kept may be there, and not be readable.
        _ if latest.is_none() => failure.map(|failure| format!("failed: {}", failure.text)),
        _ => None,
    };
    let latest = latest.map(|latest| format!("at cursor {}", latest.about.cursor));
    match (latest, trouble) {
        (Some(latest), Some(trouble)) => Some(format!("{latest}; next checkpoint {trouble}")),
        (latest, trouble) => latest.or(trouble),
    }
}

/// Shows a time as it is here.
pub(crate) fn time(time: &str) -> String {
    match DateTime::parse_from_rfc3339(time) {
        Ok(time) => time.with_timezone(&Local).format("%F %T").to_string(),
        Err(_) => time.to_owned(),
    }
}

/// Returns what a peer is in its group, in one word.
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

/// Says why a group is stalled, if it is: the missing peers, the duration and the next step.
pub(crate) fn stall(status: &GroupStatus, discovery: Option<&DiscoveryStatus>) -> Option<String> {
    let mut stall = status.stall()?;
    if let Some(discovery) = discovery {
        stall = stall.with_discovery(discovery);
    }
    // The group is available; only this peer lags.
    let elsewhere = matches!(stall.cause, StallReason::CatchingUp { .. });
    (!elsewhere).then(|| stall.to_string())
}

/// Says what is wrong with the disk of a peer's log, if anything is.
pub(crate) fn disk(status: &GroupStatus) -> Option<&'static str> {
    let text = "no space is left: this peer cannot lead or accept entries until space is freed";
    status.lacks_space.then_some(text)
}

/// Says how the link to a peer stands.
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

/// Shortens an id for people, unless they want all of it.
pub(crate) fn id(id: &str, full: bool) -> &str {
    if full { id } else { id.get(..10).unwrap_or(id) }
}

/// Says how much so many bytes are.
pub(crate) fn size(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.2} GB", bytes as f64 / 1e9),
    }
}

/// Says how many of something there are.
pub(crate) fn count(n: u64, what: &str) -> String {
    match what.strip_suffix('y') {
        _ if n == 1 => format!("1 {what}"),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{n} {stem}ies"),
        _ => format!("{n} {what}s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_readable() {
        assert_eq!(size(999), "999 B");
        assert_eq!(size(10_800_000), "10.8 MB");
    }
}
