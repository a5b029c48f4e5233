//! The tokens of signed-in users. This module has no stable API.
//!
//! Such a token is called `user.USER.SLOT`, and its text ends in `.USER`, so that a page knows its
//! user without a network. A renewal changes the record and keeps the text. A lost response, or
//! several tabs that renew at once, therefore cannot leave a page with a dead token.

use std::time::Duration;

use quorate_state::access::{Change, Grant, Refusal, Token, hash};

use super::{
    Access, error::AccessError, expiry, time::AccessTime, tokens::random_text,
    unstable::on_behalf_of,
};
use crate::api::network::entropy;

const NAME_PREFIX: &str = "user.";

/// Bytes of a user's name, which leaves room for the prefix and a slot of two digits.
const USER_BYTES: usize = 56;

/// The most slots of one user.
pub const SLOTS: usize = 100;

/// The rule that [`is_name`] checks.
pub const NAME_RULE: &str = "a user's name has 1 to 56 ASCII letters, digits and ._-@";

/// The limits on the users' tokens.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "unstable")]
pub struct Limits {
    /// How long a token lasts after its creation or its last renewal.
    pub ttl: Duration,
    /// How long after its creation a token expires, even with renewals.
    pub max_age: Duration,
    /// The tokens of one user, from 1 to [`SLOTS`].
    pub per_user: usize,
    /// The number of the group's tokens at which no user gets a further one.
    pub total: usize,
}

impl Limits {
    /// Returns the time between two renewals. Each costs a write.
    pub fn renewal_interval(&self) -> Duration {
        (self.ttl / 4).min(Duration::from_secs(60 * 60))
    }

    fn expiry(&self, created: u64, now: u64) -> u64 {
        expiry(now, self.ttl).min(expiry(created, self.max_age))
    }
}

/// Returns true if `user` is safe in a token's name, and as a segment of a key.
pub fn is_name(user: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-@".contains(&byte);
    (1..=USER_BYTES).contains(&user.len()) && user.bytes().all(is_plain)
}

/// Returns the user of the token called `token_name`, if it has one.
pub fn user_of(token_name: &str) -> Option<&str> {
    let (user, slot) = token_name.strip_prefix(NAME_PREFIX)?.rsplit_once('.')?;
    slot.parse::<u8>().is_ok().then_some(user)
}

/// Creates a token, and returns its text. A user without a free slot loses the token that expires
/// first.
///
/// # Errors
/// See [`AccessError`].
pub async fn create(
    access: &Access,
    user: &str,
    grants: Vec<Grant>,
    limits: Limits,
) -> Result<String, AccessError> {
    let text = format!("{}.{user}", random_text());
    // Concurrent sign-ins of one user can choose the same slot, and one of them gets it.
    for _ in 0..SLOTS {
        access.sync().await?;
        let AccessTime { now, passed } = access.recent_time().await?;
        let (name, expires) = oldest_slot(access, user, limits.per_user);
        if expires > passed {
            match access.revoke_token(&name).await {
                Ok(()) | Err(AccessError::Refused(Refusal::NoSuchToken)) => {}
                Err(error) => return Err(error),
            }
        }
        let life = (now, Some(limits.expiry(now, now)));
        let token = Token::new(&name, grants.clone(), life, entropy());
        let change = Change::CreateTokenBelow(hash(text.as_bytes()), token, limits.total);
        match access.edit(&change).await {
            Err(AccessError::Refused(Refusal::TokenExists)) => {}
            created => return created.map(|_| text),
        }
    }
    Err(AccessError::Unavailable)
}

/// Returns the name of the slot that is free first, and the time from which it is.
fn oldest_slot(access: &Access, user: &str, slots: usize) -> (String, u64) {
    let records = access.view().records.clone();
    let slots = (0..slots).map(|slot| {
        let name = format!("{NAME_PREFIX}{user}.{slot}");
        let token = records.token_named(&name);
        let expires = token.map_or(0, |token| token.expires.unwrap_or(u64::MAX));
        (name, expires)
    });
    let oldest = slots.min_by_key(|(_, expires)| *expires);
    oldest.unwrap_or_default()
}

/// Gives `token`, whose text is `text`, new grants and a later expiry. Writes nothing if the grants
/// are the same and the last renewal is recent.
///
/// # Errors
/// See [`AccessError`].
pub async fn renew(
    access: &Access,
    text: &str,
    mut token: Token,
    grants: Vec<Grant>,
    limits: Limits,
) -> Result<(), AccessError> {
    let stored = token.expires.unwrap_or(u64::MAX);
    let expires = limits.expiry(token.created, access.recent_time().await?.now);
    let is_due = expires >= expiry(stored, limits.renewal_interval() / 2);
    if !is_due && token.grants == grants {
        return Ok(());
    }
    // Two peers can differ by a few seconds, and neither must shorten the token's life.
    token.expires = Some(expires.max(stored));
    token.grants = grants;
    let change = Change::RenewToken(hash(text.as_bytes()), token);
    on_behalf_of(access, Some(text))
        .edit(&change)
        .await
        .map(drop)
}

/// Revokes `token`, whose text is `text`, but no later token in its slot.
///
/// # Errors
/// See [`AccessError`].
pub async fn revoke(access: &Access, text: &str, token: &Token) -> Result<(), AccessError> {
    match on_behalf_of(access, Some(text))
        .revoke_token(&token.name)
        .await
    {
        Err(AccessError::Unauthorized | AccessError::Refused(Refusal::NoSuchToken)) => Ok(()),
        revoked => revoked,
    }
}
