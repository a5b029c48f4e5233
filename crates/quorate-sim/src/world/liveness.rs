//! The liveness phase: after the faults end, the cluster must recover on its own within a bound.
//!
//! Safety checks alone would pass a cluster that answers nothing. After the safety phase a quorum
//! is therefore healed, while the other peers stay broken ([`crate::world::liveness::heal`]).
//! Within a bound, the healed peers must agree on a leader, hold the same state, and have no
//! session or request left. Each must then complete a new write and a linearizable read.
//!
//! Next all peers are healed and must do the same, and the group must reach the profile's number of
//! voters. After a split brain one history must remain. If both have user commands, the
//! requirements apply to each, and every peer must report the conflict.
//!
//! In a group with closed admission, the requirements apply only to the admitted peers.
//!
//! Faults count as ended once the last delayed frame has arrived, because a duplicated handshake
//! still closes a link and leaves its requests unknown.
//!
//! The bound is a number of election timeouts, plus each wait that the profile allows once: for a
//! missing offer, for the replacement of a dead voter, and for loading a state. It also includes
//! the time to transfer the backlog.

pub(crate) mod heal;
mod lasting_fault;
mod loaded_join;
pub(crate) mod machines;
mod visits;

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{
    GenesisId, GroupView, Member, Role, unstable::LONGEST_OUTAGE_TTLS, wire::entry_size,
};

use super::World;
use crate::{
    check::ClientResult,
    scenario::{PATIENCE, fault::FaultKind, operation::Action, survivable},
    util::{text::text, violation::Found},
};

/// Election timeouts within which a leader must be elected.
const LEADER_TIMEOUTS: u32 = 20;

/// Election timeouts within which the peers must converge, in addition to the profile's waits.
const CONVERGED_TIMEOUTS: u32 = 60;

/// The key that the liveness phase writes. No generated operation uses it.
const FRESH_KEY: u32 = 999_999;

impl World {
    /// Runs the liveness phase: heals a quorum and then all peers. Each time, the healed peers must
    /// recover within a bound, or a violation is recorded.
    pub fn come_back(&mut self) {
        self.join_under_load();
        self.receive_visits();
        self.run_machines();
        self.bear_lasting_fault();
        if self.heal_quorum() {
            self.mark("liveness: a quorum alone");
            self.settle_down();
            if self.violation().is_some() {
                return;
            }
        }
        self.heal();
        self.exclude_unadmitted();
        self.settle_down();
        self.settle_extra_group();
        self.judge_amplification();
    }

    /// Compares the bytes of entries sent with the bytes committed.
    fn judge_amplification(&mut self) {
        let commits = (0..self.peers()).filter_map(|peer| Some(self.view(peer)?.commit));
        if let Some((amplification, commit)) = self.amplification.as_ref().zip(commits.max()) {
            let (spot, result) = (self.spot(usize::MAX), amplification.judge(commit));
            self.checkers.note(spot, result);
        }
    }

    /// Requires the healed peers to elect a leader, converge and serve requests.
    fn settle_down(&mut self) {
        let astray = self.network.astray_until().saturating_sub(self.at);
        self.run_for(Duration::from_nanos(astray).max(self.overhang()));
        let timeout = self.scenario.election_timeout();
        let healed = self.at;
        let slowest = Duration::from_nanos(
            self.scenario.network.idle.high
                + self.scenario.network.dial_timeout.high
                + self.scenario.network.discovery.high,
        );
        let loads = self.slowest_load() * 3;
        let leader = timeout * LEADER_TIMEOUTS + slowest * 2 + self.backlog() * 2 + loads;
        if !self.run_until(leader, Self::is_led) {
            self.exclude_stranded();
            if self.healed.is_empty() || !self.is_led() {
                return self.missing("single leader", leader);
            }
        }
        let profile = &self.scenario.profile;
        let waits = profile.replace_after * 2 + profile.request_timeout * 2 + profile.fetch_timeout;
        let limit = timeout * CONVERGED_TIMEOUTS + waits + slowest + self.backlog() * 2 + loads;
        // The log grows while leases run, so the peers converge only afterwards.
        self.await_expiry(limit);
        if !self.converges(limit) {
            return self.missing("convergence", limit);
        }
        self.await_log_room(limit);
        self.await_steady_voters();
        self.await_steady_tree();
        self.serve(timeout * LEADER_TIMEOUTS + PATIENCE);
        self.serve_clients(timeout * LEADER_TIMEOUTS + PATIENCE * 2);
        self.demand_expiry(limit);
        self.demand_secret(limit);
        if !self.run_until(limit, |world| world.divided().is_none()) {
            return self.missing("convergence after new writes", limit);
        }
        self.verify_all();
        let took = Duration::from_nanos(self.at - healed);
        if took > timeout * LEADER_TIMEOUTS {
            self.mark("liveness: slow to come back");
        }
    }

    /// Requires a new entry to reach every peer if the logs have a limit. A log at its limit takes
    /// no entry until checkpoints have freed it, which can outlast a client's timeout.
    fn await_log_room(&mut self, limit: Duration) {
        let Some(leader) = self.leader().filter(|_| self.are_logs_limited()) else {
            return;
        };
        let (began, [write, _]) = (self.now(), fresh());
        let asked = self.ask(leader, write, limit);
        let has_spread = |world: &Self| {
            let result = asked.and_then(|write| world.client_result(write));
            result.is_some() && world.divided().is_none()
        };
        if !self.run_until(limit, has_spread) {
            self.missing("room in the logs", limit);
        } else if self.now() - began > PATIENCE {
            self.mark("liveness: a full log has waited for checkpoints");
        }
    }

    /// Returns how long an operation may still be delayed by a fault that outlasts a client's
    /// timeout. The bounds allow for shorter delays.
    fn overhang(&self) -> Duration {
        let ends = self
            .scenario
            .faults
            .iter()
            .filter_map(|fault| match fault.kind {
                FaultKind::SlowDisk { delay, lasts, .. }
                | FaultKind::SlowPeer { delay, lasts, .. }
                | FaultKind::LateReports { delay, lasts, .. } => {
                    let delay = Duration::from_nanos(delay.high);
                    (delay >= PATIENCE).then(|| (fault.at + lasts).min(self.now()) + delay)
                }
                _ => None,
            });
        ends.max().unwrap_or_default().saturating_sub(self.now())
    }

    /// Returns the time to transfer the entries that a peer may lack. Nothing commits before that.
    fn backlog(&self) -> Duration {
        let views = || self.healed.iter().filter_map(|peer| self.view(*peer));
        let known = views().map(|view| view.commit).min().unwrap_or_default();
        let bytes = |view: GroupView<'_>| -> u64 {
            let from = known.since(view.base.index);
            let missing = view
                .entries
                .iter_from(usize::try_from(from).unwrap_or(usize::MAX));
            missing.map(|entry| entry_size(entry) as u64).sum()
        };
        let bytes = views().map(bytes).max().unwrap_or(0);
        Duration::from_millis(bytes * 1_000 / self.scenario.network.rate.max(1))
    }

    /// Returns the longest time that any peer needs to load a state.
    fn slowest_load(&self) -> Duration {
        let plans = self.scenario.peers.iter().map(|plan| plan.load_delay);
        plans.max().unwrap_or_default()
    }

    /// Requires clients with idempotency keys to be served too, if there is one history.
    fn serve_clients(&mut self, limit: Duration) {
        if self.tested.is_some() {
            self.serve_registrations(limit);
        } else if self.all_are_healed() && self.sides().len() == 1 {
            self.serve_named(FRESH_KEY, limit);
        }
        if self.sides().len() > 1 {
            self.mark("liveness: two histories go on");
        }
    }

    /// Waits until the peers have converged. Meanwhile the operator restarts, one at a time, each
    /// peer that runs an old binary or has left. Each restart may take `limit`.
    ///
    /// The group has not converged while a leave may still take effect, because the removed peer
    /// may return as a learner whose binary is too old to vote.
    fn converges(&mut self, limit: Duration) -> bool {
        for _ in 0..=self.peers() * 2 {
            let due = |world: &Self| world.old_binary().or_else(|| world.left_over());
            let ready = |world: &Self| {
                let may_change = world.is_anyone_leaving() || world.at < world.member_ops.lapses_at;
                let settled = !may_change && world.divided().is_none();
                settled || due(world).is_some()
            };
            if !self.run_until(limit, ready) {
                return false;
            }
            let Some(number) = due(self) else {
                return true;
            };
            self.mark("operator: started anew, later");
            self.end(number, "stops", None);
            self.start(number);
            // The leader counts on the ended process for a while, so a second restart could cost
            // the majority. The wait has a limit, because the group may need that restart.
            let pause = self.scenario.election_timeout() * LEADER_TIMEOUTS;
            self.run_until(pause, Self::is_orderly);
        }
        false
    }

    /// Requires a new write and a linearizable read to succeed through each healed peer.
    ///
    /// A leader whose disk stays slow or full steps down at the first write, which leaves that
    /// write's outcome unknown. Clients therefore retry once while a peer stays broken.
    fn serve(&mut self, limit: Duration) {
        let [write, read] = fresh();
        // A user's machine gets only the commands of its scenario.
        let write = self.tested.is_none().then_some(write);
        for action in write.into_iter().chain([read]) {
            let all: Vec<usize> = self.healed.iter().copied().collect();
            let mut refused = self.ask_through(&all, &action, limit);
            if !self.all_are_healed() && !refused.is_empty() {
                self.mark("liveness: asked once more");
                let again: Vec<usize> = refused.into_iter().map(|(peer, _)| peer).collect();
                refused = self.ask_through(&again, &action, limit);
            }
            if action.is_read() {
                refused.retain(|(peer, _)| !self.stays_too_old(*peer));
            }
            // A leader appends no command that it cannot apply.
            for side in self.sides().into_values() {
                if side.iter().all(|peer| self.stays_too_old(*peer)) {
                    self.mark("liveness: no peer of a history runs its version");
                    refused.retain(|(peer, _)| !side.contains(peer));
                }
            }
            for (peer, told) in refused {
                let what = if action.is_read() { "read" } else { "write" };
                let healed = self.healed_scope();
                self.found(
                    "liveness",
                    text!(
                        "a new {what} through peer {peer} has the result '{}' after {healed} \
                        was healed",
                        told
                    ),
                );
            }
        }
    }

    /// Submits `action` through each peer. Returns the peers at which it failed, with their
    /// results.
    fn ask_through(
        &mut self,
        peers: &[usize],
        action: &Action,
        limit: Duration,
    ) -> Vec<(usize, Option<ClientResult>)> {
        let timeout = self.scenario.client_timeout(PATIENCE);
        let ask = |peer: &usize| Some((*peer, self.ask(*peer, action.clone(), timeout)?));
        let asked: Vec<(usize, usize)> = peers.iter().filter_map(ask).collect();
        self.run_until(limit, |world| {
            let told = |(_, number): &(usize, usize)| world.client_result(*number).is_some();
            asked.iter().all(told)
        });
        let answers = asked
            .iter()
            .map(|(peer, number)| (*peer, self.client_result(*number)));
        let done = |told: &Option<ClientResult>| {
            matches!(told, Some(ClientResult::Written(_) | ClientResult::Read(_)))
        };
        answers.filter(|(_, told)| !done(told)).collect()
    }

    /// Returns the reason why the peers have not converged, or `None` if they have.
    pub fn divided(&self) -> Option<String> {
        let sides = self.sides();
        // A peer that cannot apply its log does not know whether its history has user commands.
        let silent = |peer: &&usize| !self.is_in_conflict(**peer) && !self.stays_too_old(**peer);
        if sides.len() > 1
            && let Some(peer) = self.healed.iter().find(silent)
        {
            let sides: Vec<_> = sides.keys().collect();
            return Some(text!(
                "split brain between {}, but peer {peer} reports no conflict",
                sides
            ));
        }
        let outstanding = self.outstanding();
        if let Some((number, peer)) = outstanding.first() {
            let others = outstanding.len() - 1;
            return Some(format!(
                "request {number} of peer {peer} and {others} others have no reply"
            ));
        }
        if self.tries() > 0 {
            return Some(format!(
                "{} requests with an idempotency key have no reply",
                self.tries()
            ));
        }
        if self.admin_ops() > 0 {
            return Some(format!("{} admin requests have no reply", self.admin_ops()));
        }
        sides.values().find_map(|side| self.divided_side(side))
    }

    /// Returns the reason why the peers of one history have not converged.
    fn divided_side(&self, side: &[usize]) -> Option<String> {
        let Some(leader) = self.leader_of(side) else {
            let stands = |peer: &usize| {
                let view = self.view(*peer)?;
                Some(text!(
                    "p{peer} is {} in {}, last entry {}, {}",
                    view.role,
                    view.ballot.term,
                    view.last,
                    view.configuration
                ))
            };
            let stands: Vec<String> = side.iter().filter_map(stands).collect();
            return Some(format!("no common leader: {}", stands.join("; ")));
        };
        let first = self.view(leader)?;
        let serves = |peer: &usize| !self.stays_too_old(*peer);
        if !serves(&leader) && side.iter().any(serves) {
            return Some(format!(
                "peer {leader} leads, but cannot run the active version"
            ));
        }
        for peer in side {
            let Some(view) = self.view(*peer) else {
                return Some(format!("peer {peer} has no group"));
            };
            if let Some(what) = differs(&first, &view, self.stays_too_old(*peer)) {
                return Some(format!("peer {peer} {what}"));
            }
        }
        let reads = |peer: &&usize| self.nodes[**peer].plan.reader;
        let readers: Vec<usize> = side.iter().filter(reads).copied().collect();
        let votes = |peer: &&usize| {
            let member = self.member(**peer);
            member.is_some_and(|member| first.configuration.is_voter(member))
        };
        if let Some(peer) = readers.iter().find(votes) {
            return Some(format!("peer {peer} is read-only, but is a voter"));
        }
        self.lacks_voters(&first, side, readers.len())
    }

    /// Returns the healed peers, grouped by history.
    fn sides(&self) -> BTreeMap<Option<GenesisId>, Vec<usize>> {
        let mut sides: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for peer in &self.healed {
            let genesis = self.view(*peer).and_then(|view| view.genesis);
            sides.entry(genesis).or_default().push(*peer);
        }
        sides
    }

    /// Returns true if a peer reports a conflict with another history.
    fn is_in_conflict(&self, peer: usize) -> bool {
        self.view(peer)
            .is_some_and(|view| view.history_status().is_used() && !view.conflicts().is_empty())
    }

    /// Exempts the members of a dissolved history that no trusted peer can tell so, provided that
    /// they report the conflict. A member believes only the voters of its own configuration.
    fn exclude_stranded(&mut self) {
        let is_stranded = |peer: &usize| {
            let Some(own) = self.view(*peer) else {
                return false;
            };
            let knows_end = |other: &GroupView<'_>| {
                let genesis = own.genesis;
                genesis.is_some_and(|genesis| other.tombstones().contains_key(&genesis))
            };
            let views = || (0..self.peers()).filter_map(|other| self.view(other));
            let voters = || views().filter(|other| own.configuration.is_voter(other.me));
            let runs = |voter| views().any(|other| other.me == voter);
            // A voter that has lost the end of its log does not campaign.
            let can_elect =
                own.configuration.quorum(runs) && voters().any(|voter| voter.floor().is_none());
            views().any(|other| knows_end(&other))
                && !voters().any(|voter| knows_end(&voter))
                && !own.configuration.voters.is_empty()
                && !can_elect
                && own.reported_conflicts().next().is_some()
        };
        for peer in Vec::from_iter(self.healed.iter().copied().filter(is_stranded)) {
            self.mark("liveness: a member of a dissolved history reports it");
            self.healed.remove(&peer);
        }
    }

    /// Returns true if the healed peers of each history agree on a leader.
    fn is_led(&self) -> bool {
        let led = |side: &Vec<usize>| self.leader_of(side).is_some();
        self.sides().values().all(led)
    }

    /// Returns the leader that the peers of one history follow, unless a fault keeps it from
    /// leading. Its followers may not have noticed that yet.
    fn leader_of(&self, side: &[usize]) -> Option<usize> {
        let leader = self.leader_among(side)?;
        (!self.gone.contains(&leader)).then_some(leader)
    }

    /// Describes the shortfall if the group has a dead voter, or fewer voters than its target.
    ///
    /// A peer that stays broken need not be replaced. Only the old incarnations of healed peers
    /// must.
    fn lacks_voters(&self, view: &GroupView<'_>, side: &[usize], readers: usize) -> Option<String> {
        let peers = side.len();
        let is_alive = |voter: &Member| match self.numbers.get(&voter.peer) {
            // A peer in memory may not take the vote of its earlier incarnation.
            Some(number) if self.machines.in_memory() > 0 => self.member(*number).is_some(),
            Some(number) if self.healed.contains(number) => self.member(*number) == Some(*voter),
            _ => true,
        };
        let voters = &view.configuration.voters;
        // A dead voter's next incarnation may be in the other history. Its replacement then needs
        // an eligible learner that runs in this history.
        let wants = |learner: &Member| {
            let number = self.numbers.get(&learner.peer);
            number.is_some_and(|number| !self.nodes[*number].plan.reader)
        };
        let learners = &view.configuration.learners;
        let mut running = side.iter().filter_map(|peer| self.member(*peer));
        let replaceable = peers == self.healed.len()
            || running.any(|member| learners.contains(&member) && wants(&member));
        let dead = voters.iter().find(|voter| !is_alive(voter));
        if let Some(dead) = dead.filter(|_| replaceable) {
            return Some(text!("{} is gone, but is still a voter", dead));
        }
        if !self.all_are_healed() {
            return None;
        }
        let held = |learner: &&Member| view.hold(learner.peer).is_some() && wants(learner);
        let (held, target) = match learners.iter().filter(held).count() {
            0 => (0, self.scenario.profile.voters),
            held => (held, view.membership().target_voters),
        };
        let ineligible = readers + held + self.machines.in_memory();
        let wanted = survivable::voters(peers.saturating_sub(ineligible), target);
        let is_short = voters.len() < wanted && !self.could_lose_zones(voters);
        is_short.then(|| format!("{} voters of {wanted}", voters.len()))
    }

    /// Returns the unanswered requests at healed peers, each with its peer.
    fn outstanding(&self) -> Vec<(usize, usize)> {
        let mut outstanding = self.checkers.clients.outstanding();
        outstanding.retain(|(number, peer)| {
            let mut asked = self.asked_of(*number).chain([*peer]);
            asked.all(|peer| self.healed.contains(&peer))
        });
        outstanding
    }

    /// Describes the healed peers, for a violation.
    fn healed_scope(&self) -> &'static str {
        if self.all_are_healed() {
            "the cluster"
        } else {
            "a quorum"
        }
    }

    fn missing(&mut self, what: &str, limit: Duration) {
        if self.violation().is_some() {
            return;
        }
        let why = self.divided().unwrap_or_default();
        let limit = limit.as_millis();
        let healed = self.healed_scope();
        self.found(
            "liveness",
            format!("no {what} within {limit} ms after {healed} was healed: {why}"),
        );
    }

    /// Compares the whole log and state of every peer.
    pub(crate) fn verify_all(&mut self) {
        for number in 0..self.peers() {
            let spot = self.spot(number);
            let Some(process) = self.nodes[number].process.as_ref() else {
                continue;
            };
            if let Some(view) = process.peer.view(self.group) {
                self.checkers.verify(spot, &view, process.replica());
            }
        }
    }

    /// Idles until all snapshots have expired, then checks the retained log and the message rate.
    pub fn stand_idle(&mut self) {
        let profile = self.scenario.profile.clone();
        self.run_for(profile.snapshot_ttl * 2 + Duration::from_secs(1));
        if self.marks().contains_key("provider.ttl_extended") {
            let have_expired = |world: &Self| {
                let mut views = (0..world.peers()).filter_map(|peer| world.view(peer));
                views.all(|view| view.snapshots().len() == 0)
            };
            self.run_until(profile.snapshot_ttl * 2 * LONGEST_OUTAGE_TTLS, have_expired);
        }
        for number in 0..self.peers() {
            self.checkers.rest(number, &profile);
        }
        self.run_for(Duration::from_secs(2));
        for number in 0..self.peers() {
            let spot = self.spot(number);
            if let Some(process) = self.nodes[number].process.as_ref()
                && let Some(view) = process.peer.view(self.group)
            {
                self.checkers.observe_idle(spot, &view, &profile);
            }
        }
    }

    /// Records a violation that belongs to no single peer.
    pub(crate) fn found(&mut self, invariant: &'static str, detail: String) {
        self.found_at(usize::MAX, invariant, detail);
    }

    /// Records a violation at one peer.
    pub(crate) fn found_at(&mut self, peer: usize, invariant: &'static str, detail: String) {
        let spot = self.spot(peer);
        self.checkers.note(spot, Err(Found::new(invariant, detail)));
    }
}

/// Returns the write and the read that a recovered cluster must complete.
pub(crate) fn fresh() -> [Action; 2] {
    let write = Action::Insert {
        key: FRESH_KEY,
        size: 16,
    };
    let read = Action::Read {
        key: FRESH_KEY,
        linearizable: true,
    };
    [write, read]
}

/// Describes how a peer differs from the leader, if it does. A `too_old` peer needs only the log.
pub(crate) fn differs(
    leader: &GroupView<'_>,
    view: &GroupView<'_>,
    too_old: bool,
) -> Option<String> {
    if view.genesis != leader.genesis {
        return Some(text!(
            "is in another history than the leader: {}",
            view.genesis
        ));
    }
    if view.ballot.term != leader.ballot.term {
        return Some(text!("is in {}", view.ballot.term));
    }
    if view.role == Role::Leader && view.me != leader.me {
        return Some("is a second leader".to_owned());
    }
    if view.leader != Some(leader.me) {
        return Some(text!("follows {}", view.leader));
    }
    if view.configuration != leader.configuration || view.configuration.is_joint() {
        return Some(text!(
            "has {}, and the leader has {}",
            view.configuration,
            leader.configuration
        ));
    }
    if !view.configuration.contains(view.me) {
        return Some("is not a member".to_owned());
    }
    if view.session().is_some() {
        return Some("is still catching up".to_owned());
    }
    let settled = view.last == leader.last
        && view.commit == view.last.index
        && (view.applied == view.last || too_old)
        && view.durable == view.last.index;
    (!settled).then(|| {
        text!(
            "has last {}, commit {}, applied {} and durable {}, and the leader's last entry is {}",
            view.last,
            view.commit,
            view.applied,
            view.durable,
            leader.last
        )
    })
}
