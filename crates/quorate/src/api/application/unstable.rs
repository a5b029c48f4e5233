//! What a server needs to run beside another version of its program. This module has no stable API.

use quorate_core::PeerId;
use quorate_state::collections::Op;

use super::doubt_about;
pub use crate::model::application::fields::unknown_fields;
use crate::{
    api::{collection::handle::Handle, group::Group, write::WriteError},
    model::{
        application::{Field, typed_values::displaced},
        snapshot::Snapshot,
    },
};

/// The fields that a write through a typed route drops.
#[derive(Debug, Default)]
pub struct Dropped(Vec<Field>);

/// Returns the members that have declared a version, with that version.
pub fn versions<M>(group: &Group<M>) -> Vec<(PeerId, String)> {
    let status = group.group_shared.status.borrow();
    let declared = status.programs.declared(group.shared.peer);
    declared
        .map(|(peer, version)| (peer, version.to_owned()))
        .collect()
}

/// Describes a member that runs a newer version than this peer, or that may do so. Cancel-safe.
pub async fn newer_member<M>(group: &Group<M>) -> Option<String> {
    super::newer_member(&group.shared, &group.group_shared, false).await
}

/// Returns true if this peer knows of a newer member. Does no I/O.
pub fn is_outdated<M>(group: &Group<M>) -> bool {
    super::announced_newer(&group.group_shared).is_some()
}

/// Checks that this peer's program knows every migration in `state`.
///
/// # Errors
/// [`WriteError::Outdated`].
pub fn check_data<M>(group: &Group<M>, state: &Snapshot) -> Result<(), WriteError<()>> {
    super::check_data(&group.group_shared, state)
}

/// Returns the value in `state` that `op` replaces with another one.
pub fn replaced(state: &Snapshot, op: &Op<'_>) -> Option<bytes::Bytes> {
    let (old, new) = displaced(state.state(), op)?.pop()?;
    new.map(|_| old)
}

impl Dropped {
    /// Adds fields of the values in `collection`.
    pub fn add(&mut self, collection: &str, paths: Vec<String>) {
        self.0.extend(paths.into_iter().map(|path| Field {
            collection: collection.to_owned(),
            path,
        }));
    }

    /// Admits the write, and reports its fields as dropped. Cancel-safe.
    ///
    /// # Errors
    /// [`WriteError::Outdated`] while a newer member runs.
    pub async fn admit(self, group: &Group) -> Result<(), WriteError<()>> {
        let doubt = doubt_about(&group.group_shared, self.0);
        if let Some(doubt) = &doubt {
            super::admit(&Handle::new(group, ""), doubt).await?;
        }
        super::report(&group.group_shared, doubt);
        Ok(())
    }
}
