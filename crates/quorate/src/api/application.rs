//! Two versions of an application side by side.
//!
//! One rule decides every case: **a peer declines what its program does not understand while a
//! newer member runs**. That is a value with an unknown field, a value or arguments that do not
//! decode, and a session's grants. A declined request leaves no trace in the log, so the same
//! request can go to the newer member. Without such a member, the peer does what it can, and
//! reports each field that it drops.
//!
//! Rejected alternative: carrying unknown fields through a write, as protobuf does. The old code
//! would then keep fields whose meaning depends on those that it has just changed.

pub(crate) mod dropped_fields;
pub mod unstable;

use std::sync::Arc;

use quorate_core::unstable::Runs;
use quorate_state::Collections;

use super::{
    collection::handle::Handle, group::Group, members, procedure::migration, write::WriteError,
};
use crate::{
    limits::NEWER_MEMBER_GRACE,
    mailbox::{group_shared::GroupShared, members::MemberOp, shared::Shared},
    model::{
        application::{Application, Field, compare, describe},
        metrics::OfVersion,
        snapshot::Snapshot,
    },
};

/// The reason why a newer member would run an attempt better.
#[derive(Clone, Debug)]
pub(crate) enum Doubt {
    /// The attempt's writes would drop these fields.
    Drops(Vec<Field>),
    /// The arguments or a stored value did not decode.
    Undecodable(String),
}

/// Takes the declarations of a builder. The group may have been open already.
pub(crate) fn adopt(shared: &Arc<Shared>, group: &Arc<GroupShared>, declared: Application) {
    declare(shared, group, |application| {
        if declared.is_running {
            application.set_version(&declared.version);
        }
        application.accepts_unknown_migrations |= declared.accepts_unknown_migrations;
        application.removed.extend(declared.removed);
    });
    let version = group.application().version.clone();
    if !version.is_empty() {
        let group = group.log_label.clone();
        let family = &shared.meters.group.application_version;
        family.get_or_create(&OfVersion { group, version }).set(1);
    }
    if declared.is_running && group.safeguards().is_built_in {
        collections(shared, group).procedures().start_monitor();
    }
}

/// Changes this peer's declarations, and tells the other members.
pub(crate) fn declare(shared: &Shared, group: &GroupShared, change: impl FnOnce(&mut Application)) {
    let mut application = group.application();
    change(&mut application);
    if application.is_running {
        shared.tell(group.group, MemberOp::SetProgram(application.program()));
    }
}

/// Returns a handle of a group that runs the built-in collections.
pub(crate) fn collections(shared: &Arc<Shared>, group: &Arc<GroupShared>) -> Group {
    let machine = Arc::new(Collections);
    Group::new(
        Arc::clone(shared),
        Arc::clone(group),
        Arc::clone(&machine),
        machine,
    )
}

/// Describes a member that has announced a newer version than this peer's, even if it is absent.
pub(crate) fn announced_newer(group: &GroupShared) -> Option<String> {
    let own = group.application().version.clone();
    let status = group.status.borrow();
    status.programs.others().iter().find_map(|member| {
        let version = member.version().filter(|it| compare(it, &own).is_gt())?;
        let name = status.names.describe(member.peer);
        Some(format!("member {name} has {}", describe(version)))
    })
}

/// Describes a member that runs a newer version than this peer, or that may do so.
///
/// Asks the leader only about a member that this peer has not heard lately. If `risks_data`, a peer
/// that has just started also waits for the members that are down. Cancel-safe.
pub(crate) async fn newer_member(
    shared: &Arc<Shared>,
    group: &GroupShared,
    risks_data: bool,
) -> Option<String> {
    let own = group.application().version.clone();
    let (programs, names) = {
        let status = group.status.borrow();
        (status.programs.clone(), status.names.clone())
    };
    let mut unheard = Vec::new();
    for member in programs.others() {
        let runs = match (&member.runs, member.version()) {
            (_, Some(version)) if compare(version, &own).is_gt() => {
                format!("runs {}", describe(version))
            }
            (Runs::Unknown, _) => "has not said yet which version it runs".to_owned(),
            _ => continue,
        };
        let text = format!("member {} {runs}", names.describe(member.peer));
        let has_grace = risks_data || member.version().is_some();
        let counts = (member.absent_since)
            .is_none_or(|since| has_grace && since.elapsed() < NEWER_MEMBER_GRACE);
        if counts {
            return Some(text);
        }
        unheard.push((member.peer, text));
    }
    if unheard.is_empty() {
        return None;
    }
    let listed = members::list(shared, group.group).await.unwrap_or_default();
    let may_run = |peer| {
        let mut members = listed.members.iter();
        members.any(|status| status.member.peer == peer && status.reachable != Some(false))
    };
    let running = unheard.into_iter().find(|(peer, _)| may_run(*peer));
    running.map(|(_, text)| text)
}

/// Fails if a newer member should run the attempt. Cancel-safe.
pub(crate) async fn admit(handle: &Handle, doubt: &Doubt) -> Result<(), WriteError<()>> {
    let risks_data = matches!(doubt, Doubt::Drops(_));
    let Some(member) = newer_member(&handle.shared, &handle.group_shared, risks_data).await else {
        return Ok(());
    };
    let what = match doubt {
        Doubt::Drops(fields) => {
            let describe = |Field { collection, path }: &Field| match path.as_str() {
                "" => format!("a value in {collection:?} that does not decode"),
                path => format!("the field {path:?} in {collection:?}"),
            };
            let fields = Vec::from_iter(fields.iter().map(describe));
            format!("the write would drop {}", fields.join(" and "))
        }
        Doubt::Undecodable(why) => why.clone(),
    };
    let reason = format!("{what}; {member}");
    Err(WriteError::Outdated { reason })
}

/// Returns the doubt about writes that drop `fields`, unless the program has removed them all.
pub(crate) fn doubt_about(group: &GroupShared, mut fields: Vec<Field>) -> Option<Doubt> {
    if !fields.is_empty() {
        let application = group.application();
        fields.retain(|field| !application.removed.contains(field));
    }
    (!fields.is_empty()).then_some(Doubt::Drops(fields))
}

/// Reports the fields that an admitted write has dropped, or may have dropped.
pub(crate) fn report(group: &GroupShared, doubt: Option<Doubt>) {
    if let Some(Doubt::Drops(fields)) = doubt {
        let mut application = group.application();
        // Replacing a value that does not decode is the way to get rid of it.
        for field in fields.into_iter().filter(|field| !field.path.is_empty()) {
            application.note_dropped(field);
        }
    }
}

/// Fails if this peer's program must not serve `state`, because of a migration that it lacks.
pub(crate) fn check_data(group: &GroupShared, state: &Snapshot) -> Result<(), WriteError<()>> {
    match migration::unknown(group, state) {
        Some(reason) => Err(WriteError::Outdated { reason }),
        None => Ok(()),
    }
}
