//! The outbox, which collects one group's outputs during a step until the peer makes effects of
//! them.

use bytes::Bytes;

use crate::{
    client::{Reply, RequestId},
    cursor::{Cursor, Index},
    disk_op::{DiskId, DiskWrite, LogBase},
    entries::Entries,
    event::GroupEvent,
    id::{GenesisId, Member, PeerId, SessionId},
    membership::MemberError,
    state_op::StateOp,
    wire::{
        Append, MemberMessage, Message, Padding, PlacementMessage, Replication, SyncMessage,
        TreeMessage,
    },
};

/// The pending outputs of one group. The peer drains them after each call into the group.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Outbox {
    /// Control messages, in order.
    pub(crate) messages: Vec<(Member, Option<GenesisId>, Message)>,
    /// Membership messages, which are sent only to peers that understand them.
    pub(crate) member_messages: Vec<(Member, MemberMessage)>,
    /// Messages about catch-ups, which are sent only to peers that understand them.
    pub(crate) sync_messages: Vec<(Member, SyncMessage)>,
    /// Replies to membership requests. They stay until the driver takes them.
    pub(crate) member_replies: Vec<(RequestId, Result<(), MemberError>)>,
    /// Readings of the voters' clocks. They stay until the driver takes them.
    pub(crate) clock_readings: Vec<crate::unstable::ClockReading>,
    /// Frames of the group's entries lane, in order.
    pub(crate) frames: Vec<(Member, Replication)>,
    /// Committed entries for children in the replication tree.
    pub(crate) relayed: Vec<(Member, Append)>,
    /// Slices of probes, and their echoes.
    pub(crate) padding: Vec<(Member, Padding)>,
    /// Chunks of snapshots.
    pub(crate) chunks: Vec<Chunk>,
    /// Writes to the durable log, in order.
    pub(crate) disk: Vec<(DiskId, DiskWrite)>,
    /// Operations on the state, in order.
    pub(crate) state: Vec<StateOp>,
    /// Answers to clients.
    pub(crate) replies: Vec<(RequestId, Reply)>,
    /// Events for the application.
    pub(crate) events: Vec<GroupEvent>,
    /// Coverage marks: the names of notable situations that were reached.
    pub(crate) marks: Vec<&'static str>,
    /// Indexes of markers that were appended to the log.
    pub(crate) markers: Vec<Index>,
    /// Peers that violated the protocol.
    pub(crate) misbehaved: Vec<PeerId>,
    next_disk: u64,
}

/// A chunk of a snapshot, or a piece of entries, for another peer's session.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Chunk {
    pub(crate) to: Member,
    pub(crate) session: SessionId,
    pub(crate) fetch: u64,
    pub(crate) anchor: Cursor,
    pub(crate) chunk: Bytes,
}

impl Outbox {
    /// Returns true if no effect is pending. `markers` and the lists for the driver do not count.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.member_messages.is_empty()
            && self.sync_messages.is_empty()
            && self.frames.is_empty()
            && self.relayed.is_empty()
            && self.padding.is_empty()
            && self.chunks.is_empty()
            && self.disk.is_empty()
            && self.state.is_empty()
            && self.replies.is_empty()
            && self.events.is_empty()
            && self.marks.is_empty()
            && self.misbehaved.is_empty()
    }

    /// Submits a write and returns the id that its completion will carry.
    pub(crate) fn write(&mut self, write: DiskWrite) -> DiskId {
        self.next_disk += 1;
        let id = DiskId(self.next_disk);
        self.disk.push((id, write));
        id
    }

    /// Rewrites the group's whole log; see [`DiskWrite::CopyForward`].
    pub(crate) fn copy_forward(&mut self, base: LogBase, entries: Entries) {
        self.mark("disk.log_copied_forward");
        let base = Box::new(base);
        self.write(DiskWrite::CopyForward { base, entries });
    }

    /// Sends a control message.
    pub(crate) fn send(&mut self, to: Member, message: Message) {
        self.messages.push((to, None, message));
    }

    /// Sends a placement message, if the receiver understands it.
    pub(crate) fn place(&mut self, to: Member, message: PlacementMessage) {
        let message = MemberMessage::Placement(message);
        self.member_messages.push((to, message));
    }

    /// Sends a message of the replication tree, if the receiver understands it.
    pub(crate) fn tree(&mut self, to: Member, message: TreeMessage) {
        self.member_messages
            .push((to, MemberMessage::Tree(message)));
    }

    /// Sends a control message to a member of a history that this peer is not part of.
    pub(crate) fn send_to_history(&mut self, to: Member, genesis: GenesisId, message: Message) {
        self.messages.push((to, Some(genesis), message));
    }

    /// Addresses the pending messages to the history `genesis`, which this peer is about to leave.
    ///
    /// Pending frames, chunks and extension messages other than profiles are dropped, as on a
    /// broken link.
    pub(crate) fn belongs_to(&mut self, genesis: GenesisId) {
        for (_, history, _) in &mut self.messages {
            history.get_or_insert(genesis);
        }
        self.member_messages
            .retain(|(_, it)| matches!(it, MemberMessage::Profile(_)));
        self.sync_messages.clear();
        self.frames.clear();
        self.relayed.clear();
        self.padding.clear();
        self.chunks.clear();
    }

    /// Sends a frame on the group's entries lane.
    pub(crate) fn frame(&mut self, to: Member, frame: Replication) {
        self.frames.push((to, frame));
    }

    pub(crate) fn reply(&mut self, request: RequestId, reply: Reply) {
        self.replies.push((request, reply));
    }

    /// Reports an event to the application.
    pub(crate) fn event(&mut self, event: GroupEvent) {
        self.events.push(event);
    }

    /// Records a coverage mark.
    pub(crate) fn mark(&mut self, mark: &'static str) {
        self.marks.push(mark);
    }
}
