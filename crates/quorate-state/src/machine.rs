//! [`Machine`], the untyped state machine: it applies commands given as bytes.
//!
//! A group's replica runs this trait, while applications implement the typed
//! [`crate::StateMachine`]. A machine has no data of its own: `apply` takes `&self`, and reaches
//! the group's tree through the context of one command. Snapshots, forks, digests and transfers
//! therefore all work on the tree, and two peers cannot differ in anything that the digest misses.
//!
//! Most state consists of items, whose snapshots are O(1). The state of a [`crate::OpaqueMachine`]
//! is stored beside the items, and is serialized for each snapshot.

use std::ops::{Range, RangeInclusive};

use bytes::Bytes;
use quorate_core::{Cursor, Planted};

use crate::{
    changes::{Feed, PackedChanges},
    compat::UndecodableRows,
    known_map::KnownMap,
    revision::Revision,
    space::MACHINE,
    tree::{Difference, InsertError, Iter, Opaque, OpaqueKind, Tree, Value, ValueRef, Written},
    undo::Undo,
};

/// A state machine that applies a group's commands.
///
/// Implementations MUST be deterministic. The outcome and the changes depend only on the context
/// and the command, on every platform and in every implementation that supports the active version.
///
/// Implementations MUST NOT panic, whatever the command's bytes. A command that cannot be decoded
/// or executed is reported in the outcome. After a panic the peer loses its state and rebuilds it.
/// After a second panic during the rebuild, the peer stops taking part in the group until it
/// restarts.
pub trait Machine: Send + Sync + 'static {
    /// Returns the stable name that is part of the group's identity.
    fn name(&self) -> &str;

    /// Returns the versions of the machine that this implementation can run.
    fn versions(&self) -> RangeInclusive<u32> {
        1..=1
    }

    /// Returns how to create and deserialize the machine's opaque state, if it has one.
    fn opaque(&self) -> Option<OpaqueKind> {
        None
    }

    /// Returns true if `command` is accepted while the state is at its size limit; see
    /// [`crate::StateMachine::is_exempt_from_quota`].
    fn is_exempt_from_quota(&self, command: &[u8]) -> bool {
        let _ = command;
        false
    }

    /// Applies `command` and returns its outcome.
    fn apply(&self, cx: &mut ApplyContext<'_>, command: &[u8]) -> Bytes;
}

/// One change of one item, as reported to watchers.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Change {
    /// The entry that made the change.
    pub cursor: Cursor,
    /// The machine's key. For an item of a collection, see [`crate::collections::split_key`].
    pub key: Bytes,
    /// The new value, or `None` if the item was removed.
    pub value: Option<Bytes>,
}

/// A read-only view of the machine's items.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    tree: &'a Tree,
    undecodable: Option<&'a UndecodableRows>,
}

impl<'a> View<'a> {
    /// Creates a view of the machine's items in a group's tree.
    pub fn new(tree: &'a Tree) -> Self {
        Self {
            tree,
            undecodable: None,
        }
    }

    /// Returns a view that counts in `rows` the undecodable rows that deprecated methods skip.
    #[must_use]
    pub fn reporting_to(self, rows: &'a UndecodableRows) -> Self {
        Self {
            undecodable: Some(rows),
            ..self
        }
    }

    /// Records the place of an undecodable row for the log. [`crate::ItemError`] cannot carry that,
    /// because it is part of stored outcomes.
    pub(crate) fn locate_undecodable(&self, table: u8, key: &[u8]) {
        if let Some(rows) = self.undecodable {
            rows.first.get_or_init(|| (table, key.to_vec()));
        }
    }

    /// Reports an undecodable row of the table or sequence with this number.
    pub(crate) fn report_undecodable(&self, number: u8) {
        if let Some(rows) = self.undecodable {
            rows.record(number);
        }
    }

    /// Returns the value of `key`; O(log n).
    pub fn get(&self, key: &[u8]) -> Option<ValueRef<'a>> {
        self.get_own(&own(key))
    }

    /// As [`Self::get`], with the tree's own key.
    pub(crate) fn get_own(&self, own: &[u8]) -> Option<ValueRef<'a>> {
        self.tree.get(own)
    }

    /// Returns the epoch of the group's history; O(log n).
    ///
    /// The epoch is 0 at first and rises with each disaster recovery or restore. The pair (epoch,
    /// log index) therefore orders commands across histories.
    pub fn epoch(&self) -> u64 {
        crate::space::epoch(self.tree)
    }

    /// Returns the version of the machine that is in effect in this state; O(log n).
    pub fn version(&self) -> u32 {
        crate::space::machine_version(self.tree)
    }

    /// Returns the whole tree, including hidden keys.
    pub(crate) fn tree(&self) -> &'a Tree {
        self.tree
    }

    /// Returns the number of items in the tree, including hidden ones; O(1).
    pub(crate) fn all_items(&self) -> u64 {
        self.tree.len()
    }

    /// Returns the state of a [`crate::OpaqueMachine`], if it is of this type.
    pub fn opaque<S: 'static>(&self) -> Option<&'a S> {
        self.tree.opaque()?.get()
    }

    /// Returns how many items have keys that begin with `prefix`; O(log n).
    pub fn count(&self, prefix: &[u8]) -> u64 {
        let ranks = self.tree.prefix_ranks(&own(prefix));
        ranks.end - ranks.start
    }

    /// Iterates over the items whose keys begin with `prefix`, in key order.
    pub fn prefix(&self, prefix: &[u8]) -> Items<'a> {
        Items {
            iter: self.tree.prefix(&own(prefix)),
            skip: 1,
        }
    }

    /// Iterates over the items whose keys begin with `prefix`, starting at the first key whose
    /// remainder after the prefix is `from` or greater.
    pub fn prefix_from(&self, prefix: &[u8], from: &[u8]) -> Items<'a> {
        let mut start = own(prefix);
        let mut ranks = self.tree.prefix_ranks(&start);
        start.extend_from_slice(from);
        ranks.start = self.tree.rank(&start);
        Items {
            iter: self.tree.range(ranks),
            skip: 1,
        }
    }
}

impl<'a> View<'a> {
    /// Returns the tree's ranks of the items under `prefix` whose remaining key is at least `start`
    /// and less than `end`; O(log n).
    pub(crate) fn ranks(&self, prefix: &[u8], start: &[u8], end: Option<&[u8]>) -> Range<u64> {
        let prefix = own(prefix);
        let rank = |key: &[u8]| self.tree.rank(&[&prefix[..], key].concat());
        let end = end.map_or_else(|| self.tree.prefix_ranks(&prefix).end, rank);
        rank(start).min(end)..end
    }

    /// Iterates over the items with these ranks, which come from [`Self::ranks`].
    pub(crate) fn at_ranks(&self, ranks: Range<u64>) -> Items<'a> {
        Items {
            iter: self.tree.range(ranks),
            skip: 1,
        }
    }

    /// Iterates over the items in which `newer` differs from this state, in key order.
    ///
    /// Watchers use this when a restored state has replaced this one. Cloning the tree beforehand
    /// is O(1), and so is skipping each subtree that both states share.
    pub fn differences(&self, newer: Self) -> impl Iterator<Item = Difference<'a>> + use<'a> {
        self.differences_from(newer, &[])
    }

    /// As [`Self::differences`], starting at the first key that is `from` or greater.
    pub fn differences_from(
        &self,
        newer: Self,
        from: &[u8],
    ) -> impl Iterator<Item = Difference<'a>> + use<'a> {
        let differences = self.tree.differences_from(newer.tree, &own(from));
        differences.map_while(|difference| match difference.key.split_first() {
            Some((&MACHINE, key)) => Some(Difference { key, ..difference }),
            _ => None,
        })
    }
}

/// Items of a machine in key order.
#[derive(Clone, Debug)]
pub struct Items<'a> {
    iter: Iter<'a>,
    /// The number of leading bytes that are stripped from each key.
    skip: usize,
}

impl Items<'_> {
    /// Strips `prefix` more leading bytes from each key.
    pub(crate) fn strip(mut self, prefix: usize) -> Self {
        self.skip += prefix;
        self
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = (&'a [u8], ValueRef<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let (key, value) = self.iter.next()?;
        Some((key.get(self.skip..).unwrap_or_default(), value))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.iter.size_hint()
    }
}

impl ExactSizeIterator for Items<'_> {}

/// The context in which one command reads and changes the state.
#[derive(Debug)]
pub struct ApplyContext<'a> {
    tree: &'a mut Tree,
    cursor: Cursor,
    version: u32,
    /// Where changes are reported, if anybody watches.
    feed: Option<Feed<'a>>,
    /// The length of the feed before this command.
    feed_start: usize,
    /// A range removal reports individual keys until the command has this many changes.
    removal_limit: u64,
    wants_outcome: bool,
    undecodable: UndecodableRows,
    /// The tree's epoch, if the replica has passed it in.
    epoch: Option<u64>,
    planted: Planted,
    /// Whether the group's machine is not [`crate::Collections`], whatever it calls.
    is_custom: bool,
    /// Ranges that were cut out of the tree. The replica frees them in slices.
    removed: Vec<Tree>,
    undo: Option<Undo>,
    known_map: Option<&'a mut KnownMap>,
    /// The token that sent the command.
    pub(crate) owner: Option<crate::guard::Owner>,
}

impl<'a> ApplyContext<'a> {
    /// Makes the context of the command at `cursor`, applied by `version` of the machine.
    ///
    /// Changes are added to `feed` in the order in which they are made.
    pub fn new(
        tree: &'a mut Tree,
        cursor: Cursor,
        version: u32,
        feed: Option<&'a mut Vec<Change>>,
    ) -> Self {
        Self {
            tree,
            cursor,
            version,
            feed_start: feed.as_ref().map_or(0, |feed| feed.len()),
            feed: feed.map(Feed::List),
            removal_limit: crate::limits::REPORTED_REMOVALS,
            wants_outcome: true,
            undecodable: UndecodableRows::default(),
            epoch: None,
            planted: Planted::default(),
            is_custom: false,
            removed: Vec::new(),
            undo: None,
            known_map: None,
            owner: None,
        }
    }

    /// Passes in a replica's settings, and its copy of the epoch, which saves a lookup.
    pub(crate) fn set_replica(&mut self, epoch: u64, planted: Planted, removal_limit: u64) {
        (self.epoch, self.planted, self.removal_limit) = (Some(epoch), planted, removal_limit);
    }

    /// Reports the command's changes to `changes`.
    pub(crate) fn set_feed(&mut self, changes: &'a mut PackedChanges) {
        self.feed_start = changes.len();
        self.feed = Some(Feed::Packed(changes));
    }

    /// Passes in the replica's cache of the registry.
    pub(crate) fn set_known_map(&mut self, known_map: &'a mut KnownMap) {
        self.known_map = Some(known_map);
    }

    /// Returns the replica's cache of the registry, if the command runs in a replica.
    pub(crate) fn known_map(&mut self) -> Option<&mut KnownMap> {
        self.known_map.as_deref_mut()
    }

    /// Records whether the group's machine is not [`crate::Collections`]. [`Self::version`] is then
    /// a version of that other machine.
    pub(crate) fn set_custom(&mut self, is_custom: bool) {
        self.is_custom = is_custom;
    }

    /// Returns the version of [`crate::Collections`] that applies the command. Another machine's
    /// versions say nothing about the library that its peers run, so it stays at the first.
    pub(crate) fn collections_version(&self) -> u32 {
        if self.is_custom { 1 } else { self.version }
    }

    /// Returns the bug that a simulation has planted.
    pub(crate) fn planted(&self) -> Planted {
        self.planted
    }

    /// Returns the ranges that the command has cut out of the tree.
    pub(crate) fn into_removed(self) -> Vec<Tree> {
        self.removed
    }

    /// Says whether the command's outcome is sent or stored.
    pub(crate) fn set_wants_outcome(&mut self, wants_outcome: bool) {
        self.wants_outcome = wants_outcome;
    }

    /// Returns true if the outcome is sent or stored. Otherwise the outcome may be left empty.
    ///
    /// Every peer applies a command, but only one peer replies. The result differs between peers
    /// and must not affect the items, so applications' machines cannot call this method.
    pub(crate) fn wants_outcome(&self) -> bool {
        self.wants_outcome
    }

    /// Returns the command's place in the log.
    pub fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Returns the version of the machine that the group has agreed on.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the epoch of the group's history; see [`View::epoch`].
    pub fn epoch(&self) -> u64 {
        self.epoch.unwrap_or_else(|| self.view().epoch())
    }

    /// Returns the command's place among the commands of all histories of the group.
    pub(crate) fn revision(&self) -> Revision {
        Revision::new(self.epoch(), self.cursor)
    }

    /// Removes the opaque state. The caller must put it back.
    pub(crate) fn take_opaque(&mut self) -> Option<Opaque> {
        self.tree.set_opaque(None)
    }

    /// Stores the opaque state.
    pub(crate) fn put_opaque(&mut self, opaque: Opaque) {
        self.tree.set_opaque(Some(opaque));
    }

    /// Returns the machine's items as this command has left them so far.
    pub fn view(&self) -> View<'_> {
        View::new(self.tree).reporting_to(&self.undecodable)
    }

    /// Returns the undecodable rows that deprecated methods have skipped during this command.
    pub fn undecodable_rows(&self) -> &UndecodableRows {
        &self.undecodable
    }

    /// Sets the value of `key`, and returns the previous value.
    ///
    /// # Errors
    ///
    /// Fails if the key or the value exceeds the tree's limits. Every peer refuses the same writes.
    pub fn insert(&mut self, key: &[u8], value: &[u8]) -> Result<Option<Value>, InsertError> {
        let mut old = None;
        self.replace_own(&own(key), value, |it| old = it.map(|it| it.to_value()))?;
        Ok(old)
    }

    /// Sets the value of `key`, without copying the previous value.
    ///
    /// # Errors
    ///
    /// As [`Self::insert`].
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), InsertError> {
        self.put_own(&own(key), value)
    }

    /// Removes `key`; returns its value.
    pub fn remove(&mut self, key: &[u8]) -> Option<Value> {
        self.remove_own(&own(key))
    }

    /// As [`Self::put`], with the tree's own key.
    pub(crate) fn put_own(&mut self, own: &[u8], value: &[u8]) -> Result<(), InsertError> {
        self.replace_own(own, value, |_| {})
    }

    /// As [`Self::put_own`], and passes the previous value to `previous`. The write can still be
    /// refused after that call.
    pub(crate) fn replace_own(
        &mut self,
        own: &[u8],
        value: &[u8],
        previous: impl FnOnce(Option<ValueRef<'_>>),
    ) -> Result<(), InsertError> {
        self.update_own(own, |old| {
            previous(old);
            Some(value)
        })
    }

    /// Stores the value that `change` computes from the previous one, or writes nothing if it
    /// returns `None`. Takes the tree's own key.
    pub(crate) fn update_own<'v>(
        &mut self,
        own: &[u8],
        change: impl FnOnce(Option<ValueRef<'_>>) -> Option<&'v [u8]>,
    ) -> Result<(), InsertError> {
        self.update_item(own, |old| change(old).map(Written::from))
    }

    /// As [`Self::update_own`], with a trailer.
    pub(crate) fn update_item<'v>(
        &mut self,
        own: &[u8],
        change: impl FnOnce(Option<ValueRef<'_>>) -> Option<Written<'v>>,
    ) -> Result<(), InsertError> {
        if let Some(value) = self.write(own, change)? {
            self.report(own, Some(value));
        }
        Ok(())
    }

    /// As [`Self::remove`], with the tree's own key.
    pub(crate) fn remove_own(&mut self, own: &[u8]) -> Option<Value> {
        self.remove_item(own, |value| value.to_value())
    }

    /// As [`Self::remove_own`], and returns what `last` makes of the value.
    pub(crate) fn remove_item<T>(
        &mut self,
        own: &[u8],
        last: impl Fn(ValueRef<'_>) -> T,
    ) -> Option<T> {
        let mut old = None;
        self.take_out(own, |value| old = Some(last(value)));
        old.inspect(|_| self.report(own, None))
    }

    /// Returns the value of the tree's own key.
    pub(crate) fn get_own(&self, own: &[u8]) -> Option<ValueRef<'_>> {
        self.tree.get(own)
    }

    /// Writes the tree's own key without reporting a change.
    pub(crate) fn put_hidden(&mut self, own: &[u8], value: &[u8]) -> Result<(), InsertError> {
        self.update_hidden(own, |_| value)
    }

    /// As [`Self::update_own`], without reporting a change.
    pub(crate) fn update_hidden<'v>(
        &mut self,
        own: &[u8],
        change: impl FnOnce(Option<ValueRef<'_>>) -> &'v [u8],
    ) -> Result<(), InsertError> {
        self.write(own, |value| Some(change(value).into()))?;
        Ok(())
    }

    /// Removes the tree's own key without reporting a change. Returns true if it existed.
    pub(crate) fn remove_hidden(&mut self, own: &[u8]) -> bool {
        let mut existed = false;
        self.take_out(own, |_| existed = true);
        existed
    }

    /// Removes the tree's items with these ranks in O(log n), without reporting changes.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<u64>) {
        if let Some(undo) = &mut self.undo {
            undo.snapshot(self.tree);
        }
        self.removed.extend(self.tree.remove_ranks(ranks));
    }

    /// Returns how many more keys a range removal may report one by one, or `None` if nobody
    /// watches.
    pub(crate) fn reportable_removals(&self) -> Option<u64> {
        let reported = self.feed.as_ref()?.len() - self.feed_start;
        Some(self.removal_limit.saturating_sub(reported as u64))
    }

    /// Reports the machine's key and the value that `change` returns, if anybody watches.
    pub(crate) fn report_with(&mut self, change: impl FnOnce() -> (Vec<u8>, Option<Vec<u8>>)) {
        if let Some(feed) = &mut self.feed {
            let (key, value) = change();
            feed.push(self.cursor, &key, value.as_deref());
        }
    }

    /// Runs `work` atomically.
    ///
    /// # Errors
    ///
    /// Returns the error of `work`. Its changes are then undone and not reported.
    pub fn transaction<T, E>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let before = self.tree.clone();
        let reported = self.feed.as_ref().map_or(0, Feed::len);
        let result = work(self);
        if result.is_err() {
            *self.tree = before;
            self.after_rollback(reported);
        }
        result
    }

    /// As [`Self::transaction`], for items only, and without nesting. It takes no snapshot
    /// for a short command; see [`Undo`].
    pub(crate) fn atomic<T, E>(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        debug_assert!(self.undo.is_none());
        let reported = self.feed.as_ref().map_or(0, Feed::len);
        self.undo = Some(Undo::new());
        let result = work(self);
        let Some(undo) = self.undo.take().filter(|_| result.is_err()) else {
            return result;
        };
        undo.roll_back(self.tree);
        self.after_rollback(reported);
        result
    }

    /// Discards the changes after the first `reported`, and what was cached from the undone state.
    fn after_rollback(&mut self, reported: usize) {
        if let Some(feed) = &mut self.feed {
            feed.truncate(reported);
        }
        if let Some(known_map) = self.known_map() {
            known_map.clear();
        }
    }

    /// As [`Tree::update`], and logs the previous value within [`Self::atomic`].
    fn write<'v>(
        &mut self,
        own: &[u8],
        change: impl FnOnce(Option<ValueRef<'_>>) -> Option<Written<'v>>,
    ) -> Result<Option<&'v [u8]>, InsertError> {
        let undo = self.undo.as_mut().and_then(|it| it.before_write(self.tree));
        self.tree.update(own, |old| {
            if let Some(undo) = undo {
                undo.record(own, old);
            }
            change(old)
        })
    }

    /// As [`Tree::take_out`], and logs the previous value within [`Self::atomic`].
    fn take_out(&mut self, own: &[u8], mut last: impl FnMut(ValueRef<'_>)) {
        let mut undo = self.undo.as_mut().and_then(|it| it.before_write(self.tree));
        self.tree.take_out(own, &mut |old| {
            if let Some(undo) = &mut undo {
                undo.record(own, Some(old));
            }
            last(old);
        });
    }

    /// Reports the change of the tree's own key.
    fn report(&mut self, own: &[u8], value: Option<&[u8]>) {
        if let Some(feed) = &mut self.feed {
            feed.push(self.cursor, &own[1..], value);
        }
    }
}

/// The tree's key of a machine's key.
fn own(key: &[u8]) -> Vec<u8> {
    let mut own = Vec::with_capacity(key.len() + 1);
    own.push(MACHINE);
    own.extend_from_slice(key);
    own
}
