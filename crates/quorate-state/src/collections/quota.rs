//! The operations that a group accepts whatever the size of its state.

use super::{
    CellOp, Declaration, ListOp, MapOp, Op, PriorityQueueOp, QueueOp, SetOp, lease::LeaseOp,
    lock::LockOp,
};

/// Returns true if `op` removes data, keeps a lease alive or is needed to drain a work queue. Such
/// an operation may add a little bookkeeping.
pub(super) fn is_exempt(op: &Op<'_>) -> bool {
    match op {
        Op::Map { op, .. } => matches!(
            op,
            MapOp::Remove { .. }
                | MapOp::RemoveMany(_)
                | MapOp::RemoveRange(_)
                | MapOp::CompareExchange { value: None, .. }
        ),
        Op::Set { op, .. } => matches!(
            op,
            SetOp::Remove(_) | SetOp::RemoveMany(_) | SetOp::RemoveRange(_)
        ),
        Op::List { op, .. } => {
            matches!(op, ListOp::Pop(_) | ListOp::Remove(_) | ListOp::Truncate(_))
        }
        Op::Cell { op, .. } => matches!(op, CellOp::Set(None)),
        Op::PriorityQueue { op, .. } => {
            matches!(op, PriorityQueueOp::Remove(_) | PriorityQueueOp::Pop(_))
        }
        Op::Queue { op, .. } => !matches!(
            op,
            QueueOp::Push(_) | QueueOp::PushAfter(..) | QueueOp::SkipTo(_)
        ),
        Op::Declare { declaration, .. } => *declaration == Declaration::RequireJson,
        Op::Once { .. } | Op::Counter { .. } => false,
        Op::Clear { .. } | Op::Len { .. } | Op::Drop { .. } => true,
        Op::Lease(LeaseOp::Lock(command)) => matches!(command.op, LockOp::Release),
        // A worker needs a lease to claim a job. A lease ends by itself.
        Op::Lease(_) => true,
    }
}
