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
//! of the new configuration that is replicating, was heard recently and has a state. Without such a
//! voter the leader continues to lead.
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
    raft::{Raft, replication::progress::Mode, role::RoleState},
    time::Time,
    wire::Message,
};

/// A transfer in progress, on the leader.
#[derive(Clone, Hash, Debug)]
pub(crate) struct LeaderTransfer {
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
        if self.poisoned.is_some() {
            out.reply(request, Reply::Closed);
        } else if self.transfer_requests.len() >= limits::ADMIN_REQUESTS {
            out.reply(request, Reply::Busy);
        } else {
            self.transfer_requests.push(TransferRequest {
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
        let Some(leader) = self.leader.filter(|_| !self.transfer_requests.is_empty()) else {
            return;
        };
        let every = self.append_timeout();
        let mut transfer_requests = std::mem::take(&mut self.transfer_requests);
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
                let (term, to) = (self.hard_state.term, pending.to);
                out.send(leader, Message::Transfer { term, to });
            }
            true
        });
        self.transfer_requests = transfer_requests;
    }

    /// Fails the transfer requests whose deadline has passed.
    pub(in crate::raft) fn expire_transfer_requests(&mut self, now: Time, out: &mut Outbox) {
        self.transfer_requests.retain(|pending| {
            if pending.deadline <= now {
                out.reply(pending.request, Reply::Unavailable);
            }
            pending.deadline > now
        });
    }

    /// Answers every pending transfer request with `reply`.
    pub(in crate::raft) fn close_transfer_requests(&mut self, reply: &Reply, out: &mut Outbox) {
        for pending in std::mem::take(&mut self.transfer_requests) {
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
        let current = self.is_leader() && term == self.hard_state.term && to != Some(self.me.peer);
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
        if self.leader != Some(from) {
            return;
        }
        let why = if last_voter {
            Impossible::LastVoter
        } else {
            Impossible::NotVoter
        };
        self.transfer_requests.retain(|pending| {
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
        let RoleState::Leader(leader) = &self.role else {
            return Ok(());
        };
        if !established || leader.leader_transfer.is_some() || now < leader.transfer_after {
            return Ok(());
        }
        let fit = |voter: &Member| {
            let progress = leader.followers.get(voter)?;
            // A leaving voter is a target only if it was named, or if this leader cannot serve.
            let needed = to.is_some() || self.lacks_state || self.cannot_serve();
            let stays = needed || !self.leaves.contains_key(&voter.peer);
            let is_recent = now.since(progress.last_contact) < self.profile.election_min;
            let runs = to.is_some() || self.runs_what_is_in_effect(progress);
            let able = runs && !progress.stateless;
            let fit = stays && is_recent && able && progress.mode == Mode::Replicate;
            // Another voter is preferred to the last target that failed.
            let fresh = leader.failed_transferee != Some(*voter);
            fit.then_some((fresh, progress.matched, std::cmp::Reverse(*voter)))
        };
        let best = voters.iter().filter(|voter| wanted(voter)).filter_map(fit);
        let Some((_, _, std::cmp::Reverse(target))) = best.max() else {
            return Ok(());
        };
        if leader.followers.get(&target).map(|one| one.matched) != Some(self.log.last().index) {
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
        if let RoleState::Leader(leader) = &mut self.role {
            leader.leader_transfer = Some(leader_transfer);
        }
        if self.reads.put_back() {
            out.mark("read.round_put_back");
        }
        out.mark("transfer.begun");
        Ok(())
    }

    /// On the leader: advances the transfer. Returns true while one is in progress.
    pub(in crate::raft) fn drive_transfer(&mut self, now: Time, out: &mut Outbox) -> bool {
        let term = self.hard_state.term;
        let last = self.log.last().index;
        let pause = self.profile.election_max;
        let every = self.profile.heartbeat;
        let voters = &self.configurations.latest().1.voters;
        let RoleState::Leader(leader) = &mut self.role else {
            return false;
        };
        let Some(leader_transfer) = &mut leader.leader_transfer else {
            return false;
        };
        let target = leader_transfer.target;
        if now >= leader_transfer.until || !voters.contains(&target) {
            leader.leader_transfer = None;
            leader.transfer_after = now.after(pause);
            leader.failed_transferee = Some(target);
            out.mark("transfer.called_off");
            return false;
        }
        let level = leader
            .followers
            .get(&target)
            .is_some_and(|progress| progress.matched == last);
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
        match &self.role {
            RoleState::Leader(leader) => leader.leader_transfer.as_ref().map(|one| one.target),
            _ => None,
        }
    }
}

impl LeaderTransfer {
    /// Returns when [`Raft::drive_transfer`] must cancel the transfer.
    pub(in crate::raft) fn deadline(&self) -> Time {
        self.until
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
