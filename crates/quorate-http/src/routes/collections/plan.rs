//! The translation of operations into one command, and its commit.
//!
//! A peer's copy of the registry may be stale, so the command itself checks that each collection
//! holds JSON. That check precedes the operation in the same log entry.

use std::collections::{BTreeMap, BTreeSet};

use quorate::{CollectionKind as Kind, Cursor, LeaseId, Read, View};
use quorate_env::unstable as env;
use quorate_state::collections::{
    Command, Condition, Declaration, Op, OpOutcome, Outcome, holds_json, lease::LeaseOp,
};
use serde_json::value::RawValue;

use super::{
    arguments::{Fields, Input},
    format::recorded,
    items, outcome,
    table::{Access, Operation, Run},
};
use crate::{
    auth::caller::Caller,
    base::{
        codec::{Codec, Format},
        error::ApiError,
        offload,
    },
    peer::{data_state::App, writer::WriteOptions},
};

/// An operation with its arguments.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) operation: &'static Operation,
    pub(super) input: Input,
}

impl Step {
    pub(super) fn new(
        operation: &'static Operation,
        input: Input,
        fields: Fields,
        caller: &Caller,
    ) -> Result<Self, ApiError> {
        let input = input.with(&operation.signature, fields, (caller, operation.rights()))?;
        let mut step = Self { operation, input };
        if step.is_claim() && step.input.lease.is_none() {
            let hint = "add \"ttl\":\"30s\" for a new lease, or the id of a lease as \"lease\"";
            step.input
                .ttl
                .ok_or_else(|| ApiError::malformed("a claim needs a lease", hint))?;
            step.input.lease = Some(LeaseId(env::random().max(1)));
        }
        Ok(step)
    }

    pub(super) fn is_claim(&self) -> bool {
        self.operation.signature.name == "claim"
    }
}

/// The operations of one branch of a command.
#[derive(Debug, Default)]
pub(super) struct Branch<'a> {
    pub(super) ops: Vec<Op<'a>>,
    steps: Vec<Planned<'a>>,
    /// The position of each check in `ops`.
    declared: BTreeMap<(Kind, &'a str, Declaration), usize>,
}

/// A step, with its positions among the operations of its branch.
#[derive(Debug)]
struct Planned<'a> {
    step: &'a Step,
    /// The position of the check of the step's collection.
    check: usize,
    operation: usize,
}

impl<'a> Branch<'a> {
    /// Refuses the command unless the collection is missing or has the kind and format of `input`.
    ///
    /// The check is one operation in every format, so that a peer that exposes the collection and
    /// one that does not find the same positions in the stored outcome of a retried write.
    /// Returns the position of the check.
    pub(super) fn check(&mut self, input: &'a Input, creates: bool) -> usize {
        let (kind, name) = (input.kind, input.name.as_str());
        let declaration = if creates {
            Declaration::CreateJson
        } else {
            Declaration::RequireJson
        };
        let position = self.declared.entry((kind, name, declaration));
        *position.or_insert_with(|| {
            self.ops.push(match input.codec.format {
                Format::Json => Op::Declare {
                    kind,
                    name,
                    declaration,
                },
                _ => Op::Len { kind, name },
            });
            self.ops.len() - 1
        })
    }

    /// Adds a step whose operation is a [`Run::Apply`].
    pub(super) fn push(&mut self, step: &'a Step) {
        let (Step { operation, input }, Run::Apply(op)) = (step, step.operation.run) else {
            return;
        };
        let (kind, name) = (input.kind, input.name.as_str());
        let is_restore = operation.signature.name == "restore";
        if is_restore {
            self.add(Op::Drop { name });
        }
        let check = self.check(
            input,
            matches!(operation.access, Access::Store | Access::Import),
        );
        if is_restore || operation.signature.name == "create" {
            let declaration = Declaration::Create;
            self.ops.push(Op::Declare {
                kind,
                name,
                declaration,
            });
        }
        if let Some(ttl) = input.ttl.filter(|_| step.is_claim()) {
            self.ops.push(Op::Lease(LeaseOp::Grant {
                lease: input.holder(),
                ttl,
            }));
        }
        self.steps.push(Planned {
            step,
            check,
            operation: self.ops.len(),
        });
        self.add(op(input));
    }

    /// Returns the result of each step, or `None` if the outcomes are those of another command.
    pub(super) async fn results(
        &self,
        app: &App,
        outcomes: &[OpOutcome<'_>],
        caller: &Caller,
    ) -> Option<Vec<Box<RawValue>>> {
        let mut results = Vec::with_capacity(self.steps.len());
        for planned in &self.steps {
            let Step { operation, input } = planned.step;
            let codec = app.outcome_codec(input, outcomes.get(planned.check)?).await;
            let codec = app.whole_values(codec);
            let outcome = outcomes.get(planned.operation)?;
            let result = outcome::result(operation.returns, input, &codec, outcome, caller);
            results.push(result?);
        }
        Some(results)
    }

    fn add(&mut self, op: Op<'a>) {
        if let Op::Drop { name } = op {
            self.declared
                .retain(|(_, declared, _), _| *declared != name);
        }
        self.ops.push(op);
    }
}

/// A command that was applied and not refused.
#[derive(Debug)]
pub(super) struct Applied {
    pub(super) cursor: Cursor,
    /// The first condition that did not hold.
    pub(super) failed: Option<u32>,
    pub(super) results: Vec<Box<RawValue>>,
    /// Whether the check of the first step found no collection.
    pub(super) was_missing: bool,
}

impl App {
    /// Writes a transaction, and converts the outcomes of the branch that ran.
    pub(super) async fn apply(
        &self,
        conditions: Vec<Condition<'_>>,
        [mut then, mut otherwise]: [Branch<'_>; 2],
        options: WriteOptions,
        caller: &Caller,
    ) -> Result<Applied, ApiError> {
        let command = Command::Transaction {
            conditions,
            then: std::mem::take(&mut then.ops),
            otherwise: std::mem::take(&mut otherwise.ops),
        };
        let done = self
            .write(self.group.submit_command(&command), options)
            .await?;
        self.pace_result(done.outcome.len()).await;
        let key_in_use =
            || ApiError::name_in_use(&options.key.map(|it| it.to_string()).unwrap_or_default());
        let (failed, outcomes) = match Outcome::decode(&done.outcome) {
            Ok(Outcome::Transaction { failed, outcomes }) => (failed, outcomes),
            Ok(Outcome::Refused(refusal)) => {
                let mut names = BTreeSet::from_iter(command.ops().filter_map(Op::name));
                return Err(outcome::refused(
                    refusal,
                    names.pop_first().filter(|_| names.is_empty()),
                ));
            }
            _ => return Err(key_in_use()),
        };
        let branch = failed.map_or(then, |_| otherwise);
        offload::before_converting(done.outcome.len()).await;
        let results = branch.results(self, &outcomes, caller).await;
        Ok(Applied {
            cursor: done.cursor,
            failed,
            results: results.ok_or_else(key_in_use)?,
            was_missing: outcomes.first() == Some(&OpOutcome::Flag(false)),
        })
    }

    /// Returns the codec for the items in an outcome, given the outcome of the collection's check.
    ///
    /// A retry gets the outcome of the first attempt, whose peer may expose other collections than
    /// this one. The check tells, because only the check for JSON returns a flag.
    async fn outcome_codec(&self, input: &Input, check: &OpOutcome<'_>) -> Codec {
        if matches!(check, OpOutcome::Flag(_)) {
            return Codec::JSON;
        }
        if input.codec.format != Format::Json {
            return input.codec;
        }
        // The other peer's types need not be JSON. Stored bytes are never wrong, so a state that is
        // stale or missing does no harm.
        let state = quorate::unstable::items(&self.group, Read::Local)
            .await
            .map(items::tree);
        recorded(state.is_ok_and(|tree| holds_json(View::new(&tree), &input.name)))
    }
}
