//! The fault atlas, which decides which peers may lose synced data without costing the quorum.
//!
//! A peer is *whole* if it still has everything that it acknowledged, even while it is down. A
//! cluster survives data loss as long as whole voters are a majority of every configuration that
//! may decide. That majority overlaps every quorum that has committed an entry, and can elect a
//! leader. A peer is therefore damaged only if such a majority remains without it, without the
//! peers that have not recovered from earlier damage, and without a peer whose directory was
//! copied.
//!
//! A leaving peer takes its log away at a time that the group chooses, and a voter that the leader
//! has just heard may have lost its data since. From a leave request until it lapses, whole voters
//! must therefore be a majority of those that stay. Damage is skipped during a leave, and a leave
//! is skipped while a peer is damaged.
//!
//! A damaged learner counts like a voter, because the leader may have just heard it and promote it.
//!
//! While a copied directory is running, no other peer loses data or leaves. Only peers that
//! remember a later boot of the original refuse the copy, and a new incarnation would believe it.
//! The copy may be unable to end itself, because an empty log names no voters.
//!
//! A restored log starts after a snapshot, and its state may be only in memory, so it is no source
//! of the state after a restart. For every peer, a voter must remain that has the state or a
//! complete log, and whose log reaches the start of that peer's log.

use std::{collections::BTreeSet, time::Duration};

use quorate_core::{Bootstrap, Configuration, Genesis, GenesisId, GroupView, Index, Member};

use crate::{
    scenario::{Storage, fault::Damage},
    world::World,
};

/// The known contents of a machine's disk, also while its peer is down.
#[derive(Clone, Debug, Default)]
pub(crate) struct Kept {
    /// The incarnation that owns the log.
    pub(crate) member: Option<Member>,
    /// The log at the time when the peer ended.
    log: Option<LastLog>,
    /// Whether the disk was erased.
    pub(crate) emptied: bool,
    /// The commit index at the time of the damage, until the peer is whole again.
    hurt: Option<Index>,
}

impl Kept {
    /// Records that the disk was erased.
    pub(crate) fn empty(&mut self) {
        *self = Self {
            emptied: true,
            ..Self::default()
        };
    }

    /// Records the log of a peer that ends. `None` means that the peer never opened the group, so
    /// its log is unchanged.
    pub(crate) fn ended(&mut self, log: Option<LastLog>) {
        if log.is_some() {
            self.log = log;
        }
    }

    /// Returns the commit index at the time of the damage, until the peer is whole again.
    pub(crate) fn hurt(&self) -> Option<Index> {
        self.hurt
    }

    /// Returns the log's last configuration at the time when the peer ended.
    pub(crate) fn configuration(&self) -> Option<&Configuration> {
        self.log.as_ref().map(|log| &log.configuration)
    }

    /// Returns the log's last index and configuration at the time when the peer ended.
    pub(crate) fn last(&self) -> Option<(Index, &Configuration)> {
        let log = self.log.as_ref()?;
        Some((log.last, &log.configuration))
    }

    /// Records the incarnation that has started. A new incarnation has no damage to recover from.
    pub(crate) fn renew(&mut self, member: Member) {
        if self.member != Some(member) {
            *self = Self {
                member: Some(member),
                emptied: self.emptied,
                ..Self::default()
            };
        }
    }
}

/// The history, the range and the last configuration of a log.
#[derive(Clone, Debug)]
pub(crate) struct LastLog {
    genesis: Option<GenesisId>,
    base: Index,
    last: Index,
    configuration: Configuration,
}

impl LastLog {
    /// Summarizes a running peer's log.
    pub(crate) fn of(view: &GroupView<'_>) -> Self {
        Self {
            genesis: view.genesis,
            base: view.base.index,
            last: view.last.index,
            configuration: view.configuration.clone(),
        }
    }
}

/// The whole peers, and the peers that may be removed.
struct VoterHealth {
    /// The whole peers, each with its history. A peer counts only in its own history.
    whole: Vec<(Member, Option<GenesisId>)>,
    /// Whether there are several histories. A peer without one may then join any.
    several: bool,
    hurt: Vec<Member>,
    leaving: Vec<Member>,
}

impl VoterHealth {
    /// Returns true if a configuration keeps a whole quorum, whichever leaving peers are removed.
    fn survives(&self, configuration: &Configuration, history: Option<GenesisId>) -> bool {
        let is_whole = |one: &Member| {
            let here = |home: GenesisId| history.is_none_or(|history| history == home);
            let mut whole = self.whole.iter();
            whole.any(|(member, home)| member == one && home.map_or(!self.several, here))
        };
        let successors = configuration
            .learners
            .iter()
            .filter(|one| self.hurt.contains(one))
            .count();
        let half = |voters: &[Member]| {
            let whole = voters.iter().filter(|one| is_whole(one));
            let lost = voters.len() - whole.clone().count() + successors;
            let stay = whole.filter(|one| !self.leaving.contains(one)).count();
            lost == 0 || stay > lost
        };
        configuration.voters.is_empty()
            || (half(&configuration.voters) && half(&configuration.outgoing))
    }
}

impl World {
    /// Damages a peer's disk while the peer is down, if the cluster survives that.
    pub(crate) fn damage(&mut self, number: usize, damage: Damage, away: Duration) {
        let finds_back = !damage.ends_incarnation() || self.has_one_history();
        let spares = self.spares(number) && self.keeps_state(number, false);
        let fits = self.scenario.storage == Storage::Disk && finds_back && spares;
        if !fits || !self.crash(number, away) {
            self.leave_out("fault left out: not survivable");
            return;
        }
        let committed = self.checkers.committed();
        let node = &mut self.nodes[number];
        if !node.disk.damage(damage) {
            self.leave_out("fault left out: nothing to damage");
            return;
        }
        node.kept.hurt = Some(committed);
        if damage.ends_incarnation() {
            node.kept.member = None;
            node.kept.emptied = true;
        }
        self.checkers.damaged(number);
        let at = self.at;
        self.trace.note(at, number, "is damaged");
    }

    /// Returns true if the cluster survives the loss of a peer's synced data.
    pub(crate) fn spares(&mut self, number: usize) -> bool {
        self.keeps_majority(Some(number), None)
    }

    /// Returns true if the cluster survives this peer leaving.
    pub(crate) fn spares_member(&mut self, number: usize) -> bool {
        self.keeps_majority(None, Some(number))
    }

    /// Returns true if whole voters stay a majority of every configuration that may decide, after
    /// `loses` has lost its data and `leaves` has left.
    fn keeps_majority(&mut self, loses: Option<usize>, leaves: Option<usize>) -> bool {
        for peer in 0..self.peers() {
            self.note_whole(peer);
        }
        let copied = self.live_clone.map(|copy| copy.peer);
        if copied.is_some_and(|copied| loses.or(leaves) != Some(copied)) {
            return false;
        }
        let is_hurt = |peer: usize| {
            [loses, copied].contains(&Some(peer)) || self.nodes[peer].kept.hurt.is_some()
        };
        let leaving =
            |peer: usize| leaves == Some(peer) || self.at < self.nodes[peer].leaving_until;
        let member = |peer: usize| self.nodes[peer].kept.member;
        let peers = || 0..self.peers();
        let standing = VoterHealth {
            whole: peers()
                .filter(|peer| !is_hurt(*peer))
                .filter_map(|peer| Some((member(peer)?, self.history_of(peer))))
                .collect(),
            several: self.histories() > 1,
            hurt: peers()
                .filter(|peer| is_hurt(*peer))
                .filter_map(member)
                .collect(),
            leaving: peers()
                .filter(|peer| leaving(*peer))
                .filter_map(member)
                .collect(),
        };
        let deciding = |peer: usize| match self.view(peer).filter(|view| view.genesis.is_some()) {
            Some(view) => standing.survives(view.configuration, view.genesis),
            // The peer is down, or has not opened the group yet.
            None => {
                let known = self.nodes[peer].kept.configuration();
                let founding = member(peer).and_then(|one| self.checkers.founding(peer, one));
                let history = self.history_of(peer).filter(|_| founding.is_none());
                let mut all = known.into_iter().chain(&founding);
                all.all(|one| standing.survives(one, history))
            }
        };
        let committed = match self.checkers.configuration() {
            Some(known) => standing.survives(known, self.checkers.living_one()),
            None => loses.is_none(),
        };
        committed && peers().all(deciding)
    }

    /// Returns a peer's history, or its last history if the peer is down.
    fn history_of(&self, peer: usize) -> Option<GenesisId> {
        match self.view(peer) {
            Some(view) => view.genesis,
            None => self.nodes[peer].kept.log.as_ref()?.genesis,
        }
    }

    /// Returns true if every peer of a history still has a source of the state after this peer
    /// ends, with or without its log.
    pub(crate) fn keeps_state(&self, number: usize, with_log: bool) -> bool {
        // A peer that has not opened the group yet has the log with which it ended.
        let log = match self.view(number) {
            Some(view) => Some(LastLog::of(&view)),
            None => self.nodes[number].kept.log.clone(),
        };
        log.is_none_or(|log| {
            let voters = log.configuration.all_voters();
            let ends = Some((number, with_log));
            let brings = |genesis| self.has_source(genesis, &voters, &self.healed, ends);
            // A peer in its first restore knows no voters, and is nobody's only source.
            voters.is_empty() || log.genesis.is_none_or(brings)
        })
    }

    /// Returns true if a voter among `peers` can supply the state to all the others after one peer
    /// ends, with or without its log.
    pub(crate) fn has_source(
        &self,
        genesis: GenesisId,
        voters: &[Member],
        peers: &BTreeSet<usize>,
        ends: Option<(usize, bool)>,
    ) -> bool {
        let logs = self.logs_of(genesis, peers);
        let begins = logs.iter().map(|(_, log)| log.base).max();
        logs.iter().any(|(peer, log)| {
            let node = &self.nodes[*peer];
            let votes = node.kept.member.is_some_and(|one| voters.contains(&one));
            let end = ends.filter(|(end, _)| end == peer);
            let stays = self.at >= node.leaving_until;
            let from_log = self.makes_state(*peer, log) && end.is_none_or(|(_, stays)| stays);
            let applied = self.view(*peer).map_or(Index(0), |view| view.applied.index);
            let applies = applied > Index(0) && applied >= log.base;
            let stays_up = end.is_none() && !self.is_about_to_end(*peer);
            let has_state = stays_up && applies && !self.lacks_state(*peer);
            let is_copy = self.live_clone.is_some_and(|copy| copy.peer == *peer);
            let whole = node.kept.hurt.is_none() && !is_copy;
            let source = from_log || has_state;
            votes && stays && whole && source && Some(log.last) >= begins
        })
    }

    /// Returns true if some voter's log alone can supply the state to every peer of a history.
    pub(crate) fn has_whole_log(&self, genesis: GenesisId, voters: &[Member]) -> bool {
        let logs = self.logs_of(genesis, &self.healed);
        let begins = logs.iter().map(|(_, log)| log.base).max();
        logs.iter().any(|(peer, log)| {
            let member = self.nodes[*peer].kept.member;
            let votes = member.is_some_and(|one| voters.contains(&one));
            votes && self.makes_state(*peer, log) && Some(log.last) >= begins
        })
    }

    /// Returns true if a peer can rebuild its state from its log, alone or with a checkpoint.
    fn makes_state(&self, peer: usize, log: &LastLog) -> bool {
        let vault = self.nodes[peer].disk.vault();
        let reaches = |genesis| vault.reaches(genesis, log.base);
        log.base == Index(0) || log.genesis.is_some_and(reaches)
    }

    /// Returns the logs of `peers` in a history, including the logs of peers that are down.
    fn logs_of(&self, genesis: GenesisId, peers: &BTreeSet<usize>) -> Vec<(usize, LastLog)> {
        let log = |peer: usize| match self.view(peer) {
            Some(view) => Some(LastLog::of(&view)),
            None => self.nodes[peer].kept.log.clone(),
        };
        let logs = peers.iter().filter_map(|peer| Some((*peer, log(*peer)?)));
        logs.filter(|(_, log)| log.genesis == Some(genesis))
            .collect()
    }

    /// Returns true if the initial peers cannot bootstrap a second history after this peer has lost
    /// its data. A peer that has seen the existing history never bootstraps.
    ///
    /// The protocol cannot prevent that if enough peers without disks restart at once and find each
    /// other before any member.
    pub(crate) fn cannot_bootstrap_again(&self, number: usize) -> bool {
        let Some(living) = self.checkers.living_one() else {
            // The only peer that may bootstrap must not lose its data before it has done so.
            let plan = &self.nodes[number].plan;
            let once = plan.form == Bootstrap::Alone && plan.again == Bootstrap::Join;
            return !once || self.checkers.committed() > Genesis::CURSOR.index;
        };
        let ignorant = |peer: usize| {
            let knows = |view: GroupView<'_>| view.genesis == Some(living) || view.has_met();
            peer == number || !self.view(peer).is_some_and(knows)
        };
        let expecting = |peer: usize| match self.scenario.peers[peer].again {
            Bootstrap::Expect(count) if ignorant(peer) => Some(count),
            _ => None,
        };
        let counts: Vec<usize> = (0..self.peers()).filter_map(expecting).collect();
        counts.iter().all(|count| counts.len() < *count)
    }

    /// Returns true if a peer without data can only rejoin the history that it was in.
    fn has_one_history(&self) -> bool {
        let started = self.nodes[..self.peers()]
            .iter()
            .all(|node| node.starts > 0);
        started && self.histories() == 1
    }

    /// Returns the number of histories among the running peers.
    pub(crate) fn histories(&self) -> usize {
        let all = (0..self.peers()).filter_map(|peer| self.view(peer)?.genesis);
        all.collect::<BTreeSet<_>>().len()
    }

    /// Clears the damage of a peer that is whole again.
    pub(crate) fn note_whole(&mut self, number: usize) {
        let Some(hurt) = self.nodes[number].kept.hurt else {
            return;
        };
        // A peer may have lifted its vote floor, and have it again after a crash. It then votes
        // only for a log that has everything that it may have lost.
        let member = self.nodes[number].kept.member;
        let limited = member.is_some_and(|member| self.checkers.lacks_its_end(member));
        let seems_whole = self.view(number).is_some_and(|view| {
            view.floor().is_none() && view.commit >= hurt && view.durable >= hurt
        });
        if seems_whole && limited {
            self.mark("disk: a lifted vote floor is not durable yet");
        } else if seems_whole {
            self.nodes[number].kept.hurt = None;
        }
    }
}
