//! A seeded model test of the access records, and tests of their limits.
//!
//! Each seed plans random changes on peers with wrong clocks, and applies the edits late, twice or
//! not at all. The model is written from the rules, with plain sets.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use quorate_core::{
    Applied, Body, Command, Configuration, Cursor, Entry, GenesisId, Incarnation, Member,
    StateDone, StateOp, Term, Wall, access::Fingerprint, limits::SECRETS,
};

use super::*;
use crate::{ApplyContext, Machine, Replica, limits};

const GENESIS: GenesisId = GenesisId([1; 16]);
const VOTERS: [PeerId; 2] = [PeerId([0; 32]), PeerId([1; 32])];
const LEARNER: PeerId = PeerId([2; 32]);

/// A machine that must get no command.
struct Unused;

impl Machine for Unused {
    fn name(&self) -> &str {
        "unused"
    }

    fn apply(&self, _: &mut ApplyContext<'_>, _: &[u8]) -> Bytes {
        panic!("an edit has reached the machine");
    }
}

fn replica() -> Replica {
    let mut replica = Replica::new(Arc::new(Unused));
    replica.execute(StateOp::Begin { genesis: GENESIS });
    replica.watch(true);
    let incarnation = Incarnation(1);
    let member = |peer| Member { peer, incarnation };
    let mut configuration = Configuration::of_voters(VOTERS.map(member).into());
    configuration.learners.push(member(LEARNER));
    apply(&mut replica, Body::Configuration(configuration.into()));
    replica
}

fn apply(replica: &mut Replica, body: Body) -> Applied {
    let term = Term(1);
    let done = replica.execute(StateOp::Apply {
        first: Cursor::new(term, replica.applied().index.next()),
        entries: vec![Entry { term, body }].into(),
        outcomes: true,
    });
    match done {
        Some(StateDone::Applied { outcomes, .. }) => outcomes[0].clone(),
        other => panic!("{other:?}"),
    }
}

/// Applies an edit, and returns true if it has taken effect.
fn commit(replica: &mut Replica, Command { client, bytes }: Command) -> bool {
    let at = Wall(0);
    let body = Body::Named(SessionCommand { client, at, bytes }.into());
    apply(replica, body) == Applied::Outcome(Bytes::from_static(APPLIED))
}

fn plan_on(
    replica: &mut Replica,
    (me, now): (PeerId, u64),
    change: &Change,
) -> Result<Option<Command>, Refusal> {
    let applied = replica.applied().index;
    let records = Records::of(replica.tree().clone());
    plan(&records, Context { me, now, applied }, change)
}

fn edit(replica: &mut Replica, now: u64, change: &Change) -> Result<(), Refusal> {
    let command = plan_on(replica, (VOTERS[0], now), change)?;
    assert!(commit(replica, command.unwrap()));
    Ok(())
}

/// Returns a new replica with the checkpoint of `replica`.
fn restored(replica: &mut Replica) -> Replica {
    let anchor = replica.applied();
    replica.execute(StateOp::Checkpoint { anchor });
    let mut restored = self::replica();
    restored.begin_from(GENESIS, replica.take_fork(), anchor.index);
    assert_eq!(restored.applied(), anchor);
    restored
}

fn numbered(number: usize) -> Hash {
    hash(&number.to_le_bytes())
}

fn token(name: &str, grants: Vec<Grant>) -> Token {
    Token::new(name, grants, (0, None), [0; 32])
}

#[derive(Clone, Default, PartialEq, Debug)]
struct Model {
    tokens: BTreeMap<String, (Hash, Token)>,
    invitations: BTreeMap<Hash, InvitationInfo>,
    is_closed: bool,
    listed: BTreeSet<PeerId>,
    revoked: BTreeSet<PeerId>,
    secrets: Vec<Fingerprint>,
    retired: BTreeSet<Fingerprint>,
}

impl Model {
    fn after(mut self, (me, now): (PeerId, u64), change: &Change) -> Result<Self, Refusal> {
        match change.clone() {
            _ if self.revoked.contains(&me) => return Err(Refusal::Revoked),
            Change::CreateToken(hash, token) => self.create_token(hash, token, limits::TOKENS)?,
            Change::CreateTokenBelow(hash, token, limit) => {
                self.create_token(hash, token, limit)?;
            }
            Change::RenewToken(hash, token) => {
                let stored = self.tokens.get_mut(&token.name);
                let stored = stored.filter(|(stored, _)| *stored == hash);
                *stored.ok_or(Refusal::NoSuchToken)? = (hash, token);
            }
            Change::RevokeToken(name) => {
                self.tokens.remove(&name).ok_or(Refusal::NoSuchToken)?;
            }
            Change::RevokeTokens(names) => self.tokens.retain(|name, _| !names.contains(name)),
            Change::Invite { hash, .. } if self.invitations.contains_key(&hash) => {}
            Change::Invite {
                hash,
                expires,
                reusable,
            } => {
                self.invitations.retain(|_, it| now < it.expires);
                let invitation = InvitationInfo {
                    id: PeerId(hash).short(),
                    by: me,
                    expires,
                    reusable,
                    used_by: None,
                };
                self.invitations.insert(hash, invitation);
            }
            Change::RevokeInvitation(id) => {
                let found = self.invitations.extract_if(.., |_, it| it.id == id).next();
                found.ok_or(Refusal::NoSuchInvitation)?;
            }
            Change::Redeem(peer, _) | Change::List(peer) if self.listed.contains(&peer) => {}
            Change::Redeem(peer, _) | Change::List(peer) if self.revoked.contains(&peer) => {
                return Err(Refusal::Revoked);
            }
            Change::Redeem(peer, hash) => self.redeem(peer, &hash, now)?,
            Change::List(peer) => _ = self.listed.insert(peer),
            Change::Close(_) if self.is_closed => {}
            Change::Close(secret) => {
                self.is_closed = true;
                self.listed.extend(VOTERS.into_iter().chain([LEARNER]));
                self.secrets.push(secret);
            }
            Change::Revoke(..) | Change::AddSecret(_) if !self.is_closed => {
                return Err(Refusal::AdmissionOpen);
            }
            Change::Revoke(peer, _) if peer == me => return Err(Refusal::OwnKey),
            Change::Revoke(peer, _) if VOTERS.contains(&peer) => return Err(Refusal::Voter),
            Change::Revoke(peer, _) if self.revoked.contains(&peer) => {}
            Change::Revoke(peer, secret) => {
                self.revoked.insert(peer);
                self.listed.remove(&peer);
                self.invitations.retain(|_, it| it.by != peer);
                self.retired.extend(&self.secrets);
                self.secrets.push(secret);
            }
            Change::AddSecret(secret) => self.secrets.push(secret),
            Change::RetireBefore(secret) if self.secrets.contains(&secret) => {
                let older = self.secrets.iter().take_while(|it| **it != secret);
                self.retired.extend(older);
            }
            Change::RetireBefore(_) | Change::Name(_) => {}
        }
        let excess = self.secrets.len().saturating_sub(SECRETS);
        self.secrets.drain(..excess);
        Ok(self)
    }

    fn create_token(&mut self, hash: Hash, token: Token, limit: usize) -> Result<(), Refusal> {
        match self.tokens.get(&token.name) {
            Some((stored, _)) if *stored == hash => {}
            Some(_) => return Err(Refusal::TokenExists),
            None if self.tokens.len() >= limit => {
                let what = "tokens";
                return Err(Refusal::Limit { what, limit });
            }
            None => _ = self.tokens.insert(token.name.clone(), (hash, token)),
        }
        Ok(())
    }

    fn redeem(&mut self, peer: PeerId, hash: &Hash, now: u64) -> Result<(), Refusal> {
        match self.invitations.get_mut(hash) {
            None => return Err(Refusal::NoSuchInvitation),
            Some(it) if it.expires <= now => return Err(Refusal::InvitationExpired),
            Some(it) if it.used_by.is_some() && !it.reusable => {
                return Err(Refusal::InvitationUsed);
            }
            Some(it) => it.used_by = Some(peer),
        }
        self.listed.insert(peer);
        Ok(())
    }

    fn assert_matches(&self, records: &Records) {
        let names = records.tokens().into_iter().map(|it| it.name);
        assert!(names.eq(self.tokens.keys().cloned()));
        for (hash, token) in self.tokens.values() {
            assert_eq!(records.token(hash).unwrap(), *token);
        }
        assert!(records.invitations().iter().eq(self.invitations.values()));
        let policy = records.policy();
        assert_eq!(policy.is_closed, self.is_closed);
        assert!(policy.has_tokens || self.tokens.is_empty());
        assert!(policy.listed.keys().eq(&self.listed));
        assert!(policy.revoked.keys().eq(&self.revoked));
        assert_eq!(policy.secrets, self.secrets);
        for secret in &self.secrets {
            let is_accepted = policy.admits(PeerId([99; 32]), &[*secret]);
            assert_eq!(is_accepted, !self.retired.contains(secret));
            assert!(
                self.revoked
                    .iter()
                    .all(|it| !policy.admits(*it, &[*secret]))
            );
        }
    }
}

/// Draws a change from 32 random bytes, which are also its new secret.
fn draw(dice: Hash, model: &Model, now: u64) -> Change {
    let (peer, hash) = (PeerId([dice[1] % 24; 32]), [dice[2] % 6; 32]);
    let name = format!("token-{}", dice[2] % 6);
    match dice[0] % 16 {
        0 | 1 => {
            let hash = self::hash(&[dice[2] % 6, dice[3] % 2]);
            let prefix = dice[9].to_string();
            let token = token(&name, vec![Grant::Call { prefix }]);
            match dice[4] % 3 {
                0 => Change::CreateToken(hash, token),
                1 => Change::CreateTokenBelow(hash, token, 2),
                _ => Change::RenewToken(hash, token),
            }
        }
        2 => Change::RevokeToken(name),
        3..=5 => Change::Invite {
            hash,
            expires: now + u64::from(dice[3]),
            reusable: dice[4] < 64,
        },
        6 => Change::RevokeInvitation(PeerId(hash).short()),
        7..=9 => Change::Redeem(peer, hash),
        10 => Change::List(peer),
        11 => Change::Close(dice),
        12 => Change::Revoke(peer, dice),
        13 | 14 => Change::AddSecret(dice),
        _ => {
            let secret = model.secrets.get(usize::from(dice[3]) % SECRETS);
            Change::RetireBefore(secret.copied().unwrap_or(dice))
        }
    }
}

#[test]
fn the_records_follow_the_model_under_stale_and_repeated_edits() {
    for seed in 0..40 {
        let (mut replica, mut model, mut revision) = (replica(), Model::default(), 0);
        let mut edits = Vec::new();
        for step in 0..300 {
            let dice = numbered(seed * 1_000 + step);
            let now = step as u64 + u64::from(dice[5] % 128);
            let (on, change) = ((PeerId([dice[6] % 5; 32]), now), draw(dice, &model, now));
            let planned = plan_on(&mut replica, on, &change);
            match (planned, model.clone().after(on, &change)) {
                (Ok(Some(command)), Ok(after)) => edits.push((command, revision, after)),
                (Ok(None), Ok(after)) => assert_eq!(after, model, "seed {seed}: {change:?}"),
                (real, expected) => assert_eq!(real.err(), expected.err(), "seed {seed}"),
            }
            // One of the last edits arrives, which may be stale or a duplicate.
            let back = [0, 0, 0, 1, 2, 9][usize::from(dice[7] % 6)];
            if let Some((command, planned_at, after)) = edits.iter().rev().nth(back) {
                let is_current = *planned_at == revision;
                assert_eq!(commit(&mut replica, command.clone()), is_current);
                if is_current {
                    (model, revision) = (after.clone(), revision + 1);
                }
            }
            assert_eq!(replica.take_changes(), []);
            assert_eq!(replica.view().count(&[]), 0);
            if dice[8] < 16 {
                replica = restored(&mut replica);
            }
            for records in [replica.records().clone(), Records::of(replica.peek_tree())] {
                assert_eq!(records.revision(), revision, "seed {seed}");
                model.assert_matches(&records);
            }
        }
        assert!(revision > 30, "seed {seed} has only {revision} edits");
    }
}

#[test]
fn a_copy_of_the_records_stays_as_it_was_and_a_new_history_has_none() {
    let mut replica = replica();
    edit(&mut replica, 0, &Change::Close([1; 32])).unwrap();
    let copy = replica.records().clone();
    edit(&mut replica, 0, &Change::Revoke(LEARNER, [2; 32])).unwrap();
    assert!(copy.policy().admits(LEARNER, &[]));
    assert!(!replica.records().policy().admits(LEARNER, &[]));
    replica.execute(StateOp::Begin { genesis: GENESIS });
    assert_eq!(replica.records().policy(), Policy::default());
}

#[test]
fn a_truncated_edit_changes_nothing() {
    let mut replica = replica();
    let planned = plan_on(&mut replica, (VOTERS[0], 0), &Change::Close([1; 32]));
    let Command { client, bytes } = planned.unwrap().unwrap();
    for end in EDIT.len()..bytes.len() {
        let bytes = bytes.slice(..end);
        assert!(!commit(&mut replica, Command { client, bytes }));
    }
    assert_eq!(replica.records().revision(), 0);
}

/// Returns a replica whose records were written directly, because a plan is O(records).
fn replica_with(writes: impl Iterator<Item = (Vec<u8>, Vec<u8>)>) -> Replica {
    let (mut replica, revision) = (replica(), 0);
    let writes = writes.map(|(key, value)| (key, Some(value))).collect();
    let bytes = [EDIT, &encode(&Edit { revision, writes })].concat().into();
    let client = SYSTEM;
    assert!(commit(&mut replica, Command { client, bytes }));
    replica
}

#[test]
fn full_tables_refuse_a_token_and_an_invitation_until_one_expires() {
    let invitation = encode(&InvitationInfo {
        id: String::new(),
        by: LEARNER,
        expires: 10,
        reusable: false,
        used_by: None,
    });
    let key = |table, number: usize| [&[table][..], &number.to_be_bytes()].concat();
    let tokens = (1..limits::TOKENS).map(|it| (key(TOKEN, it), Vec::new()));
    let invitations = (1..limits::INVITATIONS).map(|it| (key(INVITATION, it), invitation.clone()));
    let mut replica = replica_with(tokens.chain(invitations));
    let create =
        |name: &str| Change::CreateToken(hash(name.as_bytes()), token(name, vec![Grant::Admin]));
    let invite = |number| Change::Invite {
        hash: numbered(number),
        expires: 20,
        reusable: false,
    };
    for (last, excess) in [(create("a"), create("b")), (invite(0), invite(1))] {
        edit(&mut replica, 9, &last).unwrap();
        let refused = edit(&mut replica, 9, &excess);
        assert!(matches!(refused, Err(Refusal::Limit { .. })), "{refused:?}");
    }
    edit(&mut replica, 10, &invite(1)).unwrap();
    assert_eq!(replica.records().invitations().len(), 2);
}

#[test]
fn full_lists_drop_their_oldest_key_but_no_member() {
    let key = |number| PeerId(numbered(number));
    let mut policy = Policy::default();
    policy.is_closed = true;
    let others = (3..limits::LISTED_PEERS).map(key);
    for peer in VOTERS.into_iter().chain([LEARNER]).chain(others) {
        policy.listed.entry(peer).or_default();
    }
    for (revision, peer) in (0..).zip([LEARNER, key(7), key(5)]) {
        policy.listed.entry(peer).or_default().evictable = Some(revision);
    }
    let revoked = (0..limits::LISTED_PEERS).map(|it| key(10_000 + it));
    policy.revoked = revoked.zip((100..).map(quorate_core::Index)).collect();
    let mut replica = replica_with([(vec![POLICY], encode(&policy))].into_iter());
    let (hash, expires, reusable) = ([1; 32], 1, false);
    for (joiner, dropped) in [(0, Some(7)), (1, Some(5)), (2, None)] {
        let hash = hash.map(|it| it + joiner as u8);
        let invite = Change::Invite {
            hash,
            expires,
            reusable,
        };
        edit(&mut replica, 0, &invite).unwrap();
        let listed = edit(&mut replica, 0, &Change::Redeem(key(joiner), hash));
        assert_eq!(listed.is_ok(), dropped.is_some());
        let listed = replica.records().policy().listed;
        assert_eq!(listed.len(), limits::LISTED_PEERS);
        assert!(dropped.is_none_or(|it| !listed.contains_key(&key(it))));
    }
    edit(&mut replica, 0, &Change::Revoke(key(0), [1; 32])).unwrap();
    let revoked = replica.records().policy().revoked;
    assert_eq!(revoked.len(), limits::LISTED_PEERS);
    assert!(!revoked.contains_key(&key(10_000)));
}

#[test]
fn a_token_is_valid_up_to_each_limit() {
    let lock = |bytes| Grant::Lock {
        prefix: "x".repeat(bytes),
    };
    let read = |collection: &str, bytes| Grant::Read {
        collection: collection.to_owned(),
        prefix: vec![0; bytes],
    };
    let (name, most) = ("n".repeat(limits::TOKEN_NAME), limits::GRANT_BYTES);
    for (name, grants, is_valid) in [
        (name.as_str(), vec![lock(most); limits::GRANTS], true),
        ("a.b_c-d@e", vec![read("m", most - 1)], true),
        (&format!("{name}n"), vec![Grant::Admin], false),
        ("", vec![Grant::Admin], false),
        ("-a", vec![Grant::Admin], false),
        ("a/b", vec![Grant::Admin], false),
        ("a", Vec::new(), false),
        ("a", vec![Grant::Admin; limits::GRANTS + 1], false),
        ("a", vec![lock(most + 1)], false),
        ("a", vec![read("m", most)], false),
        ("a", vec![read("", 1)], false),
    ] {
        let (mut replica, token) = (replica(), token(name, grants));
        let created = edit(
            &mut replica,
            0,
            &Change::CreateToken([1; 32], token.clone()),
        );
        assert_eq!(matches!(created, Err(Refusal::InvalidToken(_))), !is_valid);
        assert_eq!(replica.records().token(&[1; 32]), is_valid.then_some(token));
    }
}

fn expiring(name: &str, number: usize, expires: u64) -> Change {
    let token = Token::new(name, vec![Grant::Admin], (0, Some(expires)), [0; 32]);
    Change::CreateToken(numbered(number), token)
}

#[test]
fn an_expired_token_frees_its_name_at_once_and_is_removed_after_a_week() {
    let (mut replica, week) = (replica(), limits::EXPIRED_TOKEN_TIME);
    edit(&mut replica, 0, &expiring("a", 0, 10)).unwrap();
    let again = expiring("a", 1, 20);
    assert_eq!(edit(&mut replica, 9, &again), Err(Refusal::TokenExists));
    edit(&mut replica, 10, &again).unwrap();
    assert_eq!(replica.records().token(&numbered(0)), None);
    for (now, name, expected) in [(19, "b", ["a", "b"]), (20, "c", ["b", "c"])] {
        let create = expiring(name, now as usize, u64::MAX);
        edit(&mut replica, week + now, &create).unwrap();
        let names = replica.records().tokens().into_iter().map(|it| it.name);
        assert_eq!(Vec::from_iter(names), expected);
    }
    assert_eq!(replica.records().token(&numbered(1)), None);
}

#[test]
fn a_full_table_removes_a_token_as_soon_as_it_expires() {
    let key = |number: usize| [&[TOKEN][..], &number.to_be_bytes()].concat();
    let mut replica = replica_with((1..limits::TOKENS).map(|it| (key(it), Vec::new())));
    edit(&mut replica, 0, &expiring("a", 0, 10)).unwrap();
    let refused = edit(&mut replica, 9, &expiring("b", 1, 20));
    assert!(matches!(refused, Err(Refusal::Limit { .. })), "{refused:?}");
    edit(&mut replica, 10, &expiring("b", 1, 20)).unwrap();
}

#[test]
fn names_are_kept_only_for_peers_that_the_group_knows() {
    let (forgotten, unknown) = (PeerId([8; 32]), PeerId([9; 32]));
    let stale = ([&[PEER_NAME][..], &forgotten.0].concat(), encode(&"stale"));
    let mut replica = replica_with([stale].into_iter());
    edit(&mut replica, 0, &Change::Close([1; 32])).unwrap();
    let names = Change::Name([LEARNER, unknown].map(|it| (it, "laptop".into())).into());
    edit(&mut replica, 0, &names).unwrap();
    edit(&mut replica, 0, &Change::Revoke(LEARNER, [2; 32])).unwrap();
    assert_eq!(plan_on(&mut replica, (VOTERS[0], 0), &names), Ok(None));
    let stored = [LEARNER, forgotten, unknown].map(|it| replica.records().peer_name(it));
    assert_eq!(stored, [Some("laptop".to_owned()), None, None]);
}
