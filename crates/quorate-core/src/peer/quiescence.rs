//! Link heartbeats, which stand in for the heartbeats of all quiescent groups on a link.
//!
//! 1. The leader of an idle group sends `Quiesce` to each follower, with the group's *slot*. A
//!    follower that is in the stated term and log position quiesces too.
//! 2. Once per heartbeat interval, the leader sends a bitmap of the slots that are still quiescent.
//! 3. The follower answers with the slots of that bitmap that are not quiescent on its side.
//!
//! | Cause | Groups that wake |
//! |---|---|
//! | any input for a group, including a change of its links | that group, on this peer |
//! | a link heartbeat lacks a slot | that group, on the follower |
//! | an ack lists a slot | that group, on the leader |
//! | no link heartbeat or ack for the shortest election timeout | all groups of that link |
//!
//! A group wakes with the time of the last link heartbeat or ack that covered it. Its election
//! timeout and check-quorum therefore expire when they would have without quiescence.
//!
//! Each heartbeat and ack states the whole set, so a lost, repeated or late message needs no
//! special handling. Rejected alternative: a heartbeat without a bitmap, and a message for each
//! group that wakes. If that message were lost, a follower would never replace its leader.

use std::time::Duration;

use super::Peer;
use crate::{
    effect::Effects,
    event::Role,
    group::quiescence::Remote,
    id::{GroupId, LinkId, Member},
    time::{Now, Time},
    wire::{Address, Capabilities, Extension, Message, Quiesce, QuiescenceMessage, Slots},
};

impl Peer {
    /// Quiesces a group that this peer leads, if its linked followers understand link heartbeats.
    pub(super) fn quiesce_leader(&mut self, now: Now, id: GroupId, effects: &mut Effects) {
        let group = self.groups.get_mut(&id);
        let Some(group) = group.filter(|group| group.is_state_current()) else {
            return;
        };
        let (Some(genesis), Some(raft)) = (group.genesis(), &mut group.raft) else {
            return;
        };
        let capable_link = |member| {
            let link = self.links.to(member, id)?;
            let shared = self.links.get(link)?.capabilities;
            shared.contains(Capabilities::QUIESCENCE).then_some(link)
        };
        let messages = raft.quiesce_messages(group.slot);
        let links = messages.iter().map(|(member, _)| capable_link(*member));
        let Some(links) = links.collect::<Option<Vec<_>>>() else {
            return;
        };
        raft.quiesce(now.time, group.slot, Duration::ZERO);
        for ((member, quiesce), link) in messages.into_iter().zip(links) {
            self.quiescent.insert(id, raft, member);
            let address = Address {
                group: id,
                genesis,
                to: member.incarnation,
            };
            let message = Extension::Quiescence(QuiescenceMessage::Quiesce(address, quiesce));
            self.extensions.push((link, message.encode()));
        }
        self.call_group(now, id, effects, |_, _, out| out.mark("quiescence.leader"));
    }

    /// Wakes the groups of silent links, and sends the link heartbeats that are due.
    pub(super) fn tick_quiescent(&mut self, now: Now, effects: &mut Effects) {
        for id in self.quiescent.expired(now.time) {
            self.with_group(now, id, effects, |group, out| {
                out.mark(match group.role() {
                    Role::Leader => "quiescence.follower_silent",
                    _ => "quiescence.leader_silent",
                });
                group.tick(now, out);
            });
        }
        self.quiescent.send_heartbeats(now.time, |peer, slots| {
            let frame = Extension::Quiescence(QuiescenceMessage::Heartbeat(slots)).encode();
            let link = self.links.route_of(peer);
            self.extensions.extend(link.map(|link| (link, frame)));
        });
    }

    /// Handles a message about quiescent groups.
    pub(super) fn on_quiescence_message(
        &mut self,
        now: Now,
        link: LinkId,
        message: QuiescenceMessage,
        effects: &mut Effects,
    ) {
        // Slots belong to one process, and another link may lead to an earlier one. A change of the
        // route wakes all groups of the link.
        let Some(from) = self.routed_sender(link) else {
            return;
        };
        self.boots.is_talked_to(from);
        match message {
            QuiescenceMessage::Quiesce(address, quiesce) => {
                if self.sender(link, address).is_some() {
                    self.on_quiesce(now, from, address, quiesce, effects);
                }
            }
            QuiescenceMessage::Heartbeat(slots) => {
                let remote = Remote::Leader(from.peer);
                let here = self.quiescent.slots(remote);
                let ack = Extension::Quiescence(QuiescenceMessage::Ack(slots.without(&here)));
                self.extensions.push((link, ack.encode()));
                self.hear_all_but(now, remote, &here.without(&slots), effects);
            }
            QuiescenceMessage::Ack(awake) => {
                self.hear_all_but(now, Remote::Follower(from.peer), &awake, effects);
            }
        }
    }

    /// Takes a routine ack without waking its group; returns false for any other message.
    #[inline]
    pub(super) fn absorb_ack(
        &mut self,
        now: Time,
        from: Member,
        to: Address,
        message: &Message,
    ) -> bool {
        if self.quiescent.is_empty() || !matches!(message, Message::Ack { .. }) {
            return false;
        }
        let group = self.groups.get_mut(&to.group);
        let group = group.filter(|group| group.genesis() == Some(to.genesis));
        let raft = group.and_then(|group| group.raft.as_mut());
        raft.is_some_and(|raft| raft.absorb_ack(now, from, message))
    }

    /// Returns the member at the other end of `link`, if that link is the route to it.
    pub(super) fn routed_sender(&self, link: LinkId) -> Option<Member> {
        let (member, _) = self.links.stated(link)?;
        let reads = !self.links.get(link)?.is_barred();
        (reads && self.links.route_of(member.peer) == Some(link)).then_some(member)
    }

    fn on_quiesce(
        &mut self,
        now: Now,
        from: Member,
        address: Address,
        quiesce: Quiesce,
        effects: &mut Effects,
    ) {
        let committed = Message::Committed {
            term: quiesce.term,
            run: quiesce.stream_id,
            commit: quiesce.commit,
        };
        self.with_group(now, address.group, effects, |group, out| {
            group.on_message(now, from, address, committed, out);
        });
        self.call_group(now, address.group, effects, |group, sets, out| {
            if group.genesis() == Some(address.genesis)
                && group.is_state_current()
                && !sets.is_taken(Remote::Leader(from.peer), quiesce.slot)
                && let Some(raft) = &mut group.raft
                && raft.accepts_quiesce(from, quiesce, out)
            {
                out.mark("quiescence.follower");
                raft.quiesce(now.time, quiesce.slot, quiesce.slack);
                sets.insert(address.group, raft, from);
            }
        });
    }

    /// Wakes the groups in `awake`, and counts `remote` as heard in the other groups of its set.
    fn hear_all_but(&mut self, now: Now, remote: Remote, awake: &Slots, effects: &mut Effects) {
        let mark = match remote {
            Remote::Leader(_) => "quiescence.ended_by_leader",
            Remote::Follower(_) => "quiescence.ended_by_follower",
        };
        for id in self.quiescent.groups(remote, awake) {
            self.with_group(now, id, effects, |_, out| out.mark(mark));
        }
        self.quiescent.note_heard(now.time, remote);
    }
}
