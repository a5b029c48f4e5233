//! Divergence detection: states that differ although their logs agree.
//!
//! A state machine that reads a clock, or a bit flip in memory, produces a state that does not
//! follow from the log. Consensus cannot detect that. At a marker, however, every peer hashes its
//! state at the same cursor, so a comparison costs one small message.
//!
//! **Messages.** A peer that has its digest at an anchor sends [`Message::Digests`]. A voter sends
//! it to all members, and a learner to the voters. Voters that know more digests reply. Voters also
//! relay the digests of other voters. A relayed digest may stop or resume a peer, but never makes
//! it discard its state.
//!
//! | The voters at the anchor | This peer |
//! |---|---|
//! | agree with it so far | continues |
//! | have a majority for its digest | continues, and reports the peers that differ |
//! | have a majority for another | is *outvoted*: stops leading and applying, and restores |
//! | have one by relayed digests only | is *disputed*, and yields leadership |
//! | differ without a majority | is *disputed*: applies nothing |
//!
//! An outvoted peer also stops serving.
//! The log, the hard state and votes are unaffected. An outvoted state stays until the restored one
//! replaces it, so only the differences are fetched.
//!
//! **A dispute has no timeout.** It ends when one of these happens:
//!
//! - More voters state their digests.
//! - A restarted voter has rebuilt its state from the log and states another digest.
//! - The members of one side have left, were replaced, or have returned as new incarnations.
//! - A majority agrees at a later anchor. Peers with that digest continue, and peers that stopped
//!   before that anchor restore.
//!
//! **Recount.** A peer may be alone in its dispute because it missed a message. While the voters
//! that it reaches have a quorum without it, it periodically requests a new marker. If all peers
//! dispute, no marker is applied, and the leader proposes no second one.
//!
//! **Failure cases.**
//!
//! - A message is lost. A disputed peer asks again every election timeout.
//! - A peer restarts and forgets the digests. Each new link repeats them, including its own if it
//!   is a voter.
//! - All peers restart at once from checkpoints after the anchor. The next marker shows the
//!   difference.
//! - All peers forget a voter's digest. An operator must resolve a dispute that depended on it.
//!
//! Rejected alternative: digests as log entries. They would survive restarts, but could not be
//! committed when the lagging peer is needed for the quorum.

use std::collections::BTreeMap;

use super::Group;
use crate::{
    cursor::Cursor,
    entry::Requester,
    event::GroupEvent,
    id::{Digest, Member, SessionId},
    limits,
    outbox::Outbox,
    random::Purpose,
    sync::{DivergenceState, Tally},
    time::Time,
    wire::Message,
};

/// How often a disputed peer asks the voters per recount: about eight seconds on a LAN. A recount
/// costs every peer a snapshot.
const ASKS_PER_RECOUNT: u8 = 16;

/// The digests that this peer knows for a group, and its verdict on the local state.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Divergence {
    tallies: BTreeMap<Cursor, Tally>,
    /// The latest anchor at which the local digest matched a majority. Earlier anchors no longer
    /// matter.
    borne_out: Cursor,
    /// Whether the tallies must be evaluated, which is rare.
    suspect: bool,
    /// The divergence of the local state, and the anchor at which it was found.
    pub(super) doubt: Option<(DivergenceState, Cursor)>,
    /// When the voters are asked again.
    pub(super) ask_at: Option<Time>,
    /// How often the voters were asked since the last recount.
    asked: u8,
    /// Whether a majority reportedly has another digest.
    pub(super) contradicted: bool,
}

impl Group {
    /// Returns true if a majority of the voters has another state than this peer.
    pub(super) fn is_outvoted(&self) -> bool {
        matches!(
            self.state_sync.divergence.doubt,
            Some((DivergenceState::Outvoted, _))
        )
    }

    /// Returns true if the local state is disputed or outvoted. Such a state must not change, and
    /// no peer may restore from it.
    pub(super) fn is_diverged(&self) -> bool {
        self.state_sync.divergence.doubt.is_some()
    }

    /// Records the digest of a local snapshot.
    pub(super) fn on_own_digest(&mut self, anchor: Cursor, digest: Digest, out: &mut Outbox) {
        let tally = self.tally(anchor);
        if tally.is_some_and(|tally| tally.note_own(digest, false)) {
            self.state_digests(anchor, out);
        }
    }

    /// Records the digest of a restored state. The restore clears any divergence.
    pub(super) fn on_restored_digest(&mut self, anchor: Cursor, digest: Digest, out: &mut Outbox) {
        self.state_sync
            .divergence
            .tallies
            .retain(|at, _| *at >= anchor);
        self.set_divergence(None, out);
        if let Some(tally) = self.tally(anchor) {
            tally.note_own(digest, true);
            self.state_digests(anchor, out);
        }
    }

    /// Handles [`Message::Digests`]: the digests that another peer knows at an anchor.
    pub(super) fn on_digests(
        &mut self,
        from: Member,
        anchor: Cursor,
        mut stated: Vec<(Member, Digest)>,
        asks: bool,
        out: &mut Outbox,
    ) {
        let (me, raft) = (self.me, self.raft.as_ref());
        let then = raft.and_then(|raft| raft.configuration_at(anchor));
        let votes = raft.is_some_and(|raft| raft.configuration().1.is_voter(from));
        stated.retain(|(member, _)| votes || *member == from);
        let Divergence {
            tallies, borne_out, ..
        } = &self.state_sync.divergence;
        let moot = anchor < *borne_out;
        let differ = stated.windows(2).any(|two| two[0].1 != two[1].1);
        let withheld = tallies
            .get(&anchor)
            .is_none_or(|it| it.stops_bystander(from));
        let wants_later = asks && moot && (differ || withheld);
        if let Some(later) = tallies.get(borne_out).filter(|_| wants_later) {
            tell(from, *borne_out, later, false, out);
        }
        if !tallies.contains_key(&anchor) {
            if moot {
                return;
            }
            // Only a voter may start a tally, because a new tally can evict digests that voters
            // have stated.
            if !votes || !then.is_some_and(|then| then.is_voter(from)) {
                return;
            }
        }
        let Some(tally) = self.tally(anchor) else {
            return;
        };
        tally.hear(from, &stated);
        let knows_more = || tally.is_split() || tally.stated_for(from) != stated;
        if asks && tally.weighs(me) && knows_more() && !(moot && tally.stops_bystander(from)) {
            tell(from, anchor, tally, false, out);
        }
    }

    /// Sends a newly linked peer the tallies whose digests differ or could not be compared.
    pub(super) fn tell_of_divergence(&self, member: Member, out: &mut Outbox) {
        for (anchor, tally) in &self.state_sync.divergence.tallies {
            let moot = *anchor < self.state_sync.divergence.borne_out;
            if tally.is_open() && !(moot && tally.stops_bystander(member)) {
                tell(member, *anchor, tally, true, out);
            }
        }
    }

    /// Decides from the tallies whether the local state has diverged.
    #[inline]
    pub(super) fn judge_digests(&mut self, now: Time, out: &mut Outbox) {
        if self.state_sync.divergence.suspect {
            self.judge_tallies(now, out);
        }
    }

    fn judge_tallies(&mut self, now: Time, out: &mut Outbox) {
        let Some(raft) = &self.raft else { return };
        let is_gone = |member: Member| {
            let succeeds = |other: &Member| other.peer == member.peer && *other != member;
            let mut all = self.presence.linked().iter().chain([&self.me]);
            !raft.configuration().1.contains(member) || all.any(succeeds)
        };
        let (divergence, mut gravest) = (&mut self.state_sync.divergence, None);
        divergence.suspect = false;
        for (&anchor, tally) in &mut divergence.tallies {
            for Member { peer, .. } in tally.name() {
                out.event(GroupEvent::Diverged { anchor, peer });
            }
            tally.note_gone(is_gone);
            let mut doubt = tally.divergence().map(|doubt| (doubt, anchor));
            divergence.suspect |= doubt.is_some();
            if tally.bears_out() {
                (gravest, divergence.borne_out) = (None, anchor.max(divergence.borne_out));
            }
            // A peer that has not reached the anchor keeps applying, because the tally may need its
            // digest. If the peer has already stopped and the anchor is decided, it is outvoted.
            if anchor.index > self.applier.handed().index {
                let passed = gravest.filter(|_| tally.is_decided());
                doubt = passed.map(|(_, since)| (DivergenceState::Outvoted, since));
            }
            gravest = gravest.max(doubt);
        }
        if self.is_outvoted() {
            return;
        }
        self.set_divergence(gravest, out);
        match gravest {
            Some((DivergenceState::Outvoted, _)) => {
                self.state_sync.forget_snapshots();
                if let Some(raft) = &mut self.raft {
                    raft.lose_state(now, out);
                }
            }
            Some((DivergenceState::Disputed, anchor)) => {
                let next = now.after(self.profile.election_max);
                let ask_at = self.state_sync.divergence.ask_at.get_or_insert(next);
                if *ask_at <= now {
                    *ask_at = next;
                    self.state_digests(anchor, out);
                    self.ask_for_recount();
                }
            }
            None => {}
        }
    }

    fn ask_for_recount(&mut self) {
        let Some(raft) = &self.raft else { return };
        let asked = &mut self.state_sync.divergence.asked;
        *asked = (*asked + 1) % ASKS_PER_RECOUNT;
        let could_decide = raft
            .configuration()
            .1
            .quorum(|it| self.presence.linked().contains(&it));
        // No recount is needed during a restore, because the install clears the divergence.
        if *asked == 0 && could_decide && !self.state_sync.is_restoring() {
            let requester = Requester {
                member: self.me,
                session: SessionId(self.random.draw(Purpose::Session)),
                have: self.applier.applied,
            };
            self.on_snapshot_request(self.me, requester);
        }
    }

    fn set_divergence(&mut self, doubt: Option<(DivergenceState, Cursor)>, out: &mut Outbox) {
        let divergence = &mut self.state_sync.divergence;
        let tally = doubt.and_then(|(_, anchor)| divergence.tallies.get(&anchor));
        divergence.contradicted = tally.is_some_and(Tally::contradicts);
        if divergence.doubt != doubt {
            (divergence.doubt, divergence.ask_at) = (doubt, None);
            out.event(match doubt {
                Some((doubt, anchor)) => GroupEvent::InDoubt { anchor, doubt },
                None => GroupEvent::DoubtLifted,
            });
        }
    }

    /// Sends the digests known at `anchor` to the peers concerned, and asks for theirs.
    fn state_digests(&self, anchor: Cursor, out: &mut Outbox) {
        let Some(tally) = self.state_sync.divergence.tallies.get(&anchor) else {
            return;
        };
        for peer in self.presence.linked() {
            if tally.weighs(self.me) || tally.weighs(*peer) {
                tell(*peer, anchor, tally, true, out);
            }
        }
    }

    /// Returns the tally of an anchor. Creates it if the log has the configuration at that anchor.
    fn tally(&mut self, anchor: Cursor) -> Option<&mut Tally> {
        let raft = self.raft.as_ref().filter(|_| !self.profile.one_source)?;
        let Divergence {
            tallies,
            suspect,
            borne_out,
            ..
        } = &mut self.state_sync.divergence;
        if !tallies.contains_key(&anchor) {
            let configuration = raft.configuration_at(anchor)?.clone();
            if tallies.len() >= limits::TALLIES {
                let may_go = |(at, tally): &(&Cursor, &Tally)| {
                    **at < *borne_out || (**at > *borne_out && tally.divergence().is_none())
                };
                let oldest = *tallies.iter().find(may_go)?.0;
                tallies.remove(&oldest);
            }
            tallies.insert(anchor, Tally::new(self.me, configuration));
        }
        *suspect = true;
        tallies.get_mut(&anchor)
    }
}

fn tell(to: Member, anchor: Cursor, tally: &Tally, asks: bool, out: &mut Outbox) {
    let stated = tally.stated_for(to);
    out.send(
        to,
        Message::Digests {
            anchor,
            stated,
            asks,
        },
    );
}
