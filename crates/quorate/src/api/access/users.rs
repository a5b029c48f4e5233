//! The tokens of signed-in users. This module has no stable API.
//!
//! Such a token is called `user.USER.SLOT`, and its text ends in `.USER`, so that a page knows its
//! user without a network. A renewal changes the record and keeps the text. A lost response, or
//! several tabs that renew at once, therefore cannot leave a page with a dead token.
//!
//! If the name has had an earlier owner, the text ends in `_OWNER.USER`. `OWNER` is a number, by
//! which a page keeps the stored data of the two apart.

use std::time::Duration;

use quorate_state::access::{Change, Grant, Records, Refusal, Token, hash};

use super::{
    Access, error::AccessError, expiry, sign_outs, tokens::text_of, unstable::on_behalf_of,
};
use crate::{
    api::{network::entropy, read::Read},
    model::snapshot::Snapshot,
};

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
/// If the user has a valid token that was created with the same `nonce`, returns that one. A
/// sign-in whose responses get lost therefore takes one slot. Call [`Before::is_signed_out`] before
/// and after, which brings the local state up to date.
///
/// # Errors
/// See [`AccessError`].
pub async fn create(
    access: &Access,
    user: &str,
    grants: Vec<Grant>,
    nonce: Option<&[u8]>,
    limits: Limits,
) -> Result<String, AccessError> {
    let nonce = nonce.map_or_else(entropy, hash);
    let state = access.read(Read::Local).await?;
    let ending = match sign_outs::owner(access, &state, user) {
        Some(owner) => format!("_{owner:x}.{user}"),
        None => format!(".{user}"),
    };
    drop(state);
    // Concurrent sign-ins of one user can choose the same slot, and one of them gets it.
    for _ in 0..SLOTS {
        access.sync().await?;
        let now = access.recent_time().await?.start()?;
        let records = access.view().records.clone();
        let slots = slots(&records, user, limits.per_user);
        let valid = slots.iter().filter(|slot| slot.free_at() > now);
        let mut texts = valid.filter_map(|slot| Some(text(slot.token.as_ref()?, &ending, &nonce)));
        if let Some(text) = texts.find(|text| records.token(&hash(text.as_bytes())).is_some()) {
            return Ok(text);
        }
        let Some(slot) = slots.iter().min_by_key(|slot| slot.free_at()) else {
            break;
        };
        if slot.free_at() > access.latest_time().earliest {
            match access.revoke_token(&slot.name).await {
                Ok(()) | Err(AccessError::Refused(Refusal::NoSuchToken)) => {}
                Err(error) => return Err(error),
            }
        }
        let life = (now, Some(limits.expiry(now, now)));
        let token = Token::new(&slot.name, grants.clone(), life, entropy());
        let text = text(&token, &ending, &nonce);
        let change = Change::CreateTokenBelow(hash(text.as_bytes()), token, limits.total);
        match access.edit(&change).await {
            Err(AccessError::Refused(Refusal::TokenExists)) => {}
            created => return created.map(|_| text),
        }
    }
    Err(AccessError::Unavailable)
}

/// Derives a token's text. The record's random key keeps a weak nonce from giving a weak token, and
/// a repeated nonce from reviving a revoked one.
fn text(token: &Token, ending: &str, nonce: &[u8; 32]) -> String {
    let halves = [0, 1].map(|half| token.tag(&[b"token text".as_slice(), &[half], nonce].concat()));
    text_of(halves.as_flattened()) + ending
}

/// The name of one of a user's tokens, and its present record.
struct Slot {
    name: String,
    token: Option<Token>,
}

impl Slot {
    fn free_at(&self) -> u64 {
        let token = self.token.as_ref();
        token.map_or(0, |token| token.expires.unwrap_or(u64::MAX))
    }
}

fn slots(records: &Records, user: &str, count: usize) -> Vec<Slot> {
    let slot = |name: String| Slot {
        token: records.token_named(&name),
        name,
    };
    token_names(user).take(count).map(slot).collect()
}

/// Returns the names that the tokens of `user` can have.
pub(super) fn token_names(user: &str) -> impl Iterator<Item = String> {
    (0..SLOTS).map(move |slot| format!("{NAME_PREFIX}{user}.{slot}"))
}

/// Returns the change that revokes all tokens of `user`.
pub(super) fn revocation(user: &str) -> Change {
    Change::RevokeTokens(token_names(user).collect())
}

/// The state before the check of a sign-in.
#[derive(Debug)]
pub struct Before(Snapshot);

impl Before {
    /// Takes the local state.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn take(access: &Access) -> Result<Self, AccessError> {
        access.read(Read::Local).await.map(Self)
    }

    /// Returns true if the sessions of `user` have been ended since the last call. Completes that
    /// if necessary, so that it cannot affect a later session.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn is_signed_out(
        &mut self,
        access: &Access,
        user: &str,
    ) -> Result<bool, AccessError> {
        let now = access.read(Read::Linearizable).await?;
        access.complete_sign_out(&now, user).await?;
        let latest = sign_outs::latest(access, &now, user);
        let before = std::mem::replace(&mut self.0, now);
        Ok(latest.is_some() && latest != sign_outs::latest(access, &before, user))
    }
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
    let expires = limits.expiry(token.created, access.recent_time().await?.start()?);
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
