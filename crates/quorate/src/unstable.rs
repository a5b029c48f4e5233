//! Items that only Quorate's other crates use. This module has no stable API.

use quorate_core::GenesisId;
use quorate_state::{
    collections::outbox::{Action, Device, Position},
    unstable::guard::Guard,
};

use crate::api::{
    group::Group,
    outbox_batch::{BatchError, Decision},
    write::Write,
};

pub use crate::api::client::{register_client, release_client};
pub use crate::api::queue::turn::Turn;

/// Sets the checks of `write` that are decided in the log. Has no effect after the first poll.
pub fn guarded<I, O>(write: Write<I, O>, guard: Guard) -> Write<I, O> {
    write.guarded(guard)
}

/// As [`Group::submit_outbox`], with a guard around each write.
pub async fn submit_outbox(
    group: &Group,
    device: (Device, Guard),
    history: Option<GenesisId>,
    acknowledged: Position,
    writes: &[([u8; 16], Action<'_>)],
) -> Result<(GenesisId, Vec<Decision>), BatchError> {
    (group.submit_guarded_outbox(device, history, acknowledged, writes)).await
}
