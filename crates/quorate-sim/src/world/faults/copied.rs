//! Faults that clone a data directory or restore an old copy of it.
//!
//! A copy has forgotten the promises that its original has made since, and only a peer that
//! remembers a later boot refuses it. The protocol does not claim to survive more than this:
//!
//! - The disk is copied while its peer is down.
//! - The copy starts only after the original has restarted, and every other peer runs and has
//!   stored that boot.
//! - A quorum exists without the copied peer, which returns as a new incarnation.
//! - No peer loses data until the copy has ended; see [`crate::world::faults::atlas`].

use std::time::Duration;

use quorate_core::{Boot, Configuration, Member};
use quorate_store::MemoryFiles;

use super::inject::FaultEnd;
use crate::{check::Synced, env::vault::Vault, scenario::Storage, world::World};

/// A copy of a disk.
#[derive(Debug)]
pub(crate) struct Image {
    peer: usize,
    member: Member,
    boot: Boot,
    files: (MemoryFiles, Vault),
    /// The synced contents.
    book: Synced,
    /// The members that the peer knew.
    configuration: Configuration,
    /// How long the copy runs on the spare machine. With `None`, it replaces the original.
    beside: Option<Duration>,
}

/// A copy that was started, or is about to be.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LiveClone {
    pub(crate) peer: usize,
    member: Member,
}

impl World {
    /// Copies a peer's data directory, and crashes and restarts the peer. The copy is started
    /// later, either for a while on another machine or in place of the peer.
    pub fn copy_directory(
        &mut self,
        peer: usize,
        away: Duration,
        after: Duration,
        beside: Option<Duration>,
    ) {
        let process = self.nodes[peer].process.as_ref();
        let boot = process.map(|process| (process.member, process.peer.boot()));
        let configuration = self.view(peer).map(|view| view.configuration.clone());
        let (Storage::Disk, Some((member, boot)), Some(configuration)) =
            (self.scenario.storage, boot, configuration)
        else {
            return self.leave_out("fault left out: not survivable");
        };
        let image = Image {
            peer,
            member,
            boot,
            files: self.nodes[peer].disk.copy(),
            book: self.checkers.copy_book(member),
            configuration,
            beside,
        };
        if self.crash(peer, away) {
            let number = self.next_fault_end;
            self.images.insert(number, image);
            self.end_fault_after(away + after, FaultEnd::Copy(number));
        }
    }

    /// Starts a copy, if the cluster survives that.
    pub(crate) fn start_copy(&mut self, number: u64) {
        let Some(image) = self.images.remove(&number).filter(|_| !self.calm) else {
            return;
        };
        let spares = self.spares(image.peer) && self.keeps_state(image.peer, false);
        if !self.disowns(&image) || !spares {
            return self.leave_out("fault left out: not survivable");
        }
        let Image { peer, member, .. } = image;
        self.live_clone = Some(LiveClone { peer, member });
        let machine = match image.beside {
            None => {
                self.mark("copy: started in the place of its original");
                self.end(
                    peer,
                    "dies, and an older state of its disk comes back",
                    None,
                );
                peer
            }
            Some(lasts) => {
                self.mark("copy: started beside its original");
                self.end_fault_after(lasts, FaultEnd::Unplug);
                let twin = self.nodes.len() - 1;
                self.nodes[twin].peer = self.nodes[peer].peer;
                twin
            }
        };
        self.nodes[machine].disk.replace(image.files);
        self.checkers.put_book_back(machine, member, image.book);
        self.start(machine);
    }

    /// Returns true if every peer has stored a later boot of the original, and a quorum exists
    /// without it.
    fn disowns(&self, image: &Image) -> bool {
        let Some(process) = self.nodes[image.peer].process.as_ref() else {
            return false;
        };
        let boot = process.peer.boot();
        let later = process.member == image.member && boot.number > image.boot.number;
        let known = (0..self.peers()).filter(|peer| *peer != image.peer);
        let known = known.map(|peer| self.nodes[peer].disk.remembers(image.member));
        let replaceable = |configuration: &Configuration| {
            configuration.quorum(|member| {
                let runs = (0..self.peers()).any(|peer| self.member(peer) == Some(member));
                runs && member.peer != image.member.peer
            })
        };
        let views = (0..self.peers()).filter_map(|peer| self.view(peer));
        later
            && self.live_clone.is_none()
            && !self.is_shrinking()
            && known.into_iter().all(|known| known == Some(boot))
            && (image.configuration.voters.is_empty() || replaceable(&image.configuration))
            && self.checkers.configuration().is_some_and(replaceable)
            && views
                .filter(|view| view.genesis.is_some())
                .all(|view| replaceable(view.configuration))
    }

    /// Restarts a peer whose incarnation has ended.
    pub(crate) fn begin_anew(&mut self, number: usize) {
        self.mark("copy: its incarnation has ended");
        self.end(number, "ends its incarnation", None);
        if self.live_clone.is_some_and(|copy| copy.peer == number) {
            self.live_clone = None;
        }
        self.start(number);
    }

    /// Shuts the spare machine down.
    pub(crate) fn unplug(&mut self) {
        let twin = self.nodes.len() - 1;
        self.end(twin, "is unplugged", None);
        self.nodes[twin].disk.wipe();
        self.live_clone = None;
    }

    /// Shuts the spare machine down, and erases a restored directory that has not ended its
    /// incarnation, as an operator would.
    pub(crate) fn clear_copies(&mut self) {
        let Some(copy) = self.live_clone else {
            return;
        };
        let twin = self.nodes.len() - 1;
        if self.nodes[twin].process.is_some() {
            return self.unplug();
        }
        self.live_clone = None;
        if self.nodes[copy.peer].process.is_none() || self.member(copy.peer) == Some(copy.member) {
            self.mark("copy: emptied by an operator");
            self.end(copy.peer, "is emptied", None);
            self.nodes[copy.peer].disk.wipe();
            self.nodes[copy.peer].kept.empty();
        }
    }
}
