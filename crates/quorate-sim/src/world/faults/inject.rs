//! Starts and ends faults.
//!
//! A fault that the cluster could not survive is skipped and counted, because a run in which a
//! majority of voters has lost its data proves nothing. Survivability is judged by every
//! configuration in any remaining log.

use std::{sync::atomic::Ordering, time::Duration};

use quorate_core::{CloseCode, Configuration, GenesisId, Input, Member, Role};

use super::atlas::LastLog;
use crate::{
    env::{
        disk::{Fails, Loses},
        network::Later,
    },
    scenario::{
        Storage,
        fault::{Damage, FaultKind},
    },
    util::{
        clock::nanos,
        text::{Text, list},
    },
    workload::machine::DIVERGES,
    world::{SimEvent, World},
};

/// The event that ends a fault.
#[derive(Clone, Debug)]
pub(crate) enum FaultEnd {
    Start(usize),
    Stop(usize, Member, Duration),
    Resume(usize),
    Partition(Vec<(usize, usize)>),
    PacketFaults,
    Throttle(usize, usize),
    Disk(usize),
    Reports(usize),
    Steps(usize),
    Found(usize),
    Dials,
    Full(usize),
    Unreadable(usize),
    DiskLost(usize, u64),
    Copy(u64),
    Unplug,
    Hostile(usize),
}

impl FaultEnd {
    /// Returns the peer that stays broken until this event, if there is one.
    pub(crate) fn peer(&self) -> Option<usize> {
        match self {
            Self::Start(peer)
            | Self::Stop(peer, ..)
            | Self::Resume(peer)
            | Self::Disk(peer)
            | Self::Reports(peer)
            | Self::Steps(peer)
            | Self::Full(peer)
            | Self::Unreadable(peer)
            | Self::Hostile(peer) => Some(*peer),
            // The peer ends in any case. Only its restart can be skipped.
            Self::DiskLost(..) => None,
            Self::Partition(_)
            | Self::PacketFaults
            | Self::Throttle(..)
            | Self::Found(_)
            | Self::Dials
            | Self::Copy(_)
            | Self::Unplug => None,
        }
    }
}

impl Text for FaultEnd {
    fn text(&self) -> String {
        match self {
            Self::Start(peer) => format!("peer {peer} starts"),
            Self::Stop(peer, ..) => format!("peer {peer} stops if it has left"),
            Self::Resume(peer) => format!("peer {peer} resumes"),
            Self::Partition(ways) => {
                let paths = ways.iter().map(|(from, to)| format!("p{from} to p{to}"));
                format!("partition heals: {}", list(paths))
            }
            Self::PacketFaults => "packet faults end".to_owned(),
            Self::Throttle(one, other) => {
                format!("throttling ends between peers {one} and {other}")
            }
            Self::Disk(peer) => format!("the disk of peer {peer} is fast again"),
            Self::Reports(peer) => {
                format!("the disk of peer {peer} reports completions promptly again")
            }
            Self::Steps(peer) => format!("peer {peer} is fast again"),
            Self::Found(peer) => format!("peer {peer} is discovered again"),
            Self::Dials => "dials succeed again".to_owned(),
            Self::Full(peer) => format!("peer {peer} has space again"),
            Self::Unreadable(peer) => format!("the disk of peer {peer} can be read again"),
            Self::DiskLost(peer, _) => format!("peer {peer} exits because its disk failed"),
            Self::Copy(_) => "a copied directory is started".to_owned(),
            Self::Unplug => "the peer with the copied directory stops".to_owned(),
            Self::Hostile(peer) => format!("peer {peer} stops corrupting frames"),
        }
    }
}

/// Returns the report's line for a fault that was skipped with this coverage mark.
fn skipped(mark: &'static str) -> &'static str {
    match mark.strip_prefix("fault left out: ") {
        Some("not survivable") => "skipped: no quorum would survive it",
        Some("no disk") => "skipped: the peer has no disk",
        Some("nothing runs there") => "skipped: the peer is not running",
        Some("nothing to damage") => "skipped: there is no data to damage",
        _ => mark,
    }
}

impl World {
    /// Injects a fault now. The fault is skipped if the cluster could not survive it.
    pub fn inject(&mut self, kind: FaultKind) {
        let (name, left_out) = (kind.name(), self.left_out);
        self.trace.fault(self.at, || kind.to_string());
        let first_end = self.next_fault_end;
        self.copies
            .take_if(|_| !matches!(kind, FaultKind::Narrow { .. }));
        self.carry_out_fault(kind.clone());
        if self.left_out == left_out {
            let (at, ends) = (self.at, first_end..self.next_fault_end);
            self.trace
                .record(|timeline| timeline.fault(at, &kind, ends));
            *self.faults.entry(name).or_insert(0) += 1;
        }
    }

    /// Counts a skipped fault, with the reason.
    pub(crate) fn leave_out(&mut self, why: &'static str) {
        self.left_out += 1;
        self.trace.fault(self.at, || skipped(why).to_owned());
        self.mark(why);
    }

    fn carry_out_fault(&mut self, kind: FaultKind) {
        match kind {
            FaultKind::Crash { peer, away } => {
                self.crash(peer, away);
            }
            FaultKind::CrashWithin {
                peer,
                effects,
                away,
            } => self.nodes[peer].doomed = Some((effects, away)),
            FaultKind::Pause { peer, lasts } => {
                self.pause(peer);
                self.end_fault_after(lasts, FaultEnd::Resume(peer));
            }
            FaultKind::Partition { side, lasts } => {
                let mut ways = self.ways_into(&side);
                ways.extend(ways.clone().into_iter().map(|(from, to)| (to, from)));
                self.cut(&ways);
                self.end_fault_after(lasts, FaultEnd::Partition(ways));
            }
            FaultKind::Deaf { side, lasts } => {
                let ways = self.ways_into(&side);
                self.cut(&ways);
                self.end_fault_after(lasts, FaultEnd::Partition(ways));
            }
            FaultKind::Apart { one, other, lasts } => {
                let ways = vec![(one, other), (other, one)];
                self.cut(&ways);
                self.end_fault_after(lasts, FaultEnd::Partition(ways));
            }
            FaultKind::Reset { one, other } => {
                self.network.reset(self.at, one, other, &mut self.later);
                self.schedule_network();
            }
            FaultKind::Storm { weather, lasts } => {
                self.network.set_packet_faults(Some(weather));
                self.end_fault_after(lasts, FaultEnd::PacketFaults);
            }
            FaultKind::Narrow {
                one,
                other,
                rate,
                lasts,
            } => self.throttle(one, other, rate, lasts),
            FaultKind::WallJump { peer, by } => {
                if let Some(process) = &mut self.nodes[peer].process {
                    process.clock.jump(by);
                }
            }
            FaultKind::Forgotten { peer, lasts } => {
                self.tell_others(peer, Input::Lost);
                self.end_fault_after(lasts, FaultEnd::Found(peer));
            }
            FaultKind::NoDials { chance, lasts } => {
                self.network.set_no_dials(chance);
                self.end_fault_after(lasts, FaultEnd::Dials);
            }
            kind => self.slow_down(kind),
        }
    }

    /// Injects a fault that slows a machine down, and passes other kinds on.
    fn slow_down(&mut self, kind: FaultKind) {
        match kind {
            FaultKind::SlowDisk { peer, delay, lasts } => {
                self.nodes[peer].slow_disk = Some(delay);
                self.end_fault_after(lasts, FaultEnd::Disk(peer));
            }
            FaultKind::LateReports { peer, delay, lasts } => {
                self.nodes[peer].late_reports = Some(delay);
                self.end_fault_after(lasts, FaultEnd::Reports(peer));
            }
            FaultKind::SlowPeer { peer, delay, lasts } => {
                self.nodes[peer].slow_steps = Some(delay);
                self.end_fault_after(lasts, FaultEnd::Steps(peer));
            }
            FaultKind::MachineFailure { peer, times, away } => {
                self.fail_machine(peer, times, away);
            }
            FaultKind::GarbledFrames {
                peer,
                chance,
                lasts,
            } => {
                self.nodes[peer].hostile.garble(chance);
                self.end_fault_after(lasts, FaultEnd::Hostile(peer));
            }
            FaultKind::WrongChunks {
                peer,
                chance,
                lasts,
            } => {
                self.nodes[peer].hostile.lie(chance);
                self.end_fault_after(lasts, FaultEnd::Hostile(peer));
            }
            FaultKind::Darkness { away, apart } => self.fail_power(away, apart),
            kind => self.have_operator(kind),
        }
    }

    /// Injects an operator's action.
    fn have_operator(&mut self, kind: FaultKind) {
        match kind {
            FaultKind::Transfer { peer, to, patience } => {
                self.transfer(peer, to, patience);
            }
            FaultKind::Leave {
                peer,
                away,
                patience,
            } => self.leave_for(peer, away, patience),
            FaultKind::Stop { peer, away } => self.stop_for(peer, away),
            FaultKind::CopiedDirectory {
                peer,
                away,
                after,
                lasts,
            } => self.copy_directory(peer, away, after, Some(lasts)),
            FaultKind::RestoredDirectory { peer, away, after } => {
                self.copy_directory(peer, away, after, None);
            }
            kind => self.harm_disk(kind),
        }
    }

    /// Injects a disk fault.
    fn harm_disk(&mut self, kind: FaultKind) {
        if self.scenario.storage == Storage::Memory {
            return self.leave_out("fault left out: no disk");
        }
        match kind {
            FaultKind::ReadError { peer, lasts } => {
                if self.crash(peer, lasts / 2) {
                    self.nodes[peer].disk.set_unreadable(true);
                    self.end_fault_after(lasts, FaultEnd::Unreadable(peer));
                }
            }
            FaultKind::NoSpace { peer, lasts } => {
                self.nodes[peer].disk.set_full(true);
                self.end_fault_after(lasts, FaultEnd::Full(peer));
            }
            FaultKind::WriteError { peer, away } => self.fail_disk(peer, Fails::Write, true, away),
            FaultKind::SyncError { peer, power, away } => {
                self.fail_disk(peer, Fails::Sync, power, away);
            }
            FaultKind::Kill { peer, away } => self.crash_with(peer, Loses::Nothing, away),
            FaultKind::TornWrite { peer, away } => self.crash_with(peer, Loses::PartOfLast, away),
            FaultKind::LostWrites { peer, away } => self.crash_with(peer, Loses::All, away),
            FaultKind::ReorderedWrites { peer, away } => {
                self.crash_with(peer, Loses::Earlier, away);
            }
            kind => {
                if let Some((peer, damage, away)) = Damage::of(&kind) {
                    self.damage(peer, damage, away);
                }
            }
        }
    }

    /// Crashes a peer, if the cluster survives that. `loses` selects the unsynced data to lose.
    fn crash_with(&mut self, number: usize, loses: Loses, away: Duration) {
        self.nodes[number].loses = loses;
        self.crash(number, away);
        self.nodes[number].loses = Loses::default();
    }

    fn fail_disk(&mut self, number: usize, fails: Fails, power: bool, away: Duration) {
        if self.nodes[number].process.is_none() || !self.outlives(number) {
            return self.leave_out("fault left out: not survivable");
        }
        self.nodes[number].failing = Some((power, away));
        self.nodes[number].disk.fail(fails);
    }

    /// Makes a peer's state machine panic, if the cluster can spare that state. With a disk, it may
    /// panic often enough to poison the group.
    fn fail_machine(&mut self, number: usize, times: u32, away: Duration) {
        let memory = self.scenario.storage == Storage::Memory;
        // Before the group exists, the fault could hit every peer at the first entry.
        let here = self.view(number).is_some_and(|view| view.genesis.is_some());
        // A peer that is leaving may be the last one with the state.
        let spared = self.lacks_state(number) || self.is_shrinking();
        if !here || spared || !self.outlives(number) {
            return self.leave_out("fault left out: not survivable");
        }
        let times = if memory { 1 } else { times };
        if times > 1 {
            self.nodes[number].fails_for = Some(away);
            self.checkers.machine_fails(number);
        }
        if let Some(living) = self.nodes[number].process.as_ref() {
            living.failures.add(times);
        }
    }

    /// Restarts a process whose state machine has poisoned its group.
    pub(crate) fn poisoned(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        let Some(away) = node.fails_for.take() else {
            return;
        };
        let Some(process) = node.process.as_ref().map(|process| process.number) else {
            return;
        };
        node.failing = Some((false, away));
        self.mark("machine: poisons a group");
        self.end_fault_after(
            Duration::from_millis(1),
            FaultEnd::DiskLost(number, process),
        );
    }

    /// Returns true if a peer has lost its state or is about to, whether or not it has noticed.
    pub(crate) fn lacks_state(&self, number: usize) -> bool {
        let failing = self.nodes[number].process.as_ref();
        failing.is_some_and(|process| process.failures.are_due() || process.replica().has_failed())
            || self
                .view(number)
                .is_some_and(|view| view.state_lost.is_some())
    }

    /// Returns true if a pending failure of its disk or state machine will end a peer's process.
    pub(crate) fn is_about_to_end(&self, number: usize) -> bool {
        let node = &self.nodes[number];
        node.disk.fails() || node.fails_for.is_some()
    }

    /// Ends a process whose disk or state machine has failed, and schedules its restart.
    fn disk_lost(&mut self, number: usize, process: u64) {
        if self.nodes[number].living(process).is_none() {
            return;
        }
        let (power, away) = self.nodes[number].failing.take().unwrap_or_default();
        if !power {
            self.nodes[number].loses = Loses::Nothing;
        }
        self.end(number, "ends: it is poisoned", None);
        self.end_fault_after(away, FaultEnd::Start(number));
    }

    /// Throttles the path between two peers in both directions.
    fn throttle(&mut self, one: usize, other: usize, rate: u64, lasts: Duration) {
        self.network.set_rate(self.at, one, other, Some(rate));
        self.network.set_rate(self.at, other, one, Some(rate));
        self.end_fault_after(lasts, FaultEnd::Throttle(one, other));
    }

    /// Crashes a peer and restarts it after `away`. Returns false and does nothing if the cluster
    /// might not survive the crash, as during the removal of another peer.
    pub fn crash(&mut self, number: usize, away: Duration) -> bool {
        self.nodes[number].doomed = None;
        if self.is_shrinking() {
            self.leave_out("fault left out: not survivable");
            return false;
        }
        let killed = self.kill(number);
        if killed {
            self.end_fault_after(away, FaultEnd::Start(number));
        }
        killed
    }

    /// Crashes a peer without a restart. Returns false and does nothing if the cluster might not
    /// survive the crash.
    pub fn kill(&mut self, number: usize) -> bool {
        if self.nodes[number].process.is_none() {
            self.leave_out("fault left out: nothing runs there");
            return false;
        }
        if !self.outlives(number) {
            self.leave_out("fault left out: not survivable");
            return false;
        }
        self.killed_at = self.at;
        self.end(number, "dies", None);
        true
    }

    /// Returns true if the cluster survives the loss of a peer's volatile state.
    pub(crate) fn outlives(&self, number: usize) -> bool {
        match self.scenario.storage {
            Storage::Memory => self.survives_without(number) && self.cannot_bootstrap_again(number),
            Storage::Disk => !self.alone_with_genesis(number) && self.keeps_state(number, true),
        }
    }

    /// Ends a process; its links are closed with `code`, or silently.
    pub(crate) fn end(&mut self, number: usize, how: &'static str, code: Option<CloseCode>) {
        let at = self.at;
        self.copies = None;
        self.record_applied(number);
        let view = self.view(number);
        let leads = view.as_ref().is_some_and(|view| view.role == Role::Leader);
        let log = view.map(|view| LastLog::of(&view));
        if leads && self.nodes[number].disk.is_busy() {
            self.mark("crash: a leader between an append and its sync");
        }
        let node = &mut self.nodes[number];
        node.doomed = None;
        let Some(process) = node.process.take() else {
            return;
        };
        self.trace.note(at, number, how);
        self.trace.record(|timeline| timeline.stopped(at, number));
        self.hint_at_crash(number);
        self.network
            .died(at, number, process.number, code, &mut self.later);
        let node = &mut self.nodes[number];
        node.kept.ended(log);
        let loses = std::mem::take(&mut node.loses);
        node.disk.crash(loses, &mut node.rng.crash);
        self.checkers.died(number);
        self.each_extra_group(|checkers| checkers.died(number));
        self.named_died(number);
        self.admin_ops.retain(|_, admin_op| !admin_op.is_at(number));
        self.member_ops_died(number);
        self.free_lock(number);
        self.schedule_network();
    }

    /// Pauses a peer's process and blocks its traffic.
    pub(crate) fn pause(&mut self, number: usize) {
        self.nodes[number].paused += 1;
        let ways = self.ways_of(number);
        self.cut(&ways);
    }

    /// Returns true if a majority of every configuration that may decide keeps its in-memory state
    /// when this peer dies.
    ///
    /// The leader may promote one or two learners that have just died, to reach an odd number of
    /// voters.
    pub(crate) fn survives_without(&self, number: usize) -> bool {
        // A peer in another history keeps nothing of this one, and a peer without a history may
        // join any.
        let several = self.histories() > 1;
        let kept: Vec<(Member, Option<GenesisId>)> = self
            .healed
            .iter()
            .filter(|peer| **peer != number && !self.lacks_state(**peer))
            .filter_map(|peer| {
                let home = self.view(*peer).and_then(|view| view.genesis);
                Some((self.member(*peer)?, home))
            })
            .collect();
        let survives = |configuration: &Configuration, history: Option<GenesisId>| {
            let here = |home: GenesisId| history.is_none_or(|history| history == home);
            let keeps = |one: Member| {
                let mut kept = kept.iter();
                kept.any(|(member, home)| *member == one && home.map_or(!several, here))
            };
            let dead = |member: &&Member| !keeps(**member);
            let voters = configuration.voters.len();
            let enter = if voters.is_multiple_of(2) { 1 } else { 2 };
            let enter = enter.min(configuration.learners.len());
            let successors = configuration.learners.iter().filter(dead).count();
            let lost = configuration.voters.iter().filter(dead).count() + successors.min(enter);
            configuration.quorum(keeps) && 2 * lost < voters + enter
        };
        let known = self.checkers.configuration();
        let committed = known.is_none_or(|known| survives(known, self.checkers.living_one()));
        committed
            && self
                .healed
                .iter()
                .filter_map(|peer| self.view(*peer))
                .filter(|view| view.genesis.is_some())
                .all(|view| {
                    let known = view.configuration;
                    known.voters.is_empty() || survives(known, view.genesis)
                })
    }

    /// Blocks the traffic of each `(from, to)` pair until [`World::mend`] or [`World::heal`].
    pub fn cut(&mut self, ways: &[(usize, usize)]) {
        self.copies = None;
        let mut later = Later::new();
        for (from, to) in ways {
            self.network.cut(self.at, *from, *to, &mut later);
        }
        self.later.append(&mut later);
        self.schedule_network();
    }

    /// Unblocks the traffic of each `(from, to)` pair.
    pub fn mend(&mut self, ways: &[(usize, usize)]) {
        let mut later = Later::new();
        for (from, to) in ways {
            self.network.mend(self.at, *from, *to, &mut later);
        }
        self.later.append(&mut later);
        self.schedule_network();
    }

    /// Returns all `(from, to)` pairs that include a peer.
    pub fn ways_of(&self, number: usize) -> Vec<(usize, usize)> {
        let mut ways = self.ways_into(&[number]);
        ways.extend(ways.clone().into_iter().map(|(from, to)| (to, from)));
        ways
    }

    /// Returns the `(from, to)` pairs from the other peers into `side`.
    pub(crate) fn ways_into(&self, side: &[usize]) -> Vec<(usize, usize)> {
        let rest = (0..self.peers()).filter(|peer| !side.contains(peer));
        rest.flat_map(|from| side.iter().map(move |to| (from, *to)))
            .collect()
    }

    pub(crate) fn end_fault_after(&mut self, time: Duration, lift: FaultEnd) {
        let number = self.next_fault_end;
        self.next_fault_end += 1;
        self.fault_ends.insert(number, lift);
        let at = self.at.saturating_add(nanos(time));
        self.schedule(at, SimEvent::FaultEnd(number));
    }

    /// Ends a fault, unless it has already ended.
    pub(crate) fn lift(&mut self, number: u64) {
        if let Some(lift) = self.fault_ends.remove(&number) {
            self.trace.fault(self.at, || lift.text());
            self.trace
                .record(|timeline| timeline.fault_ended(self.at, number));
            self.end_fault(lift);
        }
    }

    pub(crate) fn end_fault(&mut self, lift: FaultEnd) {
        match lift {
            FaultEnd::Start(peer) => {
                if self.healed.contains(&peer) {
                    self.start(peer);
                }
            }
            FaultEnd::Stop(peer, member, away) => self.stop_left(peer, member, away),
            FaultEnd::Resume(peer) => {
                let ways = self.ways_of(peer);
                self.mend(&ways);
                self.resume(peer);
            }
            FaultEnd::Partition(ways) => self.mend(&ways),
            FaultEnd::PacketFaults => self.network.set_packet_faults(None),
            FaultEnd::Throttle(one, other) => {
                self.network.set_rate(self.at, one, other, None);
                self.network.set_rate(self.at, other, one, None);
            }
            FaultEnd::Disk(peer) => self.nodes[peer].slow_disk = None,
            FaultEnd::Reports(peer) => self.nodes[peer].late_reports = None,
            FaultEnd::Steps(peer) => self.nodes[peer].slow_steps = None,
            FaultEnd::Found(peer) => self.tell_others(peer, Input::Found),
            FaultEnd::Dials => self.network.set_no_dials(0),
            FaultEnd::Full(peer) => self.nodes[peer].disk.set_full(false),
            FaultEnd::Unreadable(peer) => self.nodes[peer].disk.set_unreadable(false),
            FaultEnd::DiskLost(peer, process) => self.disk_lost(peer, process),
            FaultEnd::Copy(image) => self.start_copy(image),
            FaultEnd::Unplug => self.unplug(),
            FaultEnd::Hostile(peer) => self.nodes[peer].hostile.end(),
        }
    }

    /// Gives every other peer an input about this peer.
    fn tell_others(&mut self, number: usize, input: impl Fn(quorate_core::PeerId) -> Input) {
        let peer = self.nodes[number].peer;
        for other in 0..self.peers() {
            let process = self.nodes[other]
                .process
                .as_ref()
                .map(|process| process.number);
            if let Some(process) = process
                && other != number
            {
                self.give(other, process, input(peer));
            }
        }
    }
}

impl World {
    /// Makes a peer's state diverge: its next command also writes an extra item.
    ///
    /// The peer's state is not compared with the log until it has restored a snapshot. No seed
    /// injects this fault, because a group correctly stalls when no majority of its voters agrees.
    pub fn diverge(&mut self, peer: usize) {
        if let Some(living) = &self.nodes[peer].process {
            let stray = &living.failures.1;
            stray.store(peer as u32 + 1, Ordering::Relaxed);
            self.checkers.diverged.insert(peer);
            self.mark(DIVERGES);
        }
    }
}
