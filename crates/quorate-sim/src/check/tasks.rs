//! Checks transactions, leases and locks against models that share no code with the collections.
//!
//! The models follow the committed log. They know each command from the client's own record, and
//! read from the state only which leases exist and what it holds for comparison. The client checker
//! shows that the log's order respects real time, so serializable here means strictly serializable.
//!
//! Separate models are needed because a bug in `apply` is the same on every replica, so comparing
//! replicas cannot find it. A scenario stores its tasks as commands, because the released `Action`
//! enum is exhaustive.

mod leases;
mod locks;
mod transactions;

use std::collections::BTreeMap;

use quorate_core::{Cursor, GenesisId};
use quorate_state::{Replica, View};

pub(crate) use self::leases::Leadership;
use self::{leases::Leases, locks::Locks, transactions::Transactions};
use crate::{
    scenario::Scenario,
    util::violation::Found,
    workload::requests::{self, Answer, Request},
};

/// The encoding of `Refused(Malformed)`, which a released peer answers to every newer command.
const RELEASED_REFUSAL: [u8; 3] = [1, 2, 0];

/// Counts of coverage marks.
type Marks = BTreeMap<&'static str, u64>;

fn mark(marks: &mut Marks, name: &'static str) {
    *marks.entry(name).or_insert(0) += 1;
}

/// The models of one history.
#[derive(Debug, Default)]
struct Models {
    transactions: Transactions,
    leases: Leases,
    locks: Locks,
}

/// A committed command that took effect.
#[derive(Clone, Copy, Debug)]
pub(super) struct Commit<'a> {
    pub(super) genesis: GenesisId,
    pub(super) cursor: Cursor,
    /// The client's operation.
    pub(super) operation: usize,
    pub(super) outcome: &'a [u8],
    /// The simulated time, in nanoseconds.
    pub(super) at: u64,
}

/// The checker of a run's tasks.
#[derive(Debug)]
pub(crate) struct TaskChecker {
    /// The requests by operation, each with the time when it was sent. A committed one stays,
    /// because the client checker may give its place to an equal command and then reuse it.
    sent: BTreeMap<usize, (Request, u64)>,
    histories: BTreeMap<GenesisId, Models>,
    tolerance: leases::Tolerance,
    pub(crate) marks: Marks,
}

impl TaskChecker {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        Self {
            sent: BTreeMap::new(),
            histories: BTreeMap::new(),
            tolerance: leases::Tolerance::of(scenario),
            marks: Marks::new(),
        }
    }

    /// Records what an operation asks for.
    pub(crate) fn sent(&mut self, operation: usize, request: Request, at: u64) {
        self.sent.insert(operation, (request, at));
    }

    /// Records how each history was led during the last `elapsed` nanoseconds.
    pub(crate) fn elapse(
        &mut self,
        elapsed: u64,
        leadership: impl Fn(GenesisId) -> Leadership,
    ) -> Result<(), Found> {
        self.histories.iter_mut().try_for_each(|(genesis, models)| {
            let leadership = leadership(*genesis);
            models.leases.elapse(elapsed, leadership, self.tolerance)
        })
    }

    /// Starts the models of a recovered history. It has no leases and no locks, and its tokens must
    /// exceed those of every earlier history.
    pub(super) fn recovered(&mut self, genesis: GenesisId, state: View<'_>) {
        let models = Models {
            transactions: Transactions::starting_from(state),
            leases: Leases::default(),
            locks: Locks::after(self.histories.values().map(|models| &models.locks)),
        };
        self.histories.insert(genesis, models);
    }

    /// Checks a command and the state after it.
    pub(super) fn commit(&mut self, commit: Commit<'_>, state: &Replica) -> Result<(), Found> {
        let models = self.histories.entry(commit.genesis).or_default();
        let (marks, view) = (&mut self.marks, state.view());
        let mut check = || {
            match self.sent.get(&commit.operation) {
                Some(_) if state.version() < 2 => {
                    mark(marks, "tasks: refused before the upgrade");
                    check_refusal(commit.outcome)?;
                }
                Some((request, sent)) => {
                    let answer = requests::answer(request, commit.outcome);
                    models.apply(request, *sent, commit.cursor, &answer, marks)?;
                }
                None => {}
            }
            let live = requests::leases(view);
            for lease in models
                .leases
                .expire(&live, commit.at, self.tolerance, marks)?
            {
                models.locks.end_lease(lease);
            }
            models.transactions.compare(view)?;
            models.locks.compare(view)
        };
        check().map_err(|found: Found| found.in_entry(commit.cursor))
    }
}

impl Models {
    fn apply(
        &mut self,
        request: &Request,
        sent: u64,
        cursor: Cursor,
        answer: &Answer,
        marks: &mut Marks,
    ) -> Result<(), Found> {
        match *request {
            Request::Transact(ref transaction) => {
                self.transactions.apply(transaction, cursor, answer, marks)
            }
            Request::Grant { lease, ttl } => self.leases.grant(lease, ttl, sent, answer),
            Request::KeepAlive { lease } => self.leases.keep_alive(lease, sent, answer),
            Request::Revoke { lease } => {
                self.locks.end_lease(lease);
                self.leases.revoke(lease, answer)
            }
            Request::Acquire { lease, .. } if !self.leases.is_alive(lease) => {
                expect("leases-end", request, answer, &Answer::LeaseExpired)
            }
            Request::Acquire { lock, lease, wait } => {
                self.locks.acquire(lock, lease, wait, answer, marks)
            }
            Request::Release { lock, lease } => {
                let expected = Answer::Ended(self.locks.release(lock, lease));
                expect(locks::FAIR, request, answer, &expected)
            }
            Request::FencedWrite { lock, lease, token } => {
                let holds = self.locks.is_held_with(lock, token);
                if !holds {
                    mark(marks, "locks: stale token refused");
                }
                // After a split brain, a token of the other history can equal the holder's here.
                // The write then passes the fence, and fails because its lease does not exist.
                let expected = if holds && !self.leases.is_alive(lease) {
                    mark(marks, "locks: equal token in another history");
                    Answer::LeaseExpired
                } else {
                    Answer::Written(holds)
                };
                expect(locks::EXCLUSIVE, request, answer, &expected)
            }
        }
    }
}

fn check_refusal(outcome: &[u8]) -> Result<(), Found> {
    if outcome == RELEASED_REFUSAL {
        return Ok(());
    }
    let detail = "version 1 answers a newer command with other bytes than the release";
    Err(Found::new("version-1-is-the-release", detail.to_owned()))
}

/// Fails with `invariant` unless `answer` is the expected one.
fn expect(
    invariant: &'static str,
    request: &dyn std::fmt::Display,
    answer: &Answer,
    expected: &Answer,
) -> Result<(), Found> {
    if answer == expected {
        return Ok(());
    }
    let detail = format!("{request} returns '{answer}' instead of '{expected}'");
    Err(Found::new(invariant, detail))
}
