//! The tokens that own clients, and each token's count of clients and numbers.
//!
//! ```text
//! 0 13 client         the client's owner
//! 0 14 owner client   the same pairs by owner
//! 0 15 owner          the owner's clients and numbers; without `owner`, those of all owners
//! 0 16 owner          a revoked owner that still has clients
//! 0 17 owner          the bytes of the owner's awaited outcomes; without `owner`, of all owners
//! ```
//!
//! These items bypass the write-behind cache. A client that sends one command at a time forgets one
//! number for each that it adds, so only its large outcomes change one of them.

use quorate_core::Index;

use super::items::{value, words};
use crate::{guard::Owner, tree::Tree};

const OWNERS: [u8; 2] = [0, 13];
const CLIENTS: [u8; 2] = [0, 14];
const COUNTS: [u8; 2] = [0, 15];
const REVOKED: [u8; 2] = [0, 16];
const AWAITED: [u8; 2] = [0, 17];

/// A number of clients, and of their applied numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Count {
    pub(super) clients: u64,
    pub(super) numbers: u64,
}

fn put(tree: &mut Tree, key: &[&[u8]], value: &[u8]) {
    tree.put(&key.concat(), value, &mut |_| {})
        .expect("keys and values have a few bytes");
}

fn remove(tree: &mut Tree, key: &[&[u8]]) {
    tree.take_out(&key.concat(), &mut |_| {});
}

/// Returns the owner of a client.
pub(super) fn of(tree: &Tree, client: Index) -> Option<Owner> {
    let owner = tree.get(&[&OWNERS[..], &client.0.to_be_bytes()].concat())?;
    Owner::try_from(&owner.in_one_piece()[..]).ok()
}

/// Returns the count of `owner`, or of all owners if `owner` is empty.
pub(super) fn count(tree: &Tree, owner: &[u8]) -> Count {
    let stored = tree.get(&[&COUNTS, owner].concat());
    let [clients, numbers] = stored
        .and_then(|it| words(&it.in_one_piece()))
        .unwrap_or_default();
    Count { clients, numbers }
}

fn change_count(tree: &mut Tree, owner: &Owner, clients: i64, numbers: i64) {
    for owner in [&owner[..], &[]] {
        let before = count(tree, owner);
        let clients = before.clients.saturating_add_signed(clients);
        let numbers = before.numbers.saturating_add_signed(numbers);
        if clients == 0 {
            remove(tree, &[&COUNTS, owner]);
            remove(tree, &[&REVOKED, owner]);
        } else {
            let count = value([clients, numbers]);
            put(tree, &[&COUNTS, owner], count.as_flattened());
        }
    }
}

/// Records the owner of a new client.
pub(super) fn add(tree: &mut Tree, client: Index, owner: &Owner) {
    let id = client.0.to_be_bytes();
    put(tree, &[&OWNERS, &id], owner);
    put(tree, &[&CLIENTS, owner, &id], &[]);
    change_count(tree, owner, 1, 0);
}

/// Forgets the owner of a client that has no numbers left.
pub(super) fn forget(tree: &mut Tree, client: Index) {
    if let Some(owner) = of(tree, client) {
        let id = client.0.to_be_bytes();
        remove(tree, &[&OWNERS, &id]);
        remove(tree, &[&CLIENTS, &owner, &id]);
        change_count(tree, &owner, -1, 0);
    }
}

/// Counts the numbers that a client has gained and lost. Returns false if it has no owner.
pub(super) fn count_numbers(tree: &mut Tree, client: Index, gained: u64, lost: u64) -> bool {
    let Some(owner) = of(tree, client) else {
        return false;
    };
    change_count(tree, &owner, 0, gained.wrapping_sub(lost).cast_signed());
    true
}

/// Returns the bytes of the awaited outcomes of `owner`, or of all owners if `owner` is empty.
pub(super) fn awaited(tree: &Tree, owner: &[u8]) -> u64 {
    let stored = tree.get(&[&AWAITED, owner].concat());
    let bytes = stored.and_then(|item| words(&item.in_one_piece()));
    bytes.map_or(0, |[bytes]| bytes)
}

/// Counts a change in the bytes of a client's awaited outcomes.
pub(super) fn count_awaited(tree: &mut Tree, client: Index, change: i64) {
    let Some(owner) = of(tree, client) else {
        return;
    };
    for owner in [&owner[..], &[]] {
        match awaited(tree, owner).saturating_add_signed(change) {
            0 => remove(tree, &[&AWAITED, owner]),
            bytes => put(tree, &[&AWAITED, owner], &bytes.to_be_bytes()),
        }
    }
}

/// Marks the clients of `owner` for removal.
pub(super) fn revoke(tree: &mut Tree, owner: &Owner) {
    if count(tree, owner).clients > 0 {
        put(tree, &[&REVOKED, owner], &[]);
    }
}

/// Returns the oldest client of the first revoked owner.
pub(super) fn first_revoked(tree: &Tree) -> Option<Index> {
    let owner = tree.first(&REVOKED)?.0.get(REVOKED.len()..)?;
    let prefix = [&CLIENTS, owner].concat();
    let [client] = words(tree.first(&prefix)?.0.get(prefix.len()..)?)?;
    Some(Index(client))
}
