//! The rules for changing the access records, as a function from a change to an edit.
//!
//! A change that is already in effect needs no edit. A proposer that cannot tell whether its edit
//! was applied therefore reads the records and plans again.

use std::collections::BTreeSet;

use quorate_core::{
    Command, Configuration, Index, PeerId,
    access::{Fingerprint, Listing, Policy, SYSTEM},
    limits::SECRETS,
};
use serde::Serialize;

use super::{
    EDIT, Edit, Grant, Hash, INVITATION, InvitationInfo, PEER_NAME, POLICY, Records, TOKEN,
    TOKEN_NAME, Token, encode,
};
use crate::{limits, space};

/// A change of the access records.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Change {
    /// Stores a token, in place of an expired one with its name, and removes some others that
    /// expired long ago.
    CreateToken(Hash, Token),
    /// Removes the token with this name.
    RevokeToken(String),
    /// Stores an invitation.
    Invite {
        /// The hash of its code.
        hash: Hash,
        /// The time of expiry, in milliseconds since the Unix epoch.
        expires: u64,
        /// Whether more than one peer may use it.
        reusable: bool,
    },
    /// Removes the invitation with this id.
    RevokeInvitation(String),
    /// Lists a peer that has presented the code with this hash.
    Redeem(PeerId, Hash),
    /// Lists a peer that the application has admitted.
    List(PeerId),
    /// Closes admission, lists the members, and accepts this secret.
    Close(Fingerprint),
    /// Revokes a peer that is no voter, and accepts only this new secret.
    Revoke(PeerId, Fingerprint),
    /// Accepts a new secret beside the accepted ones.
    AddSecret(Fingerprint),
    /// Retires the secrets that are older than this one.
    RetireBefore(Fingerprint),
    /// Stores the names of these peers, and removes those of peers that the group has forgotten.
    Name(Vec<(PeerId, String)>),
    /// As [`Self::CreateToken`], with a lower limit on the group's tokens.
    CreateTokenBelow(Hash, Token, usize),
    /// Replaces the record of a stored token with one of the same name.
    RenewToken(Hash, Token),
    /// Removes those tokens with these names that exist.
    RevokeTokens(Vec<String>),
}

/// The circumstances of a plan.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Context {
    /// The proposing peer.
    pub me: PeerId,
    /// The time by which records expire, in milliseconds since the Unix epoch.
    pub now: u64,
    /// The index of the state that holds the records.
    pub applied: Index,
}

/// A change of the access records is refused, and nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The token's name or grants violate this rule.
    #[error("invalid token: {0}")]
    InvalidToken(&'static str),
    /// A token has that name.
    #[error("a token with this name exists: revoke it, or choose another name")]
    TokenExists,
    /// No token has that name.
    #[error("no token has this name: list the tokens")]
    NoSuchToken,
    /// No invitation has that id or code.
    #[error("the invitation is unknown, or has expired or been revoked: create a new one")]
    NoSuchInvitation,
    /// A table is full.
    #[error("the group has its limit of {limit} {what}: revoke some first")]
    Limit {
        /// The table's contents.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// The change needs closed admission.
    #[error("admission is open, so the network's secret admits any key: close admission first")]
    AdmissionOpen,
    /// A peer was asked to revoke itself.
    #[error("a peer cannot revoke itself: send the request to another member")]
    OwnKey,
    /// The peer to revoke was promoted in the meantime.
    #[error("the peer has become a voter again: repeat the revocation")]
    Voter,
    /// A revoked key asks for admission, or proposes a change.
    #[error("this peer's key is revoked: join with a new data directory")]
    Revoked,
    /// The invitation has expired.
    #[error("the invitation has expired: create a new one")]
    InvitationExpired,
    /// Another peer has used the invitation.
    #[error("another peer has used the invitation: create a new one, and check the members")]
    InvitationUsed,
}

/// Returns the command that makes `change` on `records`, or `None` if it is already in effect.
/// The records must be those [of a whole state](Records::of), which has the configuration.
///
/// # Errors
/// See [`Refusal`].
pub fn plan(records: &Records, cx: Context, change: &Change) -> Result<Option<Command>, Refusal> {
    let before = records.policy();
    // A revoked peer can still reach a leader that has not applied the revocation. It would know
    // any secret or code that it added then.
    check(!before.revoked.contains_key(&cx.me), Refusal::Revoked)?;
    let stored = space::configuration(&records.tree).unwrap_or_default();
    let mut draft = EditDraft {
        records,
        cx,
        configuration: stored.without_holds(),
        policy: before.clone(),
        writes: Vec::new(),
    };
    match change {
        Change::CreateToken(hash, token) => draft.create_token(hash, token, limits::TOKENS)?,
        Change::CreateTokenBelow(hash, token, limit) => {
            draft.create_token(hash, token, limits::TOKENS.min(*limit))?;
        }
        Change::RenewToken(hash, token) => draft.renew_token(hash, token)?,
        Change::RevokeToken(name) => draft.revoke_token(name)?,
        Change::RevokeTokens(names) => {
            for name in names {
                draft.revoke_token(name).unwrap_or_default();
            }
        }
        &Change::Invite {
            hash,
            expires,
            reusable,
        } => draft.invite(&hash, expires, reusable)?,
        Change::RevokeInvitation(id) => {
            draft.remove_invitations(|it| it.id == *id);
            check(!draft.writes.is_empty(), Refusal::NoSuchInvitation)?;
        }
        Change::Redeem(peer, hash) => draft.redeem(*peer, hash)?,
        Change::List(peer) => draft.list(*peer, cx.me, true)?,
        Change::Close(_) if before.is_closed => {}
        Change::Close(secret) => draft.close(*secret),
        Change::Revoke(..) | Change::AddSecret(_) if !before.is_closed => {
            return Err(Refusal::AdmissionOpen);
        }
        Change::Revoke(peer, secret) => draft.revoke(*peer, *secret)?,
        Change::AddSecret(secret) => draft.add_secret(*secret),
        Change::Name(names) => draft.name(names),
        Change::RetireBefore(secret) => {
            let newer = before.secrets.iter().rev().position(|it| it == secret);
            draft.policy.accepted = newer.map_or(SECRETS, |it| it + 1).min(before.accepted);
        }
    }
    if draft.policy == before && draft.writes.is_empty() {
        return Ok(None);
    }
    // The first edit always writes the policy, from which peers learn that records exist.
    if draft.policy != before || before.revision == 0 {
        draft.write_policy();
    }
    let (revision, writes) = (records.revision, draft.writes);
    Ok(Some(Command {
        client: SYSTEM,
        bytes: [EDIT, &encode(&Edit { revision, writes })].concat().into(),
    }))
}

/// An edit under construction.
struct EditDraft<'a> {
    records: &'a Records,
    cx: Context,
    configuration: Configuration,
    policy: Policy,
    writes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl EditDraft<'_> {
    fn put(&mut self, table: u8, key: &[u8], value: &impl Serialize) {
        self.writes
            .push(([&[table], key].concat(), Some(encode(value))));
    }

    fn remove(&mut self, table: u8, key: &[u8]) {
        self.writes.push(([&[table], key].concat(), None));
    }

    fn write_policy(&mut self) {
        let mut policy = std::mem::take(&mut self.policy);
        // The only voter of a restored group has a key that nobody has listed.
        for voter in &self.configuration.voters {
            if policy.is_closed && !policy.revoked.contains_key(&voter.peer) {
                policy.listed.entry(voter.peer).or_default();
            }
        }
        policy.revision = self.records.revision + 1;
        self.put(POLICY, &[], &policy);
    }

    fn create_token(&mut self, hash: &Hash, token: &Token, limit: usize) -> Result<(), Refusal> {
        validate(token).map_err(Refusal::InvalidToken)?;
        let name = token.name.as_bytes();
        match self.records.get::<Hash>(TOKEN_NAME, name) {
            Some(stored) if stored == *hash => return Ok(()),
            Some(stored) => {
                let expires = self.records.token(&stored).and_then(|it| it.expires);
                let has_expired = expires.is_some_and(|it| it <= self.cx.now);
                check(has_expired, Refusal::TokenExists)?;
                self.remove(TOKEN, &stored);
            }
            None => below(self.remove_expired_tokens(hash, limit), limit, "tokens")?,
        }
        self.put(TOKEN, hash, token);
        self.put(TOKEN_NAME, name, hash);
        self.policy.has_tokens = true;
        Ok(())
    }

    fn renew_token(&mut self, hash: &Hash, token: &Token) -> Result<(), Refusal> {
        validate(token).map_err(Refusal::InvalidToken)?;
        let stored = self.records.token(hash);
        let stored = stored.filter(|stored| stored.name == token.name);
        if stored.ok_or(Refusal::NoSuchToken)? != *token {
            self.put(TOKEN, hash, token);
        }
        Ok(())
    }

    /// Returns the number of tokens that remain.
    fn remove_expired_tokens(&mut self, new: &Hash, limit: usize) -> usize {
        let ([a, b], tree) = (space::ACCESS, &self.records.tree);
        let table = [a, b, TOKEN];
        let ranks = tree.prefix_ranks(&table);
        let count = (ranks.end - ranks.start) as usize;
        let long_ago = self.cx.now.saturating_sub(limits::EXPIRED_TOKEN_TIME);
        let (part, before) = match count {
            _ if count >= limit => (&new[..0], self.cx.now),
            // Hashes are random, so each creation searches another 256th of a large table.
            limits::EXPIRED_TOKENS.. => (&new[..1], long_ago),
            _ => (&new[..0], long_ago),
        };
        let expired = tree.prefix(&[&table, part].concat());
        let expired = expired.filter_map(|(key, value)| {
            let token: Token = postcard::from_bytes(&value.in_one_piece()).ok()?;
            (token.expires? <= before).then(|| (&key[table.len()..], token.name))
        });
        let expired = Vec::from_iter(expired.take(limits::EXPIRED_TOKENS));
        for (hash, name) in &expired {
            self.remove(TOKEN, hash);
            self.remove(TOKEN_NAME, name.as_bytes());
        }
        count - expired.len()
    }

    fn name(&mut self, names: &[(PeerId, String)]) {
        let peers = self.policy.listed.keys().chain(self.policy.revoked.keys());
        let members = self.configuration.members().into_iter().map(|it| it.peer);
        let known = BTreeSet::from_iter(peers.copied().chain(members).map(|it| it.0));
        for (key, _) in self.records.all::<String>(PEER_NAME) {
            if !known.contains(key) {
                self.remove(PEER_NAME, key);
            }
        }
        for (peer, name) in names {
            if known.contains(&peer.0) && self.records.peer_name(*peer).as_ref() != Some(name) {
                self.put(PEER_NAME, &peer.0, name);
            }
        }
    }

    fn revoke_token(&mut self, name: &str) -> Result<(), Refusal> {
        let hash = self.records.get::<Hash>(TOKEN_NAME, name.as_bytes());
        self.remove(TOKEN, &hash.ok_or(Refusal::NoSuchToken)?);
        self.remove(TOKEN_NAME, name.as_bytes());
        Ok(())
    }

    fn invite(&mut self, hash: &Hash, expires: u64, reusable: bool) -> Result<(), Refusal> {
        if self.records.invitation(hash).is_some() {
            return Ok(());
        }
        let now = self.cx.now;
        self.remove_invitations(|it| it.expires <= now);
        let live = self.records.invitations().len() - self.writes.len();
        below(live, limits::INVITATIONS, "invitations")?;
        let invitation = InvitationInfo {
            id: PeerId(*hash).short(),
            by: self.cx.me,
            expires,
            reusable,
            used_by: None,
        };
        self.put(INVITATION, hash, &invitation);
        Ok(())
    }

    fn remove_invitations(&mut self, select: impl Fn(&InvitationInfo) -> bool) {
        for (hash, _) in self.records.all(INVITATION).filter(|(_, it)| select(it)) {
            self.remove(INVITATION, hash);
        }
    }

    fn redeem(&mut self, peer: PeerId, hash: &Hash) -> Result<(), Refusal> {
        if self.policy.listed.contains_key(&peer) {
            return Ok(());
        }
        check(!self.policy.revoked.contains_key(&peer), Refusal::Revoked)?;
        let invitation = self.records.invitation(hash);
        let mut invitation = invitation.ok_or(Refusal::NoSuchInvitation)?;
        check(self.cx.now < invitation.expires, Refusal::InvitationExpired)?;
        let is_unused = invitation.used_by.replace(peer).is_none();
        check(is_unused || invitation.reusable, Refusal::InvitationUsed)?;
        self.put(INVITATION, hash, &invitation);
        self.list(peer, invitation.by, invitation.reusable)
    }

    fn list(&mut self, peer: PeerId, by: PeerId, is_evictable: bool) -> Result<(), Refusal> {
        check(!self.policy.revoked.contains_key(&peer), Refusal::Revoked)?;
        let listed = &mut self.policy.listed;
        if listed.contains_key(&peer) {
            return Ok(());
        }
        if let Err(full) = below(listed.len(), limits::LISTED_PEERS, "listed peers") {
            let absent = listed.iter();
            let absent = absent.filter(|(peer, _)| self.configuration.life_of(**peer).is_none());
            let oldest = absent.filter_map(|(peer, it)| Some((it.evictable?, *peer)));
            listed.remove(&oldest.min().ok_or(full)?.1);
        }
        let mut listing = Listing::default();
        listing.by = Some(by);
        listing.evictable = is_evictable.then_some(self.records.revision);
        listed.insert(peer, listing);
        Ok(())
    }

    fn close(&mut self, secret: Fingerprint) {
        for member in self.configuration.members() {
            self.policy.listed.entry(member.peer).or_default();
        }
        self.policy.is_closed = true;
        self.add_secret(secret);
    }

    fn revoke(&mut self, peer: PeerId, secret: Fingerprint) -> Result<(), Refusal> {
        check(peer != self.cx.me, Refusal::OwnKey)?;
        let (members, configuration) = (self.configuration.members(), &self.configuration);
        let mut incarnations = members.iter().filter(|it| it.peer == peer);
        let is_voter = incarnations.any(|it| configuration.is_voter(*it));
        check(!is_voter, Refusal::Voter)?;
        let revoked = &mut self.policy.revoked;
        if revoked.contains_key(&peer) {
            return Ok(());
        }
        if revoked.len() >= limits::LISTED_PEERS {
            let oldest = revoked.values().min().copied();
            revoked.retain(|_, at| Some(*at) != oldest);
        }
        revoked.insert(peer, self.cx.applied);
        self.policy.listed.remove(&peer);
        // The peer has seen the codes of the invitations that it created.
        self.remove_invitations(|it| it.by == peer);
        self.add_secret(secret);
        self.policy.accepted = 1;
        Ok(())
    }

    fn add_secret(&mut self, secret: Fingerprint) {
        let Policy {
            secrets, accepted, ..
        } = &mut self.policy;
        if !secrets.contains(&secret) {
            secrets.push(secret);
            secrets.drain(..secrets.len().saturating_sub(SECRETS));
            *accepted = secrets.len().min(accepted.saturating_add(1));
        }
    }
}

fn check(holds: bool, refusal: Refusal) -> Result<(), Refusal> {
    holds.then_some(()).ok_or(refusal)
}

fn below(count: usize, limit: usize, what: &'static str) -> Result<(), Refusal> {
    check(count < limit, Refusal::Limit { what, limit })
}

// The messages below state these limits.
const _: () = assert!(limits::TOKEN_NAME == 64 && limits::GRANTS == 64);
const _: () = assert!(limits::GRANT_BYTES == 1_024);

/// Returns the rule that a token violates. A name is safe in a path, a header and a terminal.
fn validate(token: &Token) -> Result<(), &'static str> {
    let name = token.name.as_str();
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "._-@".contains(it);
    let is_short = |grant: &Grant| match grant {
        Grant::Read { collection, prefix } | Grant::Write { collection, prefix } => {
            !collection.is_empty() && collection.len() + prefix.len() <= limits::GRANT_BYTES
        }
        Grant::Lock { prefix } | Grant::Call { prefix } => prefix.len() <= limits::GRANT_BYTES,
        Grant::Admin | Grant::Monitor => true,
    };
    if !name.starts_with(|it: char| it.is_ascii_alphanumeric())
        || name.len() > limits::TOKEN_NAME
        || !name.chars().all(is_plain)
    {
        Err("use a name of 1 to 64 letters, digits and ._-@ that starts with a letter or digit")
    } else if token.grants.is_empty() || token.grants.len() > limits::GRANTS {
        Err("give it 1 to 64 grants")
    } else if !token.grants.iter().all(is_short) {
        Err("name a collection in each grant, and use at most 1,024 bytes with its prefix")
    } else {
        Ok(())
    }
}
