//! Optimistic transactions: a closure runs on a snapshot, and its reads become conditions.
//!
//! Each write is also applied to a private fork of the snapshot, by the group's own machine. The
//! closure therefore sees its own writes and their outcomes. An outcome counts as a read, so it is
//! the real one if the commit succeeds.
//!
//! No other peer holds any state for an open transaction, unless it has asked for precedence.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use quorate_core::{Cursor, Index};
use quorate_state::unstable::call::{CallResult, Commit, Failure};
use quorate_state::{
    ApplyContext, Collections, Machine,
    collections::{
        self, Command, Compare, Kind, MapOp, Op, Raw, RawRange, Revision, SetOp, SetView, Test,
    },
};

use super::{
    condition::Condition,
    decode, encode,
    operations::{Commands, Operations},
    retry::{Plan, Transact, TransactError, Verdict},
};
use crate::{
    api::{
        application::Doubt,
        collection::{
            Collection, Named,
            handle::Handle,
            source::{NamedPart, Part, ReadSet, Source},
        },
        group::Group,
        write::{Rejected, Undecoded, Write, WriteError},
    },
    limits::{COMMAND, OUTBOX_OVERHEAD},
    model::{
        application::{
            Field,
            typed_values::{self, TypedValues},
        },
        query::ReadError,
        snapshot::Snapshot,
    },
};

/// One run of the closure of [`Group::transact`], or of a [procedure](crate::procedure).
pub struct Attempt {
    handle: Handle,
    /// The state that the attempt started from.
    base: Snapshot,
    /// That state with the attempt's writes.
    current: Snapshot,
    pub(crate) reads: ReadSet,
    writes: Commands,
    deferred: Commands,
    required: Vec<Condition>,
    /// The reads that `writes` change.
    written: Vec<NamedPart>,
    /// The users whose sessions the attempt ends.
    pub(crate) signed_out: Vec<String>,
}

/// An attempt of a procedure's call, ready to be proposed.
pub(crate) struct CallCommit {
    pub(crate) command: Bytes,
    /// The reads, in the order of their conditions.
    pub(crate) reads: Vec<NamedPart>,
    pub(crate) written: Vec<NamedPart>,
    /// Whether a read has no condition, so that the attempt needs a linearizable snapshot.
    pub(crate) has_unchecked_reads: bool,
    pub(crate) doubt: Option<Doubt>,
    pub(crate) signed_out: Vec<String>,
}

impl CallCommit {
    /// Returns the commit of a failure that depends on no read.
    pub(crate) fn failed(failure: Failure, message: &str) -> Self {
        let commit = Commit {
            conditions: Vec::new(),
            reads: 0,
            ops: Vec::new(),
            result: Err((failure, message)),
        };
        Self {
            command: Command::Call(commit).encode(),
            reads: Vec::new(),
            has_unchecked_reads: false,
            doubt: None,
            signed_out: Vec::new(),
            written: Vec::new(),
        }
    }
}

impl Group {
    /// Runs `body` as a serializable transaction, and again whenever another writer has changed
    /// what it read. The outcome is the result of the run that was committed.
    ///
    /// `body` reads a linearizable snapshot and must have no effects outside its [`Attempt`]. An
    /// error from it discards the writes. Costs one read and one write without conflicts, and only
    /// the read if `body` writes nothing.
    ///
    /// ```no_run
    /// # use quorate::prelude::*;
    /// # async fn pay(group: Group) -> Result<(), TransactError> {
    /// let accounts = group.map::<String, u64>("accounts");
    /// let transfer = group.transact(|tx| {
    ///     let view = tx.view(&accounts)?;
    ///     let (ann, bob) = (view.get("ann")?.unwrap_or(0), view.get("bob")?.unwrap_or(0));
    ///     let rest = ann.checked_sub(5).ok_or(TransactError::abort("ann has too little"))?;
    ///     tx.write(accounts.insert("ann".into(), rest))?;
    ///     tx.write(accounts.insert("bob".into(), bob + 5))?;
    ///     Ok(rest)
    /// });
    /// println!("ann has {} left", transfer.await?.outcome);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`TransactError`]. The limits of [`crate::Transaction::commit`] apply, with one
    /// condition for each key, range or collection that was read.
    pub fn transact<'a, T>(
        &self,
        mut body: impl FnMut(&mut Attempt) -> Result<T, TransactError> + Send + 'a,
    ) -> Transact<'a, T> {
        let handle = Handle::new(self, "");
        let transact = Transact::new(handle.clone(), move |base: Snapshot| {
            let mut attempt = Attempt::new(handle.clone(), base);
            let (outcome, values) = typed_values::record(|| body(&mut attempt));
            Ok(Plan {
                outcome: outcome?,
                drops: attempt.dropped_fields(&values),
                signed_out: std::mem::take(&mut attempt.signed_out),
                write: attempt.into_write(),
            })
        });
        transact.needing_revisions()
    }
}

impl Attempt {
    pub(crate) fn new(handle: Handle, base: Snapshot) -> Self {
        let group = handle.group_shared.group;
        Self {
            handle,
            current: base.clone(),
            base,
            reads: ReadSet::default(),
            writes: Commands::new(group),
            deferred: Commands::new(group),
            required: Vec::new(),
            written: Vec::new(),
            signed_out: Vec::new(),
        }
    }

    /// Returns a handle as [`Group::collection`] does, so that a closure need not capture one.
    pub fn collection<C: Collection>(&self, named: Named<C>) -> C {
        C::from_handle(Handle {
            name: named.name().into(),
            limits: named.limits,
            ..self.handle.clone()
        })
    }

    /// Returns `collection` with the attempt's writes so far, and records what is read from it.
    ///
    /// A map conflicts by key or range, and a set's `contains` by key. A length conflicts only if
    /// it changes. Any other read conflicts with every write to its collection.
    ///
    /// # Errors
    /// [`ReadError::WrongKind`] if the name belongs to another kind of collection.
    pub fn view<C: Collection>(&self, collection: &C) -> Result<C::View, TransactError> {
        let name = self.name_of(collection)?;
        Ok(Source::view::<C>(&self.current, name, Some(&self.reads))?)
    }

    /// As [`Self::view`], but the reads cause no conflict and have no limit.
    ///
    /// The view has every write that was acknowledged before the transaction began. Another writer
    /// may change it before the commit, so read an item again with [`Self::view`] if a write
    /// depends on its value.
    ///
    /// # Errors
    /// [`ReadError::WrongKind`] if the name belongs to another kind of collection.
    pub fn snapshot_view<C: Collection>(&self, collection: &C) -> Result<C::View, TransactError> {
        let name = self.name_of(collection)?;
        self.reads.record_snapshot_read(name);
        Ok(Source::view::<C>(&self.current, name, None)?)
    }

    fn name_of<'a>(&self, collection: &'a impl Collection) -> Result<&'a Arc<str>, Rejected> {
        let handle = collection.as_handle();
        if handle.group_shared.group != self.writes.group {
            return Err(Rejected::Invalid("a read belongs to another group"));
        }
        Ok(&handle.name)
    }

    /// Adds `operations` to the transaction, and returns the outcome that they have if it commits.
    /// The outcome counts as a read of the keys or collections that they touch.
    ///
    /// The revisions of keys that the attempt has written are placeholders.
    ///
    /// # Errors
    /// [`TransactError::Write`] if an operation cannot be encoded or is refused. None of
    /// `operations` is added then.
    pub fn write<T: Operations>(&mut self, operations: T) -> Result<T::Outcome, TransactError> {
        let mut commands = Commands::new(self.writes.group);
        let decoder = operations.collect(&mut commands);
        for op in commands.ops()? {
            let reason = "use `defer` for `drop_collection`, `mark_json` and operations on leases";
            let (name, parts) = parts_of(&op).ok_or(Rejected::Invalid(reason))?;
            let name = Arc::from(name);
            for part in parts {
                self.reads.record(&name, part.clone());
                self.written.push((Arc::clone(&name), part));
            }
        }
        let (command, version) = encode(&[], &commands, &Commands::new(commands.group))?;
        let (mut tree, cursor) = (self.current.tree().clone(), self.base.cursor());
        let next = Cursor::new(cursor.term, Index(cursor.index.0 + 1));
        let mut cx = ApplyContext::new(&mut tree, next, version, None);
        let outcome = Collections.apply(&mut cx, &command);
        let outcome = decode(&outcome).and_then(|(_, outcomes)| decoder.all(outcomes));
        let outcome = outcome.map_err(|undecoded| match undecoded {
            Undecoded::Refused(refusal) => TransactError::from(Rejected::Refused(refusal)),
            // Nothing has been applied, which `WriteError::Decoding` would claim.
            Undecoded::Foreign(reason) => ReadError::Decoding { reason }.into(),
        })?;
        self.current = Snapshot::new(cursor, tree);
        self.writes.append(commands);
        Ok(outcome)
    }

    /// Adds `operations` to the end of the transaction without reading anything, so they cause no
    /// conflict. Suits a counter or a log that many writers share. Views do not show them.
    pub fn defer(&mut self, operations: impl Operations) {
        drop(operations.collect(&mut self.deferred));
    }

    /// Makes the commit depend on `condition`, such as a lock that must still be held. If it does
    /// not hold, the transaction fails with [`TransactError::ConditionFailed`] and is not retried.
    pub fn require(&mut self, condition: Condition) {
        self.required.push(condition);
    }

    /// Returns the fields that the attempt's writes would drop.
    pub(crate) fn dropped_fields(&self, values: &TypedValues) -> Vec<Field> {
        let all = [&self.writes, &self.deferred].map(|writes| writes.ops().unwrap_or_default());
        values.dropped_by(self.base.state(), &all.concat())
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Returns the commit of a procedure's call. Without writes, it has no conditions.
    pub(crate) fn into_call(
        mut self,
        result: CallResult<'_>,
    ) -> Result<CallCommit, WriteError<()>> {
        let group = self.writes.group;
        self.writes.append(self.deferred);
        if result.is_err() {
            self.writes = Commands::new(group);
            self.written.clear();
            self.required.clear();
            self.signed_out.clear();
        }
        let mut reads = Vec::from_iter(self.reads.take());
        let mut has_unchecked_reads = self.reads.has_snapshot_reads();
        if self.writes.is_empty() && self.required.is_empty() {
            has_unchecked_reads |= !reads.is_empty();
            reads.clear();
        }
        let conditions = reads
            .iter()
            .map(|(name, part)| unchanged(&self.handle, &self.base, name, part));
        let conditions = Vec::from_iter(conditions.chain(self.required));
        let conditions = conditions.iter().map(|condition| condition.decode(group));
        let commit = Commit {
            conditions: conditions.collect::<Result<_, _>>()?,
            reads: reads.len() as u32,
            ops: self.writes.ops()?,
            result,
        };
        let command = Command::Call(commit).encode();
        let limit = COMMAND - OUTBOX_OVERHEAD;
        if command.len() > limit {
            let size = command.len();
            let why = format!("its reads and writes take {size} bytes, over the limit of {limit}");
            return Ok(CallCommit::failed(Failure::Failed, &why));
        }
        Ok(CallCommit {
            command,
            reads,
            written: self.written,
            has_unchecked_reads,
            doubt: None,
            signed_out: self.signed_out,
        })
    }

    /// Returns the commit, or `None` if the snapshot alone justifies the attempt's result.
    fn into_write(mut self) -> Option<Write<(), Verdict>> {
        let none = Commands::new(self.writes.group);
        self.writes.append(self.deferred);
        if self.required.is_empty() && self.writes.is_empty() {
            return None;
        }
        let reads = self.reads.take().into_iter();
        let unchanged = reads.map(|(name, part)| unchanged(&self.handle, &self.base, &name, &part));
        let mut conditions = Vec::from_iter(unchanged);
        // Reads come first: a required condition that was derived from stale reads says nothing.
        let reads = conditions.len();
        conditions.extend(self.required);
        let command = encode(&conditions, &self.writes, &none);
        let write = super::prepare(&self.handle, command, |it| Ok(decode(it)?.0));
        Some(write.map_outcome(move |failed| match failed {
            None => Verdict::Applied,
            Some(at) if (at as usize) < reads => Verdict::Conflict,
            Some(_) => Verdict::ConditionFailed,
        }))
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt")
            .field("cursor", &self.base.cursor())
            .finish_non_exhaustive()
    }
}

/// Returns the condition that `part` of the collection called `name` is still as in `base`.
fn unchanged(handle: &Handle, base: &Snapshot, name: &str, part: &Part) -> Condition {
    let state = base.state();
    match part {
        Part::Keys(start, end) => {
            let end = end.as_deref();
            handle.condition(Test::RangeUnchanged {
                name,
                range: RawRange::new(start, end),
                len: base.map(name).map_or(0, |map| map.count(start, end)),
                since: Revision::new(state.epoch(), base.cursor()),
            })
        }
        Part::Member(key) => {
            let was_member = SetView::new(state, name).is_some_and(|set| set.contains(key));
            let (kind, key) = (Kind::Set, Raw(key));
            let exists = handle.condition(Test::Exists { kind, name, key });
            if was_member { exists } else { !exists }
        }
        Part::Len(kind) => handle.condition(Test::Len {
            kind: *kind,
            name,
            compare: Compare::Equal,
            len: base.len_of(*kind, name),
        }),
        Part::Whole => {
            let modified = collections::modified(state, name);
            handle.condition(Test::Unchanged { name, modified })
        }
    }
}

/// Returns the collection and the parts of it that decide the outcome of `op`, or `None` if no
/// condition can guard that outcome.
fn parts_of<'a>(op: &Op<'a>) -> Option<(&'a str, Vec<Part>)> {
    let member = |key: &Raw<'_>| Part::Member(key.0.to_vec());
    let parts = match op {
        Op::Map { op, .. } => match op {
            MapOp::Insert { key, .. }
            | MapOp::Remove { key }
            | MapOp::CompareExchange { key, .. }
            | MapOp::Put { key, .. }
            | MapOp::Get(key) => vec![Part::key(key.0)],
            MapOp::Extend(items) => items.iter().map(|(key, _)| Part::key(key.0)).collect(),
            MapOp::RemoveMany(keys) => keys.iter().map(|key| Part::key(key.0)).collect(),
            MapOp::RemoveRange(range) | MapOp::Range { range, .. } => {
                let end = range.end.map(|end| end.0.to_vec());
                vec![Part::Keys(range.start.0.to_vec(), end)]
            }
            _ => return None,
        },
        Op::Set {
            op: SetOp::Insert(key) | SetOp::Remove(key) | SetOp::Contains(key),
            ..
        } => vec![member(key)],
        Op::Clear { kind, .. } | Op::Len { kind, .. } if matches!(kind, Kind::Map | Kind::Set) => {
            vec![Part::Len(*kind)]
        }
        Op::Drop { .. } | Op::Declare { .. } => return None,
        _ => vec![Part::Whole],
    };
    Some((op.name()?, parts))
}
