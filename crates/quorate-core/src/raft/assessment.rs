//! One assessment of each member, and the table of what each duty needs.
//!
//! [`super::judgement`] turns the leader's evidence into an [`Assessment`]. Every decision about a
//! member and every claim of the status then asks [`Assessment::obstacle`], so the two cannot
//! differ. Check-quorum and the commit rule do not, because they are Raft and not policy.
//!
//! | Duty | Last answer | Symptom | Overdue | Disk fault | Behind | Stopping | No state |
//! |---|---|---|---|---|---|---|---|
//! | `Commit` | answering | stuck | bars | | | | |
//! | `Count` | answering | stuck | bars | bars | bars | bars | |
//! | `Stay` | recent | stuck | bars | bars | bars | bars | |
//! | `Lead` | answering | stuck | bars | bars | bars | bars | bars |
//! | `Vote` | steady | any | bars | bars | bars | bars | bars |
//! | `Feed` | answering | any | bars | | bars | bars | bars |

use crate::{
    canary::{Bug, Planted},
    membership::StuckReason,
};

/// How recently a member has answered the leader. A better contact is greater.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[non_exhaustive]
pub enum Contact {
    /// The leader has no path to the member, or no answer for the longest election timeout.
    Silent,
    /// The member has answered within the longest election timeout.
    Late,
    /// The member has answered within the shortest election timeout.
    Answering,
    /// The member has answered within two heartbeats. The last answer may still be in flight.
    Recent,
    /// The member is recent, has a link of its own, and has answered without a pause for a while.
    Steady,
}

/// What the leader knows of one member, which may be the leader itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Assessment {
    /// How recently the member has answered.
    pub contact: Contact,
    /// Whether the member is stuck, or has a symptom that may still pass.
    pub has_symptom: bool,
    /// The symptom that has lasted.
    pub stuck: Option<StuckReason>,
    /// Whether a commit has waited for this voter for seconds, whatever its round trip is.
    pub is_overdue: bool,
    /// The reason why the member's last test write has failed.
    pub disk_fault: Option<StuckReason>,
    /// Whether the member has every entry that was committed while it was away.
    pub is_current: bool,
    /// Whether the member's process is about to end, and wants to give up its vote.
    pub is_stopping: bool,
    /// Whether the member has the state, or can build it from its log.
    pub has_state: bool,
    /// Whether the member runs the active state machine version. `None` until it has said so.
    pub runs_version: Option<bool>,
    /// The leader's planted bug.
    pub planted: Planted,
}

/// A task for which the leader relies on a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Duty {
    /// Acknowledge today's writes. The status calls the group available if a quorum does.
    Commit,
    /// Count for the failures that the group survives.
    Count,
    /// Be part of the quorum after a change of the voters.
    Stay,
    /// Take the leadership by a transfer.
    Lead,
    /// Get a vote, or the leadership by priority.
    Vote,
    /// Send entries to other members.
    Feed,
}

/// The reason why a member cannot take a [`Duty`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Obstacle {
    /// The member does not answer.
    Unreachable,
    /// The member answers, but does not store entries in time. The status reports it.
    Stuck(StuckReason),
    /// The member has not caught up, lacks the state, or has a symptom.
    Behind,
    /// The member's process is about to end.
    Stopping,
    /// The member answers, but not as regularly as the duty needs.
    Unsteady,
}

impl Assessment {
    /// Returns the assessment of a member without any trouble.
    pub fn healthy(planted: Planted) -> Self {
        Self {
            contact: Contact::Steady,
            has_symptom: false,
            stuck: None,
            is_overdue: false,
            disk_fault: None,
            is_current: true,
            is_stopping: false,
            has_state: true,
            runs_version: Some(true),
            planted,
        }
    }

    /// Returns the first reason why the member cannot take `duty`.
    pub fn obstacle(&self, duty: Duty) -> Option<Obstacle> {
        use Duty::{Commit, Count, Feed, Lead, Stay, Vote};
        // Without `..`, new evidence does not compile until each duty has a rule for it.
        let Self {
            contact,
            has_symptom,
            stuck,
            is_overdue,
            disk_fault,
            is_current,
            is_stopping,
            has_state,
            runs_version: _,
            planted,
        } = *self;
        // A full log may still have room, and entries in memory need no disk.
        let disk_fault = disk_fault.filter(|_| !matches!(duty, Commit | Feed));
        let stuck = stuck.or(is_overdue.then_some(StuckReason::Lagging));
        let is_current = is_current || planted.has_bug(Bug::ReturnedVoterCounted);
        let is_behind = match duty {
            // A commit that waits for such a voter makes it overdue.
            Commit => false,
            // A short symptom takes nothing from a member that has been current.
            Count | Stay => !is_current,
            Lead => !is_current || !has_state,
            Vote | Feed => !is_current || !has_state || has_symptom,
        };
        let least_contact = match duty {
            Commit | Count | Lead | Feed => Contact::Answering,
            // A voter that has just died must not justify a change.
            Stay => Contact::Recent,
            Vote => Contact::Steady,
        };
        if contact < Contact::Answering {
            Some(Obstacle::Unreachable)
        } else if let Some(reason) = stuck.or(disk_fault) {
            Some(Obstacle::Stuck(reason))
        } else if is_behind {
            Some(Obstacle::Behind)
        } else if is_stopping && duty != Commit {
            Some(Obstacle::Stopping)
        } else {
            (contact < least_contact).then_some(Obstacle::Unsteady)
        }
    }

    /// Returns true if nothing keeps the member from `duty`.
    pub fn can(&self, duty: Duty) -> bool {
        self.obstacle(duty).is_none()
    }

    /// Returns the reason for which the status calls the member stuck.
    ///
    /// A leader keeps its quorum while answers are late, so the report stays too. A member with a
    /// full disk may be unable to store the term, and then sends its reports but no acks.
    pub(crate) fn reported_stuck(&self) -> Option<StuckReason> {
        let answering = Self {
            contact: Contact::Answering,
            ..*self
        };
        let Some(Obstacle::Stuck(reason)) = answering.obstacle(Duty::Count) else {
            return None;
        };
        if self.contact > Contact::Silent || reason == StuckReason::FullDisk {
            Some(reason)
        } else {
            self.disk_fault
        }
    }

    /// Returns true if the member is known to be able to serve clients as the leader.
    pub(crate) fn serves(&self) -> bool {
        self.has_state && self.runs_version == Some(true)
    }

    /// Like [`Self::serves`], but also true of a member that has not reported its versions yet.
    pub(crate) fn may_serve(&self) -> bool {
        self.has_state && self.runs_version != Some(false)
    }
}

#[cfg(test)]
mod tests {
    use super::{Duty::*, *};

    /// Returns the duties that remain after `change` to a healthy member.
    fn duties(change: fn(&mut Assessment)) -> Vec<Duty> {
        let mut member = Assessment::healthy(Planted::default());
        change(&mut member);
        let all = [Commit, Count, Stay, Lead, Vote, Feed];
        all.into_iter().filter(|duty| member.can(*duty)).collect()
    }

    #[test]
    fn a_member_that_the_claim_does_not_count_neither_justifies_a_change_nor_leads() {
        assert_eq!(duties(|member| member.is_current = false), [Commit]);
        assert_eq!(duties(|member| member.is_stopping = true), [Commit]);
        assert_eq!(duties(|member| member.is_overdue = true), []);
        assert_eq!(duties(|member| member.contact = Contact::Late), []);
        let hangs = |member: &mut Assessment| member.disk_fault = Some(StuckReason::Lagging);
        assert_eq!(duties(hangs), [Commit, Feed]);
    }

    #[test]
    fn a_short_symptom_bars_only_new_duties() {
        let remaining = duties(|member| member.has_symptom = true);
        assert_eq!(remaining, [Commit, Count, Stay, Lead]);
    }
}
