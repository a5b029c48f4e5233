//! Checks split-brain resolution: a history is dissolved only by its own log, into one that
//! outlives it, and never returns.
//!
//! A peer buries a history only if the committed log of that history says so, and says for which
//! other one; that one exists, and is used or has the lower id, so that no two histories ever
//! dissolve into each other. From then on nobody who has buried it promises anything in it, or
//! bootstraps another one.

use quorate_core::{
    DiskWrite, GenesisId, HistoryStatus, Member,
    wire::{Control, Envelope, Message},
};

use super::synced::DurableLog;
use crate::util::{text::text, violation::Found};

/// Judges a history that its committed log has just given up.
pub(crate) fn judge_end(
    genesis: GenesisId,
    into: GenesisId,
    fate_there: Option<HistoryStatus>,
) -> Result<(), Found> {
    let lower = into < genesis || fate_there.is_some_and(HistoryStatus::is_used);
    if lower && fate_there.is_some() {
        return Ok(());
    }
    Err(Found::new(
        "dissolves-downwards",
        text!(
            "{} dissolves into {}, whose status is {}",
            genesis,
            into,
            fate_there
        ),
    ))
}

/// Judges that a peer buries a history whose committed log says `fate`.
pub(crate) fn judge_burial(
    genesis: GenesisId,
    into: GenesisId,
    fate: Option<HistoryStatus>,
) -> Result<(), Found> {
    if fate == Some(HistoryStatus::Dissolved { into }) {
        return Ok(());
    }
    Err(Found::new(
        "dissolved-by-its-own-log",
        text!(
            "a peer dissolves {} into {}, but its log gives the status {}",
            genesis,
            into,
            fate
        ),
    ))
}

/// Judges what `me` writes, by the histories it has buried: it knows that there is another one.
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

/// Judges that `from` sends `message`, by the histories it has buried.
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
