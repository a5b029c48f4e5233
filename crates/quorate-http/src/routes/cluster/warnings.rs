//! The messages about the quota, lag, stuck members, clocks, upgrade holds and digest mismatches,
//! for the status and the log.

use quorate::{
    GroupStatus, PeerId,
    access::{Access, unstable::clock_skew},
    catch_up::Outrun,
};
use quorate_api::text::size;

/// Describes a state that has reached 80 % of its limit.
pub fn quota_warning(status: &GroupStatus) -> Option<String> {
    let limit = status.max_state_bytes.filter(|_| status.is_near_quota())?;
    let percent = u128::from(status.data_bytes) * 100 / u128::from(limit.max(1));
    let (bytes, limit) = (size(status.data_bytes), size(limit));
    Some(if status.enforces_quota {
        format!(
            "the state has {bytes}, {percent} % of its limit of {limit}, at which writes that grow \
             it are refused; delete keys, or restart the voters with a higher --max-state-bytes"
        )
    } else {
        format!(
            "the state has {bytes}, {percent} % of the {limit} that a voter has memory for, and \
             no limit is enforced; add memory, or restart the voters with --max-state-bytes"
        )
    })
}

/// Describes a peer that cannot keep up with the group's writes.
pub fn lag_warning(status: &GroupStatus) -> Option<String> {
    status.outrun.map(|rates| outrun(rates, "this peer"))
}

/// Describes the rates of `peer`, which cannot keep up with the group's writes.
pub(super) fn outrun(rates: Outrun, peer: &str) -> String {
    let (written, received) = (size(rates.written), size(rates.received));
    format!(
        "the group writes {written}/s and {peer} receives {received}/s, so it cannot catch up; \
         write less, or give the peer a faster link or disk"
    )
}

/// Names the stuck members and their causes.
pub fn stuck_warning(status: &GroupStatus) -> Option<String> {
    let members = status.stuck_members.iter();
    let members = members.map(|(peer, reason)| format!("member {} {reason}", peer.short()));
    let members = Vec::from_iter(members).join(", ");
    (!members.is_empty()).then(|| format!("{members}; run `quorate status` there for the details"))
}

/// Describes a wall clock that differs from the leader's.
pub fn clock_warning(access: &Access) -> Option<String> {
    let seconds = clock_skew(access)?.num_seconds();
    let side = if seconds > 0 { "ahead of" } else { "behind" };
    Some(format!(
        "this peer's clock was {} min {side} the leader's at the last write, so the two disagree \
         on when tokens and invitations expire; synchronize both with NTP",
        (seconds.unsigned_abs() + 30) / 60
    ))
}

/// Names the members that hold upgrades.
pub fn upgrade_hold(status: &GroupStatus) -> Option<String> {
    let version = status.upgrade_holds.iter().map(|it| it.1).min()?;
    let peers = names(status.upgrade_holds.iter().map(|it| it.0));
    let effect = if status.version > version {
        format!(
            "the group is at state machine version {} already, and cannot go back to {version}",
            status.version
        )
    } else {
        format!("the group does not upgrade beyond state machine version {version}")
    };
    Some(format!(
        "{effect}; to lift the hold, restart {peers} with --hold-upgrade none"
    ))
}

/// Names the members whose states differ from this peer's.
pub fn digest_mismatch(status: &GroupStatus) -> Option<String> {
    let peers = names(status.digest_mismatches.iter().copied());
    (!peers.is_empty()).then(|| {
        format!(
            "this peer's state differs from that of {peers}, and the group keeps running; find the \
             peer that disagrees with most others in `quorate status`, and replace it by a peer \
             with an empty data directory"
        )
    })
}

fn names(peers: impl Iterator<Item = PeerId>) -> String {
    Vec::from_iter(peers.map(|it| it.short())).join(", ")
}
