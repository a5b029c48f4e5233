//! Membership changes (Raft, section 6) and leadership transfer (dissertation, section 3.10).

mod absence;
pub(crate) mod change;
pub(crate) mod configurations;
pub(crate) mod connectivity;
pub(crate) mod directory;
mod join;
mod learners;
pub(crate) mod leave;
pub(crate) mod operator;
pub(crate) mod placement;
pub(crate) mod priority;
mod promotion;
mod records;
mod report;
pub(crate) mod requests;
pub(crate) mod rules;
mod stop;
mod tolerance;
pub(crate) mod transfer;

use std::collections::BTreeMap;

use self::{
    connectivity::{Connectivity, OwnLinks},
    directory::SharedDirectory,
    join::Joiners,
    learners::Waiting,
    leave::{Departure, Leavers},
    operator::OperatorQueue,
    priority::PriorityTimers,
    requests::MemberRequests,
    transfer::{TransferRequest, Transfers},
};
use super::{Raft, status::LearnerReason};
use crate::{
    cursor::Term,
    event::Role,
    id::Member,
    invariant::{Checked, ensure},
    outbox::Outbox,
    time::Time,
    wire::Tolerance,
};

/// The membership state that a peer has in every role. The members themselves are in the log.
#[derive(Clone, Hash, Debug)]
pub(super) struct OwnMembership {
    departure: Departure,
    requests: MemberRequests,
    transfer_requests: Vec<TransferRequest>,
    own_links: OwnLinks,
    /// The failures that the group survives, according to the leader of this term.
    tolerance: Option<(Term, Tolerance)>,
}

/// The membership state that ends with a leader's role.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct LeaderMembership {
    joiners: Joiners,
    leavers: Leavers,
    operator: OperatorQueue,
    transfers: Transfers,
    priority: PriorityTimers,
    connectivity: Connectivity,
    directory: SharedDirectory,
    /// Why each learner is not a voter, as of the last membership check.
    learners: BTreeMap<Member, Waiting>,
}

/// The announcements that the leader has sent to one follower in one replication stream.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Announced {
    /// The revision of the directory.
    directory: u64,
    /// Whether the group's current fault tolerance was sent.
    tolerance: bool,
}

impl OwnMembership {
    pub(super) fn starting_at(first_number: u64) -> Self {
        Self {
            departure: Departure::default(),
            requests: MemberRequests::starting_at(first_number),
            transfer_requests: Vec::new(),
            own_links: OwnLinks::default(),
            tolerance: None,
        }
    }
}

impl LeaderMembership {
    pub(super) fn new(is_transferee: bool) -> Self {
        Self {
            priority: PriorityTimers::new(is_transferee),
            ..Self::default()
        }
    }

    pub(super) fn deadline(&self) -> Time {
        self.transfers.deadline()
    }

    /// Returns true if no change of the members is requested or planned.
    pub(super) fn is_idle(&self) -> bool {
        self.joiners.is_empty()
            && self.leavers.is_empty()
            && self.operator.is_empty()
            && !self.connectivity.is_pending
    }

    pub(super) fn learner_reason(&self, member: Member) -> Option<LearnerReason> {
        self.learners.get(&member)?.reason()
    }
}

impl Raft {
    pub(super) fn has_membership_requests(&self) -> bool {
        self.is_leaving()
            || !self.membership.transfer_requests.is_empty()
            || !self.membership.requests.is_empty()
    }

    pub(super) fn expire_membership_requests(&mut self, now: Time, out: &mut Outbox) {
        self.expire_transfer_requests(now, out);
        self.expire_leaving(now, out);
        self.membership.requests.expire(now, out);
    }

    pub(super) fn check_membership(&self) -> Checked {
        ensure(
            !self.has_left() || self.role() == Role::Follower,
            "a peer that has left neither campaigns nor leads",
        )?;
        let Some(leader) = self.role.leader() else {
            return Ok(());
        };
        let LeaderMembership {
            joiners,
            leavers,
            operator,
            ..
        } = &leader.membership;
        ensure(
            !joiners.iter().any(|joiner| leavers.contains(joiner)),
            "no member waits both to join and to leave",
        )?;
        if let Some(target) = self.transferee() {
            ensure(
                target != self.me && self.configurations.latest().1.is_voter(target),
                "the target of a transfer is another voter",
            )?;
        }
        operator.check_invariants()
    }
}
