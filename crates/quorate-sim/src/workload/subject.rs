//! A user's state machine under test, with its invariants and the determinism check.
//!
//! A machine must be a function of its state and its commands. It is not if it reads a clock,
//! iterates over a hash map, or keeps data in `self` that snapshots do not carry. A test with one
//! instance shows none of these mistakes.
//!
//! So each command that a simulated peer applies is applied again by a new instance, to a copy of
//! the previous state. The copy is free, because the tree is persistent. The outcomes and the
//! changes of both are compared at once. Comparing peers with each other would find the same bug
//! only at the next digest, and could not name the command.

use std::{fmt, marker::PhantomData, panic::resume_unwind, sync::Arc};

use bytes::Bytes;
use quorate_core::{Applied, Body, Cursor, Entries, StateDone, StateOp};
use quorate_state::{
    ApplyContext, Machine, Replica, StateMachine, Typed, UndecodableRows, View,
    collections::{ValueError, decode_value},
    space,
    tree::{OpaqueKind, Tree},
    typed::{decode_outcome, encode_command},
    value::encode_checked,
};
use serde::{Serialize, de::DeserializeOwned};

use super::opaque;
use crate::{
    scenario::operation::Action,
    util::{hex, panics, rng::Rng, violation::Found},
};

/// The invariant that outcomes and changes depend only on the state and the command.
pub(crate) const REPEATABLE: &str = "apply-is-repeatable";

/// The invariant that a machine breaks by panicking.
pub(crate) const NO_PANIC: &str = "apply-does-not-panic";

/// The invariant that a machine breaks when a deprecated method skips an undecodable row.
const ROWS_DECODE: &str = "rows-are-decodable";

/// The invariant that a machine breaks with an outcome that its caller could not read back.
const OUTCOMES_DECODE: &str = "outcomes-are-readable";

/// A state machine under test, with its command generator and its invariants.
///
/// Commands and outcomes must implement [`fmt::Debug`], because reports print them.
pub struct Subject<M> {
    tested: Tested,
    machine: PhantomData<fn() -> M>,
}

/// A type-erased `Subject`, as a world runs it.
#[derive(Clone)]
pub(crate) struct Tested {
    name: Arc<str>,
    make: Arc<dyn Fn() -> Arc<dyn Machine> + Send + Sync>,
    apply_anew: Arc<ApplyAnew>,
    describe: fn(&[u8]) -> String,
    describe_outcome: fn(&[u8]) -> String,
    generate: Option<Arc<Generate>>,
    states: Vec<(&'static str, Arc<StateCheck>)>,
    transitions: Vec<(&'static str, Arc<TransitionCheck>)>,
}

/// Applies a command with a new instance, and checks that the outcome can be read back.
type ApplyAnew = dyn Fn(&mut ApplyContext<'_>, &[u8]) -> Result<Bytes, ValueError> + Send + Sync;
type Generate = dyn Fn(&mut Rng) -> Result<Bytes, ValueError> + Send + Sync;
type StateCheck = dyn Fn(View<'_>) -> Result<(), String> + Send + Sync;
type TransitionCheck = dyn Fn(&Transition<'_, Bytes, Bytes>) -> Result<(), String> + Send + Sync;

/// One applied command, with its outcome and the states before and after it.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Transition<'a, C, O> {
    /// The state before the command.
    pub before: View<'a>,
    /// The command.
    pub command: &'a C,
    /// The outcome that the command returned.
    pub outcome: &'a O,
    /// The state after the command.
    pub after: View<'a>,
}

impl<M> Subject<M>
where
    M: StateMachine,
    M::Command: fmt::Debug,
    M::Outcome: fmt::Debug,
{
    /// Creates a subject. `make` must return an equal instance on every call. It is called for each
    /// applied command, so it should be cheap.
    pub fn new(make: impl Fn() -> M + Send + Sync + 'static) -> Self {
        let name = make().name().into();
        let typed = Arc::new(move || Typed(Arc::new(make())));
        let anew = Arc::clone(&typed);
        Self {
            tested: Tested {
                name,
                make: Arc::new(move || Arc::new(typed())),
                apply_anew: Arc::new(move |cx, command| anew().apply_checked(cx, command)),
                describe: describe::<M::Command>,
                describe_outcome: describe_outcome::<M::Outcome>,
                generate: None,
                states: Vec::new(),
                transitions: Vec::new(),
            },
            machine: PhantomData,
        }
    }

    /// Sets the command generator. Include unlikely commands as well as typical ones.
    ///
    /// `draw` must take all its randomness from the given [`Rng`]. It is called before the run,
    /// once per operation, each time with an independent generator.
    #[must_use]
    pub fn commands(
        mut self,
        draw: impl Fn(&mut Rng) -> M::Command + Send + Sync + 'static,
    ) -> Self {
        self.tested.generate = Some(Arc::new(move |rng| Ok(encode_checked(&draw(rng))?.into())));
        self
    }

    /// Adds an invariant on the state. `name` must be kebab-case. `check` returns an error that
    /// describes what it saw, and a panic counts as an error.
    ///
    /// The check runs at every peer, after every command and every snapshot install.
    #[must_use]
    pub fn invariant(
        mut self,
        name: &'static str,
        check: impl Fn(View<'_>) -> Result<(), String> + Send + Sync + 'static,
    ) -> Self {
        self.tested.states.push((name, Arc::new(check)));
        self
    }

    /// Adds an invariant on each command's outcome and changes. `name` and `check` follow the rules
    /// of [`Subject::invariant`].
    ///
    /// The check runs at every peer, after every command.
    #[must_use]
    pub fn transition(
        mut self,
        name: &'static str,
        check: impl Fn(&Transition<'_, M::Command, M::Outcome>) -> Result<(), String>
        + Send
        + Sync
        + 'static,
    ) -> Self {
        let check = move |transition: &Transition<'_, Bytes, Bytes>| {
            // An undecodable command was not applied, and changed nothing.
            let Ok(command) = decode_value::<M::Command>(transition.command) else {
                return Ok(());
            };
            let outcome = decode_outcome::<M::Outcome>(transition.outcome);
            let outcome = outcome.map_err(|error| format!("the outcome: {error}"))?;
            check(&Transition {
                before: transition.before,
                command: &command,
                outcome: &outcome,
                after: transition.after,
            })
        };
        self.tested.transitions.push((name, Arc::new(check)));
        self
    }
}

impl<M> Subject<M> {
    /// Returns the type-erased subject.
    pub(crate) fn tested(&self) -> Tested {
        self.tested.clone()
    }
}

impl<M> fmt::Debug for Subject<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.tested.fmt(f)
    }
}

impl fmt::Debug for Tested {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let invariants: Vec<&str> = self.names().collect();
        f.debug_struct("Subject")
            .field("name", &self.name)
            .field("invariants", &invariants)
            .finish_non_exhaustive()
    }
}

fn describe<C: DeserializeOwned + fmt::Debug>(command: &[u8]) -> String {
    decode_value::<C>(command).map_or_else(
        |_| format!("undecodable command {}", hex::write(command)),
        |command| format!("{command:?}"),
    )
}

fn describe_outcome<O: DeserializeOwned + fmt::Debug>(outcome: &[u8]) -> String {
    decode_outcome::<O>(outcome).map_or_else(
        |error| format!("{}, {error}", hex::write(outcome)),
        |outcome| format!("{outcome:?}"),
    )
}

impl Tested {
    /// Returns the machine's name.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the names of the invariants.
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        let states = self.states.iter().map(|(name, _)| *name);
        states.chain(self.transitions.iter().map(|(name, _)| *name))
    }

    /// Returns a command as text.
    pub(crate) fn describe(&self, command: &[u8]) -> String {
        (self.describe)(command)
    }

    /// Draws a command. Returns `None` if the subject has no command generator.
    pub(crate) fn draw(&self, rng: &mut Rng) -> Option<Result<Bytes, ValueError>> {
        self.generate.as_ref().map(|generate| generate(rng))
    }

    /// Makes an instance of the machine that adds the command to each panic message.
    pub(crate) fn machine(&self) -> Arc<dyn Machine> {
        Arc::new(Guarded {
            machine: (self.make)(),
            describe: self.describe,
        })
    }

    /// Returns true if equal states have equal digests.
    pub(crate) fn is_canonical(&self) -> bool {
        let opaque = self.machine().opaque();
        opaque.is_none_or(|opaque| opaque.is_canonical())
    }

    /// Executes an operation on a replica, and checks its effect on the machine's state.
    pub(crate) fn execute(
        &self,
        replica: &mut Replica,
        op: StateOp,
    ) -> (Option<StateDone>, Result<(), Found>) {
        match op {
            StateOp::Apply {
                first,
                entries,
                outcomes,
            } => match self.apply(replica, first, &entries, outcomes) {
                Ok(done) => (done, Ok(())),
                Err(found) => (None, Err(found)),
            },
            op => {
                let done = replica.execute(op);
                let result = self.judge_install(replica, done.as_ref());
                (done, result)
            }
        }
    }

    /// Checks the state invariants if `done` reports an installed snapshot.
    pub(crate) fn judge_install(
        &self,
        replica: &Replica,
        done: Option<&StateDone>,
    ) -> Result<(), Found> {
        match done {
            Some(StateDone::Installed {
                restored: Some(_), ..
            }) => self.judge_state(replica.view(), &|| {
                format!("a snapshot at {}", replica.applied())
            }),
            _ => Ok(()),
        }
    }

    /// Applies entries one at a time, and checks each command that takes effect.
    fn apply(
        &self,
        replica: &mut Replica,
        first: Cursor,
        entries: &Entries,
        wanted: bool,
    ) -> Result<Option<StateDone>, Found> {
        if entries.is_empty() {
            return Ok(replica.execute(StateOp::Apply {
                first,
                entries: entries.clone(),
                outcomes: wanted,
            }));
        }
        let mut all = Vec::new();
        let mut done = None;
        let mut index = first.index;
        for entry in entries.iter() {
            let cursor = Cursor::new(entry.term, index);
            let before = replica.tree().clone();
            done = replica.execute(StateOp::Apply {
                first: cursor,
                entries: vec![entry.clone()].into(),
                outcomes: true,
            });
            let command = match &entry.body {
                Body::Command(command) => Some(command),
                Body::Named(named) => Some(&named.bytes),
                _ => None,
            };
            let Some(StateDone::Applied { outcomes, .. }) = &mut done else {
                return Ok(done);
            };
            if let (Some(command), [Applied::Outcome(outcome)]) = (command, &outcomes[..]) {
                self.examine(cursor, &before, command, outcome, replica.tree())?;
            }
            all.append(outcomes);
            index = index.next();
        }
        if let Some(StateDone::Applied { outcomes, .. }) = &mut done
            && wanted
        {
            *outcomes = all;
        }
        Ok(done)
    }

    /// Applies a command again in a new instance, compares the results, and checks the invariants.
    fn examine(
        &self,
        cursor: Cursor,
        before: &Tree,
        command: &Bytes,
        outcome: &Bytes,
        after: &Tree,
    ) -> Result<(), Found> {
        let mut again = before.clone();
        let version = space::machine_version(before);
        let mut cx = ApplyContext::new(&mut again, cursor, version, None);
        let second = panics::catch(|| (self.apply_anew)(&mut cx, command));
        let named = || format!("{} at {cursor}", self.describe(command));
        let second = second.map_err(|told| {
            Found::new(NO_PANIC, format!("{}, in a new instance: {told}", named()))
        })?;
        judge_rows(cx.undecodable_rows(), &named)?;
        let second = second.map_err(|error| {
            Found::new(
                OUTCOMES_DECODE,
                format!("the outcome of {}: {error}", named()),
            )
        })?;
        if second != *outcome {
            let say = self.describe_outcome;
            let detail = format!(
                "{} returns {}, but {} from the same state in a new instance",
                named(),
                say(outcome),
                say(&second)
            );
            return Err(Found::new(REPEATABLE, detail));
        }
        if let Some(kind) = self.machine().opaque() {
            opaque::judge(kind, after, &again, &named)?;
        }
        let (again, after) = (View::new(&again), View::new(after));
        if let Some(difference) = again.differences(after).next() {
            let key = hex::write(difference.key);
            let detail = format!(
                "{} changes the item {key} differently in a new instance",
                named()
            );
            return Err(Found::new(REPEATABLE, detail));
        }
        let rows = UndecodableRows::default();
        let transition = Transition {
            before: View::new(before).reporting_to(&rows),
            command,
            outcome,
            after: after.reporting_to(&rows),
        };
        for (name, check) in &self.transitions {
            let judged = judge(name, || check(&transition), &named);
            judge_rows(&rows, &named).and(judged)?;
        }
        self.judge_state(after, &named)
    }

    fn judge_state(&self, state: View<'_>, named: &dyn Fn() -> String) -> Result<(), Found> {
        let rows = UndecodableRows::default();
        self.states.iter().try_for_each(|(name, check)| {
            let judged = judge(name, || check(state.reporting_to(&rows)), named);
            judge_rows(&rows, named).and(judged)
        })
    }
}

impl Action {
    /// Returns the action that submits `command` to the state machine under test.
    ///
    /// # Errors
    /// The command cannot be encoded, for example because it has a sequence of unknown length.
    pub fn command(command: &(impl Serialize + fmt::Debug)) -> Result<Self, ValueError> {
        Ok(Self::Command {
            hex: encode_command(command)?,
            text: format!("{command:?}"),
        })
    }
}

/// Runs a user's check, and reports its error or panic as a violation of `name`.
fn judge(
    name: &'static str,
    check: impl FnOnce() -> Result<(), String>,
    named: &dyn Fn() -> String,
) -> Result<(), Found> {
    panics::catch(check)
        .unwrap_or_else(Err)
        .map_err(|told| Found::new(name, format!("after {}: {told}", named())))
}

/// Reports a skipped row. Callers prefer this finding to a failed check, which it likely caused.
fn judge_rows(rows: &UndecodableRows, named: &dyn Fn() -> String) -> Result<(), Found> {
    match rows.count() {
        0 => Ok(()),
        _ => Err(Found::new(ROWS_DECODE, format!("with {}: {rows}", named()))),
    }
}

/// A wrapper that adds the command and its cursor to a machine's panic message.
struct Guarded {
    machine: Arc<dyn Machine>,
    describe: fn(&[u8]) -> String,
}

impl Machine for Guarded {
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
        let cursor = cx.cursor();
        panics::catch(|| self.machine.apply(cx, command)).unwrap_or_else(|told| {
            let command = (self.describe)(command);
            resume_unwind(Box::new(format!("{command} at {cursor}: {told}")))
        })
    }
}
