//! Detection of copied and restored data directories, by the boots that peers remember of each
//! other.
//!
//! A voter whose directory returns in an older state would break promises that it has forgotten.
//! Each peer therefore stores the latest boot of every member of its groups. If a member's boot
//! does not continue the stored one, the link is *barred*: the other side is sent the stored boot
//! ([`Control::Disowned`]), and its messages are ignored.
//!
//! | Event | Reaction |
//! |---|---|
//! | the other side's boot continues the stored one | use the link |
//! | a member first talks to this peer | durably mark this boot as *taken*, and tell all |
//! | a member's boot is taken | store it |
//! | the other side's boot does not continue it | bar the link, send `Disowned`, close later |
//! | `Disowned` from an authenticated peer | count the report, and close the link |
//! | enough reports | end this incarnation durably; the next one joins |
//!
//! **Enough reports.** One lying member must not make healthy peers discard their data. A report
//! counts only from a voter, only if it names a boot that this one does not continue, and only
//! until that voter talks to this peer again. The incarnation ends when, in each group of which it
//! is a member, a quorum without this peer has reported it. Such a quorum could remove the peer
//! anyway, and can replace it. Of two voters, neither can end the other. With fewer reports the
//! peer waits and says who refused it, and its operator may empty the directory.
//!
//! A learner of a large group has met only a few voters, and has promised nothing. One report ends
//! its incarnation.
//!
//! A directory that was copied during its first catch-up does not know of its membership. It is
//! judged by the voters that it knows. If it knows none, it has no log to lose, and one report is
//! enough.
//!
//! A lone voter has no quorum that could report it. Where members leave when they stop, the last
//! one is a lone voter every night, and its copy would lead beside the real group. One report from
//! a trusted peer poisons such a voter, which keeps its data.
//!
//! **Limits**, in addition to those in [`crate::boot`]. No peer waits until a boot is taken and
//! stored, which takes two writes and a message. A voter that never met the later boot believes the
//! copy. This is only detection, so copying the directory of a peer that keeps running remains
//! forbidden.

use std::collections::{BTreeMap, BTreeSet};

use super::Peer;
use crate::{
    boot::{Boot, Lineage},
    canary::Canary,
    configuration::Configuration,
    disk_op::{DiskId, DiskWrite, RecoveredGroup},
    effect::{CloseCode, Effect, Effects},
    event::Event,
    group::state::STALE_COPY,
    id::{GroupId, LinkId, Member},
    limits,
    time::Now,
    wire::Control,
};

/// The boots of this peer and of others.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Boots {
    lineage: Lineage,
    remembered: BTreeMap<Member, Boot>,
    /// For each voter that has sent `Disowned`, the boot of this incarnation that it has stored.
    reports: BTreeMap<Member, Boot>,
    /// The groups that this peer leaves when it stops.
    leaving_groups: BTreeSet<GroupId>,
    /// The write that marks the present boot as taken.
    taking: Option<DiskId>,
    /// Whether a member's boot may need to be stored.
    pub(super) due: bool,
    /// Whether this incarnation is over.
    pub(super) ended: bool,
}

impl Boots {
    pub(crate) fn new(lineage: Lineage, remembered: Vec<(Member, Boot)>) -> Self {
        Self {
            lineage,
            remembered: remembered.into_iter().collect(),
            reports: BTreeMap::new(),
            leaving_groups: BTreeSet::new(),
            taking: None,
            due: false,
            ended: false,
        }
    }

    pub(super) fn note_leaving_group(&mut self, group: GroupId) {
        self.leaving_groups.insert(group);
    }

    /// Returns the boot that rules out the one that `member` states, if there is one.
    fn rules_out(&self, member: Member, stated: &Lineage) -> Option<Boot> {
        let known = *self.remembered.get(&member)?;
        (!stated.continues(known)).then_some(known)
    }

    /// Withdraws the report of a member that talks to this peer again.
    pub(super) fn is_talked_to(&mut self, from: Member) {
        if !self.reports.is_empty() {
            self.reports.remove(&from);
        }
    }

    /// Schedules an update of the stored boots.
    fn schedule_update(&mut self) {
        self.due = true;
    }

    /// Returns true if the voters that have sent `Disowned` are a quorum without `me`, or any
    /// voter has for a learner of a large group.
    fn is_disowned_in(&self, me: Member, configuration: &Configuration) -> bool {
        let reports = |voter: Member| voter != me && self.reports.contains_key(&voter);
        let is_one_enough = configuration.is_sparse() && configuration.is_learner(me);
        configuration.quorum(reports)
            || (is_one_enough && configuration.voters.iter().copied().any(reports))
    }
}

impl Peer {
    /// Returns the boot of this peer.
    pub fn boot(&self) -> Boot {
        self.boots.lineage.present()
    }

    /// Returns the latest boot of `member` that this peer remembers.
    pub fn remembers(&self, member: Member) -> Option<Boot> {
        self.boots.remembered.get(&member).copied()
    }

    /// Returns true if this incarnation has ended. The peer then ignores all inputs.
    pub fn has_ended(&self) -> bool {
        self.boots.ended
    }

    /// Marks the present boot as taken when a member of a group first talks to this peer.
    #[inline]
    pub(super) fn take_boot(&mut self, now: Now, id: GroupId, from: Member, effects: &mut Effects) {
        if self.boots.lineage.is_taken() || self.boots.taking.is_some() {
            return;
        }
        let group = self.groups.get(&id);
        let raft = group.and_then(|group| group.raft.as_ref());
        if raft.is_some_and(|raft| raft.configuration().1.contains(from)) {
            let mut write = None;
            self.with_group(now, id, effects, |_, out| {
                write = Some(out.write(DiskWrite::Taken));
            });
            self.boots.taking = write;
        }
    }

    /// Announces that the present boot is taken, if `id` is the write that marked it.
    pub(super) fn boot_is_taken(&mut self, id: DiskId) {
        if self.boots.taking == Some(id) {
            self.boots.lineage.take();
            self.links.say_taken();
        }
    }

    /// Handles the other side's announcement that its boot is taken.
    pub(super) fn on_taken(&mut self, id: LinkId) -> Result<(), CloseCode> {
        if !self.links.on_taken(id) {
            return Err(CloseCode::Misbehaved);
        }
        self.boots.schedule_update();
        Ok(())
    }

    /// Bars a link if its other side is a copy. Returns true if it did.
    pub(super) fn bars(&mut self, id: LinkId, effects: &mut Effects) -> bool {
        let stated = self.links.stated(id);
        let known = stated.and_then(|(member, stated)| self.boots.rules_out(member, stated));
        let known = known.filter(|_| !self.planted.has(Canary::CopyBelieved));
        let Some(known) = known else {
            self.boots.schedule_update();
            return false;
        };
        effects.push(Effect::Mark("boots.link_barred"));
        if let Some(peer) = self.links.bar(id, Control::Disowned(known)) {
            let code = CloseCode::Disowned;
            effects.push(Effect::Event(Event::PeerRefused { peer, code }));
        }
        true
    }

    /// Handles the other side's report that this boot is not the latest.
    pub(super) fn on_disowned(
        &mut self,
        now: Now,
        id: LinkId,
        known: Boot,
        effects: &mut Effects,
    ) -> Result<(), CloseCode> {
        let Some(link) = self.links.get(id) else {
            return Ok(());
        };
        let (Some(incarnation), false) = (link.incarnation, link.proven.is_empty()) else {
            return Err(CloseCode::Misbehaved);
        };
        if link.is_barred() {
            // A copy's reports never count.
            return Ok(());
        }
        if self.boots.lineage.continues(known) {
            // No correct peer bars a link for a boot that its other side continues.
            return Err(CloseCode::Misbehaved);
        }
        let from = Member {
            peer: link.peer,
            incarnation,
        };
        let shared = link
            .proven
            .intersection(&self.boots.leaving_groups)
            .copied();
        let trusting =
            Vec::from_iter(shared.filter(|id| link.invited || !self.keys.is_public(*id)));
        for group in trusting {
            self.poison_lone_voter(now, group, effects);
        }
        effects.push(Effect::Mark("boots.disowned"));
        // The link was authenticated on this side, which has reset the backoff.
        self.links.back_off(from.peer);
        self.refuse(now, id, CloseCode::Disowned, effects);
        let members = self.groups.values().filter_map(|group| group.raft.as_ref());
        let mut members = members.map(|raft| raft.configuration().1);
        if members.any(|configuration| configuration.is_voter(from)) {
            self.boots.reports.insert(from, known);
        }
        if self.is_disowned() {
            self.end_incarnation(effects);
        }
        Ok(())
    }

    fn poison_lone_voter(&mut self, now: Now, id: GroupId, effects: &mut Effects) {
        let me = self.me;
        self.with_group(now, id, effects, |group, out| {
            if let Some(raft) = &mut group.raft
                && raft.configuration().1.quorum(|voter| voter == me)
            {
                raft.poison(STALE_COPY, out);
            }
        });
    }

    /// Returns true if the reports, of which one has just arrived, end this incarnation.
    fn is_disowned(&self) -> bool {
        let rafts = self.groups.values().filter_map(|group| group.raft.as_ref());
        let mut known = Vec::from_iter(rafts.map(|raft| raft.configuration().1.clone()));
        // Ending the incarnation also discards the groups that are not open.
        known.extend(self.recovered.values().map(RecoveredGroup::members));
        known.retain(|it| !it.voters.is_empty());
        if known.iter().any(|it| it.contains(self.me)) {
            known.retain(|it| it.contains(self.me));
        }
        known
            .iter()
            .all(|it| self.boots.is_disowned_in(self.me, it))
    }

    fn end_incarnation(&mut self, effects: &mut Effects) {
        for id in self.groups.keys().copied().collect::<Vec<_>>() {
            if let Some(group) = self.groups.get_mut(&id) {
                group.close(&mut self.out);
                let genesis = group.genesis();
                self.flush(id, genesis, effects);
            }
        }
        self.boots.ended = true;
        effects.push(Effect::Event(Event::IncarnationEnded));
        effects.push(Effect::EndIncarnation);
    }

    /// Stores the members' boots if any has changed.
    pub(super) fn remember_boots(&mut self, effects: &mut Effects) {
        if !std::mem::take(&mut self.boots.due) {
            return;
        }
        let rafts = self.groups.values().filter_map(|group| group.raft.as_ref());
        let configurations: Vec<&Configuration> =
            rafts.map(|raft| raft.configuration().1).collect();
        let voters = configurations.iter().flat_map(|one| one.all_voters());
        let learners = configurations.iter().flat_map(|one| &one.learners).copied();
        let mut next = BTreeMap::new();
        for member in voters.chain(learners).filter(|member| *member != self.me) {
            let known = self.boots.remembered.get(&member).copied();
            let boot = self.links.boot_of(member).or(known);
            if let Some(boot) = boot.filter(|_| next.len() < limits::BOOTS) {
                next.insert(member, boot);
            }
        }
        // Former members are kept while there is room, because a peer that has missed a voter's
        // removal could still count its copy.
        for (member, boot) in &self.boots.remembered {
            if next.len() < limits::BOOTS {
                next.entry(*member).or_insert(*boot);
            }
        }
        if next != self.boots.remembered {
            let list = next.iter().map(|(member, boot)| (*member, *boot)).collect();
            self.boots.remembered = next;
            effects.push(Effect::Remember(list));
        }
    }
}
