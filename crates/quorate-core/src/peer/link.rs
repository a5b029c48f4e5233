//! The links of one peer: handshakes, the choice between duplicate links, and dialing.
//!
//! **Handshake.** Each side sends one `Hello` at once, with proofs of its groups' keys. A proof is
//! bound to the TLS session and to its sender. Until the other side has proven a shared group, it
//! is unauthenticated and only its handshake is read. Proofs that do not fit into the `Hello`, and
//! those of groups opened later, follow as `Prove`.
//!
//! **Duplicates.** Two peers that dial each other at once have two links. Both sides keep the one
//! that the lower key dialed. In every other case the newer link is kept: a peer dials only when it
//! has no link, so it has lost the older one. The times of the two handshakes tell the cases apart.
//! Silence would not, because a working link between two followers carries no frames.
//!
//! Messages in flight on the other link still matter: the outcome of a forwarded command is sent
//! only once, and its loss makes the write's result unknown. That link is therefore *superseded*.
//! Nothing more is sent on it, but it is read until earlier messages have had time to arrive.

mod dialing;
mod release;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use self::{dialing::Known, release::LinkUse};
use super::{
    keys::{Identity, Keys, ProofVerdict, TlsSession},
    round_trip::RoundTrip,
};
use crate::{
    boot::{Boot, Lineage},
    canary::Canary,
    effect::CloseCode,
    group::links::Need,
    id::{GroupId, Incarnation, LinkId, Member, PeerId},
    limits,
    random::Random,
    time::Time,
    wire::{Capabilities, Control, Hello, PROTOCOL_VERSION, Proof},
};

/// How long the peer with the higher key waits for the other one to dial.
const DIAL_DELAY: Duration = Duration::from_millis(60);
/// The first backoff after a failed dial or a lost link. It doubles up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// The maximum backoff for a peer whose links end without a proof, and so shares no group.
const UNAUTHENTICATED_BACKOFF: Duration = Duration::from_secs(60);

/// How long an unauthenticated peer may take to prove a group's key.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time between the links of two simultaneous dials, which is the timeout of a dial.
/// A link that was lost to an idle timeout is older.
const SIMULTANEOUS: Duration = Duration::from_secs(5);

/// How long a superseded link is still read. A round trip of a slow link lets its messages arrive,
/// and lets the other side choose the same link.
const DRAINING: Duration = Duration::from_secs(1);

/// One connection.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Link {
    pub(crate) peer: PeerId,
    pub(super) tls: TlsSession,
    /// Whether the other side is on this machine, or the application has named it explicitly.
    pub(crate) invited: bool,
    up_at: Time,
    /// The other side's incarnation, from its `Hello`.
    pub(crate) incarnation: Option<Incarnation>,
    /// The other side's boots, from its `Hello`.
    lineage: Option<Lineage>,
    /// Whether the other side runs from a copied directory. Only its handshake is then read.
    barred: bool,
    /// When another link to the same incarnation replaced this one.
    superseded: Option<Time>,
    /// The received proofs, including those of groups that are not open here yet.
    pub(super) proofs: Vec<Proof>,
    /// The number of proofs of secrets that this side has sent.
    secret_proofs: usize,
    /// The groups whose key the other side has proven, and to which it is admitted.
    pub(crate) proven: BTreeSet<GroupId>,
    /// The capabilities that both sides have; none before the other side's `Hello`.
    pub(crate) capabilities: Capabilities,
    pub(crate) round_trip: RoundTrip,
    usage: LinkUse,
    /// The messages that are sent when the peer settles.
    outbox: Vec<Control>,
}

/// The result of a handshake message.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Greeting {
    /// The groups that the message has proven.
    pub(crate) proven: Vec<GroupId>,
    /// Whether they are the first ones on this link.
    pub(crate) first: bool,
}

impl Link {
    /// Returns true if the link is unauthenticated or barred, and so will time out.
    fn is_idle(&self) -> bool {
        self.proven.is_empty() || self.barred
    }

    /// Returns true if the link was authenticated, and is not the duplicate of a simultaneous dial.
    pub(crate) fn was_used(&self) -> bool {
        let has_lasted = |replaced: Time| replaced.since(self.up_at) > HANDSHAKE_TIMEOUT;
        !self.is_idle() && self.superseded.is_none_or(has_lasted)
    }

    pub(crate) fn is_barred(&self) -> bool {
        self.barred
    }

    /// Returns when the link is to be closed, and why, if nothing changes until then.
    fn overdue_at(&self) -> Option<(Time, CloseCode)> {
        if let Some(since) = self.superseded {
            return Some((since.after(DRAINING), CloseCode::Duplicate));
        }
        let ends = self.up_at.after(HANDSHAKE_TIMEOUT);
        self.is_idle().then_some((ends, CloseCode::Stranger))
    }

    /// Returns this side's proofs for `group`.
    fn prove(&mut self, keys: &Keys, group: GroupId) -> Vec<Proof> {
        let mut proofs = keys.secret_proofs(group, &self.tls);
        proofs.truncate(limits::SECRET_PROOFS - self.secret_proofs);
        self.secret_proofs += proofs.len();
        proofs.extend(keys.proof(group, &self.tls));
        proofs
    }

    /// Returns whether the proofs from position `since` on admit the other side to `group`, or
    /// `None` if they are for other groups.
    fn verdict(&self, keys: &Keys, group: GroupId, since: usize) -> Option<Result<(), CloseCode>> {
        let proofs = self.proofs[since..].iter();
        match proofs.map(|it| keys.judge(group, &self.tls, it)).max()? {
            ProofVerdict::Proven => Some(keys.admit(group, self)),
            ProofVerdict::Wrong => Some(Err(CloseCode::WrongKey)),
            ProofVerdict::Other => None,
        }
    }

    /// Checks the proofs from position `since` on against `groups`.
    fn check(
        &mut self,
        keys: &Keys,
        groups: impl Iterator<Item = GroupId>,
        since: usize,
    ) -> Result<Greeting, CloseCode> {
        let was = self.proven.len();
        let mut refusal = None;
        let mut proven = Vec::new();
        for group in groups {
            if self.proven.contains(&group) {
                continue;
            }
            match self.verdict(keys, group, since) {
                Some(Ok(())) => {
                    self.proven.insert(group);
                    proven.push(group);
                }
                Some(Err(code)) => refusal = refusal.max(Some(code)),
                None => {}
            }
        }
        // After a full `Hello`, more proofs may follow.
        let is_final = self.proven.is_empty() && self.proofs.len() < limits::HELLO_PROOFS;
        if let Some(code) = refusal.filter(|_| is_final) {
            return Err(code);
        }
        Ok(Greeting {
            first: was == 0 && !proven.is_empty(),
            proven,
        })
    }
}

/// All links of one peer.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Links {
    identity: Identity,
    announced: Capabilities,
    links: BTreeMap<LinkId, Link>,
    /// The link that carries messages to a peer: authenticated, and the survivor.
    routes: BTreeMap<PeerId, LinkId>,
    known: BTreeMap<PeerId, Known>,
    /// The times of the next dial or release, and of the next link timeout. They are cached,
    /// because every step reads them and links rarely change.
    dial_at: Time,
    overdue_at: Time,
    /// When a queued dial may start.
    dequeue_at: Time,
    /// When the next peer that has long been absent may be dialed.
    shared_backoff: Time,
    /// Whether every group has a leader, so that no dial is for the end of an outage.
    has_leaders: bool,
    /// Whether any link has queued messages. Cached, because every settle reads it.
    has_queued: bool,
}

/// The result of [`Links::route`].
#[derive(Clone, Copy, Hash, Debug)]
pub(crate) struct Rerouted {
    pub(crate) member: Member,
    /// A link to close at once: one to an earlier process, or an earlier superseded one.
    pub(crate) close: Option<LinkId>,
    /// Whether there was no route before.
    pub(crate) new: bool,
    /// Whether the route changed at all.
    pub(crate) changed: bool,
    /// Whether the previous route led to an earlier process of the peer.
    pub(crate) restarted: bool,
}

/// A connection that has just come up; the fields are those of [`crate::Input::LinkUp`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewLink {
    pub(crate) peer: PeerId,
    pub(crate) dialed: bool,
    pub(crate) invited: bool,
    pub(crate) exporter: [u8; 32],
}

impl Links {
    pub(crate) fn new(identity: Identity) -> Self {
        Self {
            identity,
            announced: Capabilities::SUPPORTED,
            links: BTreeMap::new(),
            routes: BTreeMap::new(),
            known: BTreeMap::new(),
            dial_at: Time::NEVER,
            overdue_at: Time::NEVER,
            dequeue_at: Time(0),
            shared_backoff: Time(0),
            has_leaders: false,
            has_queued: false,
        }
    }

    /// Adds capabilities to those that new links announce.
    pub(crate) fn announce(&mut self, more: Capabilities) {
        self.announced = self.announced.union(more);
    }

    /// Removes capabilities from those that new links announce.
    pub(crate) fn withhold(&mut self, some: Capabilities) {
        self.announced = self.announced.without(some);
    }

    /// Recomputes the cached fields. Every change to `links` or `known` must end with this call.
    fn refresh(&mut self) {
        let linked = self.linked();
        let dials = self
            .known
            .iter()
            .filter(|(peer, _)| !linked.contains(*peer))
            .map(
                |(_, known)| match known.is_queued && known.need != Need::Now {
                    true => known.due_at().max(self.dequeue_at),
                    false => known.due_at(),
                },
            );
        let releases = self.links.values().filter_map(|link| link.usage.deadline());
        self.dial_at = dials.chain(releases).min().unwrap_or(Time::NEVER);
        let ends = self.links.values().filter_map(Link::overdue_at);
        self.overdue_at = ends.map(|(at, _)| at).min().unwrap_or(Time::NEVER);
        self.has_queued = self.links.values().any(|link| !link.outbox.is_empty());
    }

    /// Registers a new connection, and queues the `Hello`.
    pub(crate) fn up(&mut self, now: Time, id: LinkId, new: NewLink, keys: &Keys) {
        let NewLink {
            peer,
            dialed,
            invited,
            exporter,
        } = new;
        if let Some(known) = self.known.get_mut(&peer) {
            (known.is_queued, known.is_released) = (false, false);
        }
        if dialed {
            self.end_dial(peer, now);
        }
        let unbound = self.identity.planted.has(Canary::UnboundProof);
        let exporter = if unbound { [0; 32] } else { exporter };
        let mut link = Link {
            peer,
            tls: TlsSession { exporter, dialed },
            invited,
            up_at: now,
            incarnation: None,
            lineage: None,
            barred: false,
            superseded: None,
            proofs: Vec::new(),
            secret_proofs: 0,
            proven: BTreeSet::new(),
            capabilities: Capabilities::NONE,
            round_trip: RoundTrip::default(),
            usage: LinkUse::Needed,
            outbox: Vec::new(),
        };
        let mut proofs = Vec::from_iter(keys.groups().flat_map(|it| link.prove(keys, it)));
        // A peer of release 0.1.0 counts the announcement as a proof, and closes the link beyond
        // `GROUPS` proofs.
        let announces = proofs.len() < limits::GROUPS || !keys.admissions.is_empty();
        let room = limits::HELLO_PROOFS - usize::from(announces);
        let more = proofs.split_off(proofs.len().min(room));
        proofs.extend(announces.then(|| self.announced.announcement()));
        let Identity {
            me,
            network,
            lineage,
            planted: _,
        } = self.identity.clone();
        link.outbox.push(Control::Hello(Hello {
            version: PROTOCOL_VERSION,
            network,
            incarnation: me.incarnation,
            lineage,
            proofs,
        }));
        link.outbox.extend(more.into_iter().map(Control::Prove));
        self.links.insert(id, link);
        self.refresh();
    }

    /// Handles the other side's `Hello`.
    pub(crate) fn on_hello(
        &mut self,
        id: LinkId,
        hello: Hello,
        keys: &Keys,
    ) -> Result<Greeting, CloseCode> {
        let network = self.identity.network;
        let link = self.links.get_mut(&id).ok_or(CloseCode::Misbehaved)?;
        let capabilities = self.announced.negotiate(&hello);
        let capabilities = capabilities.ok_or(CloseCode::UnknownVersion)?;
        if hello.network != network {
            return Err(CloseCode::WrongNetwork);
        }
        if link.incarnation.is_some() {
            return Err(CloseCode::Misbehaved);
        }
        link.incarnation = Some(hello.incarnation);
        link.capabilities = capabilities;
        link.lineage = Some(hello.lineage);
        link.proofs = hello.proofs;
        if let Some(known) = self.known.get_mut(&link.peer) {
            known.answered = true;
        }
        let greeting = link.check(keys, keys.groups(), 0);
        let peer = link.peer;
        self.end_handshake(peer);
        self.refresh();
        greeting
    }

    /// Handles the proof of one more group.
    pub(crate) fn on_prove(
        &mut self,
        id: LinkId,
        proof: Proof,
        keys: &Keys,
    ) -> Result<Greeting, CloseCode> {
        let link = self.links.get_mut(&id).ok_or(CloseCode::Misbehaved)?;
        // The announcement of capabilities is one more proof.
        let most = limits::GROUPS + limits::SECRET_PROOFS;
        if link.incarnation.is_none() || link.proofs.len() > most {
            return Err(CloseCode::Misbehaved);
        }
        link.proofs.push(proof);
        let greeting = link.check(keys, keys.groups(), link.proofs.len() - 1)?;
        // An unauthenticated peer may send thousands of useless proofs.
        if !greeting.proven.is_empty() {
            self.refresh();
        }
        Ok(greeting)
    }

    /// Sends the proof of a newly opened group on every link, and checks the proofs received
    /// earlier.
    pub(crate) fn open(&mut self, group: GroupId, keys: &Keys) -> Vec<(LinkId, Greeting)> {
        let mut greetings = Vec::new();
        for (id, link) in &mut self.links {
            let proofs = link.prove(keys, group);
            link.outbox.extend(proofs.into_iter().map(Control::Prove));
            if let Ok(greeting) = link.check(keys, std::iter::once(group), 0) {
                greetings.push((*id, greeting));
            }
        }
        // A peer that shared no group may share this one.
        for known in self.known.values_mut() {
            known.is_released = false;
            known.end_absence();
            if known.pause > MAX_BACKOFF {
                (known.pause, known.dial_at) = (FIRST_BACKOFF, Time(0));
            }
        }
        self.refresh();
        greetings
    }

    /// Returns the links on which the verdict for `group` has changed, each with a close code.
    pub(crate) fn outdated(&self, group: GroupId, keys: &Keys) -> Vec<(LinkId, CloseCode)> {
        let outdated = |(id, link): (&LinkId, &Link)| match (
            link.verdict(keys, group, 0)?,
            link.proven.contains(&group),
        ) {
            (Err(code), true) => Some((*id, code)),
            (Ok(()), false) => Some((*id, CloseCode::Duplicate)),
            _ => None,
        };
        self.links.iter().filter_map(outdated).collect()
    }

    /// Returns the links that carry messages for `group`.
    pub(crate) fn proven(&self, group: GroupId) -> Vec<LinkId> {
        let has = |id: &LinkId| self.get(*id).is_some_and(|it| it.proven.contains(&group));
        self.routes.values().copied().filter(has).collect()
    }

    /// Decides which link carries messages to the peer at the other end of `id`, which has just
    /// proven its first group.
    pub(crate) fn route(&mut self, id: LinkId, now: Time) -> Option<Rerouted> {
        let link = self.links.get(&id)?;
        let member = Member {
            peer: link.peer,
            incarnation: link.incarnation?,
        };
        let before = self
            .routes
            .get(&member.peer)
            .copied()
            .filter(|before| *before != id);
        let mut same_incarnation = false;
        let survivor = match before.and_then(|before| Some((before, self.links.get(&before)?))) {
            None => id,
            Some((old_id, old)) => {
                let boot = |link: &Link| link.lineage.as_ref().map(Lineage::present);
                same_incarnation = old.incarnation == link.incarnation && boot(old) == boot(link);
                let lower_dials = self.identity.me.peer < member.peer;
                let differ = old.tls.dialed != link.tls.dialed;
                let is_simultaneous = differ && link.up_at.since(old.up_at) <= SIMULTANEOUS;
                if same_incarnation && is_simultaneous && old.tls.dialed == lower_dials {
                    old_id
                } else {
                    id
                }
            }
        };
        let loser = before.map(|before| if survivor == id { before } else { id });
        let close = match loser {
            Some(loser) if same_incarnation => self.supersede(loser, now),
            loser => loser,
        };
        self.routes.insert(member.peer, survivor);
        if let Some(known) = self.known.get_mut(&member.peer) {
            known.pause = FIRST_BACKOFF;
            known.end_absence();
        }
        Some(Rerouted {
            member,
            close,
            new: before.is_none(),
            changed: survivor == id,
            restarted: before.is_some() && !same_incarnation,
        })
    }

    /// Stops sending on a link. Returns the previous superseded link to the same peer.
    fn supersede(&mut self, loser: LinkId, now: Time) -> Option<LinkId> {
        let peer = self.links.get(&loser)?.peer;
        let before = |(_, link): &(&LinkId, &Link)| link.peer == peer && link.superseded.is_some();
        let before = self.links.iter().find(before).map(|(id, _)| *id);
        if let Some(link) = self.links.get_mut(&loser) {
            link.superseded = Some(now);
        }
        self.refresh();
        before.filter(|before| *before != loser)
    }

    /// Removes a link. Returns the member whose route it was, if any.
    pub(crate) fn down(&mut self, id: LinkId, now: Time, random: &mut Random) -> Option<Member> {
        let link = self.links.remove(&id)?;
        self.end_handshake(link.peer);
        let routed = self.routes.get(&link.peer) == Some(&id);
        if routed {
            self.routes.remove(&link.peer);
        }
        if link.superseded.is_none() && !self.linked().contains(&link.peer) {
            let strange = link.proven.is_empty() && now.since(link.up_at) >= HANDSHAKE_TIMEOUT;
            let most = if strange {
                UNAUTHENTICATED_BACKOFF
            } else {
                MAX_BACKOFF
            };
            self.dial_later(link.peer, now, most, random);
        }
        self.refresh();
        let incarnation = link.incarnation?;
        routed.then_some(Member {
            peer: link.peer,
            incarnation,
        })
    }

    /// Registers a peer that can be dialed.
    pub(crate) fn found(&mut self, peer: PeerId, now: Time) {
        if peer == self.identity.me.peer || self.known.len() >= limits::PEERS {
            return;
        }
        let wait = if self.identity.me.peer < peer {
            Duration::ZERO
        } else {
            DIAL_DELAY
        };
        let greeted = |link: &Link| link.peer == peer && link.incarnation.is_some();
        let answered = self.links.values().any(greeted);
        let new = Known::new(now.after(wait), self.known.len(), answered);
        self.known.entry(peer).or_insert(new).end_absence();
        self.refresh();
    }

    /// Returns true while a peer with a known address has neither sent a `Hello` nor failed.
    ///
    /// The `Hello` shows whether the peer runs a group, which then awaits its announcement.
    pub(crate) fn awaits_answers(&self) -> bool {
        self.known.values().any(|known| !known.answered)
    }

    /// Stops dialing a peer whose address is gone.
    pub(crate) fn lost(&mut self, peer: PeerId) {
        self.known.remove(&peer);
        self.refresh();
    }

    /// Stops dialing a peer whose link neither side has needed.
    ///
    /// A group that the peer has not proven may still ask for it, to look for another history. An
    /// urgent need has arisen since the release, so that dial is made.
    pub(crate) fn note_released(&mut self, peer: PeerId) {
        if let Some(known) = self.known.get_mut(&peer) {
            known.is_released = known.need <= Need::Late;
        }
        self.refresh();
    }

    /// Gives `peer` the longest backoff, although its last link was authenticated.
    pub(crate) fn back_off(&mut self, peer: PeerId) {
        if let Some(known) = self.known.get_mut(&peer) {
            known.pause = MAX_BACKOFF;
        }
    }

    /// Returns the peers to which there are links.
    fn linked(&self) -> BTreeSet<PeerId> {
        let links = self.links.values();
        let links = links.filter(|link| link.superseded.is_none());
        links.map(|link| link.peer).collect()
    }

    /// Returns the links to close, and why: the other side has not proven a key in time or is
    /// barred, or the link is superseded and has been read long enough.
    pub(crate) fn overdue(&self, now: Time) -> Vec<(LinkId, CloseCode)> {
        let links = self.links.iter();
        let ends = links.filter_map(|(id, link)| Some((*id, link.overdue_at()?)));
        let over = ends.filter(|(_, (at, _))| *at <= now);
        over.map(|(id, (_, code))| (id, code)).collect()
    }

    /// Returns when the next link is to be closed.
    pub(crate) fn overdue_at(&self) -> Time {
        self.overdue_at
    }

    /// Returns when the next dial or release is due.
    pub(crate) fn deadline(&self) -> Time {
        self.dial_at
    }

    /// Returns the member at the other end of a link, and the boots that it has stated.
    pub(crate) fn stated(&self, id: LinkId) -> Option<(Member, &Lineage)> {
        let link = self.links.get(&id)?;
        let member = Member {
            peer: link.peer,
            incarnation: link.incarnation?,
        };
        Some((member, link.lineage.as_ref()?))
    }

    /// Bars a link, with `message` as its last message. Returns the peer at the other end.
    pub(crate) fn bar(&mut self, id: LinkId, message: Control) -> Option<PeerId> {
        let link = self.links.get_mut(&id)?;
        link.barred = true;
        link.outbox.push(message);
        let peer = link.peer;
        self.refresh();
        Some(peer)
    }

    /// Returns the boot of a member to which there is a route, once it is taken.
    pub(crate) fn boot_of(&self, member: Member) -> Option<Boot> {
        let link = self.links.get(self.routes.get(&member.peer)?)?;
        let stated = link.incarnation == Some(member.incarnation);
        let lineage = link.lineage.as_ref().filter(|_| stated)?;
        lineage.is_taken().then(|| lineage.present())
    }

    /// Marks the other side's boot as taken. Returns false if it has not stated one.
    pub(crate) fn on_taken(&mut self, id: LinkId) -> bool {
        let link = self.links.get_mut(&id);
        let lineage = link.and_then(|link| link.lineage.as_mut());
        lineage.map(Lineage::take).is_some()
    }

    /// Announces on every current and future link that this peer's boot is taken.
    pub(crate) fn say_taken(&mut self) {
        self.identity.lineage.take();
        for link in self.links.values_mut().filter(|link| !link.barred) {
            link.outbox.push(Control::Taken);
            self.has_queued = true;
        }
    }

    /// Returns true if both ends of a link have `capability`.
    pub(super) fn has(&self, link: LinkId, capability: Capabilities) -> bool {
        (self.get(link)).is_some_and(|link| link.capabilities.contains(capability))
    }

    /// Returns the link with this number.
    pub(crate) fn get(&self, id: LinkId) -> Option<&Link> {
        self.links.get(&id)
    }

    /// Returns the link with this number if the other side has proven a key and is not barred.
    pub(crate) fn authenticated_mut(&mut self, id: LinkId) -> Option<&mut Link> {
        self.links.get_mut(&id).filter(|link| !link.is_idle())
    }

    /// Returns the link that carries messages to `member` for `group`.
    pub(crate) fn to(&self, member: Member, group: GroupId) -> Option<LinkId> {
        let id = *self.routes.get(&member.peer)?;
        let link = self.links.get(&id)?;
        self.reaches(link, member, group).then_some(id)
    }

    /// Queues a message on the link to `member`, if `group` is proven on it.
    pub(crate) fn say(
        &mut self,
        member: Member,
        group: GroupId,
        message: impl FnOnce() -> Control,
    ) {
        let Some(id) = self.to(member, group) else {
            return;
        };
        if let Some(link) = self.links.get_mut(&id) {
            link.outbox.push(message());
            self.has_queued = true;
        }
    }

    fn reaches(&self, link: &Link, member: Member, group: GroupId) -> bool {
        let same_incarnation = link.incarnation == Some(member.incarnation)
            || self.identity.planted.has(Canary::KeyIsIdentity);
        same_incarnation && link.proven.contains(&group)
    }

    /// Returns the link that carries messages to `peer`.
    pub(crate) fn route_of(&self, peer: PeerId) -> Option<LinkId> {
        self.routes.get(&peer).copied()
    }

    /// Returns true if any link has queued messages.
    pub(crate) fn has_queued(&self) -> bool {
        self.has_queued
    }

    /// Passes each link's queued messages to `send`. The queues keep their capacity.
    pub(crate) fn empty_outboxes(&mut self, mut send: impl FnMut(LinkId, &[Control])) {
        self.has_queued = false;
        for (id, link) in &mut self.links {
            if !link.outbox.is_empty() {
                send(*id, &link.outbox);
                link.outbox.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests;
