//! Fault injection, and the rules that keep each fault survivable.

pub(crate) mod atlas;
pub(crate) mod copied;
pub(crate) mod hostile;
pub(crate) mod inject;
pub(crate) mod power;
pub(crate) mod unauthenticated;
