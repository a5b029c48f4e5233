//! Applies one command: its idempotency key, then its guard, then the machine.
//!
//! In this order, a write that took effect before its token was revoked keeps its outcome.

use bytes::Bytes;
use quorate_core::{Applied, Bug, Cursor, SessionCommand};

use super::Replica;
use crate::{
    access,
    changes::PackedChanges,
    clients::{self, Admission, Admitted},
    collections::{Outcome, Refusal},
    guard::{self, Caller, ClientCommand, Guard},
    machine::ApplyContext,
    unstable::call,
};

impl Replica {
    /// Returns true if the machine's version has guards.
    pub(crate) fn has_guards(&self) -> bool {
        !self.is_custom && self.version >= guard::VERSION
    }

    /// Returns true if only a later version of the machine has guards.
    pub(crate) fn awaits_guards(&self) -> bool {
        !self.is_custom && self.version < guard::VERSION
    }

    /// Splits a command into its guard and the machine's command.
    pub(super) fn split<'a>(&self, command: &'a [u8]) -> (Guard, &'a [u8]) {
        match self.has_guards() {
            true => Guard::split(command),
            false => (Guard::default(), command),
        }
    }

    pub(super) fn apply_edit(&mut self, edit: &[u8]) -> Applied {
        let outcome = self.records.apply(self.state.machines_mut(), edit);
        if outcome == access::APPLIED {
            for owner in access::revoked_by(edit) {
                clients::revoke(&mut self.state, &owner);
            }
        }
        Applied::Outcome(outcome)
    }

    pub(super) fn apply_named(&mut self, cursor: Cursor, named: &SessionCommand) -> Applied {
        if let Some(command) = ClientCommand::decode(named)
            && !self.is_custom
            && self.version >= command.version()
        {
            return self.change_clients(cursor, named, command);
        }
        let name = named.client;
        match self.clients.admit(&mut self.state, cursor, name, named.at) {
            Admission::Apply(admitted) => {
                let (guard, command) = self.split(&named.bytes);
                let Some(mut outcome) = self.run_admitted(cursor, (guard, command), &admitted)
                else {
                    admitted.leave_unused(&mut self.state, name.client);
                    return Applied::Full;
                };
                if !self.is_custom && call::conflict(&outcome).is_some() {
                    admitted.leave_unused(&mut self.state, name.client);
                    return Applied::Outcome(outcome);
                }
                if !self.planted.has_bug(Bug::FingerprintNotEchoed) {
                    outcome = guard.echo(outcome);
                }
                let stored = (&outcome, guard.fingerprint.is_some());
                self.clients
                    .remember(&mut self.state, admitted, cursor, name, stored);
                Applied::Outcome(outcome)
            }
            Admission::Refused(applied) => applied,
        }
    }

    fn change_clients(
        &mut self,
        cursor: Cursor,
        &SessionCommand { at, .. }: &SessionCommand,
        command: ClientCommand,
    ) -> Applied {
        match command {
            ClientCommand::Register(owner) if self.records.admits(Caller::Token(owner)) => {
                let is_ignored = self.planted.has_bug(Bug::NoReserveForOtherTokens);
                let owner = (!is_ignored).then_some(owner);
                return self.clients.register(&mut self.state, cursor, at, owner);
            }
            ClientCommand::RegisterAcknowledging(owner, detail)
                if owner.is_none_or(|owner| self.records.admits(Caller::Token(owner))) =>
            {
                let table = &mut self.state;
                return self
                    .clients
                    .register_acknowledging(table, cursor, at, owner, detail);
            }
            ClientCommand::Register(_) | ClientCommand::RegisterAcknowledging(..) => {}
            ClientCommand::Acknowledge(acknowledgement) => {
                self.clients
                    .acknowledge(&mut self.state, cursor, at, &acknowledgement);
            }
            ClientCommand::Release(client) => {
                self.clients.release(&mut self.state, cursor, at, client);
            }
        }
        Applied::Expired
    }

    /// Runs a command that has an idempotency key. Changes nothing and returns `None` if the client
    /// table has no room for the outcome.
    fn run_admitted(
        &mut self,
        cursor: Cursor,
        (guard, command): (Guard, &[u8]),
        admitted: &Admitted,
    ) -> Option<Bytes> {
        // A fork makes each write copy its path, so most commands run without one.
        let before = admitted
            .is_short_of_room()
            .then(|| self.state.machines().clone());
        let reported = self.changes.as_ref().map_or(0, PackedChanges::len);
        // Every peer stores this outcome, so every peer must compute it.
        let outcome = self.run(cursor, (guard, command), true);
        let echo = guard.fingerprint.map_or(0, |_| guard::ECHO);
        let accepted = admitted.accept(command, outcome, echo);
        if let Some(before) = before.filter(|_| accepted.is_none()) {
            *self.state.machines_mut() = before;
            self.known_map.clear();
            if let Some(changes) = &mut self.changes {
                changes.truncate(reported);
            }
        }
        accepted
    }

    pub(super) fn run(
        &mut self,
        cursor: Cursor,
        (guard, command): (Guard, &[u8]),
        wants_outcome: bool,
    ) -> Bytes {
        if guard.caller.is_some_and(|it| !self.records.admits(it))
            && !self.planted.has_bug(Bug::RevokedTokenWrites)
        {
            return Outcome::Refused(Refusal::Unauthorized).encode();
        }
        let mut cx = ApplyContext::new(self.state.machines_mut(), cursor, self.version, None);
        cx.set_replica(self.epoch, self.planted, self.removal_limit);
        cx.set_known_map(&mut self.known_map);
        cx.set_custom(self.is_custom);
        cx.set_wants_outcome(wants_outcome);
        cx.owner = guard.owner();
        if let Some(changes) = &mut self.changes {
            cx.set_feed(changes);
        }
        let outcome = self.machine.apply(&mut cx, command);
        for removed in cx.into_removed() {
            self.drop_queue.defer_drop(removed);
            self.has_unannounced_garbage = true;
        }
        outcome
    }
}
