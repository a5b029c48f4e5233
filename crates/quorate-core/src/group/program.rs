//! The applications that the members have announced, as a driver reads them.

use super::view::{GroupView, is_linked};
use crate::{
    id::PeerId,
    membership::MemberProfile,
    program::{Program, Runs},
    wire::Capabilities,
};

/// Returns each other member's application, and whether this peer or its leader has a link to it.
pub fn member_programs<'a>(
    view: &GroupView<'a>,
) -> impl Iterator<Item = (PeerId, Runs<&'a Program>, bool)> {
    let (directory, configuration) = (&view.group.directory, view.configuration);
    let members = configuration.voters.iter().chain(&configuration.learners);
    let others = members.filter(|member| member.peer != view.group.me.peer);
    others.map(|member| {
        let contact = directory.others.get(&member.peer);
        let runs = match contact {
            None => Runs::Unknown,
            Some(contact) if !contact.capabilities.contains(Capabilities::PROGRAMS) => {
                Runs::EarlierRelease
            }
            // A new link resets the profile, and the member then announces it again.
            Some(contact) if contact.profile == MemberProfile::default() => Runs::Unknown,
            Some(contact) => {
                (contact.profile.program.as_ref()).map_or(Runs::Nothing, Runs::Program)
            }
        };
        let is_relayed =
            view.group.is_sparse() && contact.is_some_and(|contact| contact.is_linked_to_leader);
        (member.peer, runs, is_relayed || is_linked(view, *member))
    })
}

/// Returns the profile that this peer announces.
pub fn own_profile<'a>(view: &GroupView<'a>) -> &'a MemberProfile {
    &view.group.directory.own
}
