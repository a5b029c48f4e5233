//! Reads the wall clocks of the voters for any member. No decision of the core uses them.
//!
//! Only the leader is sure to reach a majority, so it passes the request to the voters and their
//! replies to the requester. Nobody keeps state for that, and the requester repeats a lost request.

use super::Group;
use crate::{
    id::{Member, PeerId},
    outbox::Outbox,
    time::{Now, Wall},
    wire::{MemberMessage, clock::ClockMessage},
};

/// One voter's reply to [`crate::PeerInput::ReadClocks`].
#[derive(Clone, Copy, Hash, Debug)]
#[non_exhaustive]
pub struct ClockReading {
    /// The number that the request had.
    pub round: u64,
    /// The voter.
    pub voter: PeerId,
    /// The voter's time when the request arrived.
    pub wall: Wall,
}

impl Group {
    pub(crate) fn read_clocks(&self, now: Now, round: u64, out: &mut Outbox) {
        let request = ClockMessage {
            requester: self.me.peer,
            round,
            reading: None,
        };
        if let Some(leader) = self.raft.as_ref().and_then(|raft| raft.leader()) {
            self.send_clock(now, leader, request, out);
        }
    }

    pub(super) fn on_clock(&self, now: Now, from: Member, message: ClockMessage, out: &mut Outbox) {
        let Some(raft) = &self.raft else {
            return;
        };
        let members = raft.configuration().1;
        let is_leader = raft.leader() == Some(self.me);
        let is_from_leader = raft.leader() == Some(from);
        let reply = ClockMessage {
            reading: Some((self.me.peer, now.wall)),
            ..message
        };
        match message.reading {
            None if is_leader && from.peer == message.requester => {
                for voter in members.all_voters() {
                    let next = if voter == self.me { reply } else { message };
                    self.send_clock(now, voter, next, out);
                }
            }
            None if is_from_leader => self.send_clock(now, from, reply, out),
            // Only the leader may speak for another voter.
            Some((voter, wall)) if is_from_leader || voter == from.peer => {
                if message.requester == self.me.peer {
                    let round = message.round;
                    out.clock_readings.push(ClockReading { round, voter, wall });
                } else if is_leader && let Some(requester) = members.life_of(message.requester) {
                    self.send_clock(now, requester, message, out);
                }
            }
            _ => {}
        }
    }

    fn send_clock(&self, now: Now, to: Member, message: ClockMessage, out: &mut Outbox) {
        if to == self.me {
            self.on_clock(now, to, message, out);
        } else {
            out.member_messages
                .push((to, MemberMessage::Clock(message)));
        }
    }
}
