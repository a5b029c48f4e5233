//! Creating, checking and revoking the tokens of clients.

use std::{fmt, time::Duration};

use quorate_state::access::{Change, Grant, Token, hash};

use super::{
    Access,
    error::{AccessError, TokenError},
    expiry,
};
use crate::{
    api::network::entropy, base::ticket::base32, limits::TOKEN_CONTACT, model::access::Contact,
};

/// The start of every token, by which people and secret scanners recognize one.
const PREFIX: &str = "qt_";

pub(super) fn text_of(secret: &[u8]) -> String {
    format!("{PREFIX}{}", base32::encode(secret))
}

/// A token that was just created. `Debug` omits its text.
#[derive(Clone)]
#[non_exhaustive]
pub struct NewToken {
    /// The bearer token. The group stores only its hash, so this is the only copy.
    pub text: String,
    /// The stored record.
    pub token: Token,
    /// Whether the group had never stored a token before.
    pub is_first: bool,
}

impl Access {
    /// Stores a new token, which expires after `ttl` by the time on which the voters agree.
    /// Replaces an expired token with the same name, and removes some that expired over a week ago.
    ///
    /// # Errors
    /// See [`AccessError`]. After [`AccessError::Unavailable`], a token that nobody holds may have
    /// the name; revoke it before repeating the call.
    pub async fn create_token(
        &self,
        name: &str,
        grants: Vec<Grant>,
        ttl: Option<Duration>,
    ) -> Result<NewToken, AccessError> {
        let (text, time) = (text_of(&entropy()), self.recent_time().await?);
        let life = match ttl {
            Some(ttl) => (time.start()?, Some(expiry(time.start()?, ttl))),
            None => (time.latest, None),
        };
        let token = Token::new(name, grants, life, entropy());
        let change = Change::CreateToken(hash(text.as_bytes()), token.clone());
        let is_first = self.edit(&change).await?;
        Ok(NewToken {
            text,
            token,
            is_first,
        })
    }

    /// Removes the token called `name`. Each peer refuses it once it has applied the change.
    ///
    /// # Errors
    /// See [`AccessError`].
    pub async fn revoke_token(&self, name: &str) -> Result<(), AccessError> {
        let change = Change::RevokeToken(name.to_owned());
        self.edit(&change).await.map(drop)
    }

    /// Returns the tokens that this peer knows, including expired ones, ordered by name; O(tokens).
    pub fn tokens(&self) -> Vec<Token> {
        let records = self.view().records.clone();
        records.tokens()
    }

    /// Returns true once the group has stored a token, even if all tokens are revoked. A server
    /// then refuses anonymous callers.
    pub fn requires_tokens(&self) -> bool {
        self.view().admission.policy.has_tokens
    }

    /// Returns the record of the token `text`. Waits for no message; O(log tokens).
    ///
    /// The expiry counts by the group's time, which this call refreshes in the background about
    /// once a minute. Until the first such measurement, this peer's clock counts; [`Self::sync`]
    /// waits for it.
    ///
    /// A token whose only grant is [`Grant::Monitor`] is also accepted without contact with a
    /// leader, because its purpose is to report outages.
    ///
    /// # Errors
    /// See [`TokenError`].
    pub fn authenticate(&self, text: &str) -> Result<Token, TokenError> {
        if !text.starts_with(PREFIX) {
            return Err(TokenError::Unknown);
        }
        let hash = hash(text.as_bytes());
        // A turn that ends the contact waits for this borrow, and stores its time only afterwards.
        let view = self.view();
        let is_in_contact = match view.contact {
            _ if (view.confirmation).is_some_and(|it| it.age() >= TOKEN_CONTACT) => false,
            Contact::Now => view.is_sole_voter || !self.shared.was_paused(),
            Contact::LostAt(since) => since.elapsed() < TOKEN_CONTACT,
            Contact::Never => false,
        };
        let token = match view.records.token(&hash) {
            Some(token) if is_in_contact || only_monitors(&token) => token,
            None if is_in_contact => return Err(TokenError::Unknown),
            _ => return Err(TokenError::OutOfContact),
        };
        drop(view);
        let Some(expires) = token.expires else {
            return Ok(token);
        };
        match self.latest_time().has_reached(expires) {
            Some(false) => Ok(token),
            Some(true) => Err(TokenError::Expired),
            None => Err(TokenError::NoAgreedTime),
        }
    }
}

fn only_monitors(token: &Token) -> bool {
    token.grants.iter().all(|it| *it == Grant::Monitor)
}

impl fmt::Debug for NewToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewToken")
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}
