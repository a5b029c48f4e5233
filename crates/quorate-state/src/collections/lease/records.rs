//! How leases, TTLs and their timers are stored in the index space of the tree.
//!
//! ```text
//! 2 16                           the lease clock
//! 2 17 lease                     a live lease: its TTL and its timer
//! 2 18 item                      the expiry of an item
//! 2 19 lease 0 lock              a place in a lock's queue: the index of that entry
//! 2 19 lease 1 item              an item that is attached to the lease
//! 2 20 lease                     an ended lease that still has attachments
//! 2 21 class 0 index target      a pending timer, by the log index of its request
//! 2 21 class 1 deadline target   a running timer, by its deadline
//! 2 22 lease                     the token that was granted a live lease
//! ```
//!
//! `lease` is an epoch and an id. Numbers in keys are big-endian, and values are postcard.

use quorate_core::Index;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::LeaseId;
use crate::{
    guard::Owner,
    limits,
    machine::{ApplyContext, View},
    space::INDEX,
    tree::ValueRef,
};

const CLOCK: [u8; 2] = [INDEX, 16];
const LEASES: [u8; 2] = [INDEX, 17];
const ITEMS: [u8; 2] = [INDEX, 18];
const ATTACHMENTS: [u8; 2] = [INDEX, 19];
const ENDED: [u8; 2] = [INDEX, 20];
const TIMERS: [u8; 2] = [INDEX, 21];
const OWNERS: [u8; 2] = [INDEX, 22];

const ATTACHED_LOCK: u8 = 0;
const ATTACHED_ITEM: u8 = 1;
const PENDING: u8 = 0;
const RUNNING: u8 = 1;

/// The longest machine key that can expire: it is repeated in the keys above.
pub(super) const MAX_ITEM_KEY: usize = limits::KEY - 32;

/// The lease clock.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub(super) struct Clock {
    /// The time in milliseconds.
    pub(super) now: u64,
    /// The highest `seen` of any tick, by which the leader recognizes that its tick was applied.
    pub(super) seen: u64,
}

/// A lease of one history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(in crate::collections) struct LeaseKey {
    pub(in crate::collections) epoch: u64,
    pub(in crate::collections) id: LeaseId,
}

impl LeaseKey {
    /// Names lease `id` of the state's own history.
    pub(in crate::collections) fn current(state: View<'_>, id: LeaseId) -> Self {
        let epoch = state.epoch();
        Self { epoch, id }
    }

    pub(super) fn encode(self) -> [u8; 16] {
        (u128::from(self.epoch) << 64 | u128::from(self.id.0)).to_be_bytes()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (epoch, id) = bytes.split_first_chunk()?;
        Some(Self {
            epoch: u64::from_be_bytes(*epoch),
            id: LeaseId(u64::from_be_bytes(id.try_into().ok()?)),
        })
    }
}

/// The kind of thing that a timer expires. Each class has its own index, so that a backlog of
/// expired keys does not delay the release of a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    Lease = 0,
    Item = 1,
}

impl Class {
    pub(super) const ALL: [Self; 2] = [Self::Lease, Self::Item];
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Timer {
    /// Requested by the entry at `index`, and not started by a tick yet.
    Pending { index: u64 },
    /// Fires when the lease clock reaches `deadline`.
    Running { deadline: u64 },
}

impl Timer {
    /// Returns the timer that the current command requests.
    pub(super) fn pending(cx: &ApplyContext<'_>) -> Self {
        let index = cx.cursor().index.0;
        Self::Pending { index }
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct LeaseRecord {
    /// In milliseconds.
    pub(super) ttl: u64,
    pub(super) timer: Timer,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum ItemRecord {
    Lease(LeaseKey),
    Ttl { ttl: u64, timer: Timer },
}

impl ItemRecord {
    /// Returns the id that the item's metadata has.
    pub(super) fn lease(self) -> LeaseId {
        match self {
            Self::Lease(lease) => lease.id,
            Self::Ttl { .. } => LeaseId::TTL,
        }
    }
}

/// Something that ends with a lease.
#[derive(Debug)]
pub(super) enum Attachment {
    /// A place in the lock queue with this key prefix.
    Lock(Vec<u8>),
    /// The item with this machine key.
    Item(Vec<u8>),
}

fn decode<T: DeserializeOwned>(value: ValueRef<'_>) -> Option<T> {
    postcard::from_bytes(&value.in_one_piece()).ok()
}

fn put(cx: &mut ApplyContext<'_>, key: &[u8], record: &impl Serialize) {
    let mut buffer = [0; 32];
    let value = postcard::to_slice(record, &mut buffer).expect("a record is at most 32 bytes");
    cx.put_hidden(key, value)
        .expect("the length of an item's key was checked");
}

/// Iterates over the records under `prefix`, with the rest of each key.
fn under<'a>(
    state: View<'a>,
    prefix: &[u8],
) -> impl Iterator<Item = (&'a [u8], ValueRef<'a>)> + use<'a> {
    let skip = prefix.len();
    let records = state.tree().prefix(prefix);
    records.map(move |(key, value)| (&key[skip..], value))
}

pub(super) fn clock(state: View<'_>) -> Clock {
    state
        .tree()
        .get(&CLOCK)
        .and_then(decode)
        .unwrap_or_default()
}

pub(super) fn put_clock(cx: &mut ApplyContext<'_>, clock: Clock) {
    put(cx, &CLOCK, &clock);
}

/// Returns true if there is no lease and no expiring item; two lookups.
pub(super) fn is_empty(state: View<'_>) -> bool {
    state.tree().first(&TIMERS).is_none() && state.tree().first(&ENDED).is_none()
}

fn lease_key(lease: LeaseKey) -> Vec<u8> {
    [&LEASES[..], &lease.encode()].concat()
}

pub(super) fn lease(state: View<'_>, lease: LeaseKey) -> Option<LeaseRecord> {
    state.tree().get(&lease_key(lease)).and_then(decode)
}

/// Stores a lease and indexes its timer.
pub(super) fn put_lease(cx: &mut ApplyContext<'_>, lease: LeaseKey, record: LeaseRecord) {
    put(cx, &lease_key(lease), &record);
    let timer = timer_key(Class::Lease, record.timer, &lease.encode());
    put(cx, &timer, &());
}

pub(super) fn remove_lease(cx: &mut ApplyContext<'_>, lease: LeaseKey, record: LeaseRecord) {
    cx.remove_hidden(&lease_key(lease));
    cx.remove_hidden(&owner_key(lease));
    remove_timer(cx, Class::Lease, record.timer, &lease.encode());
}

fn owner_key(lease: LeaseKey) -> Vec<u8> {
    [&OWNERS[..], &lease.encode()].concat()
}

pub(super) fn put_owner(cx: &mut ApplyContext<'_>, lease: LeaseKey, owner: &Owner) {
    put(cx, &owner_key(lease), owner);
}

pub(super) fn owner(state: View<'_>, lease: LeaseKey) -> Option<Owner> {
    state.tree().get(&owner_key(lease)).and_then(decode)
}

pub(super) fn count_leases(state: View<'_>) -> u64 {
    let ranks = state.tree().prefix_ranks(&LEASES);
    ranks.end - ranks.start
}

/// Iterates over the leases that were granted in `epoch`.
pub(super) fn leases_of(
    state: View<'_>,
    epoch: u64,
) -> impl Iterator<Item = (LeaseKey, LeaseRecord)> + '_ {
    let leases = under(state, &[&LEASES[..], &epoch.to_be_bytes()].concat());
    leases.filter_map(move |(id, value)| {
        let id = LeaseId(u64::from_be_bytes(id.try_into().ok()?));
        Some((LeaseKey { epoch, id }, decode(value)?))
    })
}

/// Returns a lease of an earlier history, if one is left.
pub(super) fn outdated_lease(state: View<'_>) -> Option<LeaseKey> {
    first_lease(state, &LEASES).filter(|lease| lease.epoch < state.epoch())
}

/// Returns an ended lease that still has attachments, if there is one.
pub(super) fn ended_lease(state: View<'_>) -> Option<LeaseKey> {
    first_lease(state, &ENDED)
}

fn first_lease(state: View<'_>, prefix: &[u8]) -> Option<LeaseKey> {
    LeaseKey::decode(&state.tree().first(prefix)?.0[prefix.len()..])
}

fn ended_key(lease: LeaseKey) -> Vec<u8> {
    [&ENDED[..], &lease.encode()].concat()
}

pub(super) fn is_ended(state: View<'_>, lease: LeaseKey) -> bool {
    state.tree().get(&ended_key(lease)).is_some()
}

pub(super) fn set_ended(cx: &mut ApplyContext<'_>, lease: LeaseKey, has_attachments: bool) {
    if has_attachments {
        put(cx, &ended_key(lease), &());
    } else {
        cx.remove_hidden(&ended_key(lease));
    }
}

fn attachments_prefix(lease: LeaseKey) -> Vec<u8> {
    [&ATTACHMENTS[..], &lease.encode()].concat()
}

pub(super) fn count_attachments(state: View<'_>, lease: LeaseKey) -> u64 {
    let ranks = state.tree().prefix_ranks(&attachments_prefix(lease));
    ranks.end - ranks.start
}

fn lock_key(lease: LeaseKey, queue: &[u8]) -> Vec<u8> {
    [&ATTACHMENTS[..], &lease.encode(), &[ATTACHED_LOCK], queue].concat()
}

/// Returns the place of `lease` in the lock queue with the key prefix `queue`.
pub(in crate::collections) fn lock_place(
    state: View<'_>,
    lease: LeaseKey,
    queue: &[u8],
) -> Option<Index> {
    state.tree().get(&lock_key(lease, queue)).and_then(decode)
}

pub(in crate::collections) fn attach_lock(
    cx: &mut ApplyContext<'_>,
    lease: LeaseKey,
    queue: &[u8],
    place: Index,
) {
    put(cx, &lock_key(lease, queue), &place);
}

pub(in crate::collections) fn detach_lock(
    cx: &mut ApplyContext<'_>,
    lease: LeaseKey,
    queue: &[u8],
) {
    cx.remove_hidden(&lock_key(lease, queue));
}

/// Iterates over a lease's attachments, locks first.
pub(super) fn attachments(
    state: View<'_>,
    lease: LeaseKey,
) -> impl Iterator<Item = Attachment> + '_ {
    let items = under(state, &attachments_prefix(lease));
    items.filter_map(|(key, _)| match key.split_first()? {
        (&ATTACHED_LOCK, queue) => Some(Attachment::Lock(queue.to_vec())),
        (_, item) => Some(Attachment::Item(item.to_vec())),
    })
}

fn item_key(item: &[u8]) -> Vec<u8> {
    [&ITEMS[..], item].concat()
}

/// Returns the key by which the lease or the timer of an item finds it.
fn item_index_key(item: &[u8], record: ItemRecord) -> Vec<u8> {
    match record {
        ItemRecord::Lease(lease) => {
            [&ATTACHMENTS[..], &lease.encode(), &[ATTACHED_ITEM], item].concat()
        }
        ItemRecord::Ttl { timer, .. } => timer_key(Class::Item, timer, item),
    }
}

pub(super) fn item(state: View<'_>, item: &[u8]) -> Option<ItemRecord> {
    state.tree().get(&item_key(item)).and_then(decode)
}

/// Stores the expiry of an item and indexes it.
pub(super) fn put_item(cx: &mut ApplyContext<'_>, item: &[u8], record: ItemRecord) {
    put(cx, &item_key(item), &record);
    put(cx, &item_index_key(item, record), &());
}

pub(super) fn remove_item(cx: &mut ApplyContext<'_>, item: &[u8], record: ItemRecord) {
    cx.remove_hidden(&item_key(item));
    cx.remove_hidden(&item_index_key(item, record));
}

fn timer_key(class: Class, timer: Timer, target: &[u8]) -> Vec<u8> {
    let (phase, at) = match timer {
        Timer::Pending { index } => (PENDING, index),
        Timer::Running { deadline } => (RUNNING, deadline),
    };
    [
        &TIMERS[..],
        &[class as u8, phase],
        &at.to_be_bytes(),
        target,
    ]
    .concat()
}

pub(super) fn remove_timer(cx: &mut ApplyContext<'_>, class: Class, timer: Timer, target: &[u8]) {
    cx.remove_hidden(&timer_key(class, timer, target));
}

/// Iterates over the pending timers as (log index, target), oldest first.
pub(super) fn pending(state: View<'_>, class: Class) -> impl Iterator<Item = (u64, &[u8])> {
    timers(state, class, PENDING)
}

/// Iterates over the running timers as (deadline, target), earliest first.
pub(super) fn running(state: View<'_>, class: Class) -> impl Iterator<Item = (u64, &[u8])> {
    timers(state, class, RUNNING)
}

fn timers(state: View<'_>, class: Class, phase: u8) -> impl Iterator<Item = (u64, &[u8])> {
    let items = under(state, &[INDEX, TIMERS[1], class as u8, phase]);
    items.filter_map(|(key, _)| {
        let (at, target) = key.split_first_chunk()?;
        Some((u64::from_be_bytes(*at), target))
    })
}
