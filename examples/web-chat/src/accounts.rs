//! Signing in: a visitor proves that a name is theirs, and gets a token.

use std::{
    net::{IpAddr, Ipv6Addr},
    time::SystemTime,
};

use quorate::{
    Attempt,
    access::{AccessError, Grant, Refusal},
    prelude::*,
};
use serde::{Deserialize, Serialize};

use super::{
    limits::{self, require},
    names::{self, MODERATOR, skeleton},
    peers::PEERS,
    rules::{MESSAGES, MUTED, ROOMS},
};

#[derive(Deserialize)]
pub(super) struct Credentials {
    pub(super) name: String,
    /// The page chooses this at random, so a fast hash protects it well enough.
    pub(super) secret: String,
}

#[derive(Serialize, Deserialize)]
struct Account {
    name: String,
    secret_hash: [u8; 32],
    sign_ins: u64,
}

/// The key is the skeleton of the name.
const ACCOUNTS: Named<Map<String, Account>> = Named::new("accounts");

#[derive(Clone)]
pub(super) struct Accounts {
    pub(super) group: Group,
    pub(super) moderator_hash: blake3::Hash,
}

impl Accounts {
    /// Returns a new token, which replaces the oldest one of the account.
    pub(super) async fn sign_in(
        &self,
        visitor: &Credentials,
        address: Option<IpAddr>,
        now: SystemTime,
    ) -> anyhow::Result<String> {
        let claim = self
            .group
            .transact(|tx| self.claim(tx, visitor, address, now));
        let number = match claim.await {
            Err(TransactError::Aborted(reason)) => anyhow::bail!("{reason}"),
            claimed => claimed?.outcome % limits::TOKENS_PER_ACCOUNT,
        };
        let token_name = format!("{}.{number}", visitor.name);
        let access = self.group.access();
        match access.revoke_token(&token_name).await {
            Ok(()) | Err(AccessError::Refused(Refusal::NoSuchToken)) => {}
            Err(error) => return Err(error.into()),
        }
        let grants = grants(&visitor.name);
        let token = access.create_token(&token_name, grants, Some(limits::TOKEN_TTL));
        Ok(token.await?.text)
    }

    /// Creates or extends the account, and returns the number of its earlier sign-ins.
    fn claim(
        &self,
        tx: &mut Attempt,
        visitor: &Credentials,
        address: Option<IpAddr>,
        now: SystemTime,
    ) -> Result<u64, TransactError> {
        let Credentials { name, secret } = visitor;
        names::check(name)?;
        require(secret.len() >= 32, "a secret has at least 32 bytes")?;
        let key = skeleton(name);
        // Comparing a `blake3::Hash` takes constant time.
        let hash = blake3::hash(secret.as_bytes());
        let is_moderator = name == MODERATOR && hash == self.moderator_hash;
        let is_allowed = is_moderator || !names::is_reserved(name);
        require(is_allowed, "this name is reserved; choose another")?;

        let accounts = tx.collection(ACCOUNTS);
        let found = tx.view(&accounts)?.get(&key)?;
        if let Some(account) = &found {
            let is_owner = account.name == *name && hash == account.secret_hash;
            require(is_owner, "this name or a similar one is taken")?;
        } else if !is_moderator {
            let has_space = tx.view(&accounts)?.len() < limits::ACCOUNTS;
            require(has_space, "the chat is full; try again another day")?;
            limits::SIGN_UPS.charge(tx, &network_of(address), now)?;
        }
        limits::SIGN_INS.charge(tx, name, now)?;
        let earlier = found.map_or(0, |account| account.sign_ins);
        let account = Account {
            name: name.clone(),
            secret_hash: hash.into(),
            sign_ins: earlier + 1,
        };
        tx.defer(accounts.insert_with_ttl(key, account, limits::ACCOUNT_TTL));
        Ok(earlier)
    }
}

fn grants(name: &str) -> Vec<Grant> {
    let read = |collection: &str| Grant::Read {
        collection: collection.to_owned(),
        prefix: Vec::new(),
    };
    let public = [ROOMS.name(), MESSAGES.name(), MUTED.name(), PEERS.name()];
    let mut grants = Vec::from(public.map(read));
    let prefix = if name == MODERATOR { "" } else { "chat." }.to_owned();
    grants.push(Grant::Call { prefix });
    grants
}

/// One IPv6 host can use all addresses of its /64 network.
fn network_of(address: Option<IpAddr>) -> String {
    match address.map(|address| address.to_canonical()) {
        Some(IpAddr::V4(address)) => address.to_string(),
        Some(IpAddr::V6(address)) => (address & Ipv6Addr::from(u128::MAX << 64)).to_string(),
        None => "unknown".to_owned(),
    }
}
