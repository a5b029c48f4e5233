//! The replica under test: a user's state machine, or by default the real collections.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use bytes::Bytes;
use quorate_core::{Planted, Versions};
use quorate_state::{
    ApplyContext, ClientLimits, Collections, Machine, Replica,
    collections::{Command, MapOp, MapOutcome, MapView, Op, OpOutcome, Outcome, Raw},
    tree::OpaqueKind,
};

use super::subject::Tested;
use crate::util::text::{Text, bytes, text};

/// The mark of a run in which a machine was made to diverge.
pub(crate) const DIVERGES: &str = "machine: diverges";

/// The name of the clients' map.
const MAP: &str = "simulated";

/// The map in which the machine records the version under which it ran.
const VERSIONS: &str = "versions";

/// The map that a machine writes in order to diverge.
const STRAY: &str = "stray";

/// The real collections. They also record each version that is newer than their own, so a replica
/// that applies a command under the wrong version gets a different digest.
#[derive(Clone, Copy, Debug)]
pub(crate) enum BuiltIn {
    /// The collections of version 1 under every version, as scenarios without tasks expect.
    Map,
    /// The current collections. The models get the planted bug too, as they would a real one.
    Collections(Planted),
}

impl Machine for BuiltIn {
    fn name(&self) -> &str {
        Collections.name()
    }

    fn versions(&self) -> std::ops::RangeInclusive<u32> {
        match self {
            Self::Map => Versions::BEGINNING..=Versions::BEGINNING,
            Self::Collections(_) => Collections.versions(),
        }
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes {
        let (version, newest) = (cx.version(), *self.versions().end());
        if version > newest {
            note(cx, VERSIONS, version);
        }
        Collections.apply_as(cx, version.min(newest), command)
    }
}

/// Writes a number into a map that no client reads.
fn note(cx: &mut ApplyContext<'_>, name: &str, number: u32) {
    let op = MapOp::Insert {
        key: Raw(b"latest"),
        value: Raw(&number.to_be_bytes()),
    };
    let command = Command::One(Op::Map { name, op }).encode();
    Collections.apply_as(cx, Versions::BEGINNING, &command);
}

/// The panic message of the `machine-failure` fault.
pub(crate) const FAILS: &str = "injected by the fault machine-failure";

/// The faults pending in a peer's state machine: the number of panics, and a stray value that the
/// next command also writes (0 for none).
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures(Arc<AtomicU32>, pub(crate) Arc<AtomicU32>);

impl Failures {
    /// Makes the next `times` commands panic.
    pub(crate) fn add(&self, times: u32) {
        self.0.fetch_add(times, Ordering::Relaxed);
    }

    /// Cancels the pending panics.
    pub(crate) fn end(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Returns true if the next command will panic.
    pub(crate) fn are_due(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    fn take(&self) -> bool {
        let less = |left: u32| left.checked_sub(1);
        let taken = self
            .0
            .try_update(Ordering::Relaxed, Ordering::Relaxed, less);
        taken.is_ok()
    }
}

/// A peer's state machine, wrapped so that faults can make it panic or diverge.
struct Faulty {
    machine: Arc<dyn Machine>,
    failures: Failures,
}

impl Machine for Faulty {
    fn name(&self) -> &str {
        self.machine.name()
    }

    fn versions(&self) -> std::ops::RangeInclusive<u32> {
        self.machine.versions()
    }

    fn opaque(&self) -> Option<OpaqueKind> {
        self.machine.opaque()
    }

    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes {
        let outcome = self.machine.apply(cx, command);
        let Failures(_, stray) = &self.failures;
        if stray.load(Ordering::Relaxed) > 0 {
            note(cx, STRAY, stray.swap(0, Ordering::Relaxed));
        }
        if self.failures.take() {
            // Panic after the changes are made, to check that no reader sees them. `resume_unwind`
            // skips the panic hook, so nothing is printed.
            std::panic::resume_unwind(Box::new(FAILS));
        }
        outcome
    }
}

/// Makes a replica of the machine under test, with a client table of these limits.
pub(crate) fn replica(tested: Option<&Tested>, limits: ClientLimits, planted: Planted) -> Replica {
    of(under_test(tested, BuiltIn::Map), limits, planted)
}

/// Makes a replica for the checkers' model, without injected faults.
pub(crate) fn replica_of_model(
    tested: Option<&Tested>,
    built_in: BuiltIn,
    limits: ClientLimits,
) -> Replica {
    let planted = match built_in {
        BuiltIn::Map => Planted::default(),
        BuiltIn::Collections(planted) => planted,
    };
    of(under_test(tested, built_in), limits, planted)
}

/// Makes a peer's replica, whose state machine suffers the faults in `failures`.
pub(crate) fn replica_of_peer(
    tested: Option<&Tested>,
    built_in: BuiltIn,
    limits: ClientLimits,
    planted: Planted,
    failures: &Failures,
) -> Replica {
    let machine = Faulty {
        machine: under_test(tested, built_in),
        failures: failures.clone(),
    };
    of(Arc::new(machine), limits, planted)
}

fn under_test(tested: Option<&Tested>, built_in: BuiltIn) -> Arc<dyn Machine> {
    tested.map_or_else(|| Arc::new(built_in) as Arc<dyn Machine>, Tested::machine)
}

fn of(machine: Arc<dyn Machine>, limits: ClientLimits, planted: Planted) -> Replica {
    Replica::new(machine)
        .with_client_limits(limits)
        .with_planted(planted)
}

/// Encodes the write of a value.
pub(crate) fn insert(key: &[u8], value: &[u8]) -> Bytes {
    encode(MapOp::Insert {
        key: Raw(key),
        value: Raw(value),
    })
}

/// Encodes the removal of a key.
pub(crate) fn remove(key: &[u8]) -> Bytes {
    encode(MapOp::Remove { key: Raw(key) })
}

/// Encodes a compare-and-swap.
pub(crate) fn exchange(key: &[u8], expect: Option<&[u8]>, value: &[u8]) -> Bytes {
    encode(MapOp::CompareExchange {
        key: Raw(key),
        expect: expect.map(Raw),
        value: Some(Raw(value)),
    })
}

fn encode(op: MapOp<'_>) -> Bytes {
    Command::One(Op::Map { name: MAP, op }).encode()
}

/// The outcome of a map command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    /// The previous value.
    Previous(Option<Bytes>),
    /// Whether the swap happened, and the current value.
    Exchanged(bool, Option<Bytes>),
}

impl Text for Answer {
    fn text(&self) -> String {
        let (label, value) = match self {
            Self::Previous(value) => ("previous value", value),
            Self::Exchanged(true, value) => ("a swap, with the value", value),
            Self::Exchanged(false, value) => ("no swap, with the value", value),
        };
        text!("{label} {}", value.as_deref().map(bytes))
    }
}

/// Decodes the outcome of a map command.
pub(crate) fn answer(outcome: &[u8]) -> Option<Answer> {
    let owned = |value: Option<Raw<'_>>| value.map(|value| Bytes::copy_from_slice(value.0));
    match Outcome::decode(outcome).ok()? {
        Outcome::One(OpOutcome::Map(MapOutcome::Previous(value))) => {
            Some(Answer::Previous(owned(value)))
        }
        Outcome::One(OpOutcome::Map(MapOutcome::Exchanged { swapped, current })) => {
            Some(Answer::Exchanged(swapped, owned(current)))
        }
        _ => None,
    }
}

/// Reads a key.
pub(crate) fn read(replica: &Replica, key: &[u8]) -> Option<Bytes> {
    let map = MapView::new(replica.view(), MAP)?;
    map.get(key).map(|value| value.to_bytes())
}
