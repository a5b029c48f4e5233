//! Structured logging of events, under a few stable `tracing` targets.
//!
//! The crate's public documentation lists the targets. Only rare events that matter to an operator
//! are logged at INFO or above. A repeating event, such as a peer that is refused at every dial, is
//! logged at that level only once. The monitor logs the conditions that last.

use quorate_core::{CloseCode, Event, GroupEvent, PeerId, Refusal};
use tracing::{debug, error, info, trace, warn};

/// The targets, as log filters name them.
const GROUP: &str = "quorate::group";
const LINK: &str = "quorate::link";
const SYNC: &str = "quorate::sync";

/// Logs a link event. `news` is true if a refusal is not a repeat.
pub(super) fn link(event: &Event, news: bool) {
    match event {
        Event::PeerUp { peer } => debug!(target: LINK, peer = peer.short(), "link established"),
        Event::PeerDown { peer, code } => {
            let why = code.map(CloseCode::reason);
            debug!(target: LINK, peer = peer.short(), why, "link closed");
        }
        Event::PeerRefused { peer, code } if news => {
            warn!(target: LINK, peer = peer.short(), why = code.reason(), "peer refused");
        }
        Event::PeerRefused { peer, code } => {
            let why = code.reason();
            debug!(target: LINK, peer = peer.short(), why, "peer refused again");
        }
        Event::IncarnationEnded => {
            warn!(target: LINK, "the data directory is stale or a copy: its incarnation has ended");
        }
        _ => {}
    }
}

pub(super) fn dial_failed(peer: PeerId, why: &str) {
    debug!(target: LINK, peer = peer.short(), why, "dial failed");
}

pub(super) fn endpoint_closed(why: &str) {
    error!(target: LINK, why, "the endpoint closed: this peer is stopping");
}

/// Logs an event of the group called `label`.
pub(super) fn group(label: &str, event: &GroupEvent) {
    match event {
        GroupEvent::Formed { genesis } => {
            info!(target: GROUP, group = label, %genesis, "bootstrapped or joined the group");
        }
        GroupEvent::Dissolved { genesis, into } => {
            let what = "split brain resolved: discarding this empty history for another one";
            info!(target: GROUP, group = label, %genesis, %into, "{what}");
        }
        GroupEvent::LeaderChanged { term, leader } => match leader {
            Some(leader) => {
                let leader = leader.peer.short();
                info!(target: GROUP, group = label, term = term.0, leader, "leader elected");
            }
            None => debug!(target: GROUP, group = label, term = term.0, "no leader is known"),
        },
        GroupEvent::RoleChanged { term, role } => {
            debug!(target: GROUP, group = label, term = term.0, ?role, "role changed");
        }
        GroupEvent::ConfigurationChanged {
            configuration,
            committed,
        } => {
            let (voters, learners) = (configuration.voters.len(), configuration.learners.len());
            if *committed && !configuration.is_joint() {
                info!(target: GROUP, group = label, voters, learners, "membership changed");
            } else {
                debug!(target: GROUP, group = label, ?configuration, committed,
                    "membership change in progress"
                );
            }
        }
        GroupEvent::Left => info!(target: GROUP, group = label, "this peer left the group"),
        GroupEvent::CommittedTruncationRefused { peer } => {
            let what = "refused a leader's request to truncate committed entries";
            error!(target: GROUP, group = label, peer = peer.short(), "{what}");
        }
        GroupEvent::StateLost { at, text } => {
            let what = "the state machine panicked: rebuilding its state";
            error!(target: GROUP, group = label, after = %at, text, "{what}");
        }
        GroupEvent::Upgraded { version } => {
            // A restart replays an old upgrade, so the line does not announce a change.
            info!(target: GROUP, group = label, version, "state machine version in effect");
        }
        GroupEvent::CannotRun { version, runs } => {
            let what = "this peer's state machine does not support the active version";
            error!(target: GROUP, group = label, version, %runs, "{what}");
        }
        GroupEvent::SnapshotWithheld { peer, version, .. } => {
            let what = "a peer's release cannot read this group's snapshots: upgrade that peer";
            warn!(target: GROUP, group = label, peer = peer.short(), version, "{what}");
        }
        _ => sync(label, event),
    }
}

/// Logs an event of a snapshot or a catch-up.
fn sync(label: &str, event: &GroupEvent) {
    match event {
        GroupEvent::SessionStarted { session } => {
            info!(target: SYNC, group = label, session = session.0, "catch-up started");
        }
        GroupEvent::RestoreStarted {
            session,
            anchor,
            items,
            bytes,
            providers,
            confirmed,
        } => {
            let session = session.0;
            debug!(
                target: SYNC, group = label, session, %anchor, items, bytes, providers, confirmed,
                "restoring"
            );
        }
        GroupEvent::RestoreProgress {
            from,
            verified,
            total,
            ..
        } => {
            trace!(target: SYNC, group = label, from = from.short(), verified, total, "restored");
        }
        GroupEvent::ProviderSetAside { peer, reason } if *reason == Refusal::WrongChunk => {
            let what = "a provider sent a chunk that failed verification";
            warn!(target: SYNC, group = label, peer = peer.short(), "{what}");
        }
        GroupEvent::ProviderSetAside { peer, reason } => {
            debug!(target: SYNC, group = label, peer = peer.short(), ?reason,
                "backing off from a provider"
            );
        }
        GroupEvent::Restored { session, anchor } => {
            let session = session.0;
            debug!(target: SYNC, group = label, session, %anchor, "snapshot installed");
        }
        GroupEvent::CaughtUp { session, applied } => {
            let session = session.0;
            info!(target: SYNC, group = label, session, %applied, "caught up");
        }
        GroupEvent::InDoubt { anchor, doubt } => {
            error!(target: SYNC, group = label, %anchor, ?doubt,
                "state diverged: no longer applying entries"
            );
        }
        GroupEvent::DoubtLifted => info!(target: SYNC, group = label, "divergence cleared"),
        GroupEvent::SnapshotCut { anchor, items } => {
            debug!(target: SYNC, group = label, %anchor, items, "snapshot taken for a catch-up");
        }
        GroupEvent::SnapshotForgotten { anchor } => {
            debug!(target: SYNC, group = label, %anchor, "snapshot released");
        }
        GroupEvent::FetchRefused { peer, reason } => {
            debug!(target: SYNC, group = label, peer = peer.short(), ?reason,
                "snapshot request refused"
            );
        }
        other => debug!(target: SYNC, group = label, event = ?other, "group event"),
    }
}
