//! Checks Log Matching, Leader Completeness and the log's part of State Machine Safety, with a hash
//! chain (Raft, figure 3).
//!
//! An entry's *link* is a hash of the entry and of the previous link. Two logs with equal links at
//! one index are therefore equal up to that index, which takes one comparison. The first peer that
//! holds an entry (index, term) defines its link, and all other peers must match it. Likewise, the
//! first peer that commits an index defines the committed link.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::{Cursor, Entry, GenesisId, GroupView, Index, Term};

use crate::{
    trace::hash_entry,
    util::{hash::Rolling, text::text, violation::Found},
};

/// The links of one history's entries, from all peers' logs.
#[derive(Debug)]
pub(crate) struct Matching {
    genesis: GenesisId,
    /// The first entry that was seen at each index, starting at index 1.
    links: Vec<(Term, u128)>,
    /// The entries of other terms at those indexes.
    others: BTreeMap<(Index, Term), u128>,
    committed: Vec<(Term, u128)>,
    /// The latest entries of `links`, cached to avoid hashing them again.
    recent: VecDeque<Seen>,
    scratch: Vec<u8>,
}

/// An entry, with the previous link and its own.
#[derive(Debug)]
struct Seen {
    before: u128,
    entry: Entry,
    link: u128,
}

/// The number of cached entries. Most logs end within this range.
const RECENT: usize = 2_048;

/// A peer's log at its last check, for one run of its process.
#[derive(Debug, Default)]
pub(crate) struct Mirror {
    base: Cursor,
    base_link: Option<u128>,
    links: VecDeque<(Term, u128)>,
    commit: Index,
}

impl Mirror {
    fn last(&self) -> Cursor {
        match self.links.back() {
            Some((term, _)) => {
                Cursor::new(*term, Index(self.base.index.0 + self.links.len() as u64))
            }
            None => self.base,
        }
    }

    fn link_at(&self, index: Index) -> Option<u128> {
        if index == self.base.index {
            return self.base_link;
        }
        let offset = index.0.checked_sub(self.base.index.0 + 1)?;
        let (_, link) = self.links.get(usize::try_from(offset).ok()?)?;
        Some(*link)
    }
}

impl Matching {
    /// Starts with nothing known of `genesis`.
    pub(crate) fn new(genesis: GenesisId) -> Self {
        Self {
            genesis,
            links: Vec::new(),
            others: BTreeMap::new(),
            committed: Vec::new(),
            recent: VecDeque::new(),
            scratch: Vec::new(),
        }
    }

    /// Makes a recovered history's log start after `base`, with everything up to there committed.
    pub(crate) fn start_at(&mut self, base: Cursor) {
        self.links = vec![(base.term, 0); usize::try_from(base.index.0).unwrap_or(0)];
        self.committed.clone_from(&self.links);
    }

    /// Returns the highest index that any peer has committed.
    pub(crate) fn committed(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// Checks a peer's log, and passes newly committed entries to `commit`.
    pub(crate) fn observe(
        &mut self,
        mirror: &mut Mirror,
        view: &GroupView<'_>,
        commit: impl FnMut(Cursor, &Entry),
    ) -> Result<(), Found> {
        if mirror.base != view.base || mirror.last() != view.last {
            self.follow(mirror, view)?;
        }
        if mirror.commit != view.commit {
            self.commit(mirror, view, commit)?;
        }
        Ok(())
    }

    /// Checks every entry of a peer's log against the known links.
    ///
    /// The incremental check would miss an entry that was changed in place.
    pub(crate) fn verify(&mut self, view: &GroupView<'_>) -> Result<(), Found> {
        let mut fresh = Mirror::default();
        self.follow(&mut fresh, view)
    }

    fn follow(&mut self, mirror: &mut Mirror, view: &GroupView<'_>) -> Result<(), Found> {
        if mirror.base != view.base || mirror.base_link.is_none() {
            self.rebase(mirror, view.base)?;
        }
        let reach = mirror.links.len().min(view.entries.len());
        let mut kept = reach;
        while kept > 0 && mirror.links[kept - 1].0 != view.entries[kept - 1].term {
            kept -= 1;
        }
        let kept_to = Index(mirror.base.index.0 + kept as u64);
        if kept < mirror.links.len() && kept_to < mirror.commit {
            return Err(Found::new(
                "committed-immutable",
                text!(
                    "the log was truncated to {}, but is committed up to {}",
                    kept_to,
                    mirror.commit
                ),
            ));
        }
        mirror.links.truncate(kept);
        let mut link = mirror.link_at(kept_to).unwrap_or_default();
        let mut index = kept_to;
        for entry in view.entries.iter_from(kept) {
            index = index.next();
            let before = link;
            link = self.link(before, index, entry);
            if self.learn(before, index, entry, link) != link {
                return Err(Found::new(
                    "log-matching",
                    text!(
                        "two logs differ at or before {}, where both have an entry of {}",
                        index,
                        entry.term
                    ),
                ));
            }
            mirror.links.push_back((entry.term, link));
        }
        Ok(())
    }

    /// Returns the link of an entry that some peer has held.
    fn known(&self, index: Index, term: Term) -> Option<u128> {
        let first = self
            .links
            .get(usize::try_from(index.0.checked_sub(1)?).ok()?);
        match first {
            Some((seen, link)) if *seen == term => Some(*link),
            _ => self.others.get(&(index, term)).copied(),
        }
    }

    /// Returns an entry's known link. If the entry is new, records and returns `link`.
    fn learn(&mut self, before: u128, index: Index, entry: &Entry, link: u128) -> u128 {
        if let Some(known) = self.known(index, entry.term) {
            return known;
        }
        // A peer that holds an entry has held all earlier ones, so `links` has no gaps.
        if index.0 == self.links.len() as u64 + 1 {
            self.links.push((entry.term, link));
            if self.recent.len() == RECENT {
                self.recent.pop_front();
            }
            let entry = entry.clone();
            self.recent.push_back(Seen {
                before,
                entry,
                link,
            });
        } else {
            self.others.insert((index, entry.term), link);
        }
        link
    }

    /// Moves a mirror's base to where its log now starts.
    fn rebase(&self, mirror: &mut Mirror, base: Cursor) -> Result<(), Found> {
        let link = if base == Cursor::ZERO {
            let mut start = Rolling::new(1);
            start.bytes(&self.genesis.0);
            start.value()
        } else {
            match self.known(base.index, base.term) {
                Some(link) => link,
                None => {
                    return Err(Found::new(
                        "log-matching",
                        text!("the log starts after {}, an entry that no peer had", base),
                    ));
                }
            }
        };
        let gone = base.index.since(mirror.base.index);
        if mirror.link_at(base.index) == Some(link) && base.index >= mirror.base.index {
            mirror.links.drain(..usize::try_from(gone).unwrap_or(0));
        } else {
            mirror.links.clear();
        }
        mirror.base = base;
        mirror.base_link = Some(link);
        Ok(())
    }

    fn commit(
        &mut self,
        mirror: &mut Mirror,
        view: &GroupView<'_>,
        mut commit: impl FnMut(Cursor, &Entry),
    ) -> Result<(), Found> {
        mirror.commit = view.commit;
        let known = view.commit.min(self.committed());
        if let Some(link) = mirror.link_at(known)
            && known.0 > 0
            && link != self.committed[usize::try_from(known.0 - 1).unwrap_or(0)].1
        {
            return Err(Found::new(
                "committed-same",
                text!(
                    "another peer committed a different entry at or before {}",
                    known
                ),
            ));
        }
        while self.committed() < view.commit {
            let index = self.committed().next();
            let offset = index.0.checked_sub(view.base.index.0 + 1);
            let entry = offset
                .and_then(|offset| usize::try_from(offset).ok())
                .and_then(|offset| view.entries.get(offset));
            let (Some(entry), Some(link)) = (entry, mirror.link_at(index)) else {
                return Err(Found::new(
                    "committed-same",
                    text!(
                        "this peer is the first to commit {}, but its log lacks that entry",
                        index
                    ),
                ));
            };
            self.committed.push((entry.term, link));
            commit(Cursor::new(entry.term, index), entry);
        }
        Ok(())
    }

    /// Computes the link of the entry at `index`, given the previous link.
    fn link(&mut self, before: u128, index: Index, entry: &Entry) -> u128 {
        // An equal entry after an equal link has the same link, and comparing is cheaper than
        // hashing.
        let back = (self.links.len() as u64).checked_sub(index.0);
        let place = back.and_then(|back| self.recent.len().checked_sub(1 + back as usize));
        if let Some(seen) = place.and_then(|place| self.recent.get(place))
            && seen.before == before
            && seen.entry == *entry
        {
            return seen.link;
        }
        let mut link = Rolling::resume(before);
        hash_entry(&mut link, &mut self.scratch, entry);
        link.value()
    }
}
