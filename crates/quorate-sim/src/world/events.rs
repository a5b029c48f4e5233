//! Checks, counts and records the events that peers report to their application.

use std::time::Duration;

use quorate_core::{Event, GroupEvent};

use super::World;
use crate::{util::text::text, workload::machine::DIVERGES};

/// An event that a peer reported to its application.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ObservedEvent {
    /// The time since the start of the run.
    pub at: Duration,
    /// The peer that reported the event.
    pub peer: usize,
    /// The event.
    pub event: Event,
}

impl World {
    /// Starts to record the events that peers report.
    pub fn listen(&mut self) {
        self.heard.get_or_insert_default();
    }

    /// Returns the events since [`World::listen`], in order.
    pub fn observed_events(&self) -> &[ObservedEvent] {
        self.heard.as_deref().unwrap_or_default()
    }

    /// Handles a peer's coverage mark.
    pub(crate) fn take_mark(&mut self, number: usize, name: &'static str) {
        self.mark(name);
        if name == "leave.left" && self.calm {
            self.mark("operator: left after the faults ended");
        }
        // A mark does not name its group.
        if name == "provider.marker_too_late"
            && self.beside.is_empty()
            && let Some(view) = self.view(number)
        {
            let ttl = self.scenario.profile.snapshot_ttl;
            let result = self.checkers.snapshots.judge_skipped(self.at, &view, ttl);
            self.checkers.note(self.spot(number), result);
        }
    }

    /// Checks and records an event. A poisoned process is restarted, as a supervisor would.
    pub(crate) fn take_event(&mut self, number: usize, event: Event) {
        self.judge_blame(number, &event);
        self.judge_digests(number, &event);
        self.mark_event(&event);
        if let (Some(copies), Event::Group { group, event }) = (&mut self.copies, &event)
            && *group == self.group
        {
            let result = copies.observe(event);
            self.checkers.note(self.spot(number), result);
        }
        if let Event::Group {
            event: GroupEvent::Poisoned { .. },
            ..
        } = event
        {
            self.poisoned(number);
        }
        self.hear(number, event);
    }

    fn mark_event(&mut self, event: &Event) {
        let name = match event {
            Event::PeerUp { .. } => "event: peer up",
            Event::PeerDown { .. } => "event: peer down",
            Event::PeerRefused { .. } => "event: peer refused",
            Event::IncarnationEnded => "event: incarnation ended",
            Event::Group { event, .. } => match event {
                GroupEvent::Formed { .. } => "event: formed",
                GroupEvent::Dissolved { .. } => "event: dissolved",
                GroupEvent::Conflict { .. } => "event: conflict",
                GroupEvent::LeaderChanged { .. } => "event: leader changed",
                GroupEvent::RoleChanged { .. } => "event: role changed",
                GroupEvent::ConfigurationChanged { .. } => "event: configuration changed",
                GroupEvent::SnapshotCut { .. } => "event: snapshot cut",
                GroupEvent::SnapshotForgotten { .. } => "event: snapshot forgotten",
                GroupEvent::FetchRefused { .. } => "event: fetch refused",
                GroupEvent::SessionStarted { .. } => "event: session started",
                GroupEvent::RestoreStarted { .. } => "event: restore started",
                GroupEvent::RestoreProgress { .. } | GroupEvent::RangeRestored { .. } => {
                    "event: restore progress"
                }
                GroupEvent::ProviderSetAside { .. } => "event: provider set aside",
                GroupEvent::Restored { .. } => "event: restored",
                GroupEvent::CaughtUp { .. } => "event: caught up",
                GroupEvent::Diverged { .. } => "event: diverged",
                GroupEvent::CommittedTruncationRefused { .. } => "event: truncation refused",
                GroupEvent::StateLost { .. } => "event: state lost",
                GroupEvent::Upgraded { .. } => "event: upgraded",
                GroupEvent::CannotRun { .. } => "event: cannot run",
                GroupEvent::Poisoned { .. } => "event: poisoned",
                _ => "event: other",
            },
            _ => "event: other",
        };
        self.mark(name);
    }

    /// Checks a peer's events about digests.
    fn judge_digests(&mut self, number: usize, event: &Event) {
        let Event::Group { group, event } = event else {
            return;
        };
        match event {
            GroupEvent::RestoreStarted {
                session,
                anchor,
                confirmed: true,
                ..
            } if *group == self.group => {
                let result = self.checkers.snapshots.judge_confirmed(*session, *anchor);
                self.checkers.note(self.spot(number), result);
            }
            GroupEvent::InDoubt { .. } if !self.marks.contains_key(DIVERGES) => {
                self.found_at(
                    number,
                    "no-false-alarm",
                    text!("the peer {}, but no fault changed it", event),
                );
            }
            _ => {}
        }
    }

    /// Records an event for [`World::observed_events`].
    pub(crate) fn hear(&mut self, peer: usize, event: Event) {
        if let Some(heard) = &mut self.heard {
            heard.push(ObservedEvent {
                at: Duration::from_nanos(self.at),
                peer,
                event,
            });
        }
    }
}
