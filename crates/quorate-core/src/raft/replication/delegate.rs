//! Delegated appends: a lagging follower fetches committed entries from any member.
//!
//! A follower that was away needs megabytes that every member has, and all writes wait for the
//! leader's link. So if more than one batch of committed entries is missing, the leader sends a
//! [`DelegatedAppend`] in place of AppendEntries. The message holds two cursors, a hash of the
//! first cursor and the entries, and a provider, which rotates among the members. A follower that
//! understands them gets the [`DelegatedSizes`] too. Its [`Replay`](crate::sync::Replay) fetches
//! the entries from the providers or from the leader.
//!
//! ```text
//! leader                        follower                        provider
//!   Refer {cursors, hash, who} -->  FetchEntries {cursors} ------->  committed, and still here?
//!                                   compares the hash  <-----------  Replayed {entries}
//!   <---------------------- Ack --  appends them, in order
//! ```
//!
//! Entries from another member's memory or disk are safe to append, because the leader has hashed
//! its own copy. A matching answer is byte for byte the AppendEntries that the leader would have
//! sent, and takes the same checks. The provider is not trusted, and its messages do not reset the
//! election timer.
//!
//! A delegated append occupies the stream's window as its entries would. While the follower fetches
//! the next one, it tells the leader to restart the window's timer.
//!
//! Each change between the two kinds of append leaves the link idle for a round trip or two. So
//! newly committed entries are delegated too while earlier ones wait, and normal appends resume
//! once all are acknowledged. They end again only if the follower has become late.
//!
//! | Failure | Result |
//! |---|---|
//! | a provider is unreachable, silent or slow, or lacks the entries | the follower asks another |
//! | a provider sends wrong entries | the follower reports it, and asks another |
//! | no provider is left | the follower rejects, and the leader sends the gap itself |
//! | the follower cannot store entries | the window times out, and the leader probes |
//! | the follower is silent | the delegations wait for it, for up to a snapshot TTL |
//! | the leader is silent | the follower completes the pending delegations |
//! | the leader or the link to it changes | pending delegations are dropped |
//!
//! A released follower asks only the named provider, and gets the rest of the gap from the leader
//! after any failure.
//!
//! Rejected alternative: trusting a voter's entries. The leader would not have to read them, but
//! one faulty disk or program could then put wrong entries into a quorum.

use std::collections::BTreeMap;

use super::Stream;
use crate::{
    canary::Canary,
    cursor::{Cursor, Index},
    entries::Entries,
    id::{Digest, Member},
    invariant::{Checked, ensure},
    limits::{self, ENTRIES_FRAME},
    outbox::Outbox,
    raft::{Raft, assessment::Duty},
    time::Time,
    wire::{
        Capabilities, DelegatedAppend, DelegatedSizes, Message, Replayed, SyncMessage,
        encode_entry, put_varint,
    },
};

/// A follower's pending delegated appends.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct Delegations {
    /// The pending appends by their previous index, each with its entries once they have arrived.
    open: BTreeMap<Index, (Delegation, Option<Entries>)>,
}

/// One delegated append.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Delegation {
    pub(crate) append: DelegatedAppend,
    /// A released leader states no sizes.
    pub(crate) sizes: Option<DelegatedSizes>,
}

/// The follower's verdict on a provider's answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Delivery {
    /// The entries match the leader's hash.
    Verified,
    /// The provider lacks the entries.
    Refused,
    Wrong,
    /// No pending append waits for these entries.
    Late,
}

/// A member that can serve the committed entries up to `commit`.
#[derive(Clone, Copy, Debug)]
struct Provider {
    member: Member,
    commit: Index,
    /// Whether it also serves the entries that it has evicted.
    reads_disk: bool,
}

impl Delegation {
    fn stated_bytes(&self) -> u64 {
        self.sizes.map_or(0, |sizes| sizes.encoded)
    }
}

impl Delegations {
    /// Drops the pending appends, because the stream has changed or a snapshot replaces them.
    #[inline]
    pub(in crate::raft) fn forget(&mut self) {
        if !self.open.is_empty() {
            self.open.clear();
        }
    }

    /// Returns the bytes of the entries that have arrived, or of those that have not.
    fn stated_bytes(&self, have_arrived: bool) -> u64 {
        let open = self.open.values();
        let chosen = open.filter(|(_, entries)| entries.is_some() == have_arrived);
        chosen
            .map(|(delegation, _)| delegation.stated_bytes())
            .sum()
    }

    pub(in crate::raft) fn check_invariants(&self) -> Checked {
        ensure(
            self.stated_bytes(true) <= (limits::INFLIGHT_BYTES + ENTRIES_FRAME) as u64,
            "at most a window of delegated entries waits in memory",
        )
    }
}

impl Raft {
    /// On the leader, after an ack: delegates the follower's gap if it is large enough to justify
    /// another round trip. `was_probed` is true if the ack has shown where its log ends.
    pub(super) fn consider_delegating(&mut self, now: Time, member: Member, was_probed: bool) {
        let Some(progress) = self.role.progress(member) else {
            return;
        };
        let fetches = self.peers.has(member.peer, Capabilities::REPLAY);
        // A released follower drops its delegations at any append that is still on its way.
        let is_lagging = fetches && !progress.is_relayed() && self.is_late(member, progress);
        let is_busy = progress.has_waiting_hashes(now);
        let replays = progress.is_replicating() || progress.is_delegating();
        if !replays || !(was_probed || is_lagging || is_busy) {
            return;
        }
        let (commit, matched) = (self.commit.index(), progress.matched());
        let is_evicted = matched < self.log.base().index;
        let sent = if was_probed {
            matched
        } else {
            progress.next().previous()
        };
        let is_large = self.stored_bytes_between(sent, commit) > self.profile.batch_bytes;
        let continues = is_busy || (was_probed && progress.has_begun_fetching());
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let Some(progress) = leader.followers.get_mut(&member) else {
            return;
        };
        if (is_large || continues) && (fetches || !is_evicted) {
            leader.delegates |= progress.delegate(commit, fetches);
        } else if was_probed && is_evicted && !progress.is_replaying() {
            progress.start_replay();
        }
    }

    /// On the leader: sends the delegated appends that the windows have room for.
    pub(in crate::raft) fn delegate_all(&mut self, now: Time, out: &mut Outbox) {
        let Some(leader) = self.role.leader().filter(|leader| leader.delegates) else {
            return;
        };
        let (mut late, mut providers) = (Vec::new(), Vec::new());
        for (&member, progress) in leader.followers.iter() {
            if progress.is_delegating() {
                late.push(member);
            } else if progress.is_replicating() && self.assess(now, member).can(Duty::Feed) {
                providers.push(Provider {
                    member,
                    commit: progress.matched().min(progress.told_commit()),
                    reads_disk: self.peers.has(member.peer, Capabilities::REPLAY),
                });
            }
        }
        if let Some(leader) = self.role.leader_mut() {
            leader.delegates = !late.is_empty();
        }
        for member in late {
            while let Some((append, sizes)) = self.next_delegation(now, member, &providers) {
                out.mark("referral.sent");
                if self.peers.has(member.peer, Capabilities::REPLAY) {
                    let message = SyncMessage::Delegate(Box::new(append), sizes);
                    out.sync_messages.push((member, message));
                } else {
                    out.send(member, Message::Refer(Box::new(append)));
                }
            }
        }
    }

    /// Returns the next delegated append for `member`, unless it waits for room or for the disk.
    fn next_delegation(
        &mut self,
        now: Time,
        member: Member,
        providers: &[Provider],
    ) -> Option<(DelegatedAppend, DelegatedSizes)> {
        let progress = self.role.progress(member)?;
        let (before, upto) = (progress.next().previous(), progress.to_delegate()?);
        let bytes = (self.profile.batch_bytes as usize).min(progress.delegated_append());
        let provider = self.next_provider(member, before, providers);
        let Some((provider, term)) = provider.zip(self.stored_term_at(before)) else {
            self.role.progress_mut(member)?.stop_delegating();
            return None;
        };
        let count = upto.min(provider.commit).since(before);
        let count = count.min(limits::APPEND_ENTRIES as u64) as usize;
        let entries = self.entries_at_hand(before, count, bytes)?;
        let previous = Cursor::new(term, before);
        let last = Index(before.0 + entries.len() as u64);
        let last = Cursor::new(entries.last()?.term, last);
        // A delegated append takes two round trips.
        let append_timeout = (self.append_timeout() + self.timeouts.round_trip_to(member)) * 2;
        let progress = self.role.progress_mut(member)?;
        progress.note_provider((provider.member != self.me).then_some(provider.member));
        progress.sent(last.index, entries.bytes(), now, append_timeout);
        let (hash, encoded) = hash_and_size(previous, &entries);
        let append = DelegatedAppend {
            term: self.hard_state.term(),
            run: progress.stream_id(),
            previous,
            last,
            hash,
            provider: provider.member,
        };
        let later = self.stored_bytes_between(last.index, self.commit.index());
        Some((append, DelegatedSizes { encoded, later }))
    }

    /// Returns the provider whose turn it is. The leader names itself only if there is no other.
    fn next_provider(&self, to: Member, before: Index, providers: &[Provider]) -> Option<Provider> {
        let progress = self.role.progress(to)?;
        let mut able = providers.iter().copied().filter(|provider| {
            provider.commit > before
                && (provider.reads_disk || before >= self.log.base().index)
                && progress.links.may_reach(provider.member.peer)
        });
        let turn = progress.provider();
        let next = able.clone().find(|provider| Some(provider.member) > turn);
        let serves = self.peers.has(to.peer, Capabilities::REPLAY) && self.peers.is_linked(to);
        let own = serves.then_some(Provider {
            member: self.me,
            commit: self.commit.index(),
            reads_disk: true,
        });
        next.or(able.next()).or(own)
    }

    /// On the leader: postpones the timeout of a follower's delegated appends, and the expiry of
    /// its replay. One large entry may take longer than either.
    pub(crate) fn on_replaying(&mut self, now: Time, from: Member) {
        if let Some(progress) = self.role.progress_mut(from) {
            progress.on_replaying(now);
            if let Some(backlog) = &mut progress.backlog {
                backlog.on_progress(now, &self.profile);
            }
        }
    }

    /// Handles a delegated append, whose entries the group then fetches.
    pub(crate) fn on_delegated_append(
        &mut self,
        now: Time,
        from: Member,
        append: DelegatedAppend,
        sizes: Option<DelegatedSizes>,
        out: &mut Outbox,
    ) {
        if !self.is_plausible_term(from, append.term, out)
            || !self.accept_leader(now, from, Stream::new(append.term, append.run), out)
        {
            return;
        }
        let DelegatedAppend { previous, last, .. } = append;
        let open = &mut self.delegations.open;
        let is_repeated = (open.get(&previous.index)).is_some_and(|(it, _)| it.append.last == last);
        if last.index <= self.stream.matched() || is_repeated {
            return;
        }
        let is_impossible = |it: DelegatedSizes| !(1..=ENTRIES_FRAME as u64).contains(&it.encoded);
        if last.term > append.term || sizes.is_some_and(is_impossible) {
            return out.misbehaved.push(from.peer);
        }
        // After a timeout, the leader may cut the same entries differently.
        open.retain(|_, (earlier, _)| earlier.append.last.index <= previous.index);
        if open.len() >= limits::REPLAY_HASHES {
            return self.give_up_delegations(last, out);
        }
        open.insert(previous.index, (Delegation { append, sizes }, None));
    }

    /// Returns true if this follower has pending delegated appends.
    pub(crate) fn has_delegations(&self) -> bool {
        !self.delegations.open.is_empty()
    }

    /// Returns true if entries that the leader has sent itself must still arrive before the first
    /// delegated ones.
    pub(crate) fn awaits_direct_entries(&self) -> bool {
        let first = self.delegations.open.first_key_value();
        first.is_some_and(|(previous, _)| *previous > self.stream.matched())
    }

    pub(crate) fn newest_delegation(&self) -> Option<&Delegation> {
        Some(&self.delegations.open.last_key_value()?.1.0)
    }

    /// Returns the delegated appends to fetch now, in order. They are a window of the pending ones,
    /// because entries that arrive early wait in memory.
    pub(crate) fn wanted_delegations(&self) -> impl Iterator<Item = &Delegation> {
        let mut room = limits::INFLIGHT_BYTES as u64;
        let first = self.delegations.open.values().take(limits::REPLAY_APPENDS);
        let window = first.take_while(move |(delegation, _)| {
            let has_room = room > 0;
            room = room.saturating_sub(delegation.stated_bytes());
            has_room
        });
        window.filter_map(|(delegation, entries)| entries.is_none().then_some(delegation))
    }

    /// Returns the bytes of the delegated entries that have not arrived.
    pub(crate) fn missing_delegated_bytes(&self) -> u64 {
        self.delegations.stated_bytes(false)
    }

    /// Tells the leader if this follower is fetching the entries that continue its log. The fetch
    /// has timeouts of its own, and ends with entries or with a reject.
    pub(crate) fn report_replay(&self, out: &mut Outbox) {
        if let Some((previous, (_, None))) = self.delegations.open.first_key_value()
            && *previous <= self.stream.matched()
        {
            let message = self.leader().map(|leader| (leader, SyncMessage::Replaying));
            out.sync_messages.extend(message);
        }
    }

    /// Checks a provider's entries against the leader's hash, and appends those that are due.
    pub(crate) fn on_replayed(&mut self, replayed: Replayed, out: &mut Outbox) -> Delivery {
        let Replayed {
            previous,
            last,
            entries,
        } = replayed;
        let open = self.delegations.open.get_mut(&previous.index);
        let asked = (self.hard_state.term(), last);
        let open = open.filter(|(it, _)| (it.append.term, it.append.last) == asked);
        let Some((Delegation { append, .. }, place @ None)) = open else {
            return Delivery::Late;
        };
        if entries.is_empty() {
            return Delivery::Refused;
        }
        if hash(previous, &entries) != append.hash && !self.planted.has(Canary::ReplayUnchecked) {
            return Delivery::Wrong;
        }
        *place = Some(entries);
        self.append_delegated(out);
        Delivery::Verified
    }

    /// Drops the delegated appends whose entries the leader has sent itself, up to `end`. The later
    /// ones stay, because a slow append may arrive after the leader has delegated it too.
    #[inline]
    pub(super) fn on_direct_append(&mut self, end: Index, out: &mut Outbox) {
        if self.has_delegations() {
            let open = &mut self.delegations.open;
            open.retain(|_, (delegation, _)| delegation.append.last.index > end);
            self.append_delegated(out);
        }
    }

    /// Appends the delegated entries that continue the log, as far as the disk has room.
    ///
    /// The leader may have been silent since it delegated them. They are then like a delayed
    /// AppendEntries, which is valid until the term ends.
    pub(super) fn append_delegated(&mut self, out: &mut Outbox) {
        while self.has_delegations()
            && self.takes_entries()
            && let Some(leader) = self.stream.leader()
            && let Some(mut first) = self.delegations.open.first_entry()
            && first.get().0.append.term == self.hard_state.term()
            && *first.key() <= self.stream.matched()
            && let Some(entries) = first.get_mut().1.take()
        {
            let DelegatedAppend { previous, last, .. } = first.remove().0.append;
            out.mark("referral.appended");
            self.take_entries(leader, previous, entries, last.index, out);
        }
    }

    /// Rejects the delegation up to `last`, so that the leader sends the entries itself.
    pub(crate) fn give_up_delegations(&mut self, last: Cursor, out: &mut Outbox) {
        self.delegations.forget();
        if let Some(leader) = self.leader() {
            self.reject(leader, last, out);
        }
    }
}

/// Returns the hash of `entries` and of their position in the log.
pub(in crate::raft) fn hash(previous: Cursor, entries: &Entries) -> Digest {
    hash_and_size(previous, entries).0
}

/// As [`hash`], with the bytes of the encoded entries.
fn hash_and_size(previous: Cursor, entries: &Entries) -> (Digest, u64) {
    let mut encoded = Vec::with_capacity(entries.bytes());
    put_varint(&mut encoded, previous.term.0);
    put_varint(&mut encoded, previous.index.0);
    let head = encoded.len();
    for entry in entries {
        encode_entry(&mut encoded, entry);
    }
    let hash = Digest(blake3::derive_key("quorate referred entries", &encoded));
    (hash, (encoded.len() - head) as u64)
}
