//! [`Outbox::content`], which reads the keys and values of a queued write back.
//!
//! The write runs on an empty state, so every kind of collection decodes it with its own view.

use std::sync::Arc;

use quorate_core::{Body, Entry, GenesisId, Term};
use quorate_outbox::OutboxError;
use quorate_state::collections::{
    CellOp, Collections, Command, CounterOp, End, ListOp, MapOp, Op, QueueOp,
};

use super::Outbox;
use crate::{
    api::collection::Collection,
    model::{replay::Replayer, snapshot::Snapshot},
};

impl Outbox {
    /// Returns what the write `id` stores in `collection`, as a view that holds nothing else. A
    /// handle with an earlier version's types reads the writes that this version has queued.
    ///
    /// The conditions and the removals from a list are left out, and so is the `otherwise` branch
    /// unless it is the only one. A counter has the added amount. Costs O(size of the write), and
    /// does no I/O.
    ///
    /// # Errors
    /// [`OutboxError::Unknown`], or [`OutboxError::NoResult`] if the write uses the name for
    /// another kind of collection.
    pub fn content<C: Collection>(&self, id: u64, collection: &C) -> Result<C::View, OutboxError> {
        let entry = self.queue.get(id).ok_or(OutboxError::Unknown(id))?;
        let state = run_alone(&entry.payload).ok_or("it is no command".to_owned());
        let view = state.and_then(|it| it.view(collection).map_err(|it| it.to_string()));
        view.map_err(|reason| OutboxError::NoResult { id, reason })
    }
}

fn run_alone(command: &[u8]) -> Option<Snapshot> {
    let ops = match Command::decode(command).ok()? {
        Command::Transaction { then, .. } if !then.is_empty() => then,
        command => command.ops().cloned().collect(),
    };
    let mut replayer = Replayer::new(Arc::new(Collections), GenesisId([0; 16]), None)?;
    let version = *replayer.replica.machine().versions().end();
    let commands = ops
        .into_iter()
        .filter(|it| !shortens_list(it))
        .map(unconditional);
    let commands = commands.map(|op| Body::Command(Command::One(op).encode()));
    let bodies = [Body::Upgrade { version }].into_iter().chain(commands);
    let term = Term(1);
    let entries = bodies.map(|body| Entry { term, body });
    replayer.apply(entries.collect(), false).ok()?;
    let tree = replayer.replica.tree().clone();
    Some(Snapshot::new(replayer.applied(), tree))
}

/// On the empty list, such an operation would remove the write's own values.
fn shortens_list(op: &Op<'_>) -> bool {
    matches!(
        op,
        Op::List {
            op: ListOp::Pop(_) | ListOp::Remove(_) | ListOp::Truncate(_),
            ..
        }
    )
}

/// Returns an operation that stores the same value, and succeeds whatever the collection holds.
fn unconditional(mut op: Op<'_>) -> Op<'_> {
    match &mut op {
        Op::Map { op, .. } => {
            if let MapOp::Put { key, value, .. }
            | MapOp::CompareExchange {
                key,
                value: Some(value),
                ..
            } = *op
            {
                *op = MapOp::Insert { key, value };
            }
        }
        Op::List { op, .. } => {
            if let ListOp::Insert(_, value) | ListOp::Set(_, value) = *op {
                *op = ListOp::Push(End::Back, value);
            }
        }
        Op::Cell { op, .. } => {
            if let CellOp::CompareExchange { value, .. } = *op {
                *op = CellOp::Set(value);
            }
        }
        Op::Counter {
            op: CounterOp::Add { min, max, .. },
            ..
        } => (*min, *max) = (i64::MIN, i64::MAX),
        Op::Queue { op, .. } => {
            if let QueueOp::PushAfter(job, _) = *op {
                *op = QueueOp::Push(job);
            }
        }
        _ => {}
    }
    op
}
