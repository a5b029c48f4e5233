//! Checks that a peer's queues and retained log stay within their limits.

use quorate_core::{GroupProfile, GroupView, Role, Term, limits};

use crate::util::violation::Found;

/// The state of this checker for one run of a peer's process.
#[derive(Debug, Default)]
pub(crate) struct Bounds {
    /// While the peer leads: its term, and the bytes of uncommitted entries when it became leader.
    led: Option<(Term, usize)>,
}

impl Bounds {
    /// Checks one peer.
    pub(crate) fn observe(&mut self, view: &GroupView<'_>) -> Result<(), Found> {
        let term = view.ballot.term;
        self.led = (view.role == Role::Leader).then(|| {
            let begun = self.led.filter(|(led, _)| *led == term);
            begun.unwrap_or((term, view.uncommitted_bytes))
        });
        // The commit index is not stored. Until a restarted leader learns of a commit, its whole
        // recovered log counts as uncommitted.
        let has_heard = view.commit > view.base.index;
        let recovered = self.led.map_or(0, |(_, bytes)| bytes);
        judge(view, if has_heard { 0 } else { recovered })
    }
}

/// Checks one peer. `recovered` is the size of the uncommitted log that it may have inherited.
pub(crate) fn judge(view: &GroupView<'_>, recovered: usize) -> Result<(), Found> {
    let configuration = view.configuration;
    let half = configuration.voters.len().max(configuration.outgoing.len());
    // The entry that reaches the limit may be the largest one.
    let uncommitted = limits::UNCOMMITTED_BYTES.max(recovered) + limits::COMMAND + 64;
    // A leader also holds the other peers' proposals, and every peer has pending reads.
    let waiting = match view.role {
        Role::Leader => limits::ORDERED + limits::WAITING,
        _ => limits::WAITING * 2,
    };
    let snapshots = view.snapshots().len();
    let (frames, flying) = match view.role {
        Role::Leader => view.in_flight(),
        _ => (0, 0),
    };
    // The last append may exceed the rest of the window.
    let window = limits::INFLIGHT_BYTES + limits::APPEND_BYTES + limits::COMMAND;
    let sound = view.uncommitted_bytes <= uncommitted
        && view.staged_bytes <= limits::STAGED_BYTES
        && view.waiting <= waiting
        && snapshots <= limits::SNAPSHOTS
        && frames <= limits::INFLIGHT_FRAMES
        && flying <= window
        && configuration.learners.len() <= limits::LEARNERS
        && half <= limits::VOTERS;
    if sound {
        return Ok(());
    }
    let all = [
        (
            "bytes of uncommitted entries",
            view.uncommitted_bytes,
            uncommitted,
        ),
        (
            "bytes of staged entries",
            view.staged_bytes,
            limits::STAGED_BYTES,
        ),
        ("waiting requests", view.waiting, waiting),
        ("snapshots", snapshots, limits::SNAPSHOTS),
        (
            "appends in flight to one member",
            frames,
            limits::INFLIGHT_FRAMES,
        ),
        ("bytes in flight to one member", flying, window),
        ("learners", configuration.learners.len(), limits::LEARNERS),
        (
            "voters in one half of a configuration",
            half,
            limits::VOTERS,
        ),
    ];
    let beyond = all.into_iter().find(|(_, has, limit)| has > limit);
    let (what, has, limit) = beyond.expect("one of them was beyond its limit");
    let detail = format!("{has} {what}, but the limit is {limit}");
    Err(Found::new("bounded", detail))
}

/// Checks a peer that has been idle for longer than a snapshot's lifetime.
pub(crate) fn observe_idle(view: &GroupView<'_>, profile: &GroupProfile) -> Result<(), Found> {
    let applied = view.applied.index.since(view.base.index);
    // Compaction runs in steps, so the log may exceed its retention, but not by a factor of two.
    let most = profile.reserve_entries.saturating_mul(2) + 64;
    if !profile.keep_log && applied > most {
        return Err(Found::new(
            "bounded",
            format!(
                "{applied} applied entries in an idle log, with a retention limit of {}",
                profile.reserve_entries
            ),
        ));
    }
    let (bytes, reserve) = (view.log_bytes(), profile.reserve_bytes);
    if !profile.keep_log && bytes > reserve.saturating_mul(2) + limits::COMMAND as u64 {
        return Err(Found::new(
            "bounded",
            format!("{bytes} bytes in an idle log, with a retention limit of {reserve}"),
        ));
    }
    if view.waiting > 0 {
        return Err(Found::new(
            "bounded",
            format!("{} requests are still pending", view.waiting),
        ));
    }
    Ok(())
}
