//! Crash hints: reports from the driver that the process at the other end of a link has ended.
//!
//! A hint lets the voters replace a leader long before their election timeouts. It comes from
//! outside the link, so it may be false, and a firewall can give it to all voters at once. The peer
//! therefore checks each hint on the link itself:
//!
//! 1. The peer sends a ping, and waits for [`grace`].
//! 2. The answer refutes the hint. Any other frame restarts the wait, because it may have left
//!    before the crash, and the answer may be queued after it.
//! 3. After silence for the whole wait, the groups that the other peer leads
//!    [elect early](crate::raft::Raft::on_leader_crashed).
//!
//! A hint closes no link, and changes no opinion of a member.

use std::{collections::BTreeMap, time::Duration};

use super::Peer;
use crate::{
    effect::{Effect, Effects},
    id::LinkId,
    time::{Now, Time},
    wire::{Capabilities, Extension},
};

/// The time in which a running process answers, apart from the round trip.
const ANSWER_TIME: Duration = Duration::from_millis(2);

/// The hints that are being checked.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct CrashHints(BTreeMap<LinkId, Check>);

#[derive(Clone, Copy, Hash, Debug)]
struct Check {
    round_trip: Duration,
    ends_at: Time,
}

/// Returns the silence that confirms a hint.
fn grace(round_trip: Duration) -> Duration {
    ANSWER_TIME + round_trip * 2
}

impl CrashHints {
    /// Returns when the next check ends.
    #[inline]
    pub(super) fn deadline(&self) -> Time {
        let ends = self.0.values().map(|check| check.ends_at);
        ends.min().unwrap_or(Time::NEVER)
    }

    /// Records that a frame has arrived on `link`.
    #[inline]
    pub(super) fn note_frame(&mut self, now: Time, link: LinkId) {
        if let Some(check) = self.0.get_mut(&link) {
            check.ends_at = now.after(grace(check.round_trip));
        }
    }
}

impl Peer {
    /// Handles [`crate::PeerInput::CrashHint`].
    pub(super) fn on_crash_hint(
        &mut self,
        now: Now,
        link: LinkId,
        round_trip: Duration,
        effects: &mut Effects,
    ) {
        let can_check = self.links.has(link, Capabilities::CRASH_HINTS);
        let Some(state) = self.links.authenticated_mut(link).filter(|_| can_check) else {
            return;
        };
        // The link's own estimate remembers a recent queue, but ignores short round trips.
        let round_trip = round_trip
            .min(crate::limits::ROUND_TRIP)
            .max(state.round_trip.get());
        let ends_at = now.time.after(grace(round_trip));
        let check = Check {
            round_trip,
            ends_at,
        };
        if self.crash_hints.0.insert(link, check).is_none() {
            self.send_extension(link, Extension::Ping, effects);
        }
    }

    pub(super) fn on_pong(&mut self, link: LinkId, effects: &mut Effects) {
        if self.crash_hints.0.remove(&link).is_some() {
            effects.push(Effect::Mark("crash_hint.refuted"));
        }
    }

    /// Tells the groups of the hints that silence has confirmed.
    pub(super) fn tick_crash_hints(&mut self, now: Now, effects: &mut Effects) {
        let is_over = |_: &LinkId, check: &mut Check| check.ends_at <= now.time;
        let confirmed: Vec<_> = self.crash_hints.0.extract_if(.., is_over).collect();
        for (link, check) in confirmed {
            let Some(crashed) = self.routed_sender(link) else {
                continue;
            };
            let led = self.groups.iter().filter(|(_, group)| {
                let raft = group.raft.as_ref();
                raft.is_some_and(|raft| raft.leader() == Some(crashed))
            });
            for id in Vec::from_iter(led.map(|(id, _)| *id)) {
                self.with_group(now, id, effects, |group, out| {
                    if let Some(raft) = &mut group.raft {
                        raft.on_leader_crashed(now.time, check.round_trip, out);
                    }
                    group.follow_up(now, out);
                });
            }
        }
    }
}
