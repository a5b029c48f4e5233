//! Removal of a member at its own request (dissertation, section 4.2.2).
//!
//! Only a committed configuration removes a member. The leaving peer repeats its request until it
//! learns that it is removed or its deadline passes. If it knows no leader, it asks through any
//! peer of the group.
//!
//! | Message | From | Meaning |
//! |---|---|---|
//! | `Leave` | the leaving peer, or a voter that forwards it | remove me, or confirm my removal |
//! | `Left` | the leader, by the same route | you are not in the committed configuration at i |
//!
//! Both messages carry a request number. A peer may time out, rejoin and ask to leave again while
//! the first reply is still in flight. The log index cannot tell the two apart, because a lagging
//! peer may have seen neither configuration.
//!
//! The leader proposes a removal before any other change. One entry removes a learner. A joint
//! change removes a voter, and promotes a ready learner in its place if there is one. The leader
//! sends `Left` once when the configuration commits. If that message is lost or the leader dies,
//! the next `Leave` gets the same answer from the current leader. So no leader replicates to a
//! non-member or remembers who has left. A leader answers only after it has committed an entry of
//! its own term, because until then it may not know the latest committed configuration.
//!
//! **A leaving leader** transfers leadership first, and then asks the new leader like any member.
//! The group then always has a leader that stays, no election timeout passes, and the removal is an
//! ordinary one that survives a leader failure. The transfer can fail, because there may be no
//! eligible target or the target cannot campaign. After a few election timeouts the leader
//! therefore follows the dissertation:
//!
//! | The leader | Counts itself | Continues when |
//! |---|---|---|
//! | proposes the joint configuration that removes it | in the old half | both halves have it |
//! | proposes the configuration without it | no | a quorum of the others has it |
//! | announces the commit, sends `TimeoutNow` to the most advanced voter, steps down | | |
//!
//! Such a leader counts only in the half that contains it, for commits, reads and check-quorum, so
//! it can decide nothing alone. The same applies to a voter of the old half that is elected during
//! a joint change that removes it, and to a sole voter that a learner replaces.
//!
//! **A leader that cannot serve** takes the same path unasked: its state is lost, or it cannot run
//! the active state machine version. If that holds for every voter, no transfer is possible, and a
//! learner that could serve would wait forever. So that learner replaces the leader, which rejoins
//! as a learner and restores a snapshot.
//!
//! **Failure cases.**
//!
//! - The leaving peer dies. Its request expires on the leader, unless the change is already in the
//!   log.
//! - The leader dies. The next leader is asked, and completes a joint change that is in its log. If
//!   only the leaving peer has the final configuration, that peer is elected once more to commit
//!   it.
//! - There is no quorum. The client gets `Unavailable` at its deadline, and the change may still
//!   commit later. The removed peer then notices that it has no leader and asks to join.
//! - A learner dies while it replaces the sole voter. The change waits until the learner is back.
//! - The remaining voters are unfit. The request waits until its change passes [`super::rules`].
//!
//! **Without a history** the peer is no member, and the client is told so at once. A peer that has
//! asked to join, or expects to bootstrap with others, may be a member without knowing it. It waits
//! until it knows, and then leaves.
//!
//! **The last voter** is refused, because the group would end with it. If it is asked to dissolve
//! the group and no learner is ready, it stops at once, since no other voter is left to commit
//! anything.
//!
//! **A peer that stops** may keep its vote instead; see [`super::stop`].
//!
//! A peer that has left neither campaigns nor asks to join in this incarnation. If a delayed join
//! request of its own makes it a member again, it leaves again, and a client that asks it to leave
//! waits for that removal too.

use std::collections::BTreeMap;

use super::{placement::Reason, rules::Refusal, stop::STOP_REQUEST};
use crate::{
    client::{Reply, RequestId},
    configuration::holds::Decoded,
    cursor::{Index, Term},
    event::GroupEvent,
    id::{Member, PeerId},
    limits,
    outbox::Outbox,
    raft::{
        Raft,
        assessment::{Contact, Duty},
        role::Cause,
    },
    time::Time,
    wire::{Capabilities, Message},
};

/// This peer's own removal.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Departure {
    waiting: Vec<LeaveRequest>,
    /// The number of the latest request to leave.
    number: u64,
    status: Status,
}

/// Whether this incarnation has left. The status only ever rises.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
enum Status {
    #[default]
    Member,
    /// The configuration at this index is the latest that is known to exclude this peer.
    Left(Index),
    /// This peer has ended the group as its last voter.
    Dissolved,
}

/// The members that have asked this leader to remove them.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Leavers(BTreeMap<PeerId, Leaver>);

impl Leavers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn contains(&self, member: Member) -> bool {
        let leaver = self.0.get(&member.peer);
        leaver.is_some_and(|leaver| leaver.member == member)
    }
}

/// A client that waits until this peer has left.
#[derive(Clone, Copy, Hash, Debug)]
struct LeaveRequest {
    request: RequestId,
    dissolve: bool,
    deadline: Time,
}

/// The leader's record of a member that asked to leave.
#[derive(Clone, Copy, Hash, Debug)]
struct Leaver {
    member: Member,
    number: u64,
    /// When the member first asked.
    since: Time,
    /// When the member last repeated its request.
    asked: Time,
}

/// A leader's confirmation that a member is removed; the fields are those of [`Message::Left`].
#[derive(Clone, Copy, Debug)]
pub(in crate::raft) struct Removal {
    pub(in crate::raft) member: Member,
    pub(in crate::raft) number: u64,
    pub(in crate::raft) term: Term,
    pub(in crate::raft) index: Index,
}

impl Raft {
    /// Sends a pending leave request to a new leader at once. Two leaving peers would otherwise
    /// pass leadership back and forth before either had the other's request.
    pub(in crate::raft) fn tell_leader_of_leave(&self, leader: Member, out: &mut Outbox) {
        if self.is_leaving() && self.may_ask_to_leave() {
            let member = self.me;
            let number = self.membership.departure.number;
            out.send(
                leader,
                Message::Leave {
                    member,
                    wish: number,
                },
            );
        }
    }

    /// Returns the number of this peer's latest request to leave.
    pub(crate) fn leave_request(&self) -> u64 {
        self.membership.departure.number
    }

    /// Queues a client's request that this peer leave.
    pub(crate) fn leave(
        &mut self,
        request: RequestId,
        dissolve: bool,
        deadline: Time,
        out: &mut Outbox,
    ) {
        if self.local_state.is_poisoned() {
            out.reply(request, Reply::Closed);
        } else if self.has_left() && !self.is_member_again() {
            out.reply(request, Reply::Done);
        } else if self.membership.departure.waiting.len() >= limits::ADMIN_REQUESTS {
            out.reply(request, Reply::Busy);
        } else {
            if self.membership.departure.waiting.is_empty() {
                self.membership.departure.number = request.0;
            }
            self.membership.departure.waiting.push(LeaveRequest {
                request,
                dissolve,
                deadline,
            });
        }
    }

    /// Returns true if a request to leave is pending.
    pub(crate) fn is_leaving(&self) -> bool {
        !self.membership.departure.waiting.is_empty()
    }

    /// On the leader: returns true if any incarnation of `peer` waits for its removal.
    pub(in crate::raft) fn has_asked_to_leave(&self, peer: PeerId) -> bool {
        let leader = self.role.leader();
        leader.is_some_and(|leader| leader.membership.leavers.0.contains_key(&peer))
    }

    /// Returns true if this incarnation has left.
    pub(crate) fn has_left(&self) -> bool {
        self.membership.departure.status != Status::Member
    }

    /// Returns true if this peer dissolved the group as its last voter.
    pub(crate) fn has_ended(&self) -> bool {
        self.membership.departure.status == Status::Dissolved
    }

    /// Returns true if this peer has left, and a later configuration contains it again.
    fn is_member_again(&self) -> bool {
        let (index, configuration) = self.configurations.latest();
        let status = self.membership.departure.status;
        matches!(status, Status::Left(excluded_at) if index > excluded_at)
            && configuration.contains(self.me)
    }

    /// Returns true if this peer must ask the leader to remove it.
    pub(crate) fn wants_out(&self) -> bool {
        let led = self.has_left() && self.leader().is_some();
        (self.is_leaving() || led) && !self.is_leader() && self.may_ask_to_leave()
    }

    /// On a leaving leader: transfers leadership, or dissolves the group as its last voter.
    pub(in crate::raft) fn pursue_leave(&mut self, now: Time, out: &mut Outbox) {
        if !self.is_leaving() || !self.is_established_leader() {
            return;
        }
        let (index, configuration) = self.configurations.latest();
        if configuration.is_joint() || index > self.commit.index() {
            return;
        }
        if configuration.voters != [self.me] {
            let by_itself =
                self.cannot_leave_by_transfer(now) && self.own_removal(now, out).is_some();
            if !by_itself {
                self.transfer_before_leave(now, out);
            }
            return;
        }
        if (self.placement(now).replace(self.me, self.own_reason())).is_some() {
            // That learner replaces this leader once its links and its log are checked.
            return;
        }
        let may_be_replaced = self.someone_may_take_over(now);
        let mut dissolved = false;
        self.membership.departure.waiting.retain(|leaver| {
            dissolved |= leaver.dissolve;
            if !leaver.dissolve && !may_be_replaced {
                out.reply(leaver.request, Reply::LastVoter);
            }
            leaver.dissolve || may_be_replaced
        });
        if dissolved {
            out.mark("leave.dissolved");
            self.finish_leave(now, Status::Dissolved, out);
        }
    }

    /// Returns true if a responsive learner is eligible to vote, and so may yet become ready.
    fn someone_may_take_over(&self, now: Time) -> bool {
        let Some(leader) = self.role.leader() else {
            return false;
        };
        let placement = self.placement(now);
        leader.followers.iter().any(|(member, progress)| {
            let learner = self.candidate(now, *member);
            // A learner that was just admitted has not answered yet.
            now.since(progress.last_contact()) < self.profile.election_min
                && !self.has_asked_to_leave(member.peer)
                && !learner.assessment.is_stopping
                && self.peers.is_trusted(member.peer)
                && !progress.reader()
                && !self.is_held(member.peer)
                && placement.holds_state(&learner)
                && placement.may_vote(&learner, 1, self.own_reason())
        })
    }

    /// Returns the reason for which this leader gives up its vote.
    fn own_reason(&self) -> Reason {
        if self.is_stopping() {
            Reason::Stop
        } else if self.is_leaving() {
            Reason::Order
        } else {
            Reason::Replace
        }
    }

    /// Completes the leave and answers its clients.
    fn finish_leave(&mut self, now: Time, status: Status, out: &mut Outbox) {
        let first = !self.has_left();
        let departure = &mut self.membership.departure;
        departure.status = departure.status.max(status);
        if self.role() != crate::event::Role::Follower {
            self.become_follower(now, Cause::Left, self.hard_state.term(), None, out);
        }
        self.set_leader(None, out);
        self.close_leaving(&Reply::Done, out);
        if first {
            out.event(GroupEvent::Left);
        }
    }

    /// Fails the leave requests whose deadline has passed.
    pub(in crate::raft) fn expire_leaving(&mut self, now: Time, out: &mut Outbox) {
        self.membership.departure.waiting.retain(|leaver| {
            if leaver.deadline <= now {
                out.reply(leaver.request, Reply::Unavailable);
            }
            leaver.deadline > now
        });
    }

    /// Answers every pending leave request with `reply`.
    pub(in crate::raft) fn close_leaving(&mut self, reply: &Reply, out: &mut Outbox) {
        for leaver in std::mem::take(&mut self.membership.departure.waiting) {
            out.reply(leaver.request, reply.clone());
        }
    }

    /// Handles a request to remove `member`, from the member itself or forwarded by a voter.
    ///
    /// A follower forwards only a direct request.
    pub(in crate::raft) fn on_leave(
        &mut self,
        now: Time,
        from: Member,
        member: Member,
        number: u64,
        out: &mut Outbox,
    ) {
        let first_hand = from == member;
        let is_established = self.is_established_leader();
        let Some(leader) = self.role.leader_mut() else {
            if let Some(leader) = self.leader().filter(|leader| first_hand && *leader != from) {
                out.send(
                    leader,
                    Message::Leave {
                        member,
                        wish: number,
                    },
                );
            }
            return;
        };
        let (index, configuration) = self.configurations.latest();
        if member == self.me || !(first_hand || configuration.is_voter(from)) {
            return;
        }
        leader.membership.joiners.retain(|joiner| joiner != member);
        let leavers = &mut leader.membership.leavers.0;
        if configuration.contains(member) {
            if leavers.len() < limits::LEARNERS {
                let asked = now;
                let earlier = leavers.get(&member.peer);
                let leaver = Leaver {
                    member,
                    number,
                    since: earlier.map_or(now, |request| request.since),
                    asked,
                };
                leavers.insert(member.peer, leaver);
            }
        } else if index <= self.commit.index() && is_established {
            leavers.remove(&member.peer);
            let term = self.hard_state.term();
            say_left(
                from,
                Removal {
                    member,
                    number,
                    term,
                    index,
                },
                out,
            );
        }
    }

    /// On the leader: sends `Left` to the members whose removal is committed.
    pub(in crate::raft) fn release(&mut self, out: &mut Outbox) {
        let (index, configuration) = self.configurations.latest();
        if index > self.commit.index() {
            return;
        }
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let term = self.hard_state.term();
        leader.membership.leavers.0.retain(|_, leaver| {
            let stays = configuration.contains(leaver.member);
            if !stays {
                let Leaver { member, number, .. } = *leaver;
                say_left(
                    member,
                    Removal {
                        member,
                        number,
                        term,
                        index,
                    },
                    out,
                );
            }
            stays
        });
    }

    /// Handles a leader's confirmation that a member is removed.
    ///
    /// A confirmation from an older term, or for an earlier request, may predate this peer's
    /// admission. It therefore counts only if all of these hold:
    ///
    /// - It answers this peer's current request, or the stop of a voter that may send none.
    /// - It comes from the leader or a voter, as far as this peer knows any.
    /// - Its configuration is later than any that contains this peer. The index of a local
    ///   configuration without this peer does not matter if its term is older, because that entry
    ///   may exist only here.
    pub(in crate::raft) fn on_left(
        &mut self,
        now: Time,
        from: Member,
        removal: Removal,
        out: &mut Outbox,
    ) {
        let Removal {
            member,
            number,
            term,
            index,
        } = removal;
        if member != self.me {
            if self.leader() == Some(from) {
                say_left(member, removal, out);
            }
            return;
        }
        let (own, configuration) = self.configurations.latest();
        let believed =
            self.leader() == Some(from) || configuration.is_voter(from) || self.log.is_empty();
        let alone = self.log.term_at(own).is_some_and(|own| own < term);
        let newer = index > own || (!configuration.contains(self.me) && (index == own || alone));
        let asked = number == self.membership.departure.number
            || (number == STOP_REQUEST && !self.may_ask_to_leave());
        if !asked || !believed || !newer || term < self.hard_state.term() {
            out.mark("leave.late_word");
            return;
        }
        if self.has_left() || self.is_leaving() {
            out.mark(if self.has_left() {
                "leave.left_again"
            } else {
                "leave.left"
            });
            self.finish_leave(now, Status::Left(index), out);
        }
    }

    /// On the leader: drops the requests that are no longer repeated, and returns the configuration
    /// for the next removal.
    pub(super) fn next_removal(&mut self, now: Time, out: &mut Outbox) -> Option<Decoded> {
        let lapse = self.profile.election_max * 4;
        let requests = &mut self.role.leader_mut()?.membership.leavers.0;
        requests.retain(|_, leaver| now.since(leaver.asked) < lapse);
        let leavers = &self.role.leader()?.membership.leavers;
        let (_, configuration) = self.configurations.latest();
        if (configuration.learners.iter()).any(|learner| leavers.contains(*learner)) {
            let mut next = configuration.clone();
            next.learners.retain(|learner| !leavers.contains(*learner));
            return Some(self.with_members(next));
        }
        let is_ordered = |leaver: &&Leaver| {
            configuration.voters.contains(&leaver.member)
                && (!self.assess(now, leaver.member).is_stopping || self.is_stop_an_order())
        };
        let mut ordered = leavers.0.values().filter(is_ordered).peekable();
        if ordered.peek().is_some() {
            // A voter that cannot be removed yet does not block the others.
            return ordered.find_map(|leaver| {
                let may_wait = self.may_await_replacement(now, leaver.since);
                self.without(now, (leaver.member, Reason::Order), may_wait, out)
            });
        }
        self.next_stop(now, out)
            .or_else(|| self.next_own_removal(now, out))
    }

    /// Returns the removal of this leader, if it must go and no transfer can do that.
    fn next_own_removal(&self, now: Time, out: &mut Outbox) -> Option<Decoded> {
        if !self.is_leaving() && !self.cannot_serve() {
            return None;
        }
        let replacement = self.placement(now).replace(self.me, self.own_reason());
        let has_replacement = replacement.is_some_and(|change| self.has_links(&change));
        let alone = self.configurations.latest().1.voters == [self.me] && has_replacement;
        let tried = self.cannot_leave_by_transfer(now);
        let useless = has_replacement && tried && self.cannot_serve() && !self.another_serves(now);
        let own = useless || (self.is_leaving() && (alone || tried));
        let next = own.then(|| self.own_removal(now, out)).flatten();
        if next.is_some() && useless {
            out.mark("leave.seat_for_who_can_answer");
        } else if next.is_some() && !alone {
            out.mark("leave.leader_lets_itself_go");
        }
        next
    }

    /// Returns true if a successor would not remove this leader. A leader of an earlier release
    /// does not know the voters that have kept their votes at a stop, and would wait for them.
    fn cannot_leave_by_transfer(&self, now: Time) -> bool {
        let voters = &self.configurations.latest().1.voters;
        let is_earlier = |voter: &Member| self.peers.lacks(voter.peer, Capabilities::STOPS);
        let has_stopped = |voter: &Member| self.configurations.holds().has_stopped(voter.peer);
        self.has_transfer_timed_out(now)
            || (voters.iter().any(is_earlier) && voters.iter().any(has_stopped))
    }

    fn own_removal(&self, now: Time, out: &mut Outbox) -> Option<Decoded> {
        self.without(now, (self.me, self.own_reason()), false, out)
    }

    /// Returns the joint configuration without `leaver`, if the rules allow it. A ready learner
    /// replaces `leaver`. With `may_wait`, the removal waits for that learner's links.
    fn without(
        &self,
        now: Time,
        (leaver, reason): (Member, Reason),
        may_wait: bool,
        out: &mut Outbox,
    ) -> Option<Decoded> {
        let placement = self.placement(now);
        let verdict = match placement.replace(leaver, reason) {
            Some(change) if self.has_links(&change) => placement.approve(change),
            Some(_) if may_wait => return None,
            _ => placement.remove(&[leaver], reason),
        };
        let ordered = (reason == Reason::Order).then_some(leaver.peer);
        match verdict {
            Ok(approved) => return Some(self.joint_of(&approved, ordered)),
            Err(Refusal::State) => out.mark("leave.waits_for_a_state"),
            Err(Refusal::Version) => out.mark("leave.waits_for_who_runs_the_version"),
            Err(_) => out.mark("leave.waits_for_a_quorum"),
        }
        None
    }

    /// Returns the voters whose removal has been asked for.
    pub(super) fn leaving_voters(&self) -> Vec<Member> {
        let mut voters = self.configurations.latest().1.voters.clone();
        voters.retain(|voter| {
            let is_own = *voter == self.me && (self.is_leaving() || self.cannot_serve());
            is_own || self.has_asked_to_leave(voter.peer) || self.is_removal_requested(voter.peer)
        });
        voters
    }

    /// On the leader: steps down once a configuration is committed in which it does not vote.
    ///
    /// The leader first commits an entry of its own term, because it may have been elected only to
    /// replicate the end of its log. It then announces the commit and sends `TimeoutNow` to the
    /// most advanced voter that can lead. Both messages only save an election timeout.
    pub(in crate::raft) fn retire(&mut self, now: Time, out: &mut Outbox) {
        let (index, configuration) = self.configurations.latest();
        if index > self.commit.index()
            || self.configurations.votes()
            || !self.is_established_leader()
        {
            return;
        }
        let Some(leader) = self.role.leader() else {
            return;
        };
        let rank = |voter: &Member| {
            let matched = leader.followers.get(voter)?.matched();
            let may_lead = self.assess(now, *voter).can(Duty::Lead);
            may_lead.then_some((matched, *voter))
        };
        let next = configuration.voters.iter().filter_map(rank).max();
        let learns = configuration.contains(self.me);
        self.tell_commit(out);
        let term = self.hard_state.term();
        if let Some((_, next)) = next {
            out.send(next, Message::TimeoutNow { term });
        }
        out.mark("raft.removed_leader_steps_down");
        self.become_follower(now, Cause::Removed, term, None, out);
        // A learner that had to be elected is still a member, and keeps asking to be removed.
        if self.is_leaving() && !learns {
            self.finish_leave(now, Status::Left(index), out);
        }
    }

    /// Returns true if this leader cannot serve clients, and will not recover by itself.
    pub(in crate::raft) fn cannot_serve(&self) -> bool {
        self.local_state.is_state_lost() || self.stays_version_unsupported()
    }

    /// Returns true if another responsive voter could serve clients.
    pub(in crate::raft) fn another_serves(&self, now: Time) -> bool {
        let voters = self.configurations.latest().1.all_voters();
        let mut others = voters.into_iter().filter(|voter| *voter != self.me);
        others.any(|voter| {
            let assessment = self.assess(now, voter);
            assessment.contact >= Contact::Recent && assessment.serves()
        })
    }
}

pub(super) fn say_left(to: Member, removal: Removal, out: &mut Outbox) {
    let message = Message::Left {
        member: removal.member,
        wish: removal.number,
        term: removal.term,
        index: removal.index,
    };
    out.send(to, message);
}
