//! Simulated clients and operators.

pub(crate) mod access;
pub(crate) mod extra_groups;
pub(crate) mod members;
pub(crate) mod operator;
pub(crate) mod sessions;
pub(crate) mod tasks;
mod tokens;
