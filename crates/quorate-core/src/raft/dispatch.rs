//! Dispatch of received Raft messages to their handlers.
//!
//! The only check made here rejects a term that no election can have reached. The paper has one
//! rule for adopting a higher term (figure 2). Here each handler does so itself, because a pre-vote
//! carries a term that no peer has reached yet.

use super::{
    Raft,
    membership::leave::Removal,
    replication::{Stream, append_entries::Ack},
};
use crate::{
    cursor::Term,
    id::Member,
    limits,
    outbox::Outbox,
    time::Time,
    wire::{Message, Replication},
};

impl Raft {
    /// Handles a control message from `from`.
    pub(crate) fn on_message(
        &mut self,
        now: Time,
        from: Member,
        message: Message,
        out: &mut Outbox,
    ) {
        if self.local_state.is_poisoned()
            || !self.is_plausible_term(from, message_term(&message), out)
        {
            return;
        }
        match message {
            Message::PreVote { term, last } => self.on_pre_vote(now, from, term, last, out),
            Message::PreVoted {
                asked,
                term,
                granted,
            } => {
                self.on_pre_voted(now, from, asked, term, granted, out);
            }
            Message::Vote { term, last } => self.on_request_vote(now, from, term, last, out),
            Message::Voted { term, granted } => self.on_voted(now, from, term, granted, out),
            Message::TimeoutNow { term } => self.on_timeout_now(now, from, term, out),
            Message::ReadIndex { id } => self.on_read_index(from, id, out),
            Message::ReadAt { id, index } => self.on_read_at(id, index),
            other => self.on_replication_message(now, from, other, out),
        }
    }

    /// Handles a control message about log replication. The wire field `run` is the stream id.
    fn on_replication_message(
        &mut self,
        now: Time,
        from: Member,
        message: Message,
        out: &mut Outbox,
    ) {
        match message {
            Message::Heartbeat {
                term,
                run,
                commit,
                read,
            } => {
                self.on_heartbeat(now, from, Stream::new(term, run), commit, read, out);
            }
            Message::Committed { term, run, commit } => {
                self.on_committed(now, from, Stream::new(term, run), commit, out);
            }
            Message::Ack {
                term,
                run,
                matched,
                read,
                reader,
                stateless,
                versions,
            } => {
                let ack = Ack {
                    matched,
                    read,
                    reader,
                    stateless,
                    versions,
                };
                self.on_ack(now, from, Stream::new(term, run), ack, out);
            }
            Message::Reject {
                term,
                run,
                previous,
                hint,
            } => {
                self.on_reject(now, from, Stream::new(term, run), previous, hint, out);
            }
            Message::Behind {
                term,
                run,
                first,
                commit,
            } => {
                self.on_behind(now, from, Stream::new(term, run), first, commit, out);
            }
            Message::StageFrom { term, run, anchor } => {
                self.on_stage_from(now, from, Stream::new(term, run), anchor, out);
            }
            Message::Staged { term, run, upto } => {
                self.on_staged(now, from, Stream::new(term, run), upto, out)
            }
            Message::Refer(append) => self.on_delegated_append(now, from, *append, None, out),
            other => self.on_membership_message(now, from, other, out),
        }
    }

    /// Handles a message about membership or leadership transfer.
    fn on_membership_message(
        &mut self,
        now: Time,
        from: Member,
        message: Message,
        out: &mut Outbox,
    ) {
        match message {
            Message::Join { member } => self.on_join(from, member, out),
            Message::Leave {
                member,
                wish: number,
            } => self.on_leave(now, from, member, number, out),
            Message::Left {
                member,
                wish: number,
                term,
                index,
            } => {
                let removal = Removal {
                    member,
                    number,
                    term,
                    index,
                };
                self.on_left(now, from, removal, out);
            }
            Message::Transfer { term, to } => self.on_transfer(now, from, term, to, out),
            Message::TransferRefused { to, last_voter } => {
                self.on_transfer_refused(from, to, last_voter, out);
            }
            // Bootstrap and state sync messages are handled outside Raft.
            _ => {}
        }
    }

    /// Handles a frame of the entries lane from `from`.
    pub(crate) fn on_replication(
        &mut self,
        now: Time,
        from: Member,
        message: Replication,
        out: &mut Outbox,
    ) {
        let term = match &message {
            Replication::Append(append) => append.term,
            Replication::Forward(_) | Replication::Outcomes(_) | Replication::Replayed(_) => {
                Term(0)
            }
        };
        if self.local_state.is_poisoned() || !self.is_plausible_term(from, term, out) {
            return;
        }
        match message {
            Replication::Append(append) => self.on_append_entries(now, from, append, out),
            // The group passes these to its replay.
            Replication::Replayed(_) => {}
            Replication::Forward(forward) => self.on_forward(from, forward, out),
            Replication::Outcomes(outcomes) => self.on_outcomes(from, outcomes, out),
        }
    }

    /// Returns true if elections could have reached `term`. Otherwise reports the sender.
    ///
    /// Adopting a huge term could leave no higher term to campaign in. Closing the sender's link
    /// keeps the group able to hold elections.
    pub(super) fn is_plausible_term(&mut self, from: Member, term: Term, out: &mut Outbox) -> bool {
        let believed = term.0.saturating_sub(self.hard_state.term().0) <= limits::TERM_JUMP;
        if !believed {
            out.mark("raft.unbelievable_term");
            out.misbehaved.push(from.peer);
        }
        believed
    }
}

/// Returns the term that a message would make its receiver adopt; 0 if none.
fn message_term(message: &Message) -> Term {
    match message {
        Message::PreVote { term, .. }
        | Message::PreVoted { term, .. }
        | Message::Vote { term, .. }
        | Message::Voted { term, .. }
        | Message::Heartbeat { term, .. }
        | Message::Ack { term, .. }
        | Message::Committed { term, .. }
        | Message::Reject { term, .. }
        | Message::Behind { term, .. }
        | Message::StageFrom { term, .. }
        | Message::Staged { term, .. }
        | Message::TimeoutNow { term } => *term,
        _ => Term(0),
    }
}
