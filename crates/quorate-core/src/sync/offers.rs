//! The snapshot offers that a session has received, and the rules for trusting them.
//!
//! An offer is only a claim. It becomes usable under two conditions:
//!
//! - A leader *authorizes* the anchor: it is committed, and the leader still has the entries after
//!   it.
//! - Enough voters state the same digest: a majority, or the leader and one other voter.
//!
//! The leader may be the only one to answer, because its followers are down or the requester is
//! needed for the quorum. Waiting for a second digest could then take for ever. So after a timeout
//! the leader's digest alone is accepted and reported as unconfirmed, unless a voter states a
//! different one.
//!
//! Learners may serve a snapshot, but their digests do not count, because no commit depended on
//! them.
//!
//! A snapshot that cannot fit into this peer's memory is trusted, but never chosen.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    canary::{Canary, Planted},
    cursor::{Cursor, Term},
    id::{Digest, Member},
    limits,
    time::Time,
};

/// The most `Authorize` requests per retry interval. Honest providers never cause as many, and the
/// limit bounds the requests that a hostile provider can cause.
const AUTHORIZE_REQUESTS: usize = 8;

/// A provider's description of its snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SnapshotMeta {
    /// The number of items in the snapshot.
    pub items: u64,
    /// The size of the snapshot's keys and values, in bytes.
    pub bytes: u64,
    /// The snapshot's root digest.
    pub digest: Digest,
}

/// A snapshot that may be restored.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Choice {
    pub(super) anchor: Cursor,
    pub(super) meta: SnapshotMeta,
    /// Whether enough voters state the digest.
    pub(super) confirmed: bool,
    /// The number of providers that can serve it now.
    pub(super) providers: usize,
}

/// All offers that one session has received.
#[derive(Clone, Hash, Debug)]
pub(super) struct Offers {
    /// Anchors at or below this are of no use.
    have: Cursor,
    /// How long to wait for a second voter to confirm the leader's digest.
    timeout: Duration,
    /// Whether equal states have equal digests.
    canonical: bool,
    /// The size of the largest snapshot that may be chosen.
    pub(super) most_bytes: u64,
    pub(super) planted: Planted,
    anchors: BTreeMap<Cursor, Anchor>,
    /// The start of the current rate-limit window, and the `Authorize` requests sent in it.
    window: (Time, usize),
}

#[derive(Clone, Hash, Debug, Default)]
struct Anchor {
    stated: BTreeMap<Member, (SnapshotMeta, Time)>,
    authority: Option<Authority>,
    /// Whether the leader refused the anchor.
    refused: bool,
    /// When the leader was last asked about it.
    asked: Option<Time>,
}

#[derive(Clone, Hash, Debug)]
struct Authority {
    term: Term,
    voters: Vec<Member>,
    since: Time,
}

impl Offers {
    pub(super) fn new(have: Cursor, timeout: Duration, canonical: bool) -> Self {
        Self {
            have,
            timeout,
            canonical,
            most_bytes: u64::MAX,
            planted: Planted::default(),
            anchors: BTreeMap::new(),
            window: (Time(0), 0),
        }
    }

    pub(super) fn clear(&mut self) {
        self.anchors.clear();
    }

    /// Records an offer. Returns false if its anchor is too old or out of range.
    ///
    /// Each provider is limited to as many anchors as it can keep snapshots, so a hostile provider
    /// evicts only its own offers. The `chosen` anchor is never evicted.
    pub(super) fn state(
        &mut self,
        now: Time,
        from: Member,
        anchor: Cursor,
        meta: SnapshotMeta,
        chosen: Option<Cursor>,
    ) -> bool {
        if !self.is_of_use(anchor) {
            return false;
        }
        let mine: Vec<Cursor> = self
            .anchors
            .iter()
            .filter(|(other, a)| **other != anchor && a.stated.contains_key(&from))
            .map(|(other, _)| *other)
            .collect();
        if mine.len() >= limits::SNAPSHOTS
            && let Some(oldest) = mine.into_iter().find(|other| Some(*other) != chosen)
        {
            self.withdraw(oldest, from);
        }
        let entry = self.entry(anchor, chosen);
        let stated = entry.stated.entry(from).or_insert((meta, now));
        if stated.0 != meta {
            *stated = (meta, now);
        }
        true
    }

    fn is_of_use(&self, anchor: Cursor) -> bool {
        anchor.index > self.have.index && anchor.index.0 <= limits::LAST_INDEX
    }

    /// Removes an offer.
    pub(super) fn withdraw(&mut self, anchor: Cursor, from: Member) {
        if let Some(entry) = self.anchors.get_mut(&anchor) {
            entry.stated.remove(&from);
        }
    }

    /// Records the leader's verdict on an anchor.
    pub(super) fn authorize(
        &mut self,
        now: Time,
        anchor: Cursor,
        term: Term,
        good: bool,
        voters: &[Member],
        chosen: Option<Cursor>,
    ) {
        if !self.is_of_use(anchor) {
            return;
        }
        let entry = self.entry(anchor, chosen);
        // A chosen anchor was committed, and stays useful without the entries after it.
        let good = good || (chosen == Some(anchor) && entry.authority.is_some());
        entry.refused = !good;
        if good {
            let since = entry.authority.as_ref().map_or(now, |a| a.since);
            entry.authority = Some(Authority {
                term,
                voters: voters.iter().copied().take(2 * limits::VOTERS).collect(),
                since,
            });
        }
    }

    /// Drops the offers before `anchor`. Their snapshots have expired earlier than the one that the
    /// session has just lost.
    pub(super) fn forget_older(&mut self, anchor: Cursor) {
        self.anchors.retain(|other, _| *other >= anchor);
    }

    /// Clears refusals and retry timers, because a new leader may answer differently.
    pub(super) fn forget_answers(&mut self) {
        for anchor in self.anchors.values_mut() {
            anchor.refused = false;
            anchor.asked = None;
        }
    }

    /// Returns the anchors that the leader of `term` should be asked to authorize now, and records
    /// them as asked.
    ///
    /// The anchors with the most offers come first, so forged anchors wait.
    pub(super) fn questions(
        &mut self,
        now: Time,
        term: Term,
        retry: Duration,
        chosen: Option<Cursor>,
    ) -> Vec<Cursor> {
        if self.window.0.after(retry) <= now {
            self.window = (now, 0);
        }
        let mut due: Vec<(usize, Cursor)> = self
            .anchors
            .iter()
            .filter(|(cursor, anchor)| {
                anchor.is_open(**cursor, term, chosen)
                    && anchor.asked.is_none_or(|asked| asked.after(retry) <= now)
            })
            .map(|(cursor, anchor)| (anchor.stated.len(), *cursor))
            .collect();
        due.sort_unstable_by_key(|(stated, cursor)| (std::cmp::Reverse(*stated), *cursor));
        due.truncate(AUTHORIZE_REQUESTS.saturating_sub(self.window.1));
        self.window.1 += due.len();
        for (_, cursor) in &due {
            if let Some(anchor) = self.anchors.get_mut(cursor) {
                anchor.asked = Some(now);
            }
        }
        due.into_iter().map(|(_, cursor)| cursor).collect()
    }

    /// Tells whether a leader has named this member as a voter.
    pub(super) fn is_voter(&self, member: Member) -> bool {
        let authorities = self.anchors.values().filter_map(|it| it.authority.as_ref());
        authorities
            .into_iter()
            .any(|authority| authority.voters.contains(&member))
    }

    /// Returns the best snapshot to restore, excluding the anchor `but`.
    ///
    /// The order of preference is: confirmed, most providers, newest.
    pub(super) fn choose(
        &self,
        now: Time,
        leader: Option<Member>,
        but: Option<Cursor>,
        usable: impl Fn(Member) -> bool,
    ) -> Option<Choice> {
        self.anchors
            .keys()
            .filter(|anchor| Some(**anchor) != but)
            .filter_map(|anchor| self.judge(now, leader, *anchor, &usable))
            .filter(|choice| choice.providers > 0 && choice.meta.bytes <= self.most_bytes)
            .max_by_key(|choice| (choice.confirmed, choice.providers, choice.anchor))
    }

    /// Returns the size of the newest trusted snapshot, if that is too large to be chosen.
    pub(super) fn oversized(&self, now: Time, leader: Option<Member>) -> Option<u64> {
        let mut anchors = self.anchors.keys().rev();
        let newest = anchors.find_map(|anchor| self.judge(now, leader, *anchor, |_| true))?;
        Some(newest.meta.bytes).filter(|bytes| *bytes > self.most_bytes)
    }

    /// Returns the trusted snapshot at `anchor`, if there is one.
    pub(super) fn judge(
        &self,
        now: Time,
        leader: Option<Member>,
        anchor: Cursor,
        usable: impl Fn(Member) -> bool,
    ) -> Option<Choice> {
        let entry = self.anchors.get(&anchor).filter(|entry| !entry.refused)?;
        let authority = entry.authority.as_ref()?;
        let any = entry.stated.values().next().map(|(meta, _)| *meta);
        let any = any.filter(|_| self.planted.has(Canary::OneOfferTrusted));
        let accepted = entry.majority(authority).or(any).map(|meta| (meta, true));
        let (meta, confirmed) = accepted.or_else(|| {
            let (meta, since) = entry.leader_offer(leader, authority)?;
            // The leader's earlier incarnation is not an independent witness, because it ran the
            // same program on the same hardware.
            let second = authority.voters.iter().any(|voter| {
                Some(voter.peer) != leader.map(|it| it.peer)
                    && entry
                        .stated
                        .get(voter)
                        .is_some_and(|(other, _)| *other == meta)
            });
            let differs = |voter| entry.stated.get(voter).is_some_and(|it| it.0 != meta);
            let contested = self.canonical && authority.voters.iter().any(differs);
            (second || (!contested && since.after(self.timeout) <= now)).then_some((meta, second))
        })?;
        let providers = self
            .providers_of(anchor, meta)
            .filter(|m| usable(*m))
            .count();
        Some(Choice {
            anchor,
            meta,
            confirmed,
            providers,
        })
    }

    /// Returns the members that offer `meta` at `anchor`.
    pub(super) fn providers_of(
        &self,
        anchor: Cursor,
        meta: SnapshotMeta,
    ) -> impl Iterator<Item = Member> + '_ {
        self.offers_at(anchor)
            .filter(move |(_, other)| *other == meta)
            .map(|(member, _)| member)
    }

    /// Returns all offers at `anchor`.
    pub(super) fn offers_at(
        &self,
        anchor: Cursor,
    ) -> impl Iterator<Item = (Member, SnapshotMeta)> + '_ {
        self.anchors
            .get(&anchor)
            .into_iter()
            .flat_map(|entry| &entry.stated)
            .map(|(member, (meta, _))| (*member, *meta))
    }

    /// Tells whether anything was offered that may still be chosen.
    pub(super) fn has_candidates(&self) -> bool {
        self.anchors
            .values()
            .any(|entry| !entry.refused && !entry.stated.is_empty())
    }

    /// Returns the next time at which an unconfirmed digest is accepted or an `Authorize` request
    /// is due.
    pub(super) fn deadline(
        &self,
        now: Time,
        leader: Option<Member>,
        term: Term,
        retry: Duration,
        chosen: Option<Cursor>,
    ) -> Option<Time> {
        let room = match self.window {
            (_, asked) if asked < AUTHORIZE_REQUESTS => Time(0),
            (began, _) => began.after(retry),
        };
        self.anchors
            .iter()
            .flat_map(|(cursor, entry)| {
                let word = entry
                    .authority
                    .as_ref()
                    .and_then(|authority| entry.leader_offer(leader, authority))
                    .map(|(_, since)| since.after(self.timeout));
                let again = leader
                    .filter(|_| entry.is_open(*cursor, term, chosen))
                    .map(|_| {
                        entry
                            .asked
                            .map_or(now, |asked| asked.after(retry))
                            .max(room)
                    });
                [word.filter(|at| *at > now), again]
            })
            .flatten()
            .min()
    }

    /// Returns the entry for `anchor`, and creates it if needed. At the limit, evicts the oldest.
    fn entry(&mut self, anchor: Cursor, chosen: Option<Cursor>) -> &mut Anchor {
        let keep = |cursor: &Cursor| *cursor == anchor || Some(*cursor) == chosen;
        self.anchors
            .retain(|cursor, entry| keep(cursor) || !entry.stated.is_empty() || entry.refused);
        if self.anchors.len() >= limits::ANCHORS
            && let Some(oldest) = self.anchors.keys().find(|cursor| !keep(cursor)).copied()
        {
            self.anchors.remove(&oldest);
        }
        self.anchors.entry(anchor).or_default()
    }
}

impl Anchor {
    /// Tells whether the leader of `term` still has to say whether this anchor is good.
    fn is_open(&self, cursor: Cursor, term: Term, chosen: Option<Cursor>) -> bool {
        let answered = self.authority.as_ref().map(|authority| authority.term);
        !self.refused
            && match answered {
                None => !self.stated.is_empty() || Some(cursor) == chosen,
                Some(answered) => Some(cursor) == chosen && answered < term,
            }
    }

    /// Returns the snapshot that a majority of the voters offers, if any.
    fn majority(&self, authority: &Authority) -> Option<SnapshotMeta> {
        let stated = |voter: &Member| self.stated.get(voter).map(|(meta, _)| *meta);
        authority.voters.iter().filter_map(stated).find(|meta| {
            let votes = authority.voters.iter().filter_map(stated);
            votes.filter(|other| other == meta).count() > authority.voters.len() / 2
        })
    }

    /// Returns the leader's offer, and the time since which it is both offered and authorized.
    fn leader_offer(
        &self,
        leader: Option<Member>,
        authority: &Authority,
    ) -> Option<(SnapshotMeta, Time)> {
        let (meta, since) = self.stated.get(&leader?)?;
        Some((*meta, (*since).max(authority.since)))
    }
}
