//! The writes of the simulated clients that have tokens.

use bytes::Bytes;
use quorate_state::{
    View,
    access::{Hash, hash},
    collections::{
        Command, MapOp, MapView, OnceOp, Op, Raw,
        outbox::{self, Action, Position, Step},
    },
    unstable::guard::{self, Owner},
};

/// The map in which each insert writes a key of its own.
const MAP: &str = "guarded";

/// The number of write-once cells for which the queued writes compete.
const CELLS: u64 = 7;

/// A write, with a number that no other write has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Write {
    Insert(u64),
    /// The first write of a new device, which sets a write-once cell.
    Queued(u64),
}

/// Returns the stored hash of the token with this number.
pub(crate) fn token(number: u64) -> Hash {
    hash(format!("token {number}").as_bytes())
}

pub(crate) fn owner(number: u64) -> Owner {
    guard::owner(&token(number))
}

fn device(number: u64) -> outbox::Device {
    u128::from(number).to_be_bytes()
}

impl Write {
    /// Returns the cell that a queued write sets.
    pub(crate) fn cell(self) -> Option<u64> {
        match self {
            Self::Insert(_) => None,
            Self::Queued(number) => Some(number % CELLS),
        }
    }

    pub(crate) fn encode(self) -> Bytes {
        let (Self::Insert(number) | Self::Queued(number)) = self;
        let value = Raw(&number.to_be_bytes());
        let Some(cell) = self.cell() else {
            let op = MapOp::Insert { key: value, value };
            return Command::One(Op::Map { name: MAP, op }).encode();
        };
        let (name, op) = (&format!("cell-{cell}"), OnceOp::Set(value));
        let command = Command::One(Op::Once { name, op }).encode();
        Command::Outbox(Step {
            device: device(number),
            acknowledged: 0,
            after: Position::default(),
            write: Some(([1; 16], Action::Run(Raw(&command)))),
        })
        .encode()
    }

    pub(crate) fn decode(command: &[u8]) -> Option<Self> {
        Some(match Command::decode(command).ok()? {
            Command::One(Op::Map {
                name: MAP,
                op: MapOp::Insert { key, .. },
            }) => Self::Insert(u64::from_be_bytes(key.0.try_into().ok()?)),
            Command::Outbox(step) => Self::Queued(u128::from_be_bytes(step.device) as u64),
            _ => return None,
        })
    }

    /// Returns true if `state` shows that the write has taken effect.
    pub(crate) fn is_in(self, state: View<'_>) -> bool {
        match self {
            Self::Insert(number) => {
                MapView::new(state, MAP).is_some_and(|it| it.get(&number.to_be_bytes()).is_some())
            }
            Self::Queued(number) => outbox::position(state, &device(number)).sequence > 0,
        }
    }
}
