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

/// The map in which the machine notes by which version it was run.
const VERSIONS: &str = "versions";

/// The map in which a machine diverges.
const STRAY: &str = "stray";

/// The real collections. They also note each version that they do not know themselves, so a replica
/// that runs a command by another version than the others do has another digest.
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

/// What a machine says that fails because injected by the fault machine-failure.
pub(crate) const FAILS: &str = "injected by the fault machine-failure";

/// How often a peer's machine still fails when it is given a command; and, unless it is 0, what it
/// writes beside the next one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures(Arc<AtomicU32>, pub(crate) Arc<AtomicU32>);

impl Failures {
    /// Has the machine fail with its next commands, so many times.
    pub(crate) fn add(&self, times: u32) {
        self.0.fetch_add(times, Ordering::Relaxed);
    }

    /// Has it fail no more.
    pub(crate) fn end(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// Tells whether it will fail with its next command.
    pub(crate) fn are_due(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }

    fn take(&self) -> bool {
        let less = |left: u32| left.checked_sub(1);
        let taken = self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, less);
        taken.is_ok()
    }
}

/// The machine of one peer, which fails when injected by the fault machine-failure.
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
            // Half way: the changes are made, and nobody must see them. No hook prints a panic that
            // is only passed on.
            std::panic::resume_unwind(Box::new(FAILS));
        }
        outcome
    }
}

/// Makes a replica of the machine under test, with a client table of these limits.
pub(crate) fn replica(tested: Option<&Tested>, limits: ClientLimits, planted: Planted) -> Replica {
    of(under_test(tested, BuiltIn::Map), limits, planted)
}

/// Makes a replica that no fault reaches.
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

/// Makes a peer's replica, whose machine fails when injected by the fault machine-failure.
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

/// Encodes the write of a value where the present one must be as expected.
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

/// What a command answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Answer {
    /// The value that was there.
    Previous(Option<Bytes>),
    /// Whether the expected value was there, and which is there now.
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

/// Decodes what a command answered.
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
