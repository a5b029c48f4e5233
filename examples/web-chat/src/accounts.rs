//! Signing in: a visitor proves that a name is theirs.

use quorate::{Attempt, Error, access::Grant, prelude::*};
use quorate_server::{
    Context,
    sign_in::{SignIn, Visitor},
};
use serde::{Deserialize, Serialize};

use super::{
    limits::{self, require},
    names::{self, MODERATOR, skeleton},
    rules::{MESSAGES, MUTED, ROOMS},
};

#[derive(Deserialize)]
struct Credentials {
    name: String,
    /// The page chooses this at random, so a fast hash protects it well enough.
    secret: String,
}

#[derive(Serialize, Deserialize)]
struct Account {
    name: String,
    secret_hash: [u8; 32],
    sign_ins: u64,
}

/// The key is the skeleton of the name.
const ACCOUNTS: Named<Map<String, Account>> = Named::new("accounts");

pub(super) fn sign_in(moderator_hash: blake3::Hash) -> SignIn {
    let check = move |server: Context, visitor: Visitor, credentials: Credentials| async move {
        let claim = |tx: &mut Attempt| claim(tx, &visitor, &credentials, moderator_hash);
        server.group().transact(claim).await?;
        Ok(credentials.name)
    };
    SignIn::new(check, grants).max_age(limits::SESSION_AGE)
}

/// Creates or extends the account.
fn claim(
    tx: &mut Attempt,
    visitor: &Visitor,
    Credentials { name, secret }: &Credentials,
    moderator_hash: blake3::Hash,
) -> Result<(), TransactError> {
    names::check(name)?;
    require(secret.len() >= 32, "a secret has at least 32 bytes")?;
    // Comparing a `blake3::Hash` takes constant time.
    let hash = blake3::hash(secret.as_bytes());
    let is_moderator = name == MODERATOR && hash == moderator_hash;
    let is_allowed = is_moderator || !names::is_reserved(name);
    require(is_allowed, "this name is reserved; choose another")?;

    let accounts = tx.collection(ACCOUNTS);
    let found = tx.view(&accounts)?.get(&skeleton(name))?;
    if let Some(account) = &found {
        let is_owner = account.name == *name && hash == account.secret_hash;
        require(is_owner, "this name or a similar one is taken")?;
    } else if !is_moderator {
        let has_space = tx.view(&accounts)?.len() < limits::ACCOUNTS;
        require(has_space, "the chat is full; try again another day")?;
        limits::SIGN_UPS.charge(tx, &visitor.network(), visitor.time())?;
    }
    let account = Account {
        name: name.clone(),
        secret_hash: hash.into(),
        sign_ins: found.map_or(0, |account| account.sign_ins) + 1,
    };
    tx.defer(accounts.insert_with_ttl(skeleton(name), account, limits::ACCOUNT_TTL));
    Ok(())
}

async fn grants(_: Context, name: String) -> Result<Vec<Grant>, Error> {
    let read = |collection: &str| Grant::Read {
        collection: collection.to_owned(),
        prefix: Vec::new(),
    };
    let mut grants = Vec::from([ROOMS.name(), MESSAGES.name(), MUTED.name()].map(read));
    let prefix = if name == MODERATOR { "" } else { "chat." }.to_owned();
    grants.push(Grant::Call { prefix });
    Ok(grants)
}
