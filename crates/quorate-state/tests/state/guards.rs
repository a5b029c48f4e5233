//! Machine version 4: guards, and the owners of clients and leases.

use std::{sync::Arc, time::Duration};

use quorate_core::{
    Applied, Body, ClientSequence, Command, Cursor, Entry, GenesisId, Index, PeerId,
    SessionCommand, StateDone, StateOp, Term, Wall,
};
use quorate_state::{
    ClientLimits, Collections, Replica,
    access::{Change, Context, Grant, Records, Token, plan},
    collections::{
        self, MapOp, Op, Outcome, Raw, Refusal,
        lease::{LeaseId, LeaseOp},
    },
    unstable::{
        guard::{Caller, ClientCommand, Guard},
        orphaned_leases,
    },
};

/// The hash of the commands of [`a_stored_log_of_version_4_gives_the_same_digest`], and the
/// state's digest.
const FIXTURE: (&str, &str) = (
    "e047931031c4c58e83996e9e7d8106546684e02f6d4f015159877c583d57fe98",
    "c7270c1db32954127278e5968b92659c7fef808ee07b0d5e570220d97d91740d",
);

pub(crate) struct Group(pub(crate) Replica);

impl Group {
    /// Starts a group at `version`, with the tokens 1 and 2 and room for 16 clients and numbers.
    pub(crate) fn new(version: u32) -> Self {
        let limits = ClientLimits {
            clients: 16,
            numbers: 16,
            ..ClientLimits::default()
        };
        Self::with_limits(version, limits)
    }

    pub(crate) fn with_limits(version: u32, limits: ClientLimits) -> Self {
        let mut group = Self(Replica::new(Arc::new(Collections)).with_client_limits(limits));
        let genesis = GenesisId([1; 16]);
        group.0.execute(StateOp::Begin { genesis });
        group.apply(Body::Upgrade { version });
        for number in [1, 2] {
            let token = Token::new(&number.to_string(), vec![Grant::Admin], (0, None), [0; 32]);
            group.edit(&Change::CreateToken([number; 32], token));
        }
        group
    }

    pub(crate) fn apply(&mut self, body: Body) -> Applied {
        let term = Term(1);
        let done = self.0.execute(StateOp::Apply {
            first: Cursor::new(term, self.0.applied().index.next()),
            entries: vec![Entry { term, body }].into(),
            outcomes: true,
        });
        let Some(StateDone::Applied { mut outcomes, .. }) = done else {
            panic!("{done:?}");
        };
        outcomes.remove(0)
    }

    pub(crate) fn send(&mut self, Command { client, bytes }: Command) -> Applied {
        let at = Wall(0);
        self.apply(Body::Named(Box::new(SessionCommand { client, at, bytes })))
    }

    fn edit(&mut self, change: &Change) {
        let (me, now, applied) = (PeerId([1; 32]), 0, self.0.applied().index);
        let records = Records::of(self.0.peek_tree());
        let edit = plan(&records, Context { me, now, applied }, change);
        self.send(edit.unwrap().unwrap());
    }

    pub(crate) fn register(&mut self, token: u8) -> Option<Index> {
        let applied = self.send(ClientCommand::Register([token; 16]).encode());
        (applied == Applied::Registered).then_some(self.0.applied().index)
    }

    /// Sends a command that closes no sequence number.
    pub(crate) fn write(&mut self, client: Index, sequence: u64, token: u8, op: Op<'_>) -> Applied {
        let open = 1;
        self.send(Command {
            client: ClientSequence {
                client,
                sequence,
                open,
            },
            bytes: guard(token).wrap(&collections::Command::One(op).encode()),
        })
    }

    pub(crate) fn items_of_clients(&mut self) -> usize {
        let is_of_a_client = |key: &[u8]| matches!(key, [0, 4..=8 | 13..=17, ..]);
        let items = self.0.tree().iter();
        items.filter(|(key, _)| is_of_a_client(key)).count()
    }
}

fn guard(token: u8) -> Guard {
    Guard {
        fingerprint: Some([7; 8]),
        caller: Some(Caller::Token([token; 16])),
    }
}

pub(crate) fn insert(value: &[u8]) -> Op<'_> {
    let (key, value) = (Raw(b"k"), Raw(value));
    let op = MapOp::Insert { key, value };
    Op::Map { name: "m", op }
}

fn grant(id: u64) -> Op<'static> {
    let (lease, ttl) = (LeaseId(id), Duration::from_secs(60));
    Op::Lease(LeaseOp::Grant { lease, ttl })
}

fn refusal(applied: &Applied) -> Option<Refusal> {
    match applied {
        Applied::Outcome(outcome) => match Outcome::decode(outcome).unwrap() {
            Outcome::Refused(refusal) => Some(refusal),
            _ => None,
        },
        other => panic!("{other:?}"),
    }
}

#[test]
fn version_3_answers_the_new_commands_as_its_release_does() {
    let mut group = Group::new(3);
    let register = ClientCommand::Register([1; 16]).encode();
    assert_eq!(group.send(register), Applied::Expired);
    let command = guard(1).wrap(&collections::Command::One(insert(b"v")).encode());
    let applied = group.apply(Body::Command(command));
    assert_eq!(refusal(&applied), Some(Refusal::Version));
}

#[test]
fn a_token_gets_the_whole_table_and_leaves_a_reserve_to_the_others() {
    let mut group = Group::new(4);
    let greedy = Vec::from_iter(std::iter::from_fn(|| group.register(1)));
    assert_eq!(greedy.len(), 16);
    let is_applied = |n: &u64| group.write(greedy[0], *n, 1, insert(b"v")) != Applied::Full;
    assert_eq!((1..99).take_while(is_applied).count(), 16);

    let other = group.register(2).unwrap();
    assert_eq!(refusal(&group.write(other, 1, 2, insert(b"v"))), None);
    let at = Wall(0);
    assert_eq!(group.apply(Body::Register { at }), Applied::Registered);
}

#[test]
fn a_release_and_a_revocation_leave_no_item_of_a_client() {
    let mut group = Group::new(4);
    let [released, revoked] = [1, 2].map(|token| {
        let client = group.register(token).unwrap();
        group.write(client, 1, token, insert(b"v"));
        group.write(client, 2, token, grant(token.into()));
        client
    });
    group.edit(&Change::RevokeToken("2".to_owned()));
    group.send(ClientCommand::Release(released).encode());
    assert_eq!(group.items_of_clients(), 0);
    for client in [released, revoked] {
        assert_eq!(group.write(client, 3, 1, insert(b"v")), Applied::Expired);
    }
    assert_eq!(group.register(2), None);

    // The lease of the revoked token lives on, and that token cannot renew it.
    let client = group.register(1).unwrap();
    let renewal = Op::Lease(LeaseOp::KeepAlive { lease: LeaseId(2) });
    let renewed = group.write(client, 1, 2, renewal);
    assert_eq!(refusal(&renewed), Some(Refusal::Unauthorized));
    assert_eq!(
        Vec::from_iter(orphaned_leases(group.0.view())),
        [LeaseId(2)]
    );
}

#[test]
fn the_largest_outcome_is_stored_with_its_echo() {
    let mut group = Group::new(4);
    let client = group.register(1).unwrap();
    let largest = vec![0; quorate_core::limits::COMMAND - 12];
    group.write(client, 1, 1, insert(&largest));
    let Applied::Outcome(first) = group.write(client, 2, 1, insert(b"v")) else {
        panic!("the write is refused");
    };
    let retry = group.write(client, 2, 1, insert(b"v"));
    assert!(matches!(retry, Applied::Repeated(it) if it.outcome == first));
}

#[test]
fn an_overwrite_of_equal_length_never_counts_as_growth() {
    let mut group = Group::new(4);
    let command = |value| collections::Command::One(insert(value)).encode();
    assert!(group.0.growth(&command(b"0")) > 0);
    // The revisions and the version of the key get longer meanwhile.
    for _ in 0..300 {
        group.apply(Body::Command(command(b"0")));
        assert_eq!(group.0.growth(&command(b"1")), 0);
    }
    assert!(group.0.growth(&command(b"10")) > 0);
}

#[test]
fn a_stored_log_of_version_4_gives_the_same_digest() {
    let commands = [
        ClientCommand::Register([1; 16]).encode().bytes,
        ClientCommand::Release(Index(5)).encode().bytes,
        guard(1).wrap(b""),
    ];
    let mut group = Group::new(4);
    for token in [1, 2] {
        let client = group.register(token).unwrap();
        group.write(client, 1, token, insert(b"v"));
        group.write(client, 2, token, grant(token.into()));
    }
    group.edit(&Change::RevokeToken("2".to_owned()));
    let commands = blake3::hash(&commands.concat()).to_hex();
    let digest = blake3::Hash::from(group.0.tree().digest().0).to_hex();
    assert_eq!((&commands[..], &digest[..]), FIXTURE);
}
