//! The calls of procedures in a member's outbox.

use quorate_outbox::OutboxError;
use quorate_state::{collections::Outcome, unstable::call};
use serde::{Serialize, de::DeserializeOwned};

use super::{Outbox, invalid};
use crate::api::procedure::{
    Procedure,
    unstable::{decode_queued, encode_queued},
};

impl Outbox {
    /// Queues a call as [`Self::push`] queues a write. The procedure runs on this peer once the
    /// peer has a quorum, on the state of that time. Views do not show its writes before then.
    ///
    /// The call and all later writes wait for as long as this peer does not offer the procedure.
    ///
    /// # Errors
    /// [`OutboxError::Invalid`] if the arguments have no JSON, or if this peer holds a machine
    /// version without procedures. See [`OutboxError`] for the others.
    pub async fn push_call<A: Serialize, R>(
        &self,
        label: impl Into<String>,
        procedure: Procedure<A, R>,
        arguments: A,
    ) -> Result<u64, OutboxError> {
        let held = self.group.group_shared.safeguards().held_version;
        if held.is_some_and(|version| version < call::VERSION) {
            return Err(invalid(
                "procedures need machine version 5; lift the upgrade hold",
            ));
        }
        let arguments = serde_json::to_string(&arguments).map_err(invalid)?;
        self.queue
            .push(label.into(), encode_queued(procedure.name(), &arguments))
            .await
    }

    /// Returns the result of the decided call `id`, also after a restart. Does no I/O.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`] or [`OutboxError::Pending`]. [`OutboxError::NoResult`] if the call
    /// was refused, or the write is no call of `procedure`.
    pub fn call_result<A, R: DeserializeOwned>(
        &self,
        id: u64,
        procedure: Procedure<A, R>,
    ) -> Result<R, OutboxError> {
        let entry = self.queue.get(id).ok_or(OutboxError::Unknown(id))?;
        let receipt = entry.receipt.as_ref().ok_or(OutboxError::Pending(id))?;
        let no_result = |reason| OutboxError::NoResult { id, reason };
        if decode_queued(&entry.payload).is_none_or(|(name, _)| name != procedure.name()) {
            return Err(no_result(format!("it is no call of {}", procedure.name())));
        }
        match receipt.detail.as_deref().map(Outcome::decode) {
            Some(Ok(Outcome::Call(Ok(json)))) => {
                serde_json::from_str(json).map_err(|error| no_result(error.to_string()))
            }
            _ => Err(no_result(receipt.refusal.clone().unwrap_or_default())),
        }
    }
}
