//! The types that most applications need: `use quorate::prelude::*`.

#[cfg(feature = "cbor")]
pub use crate::Cbor;
pub use crate::{
    ApplyContext, Bootstrap, Change, Changes, ChangesError, Client, ClientError, ClientId,
    Committed, Cursor, Event, Group, GroupEvent, GroupKey, GroupProfile, IdempotencyKey, ItemError,
    Key, LeaveError, Map, Network, PeerId, Read, ReadError, Sequence, SequenceError, Since,
    StateMachine, Table, Ticket, TicketError, TransferError, View, WriteError,
};
pub use crate::{
    Branch, Cell, Counter, List, MapEvent, Named, Once, PriorityQueue, Queue, Set, TransactError,
};
pub use crate::{FencingToken, Leadership, Lease, LockGuard, OpenError};

#[allow(deprecated)]
pub use crate::compat::prelude::*;
