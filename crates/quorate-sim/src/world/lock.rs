//! The simulated rendezvous lock, which picks the peer that bootstraps a group in automatic mode.
//!
//! One process at a time holds the lock, until that process ends. The other processes in automatic
//! mode poll the lock, and a random one gets it next.
//!
//! The rendezvous directory also lists the running peers, and has a bootstrap guard for each log on
//! a disk. The holder may bootstrap only if it has discovered all running peers, none of them has a
//! genesis, and no other peer has a guard.

use quorate_core::{Bootstrap, Input};

use super::{SimEvent, World};
use crate::{scenario::Storage, util::rng::Rng};

/// The longest interval between two polls of the lock, in nanoseconds.
const EVERY: u64 = 100_000_000;

/// The bootstrap lock, which all peers share as if they ran on one machine.
#[derive(Debug)]
pub(crate) struct Lock {
    /// The peer and process number of each waiting process.
    wanted: Vec<(usize, u64)>,
    holder: Option<(usize, u64)>,
    /// Whether the holder has been allowed to bootstrap.
    told: bool,
    scheduled: bool,
    rng: Rng,
}

impl Lock {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            wanted: Vec::new(),
            holder: None,
            told: false,
            scheduled: false,
            rng: Rng::new(seed, "lock", 0),
        }
    }
}

impl World {
    /// Makes a new process wait for the lock, if its bootstrap mode uses the lock.
    pub(crate) fn want_lock(&mut self, number: usize, form: Bootstrap) {
        if form == (Bootstrap::Auto { locked: true })
            && let Some(process) = &self.nodes[number].process
        {
            self.lock.wanted.push((number, process.number));
            self.look_for_lock();
        }
    }

    /// Releases the lock, or ends the wait for it, when a process has ended.
    pub(crate) fn free_lock(&mut self, number: usize) {
        self.lock.wanted.retain(|(peer, _)| *peer != number);
        if self.lock.holder.is_some_and(|(peer, _)| peer == number) {
            self.lock.holder = None;
            self.lock.told = false;
        }
        self.look_for_lock();
    }

    /// Returns the peer that holds the bootstrap lock and may bootstrap the group.
    pub fn founder(&self) -> Option<usize> {
        let told = self.lock.told;
        self.lock.holder.map(|(peer, _)| peer).filter(|_| told)
    }

    fn look_for_lock(&mut self) {
        let waits = self.lock.holder.is_none() && !self.lock.wanted.is_empty();
        let undecided = self.lock.holder.is_some() && !self.lock.told;
        if (waits || undecided) && !self.lock.scheduled {
            self.lock.scheduled = true;
            let wait = self.lock.rng.between(1_000, EVERY);
            self.schedule(self.at + wait, SimEvent::Lock);
        }
    }

    /// Gives a free lock to a waiting process, and lets the holder bootstrap if no group exists.
    pub(crate) fn try_lock(&mut self) {
        self.lock.scheduled = false;
        // Skip a process that will end at its next write. It could restart with a genesis that no
        // peer has seen, after another peer has bootstrapped.
        let lasts = |(number, _): &&(usize, u64)| !self.is_about_to_end(*number);
        let able: Vec<(usize, u64)> = self.lock.wanted.iter().filter(lasts).copied().collect();
        if self.lock.holder.is_none() && !able.is_empty() {
            let place = self.lock.rng.index(able.len());
            self.lock.wanted.retain(|one| *one != able[place]);
            self.lock.holder = Some(able[place]);
        }
        if let Some((number, process)) = self.lock.holder
            && !self.lock.told
            && !self.is_formed(number)
        {
            self.lock.told = true;
            for other in 0..self.peers() {
                if other != number && self.nodes[other].process.is_some() {
                    let known = self.nodes[other].peer;
                    self.give(number, process, Input::Found(known));
                }
            }
            self.give(number, process, Input::Founder(self.group));
        }
        self.look_for_lock();
    }

    /// Returns true if a running peer has a history, or a peer that is down has a bootstrap guard.
    fn is_formed(&self, holder: usize) -> bool {
        let disk = self.scenario.storage == Storage::Disk;
        (0..self.peers()).any(|peer| match self.view(peer) {
            Some(view) => view.genesis.is_some(),
            None => disk && peer != holder && self.comes_back(peer),
        })
    }

    /// Returns true if a peer may have a genesis that no other running peer has. A crash could then
    /// cause a split brain, because the others may bootstrap before the peer restarts.
    pub(crate) fn alone_with_genesis(&self, number: usize) -> bool {
        let mine = self.view(number).and_then(|view| view.genesis);
        // A leaving peer will be stopped soon.
        let leaves = |peer: usize| {
            let has_left = self.view(peer).is_some_and(|view| view.has_left());
            has_left || self.at < self.nodes[peer].leaving_until
        };
        let elsewhere = (0..self.peers())
            .filter(|peer| *peer != number && !self.is_about_to_end(*peer) && !leaves(*peer))
            .filter_map(|peer| self.view(peer)?.genesis)
            .any(|genesis| mine.is_none_or(|mine| mine == genesis));
        let founds = self.founder() == Some(number);
        let picked = self.scenario.peers[number].form == (Bootstrap::Auto { locked: true });
        picked && (mine.is_some() || founds) && !elsewhere
    }
}
