//! Machine version 6: outcomes that stay until their client has acknowledged them.

use quorate_core::{Applied, Body, Index};
use quorate_state::{
    ClientLimits,
    collections::{CellOp, Command, End, ListOp, Op, Raw},
    unstable::guard::{Acknowledgement, ClientCommand, Detail},
};

use crate::guards::{Group, insert};

/// The hash of the commands of [`a_stored_log_of_version_6_gives_the_same_digest`], and the
/// state's digest.
const FIXTURE: (&str, &str) = (
    "88404bb48755159426e2661f792c97b4cfdfd1749964bfd4b09bd62ab2f2587d",
    "b30cf153999e8df863b94bf98a3d1ffdc39438865925ef25cf0850827d829fdb",
);

const ITEM: &[u8] = &[7; 1_000];

fn pop() -> Op<'static> {
    Op::List {
        name: "l",
        op: ListOp::Pop(End::Front),
    }
}

/// Starts a group with a list of 20 items, and room for 8 of them as outcomes.
fn group(version: u32) -> Group {
    let limits = ClientLimits {
        bytes: 4_000,
        client_bytes: 2_000,
        ..ClientLimits::default()
    };
    let mut group = Group::with_limits(version, limits);
    let push = Op::List {
        name: "l",
        op: ListOp::Insert(0, Raw(ITEM)),
    };
    group.apply(Body::Command(Command::All(vec![push; 20]).encode()));
    group
}

fn registration(token: u8) -> ClientCommand {
    ClientCommand::RegisterAcknowledging(Some([token; 16]), Detail::WithoutPrevious)
}

fn register(group: &mut Group, token: u8) -> Index {
    assert_eq!(
        group.send(registration(token).encode()),
        Applied::Registered
    );
    group.0.applied().index
}

/// Acknowledges the numbers from 2 to `last`.
fn acknowledgement(client: Index, last: u64) -> ClientCommand {
    ClientCommand::Acknowledge(Acknowledgement {
        client,
        detail: Detail::Whole,
        last,
        open: [1].into(),
    })
}

/// Pops until the client is held back, and returns the number of items.
fn fill(group: &mut Group, client: Index, token: u8) -> usize {
    (1..20)
        .take_while(|number| group.write(client, *number, token, pop()) != Applied::Full)
        .count()
}

#[test]
fn a_pop_without_room_changes_nothing_and_succeeds_after_an_acknowledgement() {
    let mut group = group(6);
    let client = register(&mut group, 1);
    assert_eq!(fill(&mut group, client, 1), 3);
    let before = group.0.data_bytes();
    group.0.watch(true);
    assert_eq!(group.write(client, 4, 1, pop()), Applied::Full);
    assert_eq!(group.0.data_bytes(), before);
    assert!(group.0.take_changes().is_empty());

    // This client does not need previous values, so its overwrites need no room.
    let set = || Op::Cell {
        name: "c",
        op: CellOp::Set(Some(Raw(ITEM))),
    };
    for (number, op) in (5..).zip([insert(ITEM), insert(ITEM), set(), set()]) {
        assert!(matches!(
            group.write(client, number, 1, op),
            Applied::Outcome(_)
        ));
    }
    group.send(acknowledgement(client, 3).encode());
    assert!(matches!(
        group.write(client, 4, 1, pop()),
        Applied::Outcome(_)
    ));
    assert!(matches!(
        group.write(client, 1, 1, pop()),
        Applied::Repeated(_)
    ));
    assert_eq!(group.write(client, 2, 1, pop()), Applied::Dropped);
}

#[test]
fn a_token_that_fills_the_room_leaves_a_reserve_and_a_release_leaves_no_item() {
    let mut group = group(6);
    let tokens = [1, 1, 1, 1, 1, 1, 2];
    let clients = tokens.map(|token| (register(&mut group, token), token));
    let popped = clients.map(|(client, token)| fill(&mut group, client, token));
    assert_eq!(popped, [3, 2, 1, 1, 1, 0, 1]);
    for (client, _) in clients {
        group.send(ClientCommand::Release(client).encode());
    }
    assert_eq!(group.items_of_clients(), 0);
}

#[test]
fn version_5_answers_the_new_commands_as_its_release_does() {
    let mut group = group(5);
    assert_eq!(group.send(registration(1).encode()), Applied::Expired);
    let client = group.register(1).unwrap();
    assert_eq!(
        group.send(acknowledgement(client, 0).encode()),
        Applied::Expired
    );
    assert_eq!(fill(&mut group, client, 1), 19);
}

#[test]
fn a_stored_log_of_version_6_gives_the_same_digest() {
    let mut group = group(6);
    let client = register(&mut group, 1);
    fill(&mut group, client, 1);
    group.write(client, 4, 1, insert(ITEM));
    group.write(client, 5, 1, insert(ITEM));
    group.send(acknowledgement(client, 2).encode());
    let commands = [registration(1), acknowledgement(client, 2)];
    let commands = blake3::hash(&commands.map(|command| command.encode().bytes).concat()).to_hex();
    let digest = blake3::Hash::from(group.0.tree().digest().0).to_hex();
    assert_eq!((&commands[..], &digest[..]), FIXTURE);
}
