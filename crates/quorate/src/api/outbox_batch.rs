//! [`Group::submit_outbox`], which proposes one batch of a device's outbox. This module has no
//! stable API.
//!
//! The commands are pipelined, so a batch costs one round trip. The state machine applies a write
//! only right after its predecessor, so a command that is lost or overtaken does no harm. The call
//! of a procedure must see the earlier writes, so it costs a round trip of its own.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream::FuturesOrdered};
use quorate_core::{Cursor, GenesisId};
use quorate_state::collections::{
    Command, Outcome, Raw,
    outbox::{Action, Device, Position, Reply, Step, Verdict, has_lost, position},
};
use quorate_state::unstable::{devices::WITHDRAWN, guard::Guard};
use tokio::time::Instant;

use super::{
    application::newer_member,
    collection::handle::Handle,
    group::Group,
    procedure::{
        error::CallError,
        target::{Key, Target},
        unhandled::is_refused,
        unstable::{Sender, decode_queued},
    },
    read::Read,
    upgrade,
    write::{Committed, Write, WriteError},
};
use crate::limits::COMMAND;

/// The machine version that has the records of outboxes.
const VERSION: u32 = 3;

/// The final result of one write of a batch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Decision {
    /// The entry that decided the write.
    pub cursor: Cursor,
    /// What happened.
    pub verdict: Verdict,
    /// The encoded outcome, or the reason of a skip. `None` if that was too long to store.
    pub detail: Option<Bytes>,
}

/// The reason why no write of a batch has a result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The group's record contradicts the device. Final.
    #[error("the group has other writes of this device: a copy of the outbox has been used")]
    Diverged,
    /// The group has another history than the device knows. Final.
    #[error("the group has another history than the one that this outbox has written to")]
    OtherHistory,
    /// An operator has retired the device. Final.
    #[error("an operator has retired this device")]
    Retired,
    /// The group cannot store another device or another receipt.
    #[error(
        "the group has reached its limit of devices, or of receipts for this device; \
         see `quorate device list`"
    )]
    Full,
    /// The batch may be sent again.
    #[error(transparent)]
    Write(#[from] WriteError<()>),
    /// This peer does not offer the procedure of the first write. Another peer may.
    #[error("this peer does not offer the procedure {0:?}: add it, or withdraw the call")]
    NotOffered(String),
    /// The first write calls this procedure, and has timed out. The batch may be sent again.
    #[error(
        "the call of {0:?} has not completed in time: if the peer's log says that it is too slow, \
         raise the timeout, or withdraw the call"
    )]
    SlowCall(String),
}

/// A write of a batch that calls a procedure.
#[derive(Clone, Copy)]
struct QueuedCall<'a> {
    step: Step<'static>,
    chain: [u8; 16],
    name: &'a str,
    arguments: &'a str,
}

impl Decision {
    /// Returns the reason why the write was refused, or `None` if it was applied.
    pub fn refusal(&self) -> Option<String> {
        let detail = self.detail.as_deref().unwrap_or_default();
        Some(match (self.verdict, Outcome::decode(detail)) {
            (Verdict::Applied, _) => return None,
            (Verdict::Skipped, _) if detail.is_empty() => "the write was withdrawn".to_owned(),
            (Verdict::Skipped, _) => String::from_utf8_lossy(detail).into_owned(),
            (_, Ok(Outcome::Refused(refusal))) => refusal.to_string(),
            (_, Ok(Outcome::Call(Err((failure, message))))) => {
                CallError::stored(failure, message).to_string()
            }
            (Verdict::ConditionFailed, _) => "a condition did not hold".to_owned(),
            _ => "the write was refused".to_owned(),
        })
    }
}

impl Group {
    /// Proposes `writes`, each with its chain, which follow the position `acknowledged`. Without
    /// writes, checks that position and drops the receipts up to it.
    ///
    /// Returns the group's history, and the results of a prefix of the writes that is not empty if
    /// they are not. Dropping the future is safe, because the batch can be repeated.
    #[doc(hidden)]
    pub async fn submit_outbox(
        &self,
        device: Device,
        history: Option<GenesisId>,
        acknowledged: Position,
        writes: &[([u8; 16], Action<'_>)],
    ) -> Result<(GenesisId, Vec<Decision>), BatchError> {
        let sender = Sender {
            name: None,
            guard: Guard::default(),
            timeout: self.shared.timeout,
        };
        self.submit_guarded_outbox(device, sender, history, acknowledged, writes)
            .await
    }

    /// As [`Self::submit_outbox`]. A write that the guard refuses does not use up its number.
    pub(crate) async fn submit_guarded_outbox(
        &self,
        device: Device,
        sender: Sender<'_>,
        history: Option<GenesisId>,
        acknowledged: Position,
        writes: &[([u8; 16], Action<'_>)],
    ) -> Result<(GenesisId, Vec<Decision>), BatchError> {
        upgrade::require(&Handle::new(self, ""), VERSION, self.shared.timeout).await?;
        let genesis = || self.group_shared.status.borrow().genesis;
        let here = genesis().ok_or(WriteError::Unavailable { value: () })?;
        if history.is_some_and(|it| it != here) {
            return Err(BatchError::OtherHistory);
        }
        let step = Step {
            device,
            acknowledged: acknowledged.sequence,
            after: acknowledged,
            write: None,
        };
        let mut decisions = Vec::with_capacity(writes.len());
        let sent = self
            .send_to_each_leader(step, sender, writes, &mut decisions)
            .await;
        let failure = sent.err().filter(|_| decisions.is_empty());
        for (decision, (_, action)) in decisions.iter_mut().zip(writes) {
            // Machine version 3 stores that a conditional write has been applied even if it lost.
            if let (Verdict::Applied, Action::Run(command)) = (decision.verdict, action)
                && has_lost(command.0, decision.detail.as_deref())
            {
                decision.verdict = Verdict::ConditionFailed;
            }
        }
        // An unused history may have been dissolved meanwhile, and the replies be its successor's.
        if genesis() != Some(here) {
            return Err(WriteError::Unknown.into());
        }
        failure.map_or(Ok((here, decisions)), Err)
    }

    /// As [`Self::send_writes`], but starts again if another leader is elected before any result.
    /// The driver repeats only writes with an idempotency key, so these would time out.
    async fn send_to_each_leader(
        &self,
        step: Step<'static>,
        mut sender: Sender<'_>,
        writes: &[([u8; 16], Action<'_>)],
        decisions: &mut Vec<Decision>,
    ) -> Result<(), BatchError> {
        let when = self.when();
        while decisions.is_empty() {
            let began = Instant::now();
            let term = self.group_shared.status.borrow().term;
            tokio::select! {
                biased;
                sent = self.send_writes(step, sender, writes, decisions) => return sent,
                Ok(_) = when.holds(|status| status.term > term && status.leader.is_some()) => {}
            }
            sender.timeout = sender.timeout.saturating_sub(began.elapsed());
        }
        Ok(())
    }

    /// Adds the results of `writes`, which follow `step`, to `decisions`. Stops at the first error.
    async fn send_writes(
        &self,
        mut step: Step<'static>,
        sender: Sender<'_>,
        writes: &[([u8; 16], Action<'_>)],
        decisions: &mut Vec<Decision>,
    ) -> Result<(), BatchError> {
        let began = Instant::now();
        // The sender must get the results so far before it stops waiting.
        let remaining = || (sender.timeout - sender.timeout / 16).saturating_sub(began.elapsed());
        let propose = |step: Step<'_>| {
            self.propose(step)
                .timeout(remaining())
                .guarded(sender.guard)
        };
        let mut sent = FuturesOrdered::new();
        if writes.is_empty() {
            sent.push_back(propose(step));
        }
        let has_calls = writes.iter().any(|(_, action)| call_of(*action).is_some());
        let decided = if has_calls {
            self.decided_writes(step.device, remaining()).await?
        } else {
            0
        };
        for &(chain, mut action) in writes {
            // Any repetition gets the stored receipt, so this peer does not need the procedure.
            if step.after.sequence < decided && call_of(action).is_some() {
                action = WITHDRAWN;
            }
            if let Some((name, arguments)) = call_of(action) {
                collect(&mut sent, decisions).await?;
                if !decisions.is_empty() && began.elapsed() > sender.timeout / 2 {
                    return Ok(());
                }
                let call = QueuedCall {
                    step,
                    chain,
                    name,
                    arguments,
                };
                let done = Box::pin(self.send_call(call, sender, remaining())).await?;
                decisions.extend(decide(&done.outcome)?);
            } else {
                sent.push_back(propose(Step {
                    write: Some((chain, action)),
                    ..step
                }));
            }
            let sequence = step.after.sequence.saturating_add(1);
            step.after = Position { sequence, chain };
        }
        collect(&mut sent, decisions).await
    }

    /// Runs a queued call, or skips it if an operator has refused its procedure.
    async fn send_call(
        &self,
        call: QueuedCall<'_>,
        sender: Sender<'_>,
        within: Duration,
    ) -> Result<Committed<Bytes>, BatchError> {
        let (procedures, QueuedCall { step, name, .. }) = (self.procedures(), call);
        let blocked = || procedures.note_blocked(step.device, step.after.sequence, name);
        let Ok(invocation) = procedures.invocation(name, call.arguments.to_owned(), sender.name)
        else {
            let state = self.snapshot(Read::Local).timeout(within / 4).await;
            let is_refused = state.is_ok_and(|state| is_refused(&state, name));
            if !is_refused
                || newer_member(&self.shared, &self.group_shared, false)
                    .await
                    .is_some()
            {
                blocked();
                return Err(BatchError::NotOffered(name.to_owned()));
            }
            let reason = format!("no member offers the procedure {name:?} any more");
            let write = Some((call.chain, Action::Skip(Raw(reason.as_bytes()))));
            let skip = self.propose(Step { write, ..step });
            return Ok(skip.timeout(within).guarded(sender.guard).await?);
        };
        let target = Target::new(Key::Outbox(step, call.chain), sender.guard);
        let done = procedures.run_queued(invocation, target, call.chain, within);
        done.await.map_err(|error| match error {
            WriteError::Unknown => BatchError::SlowCall(name.to_owned()),
            WriteError::Outdated { .. } => {
                blocked();
                error.into()
            }
            error => error.into(),
        })
    }

    /// Returns the number of the device's writes that this peer has applied.
    async fn decided_writes(
        &self,
        device: Device,
        within: Duration,
    ) -> Result<u64, WriteError<()>> {
        let snapshot = self.snapshot(Read::Local).timeout(within / 4).await;
        let snapshot = snapshot.map_err(|_| WriteError::Unavailable { value: () })?;
        Ok(position(snapshot.state(), &device).sequence)
    }

    fn propose(&self, step: Step<'_>) -> Write<(), Bytes> {
        let mut command = Command::Outbox(step).encode();
        if command.len() > COMMAND {
            // The write could never be sent, and would block all later ones.
            let reason = WriteError::<()>::TooLarge.to_string();
            let skip = Action::Skip(Raw(reason.as_bytes()));
            let write = step.write.map(|(chain, _)| (chain, skip));
            command = Command::Outbox(Step { write, ..step }).encode();
        }
        Write::new(
            &self.shared,
            self.id(),
            Ok(command),
            (),
            |it| Ok(it.clone()),
        )
    }
}

/// Returns the name and the arguments, if `action` is a queued call.
fn call_of(action: Action<'_>) -> Option<(&str, &str)> {
    match action {
        Action::Run(payload) => decode_queued(payload.0),
        _ => None,
    }
}

async fn collect(
    sent: &mut FuturesOrdered<Write<(), Bytes>>,
    decisions: &mut Vec<Decision>,
) -> Result<(), BatchError> {
    while let Some(done) = sent.next().await {
        decisions.extend(decide(&done?.outcome)?);
    }
    Ok(())
}

/// Returns the result of a write, or `None` for a check that has passed.
fn decide(outcome: &Bytes) -> Result<Option<Decision>, BatchError> {
    match Outcome::decode(outcome) {
        Ok(Outcome::Outbox(Reply::Receipt(receipt))) => Ok(Some(Decision {
            cursor: receipt.cursor,
            verdict: receipt.verdict,
            detail: receipt.detail.map(|it| outcome.slice_ref(it.0)),
        })),
        Ok(Outcome::Outbox(Reply::Current)) => Ok(None),
        Ok(Outcome::Outbox(Reply::Diverged)) => Err(BatchError::Diverged),
        Ok(Outcome::Outbox(Reply::Retired)) => Err(BatchError::Retired),
        Ok(Outcome::Outbox(Reply::Full)) => Err(BatchError::Full),
        Ok(Outcome::Refused(refusal)) => Err(WriteError::Refused(refusal).into()),
        _ => Err(WriteError::Unknown.into()),
    }
}
