//! Incarnation records in the superblock: other members' boots, and the end of this incarnation.

use quorate_core::{Boot, GenesisId, GroupId, Member, fate::STEPPED_ASIDE};

use super::{Store, StoreEffects};

impl Store {
    /// Replaces the stored list of other members' latest boots. Cost: one superblock rewrite.
    ///
    /// No operation waits for the rewrite.
    pub fn remember(&mut self, boots: Vec<(Member, Boot)>, effects: &mut StoreEffects) {
        self.superblock.remembered = boots;
        self.due = true;
        self.pump(effects);
    }

    /// Ends the incarnation: the next start of the directory begins another one, and empties the
    /// log. [`Store::has_ended`] tells when that is durable.
    pub fn end_incarnation(&mut self, effects: &mut StoreEffects) {
        self.superblock.ended = true;
        self.due = true;
        self.pump(effects);
    }

    /// Ends the incarnation, and leaves the next one a tombstone of `genesis`, which keeps it from
    /// joining that history and from bootstrapping the group.
    ///
    /// The tombstone replaces that of an earlier call, so an operator can reverse the choice.
    pub fn step_aside(&mut self, group: GroupId, genesis: GenesisId, effects: &mut StoreEffects) {
        let facts = self.superblock.groups.entry(group).or_default();
        facts.tombstones.retain(|(_, into)| *into != STEPPED_ASIDE);
        facts.add_tombstone(genesis, STEPPED_ASIDE);
        self.end_incarnation(effects);
    }

    /// Returns the latest boot of `member` that is remembered durably.
    pub fn remembers(&self, member: Member) -> Option<Boot> {
        let durable = !self.due && !self.mirror.is_busy() && self.failed.is_none();
        let mut boots = self.superblock.remembered.iter().filter(|_| durable);
        boots.find_map(|(known, boot)| (*known == member).then_some(*boot))
    }

    /// Tells whether the incarnation has ended, durably.
    pub fn has_ended(&self) -> bool {
        self.superblock.ended && !self.due && !self.mirror.is_busy() && self.failed.is_none()
    }
}
