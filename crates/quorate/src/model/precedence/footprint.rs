//! [`Footprint`], the keys that a command reads and writes.
//!
//! A footprint only decides who waits, so it may cover more keys than the command touches.

use std::collections::BTreeSet;

use quorate_state::collections::{
    Command, Kind, MapOp, Op, Raw, RawRange, SetOp, Test, lease::LeaseOp, outbox::Action,
};
use serde::{Deserialize, Serialize};

use crate::limits::{FOOTPRINT_BYTES, FOOTPRINT_SPANS};

/// The keys on which a command depends, and those that it changes.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Footprint {
    reads: Vec<Span>,
    writes: Vec<Span>,
    /// Whether the command ends a lease, whose keys it does not name.
    #[serde(skip)]
    pub(crate) ends_lease: bool,
    /// Whether the command only renews leases.
    #[serde(skip)]
    pub(crate) is_renewal: bool,
}

/// A half-open range of one collection's keys.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Span {
    name: String,
    start: Vec<u8>,
    end: Option<Vec<u8>>,
}

impl Footprint {
    /// Returns the footprint of an encoded command. A malformed command touches nothing.
    pub(crate) fn of(command: &[u8]) -> Self {
        let mut footprint = Self::default();
        let mut command = Command::decode(command);
        if let Ok(Command::Outbox(step)) = &command
            && let Some((_, Action::Run(inner))) = step.write
        {
            command = Command::decode(inner.0);
        }
        let Ok(command) = command else {
            return footprint;
        };
        for op in command.ops() {
            footprint.add_write(op);
        }
        let is_renewal = |op: &Op<'_>| matches!(op, Op::Lease(LeaseOp::KeepAlive { .. }));
        footprint.is_renewal = command.ops().next().is_some() && command.ops().all(is_renewal);
        let conditions = match &command {
            Command::Transaction { conditions, .. } => conditions,
            Command::Call(commit) => &commit.conditions,
            // A compare-and-exchange depends on the key that it writes.
            _ => {
                footprint.reads = footprint.writes.clone();
                return footprint;
            }
        };
        let reads = conditions.iter().map(|condition| Span::of(&condition.test));
        footprint.reads = reads.flatten().collect();
        footprint
    }

    /// Returns true if this command writes a key that `other` reads.
    pub(crate) fn invalidates(&self, other: &Self) -> bool {
        let is_read = |write: &Span| other.reads.iter().any(|read| read.overlaps(write));
        self.writes.iter().any(is_read)
    }

    /// Returns true if either command invalidates the other.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        self.invalidates(other) || other.invalidates(self)
    }

    /// Returns true if this command reads every key that `other` reads.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        let is_covered = |inner: &Span| self.reads.iter().any(|outer| outer.contains(inner));
        other.reads.iter().all(is_covered)
    }

    /// Extends the reads to their whole collections.
    pub(crate) fn widen(&mut self) {
        widen(&mut self.reads);
    }

    /// Replaces too many or too long ranges by their whole collections.
    pub(crate) fn limit(&mut self) {
        for spans in [&mut self.reads, &mut self.writes] {
            let bytes = spans.iter().map(Span::bytes).sum::<usize>();
            if spans.len() > FOOTPRINT_SPANS || bytes > FOOTPRINT_BYTES {
                widen(spans);
            }
        }
    }

    fn add_write(&mut self, op: &Op<'_>) {
        let Some(name) = op.name() else {
            self.ends_lease |= matches!(op, Op::Lease(LeaseOp::Revoke { .. }));
            return;
        };
        let span = |key: &Raw<'_>| Span::key(name, key.0);
        let writes = &mut self.writes;
        match op {
            Op::Map { op, .. } => match op {
                MapOp::Insert { key, .. }
                | MapOp::Remove { key }
                | MapOp::CompareExchange { key, .. }
                | MapOp::Put { key, .. } => writes.push(span(key)),
                MapOp::Extend(items) => writes.extend(items.iter().map(|(key, _)| span(key))),
                MapOp::RemoveMany(keys) => writes.extend(keys.iter().map(span)),
                MapOp::RemoveRange(range) => writes.push(Span::range(name, *range)),
                MapOp::Get(_) | MapOp::Range { .. } => {}
                _ => writes.push(Span::whole(name)),
            },
            Op::Set {
                op: SetOp::Insert(key) | SetOp::Remove(key),
                ..
            } => writes.push(span(key)),
            Op::Len { .. } | Op::Declare { .. } => {}
            _ => writes.push(Span::whole(name)),
        }
    }
}

fn widen(spans: &mut Vec<Span>) {
    let names = BTreeSet::from_iter(spans.drain(..).map(|span| span.name));
    let names = names.iter().take(FOOTPRINT_SPANS);
    spans.extend(names.map(|name| Span::whole(name)));
}

impl Span {
    fn of(test: &Test<'_>) -> Option<Self> {
        Some(match test {
            Test::RangeUnchanged { name, range, .. } => Self::range(name, *range),
            Test::Exists { kind, name, key }
            | Test::Value {
                kind, name, key, ..
            } => match kind {
                Kind::Map | Kind::Set => Self::key(name, key.0),
                _ => Self::whole(name),
            },
            Test::Created { name, key, .. } | Test::Modified { name, key, .. } => {
                Self::key(name, key.0)
            }
            Test::Counter { name, .. } | Test::Len { name, .. } | Test::Unchanged { name, .. } => {
                Self::whole(name)
            }
            _ => return None,
        })
    }

    fn range(name: &str, range: RawRange<'_>) -> Self {
        Self {
            name: name.to_owned(),
            start: range.start.0.to_vec(),
            end: range.end.map(|end| end.0.to_vec()),
        }
    }

    fn key(name: &str, key: &[u8]) -> Self {
        Self::range(name, RawRange::new(key, Some(&[key, &[0]].concat())))
    }

    fn whole(name: &str) -> Self {
        Self::range(name, RawRange::default())
    }

    fn bytes(&self) -> usize {
        self.name.len() + self.start.len() + self.end.as_ref().map_or(0, Vec::len)
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.name == other.name
            && self.end.as_ref().is_none_or(|end| other.start < *end)
            && other.end.as_ref().is_none_or(|end| self.start < *end)
    }

    fn contains(&self, inner: &Self) -> bool {
        self.name == inner.name
            && self.start <= inner.start
            && (self.end.is_none() || (inner.end.is_some() && inner.end <= self.end))
    }
}
