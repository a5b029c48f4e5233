//! The start of a simulated peer: log recovery, opening its groups, and discovery.

use std::{
    collections::{BTreeMap, VecDeque},
    iter,
    time::Duration,
};

use quorate_core::{
    Bootstrap, GroupProfile, Input, Member, NetworkId, OpenGroup, Peer, PeerConfig, Recovered,
    Versions, unstable::with_memory,
};
use quorate_state::StateHost;
use quorate_store::{RecoveryError, Report};

use super::{
    MACHINE, World,
    expiry::Expiry,
    faults::inject::FaultEnd,
    node::{Hosted, Process},
};
use crate::{
    util::{
        clock::{Clock, nanos},
        rng::Rng,
    },
    workload::machine::{self, Failures},
};

/// The delay before another attempt to start a peer whose disk is unusable.
const RESTART: Duration = Duration::from_millis(300);

impl World {
    /// Starts a peer, unless it is running.
    pub fn start(&mut self, number: usize) {
        if self.nodes[number].process.is_some() {
            return;
        }
        let at = self.at;
        let (seed, machine) = (self.scenario.seed, self.scenario.machine(number));
        let node = &mut self.nodes[number];
        node.starts += 1;
        node.fails_for = None;
        let starts = node.starts;
        let nonce = Rng::new(seed, "boot nonce", machine * 1_000_000 + starts).draw();
        let Some(recovered) = self.recover(number, nonce) else {
            return;
        };
        let node = &mut self.nodes[number];
        let member = Member {
            peer: node.peer,
            incarnation: recovered.incarnation,
        };
        let spot = self.spot(number);
        let versions = self.scenario.versions(number, starts, self.calm);
        self.checkers.started(spot, member, versions, &recovered);
        self.each_extra_group(|checkers| {
            checkers.started(spot, member, Versions::ONLY_THE_FIRST, &recovered);
        });
        self.trace.note(at, number, "starts");
        let node = &mut self.nodes[number];
        let clock = Clock::new(
            node.rng.starts.below(1 << 40),
            at,
            node.plan.drift,
            node.plan.skew,
        );
        let config = PeerConfig {
            peer: node.peer,
            network: NetworkId::from_name("simulated"),
            seed: Rng::new(seed, "peer seed", machine * 1_000_000 + starts).draw(),
            planted: self.planted,
        };
        node.kept.renew(member);
        let form = self.form_at_start(number);
        let failures = Failures::default();
        let hosted = self.new_hosts(&failures, versions);
        self.nodes[number].process = Some(Process {
            number: starts,
            member,
            versions,
            peer: with_memory(Peer::new(config, recovered), super::memory::POLICY),
            clock,
            inbox: VecDeque::new(),
            member_replies: Vec::new(),
            profile: quorate_core::MemberProfile::default(),
            awake: false,
            wake: u64::MAX,
            idle_turns: 0,
            next_link: 1,
            links: BTreeMap::new(),
            hosted,
            failures,
            expiry: Expiry::new(self.planted),
            admission: Default::default(),
            writing: false,
            store_timer_at: u64::MAX,
        });
        self.load_admission(number);
        self.open(number, starts, form);
        self.open_extra_groups(number, starts);
        self.find(number, starts);
        self.want_lock(number, form);
    }

    /// Creates one state host per group. `failures` and `versions` apply to the first group.
    fn new_hosts(&self, failures: &Failures, versions: Versions) -> Vec<Hosted> {
        let (limits, bug) = (self.scenario.client_limits, self.planted);
        let (tested, built_in) = (self.tested.as_ref(), self.checkers.built_in);
        let mut first = machine::replica_of_peer(tested, built_in, limits, bug, failures);
        first.watch(tested.is_none());
        let first = StateHost::new(first).with_max_version(versions.last());
        let others = self.beside.iter();
        let others = others.map(|_| StateHost::new(machine::replica(None, limits, bug)));
        let hosts = iter::once(first).chain(others);
        hosts
            .map(|host| host.with_storage(self.has_checkpoints()))
            .map(|host| Hosted::new(host.with_workers(super::host::WORKERS)))
            .collect()
    }

    /// Returns the bootstrap mode of a peer's current start.
    fn form_at_start(&self, number: usize) -> Bootstrap {
        let node = &self.nodes[number];
        if node.starts == 1 {
            node.plan.form
        } else if node.kept.emptied || !self.cannot_bootstrap_again(number) {
            // An operator who replaces a disk knows that the group exists. So does one who restarts
            // the last initial peer after all others have left.
            Bootstrap::Join
        } else {
            node.plan.again
        }
    }

    /// Recovers a peer's log. If the disk is unusable now, the start is retried later.
    fn recover(&mut self, number: usize, nonce: u64) -> Option<Recovered> {
        let node = &mut self.nodes[number];
        match node.disk.open(nonce, &mut node.rng.starts) {
            Ok((recovered, report)) => {
                self.mark_report(&report);
                Some(recovered)
            }
            Err(RecoveryError::File(_)) => {
                self.mark("disk: cannot be used at a start");
                self.end_fault_after(RESTART, FaultEnd::Start(number));
                None
            }
            Err(error) => {
                self.found_at(number, "synced-is-recovered", error.to_string());
                None
            }
        }
    }

    /// Counts the coverage marks of a log recovery.
    fn mark_report(&mut self, report: &Report) {
        if report.torn.is_some() {
            self.mark("disk: torn tail repaired");
        }
        if !report.damage.is_empty() {
            self.mark("disk: damage found");
        }
        if report.ended {
            self.mark("disk: incarnation ended");
        } else if report.bad_copies > 0 {
            self.mark("disk: superblock copy bad");
        }
    }

    fn open(&mut self, number: usize, process: u64, form: Bootstrap) {
        let Some(versions) = self.nodes[number]
            .process
            .as_ref()
            .map(|process| process.versions)
        else {
            return;
        };
        let profile = GroupProfile {
            reader: self.nodes[number].plan.reader || self.scenario.profile.reader,
            one_source: self.tested.as_ref().is_some_and(|it| !it.is_canonical()),
            ..self.scenario.profile.clone()
        };
        let open = Box::new(OpenGroup {
            key: self.key.clone(),
            machine: MACHINE.to_owned(),
            versions,
            form,
            profile,
        });
        self.give(number, process, Input::Open(open));
    }

    /// Schedules the mutual discovery of a newly started peer and the other peers.
    fn find(&mut self, number: usize, process: u64) {
        let span = self.scenario.network.discovery;
        for other in 0..self.nodes.len() {
            if other == number || self.nodes[other].starts == 0 {
                continue;
            }
            let known = self.nodes[other].peer;
            let delay = nanos(self.nodes[number].rng.finding.span(span));
            self.tell(self.at + delay, number, process, Input::Found(known));
            let Some(process) = self.nodes[other]
                .process
                .as_ref()
                .map(|process| process.number)
            else {
                continue;
            };
            let known = self.nodes[number].peer;
            let delay = nanos(self.nodes[other].rng.finding.span(span));
            self.tell(self.at + delay, other, process, Input::Found(known));
        }
    }
}
