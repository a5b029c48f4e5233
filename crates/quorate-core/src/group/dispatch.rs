//! Dispatch of a group's messages: each goes directly to bootstrap, state sync or Raft.

use super::Group;
use crate::{
    cursor::Cursor,
    disk_op::{DiskWrite, HardState},
    entry::Genesis,
    event::Refusal,
    id::{GenesisId, Member},
    outbox::Outbox,
    raft::RaftStart,
    time::{Now, Time},
    wire::{Address, Append, Message, Replication},
};

impl Group {
    /// Handles a control message that is addressed to this incarnation.
    pub(crate) fn on_message(
        &mut self,
        now: Now,
        from: Member,
        address: Address,
        message: Message,
        out: &mut Outbox,
    ) {
        if self.is_poisoned() {
            return;
        }
        match message {
            Message::Standing(announcement) => {
                self.on_announcement(now.time, from, announcement, out)
            }
            Message::Met { genesis, used } => self.on_met(now.time, from, genesis, used),
            Message::Dissolved { genesis, into } => {
                self.on_dissolved(now.time, from, genesis, into, out);
            }
            Message::Propose(genesis) if self.tell_of_tombstone(from, genesis.id(), out) => {}
            Message::Propose(genesis) => {
                let durable = self.raft.as_ref().map(|raft| raft.log().durable().index());
                let holds = self
                    .history
                    .genesis()
                    .map(|id| (id, durable >= Some(Genesis::CURSOR.index)));
                self.formation.on_propose(from, genesis, holds, out);
            }
            Message::Accept(id) => self.formation.on_accept(from, id),
            Message::Refuse(id) => self.formation.on_refuse(from, id),
            message => {
                let leads = match message {
                    Message::Heartbeat { .. }
                    | Message::Committed { .. }
                    | Message::Behind { .. } => true,
                    // An initial voter that never received the genesis is still asked for its vote,
                    // and the majority may depend on that vote.
                    Message::PreVote { .. } | Message::Vote { .. } => {
                        self.formation.sees_established_at(from, address.genesis)
                    }
                    _ => false,
                };
                if !self.takes_part_in(now.time, address.genesis, leads, out) {
                    self.tell_of_tombstone(from, address.genesis, out);
                    out.mark("group.other_history");
                    return;
                }
                self.dispatch(now, from, message, out);
            }
        }
        self.follow_up(now, out);
    }

    /// Passes a message of the local history to state sync, the session or Raft.
    fn dispatch(&mut self, now: Now, from: Member, message: Message, out: &mut Outbox) {
        match message {
            // Chunks do not use a tunnel. The leader's offer only vouches for a voter's snapshot.
            // A released session asks all the same, and must learn when the snapshot has expired.
            Message::Fetch {
                session,
                fetch,
                anchor,
                ..
            } if self.tunnels.via(from).is_some() => {
                let reason = if self.state_sync.provider.has(anchor) {
                    Refusal::Busy
                } else {
                    Refusal::UnknownAnchor
                };
                out.send(
                    from,
                    Message::FetchRefused {
                        session,
                        fetch,
                        reason,
                    },
                );
            }
            Message::SnapshotRequest { .. }
            | Message::Authorize { .. }
            | Message::Digests { .. }
            | Message::Holds { .. }
            | Message::Fetch { .. } => self.on_sync_message(now, from, message, out),
            Message::FetchEntries { previous, last } => {
                if let Some(raft) = &self.raft {
                    let provider = &mut self.state_sync.entry_provider;
                    provider.on_fetch(now.time, from, (previous, last), None, raft, out);
                }
            }
            Message::SnapshotRefused { .. }
            | Message::Offer { .. }
            | Message::Authorized { .. }
            | Message::FetchRefused { .. } => self.on_session_message(now.time, from, message, out),
            _ => {
                // A peer that asks through another member may be unable to dial the leader.
                if let Message::Join { member } = message
                    && self.leader() == Some(self.me)
                    && !self.is_linked(member.peer)
                {
                    self.demand_link(now.time, member.peer);
                    // A learner that asks through its tunnel may have restarted.
                    let is_tunneled = from == member && self.tunnels.via(from).is_some();
                    if let Some(raft) = self.raft.as_mut().filter(|_| is_tunneled) {
                        raft.restart_answered_stream(now.time, member);
                    }
                }
                if let Some(raft) = &mut self.raft {
                    raft.on_message(now.time, from, message, out);
                }
            }
        }
    }

    /// Handles a frame of the entries lane that is addressed to this incarnation.
    pub(crate) fn on_replication(
        &mut self,
        now: Now,
        from: Member,
        address: Address,
        message: Replication,
        out: &mut Outbox,
    ) {
        let leads = matches!(message, Replication::Append(_));
        if self.is_poisoned() {
            return;
        }
        if !self.takes_part_in(now.time, address.genesis, leads, out) {
            self.tell_of_tombstone(from, address.genesis, out);
            out.mark("group.other_history");
            return;
        }
        if let Replication::Append(append) = &message {
            self.note_writes(now.time, append);
        }
        if let Replication::Replayed(replayed) = message {
            self.on_replayed(now.time, from, replayed, out);
        } else if let Some(raft) = &mut self.raft {
            raft.on_replication(now.time, from, message, out);
        }
        self.follow_up(now, out);
    }

    /// Handles the entries of a parent in the replication tree.
    pub(crate) fn on_relayed(
        &mut self,
        now: Now,
        from: Member,
        address: Address,
        append: Append,
        out: &mut Outbox,
    ) {
        let is_ours = self.history.genesis() == Some(address.genesis);
        if let Some(raft) = self.raft.as_mut().filter(|_| is_ours) {
            raft.on_relayed(now.time, from, append, out);
            self.follow_up(now, out);
        }
    }

    /// Returns true if this peer takes part in the history `genesis`. A peer without a history
    /// joins that of the first leader that contacts it, or of the first candidate of an established
    /// history.
    ///
    /// An earlier refusal of the genesis does not prevent joining. A leader proves that a quorum
    /// accepted the genesis without this peer, so the refusal cannot make any peer drop it.
    fn takes_part_in(
        &mut self,
        now: Time,
        genesis: GenesisId,
        leads: bool,
        out: &mut Outbox,
    ) -> bool {
        let none = genesis == GenesisId([0; 16]) || self.split_brain.is_dissolved(genesis);
        if self.history.genesis().is_some() || !leads || self.joining.has_left() || none {
            return self.history.genesis() == Some(genesis);
        }
        if self.formation.holds_one() {
            // This peer has accepted a genesis that is still being written.
            return false;
        }
        if self.formation.has_refused(genesis) {
            out.mark("group.joined_though_refused");
        }
        out.mark("group.joined");
        out.write(DiskWrite::Base {
            base: Cursor::ZERO,
            configuration: Box::default(),
            genesis,
            keep: false,
        });
        let hard_state = if self.formation.has_refused(genesis) {
            self.history.dropped_hard_state()
        } else {
            HardState::default()
        };
        self.start(now, genesis, out, |start| RaftStart {
            hard_state,
            ..start
        });
        true
    }
}
