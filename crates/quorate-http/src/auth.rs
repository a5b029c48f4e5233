//! Access control: origin checks, authentication, rights, rate limits and the audit log.
//!
//! [`authenticate`] identifies the [`caller`]. [`authorize`] then runs a handler if the caller has
//! the [`rights`] that the route's [`action`] needs.

pub(crate) mod action;
pub(crate) mod admin_token;
pub(crate) mod audit;
pub(crate) mod authenticate;
pub(crate) mod authorize;
pub(crate) mod caller;
pub(crate) mod cors;
pub(crate) mod ownership;
pub(crate) mod proxy;
pub(crate) mod rate_limit;
pub(crate) mod rights;
