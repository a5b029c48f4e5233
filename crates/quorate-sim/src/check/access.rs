//! Checks admission, revocation and the members' secrets.
//!
//! - `edit-applies-once`: an edit takes effect exactly if the records are as it read them.
//! - `invitation-used-once`: a single-use invitation lists at most one key.
//! - `secrets-stay-secret`: no secret is in the log, and no revoked peer holds an accepted one.
//! - `only-listed-join`: a leader that knows of the closing adds no unlisted key.
//! - `revoked-hears-nothing`: a peer that knows of a revocation sends the revoked key only a
//!   handshake. The same holds for an unlisted key whose secrets are all retired.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{
    Applied, Body, Entry, GroupView, Index, PeerId, Role,
    access::{Admission, Fingerprint, Policy, Secret},
};
use quorate_state::{
    Replica,
    access::{APPLIED, Change, Hash, is_edit},
    unstable::guard::owner,
};

use super::guards::GuardChecker;
use crate::{
    util::{text::text, violation::Found},
    workload::guarded,
};

/// The edits and the secrets of a run.
#[derive(Debug, Default)]
pub(crate) struct AccessChecker {
    /// The policy after the last committed entry.
    pub(crate) policy: Policy,
    pub(crate) guards: GuardChecker,
    revision: u64,
    /// Each proposed edit, with the revision that its proposer read.
    proposed: BTreeMap<Bytes, (u64, Change)>,
    redeemed: BTreeSet<Hash>,
    secrets: Vec<[u8; 32]>,
    /// The secrets that each key has ever held.
    held: BTreeMap<PeerId, BTreeSet<Fingerprint>>,
}

/// The policies that one process was given.
#[derive(Debug, Default)]
pub(crate) struct Knowledge {
    newest: Policy,
    revoked: BTreeMap<PeerId, Index>,
    /// The keys in the process's configuration at the last check.
    members: Vec<PeerId>,
}

impl AccessChecker {
    pub(crate) fn new_secret(&mut self, bytes: [u8; 32]) -> Secret {
        self.secrets.push(bytes);
        Secret::new(bytes)
    }

    pub(crate) fn proposed(&mut self, edit: Bytes, revision: u64, change: Change) {
        self.proposed.insert(edit, (revision, change));
    }

    /// Checks a committed entry, given its result and the state after it.
    pub(crate) fn commit(
        &mut self,
        entry: &Entry,
        applied: &Applied,
        state: &Replica,
    ) -> Result<(), Found> {
        let edit = match &entry.body {
            Body::Named(named) if is_edit(named) => &named.bytes,
            _ => return self.guards.commit(entry, applied, state),
        };
        if (self.secrets.iter()).any(|secret| edit.windows(32).any(|it| it == secret)) {
            let detail = "an edit contains a secret".to_owned();
            return Err(Found::new("secrets-stay-secret", detail));
        }
        let current = self.proposed.get(edit).filter(|it| it.0 == self.revision);
        if matches!(applied, Applied::Outcome(it) if it == APPLIED) != current.is_some() {
            let detail = text!("an edit at revision {} gives '{}'", self.revision, applied);
            return Err(Found::new("edit-applies-once", detail));
        }
        if let Some((_, Change::Redeem(peer, hash))) = current
            && !self.redeemed.insert(*hash)
        {
            let detail = text!("{} is listed by an invitation that was used", peer);
            return Err(Found::new("invitation-used-once", detail));
        }
        match current.map(|it| &it.1) {
            Some(Change::CreateToken(hash, _)) => _ = self.guards.tokens.insert(owner(hash)),
            Some(Change::RevokeToken(name)) => {
                let revoked = name.parse().ok().map(guarded::owner);
                self.guards.tokens.retain(|it| Some(*it) != revoked);
            }
            _ => {}
        }
        self.revision += u64::from(current.is_some());
        self.policy = state.records().policy();
        self.judge_secrets()
    }

    /// Records and checks the admission that a peer has now.
    pub(crate) fn holds(&mut self, peer: PeerId, admission: &Admission) -> Result<(), Found> {
        let secrets = admission.secrets.iter().map(Secret::fingerprint);
        self.held.entry(peer).or_default().extend(secrets);
        self.judge_secrets()
    }

    fn judge_secrets(&self) -> Result<(), Found> {
        let mut revoked = self.policy.revoked.keys();
        let Some(peer) = revoked.find(|it| self.has_accepted(**it, &self.policy)) else {
            return Ok(());
        };
        let detail = text!("{} is revoked, but holds an accepted secret", peer);
        Err(Found::new("secrets-stay-secret", detail))
    }

    fn has_accepted(&self, peer: PeerId, policy: &Policy) -> bool {
        let mut accepted = policy.secrets.iter().rev().take(policy.accepted);
        (self.held.get(&peer)).is_some_and(|held| accepted.any(|it| held.contains(it)))
    }

    /// Checks that a peer may send `to` more than a handshake.
    pub(crate) fn judge_sent(
        &self,
        known: &Knowledge,
        view: &GroupView<'_>,
        to: PeerId,
    ) -> Result<(), Found> {
        let voters = &view.configuration.voters;
        let mut voters = voters.iter().chain(&view.configuration.outgoing);
        let is_voter = voters.any(|it| it.peer == to);
        let what = match known.revoked.get(&to) {
            // A promotion may commit between the plan of a revocation and its edit.
            Some(at) if is_voter && view.configuration_index > *at => return Ok(()),
            Some(_) => "revoked",
            None if is_voter || known.lists(to) || self.has_accepted(to, &known.newest) => {
                return Ok(());
            }
            None => "unlisted and holds no accepted secret",
        };
        let detail = text!("{} is {what}, but is sent more than a handshake", to);
        Err(Found::new("revoked-hears-nothing", detail))
    }
}

impl Knowledge {
    pub(crate) fn learn(&mut self, policy: Policy) {
        self.revoked.extend(&policy.revoked);
        if policy.revision > self.newest.revision {
            self.newest = policy;
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.newest.is_closed
    }

    fn lists(&self, peer: PeerId) -> bool {
        !self.is_closed() || self.newest.listed.contains_key(&peer)
    }

    /// Checks the keys that a leader has added to its configuration.
    pub(crate) fn observe(&mut self, view: &GroupView<'_>) -> Result<(), Found> {
        let members = view.configuration.members().into_iter().map(|it| it.peer);
        let before = std::mem::replace(&mut self.members, members.collect());
        let mut added = self.members.iter().filter(|it| !before.contains(it));
        match added.find(|it| view.role == Role::Leader && !self.lists(**it)) {
            None => Ok(()),
            Some(peer) => {
                let detail = text!("the leader adds {}, which is not listed", peer);
                Err(Found::new("only-listed-join", detail))
            }
        }
    }
}
