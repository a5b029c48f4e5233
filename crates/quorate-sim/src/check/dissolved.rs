//! Checks split-brain resolution: a history is dissolved only by its own log, into one that
//! outlives it, and never returns.
//!
//! A peer dissolves a history only if that history's committed log says so, and names the same
//! target. The target must exist, and must either be used or have the lower id, so that two
//! histories never dissolve into each other. A peer with a tombstone never again votes or acks in
//! that history, and never bootstraps another one.

use quorate_core::{
    DiskWrite, GenesisId, HistoryStatus, Member,
    wire::{Control, Envelope, Message},
};

use super::synced::DurableLog;
use crate::util::{text::text, violation::Found};

/// Checks a dissolve entry that has just committed, given the status of the target history.
pub(crate) fn judge_end(
    genesis: GenesisId,
    into: GenesisId,
    target_status: Option<HistoryStatus>,
) -> Result<(), Found> {
    let lower = into < genesis || target_status.is_some_and(HistoryStatus::is_used);
    if lower && target_status.is_some() {
        return Ok(());
    }
    Err(Found::new(
        "dissolves-downwards",
        text!(
            "{} dissolves into {}, whose status is {}",
            genesis,
            into,
            target_status
        ),
    ))
}

/// Checks a peer's dissolution of a history against the status in its committed log.
pub(crate) fn judge_burial(
    genesis: GenesisId,
    into: GenesisId,
    status: Option<HistoryStatus>,
) -> Result<(), Found> {
    if status == Some(HistoryStatus::Dissolved { into }) {
        return Ok(());
    }
    Err(Found::new(
        "dissolved-by-its-own-log",
        text!(
            "a peer dissolves {} into {}, but its log gives the status {}",
            genesis,
            into,
            status
        ),
    ))
}

/// Checks that `me` does not bootstrap after it has dissolved a history, because it then knows that
/// another one exists.
pub(crate) fn judge_founding(
    me: Member,
    write: &DiskWrite,
    log: Option<&DurableLog>,
) -> Result<(), Found> {
    let DiskWrite::Genesis(genesis) = write else {
        return Ok(());
    };
    let own = genesis.voters.first() == Some(&me);
    if own && log.is_some_and(|log| !log.tombstones.is_empty()) {
        let id = genesis.id();
        let detail = text!("{} bootstraps {} after it dissolved a history", me, id);
        return Err(Found::new("buried-for-good", detail));
    }
    Ok(())
}

/// Checks that `from` sends no vote, ack, heartbeat or commit in a history that it has dissolved.
pub(crate) fn judge_promise(
    from: Member,
    message: &Control,
    log: Option<&DurableLog>,
) -> Result<(), Found> {
    let Control::Group(Envelope { address, message }) = message else {
        return Ok(());
    };
    let promises = match message {
        Message::Voted { granted, .. } | Message::PreVoted { granted, .. } => *granted,
        Message::Ack { .. } | Message::Heartbeat { .. } | Message::Committed { .. } => true,
        _ => false,
    };
    if promises && log.is_some_and(|log| log.tombstones.contains(&address.genesis)) {
        return Err(Found::new(
            "buried-for-good",
            text!(
                "{} sends '{}' in the dissolved {}",
                from,
                message,
                address.genesis
            ),
        ));
    }
    Ok(())
}
