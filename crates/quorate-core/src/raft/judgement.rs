//! The leader's judgement of each member's health. In [`super::takeover`], the voters judge it.
//!
//! A member can answer every heartbeat and achieve nothing, so the judgement rests on progress and
//! on the member's own reports. A member has a *symptom* in these cases:
//!
//! | Symptom | Evidence |
//! |---|---|
//! | a full disk | its report, which also comes in an idle group |
//! | a restore | the mode of its replication stream |
//! | a lost state | its acks |
//! | lag | it has lacked a committed entry for [`LATE`], or has delayed a commit for as long |
//!
//! A symptom keeps a member from getting a vote or children. A member is *stuck* once it has had a
//! symptom for [`GRACE`], and until it has had none for [`RECOVERY`]. Only a stuck member loses
//! something that it has, so a burst of writes or a short pause changes nothing.
//!
//! A member that returns has no such grace: it is not *current* until it has the entries that were
//! committed while it was away. [`Raft::assess`] combines all this into an [`Assessment`], which is
//! all that other modules see.
//!
//! Like reachability, the judgement informs the leader's proposals and never a quorum.

use std::{collections::VecDeque, time::Duration};

use super::{
    Raft,
    assessment::{Assessment, Contact, Duty},
    replication::progress::Progress,
    tree::assignment::ROUND,
};
use crate::{
    cursor::Index,
    id::{Member, PeerId},
    membership::StuckReason,
    outbox::Outbox,
    time::Time,
};

/// The lag, beside a few round trips, at which a member is late.
pub(super) const LATE: Duration = Duration::from_secs(1);

/// How long a symptom must last until the member is stuck.
const GRACE: Duration = Duration::from_secs(2);

/// How long a stuck member must be without a symptom until it is healthy.
const RECOVERY: Duration = Duration::from_secs(1);

/// The heartbeats that a member must answer without a pause until it is steady.
const STEADY_BEATS: u32 = 4;

/// The commit indexes that are kept to measure lag, one per [`ROUND`].
const SAMPLES: usize = 32;

/// The leader's judgement of one follower, with its evidence.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Judgement {
    condition: Condition,
    acked_at: Time,
    /// When the follower last reported a full disk.
    full_at: Option<Time>,
    /// The commit index when the follower was admitted, or last unreachable or restoring.
    missed: Index,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
enum Condition {
    #[default]
    Healthy,
    /// The member has had a symptom since this time.
    Suspect(Time),
    Stuck {
        reason: StuckReason,
        /// When the first symptom appeared.
        since: Time,
        /// When the member last had a symptom.
        seen: Time,
    },
}

/// The times at which a leader has committed and appended entries.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct LogTimes {
    /// Recent commit indexes, oldest first.
    commits: VecDeque<IndexAt>,
    /// An entry that is not committed yet. A new one is chosen once it is.
    uncommitted: Option<IndexAt>,
}

#[derive(Clone, Copy, Hash, Debug)]
struct IndexAt {
    index: Index,
    at: Time,
}

impl Judgement {
    /// Starts the judgement of a member that must reach `commit` before it counts as current.
    pub(super) fn new(commit: Index) -> Self {
        Self {
            missed: commit,
            ..Self::default()
        }
    }

    #[inline]
    pub(super) fn note_ack(&mut self, now: Time) {
        self.acked_at = now;
    }

    fn stuck(&self) -> Option<StuckReason> {
        match self.condition {
            Condition::Stuck { reason, .. } => Some(reason),
            Condition::Healthy | Condition::Suspect(_) => None,
        }
    }

    /// Returns the time since the first symptom of a stuck member.
    pub(super) fn stuck_for(&self, now: Time) -> Option<Duration> {
        match self.condition {
            Condition::Stuck { since, .. } => Some(now.since(since)),
            Condition::Healthy | Condition::Suspect(_) => None,
        }
    }
}

impl Condition {
    fn next(self, now: Time, symptom: Option<StuckReason>) -> Self {
        let stuck = |reason, since| Self::Stuck {
            reason,
            since,
            seen: now,
        };
        match (self, symptom) {
            (Self::Healthy, Some(_)) => Self::Suspect(now),
            (Self::Suspect(since), Some(_)) if now.since(since) < GRACE => self,
            (Self::Suspect(since) | Self::Stuck { since, .. }, Some(reason)) => {
                stuck(reason, since)
            }
            (Self::Stuck { seen, .. }, None) if now.since(seen) < RECOVERY => self,
            (_, None) => Self::Healthy,
        }
    }
}

impl LogTimes {
    fn sample(&mut self, now: Time, commit: Index, last: Index) {
        let is_new = |sample: &IndexAt| now.since(sample.at) >= ROUND && sample.index < commit;
        if self.commits.back().is_none_or(is_new) {
            self.commits.push_back(IndexAt {
                index: commit,
                at: now,
            });
            let excess = self.commits.len().saturating_sub(SAMPLES);
            self.commits.drain(..excess);
        }
        self.uncommitted.take_if(|entry| entry.index <= commit);
        if last > commit {
            self.uncommitted.get_or_insert(IndexAt {
                index: last,
                at: now,
            });
        }
    }

    /// Returns when the first sampled entry after `matched` was known to be committed.
    fn committed_after(&self, matched: Index) -> Option<Time> {
        let held = (self.commits).partition_point(|sample| sample.index <= matched);
        self.commits.get(held).map(|sample| sample.at)
    }

    /// Returns how long a commit has waited for a log that ends at `matched`.
    fn commit_wait(&self, now: Time, matched: Index) -> Duration {
        let lacked = self.uncommitted.filter(|entry| entry.index > matched);
        lacked.map_or(Duration::ZERO, |entry| now.since(entry.at))
    }
}

impl Raft {
    /// On the leader, at each heartbeat: updates the judgement of every follower.
    pub(super) fn judge_members(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        (leader.log_times).sample(now, self.commit.index(), self.log.last().index);
        let change = |(member, progress): (&Member, &Progress)| {
            let Judgement {
                condition, missed, ..
            } = progress.judgement;
            let next = condition.next(now, self.symptom(now, *member, progress));
            let is_away = self.contact(now, *member, progress) < Contact::Answering
                || progress.is_restoring();
            let next_missed = if is_away { self.commit.index() } else { missed };
            (next != condition || next_missed != missed).then_some((*member, next, next_missed))
        };
        let followers = self.role.leader().map(|leader| leader.followers.iter());
        let changes = Vec::from_iter(followers.into_iter().flatten().filter_map(change));
        for (member, condition, missed) in changes {
            if let Some(progress) = self.role.progress_mut(member) {
                let was_stuck = progress.judgement.stuck().is_some();
                progress.judgement.condition = condition;
                progress.judgement.missed = missed;
                if !was_stuck && progress.judgement.stuck().is_some() {
                    out.mark("health.member_stuck");
                }
            }
        }
    }

    /// Records that a member's disk is full.
    pub(super) fn on_full_disk(&mut self, now: Time, from: Member) {
        if let Some(progress) = self.role.progress_mut(from) {
            progress.judgement.full_at = Some(now);
        }
        self.note_full_voter(now, from);
    }

    /// On the leader: returns what it knows of `member`, which may be this peer. Allocates nothing.
    pub(super) fn assess(&self, now: Time, member: Member) -> Assessment {
        let reports = self.profile_of(member).map(|profile| profile.reports);
        let is_stopping = reports.is_some_and(|reports| reports.is_stopping);
        let mut assessment = Assessment {
            disk_fault: self.disk_fault(member),
            is_stopping,
            ..Assessment::healthy(self.planted)
        };
        let leader = self.role.leader();
        if let Some(leader) = leader.filter(|_| member == self.me) {
            // A leader with any other symptom steps down.
            let waited = (leader.log_times).commit_wait(now, self.log.durable().index());
            assessment.has_symptom = waited > LATE + GRACE;
            assessment.stuck = assessment.has_symptom.then_some(StuckReason::Lagging);
            assessment.has_state = !self.local_state.lacks_state();
            assessment.runs_version = Some(!self.is_version_unsupported());
            return assessment;
        }
        let Some((leader, progress)) = leader.zip(self.role.progress(member)) else {
            assessment.contact = Contact::Silent;
            assessment.has_state = false;
            return assessment;
        };
        let judgement = &progress.judgement;
        let contact = self.contact(now, member, progress);
        let is_overdue = self.is_overdue(now, member, progress);
        let lags = judgement
            .stuck()
            .or(is_overdue.then_some(StuckReason::Lagging));
        let is_full = lags == Some(StuckReason::Lagging)
            && contact > Contact::Silent
            && self.was_lately_full(now, member);
        // A process announces its profile on a new link before it acks anything there.
        let has_answered_on_link = contact > Contact::Silent && progress.versions().is_some();
        let has_stopped = self.configurations.holds().has_stopped(member.peer);
        let is_unsaid = progress.versions().is_none() && self.version_in_effect().is_some();
        Assessment {
            contact,
            has_symptom: judgement.condition != Condition::Healthy
                || self.is_late(member, progress),
            stuck: (is_full.then_some(StuckReason::FullDisk)).or(judgement.stuck()),
            is_overdue,
            is_current: progress.matched() >= judgement.missed.max(leader.first()),
            is_stopping: is_stopping || (has_stopped && !has_answered_on_link),
            has_state: !progress.stateless(),
            runs_version: (!is_unsaid).then(|| self.runs_what_is_in_effect(progress)),
            ..assessment
        }
    }

    fn contact(&self, now: Time, member: Member, progress: &Progress) -> Contact {
        let silence = now.since(progress.last_contact());
        let has_settled = self.peers.is_linked(member)
            && now.since(progress.stable_since()) >= self.profile.heartbeat * STEADY_BEATS;
        if !self.peers.has_path(member) || !progress.spoke() {
            Contact::Silent
        } else if silence <= self.profile.heartbeat * 2 && has_settled {
            Contact::Steady
        } else if silence <= self.profile.heartbeat * 2 {
            Contact::Recent
        } else if silence < self.profile.election_min {
            Contact::Answering
        } else if silence < self.profile.election_max {
            Contact::Late
        } else {
            Contact::Silent
        }
    }

    /// Returns true if a commit has waited for the voter `member` for longer than a report may lag.
    ///
    /// The judgement allows for round trips, which the queue of a thin link stretches to seconds.
    /// Writes fail long before that allowance ends, so the reports do not wait for it.
    fn is_overdue(&self, now: Time, member: Member, progress: &Progress) -> bool {
        let Some(leader) = self.role.leader() else {
            return false;
        };
        let limit = (LATE + GRACE).max(self.timeouts.configured_max());
        leader.log_times.commit_wait(now, progress.matched()) > limit
            && self.configurations.latest().1.is_voter(member)
    }

    /// Returns true if a full disk explains the lag of `member`, although its last report is late.
    fn was_lately_full(&self, now: Time, member: Member) -> bool {
        let progress = self.role.progress(member);
        let reported_at = progress.and_then(|progress| progress.judgement.full_at);
        reported_at.is_some_and(|at| now.since(at) <= self.late_after(member))
            || self.disk_fault(member) == Some(StuckReason::FullDisk)
    }

    /// Returns the reason why the last test write of this peer or of a linked one has failed.
    ///
    /// Such a member is reported, is no spare and gets no new duty. It loses nothing until it fails
    /// to store entries, for which its log may still have room.
    pub(super) fn disk_fault(&self, member: Member) -> Option<StuckReason> {
        let fault = self.profile_of(member)?.reports.disk_fault;
        fault.filter(|_| member == self.me || self.peers.is_linked(member))
    }

    /// On the leader: returns how long a commit has waited for an entry that the local disk has.
    pub(super) fn replication_wait(&self, now: Time) -> Duration {
        let waiting = self
            .role
            .leader()
            .and_then(|leader| leader.log_times.uncommitted);
        let stored = waiting.filter(|entry| entry.index <= self.log.durable().index());
        stored.map_or(Duration::ZERO, |entry| now.since(entry.at))
    }

    /// Returns the stuck members that this peer knows of: all on the leader, and the voters
    /// elsewhere. Without a leader, only the voters' own reports are known.
    pub(crate) fn stuck_members(&self) -> Vec<(PeerId, StuckReason)> {
        if self.leader().is_none() {
            let report = |voter: Member| {
                let is_full = self.full_voters().any(|peer| peer == voter.peer);
                let reason = is_full.then_some(StuckReason::FullDisk);
                Some((voter.peer, reason.or(self.disk_fault(voter))?))
            };
            let voters = self.configurations.latest().1.all_voters();
            return voters.into_iter().filter_map(report).collect();
        }
        let voters = self.tolerance().map(|tolerance| tolerance.stuck.clone());
        let mut stuck = voters.unwrap_or_default();
        let followers = self.role.leader().map(|leader| leader.followers.iter());
        for (member, progress) in followers.into_iter().flatten() {
            if let Some(reason) = progress.judgement.stuck()
                && self.peers.has_path(*member)
                && self.configurations.latest().1.is_learner(*member)
            {
                stuck.push((member.peer, reason));
            }
        }
        stuck
    }

    /// On the leader: returns true if a quorum of the voters can take `duty`.
    pub(super) fn has_quorum_for(&self, now: Time, duty: Duty) -> bool {
        let configuration = self.configurations.latest().1;
        configuration.quorum(|voter| self.assess(now, voter).can(duty))
    }

    /// Returns true if `member` lacked, at its last ack, an entry that was committed long before.
    pub(super) fn is_late(&self, member: Member, progress: &Progress) -> bool {
        let leader = self.role.leader();
        let lacked = leader.and_then(|leader| leader.log_times.committed_after(progress.matched()));
        lacked.is_some_and(|at| progress.judgement.acked_at.since(at) > self.late_after(member))
    }

    fn late_after(&self, member: Member) -> Duration {
        LATE + self.timeouts.round_trip_to(member) * 4
    }

    fn symptom(&self, now: Time, member: Member, progress: &Progress) -> Option<StuckReason> {
        // The report is repeated for each heartbeat, so one that is lost changes nothing.
        let is_recent = |at| now.since(at) <= ROUND.max(self.profile.heartbeat) * 2;
        if progress.judgement.full_at.is_some_and(is_recent) {
            Some(StuckReason::FullDisk)
        } else if progress.is_restoring() {
            Some(StuckReason::Restoring)
        } else if progress.stateless() {
            Some(StuckReason::NoState)
        } else if self.is_late(member, progress) || self.delays_commit(member, progress) {
            Some(StuckReason::Lagging)
        } else {
            None
        }
    }

    /// Returns true if a commit had long waited for the voter `member` at its last ack. A voter
    /// that the quorum needs never lacks a committed entry, however slow it is.
    fn delays_commit(&self, member: Member, progress: &Progress) -> bool {
        let Some(leader) = self.role.leader() else {
            return false;
        };
        let acked_at = progress.judgement.acked_at;
        let waited = leader.log_times.commit_wait(acked_at, progress.matched());
        !waited.is_zero()
            && waited > self.late_after(member)
            && self.configurations.latest().1.is_voter(member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the condition after each half second, in which `x` is a symptom: `.` for healthy,
    /// `?` for suspect and `!` for stuck.
    fn conditions(symptoms: &str) -> String {
        let mut condition = Condition::Healthy;
        let step = |(step, symptom): (u32, char)| {
            let now = Time(0).after(Duration::from_millis(500) * step);
            condition = condition.next(now, (symptom == 'x').then_some(StuckReason::Lagging));
            match condition {
                Condition::Healthy => '.',
                Condition::Suspect(_) => '?',
                Condition::Stuck { .. } => '!',
            }
        };
        (0..).zip(symptoms.chars()).map(step).collect()
    }

    #[test]
    fn short_symptoms_do_not_add_up() {
        assert_eq!(conditions("xxxx.xxxx."), "????.????.");
    }

    #[test]
    fn a_short_improvement_does_not_end_the_judgement() {
        assert_eq!(conditions("xxxxx.x..."), "????!!!!..");
    }
}
