//! Extra groups that share the processes, links and disks of the main group.
//!
//! Groups can harm each other through what they share: heartbeat frames, fsyncs, segments that an
//! idle group pins, and the logs of groups that are not open. Some runs therefore have one or two
//! extra groups. All checkers and the liveness phase apply to them. They are mostly idle, and peers
//! open them some time after each start.
//!
//! Survivability is judged only for the main group ([`crate::world::faults::atlas`]), and extra
//! groups have other voters. No fault destroys synced data in these runs.

use std::time::Duration;

use quorate_core::{
    Bootstrap, GroupId, GroupKey, GroupView, Input, OpenGroup, Reply, RequestId, Role, Versions,
};

use crate::{
    check::{Checkers, ClientResult},
    scenario::{PATIENCE, Scenario, extra_groups::OPERATIONS, operation::Action},
    util::{
        clock::nanos,
        text::text,
        violation::{Spot, Violation},
    },
    world::{
        MACHINE, SimEvent, World,
        liveness::{differs, fresh},
    },
};

/// The first request number of the extra groups.
pub(crate) const BESIDE: u64 = 1 << 63;

/// The identity and the checkers of one extra group.
#[derive(Debug)]
pub(crate) struct ExtraGroupState {
    key: GroupKey,
    pub(crate) group: GroupId,
    pub(crate) checkers: Checkers,
}

impl ExtraGroupState {
    /// Creates the state of each extra group of a scenario.
    pub(crate) fn of(scenario: &Scenario) -> Vec<Self> {
        let groups = 0..scenario.beside.len();
        let made = groups.map(|number| {
            let key = GroupKey::named(&format!("simulated, beside {number}"));
            let group = key.group_id(MACHINE);
            let (peers, limits) = (scenario.peers.len() + 1, scenario.client_limits);
            let checkers = Checkers::new(group, peers, limits, false, None);
            Self {
                key,
                group,
                checkers,
            }
        });
        made.collect()
    }

    /// Returns the first violation.
    pub(crate) fn violation(&self) -> Option<&Violation> {
        self.checkers.violation.as_ref()
    }
}

impl World {
    /// Returns the position of a group: 0 for the main group, then the extra groups.
    pub(crate) fn place_of(&self, group: GroupId) -> usize {
        let beside = self.beside.iter().position(|one| one.group == group);
        beside.map_or(0, |number| number + 1)
    }

    /// Returns the group at a position of [`Self::place_of`].
    pub(crate) fn group_at(&self, place: usize) -> GroupId {
        let beside = place.checked_sub(1).and_then(|one| self.beside.get(one));
        beside.map_or(self.group, |one| one.group)
    }

    /// Calls `tell` on the checkers of each extra group.
    pub(crate) fn each_extra_group(&mut self, mut tell: impl FnMut(&mut Checkers)) {
        for one in &mut self.beside {
            tell(&mut one.checkers);
        }
    }

    /// Checks a peer's view of each extra group.
    pub(crate) fn observe_extra_groups(&mut self, spot: Spot) {
        let Some(living) = self.nodes[spot.peer].process.as_ref() else {
            return;
        };
        for one in &mut self.beside {
            if let Some(view) = living.peer.view(one.group)
                && one.checkers.has_changed(spot.peer, &view)
            {
                self.trace
                    .record(|timeline| timeline.observe(spot.at, spot.peer, one.group, &view));
                one.checkers.observe(spot, &view);
            }
        }
    }

    /// Schedules a newly started peer to open each extra group, after a random delay.
    pub(crate) fn open_extra_groups(&mut self, number: usize, process: u64) {
        for which in 0..self.beside.len() {
            let opened = self.scenario.beside[which].opened;
            let delay = nanos(self.nodes[number].rng.beside.span(opened));
            let open = OpenGroup {
                key: self.beside[which].key.clone(),
                machine: MACHINE.to_owned(),
                versions: Versions::ONLY_THE_FIRST,
                form: if number == 0 {
                    Bootstrap::Alone
                } else {
                    Bootstrap::Join
                },
                profile: self.scenario.profile.clone(),
            };
            let at = self.at + if self.calm { 0 } else { delay };
            self.tell(at, number, process, Input::Open(Box::new(open)));
        }
    }

    /// Schedules the first operation of each extra group.
    pub(crate) fn schedule_extra_groups(&mut self) {
        for which in 0..self.beside.len() {
            self.schedule_next_extra_group(which, 0);
        }
    }

    fn schedule_next_extra_group(&mut self, which: usize, number: usize) {
        if let Some(operation) = self.scenario.beside[which].operations.get(number) {
            let at = nanos(operation.at);
            self.schedule(at, SimEvent::ExtraGroupState { which, number });
        }
    }

    /// Starts a scenario's operation in an extra group, and schedules the next operation.
    pub(crate) fn operate_extra_group(&mut self, which: usize, number: usize) {
        if !self.calm {
            let operation = self.scenario.beside[which].operations[number].clone();
            self.ask_extra_group(which, operation.peer, operation.action, operation.patience);
            self.schedule_next_extra_group(which, number + 1);
        }
    }

    /// Submits a client operation to an extra group at `peer`. Returns the operation's number, or
    /// `None` if the peer is down.
    fn ask_extra_group(
        &mut self,
        which: usize,
        peer: usize,
        action: Action,
        patience: Duration,
    ) -> Option<usize> {
        let living = self.nodes.get(peer)?.process.as_ref()?;
        let deadline = living.clock.now(self.at).time.after(patience);
        let process = living.number;
        let one = &mut self.beside[which];
        let genesis = one.checkers.genesis(peer);
        let (operation, asked) = one.checkers.clients.begin(peer, genesis, action, false);
        let request = BESIDE | (which as u64) << OPERATIONS | operation as u64;
        let input = Input::Client {
            group: one.group,
            request: RequestId(request),
            op: asked.into_op(deadline),
        };
        self.give(peer, process, input);
        Some(operation)
    }

    /// Handles the reply to an operation in an extra group.
    pub(crate) fn answered_extra_group(
        &mut self,
        number: usize,
        request: RequestId,
        reply: &Reply,
    ) {
        let spot = self.spot(number);
        let asked = request.0 & !BESIDE;
        let which = usize::try_from(asked >> OPERATIONS).unwrap_or(usize::MAX);
        let operation = usize::try_from(asked & ((1 << OPERATIONS) - 1)).unwrap_or(usize::MAX);
        if let Some(living) = self.nodes[number].process.as_ref()
            && let Some(one) = self.beside.get_mut(which)
        {
            let hosted = &living.hosted[which + 1];
            let (reply, replica) = (hosted.client_reply(reply), hosted.replica());
            one.checkers.replied(spot, operation, &reply, replica);
        }
    }

    /// Requires each extra group to have one leader and one state, and to serve a write and a read
    /// through every peer.
    pub(crate) fn settle_extra_group(&mut self) {
        let profile = &self.scenario.profile;
        let limit = self.scenario.election_timeout() * 80 + profile.replace_after * 3 + PATIENCE;
        for which in 0..self.beside.len() {
            if !self.run_until(limit, |world| world.divided_extra_group(which).is_none()) {
                let why = self.divided_extra_group(which).unwrap_or_default();
                return self.extra_group_stalled(which, &why);
            }
            for action in fresh() {
                self.serve_extra_group(which, &action);
            }
            if !self.run_until(limit, |world| world.divided_extra_group(which).is_none()) {
                let why = self.divided_extra_group(which).unwrap_or_default();
                return self.extra_group_stalled(which, &why);
            }
            self.verify_extra_group(which);
            self.mark("groups: another one has come back");
        }
    }

    /// Requires `action` to succeed through every peer.
    fn serve_extra_group(&mut self, which: usize, action: &Action) {
        let timeout = self.scenario.client_timeout(PATIENCE);
        let peers = 0..self.peers();
        let ask = |peer| {
            Some((
                peer,
                self.ask_extra_group(which, peer, action.clone(), timeout)?,
            ))
        };
        let asked: Vec<(usize, usize)> = peers.filter_map(ask).collect();
        let result = |world: &Self, number| world.beside[which].checkers.clients.result(number);
        self.run_until(timeout * 2, |world| {
            asked
                .iter()
                .all(|(_, number)| result(world, *number).is_some())
        });
        let done = |result: Option<ClientResult>| {
            matches!(
                result,
                Some(ClientResult::Written(_) | ClientResult::Read(_))
            )
        };
        let refused = asked
            .iter()
            .find(|(_, number)| !done(result(self, *number)));
        if let Some((peer, number)) = refused {
            let why = text!(
                "{} through peer {peer} has the result '{}'",
                action,
                result(self, *number)
            );
            self.extra_group_stalled(which, &why);
        }
    }

    /// Compares the whole log and state of every peer in an extra group.
    fn verify_extra_group(&mut self, which: usize) {
        for peer in 0..self.peers() {
            let spot = self.spot(peer);
            let one = &mut self.beside[which];
            if let Some(process) = self.nodes[peer].process.as_ref()
                && let Some(view) = process.peer.view(one.group)
            {
                let replica = process.hosted[which + 1].replica();
                one.checkers.verify(spot, &view, replica);
            }
        }
    }

    fn extra_group_stalled(&mut self, which: usize, why: &str) {
        if self.violation().is_none() {
            let detail = format!("extra group {} has not recovered: {why}", which + 1);
            self.found("liveness", detail);
        }
    }

    /// Returns the reason why the peers have not converged in an extra group.
    fn divided_extra_group(&self, which: usize) -> Option<String> {
        let views = || (0..self.peers()).map(|peer| (peer, self.view_extra_group(which, peer)));
        if let Some((peer, _)) = views().find(|(_, view)| view.is_none()) {
            return Some(format!("peer {peer} has not opened it"));
        }
        let leads = |view: &GroupView<'_>| view.role == Role::Leader;
        let Some(leader) = views().find_map(|(_, view)| view.filter(leads)) else {
            return Some("there is no leader".to_owned());
        };
        views().find_map(|(peer, view)| {
            let what = differs(&leader, &view?, false)?;
            Some(format!("peer {peer} {what}"))
        })
    }

    fn view_extra_group(&self, which: usize, peer: usize) -> Option<GroupView<'_>> {
        let process = self.nodes[peer].process.as_ref()?;
        process.peer.view(self.beside[which].group)
    }
}
