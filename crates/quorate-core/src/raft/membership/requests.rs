//! Operator membership requests on the peer that received them.
//!
//! The peer repeats a request to the current leader until that leader answers or the deadline
//! passes. [`super::operator`] is the leader's side. A request names the leader's term, and only an
//! answer for the term of the latest attempt counts. A delayed copy can therefore not take effect
//! after the operator has seen the answer and has asked for the opposite change.

use crate::{
    client::RequestId,
    cursor::{Index, Term},
    id::{Member, PeerId},
    limits,
    membership::{MemberChange, MemberError},
    outbox::Outbox,
    raft::Raft,
    time::Time,
    wire::{MemberMessage, PlacementMessage, Report, TreeMessage},
};

/// The pending requests of this peer.
#[derive(Clone, Hash, Debug)]
pub(in crate::raft) struct MemberRequests {
    pending: Vec<Pending>,
    /// Starts at random, so that the leader cannot confuse the requests of two boots.
    next_number: u64,
    /// The leader's answer to the latest query, and the leader's term.
    pub(super) report: Option<(Term, Report)>,
    /// The parents that the leader has sent ahead of its report.
    pub(super) parents: Vec<Option<u16>>,
    /// The number of the query that `parents` answers.
    parents_query: u64,
}

#[derive(Clone, Hash, Debug)]
struct Pending {
    request: RequestId,
    number: u64,
    /// `None` for a query.
    change: Option<(MemberChange, PeerId)>,
    deadline: Time,
    /// The term and the time of the latest attempt.
    sent: Option<(Term, Time)>,
    /// The committed configuration, which this peer waits for so that its status shows the change.
    committed: Option<Index>,
}

impl MemberRequests {
    pub(in crate::raft) fn starting_at(next_number: u64) -> Self {
        Self {
            pending: Vec::new(),
            next_number,
            report: None,
            parents: Vec::new(),
            parents_query: 0,
        }
    }

    pub(in crate::raft) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Fails the requests whose deadline has passed.
    pub(in crate::raft) fn expire(&mut self, now: Time, out: &mut Outbox) {
        for pending in self
            .pending
            .extract_if(.., |pending| pending.deadline <= now)
        {
            if pending.change.is_none() {
                self.report = None;
            }
            pending.fail(MemberError::Unavailable, out);
        }
    }
}

impl Pending {
    /// Answers with `error`, unless the change is known to be committed.
    fn fail(&self, error: MemberError, out: &mut Outbox) {
        let outcome = self.committed.map(|_| ()).ok_or(error);
        out.member_replies.push((self.request, outcome));
    }
}

impl Raft {
    /// Queues a membership change, or a query if `change` is `None`.
    pub(crate) fn request_member(
        &mut self,
        now: Time,
        request: RequestId,
        change: Option<(MemberChange, PeerId)>,
        deadline: Time,
        out: &mut Outbox,
    ) {
        let is_closed = self.local_state.is_poisoned() || self.has_left();
        let requests = &mut self.membership.requests;
        // Queries have their own limit, so that readiness probes cannot block an operator.
        let alike = |pending: &&Pending| pending.change.is_some() == change.is_some();
        if is_closed {
            out.member_replies.push((request, Err(MemberError::Closed)));
        } else if requests.pending.iter().filter(alike).count() >= limits::ADMIN_REQUESTS {
            out.member_replies.push((request, Err(MemberError::Busy)));
        } else {
            requests.next_number += 1;
            let soon = now.after(self.profile.election_max);
            requests.pending.push(Pending {
                request,
                number: requests.next_number,
                change,
                deadline: change.map_or(deadline.min(soon), |_| deadline),
                sent: None,
                committed: None,
            });
        }
    }

    /// Sends the requests that are due, and answers those that need no more messages.
    pub(in crate::raft) fn drive_member_requests(&mut self, now: Time, out: &mut Outbox) {
        if self.membership.requests.is_empty() {
            return;
        }
        let term = self.hard_state.term();
        let every = self.append_timeout();
        let latest = self.configurations.latest().0;
        let leader = self.leader();
        let too_old = leader.filter(|leader| self.peers.directory().is_too_old(leader.peer));
        let mut messages = Vec::new();
        self.membership.requests.pending.retain_mut(|pending| {
            let number = pending.number;
            let outcome = match (pending.committed, pending.change, too_old) {
                (Some(index), ..) if index > latest => return true,
                (Some(_), ..) => Ok(()),
                (None, None, _) if leader.is_none() => Err(MemberError::Unavailable),
                // An earlier leader may have made the change.
                (None, Some(_), Some(_)) if pending.sent.is_some() => Err(MemberError::Unavailable),
                (None, _, Some(Member { peer, .. })) => Err(MemberError::TooOld { peer }),
                (None, change, None) => {
                    let due = |(sent_in, at)| sent_in != term || now.since(at) >= every;
                    if leader.is_some() && pending.sent.is_none_or(due) {
                        pending.sent = Some((term, now));
                        messages.push(match change {
                            Some((change, peer)) => MemberMessage::Change {
                                term,
                                number,
                                change,
                                peer,
                            },
                            None => MemberMessage::Query { number },
                        });
                    }
                    return true;
                }
            };
            out.member_replies.push((pending.request, outcome));
            false
        });
        if let Some(leader) = leader {
            for message in messages {
                self.send_member(now, leader, message, out);
            }
        }
    }

    /// Sends a membership message, or handles it at once if it is for this peer.
    pub(super) fn send_member(
        &mut self,
        now: Time,
        to: Member,
        message: MemberMessage,
        out: &mut Outbox,
    ) {
        if to == self.me {
            self.on_member_message(now, to, message, out);
        } else {
            out.member_messages.push((to, message));
        }
    }

    /// Handles a membership message of this history.
    pub(crate) fn on_member_message(
        &mut self,
        now: Time,
        from: Member,
        message: MemberMessage,
        out: &mut Outbox,
    ) {
        match message {
            MemberMessage::Change {
                term,
                number,
                change,
                peer,
            } if term == self.hard_state.term() => {
                self.on_change(now, (from, number), change, peer, out);
            }
            MemberMessage::Changed {
                term,
                number,
                outcome,
            } => self.on_changed(from, term, number, outcome, out),
            MemberMessage::Query { number } => {
                if let Some(report) = self.member_report(now) {
                    // The requester reads these together with the report.
                    self.announce_tolerance(now, out);
                    self.share_directory(out);
                    let rows = self.parent_rows();
                    if rows.iter().any(Option::is_some) {
                        let parents = MemberMessage::Tree(TreeMessage::Parents { number, rows });
                        self.send_member(now, from, parents, out);
                    }
                    self.send_member(now, from, MemberMessage::Report { number, report }, out);
                }
            }
            MemberMessage::Report { number, report } if self.leader() == Some(from) => {
                let requests = &mut self.membership.requests;
                if requests.parents_query != number {
                    requests.parents.clear();
                }
                requests.report = Some((self.hard_state.term(), report));
                let answered =
                    |pending: &mut Pending| pending.change.is_none() && pending.number <= number;
                let answered = requests.pending.extract_if(.., answered);
                out.member_replies
                    .extend(answered.map(|pending| (pending.request, Ok(()))));
            }
            MemberMessage::Tree(message) => self.on_tree_message(now, from, message, out),
            MemberMessage::Placement(message) => match message {
                PlacementMessage::Links(peers) => self.on_links(from, peers),
                PlacementMessage::FullDisk => self.on_full_disk(now, from),
                PlacementMessage::SlowCommits { waited, bytes }
                    if self.peers.is_trusted(from.peer) || self.leader() == Some(from) =>
                {
                    self.on_slow_write(now, waited, bytes, out);
                }
                PlacementMessage::Deposed(term, leader) => self.on_deposed(now, from, term, leader),
                PlacementMessage::Connect(requested) if self.leader() == Some(from) => {
                    self.on_connect(requested)
                }
                PlacementMessage::Tolerance(term, tolerance) if self.is_stream_leader(from) => {
                    self.membership.tolerance = Some((term, tolerance));
                }
                _ => {}
            },
            _ => {}
        }
    }

    pub(in crate::raft) fn on_parent_rows(&mut self, query: u64, rows: Vec<Option<u16>>) {
        self.membership.requests.parents = rows;
        self.membership.requests.parents_query = query;
    }

    fn on_changed(
        &mut self,
        from: Member,
        term: Term,
        number: u64,
        outcome: Result<Index, MemberError>,
        out: &mut Outbox,
    ) {
        // A removed peer may have lost its leader already, but its log still names the voters.
        if self.leader() != Some(from) && !self.configurations.latest().1.is_voter(from) {
            return;
        }
        let me = self.me.peer;
        let latest = self.configurations.latest().0;
        self.membership.requests.pending.retain_mut(|pending| {
            let attempt = pending.sent.is_some_and(|(sent_in, _)| sent_in == term);
            let Some((_, peer)) = pending
                .change
                .filter(|_| pending.number == number && attempt)
            else {
                return true;
            };
            pending.committed = outcome.ok();
            // The leader does not send a peer the configuration that removes it.
            let waits = outcome.is_ok_and(|index| index > latest) && peer != me;
            if !waits {
                let outcome = outcome.map(|_| ());
                out.member_replies.push((pending.request, outcome));
            }
            waits
        });
    }

    /// Fails every request.
    pub(in crate::raft) fn close_member_requests(&mut self, error: MemberError, out: &mut Outbox) {
        for pending in self.membership.requests.pending.drain(..) {
            pending.fail(error, out);
        }
    }
}
