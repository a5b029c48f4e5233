//! The periodic comparison of state digests, which only raises an alarm.
//!
//! The leader appends a marker without requesters once per interval, if anything was applied since
//! the last one. Each peer hashes its state at that marker, drops the snapshot and announces the
//! digest. A peer reports the members whose digests differ from its own, until they are equal at a
//! later marker. A released peer skips such a marker.
//!
//! A mismatch stops nothing, unlike one that a catch-up finds ([`super::divergence`]). An
//! application whose states have always differed harmlessly must not halt because of an upgrade.
//!
//! A lost announcement only delays the comparison with that member until the next marker.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::Group;
use crate::{
    cursor::{Cursor, Index},
    entry::{Body, Marker},
    fate::HistoryStatus,
    id::{Digest, Member, PeerId},
    outbox::Outbox,
    state_op::{StateDone, StateOp},
    time::{Now, Time},
    wire::MemberMessage,
};

/// One peer's part in the comparisons of a history.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct DigestComparison {
    /// When the leader appends the next marker.
    pub(super) due: Option<Time>,
    /// The index of the last marker.
    last: Index,
    hashing: Option<Hashing>,
    own: Option<(Cursor, Digest)>,
    /// The last announcement of each member.
    others: BTreeMap<PeerId, (Cursor, Digest)>,
    /// The last marker at which this peer compared its digest with another.
    pub(super) compared: Option<Cursor>,
    /// The members whose digests differed from this peer's when they were last compared.
    pub(super) differing: BTreeSet<PeerId>,
}

#[derive(Clone, Copy, Hash, Debug)]
struct Hashing {
    anchor: Cursor,
    /// Whether the state owes this module a reply to a [`StateOp::Hash`].
    awaits_slice: bool,
    /// Whether the provider has cut at the same anchor. It then hashes and drops the snapshot.
    is_shared: bool,
}

impl DigestComparison {
    /// Records that the provider cuts a snapshot at `anchor`.
    pub(super) fn note_cut(&mut self, anchor: Cursor) {
        if let Some(hashing) = self.hashing.as_mut().filter(|it| it.anchor == anchor) {
            hashing.is_shared = true;
        }
    }

    /// Records that the provider drops its snapshot at `anchor`.
    pub(super) fn note_forgotten(&mut self, anchor: Cursor) {
        self.hashing
            .take_if(|it| it.anchor == anchor && !it.awaits_slice);
    }

    fn compare(&mut self) {
        let Some((anchor, own)) = self.own else {
            return;
        };
        for (peer, (_, digest)) in self.others.iter().filter(|it| it.1.0 == anchor) {
            self.compared = Some(anchor);
            if *digest == own {
                self.differing.remove(peer);
            } else {
                self.differing.insert(*peer);
            }
        }
    }
}

impl Group {
    /// Returns this peer's interval, if it takes part in comparisons.
    fn digest_interval(&self) -> Option<Duration> {
        let interval = self.directory.own.digest_interval;
        interval.filter(|_| !self.profile.one_source)
    }

    /// On the leader: starts the interval once the state has changed.
    #[inline]
    pub(super) fn plan_comparison(&mut self, now: Time) {
        let Some(interval) = self.digest_interval() else {
            self.state_sync.comparison.due = None;
            return;
        };
        let leads = self.raft.as_ref().is_some_and(|raft| raft.is_leader());
        let comparison = &mut self.state_sync.comparison;
        let has_changed = self.applier.handed().index > comparison.last;
        let is_wanted = leads && has_changed && self.history.status() == HistoryStatus::Used;
        let due = comparison.due.unwrap_or_else(|| now.after(interval));
        comparison.due = is_wanted.then_some(due);
    }

    /// On the leader: appends a marker if one is due, unless a member is known not to take part.
    pub(super) fn tick_comparison(&mut self, now: Now, out: &mut Outbox) {
        let due = &mut self.state_sync.comparison.due;
        let (Some(_), Some(raft)) = (due.take_if(|due| *due <= now.time), &mut self.raft) else {
            return;
        };
        let takes_part = |member: &Member| {
            let contact = self.directory.others.get(&member.peer);
            contact.is_none_or(|it| it.profile.digest_interval.is_some())
        };
        let members = raft.configuration().1.members();
        if members.len() > 1 && members.iter().all(takes_part) {
            let marker = Marker {
                requesters: Vec::new(),
                requested_at: now.wall,
            };
            out.mark("comparison.proposed");
            raft.propose(Body::Marker(Box::new(marker)), out);
        }
    }

    /// Starts to hash the state at a marker without requesters, which was just handed to it.
    pub(super) fn on_comparison_marker(&mut self, anchor: Cursor, out: &mut Outbox) {
        let takes_part = self.digest_interval().is_some();
        let comparison = &mut self.state_sync.comparison;
        (comparison.last, comparison.due) = (anchor.index, None);
        if takes_part && comparison.hashing.is_none() {
            comparison.hashing = Some(Hashing {
                anchor,
                awaits_slice: false,
                is_shared: false,
            });
            out.state.push(StateOp::Cut { anchor });
        }
    }

    /// Looks at a reply of the state. Returns true if the reply is not for the provider.
    pub(super) fn on_comparison_done(&mut self, done: &StateDone, out: &mut Outbox) -> bool {
        let comparison = &mut self.state_sync.comparison;
        let Some(hashing) = &mut comparison.hashing else {
            return false;
        };
        let (anchor, is_shared) = (hashing.anchor, hashing.is_shared);
        let (digest, is_own) = match *done {
            StateDone::Cut { anchor: at, .. } if at == anchor => (None, !is_shared),
            StateDone::Hashed { anchor: at, digest } if at == anchor => {
                (digest, std::mem::take(&mut hashing.awaits_slice))
            }
            StateDone::NotCut { anchor: at } if at == anchor => {
                comparison.hashing = None;
                return !is_shared;
            }
            _ => return false,
        };
        let Some(digest) = digest else {
            if !is_shared {
                hashing.awaits_slice = true;
                out.state.push(StateOp::Hash { anchor });
            } else if !self.state_sync.provider.anchors().any(|it| it == anchor) {
                comparison.hashing = None;
            }
            return is_own;
        };
        if !is_shared {
            out.state.push(StateOp::Forget { anchor });
        }
        (comparison.hashing, comparison.own) = (None, Some((anchor, digest)));
        self.compare_digests();
        let announce = |to: &Member| (*to, MemberMessage::Digest { anchor, digest });
        out.member_messages
            .extend(self.presence.linked().iter().map(announce));
        is_own
    }

    /// Takes the digest that another peer has announced.
    pub(super) fn on_announced_digest(&mut self, from: Member, anchor: Cursor, digest: Digest) {
        let others = &mut self.state_sync.comparison.others;
        others.insert(from.peer, (anchor, digest));
        self.compare_digests();
    }

    fn compare_digests(&mut self) {
        let Some(raft) = &self.raft else { return };
        let members = raft.configuration().1.members();
        let is_member = |peer: &PeerId| members.iter().any(|it| it.peer == *peer);
        let comparison = &mut self.state_sync.comparison;
        comparison.others.retain(|peer, _| is_member(peer));
        comparison.differing.retain(is_member);
        comparison.compare();
    }
}
