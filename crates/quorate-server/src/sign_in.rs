//! Signing in: a program's own check of a visitor becomes a scoped token that the page renews.
//!
//! ```no_run
//! use quorate::access::Grant;
//! use quorate_server::{
//!     App, Context,
//!     sign_in::{SignIn, Visitor, refuse},
//! };
//!
//! # fn owner_of(_: &str) -> Option<String> { None }
//! async fn check(_: Context, _: Visitor, code: String) -> Result<String, quorate::Error> {
//!     owner_of(&code).ok_or_else(|| refuse("the code is wrong"))
//! }
//!
//! async fn grants(_: Context, user: String) -> Result<Vec<Grant>, quorate::Error> {
//!     let (collection, prefix) = ("notes".to_owned(), format!("{user}/").into_bytes());
//!     Ok(vec![Grant::Read { collection, prefix }])
//! }
//!
//! App::new("notes").sign_in(SignIn::new(check, grants)).run();
//! ```

mod rate_limit;

use std::{
    fmt,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::{Duration, SystemTime},
};

use futures::FutureExt as _;
use quorate::{
    Collections, Error, TransactError,
    access::{
        Grant,
        unstable::{
            time as group_time,
            users::{self, Limits},
        },
    },
    procedure::Call,
};
use quorate_http::{Listener, unstable as http};
use serde::de::DeserializeOwned;

pub use self::rate_limit::RateLimit;
use crate::{base::limits::USER_WRITES, up::context::Context};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// How a program signs its users in. [`App::sign_in`](crate::App::sign_in) takes it.
#[must_use]
pub struct SignIn<M = Collections> {
    bind: Bind<M>,
    settings: Settings,
}

/// Gives the program's hooks their context.
type Bind<M> = Box<dyn FnOnce(Context<M>, Settings) -> http::SignIn + Send>;

#[derive(Clone, Copy, Debug)]
struct Settings {
    limits: Limits,
    burst: u32,
    interval: Duration,
}

/// The circumstances of one attempt to sign in.
#[derive(Clone, Debug)]
pub struct Visitor {
    address: Option<IpAddr>,
    time: SystemTime,
}

/// Returns the error with which a hook refuses a visitor, who sees `reason`.
///
/// A transaction's [`TransactError::abort`] refuses too. After any other error, the visitor only
/// learns that the peer is unavailable, and the cause goes to the log.
pub fn refuse(reason: impl Into<String>) -> Error {
    TransactError::abort(reason.into()).into()
}

/// Checks a name before the program creates an account for it.
///
/// # Errors
/// A refusal, unless the name has 1 to 56 ASCII letters, digits and `._-@`.
pub fn check_name(user: &str) -> Result<(), Error> {
    if users::is_name(user) {
        return Ok(());
    }
    Err(refuse(users::NAME_RULE))
}

/// Returns the signed-in user who has made `call`, or `None` for any other caller.
pub fn user(call: &Call) -> Option<&str> {
    users::user_of(call.caller()?)
}

impl<M: Send + Sync + 'static> SignIn<M> {
    /// Describes a sign-in by two hooks, each of which may [`refuse`] and has 15 s.
    ///
    /// `check` gets the page's credentials, and returns the user's name: 1 to 56 ASCII letters,
    /// digits and `._-@`. Four checks run at once on each peer. A check must not block, so hash a
    /// password in `spawn_blocking`. A page may repeat its attempt, also at another peer.
    ///
    /// `grants` returns the user's 1 to 64 grants. It runs again at each renewal, so a change
    /// reaches the signed-in pages, and a refusal ends their sessions. To end them at once, call
    /// [`quorate::Attempt::remove_user`].
    pub fn new<C, U, G>(
        check: impl Fn(Context<M>, Visitor, C) -> U + Send + Sync + 'static,
        grants: impl Fn(Context<M>, String) -> G + Send + Sync + 'static,
    ) -> Self
    where
        C: DeserializeOwned + Send + 'static,
        U: Future<Output = Result<String, Error>> + Send + 'static,
        G: Future<Output = Result<Vec<Grant>, Error>> + Send + 'static,
    {
        let bind = |context: Context<M>, settings: Settings| {
            let (for_grants, check) = (context.clone(), Arc::new(check));
            http::SignIn {
                check: Box::new(move |credentials, address| {
                    let credentials = serde_json::from_value(credentials)?;
                    let (context, check) = (context.clone(), Arc::clone(&check));
                    Ok(Box::pin(async move {
                        let time = group_time(&context.group().access()).await?;
                        check(context, Visitor { address, time }, credentials).await
                    }))
                }),
                grants: Box::new(move |user| grants(for_grants.clone(), user).boxed()),
                limits: settings.limits,
                burst: settings.burst,
                interval: settings.interval,
            }
        };
        let limits = Limits {
            ttl: 7 * DAY,
            max_age: 30 * DAY,
            per_user: 8,
            total: 50_000,
        };
        Self {
            bind: Box::new(bind),
            settings: Settings {
                limits,
                burst: 60,
                interval: Duration::from_secs(10),
            },
        }
    }

    /// Sets how long a token lasts without a renewal. The default is 7 days. An open page renews
    /// after a quarter of this time, and at least hourly.
    ///
    /// # Panics
    /// If `ttl` is less than a second.
    #[track_caller]
    pub fn token_ttl(mut self, ttl: Duration) -> Self {
        assert!(ttl.as_secs() > 0, "a token must last at least a second");
        self.settings.limits.ttl = ttl;
        self
    }

    /// Sets the time after which a user must sign in again, despite renewals. The default is 30
    /// days.
    pub fn max_age(mut self, age: Duration) -> Self {
        self.settings.limits.max_age = age;
        self
    }

    /// Sets the sessions of one user. A further sign-in ends the session that expires first. The
    /// default is 8.
    ///
    /// # Panics
    /// Unless `sessions` is from 1 to 100.
    #[track_caller]
    pub fn max_sessions_per_user(mut self, sessions: usize) -> Self {
        let is_valid = (1..=users::SLOTS).contains(&sessions);
        assert!(is_valid, "a user has 1 to {} sessions", users::SLOTS);
        self.settings.limits.per_user = sessions;
        self
    }

    /// Refuses a further session while the group has this many tokens of any kind. The default of
    /// 50,000 leaves half of the group's tokens to its operators.
    pub fn max_sessions(mut self, sessions: usize) -> Self {
        self.settings.limits.total = sessions;
        self
    }

    /// Allows each address `burst` attempts at once, and then one per `interval`. Each peer counts
    /// by itself. The default is 60 and 10 s, which admits a classroom behind one router.
    pub fn max_attempts(mut self, burst: u32, interval: Duration) -> Self {
        self.settings.burst = burst;
        self.settings.interval = interval;
        self
    }

    pub(crate) fn add_to(self, listener: Listener, context: Context<M>) -> Listener {
        http::with_sign_in(listener, (self.bind)(context, self.settings), USER_WRITES)
    }
}

impl Visitor {
    /// Returns the client's address, as `--http-trusted-proxy` defines it.
    pub fn address(&self) -> Option<IpAddr> {
        self.address
    }

    /// Returns the subject of a [`RateLimit`] by address: the IPv4 address, or the IPv6 network of
    /// 64 bits, all of which one host can use.
    pub fn network(&self) -> String {
        match self.address.map(|address| address.to_canonical()) {
            Some(IpAddr::V4(address)) => address.to_string(),
            Some(IpAddr::V6(address)) => (address & Ipv6Addr::from(u128::MAX << 64)).to_string(),
            None => "unknown".to_owned(),
        }
    }

    /// Returns new random bytes, for the salt of a password hash. They come from the system, and
    /// in the testkit from the seed, so that a run can be replayed.
    pub fn salt(&self) -> [u8; 16] {
        let secret = quorate_env::unstable::secret();
        std::array::from_fn(|index| secret[index])
    }

    /// Returns the time of the attempt, on which the voters agree. The testkit simulates it.
    pub fn time(&self) -> SystemTime {
        self.time
    }
}

impl<M> fmt::Debug for SignIn<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SignIn").field(&self.settings).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_addresses_of_one_host_are_one_network() {
        let network = |address: &str| {
            let (address, time) = (address.parse().ok(), SystemTime::UNIX_EPOCH);
            Visitor { address, time }.network()
        };
        assert_eq!(network("2001:db8::1"), network("2001:db8::ff"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:1::1"));
        assert_eq!(network("::ffff:192.0.2.1"), network("192.0.2.1"));
        assert_ne!(network("::ffff:192.0.2.1"), network("::ffff:192.0.2.2"));
    }
}
