//! The upkeep of the configuration's records of stopped, dropped and in-memory voters.
//!
//! Profiles end with the processes that have heard them. After a restart of all members, only the
//! records say which absent voters may lose their votes early, and which the group has lost.

use crate::{
    configuration::{
        Configuration,
        holds::{Decoded, Holds},
    },
    id::PeerId,
    raft::Raft,
    time::Time,
};

impl Raft {
    /// Returns the voters that were removed without a successor and without an order, while they
    /// are no members, and until the group has as many voters again.
    pub(crate) fn dropped_voters(&self) -> Vec<PeerId> {
        let members = self.configurations.latest().1;
        let dropped = self.configurations.holds().dropped();
        dropped
            .filter(|peer| members.life_of(*peer).is_none())
            .collect()
    }

    /// Returns false if a member would take a record for a learner, as release 0.1.0 does.
    pub(super) fn may_write_records(&self) -> bool {
        let members = self.configurations.latest().1.members();
        !(members.iter()).any(|member| self.peers.directory().is_too_old(member.peer))
    }

    /// On the leader: returns the latest configuration with other records, if its own are outdated.
    pub(super) fn with_current_records(&self, now: Time) -> Option<Decoded> {
        let (members, stored) = (self.configurations.latest().1, self.configurations.holds());
        let mut holds = stored.clone();
        self.update_records(now, members, &mut holds);
        (holds != *stored).then(|| Decoded {
            members: members.clone(),
            holds,
        })
    }

    /// On the leader: makes the records in `holds` agree with `members`, and with their profiles.
    pub(super) fn update_records(&self, now: Time, members: &Configuration, holds: &mut Holds) {
        holds.forget_outdated_records(members);
        let voters = members.voters.iter().map(|it| self.candidate(now, *it));
        let known = voters.filter(|voter| voter.is_known);
        let has_disk = known.clone().any(|voter| voter.is_durable);
        for voter in known {
            let peer = voter.member.peer;
            let is_back = holds.has_stopped(peer) && !voter.assessment.is_stopping;
            if is_back || (holds.is_in_memory(peer) && voter.is_durable) {
                holds.forget_record(peer);
            }
            let is_unrecorded = has_disk && !voter.is_durable && !holds.is_in_memory(peer);
            if is_unrecorded && self.may_write_records() {
                holds.record_in_memory(peer, members.learners.len());
            }
        }
    }
}
