//! The list of members with their names, lag and reachability.
//!
//! Only the leader knows the replication progress. Another peer asks for it when an application
//! does, so an idle group sends nothing.

use super::learners::Waiting;
use crate::{
    cursor::Index,
    id::Member,
    membership::{LearnerReason, MemberStatus, Membership},
    raft::{Raft, assessment::Contact},
    time::Time,
    wire::{Report, Row},
};

impl Raft {
    /// Returns the leader's report, or `None` on another peer.
    pub(super) fn member_report(&self, now: Time) -> Option<Report> {
        let leader = self.role.leader()?;
        let configuration = self.configurations.latest().1;
        let supported = |member: Member| match leader.followers.get(&member) {
            _ if member == self.me => Some(self.accepted_versions().last()),
            follower => Some(follower?.versions()?.last()),
        };
        let members = configuration.members();
        let newest = members.iter().copied().map(supported).max().flatten();
        // A member that can take the next upgrade delays nothing yet. Writes that wait for that
        // upgrade fail at once if a member is marked, also in release 0.1.1.
        let active = self.version_in_effect().unwrap_or(u32::MAX);
        let is_outdated = |last| Some(last) < newest && last <= active;
        let row = |member: Member| {
            let matched = match leader.followers.get(&member) {
                _ if member == self.me => Some(self.commit.index()),
                Some(progress) if progress.spoke() || progress.matched() > Index(0) => {
                    Some(progress.matched())
                }
                _ => None,
            };
            let known = u64::from(Row::UNKNOWN_LAG - 1);
            let lag = matched.map(|matched| self.commit.index().since(matched).min(known) as u32);
            let learner = leader.membership.learners.get(&member).copied();
            let learner = learner.filter(|_| configuration.is_learner(member));
            let assessment = self.assess(now, member);
            Row {
                key: Row::key_of(member),
                reachable: assessment.contact >= Contact::Answering,
                stuck: assessment.reported_stuck(),
                outdated: supported(member).is_some_and(is_outdated),
                lacks_links: learner == Some(Waiting::LacksLinks),
                learner: learner.and_then(Waiting::reason),
                unfit: learner.and_then(Waiting::unfit),
                lag: lag.unwrap_or(Row::UNKNOWN_LAG),
            }
        };
        Some(Report {
            target_voters: self.target_voters(),
            rows: members.into_iter().map(row).collect(),
            blocked_swap: self.blocked_swap(now),
        })
    }

    /// Returns, for each row of the report, the row of the member that passes it the entries.
    pub(super) fn parent_rows(&self) -> Vec<Option<u16>> {
        let Some(leader) = self.role.leader() else {
            return Vec::new();
        };
        let members = self.configurations.latest().1.members();
        let row = |member: &Member| {
            let parent = leader.followers.get(member)?.branch.confirmed_parent();
            let parent = parent.or(self.peers.tunnels().get(member).copied())?;
            u16::try_from(members.binary_search(&parent).ok()?).ok()
        };
        members.iter().map(row).collect()
    }

    /// Returns the number of voters that this peer, as the leader, would keep or grow to.
    fn target_voters(&self) -> usize {
        let odd = self.voter_limit().saturating_sub(1) | 1;
        odd.max(self.configurations.latest().1.voters.len())
    }

    /// Combines the local configuration and names with the leader's latest report.
    pub(crate) fn membership(&self) -> Membership {
        let report = self.membership.requests.report.as_ref();
        let current = |(term, _): &&(_, Report)| *term == self.hard_state.term();
        let report = report.filter(current).map(|(_, report)| report);
        let report = report.filter(|_| self.leader().is_some());
        let configuration = self.configurations.latest().1;
        let members = configuration.members();
        let keys = Vec::from_iter(members.iter().map(|member| Row::key_of(*member)));
        let rows = report.map_or(&[][..], |report| &report.rows);
        let peer_of = |key| Some(members[keys.iter().position(|known| *known == key)?].peer);
        let blocked_swap = report.and_then(|report| report.blocked_swap);
        let parent_of = |at: usize| {
            let row = rows.get(usize::from((*self.membership.requests.parents.get(at)?)?))?;
            peer_of(row.key)
        };
        let status = |(&member, key): (&Member, &[u8; 8])| {
            let at = rows.iter().position(|row| row.key == *key);
            let row = at.map(|at| &rows[at]);
            let profile = self.profile_of(member);
            let voter = configuration.is_voter(member);
            let lag = row
                .map(|row| row.lag)
                .filter(|lag| *lag != Row::UNKNOWN_LAG);
            MemberStatus {
                member,
                voter,
                name: profile.and_then(|profile| profile.name.clone()),
                leader_priority: profile.map_or(0, |profile| profile.leader_priority),
                zone: profile.and_then(|profile| profile.zone.clone()),
                voter_priority: profile.map_or(0, |profile| profile.voter_priority),
                lacks_links: row.is_some_and(|row| row.lacks_links) && !voter,
                unfit: row.and_then(|row| row.unfit).filter(|_| !voter),
                swap_blocker: blocked_swap
                    .filter(|swap| swap.learner == *key && !voter)
                    .and_then(|swap| peer_of(swap.blocker)),
                lag: lag.map(u64::from),
                stuck: row.and_then(|row| row.stuck),
                outrun: self.outrun_member(member),
                parent: at.and_then(parent_of),
                reachable: row.map(|row| row.reachable),
                learner: row.and_then(|row| row.learner).filter(|_| !voter),
                hold: self.configurations.holds().get(member.peer),
                outdated: row.is_some_and(|row| row.outdated)
                    || self.peers.directory().is_too_old(member.peer),
            }
        };
        let mut membership = Membership {
            members: members.iter().zip(&keys).map(status).collect(),
            target_voters: report
                .map_or_else(|| self.target_voters(), |report| report.target_voters),
            from_leader: report.is_some(),
            awaits_promotion: false,
        };
        membership.awaits_promotion = self.awaits_promotion(&membership);
        membership
    }

    fn awaits_promotion(&self, membership: &Membership) -> bool {
        use LearnerReason::{Leaving, Next, OtherVersion, Stranger};
        let Some(me) = membership
            .members
            .iter()
            .find(|status| status.member == self.me)
        else {
            return false;
        };
        // Until a joint configuration ends, the group still depends on the voters that it replaces.
        let configuration = &self.configurations.latest().1;
        if me.voter && configuration.is_joint() {
            return !configuration.outgoing.contains(&self.me);
        }
        let ineligible =
            matches!(me.learner, Some(Leaving | OtherVersion | Stranger)) || me.unfit.is_some();
        if me.voter || me.hold.is_some() || self.profile.reader || ineligible || me.lacks_links {
            return false;
        }
        let linked = |member: Member| self.peers.is_linked(member);
        let is_missing = |status: &MemberStatus| {
            status.voter && !status.reachable.unwrap_or_else(|| linked(status.member))
        };
        let voters = configuration.voters.len();
        let completes_odd = voters.is_multiple_of(2) && voters < membership.target_voters;
        let members = || membership.members.iter();
        let missing = || members().filter(|status| is_missing(status));
        // The leader names a successor for each missing voter, as far as learners are ready.
        let successors = members().filter(|status| status.learner == Some(Next));
        me.learner == Some(Next)
            || completes_odd
            || missing().any(|voter| voter.member.peer == self.me.peer)
            || successors.count() < missing().count()
    }
}
