//! Bootstrapping and joining a group, and resolving a split brain between two histories.

pub(crate) mod announcement;
pub(crate) mod formation;
pub(crate) mod join;
pub(crate) mod pending;
pub(crate) mod split_brain;
