//! The test of whether the local state may be too stale to check a write.

use quorate_core::GroupView;
use quorate_state::unstable::{awaits_guards, guard};

use super::Host;
use crate::model::access::Contact;

impl Host {
    /// Returns true if a current state might give a write another guard, or refuse it.
    ///
    /// Most writes are decided without the `view`, which is therefore built on demand.
    pub(in crate::driver) fn may_misjudge<'a>(
        &self,
        view: impl FnOnce() -> Option<GroupView<'a>>,
        has_guard: bool,
    ) -> bool {
        (has_guard && self.may_lack_guards()) || (self.may_have_quota() && self.lacks_state(view))
    }

    /// Returns true if the group may have upgraded to guards without this peer's knowledge.
    fn may_lack_guards(&self) -> bool {
        if !awaits_guards(self.replica()) {
            return false;
        }
        // No group upgrades past the hold of a member that follows its leader.
        let held_version = self.group_shared.safeguards().held_version;
        let is_held = held_version.is_some_and(|version| version < guard::VERSION);
        !(is_held && self.contact == Contact::Now)
    }

    /// A joiner knows the voters only after its restore, so its own limit stands in for theirs.
    fn may_have_quota(&self) -> bool {
        self.enforced_limit.is_some() || self.group_shared.safeguards().has_quota
    }

    /// Returns true while the state is being replayed, rebuilt or restored.
    fn lacks_state<'a>(&self, view: impl FnOnce() -> Option<GroupView<'a>>) -> bool {
        self.defers_local_reads() || view().is_some_and(|view| view.session().is_some())
    }
}
