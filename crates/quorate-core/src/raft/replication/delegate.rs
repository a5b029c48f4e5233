//! Delegated appends: a lagging follower fetches committed entries from other followers.
//!
//! A follower that was away needs megabytes that every member has, and all writes wait for the
//! leader's link. So if more than one batch of committed entries is missing, the leader sends a
//! [`DelegatedAppend`] in place of AppendEntries. The message holds two cursors, a hash of the
//! first cursor and the entries, and a provider, which rotates among the members. The follower
//! fetches the entries and appends them if the hash matches. The provider is not trusted, and its
//! messages do not reset the election timer.
//!
//! ```text
//! leader                        follower                        provider
//!   Refer {cursors, hash, who} -->  FetchEntries {cursors} ------->  committed, and still here?
//!                                   compares the hash  <-----------  Replayed {entries}
//!   <---------------------- Ack --  appends them, in order
//! ```
//!
//! A delegated append occupies the stream's window as its entries would, and has no timer of its
//! own. While a provider's bytes arrive, the follower tells the leader to restart the window's
//! timer. Normal appends resume once the gap is acknowledged.
//!
//! | Failure | Result |
//! |---|---|
//! | the provider is unreachable or busy, or has compacted the entries | the follower rejects |
//! | the provider sends wrong entries | the follower rejects and reports the provider |
//! | the provider is silent, or a message is lost | the window times out |
//! | the leader or the link to it changes | pending delegations are dropped |
//! | two links in a row end before the gap is closed | the leader sends the rest itself |
//!
//! After a reject or a timeout the leader sends the rest of the gap itself, so a bad provider costs
//! one timeout.
//!
//! Rejected alternative: a hash chain through the whole log. A leader could then vouch for
//! compacted entries, but every write would cost a hash on every peer. A snapshot restore covers
//! compacted entries, at a cost proportional to what has changed.

use std::collections::BTreeMap;

use super::{Stream, progress::Progress};
use crate::{
    canary::Canary,
    cursor::{Cursor, Index},
    entries::Entries,
    event::{GroupEvent, Refusal},
    id::{Digest, Member},
    limits,
    outbox::Outbox,
    raft::{Raft, assessment::Duty},
    time::Time,
    wire::{
        DelegatedAppend, Message, Replayed, Replication, SyncMessage, encode_entry, put_varint,
    },
};

/// A follower's pending delegated appends, and its rate limit as a provider.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct Delegations {
    /// The pending appends by their previous index, each with its entries once they have arrived.
    open: BTreeMap<Index, (DelegatedAppend, Option<Entries>)>,
    /// The start of the rate limit's window.
    served_since: Time,
    served_bytes: usize,
}

impl Delegations {
    /// Drops the pending appends, because the leader has changed or sends the entries itself.
    #[inline]
    pub(in crate::raft) fn forget(&mut self) {
        if !self.open.is_empty() {
            self.open.clear();
        }
    }
}

impl Raft {
    /// On the leader: after a successful probe, delegates the follower's gap if it is large enough
    /// to justify another round trip.
    pub(in crate::raft) fn consider_delegating(&mut self, member: Member) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let Some(progress) = leader.followers.get_mut(&member) else {
            return;
        };
        if progress.matched() < self.log.base().index {
            // The other members have evicted these entries too.
            if !progress.is_replaying() {
                progress.start_replay();
            }
            return;
        }
        let gap = self
            .log
            .bytes_between(progress.matched(), self.commit.index());
        if gap as u64 > self.profile.batch_bytes {
            leader.delegates |= progress.delegate(self.commit.index());
        }
    }

    /// On the leader: sends the delegated appends that the windows have room for.
    pub(in crate::raft) fn delegate_all(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self.role.leader().filter(|leader| leader.delegates) else {
            return;
        };
        let (mut late, mut providers) = (Vec::new(), Vec::new());
        for (member, progress) in leader.followers.iter() {
            if progress.is_delegating() {
                late.push(*member);
            } else if progress.is_replicating() && self.assess(now, *member).can(Duty::Feed) {
                providers.push((*member, progress.matched().min(progress.told_commit())));
            }
        }
        if let Some(leader) = self.role.leader_mut() {
            leader.delegates = !late.is_empty();
        }
        for member in late {
            while let Some(delegated) = self.next_delegation(now, member, &providers) {
                out.mark("referral.sent");
                out.send(member, Message::Refer(Box::new(delegated)));
            }
        }
    }

    /// Returns the next delegated append for `member`. `providers` has each candidate's commit
    /// index.
    fn next_delegation(
        &mut self,
        now: Time,
        member: Member,
        providers: &[(Member, Index)],
    ) -> Option<DelegatedAppend> {
        // A delegated append takes two round trips.
        let append_timeout = (self.append_timeout() + self.timeouts.round_trip_to(member)) * 2;
        let leader = self.role.leader_mut()?;
        let progress: &mut Progress = leader.followers.get_mut(&member)?;
        let (before, upto) = (progress.next().previous(), progress.to_delegate()?);
        let is_able = |(provider, commit): &&(Member, Index)| {
            *commit > before && progress.links.may_reach(provider.peer)
        };
        let able = providers.iter().filter(is_able);
        let turn = progress.provider();
        let next = able.clone().find(|(other, _)| Some(*other) > turn);
        let found = next.or(able.clone().next()).zip(self.log.term_at(before));
        let Some((&(provider, has), term)) = found else {
            progress.stop_delegating();
            return None;
        };
        let count = upto.min(has).since(before);
        let count = count.min(limits::APPEND_ENTRIES as u64) as usize;
        let bytes = self.profile.batch_bytes.min(progress.append() as u64) as usize;
        let entries = self.log.slice(before.next(), count, bytes);
        let previous = Cursor::new(term, before);
        let last = Index(before.0 + entries.len() as u64);
        let last = Cursor::new(entries.last()?.term, last);
        progress.note_provider(provider);
        progress.sent(last.index, entries.bytes(), now, append_timeout);
        Some(DelegatedAppend {
            term: self.hard_state.term(),
            run: progress.stream_id(),
            previous,
            last,
            hash: hash(previous, &entries),
            provider,
        })
    }

    /// Handles a delegated append by requesting its entries from the provider.
    pub(in crate::raft) fn on_delegated_append(
        &mut self,
        now: Time,
        from: Member,
        delegated: DelegatedAppend,
        out: &mut Outbox,
    ) {
        if !self.accept_leader(now, from, Stream::new(delegated.term, delegated.run), out) {
            return;
        }
        let DelegatedAppend { previous, last, .. } = delegated;
        let open = &mut self.delegations.open;
        if last.index <= self.stream.matched() || open.contains_key(&previous.index) {
            return;
        }
        if last.term > delegated.term {
            return out.misbehaved.push(from.peer);
        }
        if open.len() >= limits::DELEGATED_APPENDS || !self.peers.is_linked(delegated.provider) {
            out.mark("referral.provider_out_of_reach");
            return self.give_up_delegations(last, out);
        }
        open.insert(previous.index, (delegated, None));
        out.send(delegated.provider, Message::FetchEntries { previous, last });
    }

    /// Returns true if this follower waits for delegated entries.
    pub(crate) fn has_delegations(&self) -> bool {
        !self.delegations.open.is_empty()
    }

    /// Tells the leader that the entries which it has delegated to `from` are arriving.
    pub(crate) fn on_entries_arriving(&self, from: Member, out: &mut Outbox) {
        let mut open = self.delegations.open.values();
        if open.any(|(append, entries)| append.provider == from && entries.is_none()) {
            let message = self.leader().map(|leader| (leader, SyncMessage::Replaying));
            out.sync_messages.extend(message);
        }
    }

    /// On the leader: postpones the timeout of a follower's delegated appends.
    pub(crate) fn on_replaying(&mut self, now: Time, from: Member) {
        if let Some(progress) = self.role.progress_mut(from) {
            progress.on_replaying(now);
        }
    }

    /// Sends committed entries to a member. The reply is empty if this peer lacks them or is over
    /// its rate limit.
    pub(in crate::raft) fn on_fetch_entries(
        &mut self,
        now: Time,
        from: Member,
        previous: Cursor,
        last: Cursor,
        out: &mut Outbox,
    ) {
        let delegations = &mut self.delegations;
        if now.since(delegations.served_since) >= self.profile.heartbeat {
            delegations.served_since = now;
            delegations.served_bytes = 0;
        }
        let count = last.index.since(previous.index);
        let held = last.index <= self.commit.index()
            && self.log.matches(previous)
            && self.log.matches(last);
        let fits = (1..=limits::APPEND_ENTRIES as u64).contains(&count);
        let mut entries = Entries::default();
        if held && fits && delegations.served_bytes < limits::REPLAYED_BYTES {
            let first = previous.index.next();
            entries = self.log.slice(first, count as usize, limits::APPEND_BYTES);
            delegations.served_bytes += entries.bytes();
        }
        let replayed = Replayed {
            previous,
            last,
            entries,
        };
        out.frame(from, Replication::Replayed(replayed));
    }

    /// Handles a provider's entries, and appends the pending appends that are complete, in order.
    pub(in crate::raft) fn on_replayed(
        &mut self,
        from: Member,
        replayed: Replayed,
        out: &mut Outbox,
    ) {
        let Replayed {
            previous,
            last,
            entries,
        } = replayed;
        let open = self.delegations.open.get_mut(&previous.index);
        let asked = (self.hard_state.term(), from, last);
        let open = open.filter(|(append, _)| (append.term, append.provider, append.last) == asked);
        let (Some((delegated, place @ None)), Some(leader)) = (open, self.election.leader()) else {
            return out.mark("referral.late_answer");
        };
        if entries.is_empty() {
            out.mark("referral.refused");
            return self.give_up_delegations(last, out);
        }
        if hash(previous, &entries) != delegated.hash && !self.planted.has(Canary::ReplayUnchecked)
        {
            let (peer, reason) = (from.peer, Refusal::WrongChunk);
            out.event(GroupEvent::ProviderSetAside { peer, reason });
            return self.give_up_delegations(last, out);
        }
        out.event(GroupEvent::Replayed {
            from: from.peer,
            entries: entries.len() as u64,
            bytes: entries.bytes() as u64,
        });
        *place = Some(entries);
        while let Some(mut first) = self.delegations.open.first_entry()
            && *first.key() <= self.stream.matched()
            && let Some(entries) = first.get_mut().1.take()
        {
            let (DelegatedAppend { previous, last, .. }, _) = first.remove();
            out.mark("referral.appended");
            self.take_entries(leader, previous, entries, last.index, out);
        }
    }

    /// Rejects the delegation up to `last`, so that the leader sends the entries itself.
    fn give_up_delegations(&mut self, last: Cursor, out: &mut Outbox) {
        self.delegations.forget();
        if let Some(leader) = self.leader() {
            self.reject(leader, last, out);
        }
    }
}

/// Returns the hash of `entries` and of their position in the log.
pub(in crate::raft) fn hash(previous: Cursor, entries: &Entries) -> Digest {
    let mut encoded = Vec::with_capacity(entries.bytes());
    put_varint(&mut encoded, previous.term.0);
    put_varint(&mut encoded, previous.index.0);
    for entry in entries {
        encode_entry(&mut encoded, entry);
    }
    Digest(blake3::derive_key("quorate referred entries", &encoded))
}
