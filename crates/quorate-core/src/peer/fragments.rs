//! Fragmentation, which lets a large frame resume on the next link.
//!
//! A frame that is still arriving is lost with its link. An entry has up to 1 MiB, and a piece of a
//! snapshot 256 KiB, so a thin link that keeps failing might never deliver one.
//!
//! A peer that has lost a link therefore asks for fragments on each later link, and lists the
//! hashes of the fragments that it holds of incomplete frames. The sender replaces those with
//! references. It cuts a frame from the end, because a repeated entry or piece has a new header. A
//! frame thus resumes under another leader, at another provider and in another snapshot.
//!
//! Invariant: a reassembled frame equals the sent one, whichever peer supplied the held bytes. The
//! receiver hashes them itself, with a key that did not exist when they arrived.
//!
//! Rejected alternative: offsets in the protocol's messages. Appends, delegated appends, relayed
//! entries, tunnels and pieces would each need their own.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::Peer;
use crate::{
    effect::{Effect, Effects, Lane},
    id::{GroupId, LinkId},
    limits,
    wire::{Address, Capabilities, Extension, Fragment, FragmentContent, FragmentHash, Malformed},
};

/// The fragmentation of all links of a peer.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Fragments {
    has_lost_a_link: bool,
    /// The fragments that ended links have left incomplete, the oldest first.
    held: VecDeque<FramePart>,
    /// The links on which this peer has asked for fragments.
    incoming: BTreeMap<LinkId, Incoming>,
    /// The links on which the other side has.
    outgoing: BTreeMap<LinkId, Outgoing>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct FramePart {
    /// A reference must not move one group's bytes into another group.
    group: GroupId,
    lane: Lane,
    bytes: Bytes,
}

#[derive(Clone, Hash, Debug)]
struct Incoming {
    /// The fragments whose hashes were listed. Each serves one reference, so that a sender cannot
    /// multiply its bytes.
    listed: Vec<Option<FramePart>>,
    /// The fragments of incomplete frames, by number.
    pending: BTreeMap<usize, FramePart>,
}

#[derive(Clone, Hash, Debug)]
struct Outgoing {
    exporter: [u8; 32],
    /// The receiver's list, without the hashes that a reference has used.
    listed: Vec<Option<FragmentHash>>,
    next_number: usize,
}

impl Peer {
    /// Asks for fragments on a new link, if an earlier one was lost.
    pub(super) fn request_fragments(&mut self, id: LinkId, effects: &mut Effects) {
        if let Some(link) = self.links.get(id)
            && link.capabilities.contains(Capabilities::FRAGMENTS)
            && self.fragments.has_lost_a_link
        {
            let is_shared = |group| link.proven.contains(&group);
            let hashes = self.fragments.request(id, &link.tls.exporter, is_shared);
            self.extensions
                .push((id, Extension::Resume(hashes).encode()));
            // The request must precede the fetches that the new link causes.
            self.flush_control(effects);
        }
    }

    /// Handles the other side's request for fragments.
    pub(super) fn on_resume(&mut self, id: LinkId, hashes: Vec<FragmentHash>) {
        if let Some(link) = self.links.authenticated_mut(id) {
            self.fragments.on_request(id, link.tls.exporter, hashes);
        }
    }

    /// Returns a received frame unchanged unless it is a fragment, and otherwise the frame that it
    /// completes, if any.
    pub(super) fn reassemble(
        &mut self,
        link: LinkId,
        lane: Lane,
        frame: Bytes,
    ) -> Result<Option<Bytes>, Malformed> {
        if lane == Lane::Control || !self.fragments.incoming.contains_key(&link) {
            return Ok(Some(frame));
        }
        Ok(match Fragment::decode(frame.clone())? {
            None => Some(frame),
            Some(fragment) if self.sender(link, fragment.address).is_none() => None,
            Some(fragment) => self.fragments.receive(link, lane, fragment),
        })
    }
}

impl Fragments {
    /// Sends a frame of an entries lane or of the bulk lane, in fragments if the link needs that.
    #[inline]
    pub(super) fn send(
        &mut self,
        link: LinkId,
        lane: Lane,
        address: Address,
        frame: Bytes,
        effects: &mut Effects,
    ) {
        let count = frame.len().div_ceil(limits::FRAGMENT);
        if count > 2
            && let Some(outgoing) = self.outgoing.get_mut(&link)
            && outgoing.next_number + count <= limits::LINK_FRAGMENTS
        {
            for fragment in outgoing.split(address, lane, &frame) {
                if let FragmentContent::Held(_) = fragment.content {
                    effects.push(Effect::Mark("link.fragment_reused"));
                }
                let frame = fragment.encode();
                effects.push(Effect::Send { link, lane, frame });
            }
        } else {
            effects.push(Effect::Send { link, lane, frame });
        }
    }

    /// Keeps the fragments of a link that has ended. `is_lost` is false for an orderly end.
    pub(super) fn on_link_down(&mut self, link: LinkId, is_lost: bool) {
        self.has_lost_a_link |= is_lost;
        self.outgoing.remove(&link);
        if let Some(incoming) = self.incoming.remove(&link) {
            let pending = incoming.pending.into_values();
            self.held.extend(pending.filter(FramePart::is_reusable));
            let excess = self.held.len().saturating_sub(limits::HELD_FRAGMENTS);
            self.held.drain(..excess);
        }
    }

    /// Expects fragments on `link`, and returns the hashes of those that need not be sent.
    fn request(
        &mut self,
        link: LinkId,
        exporter: &[u8; 32],
        is_shared: impl Fn(GroupId) -> bool,
    ) -> Vec<FragmentHash> {
        // A new link may be up before the end of the old ones is noticed.
        let pending = self.incoming.values().flat_map(|old| old.pending.values());
        let newest_first = self.held.iter().chain(pending).rev();
        let listed = newest_first
            .filter(|fragment| fragment.is_reusable() && is_shared(fragment.group))
            .take(limits::HELD_FRAGMENTS);
        let (hashes, listed) = listed
            .map(|fragment| (fragment.hash(exporter), Some(fragment.clone())))
            .unzip();
        let pending = BTreeMap::new();
        self.incoming.insert(link, Incoming { listed, pending });
        hashes
    }

    fn on_request(&mut self, link: LinkId, exporter: [u8; 32], hashes: Vec<FragmentHash>) {
        self.outgoing.entry(link).or_insert_with(|| Outgoing {
            exporter,
            listed: hashes.into_iter().map(Some).collect(),
            next_number: 0,
        });
    }

    /// Stores a fragment, and returns its frame if that is now complete.
    fn receive(&mut self, link: LinkId, lane: Lane, fragment: Fragment) -> Option<Bytes> {
        let Incoming { listed, pending } = self.incoming.get_mut(&link)?;
        let group = fragment.address.group;
        let received = match fragment.content {
            FragmentContent::Bytes(bytes) => FramePart { group, lane, bytes },
            FragmentContent::Held(position) => {
                let received = listed.get_mut(position)?.take()?;
                if let Some(position) = self.held.iter().position(|held| *held == received) {
                    self.held.remove(position);
                }
                received
            }
        };
        pending.insert(fragment.number, received);
        let parts = pending.range(fragment.frame.clone());
        let parts = parts.filter(|(_, part)| part.group == group && part.lane == lane);
        if parts.count() < fragment.frame.len() {
            return None;
        }
        let parts = pending.extract_if(fragment.frame, |_, _| true);
        let parts = Vec::from_iter(parts.map(|(_, part)| part.bytes));
        let frame = Bytes::from(parts.concat());
        frame.starts_with(&group.0).then_some(frame)
    }
}

impl Outgoing {
    fn split(&mut self, address: Address, lane: Lane, frame: &Bytes) -> Vec<Fragment> {
        let parts = frame.rchunks(limits::FRAGMENT).rev();
        let numbers = self.next_number..self.next_number + parts.len();
        self.next_number = numbers.end;
        let fragment = |(number, part)| Fragment {
            address,
            frame: numbers.clone(),
            number,
            content: self.content_of(FramePart {
                group: address.group,
                lane,
                bytes: frame.slice_ref(part),
            }),
        };
        numbers.clone().zip(parts).map(fragment).collect()
    }

    fn content_of(&mut self, part: FramePart) -> FragmentContent {
        let hash = Some(part.hash(&self.exporter));
        let Some(position) = self.listed.iter().position(|listed| *listed == hash) else {
            return FragmentContent::Bytes(part.bytes);
        };
        self.listed[position] = None;
        FragmentContent::Held(position)
    }
}

impl FramePart {
    /// Returns false for the short fragment with a frame's header, which no later frame repeats.
    fn is_reusable(&self) -> bool {
        self.bytes.len() == limits::FRAGMENT
    }

    /// Returns the hash for the link whose TLS session has this exporter.
    fn hash(&self, exporter: &[u8; 32]) -> FragmentHash {
        let mut hasher = blake3::Hasher::new_derive_key("quorate fragment");
        hasher.update(exporter).update(&self.group.0);
        hasher.update(&[u8::from(self.lane == Lane::Bulk)]);
        let mut hash = FragmentHash::default();
        hasher.update(&self.bytes).finalize_xof().fill(&mut hash);
        hash
    }
}

#[cfg(test)]
mod tests;
