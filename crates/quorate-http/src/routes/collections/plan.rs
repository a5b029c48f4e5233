//! The translation of operations into one command, and its commit.
//!
//! A peer's copy of the registry may be stale, so the command itself checks that each collection
//! holds JSON. That check precedes the operation in the same log entry.

use std::collections::BTreeSet;

use quorate::{CollectionKind as Kind, Cursor, LeaseId};
use quorate_env::unstable as env;
use quorate_state::collections::{
    Command, Condition, Declaration, Op, OpOutcome, Outcome, lease::LeaseOp,
};
use serde_json::value::RawValue;

use super::{
    arguments::{Fields, Input},
    outcome,
    table::{Access, Operation, Run},
};
use crate::{
    auth::caller::Caller,
    base::{codec::Format, error::ApiError},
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
    /// Each step, with the position of its operation in `ops`.
    steps: Vec<(usize, &'a Step)>,
    declared: BTreeSet<(Kind, &'a str, Declaration)>,
}

impl<'a> Branch<'a> {
    /// Refuses the command unless the collection is missing or has the kind and format of `input`.
    ///
    /// The check is one operation in every format, so that a peer that exposes the collection and
    /// one that does not find the same positions in the stored outcome of a retried write.
    pub(super) fn check(&mut self, input: &'a Input, creates: bool) {
        let (kind, name) = (input.kind, input.name.as_str());
        let declaration = if creates {
            Declaration::CreateJson
        } else {
            Declaration::RequireJson
        };
        if self.declared.insert((kind, name, declaration)) {
            self.ops.push(match input.codec.format {
                Format::Json => Op::Declare {
                    kind,
                    name,
                    declaration,
                },
                _ => Op::Len { kind, name },
            });
        }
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
        self.check(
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
        self.steps.push((self.ops.len(), step));
        self.add(op(input));
    }

    /// Returns the result of each step, or `None` if the outcomes are those of another command.
    pub(super) fn results(
        &self,
        outcomes: &[OpOutcome<'_>],
        caller: &Caller,
    ) -> Option<Vec<Box<RawValue>>> {
        let results = self.steps.iter().map(|(at, step)| {
            let returns = step.operation.returns;
            outcome::result(returns, &step.input, outcomes.get(*at)?, caller)
        });
        results.collect()
    }

    fn add(&mut self, op: Op<'a>) {
        if let Op::Drop { name } = op {
            self.declared.retain(|(_, declared, _)| *declared != name);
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
        Ok(Applied {
            cursor: done.cursor,
            failed,
            results: branch.results(&outcomes, caller).ok_or_else(key_in_use)?,
            was_missing: outcomes.first() == Some(&OpOutcome::Flag(false)),
        })
    }
}
