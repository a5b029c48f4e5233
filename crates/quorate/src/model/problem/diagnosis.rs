//! Finds the problems in what a peer publishes, and words them.

use std::mem::discriminant;

use chrono::TimeDelta;
use quorate_core::{Bootstrap, PeerId, membership::Outrun};

use super::{Problem, kind::ProblemKind as Kind, problem};
use crate::{
    base::memory::{Memory, Pressure},
    model::{
        checkpoints::{Activity, Checkpoints},
        discovery::{self, DiscoveryStatus},
        stall::{ADD_MEMORY, Situation, StallReason},
        status::GroupStatus,
        voting::SPARE_VOTERS,
    },
};

/// The next step after a split brain.
pub const CHOOSE_HISTORY: &str = "choose the history to keep (after `quorate recover`, the \
    recovered one). Stop each peer of the other history, run `quorate step-aside DIR` on its data \
    directory and start it again. Writes that only that history has are lost unless you copy them \
    first with `quorate export`";

/// Returns the problems that a group's status and discovery show.
pub(crate) fn of_group(status: &GroupStatus, discovery: Option<&DiscoveryStatus>) -> Vec<Problem> {
    let found = [
        poisoned(status),
        stall(status, discovery),
        split_brain(status),
        diverged(status),
        digest_mismatch(status),
        full_disk(status),
        quota(status),
        status.outrun.map(|rates| outrun(rates, "this peer")),
        stuck_members(status),
        missing_voters(status),
        removed_voters(status).or_else(|| unused_learners(status)),
        fragile_quorum(status),
        dominant_zone(status),
        oversized_snapshot(status).or_else(|| too_small(status)),
        slow_leader(status),
        upgrade_hold(status),
    ];
    let unreached = discovery.iter().flat_map(|status| &status.problems);
    let found = found.into_iter().flatten();
    found.chain(unreached.map(of_discovery)).collect()
}

impl Problem {
    fn about(mut self, peers: &[PeerId], status: &GroupStatus) -> Self {
        let named = |peer: &PeerId| (*peer, status.names.get(*peer).cloned());
        self.members = peers.iter().map(named).collect();
        self.cause.extend(peers.iter().map(PeerId::short));
        self
    }
}

fn poisoned(status: &GroupStatus) -> Option<Problem> {
    let message = format!("this peer stopped participating: {}", status.poisoned?);
    Some(problem(Kind::Poisoned, message, status.stall()?.help()))
}

fn stall(status: &GroupStatus, discovery: Option<&DiscoveryStatus>) -> Option<Problem> {
    use StallReason::{CatchingUp, Closed, FullDisk, Lagging, Poisoned, SlowWrites};
    let mut stall = status.stall()?;
    if let Some(discovery) = discovery {
        stall = stall.with_discovery(discovery);
    }
    let kind = match stall.cause {
        CatchingUp { .. } | FullDisk | Lagging | SlowWrites => Kind::Behind,
        Closed | Poisoned(_) => Kind::Unavailable,
        _ if status.genesis.is_none() => Kind::NotJoined,
        _ => Kind::Unavailable,
    };
    let cause = format!("{:?} {}", discriminant(&stall.cause), stall.help());
    let missing = Vec::from_iter(stall.missing.iter().map(|voter| voter.peer));
    let found = problem(kind, Situation(&stall).to_string(), stall.next_step());
    Some(Problem { cause, ..found }.about(&missing, status))
}

fn split_brain(status: &GroupStatus) -> Option<Problem> {
    let (other, peers) = (status.conflict?.short(), &status.conflict_peers);
    let mut message = format!("split brain: the group also has history {other}");
    if !peers.is_empty() {
        message += &format!(" on {}", status.names.list(peers));
    }
    Some(problem(Kind::SplitBrain, message, CHOOSE_HISTORY).about(peers, status))
}

fn diverged(status: &GroupStatus) -> Option<Problem> {
    let (peer, cursor) = status.diverged?;
    let name = status.names.describe(peer);
    let found = problem(
        Kind::Diverged,
        format!("peer {name} has a different state at cursor {cursor}"),
        "a peer that differs from a majority of voters fetches their state automatically, and \
         without such a majority all peers wait; check for a mismatched program or faulty memory",
    );
    Some(found.about(&[peer], status))
}

fn digest_mismatch(status: &GroupStatus) -> Option<Problem> {
    let peers = &status.digest_mismatches;
    if peers.is_empty() {
        return None;
    }
    let names = status.names.list(peers);
    let found = problem(
        Kind::DigestMismatch,
        format!("this peer's state differs from that of {names}, and the group keeps running"),
        "find the peer that disagrees with most others in `quorate status`, and replace it by a \
         peer with an empty data directory",
    );
    Some(found.about(peers, status))
}

fn full_disk(status: &GroupStatus) -> Option<Problem> {
    status.lacks_space.then(|| {
        problem(
            Kind::FullDisk,
            "no space is left: this peer cannot lead or accept entries until space is freed",
            "enlarge the volume, or delete other files than the peer's",
        )
    })
}

fn quota(status: &GroupStatus) -> Option<Problem> {
    let limit = status.max_state_bytes.filter(|_| status.is_near_quota())?;
    let percent = u128::from(status.data_bytes) * 100 / u128::from(limit.max(1));
    let usage = format!("the state has {}, {percent} %", size(status.data_bytes));
    let limit = size(limit);
    let voter = status.describe_quota_voter();
    Some(if status.enforces_quota {
        problem(
            Kind::Quota,
            format!("{usage} of its limit of {limit}, at which writes that grow it are refused"),
            format!(
                "delete keys, or restart the voters with a higher --max-state-bytes: {voter} has \
                 the lowest"
            ),
        )
    } else {
        problem(
            Kind::Quota,
            format!("{usage} of the {limit} that a voter has memory for, and no limit is enforced"),
            "add memory, or restart the voters with --max-state-bytes",
        )
    })
}

/// Describes the rates of `peer`, which cannot keep up with the group's writes.
pub fn outrun(rates: Outrun, peer: &str) -> Problem {
    let (written, received) = (size(rates.written), size(rates.received));
    let rates = format!("the group writes {written}/s and {peer} receives {received}/s");
    problem(
        Kind::Outrun,
        format!("{rates}, so it cannot catch up"),
        "write less, or give the peer a faster link or disk",
    )
}

fn stuck_members(status: &GroupStatus) -> Option<Problem> {
    if status.stuck_members.is_empty() {
        return None;
    }
    let (mut peers, mut causes) = (Vec::new(), Vec::new());
    for (peer, reason) in &status.stuck_members {
        peers.push(*peer);
        causes.push(format!("member {} {reason}", status.names.describe(*peer)));
    }
    let next_step = "run `quorate status` there for the details";
    Some(problem(Kind::StuckMember, causes.join(", "), next_step).about(&peers, status))
}

fn missing_voters(status: &GroupStatus) -> Option<Problem> {
    let peers = Vec::from_iter(status.missing().iter().map(|voter| voter.peer));
    if peers.is_empty() {
        return None;
    }
    let noun = if peers.len() == 1 { "voter" } else { "voters" };
    let found = problem(
        Kind::MissingVoter,
        format!(
            "this peer does not reach {noun} {}",
            status.names.list(&peers)
        ),
        "start each missing voter, or restore the network to it. It counts against the quorum \
         meanwhile, so if it is gone for good, run `quorate member remove ID`",
    );
    Some(found.about(&peers, status))
}

fn removed_voters(status: &GroupStatus) -> Option<Problem> {
    let peers = &status.voting.dropped;
    if peers.is_empty() {
        return None;
    }
    let names = status.names.list(peers);
    let found = problem(
        Kind::RemovedVoter,
        format!("the group has fewer voters than before, because no peer has replaced {names}"),
        "start each of them again. If one is gone for good, run `quorate member remove ID`",
    );
    Some(found.about(peers, status))
}

/// Reports a group that is smaller than at its bootstrap, beside learners in memory.
fn unused_learners(status: &GroupStatus) -> Option<Problem> {
    let peers = &status.voting.unused;
    let had_spare = matches!(status.form, Bootstrap::Expect(voters) if voters >= SPARE_VOTERS);
    if peers.is_empty() || !had_spare {
        return None;
    }
    let names = status.names.list(peers);
    let found = problem(
        Kind::RemovedVoter,
        format!(
            "the group has fewer voters than it began with, and a learner without a data \
             directory gets no vote: {names}"
        ),
        "start a further peer with a data directory. Or start a member with `--voters 3`, if a \
         write may be acknowledged while it is on one disk",
    );
    Some(found.about(peers, status))
}

fn dominant_zone(status: &GroupStatus) -> Option<Problem> {
    let zone = status.voting.dominant_zone.as_ref()?;
    Some(problem(
        Kind::DominantZone,
        format!("the group stops if zone {zone} fails, because that has half of the votes or more"),
        "add peers in other zones, or take votes from that zone with `quorate member demote`",
    ))
}

fn fragile_quorum(status: &GroupStatus) -> Option<Problem> {
    let peers = &status.voting.in_memory;
    if peers.is_empty() {
        return None;
    }
    let names = status.names.list(peers);
    let found = problem(
        Kind::FragileQuorum,
        format!("the group stops for good if its voters without a data directory crash: {names}"),
        "give them data directories, or take their votes with `quorate member demote`",
    );
    Some(found.about(peers, status))
}

fn oversized_snapshot(status: &GroupStatus) -> Option<Problem> {
    let snapshot = status.voting.oversized?;
    let (bytes, limit) = (size(snapshot.bytes), size(snapshot.limit));
    let message = format!(
        "the state has {bytes} and this peer has memory for at most {limit}, so it does not \
         catch up"
    );
    Some(Problem {
        cause: "memory".to_owned(),
        ..problem(Kind::TooSmall, message, ADD_MEMORY)
    })
}

fn too_small(status: &GroupStatus) -> Option<Problem> {
    let limit = status.voting.own_limit?;
    let lowers_quota = status.max_state_bytes.is_none_or(|quota| limit < quota);
    (status.is_learner() && lowers_quota && limit <= status.bytes).then(|| {
        let (bytes, limit) = (size(status.bytes), size(limit));
        problem(
            Kind::TooSmall,
            format!("the state has {bytes} and this peer's limit is {limit}, so it gets no vote"),
            "give it more memory or a higher --max-state-bytes, or use a client in its place",
        )
    })
}

fn slow_leader(status: &GroupStatus) -> Option<Problem> {
    let peer = status.voting.slow_leader?;
    let name = status.names.describe(peer);
    let found = problem(
        Kind::SlowLeader,
        format!("member {name} has lost the leadership, because the other voters are much faster"),
        "check that member's link and CPU",
    );
    Some(found.about(&[peer], status))
}

fn upgrade_hold(status: &GroupStatus) -> Option<Problem> {
    let (peers, versions): (Vec<_>, Vec<_>) = status.upgrade_holds.iter().copied().unzip();
    let held = versions.into_iter().min()?;
    let message = if status.version > held {
        format!(
            "the group is at state machine version {} already, and cannot go back to {held}",
            status.version
        )
    } else {
        format!("the group does not upgrade beyond state machine version {held}")
    };
    let names = status.names.list(&peers);
    let next_step = format!("to lift the hold, restart {names} with --hold-upgrade none");
    Some(Problem {
        // The effect changes if a replay reaches an upgrade.
        cause: message.clone(),
        ..problem(Kind::UpgradeHold, message, next_step).about(&peers, status)
    })
}

fn of_discovery(found: &discovery::Problem) -> Problem {
    use discovery::Problem::{LanFailed, OtherLanPeers, RelayUnreachable, Unresolved};
    let cause = match found {
        Unresolved { host, .. } => format!("unresolved {host}"),
        // A refusal needs another step than the outage that may come before it.
        RelayUnreachable { reason } => format!("relay {}", reason.contains("denied")),
        LanFailed { .. } => "mdns".to_owned(),
        OtherLanPeers { .. } => "lan".to_owned(),
        other => other.to_string(),
    };
    // The released text has the form `MESSAGE; NEXT STEP`.
    let line = found.to_string();
    let (message, next_step) = line.split_once("; ").unwrap_or((&line, ""));
    Problem {
        cause,
        ..problem(Kind::Discovery, message, next_step)
    }
}

pub(crate) fn of_checkpoints(checkpoints: &Checkpoints) -> Option<Problem> {
    let Activity::Delayed { reason, .. } = &checkpoints.activity else {
        return None;
    };
    Some(problem(
        Kind::CheckpointDelayed,
        format!("the next checkpoint is delayed: {reason}"),
        "fix that cause, because the log grows meanwhile",
    ))
}

pub(crate) fn of_memory(memory: &Memory) -> Option<Problem> {
    if memory.reported_pressure() < Pressure::Critical {
        return None;
    }
    let (used, limit) = (memory.used()? >> 20, memory.limit()? >> 20);
    Some(problem(
        Kind::MemoryPressure,
        format!(
            "this process uses {used} of {limit} MiB of memory, and may interrupt listings, \
             exports and catch-ups"
        ),
        "raise its memory limit if that lasts",
    ))
}

/// Describes a wall clock that is `skew` ahead of the leader's.
pub(crate) fn of_clock(skew: TimeDelta) -> Problem {
    let seconds = skew.num_seconds();
    let side = if seconds > 0 { "ahead of" } else { "behind" };
    let minutes = (seconds.unsigned_abs() + 30) / 60;
    problem(
        Kind::ClockSkew,
        format!(
            "this peer's clock was {minutes} min {side} the leader's at the last write; a majority \
             of the voters must agree on when tokens and invitations expire"
        ),
        "synchronize both with NTP",
    )
}

fn size(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{:.1} kB", bytes as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.2} GB", bytes as f64 / 1e9),
    }
}
