//! Leadership transfer (Raft dissertation, section 3.10).
//!
//! A client of any peer may request a transfer, to a named voter or to any. That peer repeats the
//! request to the leader until the transfer has happened, the leader refuses, or the deadline
//! passes. The leader stores no requests, so a leader failure loses none.
//!
//! The leader runs one transfer at a time:
//!
//! | Step | The leader | Continues when |
//! |---|---|---|
//! | stop | stops appending; writes wait in the queue | at once |
//! | catch up | replicates as usual | the target has the whole log durably |
//! | call | sends `TimeoutNow` with every heartbeat | it sees a higher term |
//!
//! The target campaigns at once and skips the pre-vote, which peers that hear the leader would
//! refuse. After an election timeout the leader cancels the transfer and resumes. It starts no
//! other transfer for as long again, so a dead target causes only a pause. A target must be a voter
//! of the new configuration that is replicating and can take [`Duty::Lead`], and its election must
//! need no voter that the status would not count. Otherwise the leader continues to lead.
//!
//! **Reads.** There are no leases. Voters confirm a read by answering in the leader's term after
//! the read arrived. If another leader had been elected by then, every quorum would contain a voter
//! with a higher term, so a deposed leader never confirms a stale read. The leader still confirms
//! no reads during a transfer. A round in progress is reissued with a new sequence number, by the
//! same leader after a cancellation and otherwise by the next. Safety does not depend on this rule,
//! but leases would (<https://github.com/databendlabs/openraft/pull/1747>).
//!
//! Rejected alternative: refuse writes during a transfer. A transfer takes one or two round trips,
//! and clients would only retry later at the wrong peer.

use crate::{
    client::{Reply, RequestId},
    cursor::Term,
    id::{Member, PeerId},
    limits,
    outbox::Outbox,
    raft::{
        Raft,
        assessment::{Duty, Obstacle},
    },
    time::Time,
    wire::Message,
};

/// The election timeouts for which a departing leader tries to transfer leadership: one transfer,
/// the pause after it, and a second transfer.
const TRANSFER_TIMEOUTS: u32 = 3;

/// One leader's attempts to transfer leadership.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Transfers {
    current: Option<LeaderTransfer>,
    /// When the next transfer may start.
    next_at: Time,
    /// The target of the last transfer that failed.
    failed_target: Option<Member>,
    /// When this leader, which must step down, first tried to transfer leadership.
    stepping_down_since: Option<Time>,
}

/// A transfer in progress, on the leader.
#[derive(Clone, Hash, Debug)]
struct LeaderTransfer {
    target: Member,
    /// When the transfer is cancelled.
    until: Time,
    /// When the next `TimeoutNow` is due.
    call_at: Time,
}

/// A client's request for a leadership transfer.
#[derive(Clone, Hash, Debug)]
pub(in crate::raft) struct TransferRequest {
    request: RequestId,
    to: Option<PeerId>,
    deadline: Time,
    /// The first leader that was known while the client waited.
    from: Option<Member>,
    /// When the request is next sent to the leader.
    ask_at: Time,
}

/// The reason why a transfer is refused.
pub(in crate::raft) enum Impossible {
    /// The named peer is not a voter.
    NotVoter,
    /// There is no other voter.
    LastVoter,
}

impl Raft {
    /// Queues a client's request for a transfer.
    pub(crate) fn transfer(
        &mut self,
        request: RequestId,
        to: Option<PeerId>,
        deadline: Time,
        out: &mut Outbox,
    ) {
        if self.local_state.is_poisoned() {
            out.reply(request, Reply::Closed);
        } else if self.membership.transfer_requests.len() >= limits::ADMIN_REQUESTS {
            out.reply(request, Reply::Busy);
        } else {
            self.membership.transfer_requests.push(TransferRequest {
                request,
                to,
                deadline,
                from: None,
                ask_at: Time(0),
            });
        }
    }

    /// Answers the requests that are fulfilled or refused, and sends the others to the leader.
    pub(in crate::raft) fn drive_transfer_requests(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self
            .leader()
            .filter(|_| !self.membership.transfer_requests.is_empty())
        else {
            return;
        };
        let every = self.append_timeout();
        let mut transfer_requests = std::mem::take(&mut self.membership.transfer_requests);
        transfer_requests.retain_mut(|pending| {
            let from = *pending.from.get_or_insert(leader);
            let fulfilled = match pending.to {
                Some(to) => leader.peer == to,
                None => leader != from,
            };
            if fulfilled {
                out.mark("transfer.fulfilled");
                out.reply(pending.request, Reply::Done);
                return false;
            }
            if leader == self.me {
                return match self.start_transfer(now, pending.to, out) {
                    Ok(()) => true,
                    Err(why) => {
                        out.reply(pending.request, why.reply());
                        false
                    }
                };
            }
            if now >= pending.ask_at {
                pending.ask_at = now.after(every);
                let term = self.hard_state.term();
                let to = pending.to;
                out.send(leader, Message::Transfer { term, to });
            }
            true
        });
        self.membership.transfer_requests = transfer_requests;
    }

    /// Fails the transfer requests whose deadline has passed.
    pub(in crate::raft) fn expire_transfer_requests(&mut self, now: Time, out: &mut Outbox) {
        self.membership.transfer_requests.retain(|pending| {
            if pending.deadline <= now {
                out.reply(pending.request, Reply::Unavailable);
            }
            pending.deadline > now
        });
    }

    /// Answers every pending transfer request with `reply`.
    pub(in crate::raft) fn close_transfer_requests(&mut self, reply: &Reply, out: &mut Outbox) {
        for pending in std::mem::take(&mut self.membership.transfer_requests) {
            out.reply(pending.request, reply.clone());
        }
    }

    /// On the leader: handles a transfer request from another peer.
    pub(in crate::raft) fn on_transfer(
        &mut self,
        now: Time,
        from: Member,
        term: Term,
        to: Option<PeerId>,
        out: &mut Outbox,
    ) {
        // A request from another term was meant for another leader.
        let current =
            self.is_leader() && term == self.hard_state.term() && to != Some(self.me.peer);
        if !current || !self.configurations.latest().1.contains(from) {
            return;
        }
        if let Err(why) = self.start_transfer(now, to, out) {
            let last_voter = matches!(why, Impossible::LastVoter);
            out.send(from, Message::TransferRefused { to, last_voter });
        }
    }

    /// Handles the leader's refusal of a transfer.
    pub(in crate::raft) fn on_transfer_refused(
        &mut self,
        from: Member,
        to: Option<PeerId>,
        last_voter: bool,
        out: &mut Outbox,
    ) {
        if self.leader() != Some(from) {
            return;
        }
        let why = if last_voter {
            Impossible::LastVoter
        } else {
            Impossible::NotVoter
        };
        self.membership.transfer_requests.retain(|pending| {
            if pending.to == to {
                out.reply(pending.request, why.reply());
            }
            pending.to != to
        });
    }

    /// On the leader: starts a transfer if a target is eligible now. `Ok` does not mean that one
    /// has started, so callers try again.
    pub(in crate::raft) fn start_transfer(
        &mut self,
        now: Time,
        to: Option<PeerId>,
        out: &mut Outbox,
    ) -> Result<(), Impossible> {
        let voters = &self.configurations.latest().1.voters;
        let wanted = |voter: &Member| *voter != self.me && to.is_none_or(|to| to == voter.peer);
        if !voters.iter().any(wanted) {
            return Err(match to {
                Some(_) => Impossible::NotVoter,
                None => Impossible::LastVoter,
            });
        }
        let established = self.is_established_leader();
        let Some(leader) = self.role.leader() else {
            return Ok(());
        };
        let transfers = &leader.membership.transfers;
        if !established || transfers.current.is_some() || now < transfers.next_at {
            return Ok(());
        }
        let must_go = self.local_state.lacks_state() || self.cannot_serve();
        // A stopping voter waits for the leader's answer, and votes meanwhile.
        let elects = |voter: Member| {
            let obstacle = self.assess(now, voter).obstacle(Duty::Count);
            voter == self.me || matches!(obstacle, None | Some(Obstacle::Stopping))
        };
        if !must_go && !self.configurations.latest().1.quorum(elects) {
            return Ok(());
        }
        let fit = |voter: &Member| {
            let (progress, assessment) = (leader.followers.get(voter)?, self.assess(now, *voter));
            // A leaving voter is a target only if it was named, or if this leader cannot serve.
            let stays = to.is_some() || must_go || !self.has_asked_to_leave(voter.peer);
            let runs = to.is_some() || assessment.serves();
            let fit = stays && runs && assessment.can(Duty::Lead) && progress.is_replicating();
            // Another voter is preferred to one that has failed in any way.
            let fresh = transfers.failed_target != Some(*voter) && !self.is_poor_leader(*voter);
            fit.then_some((fresh, progress.matched(), std::cmp::Reverse(*voter)))
        };
        let best = voters.iter().filter(|voter| wanted(voter)).filter_map(fit);
        let Some((_, _, std::cmp::Reverse(target))) = best.max() else {
            return Ok(());
        };
        if leader.followers.get(&target).map(|one| one.matched()) != Some(self.log.last().index) {
            out.mark("transfer.target_lags");
        }
        if self.configurations.latest().1.is_joint() {
            out.mark("transfer.while_joint");
        }
        let leader_transfer = LeaderTransfer {
            target,
            until: now.after(self.profile.election_max),
            call_at: now,
        };
        if let Some(leader) = self.role.leader_mut() {
            leader.membership.transfers.current = Some(leader_transfer);
            if leader.reads.put_back() {
                out.mark("read.round_put_back");
            }
        }
        out.mark("transfer.begun");
        Ok(())
    }

    /// On the leader: advances the transfer. Returns true while one is in progress.
    pub(in crate::raft) fn drive_transfer(&mut self, now: Time, out: &mut Outbox) -> bool {
        let term = self.hard_state.term();
        let last = self.log.last().index;
        let pause = self.profile.election_max;
        let every = self.profile.heartbeat;
        let voters = &self.configurations.latest().1.voters;
        let Some(leader) = self.role.leader_mut() else {
            return false;
        };
        let transfers = &mut leader.membership.transfers;
        let Some(leader_transfer) = &mut transfers.current else {
            return false;
        };
        let target = leader_transfer.target;
        if now >= leader_transfer.until || !voters.contains(&target) {
            transfers.current = None;
            transfers.next_at = now.after(pause);
            transfers.failed_target = Some(target);
            out.mark("transfer.called_off");
            return false;
        }
        let level = leader
            .followers
            .get(&target)
            .is_some_and(|progress| progress.matched() == last);
        if level && now >= leader_transfer.call_at {
            leader_transfer.call_at = now.after(every);
            out.send(target, Message::TimeoutNow { term });
        }
        true
    }

    /// Returns true if this leader is transferring leadership, and so appends nothing.
    pub(in crate::raft) fn is_transferring(&self) -> bool {
        self.transferee().is_some()
    }

    /// Returns the target of the transfer in progress.
    pub(crate) fn transferee(&self) -> Option<Member> {
        let transfers = &self.role.leader()?.membership.transfers;
        transfers.current.as_ref().map(|transfer| transfer.target)
    }

    /// On a leader that must step down: starts a transfer to any eligible voter.
    pub(in crate::raft) fn transfer_before_leave(&mut self, now: Time, out: &mut Outbox) {
        if let Some(leader) = self.role.leader_mut() {
            let transfers = &mut leader.membership.transfers;
            transfers.stepping_down_since.get_or_insert(now);
        }
        if self.start_transfer(now, None, out).is_err() {
            out.mark("transfer.nobody_else_votes");
        }
    }

    /// Returns true if this leader has tried to transfer leadership for [`TRANSFER_TIMEOUTS`].
    pub(in crate::raft) fn has_transfer_timed_out(&self, now: Time) -> bool {
        let timeout = self.profile.election_max * TRANSFER_TIMEOUTS;
        let leader = self.role.leader();
        let since = leader.and_then(|leader| leader.membership.transfers.stepping_down_since);
        since.is_some_and(|since| now.since(since) >= timeout)
    }

    /// Records that this leader no longer has to step down.
    pub(super) fn cancel_step_down(&mut self) {
        if let Some(leader) = self.role.leader_mut() {
            leader.membership.transfers.stepping_down_since = None;
        }
    }
}

impl Transfers {
    /// Returns when [`Raft::drive_transfer`] must cancel the transfer.
    pub(super) fn deadline(&self) -> Time {
        let current = self.current.as_ref();
        current.map_or(Time::NEVER, |transfer| transfer.until)
    }
}

impl Impossible {
    fn reply(&self) -> Reply {
        match self {
            Self::NotVoter => Reply::NotVoter,
            Self::LastVoter => Reply::LastVoter,
        }
    }
}
