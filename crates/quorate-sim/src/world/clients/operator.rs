//! Simulated operators, who request leadership transfers, leaves and graceful shutdowns.
//!
//! Their requests use the clients' queue, with their own range of numbers. Each gets one reply,
//! unless its peer dies first. A peer that was told that it has left may be switched off for good,
//! so the simulator does that without checking survivability.

use std::time::Duration;

use quorate_core::{ClientOp, CloseCode, Input, Member, Reply, RequestId};

use crate::{
    scenario::Storage,
    util::{clock::nanos, text::text},
    world::{World, faults::inject::FaultEnd},
};

/// The first request number of operators, far above those of clients.
pub(crate) const ADMIN_OPS: u64 = 1 << 62;

/// How long a peer that stops gracefully waits for the group.
const STOP_PATIENCE: Duration = Duration::from_millis(1_800);

/// How long a leader may still act on a request that is no longer repeated.
pub(super) const LAPSE: Duration = Duration::from_millis(2_500);

/// An operator's unanswered request.
#[derive(Clone, Debug)]
pub(crate) struct AdminOp {
    peer: usize,
    member: Member,
    what: What,
    /// The number of committed configurations in the peer's history at the time of the request.
    since: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum What {
    /// A leadership transfer, to this peer or to any.
    Transfer(Option<usize>),
    /// A leave.
    Leave { dissolve: bool },
    /// A leave, after which the peer is down for this long.
    LeaveFor(Duration),
    /// A graceful stop with this downtime, once the request is answered or has timed out.
    Stop(Duration),
}

impl AdminOp {
    /// Returns true if the request was made at `peer`.
    pub(crate) fn is_at(&self, peer: usize) -> bool {
        self.peer == peer
    }
}

impl World {
    /// Requests a leadership transfer at `peer`. Returns the request's number, or `None` if the
    /// peer is down.
    pub fn transfer(&mut self, peer: usize, to: Option<usize>, patience: Duration) -> Option<u64> {
        self.send_admin_op(peer, What::Transfer(to), patience)
    }

    /// Requests that `peer` leave the group. Returns the request's number, or `None` if the peer is
    /// down.
    pub fn leave(&mut self, peer: usize, dissolve: bool, patience: Duration) -> Option<u64> {
        self.send_admin_op(peer, What::Leave { dissolve }, patience)
    }

    /// Returns the reply to a transfer or leave request, once there is one.
    pub fn granted(&self, number: u64) -> Option<&Reply> {
        self.granted.get(&number)
    }

    /// Makes a peer leave and restart after `away`, if the cluster survives that.
    pub(crate) fn leave_for(&mut self, peer: usize, away: Duration, patience: Duration) {
        if self.may_leave(peer) {
            self.send_admin_op(peer, What::LeaveFor(away), patience);
        }
    }

    /// Stops a peer gracefully, as the driver does, and restarts it after `away`.
    ///
    /// A peer with a disk stays a member, and only transfers leadership.
    pub(crate) fn stop_for(&mut self, peer: usize, away: Duration) {
        if self.scenario.storage == Storage::Disk || self.may_leave(peer) {
            self.send_admin_op(peer, What::Stop(away), STOP_PATIENCE);
        }
    }

    fn send_admin_op(&mut self, peer: usize, what: What, patience: Duration) -> Option<u64> {
        let to = match what {
            What::Transfer(to) => to.map(|to| self.nodes[to].peer),
            _ => None,
        };
        let process = self.nodes.get(peer)?.process.as_ref()?;
        let deadline = process.clock.now(self.at).time.after(patience);
        let (member, process) = (process.member, process.number);
        let op = match what {
            What::Transfer(_) => ClientOp::Transfer { to, deadline },
            What::Stop(_) if self.scenario.storage == Storage::Disk => {
                ClientOp::Transfer { to, deadline }
            }
            What::Leave { dissolve } => ClientOp::Leave { dissolve, deadline },
            What::LeaveFor(_) | What::Stop(_) => ClientOp::Leave {
                dissolve: false,
                deadline,
            },
        };
        if matches!(op, ClientOp::Leave { .. }) {
            let lapsed = self.at + nanos(patience + LAPSE);
            let node = &mut self.nodes[peer];
            node.leaving_until = node.leaving_until.max(lapsed);
        }
        let number = ADMIN_OPS + self.next_admin_op;
        self.next_admin_op += 1;
        let genesis = self.view(peer).and_then(|view| view.genesis);
        let since = genesis.map_or(0, |one| self.checkers.configurations_in(one).len());
        let admin_op = AdminOp {
            peer,
            member,
            what,
            since,
        };
        self.admin_ops.insert(number, admin_op);
        let input = Input::Client {
            group: self.group,
            request: RequestId(number),
            op,
        };
        self.give(peer, process, input);
        Some(number)
    }

    /// Returns true if the group survives this peer leaving now. Without disks, no other voter may
    /// have just lost its data or be about to.
    fn may_leave(&mut self, peer: usize) -> bool {
        let survives = match self.scenario.storage {
            Storage::Disk => self.spares_member(peer),
            Storage::Memory => {
                let grace = nanos(self.scenario.election_timeout() * 2);
                let calm = self.at >= self.killed_at.saturating_add(grace)
                    && self.nodes.iter().all(|node| node.doomed.is_none());
                calm && self.survives_without(peer)
            }
        };
        if !survives {
            self.leave_out("fault left out: not survivable");
        }
        survives
    }

    /// Returns true if a peer may still be removed. Without disks, no other peer may die then.
    pub(crate) fn is_shrinking(&self) -> bool {
        self.scenario.storage == Storage::Memory && self.is_anyone_leaving()
    }

    /// Returns true if a leave request may still take effect.
    pub(crate) fn is_anyone_leaving(&self) -> bool {
        let mut healed = self.healed.iter();
        healed.any(|peer| self.at < self.nodes[*peer].leaving_until)
    }

    /// Returns the number of unanswered requests at healed peers.
    pub(crate) fn admin_ops(&self) -> usize {
        let peers = self.admin_ops.values().map(|admin_op| admin_op.peer);
        let peers = peers.chain(self.member_ops.waiting());
        peers.filter(|peer| self.healed.contains(peer)).count()
    }

    /// Handles the reply to an operator's request.
    pub(crate) fn admin_op_done(&mut self, number: usize, request: u64, reply: Reply) {
        let Some(admin_op) = self.admin_ops.remove(&request) else {
            let detail = text!("request {request} gets a second reply: {}", reply);
            return self.found_at(number, "answered-once", detail);
        };
        let AdminOp {
            peer,
            member,
            what,
            since,
        } = admin_op;
        self.mark(match (&what, &reply) {
            (What::Transfer(_), Reply::Done) => "operator: lead handed over",
            (What::Transfer(_), _) => "operator: lead not handed over",
            (_, Reply::Done) => "operator: left",
            (_, Reply::LastVoter) => "operator: last voter",
            _ => "operator: not left",
        });
        let done = reply == Reply::Done;
        self.granted.insert(request, reply);
        let leaves = match what {
            What::Transfer(_) => false,
            What::Stop(_) => self.scenario.storage == Storage::Memory,
            What::Leave { .. } | What::LeaveFor(_) => true,
        };
        if done && leaves && what != (What::Leave { dissolve: true }) {
            self.check_left(peer, member, since);
        }
        match what {
            What::LeaveFor(away) if done => {
                // The peer keeps running for a moment, and must stay out of the group.
                let rest = self.nodes[peer].rng.operator.below(400);
                self.end_fault_after(
                    Duration::from_millis(rest),
                    FaultEnd::Stop(peer, member, away),
                );
            }
            What::Stop(away) => {
                // Without a disk, stopping without having left is a crash, and the leader may be
                // removing another peer.
                let free = match self.scenario.storage {
                    Storage::Memory => done && leaves && self.cannot_bootstrap_again(peer),
                    Storage::Disk => self.outlives(peer),
                };
                if free {
                    self.say_goodbye(peer, away);
                } else {
                    self.leave_out("fault left out: not survivable");
                }
            }
            _ => {}
        }
    }

    /// Checks that a peer that was told that it has left is not in its history's committed
    /// configuration.
    ///
    /// A peer may still be listed as a learner. Without a history, it may have asked to join before
    /// its restart, or have asked another history. After its removal, a delayed join request may
    /// have added it again. Such a learner never votes, and leaves again.
    fn check_left(&mut self, peer: usize, member: Member, since: usize) {
        let again = self.nodes[peer].left.replace(member) == Some(member);
        let here = self.view(peer).and_then(|view| view.genesis);
        let committed = match here {
            Some(genesis) => self.checkers.configurations_in(genesis),
            None => self.checkers.configuration().into_iter().collect(),
        };
        let let_go = || {
            committed
                .iter()
                .skip(since)
                .any(|one| !one.contains(member))
        };
        let is_member = committed.last().is_some_and(|last| {
            let matters = here.is_some() && !again && !let_go();
            last.is_voter(member) || (matters && last.contains(member))
        });
        if is_member {
            let detail = text!(
                "the leave request of {} succeeded, but it is still a member",
                member
            );
            self.found_at(peer, "left-by-configuration", detail);
        }
    }

    /// Stops a peer that has left, unless it has restarted since, and restarts it after `away`.
    pub(crate) fn stop_left(&mut self, peer: usize, member: Member, away: Duration) {
        if self.member(peer) == Some(member) {
            self.say_goodbye(peer, away);
        }
    }

    /// Stops a peer with a `Shutdown` on each link, and restarts it after `away`.
    fn say_goodbye(&mut self, peer: usize, away: Duration) {
        self.end(peer, "stops", Some(CloseCode::Shutdown));
        let away = if self.calm { Duration::ZERO } else { away };
        self.end_fault_after(away, FaultEnd::Start(peer));
    }

    /// Stops a peer with a `Shutdown` on each link. The peer is not restarted.
    pub fn stop(&mut self, peer: usize) {
        self.end(peer, "stops", Some(CloseCode::Shutdown));
    }
}
