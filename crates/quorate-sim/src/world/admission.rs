//! The simulated side of admission, which the driver runs too: it passes the state's policy to the
//! core, and stores the core's admission some time after each change.

use std::time::Duration;

use quorate_core::{
    GenesisId, Input, Lane, PeerId, PeerInput, PeerOutput,
    access::Admission,
    wire::{Control, decode_control},
};

use super::{SimEvent, World};
use crate::{
    check::access::Knowledge,
    scenario::Storage,
    util::rng::{DurationRange, Rng},
};

/// The time that it takes to store an admission.
const SAVE_TIME: DurationRange = DurationRange::micros(200, 100_000);

/// The admission of one machine.
#[derive(Debug, Default)]
pub(crate) struct StoredAdmission {
    stored: Option<Admission>,
    /// An admission that the next start gets after the stored one.
    pub(crate) given: Option<Admission>,
}

/// The admission of one start of a peer.
#[derive(Debug, Default)]
pub(crate) struct ProcessAdmission {
    /// The inputs that precede the next turn's inbox.
    pub(crate) inputs: Vec<PeerInput>,
    /// The history, the revision and the readiness of the state that was last passed on.
    seen: (Option<GenesisId>, u64, bool),
    saving: Option<Admission>,
    known: Knowledge,
}

impl World {
    /// Gives a peer that has just started its stored admission, and that of its inviter.
    pub(super) fn load_admission(&mut self, number: usize) {
        let node = &mut self.nodes[number].admission;
        let stored = node.stored.clone();
        let stored = stored.filter(|_| self.scenario.storage == Storage::Disk);
        for admission in stored.into_iter().chain(node.given.take()) {
            self.queue_admission(number, admission, true);
        }
    }

    pub(super) fn queue_admission(&mut self, number: usize, it: Admission, is_current: bool) {
        if let Some(living) = &mut self.nodes[number].process {
            living.admission.inputs.push(PeerInput::Admission {
                group: self.group,
                admission: Box::new(it),
                is_current,
            });
        }
    }

    /// Passes a changed policy to the core. This runs first in a turn, so that the core has the
    /// policy before it learns of the apply that changed it.
    pub(super) fn pass_admission(&mut self, number: usize, process: u64, output: &mut PeerOutput) {
        let living = self.nodes[number].living(process);
        let Some(living) = living.filter(|_| self.access.is_some()) else {
            return;
        };
        let records = living.hosted[0].replica().records();
        if let Some(view) = living.peer.view(self.group)
            && (records.revision() > 0 || living.peer.admission(self.group).is_some())
        {
            let seen = (view.genesis, records.revision(), view.is_log_caught_up());
            if std::mem::replace(&mut living.admission.seen, seen) != seen {
                let admission = Admission::new(seen.0, records.policy(), Vec::new());
                self.queue_admission(number, admission, seen.2);
            }
        }
        let living = self.nodes[number].living(process);
        let inputs = living.map(|it| std::mem::take(&mut it.admission.inputs));
        for input in inputs.unwrap_or_default() {
            let policy = match &input {
                PeerInput::Admission { admission, .. } => Some(admission.policy.clone()),
                _ => None,
            };
            if let Some((living, policy)) = self.nodes[number].living(process).zip(policy) {
                living.admission.known.learn(policy);
            }
            self.handle(number, process, input, output);
        }
    }

    /// Returns the admission in a running peer's core.
    pub(super) fn admission(&self, number: usize) -> Option<&Admission> {
        let living = self.nodes[number].process.as_ref()?;
        Some(living.peer.admission(self.group)?.0)
    }

    /// Checks a peer's admission, and starts to store it unless a write is running.
    pub(super) fn admission_changed(&mut self, peer: usize, process: u64) {
        let Some(admission) = self.admission(peer).cloned() else {
            return;
        };
        let result = (self.checkers.access).holds(self.nodes[peer].peer, &admission);
        self.checkers.note(self.spot(peer), result);
        if let Some(living) = self.nodes[peer].living(process)
            && living.admission.saving.is_none()
        {
            living.admission.saving = Some(admission);
            let mut rng = Rng::new(self.scenario.seed, "admission", self.at);
            let at = self.at + rng.nanos(SAVE_TIME);
            self.schedule(at, SimEvent::AdmissionSaved { peer, process });
        }
    }

    pub(super) fn finish_saving(&mut self, peer: usize, process: u64) {
        let Some(living) = self.nodes[peer].living(process) else {
            return self.mark("access: a crash loses an admission");
        };
        let stored = living.admission.saving.take();
        let saved = stored.as_ref().map(Admission::progress).unwrap_or_default();
        let group = self.group;
        (living.admission.inputs).push(PeerInput::AdmissionSaved { group, saved });
        if self.admission(peer) != stored.as_ref() {
            self.admission_changed(peer, process);
        }
        self.nodes[peer].admission.stored = stored;
        self.give(peer, process, Input::Wake);
    }

    /// Checks a peer whose view has changed.
    pub(super) fn judge_members(&mut self, number: usize) {
        if let Some(living) = &mut self.nodes[number].process
            && let Some(view) = living.peer.view(self.group)
        {
            let result = living.admission.known.observe(&view);
            self.checkers.note(self.spot(number), result);
        }
    }

    /// Checks a frame that a peer sends.
    pub(super) fn judge_receiver(&mut self, number: usize, to: PeerId, lane: Lane, frame: &[u8]) {
        if let Some(living) = &self.nodes[number].process
            && let known = &living.admission.known
            && known.is_closed()
            && let Some(view) = living.peer.view(self.group)
            && let Err(found) = self.checkers.access.judge_sent(known, &view, to)
            && !(lane == Lane::Control && is_handshake(frame))
        {
            self.checkers.note(self.spot(number), Err(found));
        }
    }

    /// Waits for pending edits, then exempts unadmitted peers from the liveness checks.
    pub(super) fn exclude_unadmitted(&mut self) {
        if self.access.is_none() {
            return;
        }
        // An edit whose proposer has given up may commit with the next leader's first entry.
        self.run_for(self.scenario.election_timeout() * 20 + Duration::from_secs(8));
        let policy = self.checkers.access.policy.clone();
        let voters = self.checkers.configuration().map(|it| it.all_voters());
        let voters = Vec::from_iter(voters.into_iter().flatten().map(|it| it.peer));
        for number in 0..self.peers() {
            let key = self.nodes[number].peer;
            // The member admits an unknown voter only by a secret that both of them have.
            let shares = |own: &Admission, voter: &PeerId| {
                let theirs = self.numbers.get(voter).and_then(|it| self.admission(*it));
                let both = theirs.into_iter().flat_map(Admission::named_secrets);
                let both = both.filter(|it| own.secrets.contains(it));
                own.policy
                    .admits(*voter, &Vec::from_iter(both.map(|it| it.fingerprint())))
            };
            let is_locked_out = self.admission(number).is_some_and(|own| {
                own.policy.revision < policy.revision && !voters.iter().all(|it| shares(own, it))
            });
            self.mark(if policy.revoked.contains_key(&key) {
                "access: a revoked peer stays out"
            } else if !policy.admits(key, &[]) && !voters.contains(&key) {
                "access: an unlisted peer stays out"
            } else if is_locked_out {
                "access: a member without a common secret stays out"
            } else {
                continue;
            });
            self.healed.remove(&number);
        }
    }

    /// Requires all healed peers to get the newest secret, if one of them has it.
    pub(super) fn demand_secret(&mut self, limit: Duration) {
        let lacking = |world: &Self| {
            let newest = *world.checkers.access.policy.secrets.last()?;
            let has = |peer: &usize| {
                let mut secrets = world
                    .admission(*peer)
                    .into_iter()
                    .flat_map(|it| &it.secrets);
                secrets.any(|it| it.fingerprint() == newest)
            };
            let lacking = world.healed.iter().copied().find(|it| !has(it));
            lacking.filter(|_| world.healed.iter().any(has))
        };
        if !self.run_until(limit, |world| lacking(world).is_none())
            && let Some(peer) = lacking(self)
        {
            let detail = "another member holds the newest secret, but this one does not get it";
            self.found_at(peer, "liveness", detail.to_owned());
        }
    }
}

fn is_handshake(frame: &[u8]) -> bool {
    let greets =
        |it: &Control| matches!(it, Control::Hello(_) | Control::Prove(_) | Control::Taken);
    // An extension frame decodes to no message.
    decode_control(frame).is_ok_and(|it| !it.is_empty() && it.iter().all(greets))
}
