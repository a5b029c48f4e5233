//! The inbound path: transport events, including every received frame, become inputs of the core.
//!
//! Address announcements go to the `discovery` module instead, which also sees link changes.

use quorate_core::{
    Input, Now, PeerInput,
    wire::{LogFetch, Redemption},
};

use crate::{
    driver::{
        Driver, crash_detection, discovery::addresses::Addresses, other_members, roster, trace,
    },
    limits::TURN_EVENTS,
};

impl Driver {
    /// Steps the core through the queued transport events, at most [`TURN_EVENTS`] per turn.
    pub(in crate::driver) fn take_events(&mut self, now: Now) {
        let mut next = self.first.take().or_else(|| self.events.try_recv());
        for _ in 0..TURN_EVENTS {
            let Some(event) = next else {
                return;
            };
            self.take_event(now, event);
            next = self.events.try_recv();
        }
        self.first = next;
    }

    fn take_event(&mut self, now: Now, event: quorate_net::Event) {
        match &event {
            quorate_net::Event::LinkUp { link, peer, .. } => {
                self.discovery.on_link_up(*link, *peer)
            }
            quorate_net::Event::LinkDown { link, .. } => {
                self.log_fetches.link_down(*link);
                self.redemptions.link_down(*link);
                self.crash_detection.on_link_down(*link);
                self.discovery.on_link_down(*link);
            }
            quorate_net::Event::DialFailed { peer, error } => {
                trace::dial_failed(*peer, error);
                self.redemptions.dial_failed(*peer);
                let is_member = other_members(&self.peer, &self.hosts).contains(peer);
                self.discovery.on_dial_failed(*peer, is_member);
            }
            _ => {}
        }
        match event {
            quorate_net::Event::Introduced { link, peers } => {
                self.discovery.on_introduction(link, peers)
            }
            quorate_net::Event::Frame { link, lane, bytes } if LogFetch::is_frame(lane, &bytes) => {
                self.on_log_frame(now.time, link, &bytes);
            }
            quorate_net::Event::Frame { link, lane, bytes }
                if Redemption::is_frame(lane, &bytes) =>
            {
                self.on_redemption_frame(link, &bytes);
            }
            quorate_net::Event::Frame { link, lane, bytes } if roster::is_frame(lane, &bytes) => {
                self.on_roster_frame(link, &bytes);
            }
            quorate_net::Event::Frame { link, lane, bytes }
                if crash_detection::is_frame(lane, &bytes) =>
            {
                self.on_crash_detection_frame(link, &bytes);
            }
            quorate_net::Event::CrashDetection { link, is_connected } => {
                self.crash_detection.on_connection(link, is_connected);
                self.hosts.activate_all();
            }
            quorate_net::Event::CrashHint { link, round_trip } => {
                self.step(now, PeerInput::CrashHint { link, round_trip });
            }
            quorate_net::Event::LinkUp { link, peer, .. } => {
                self.step(now, input_of(event, &self.discovery.addresses));
                self.on_link_for_redemption(link, peer);
            }
            event => self.step(now, input_of(event, &self.discovery.addresses)),
        }
    }
}

/// Converts an event to an input. A peer is trusted to vote if it runs on this machine or the
/// application gave it.
fn input_of(event: quorate_net::Event, addresses: &Addresses) -> Input {
    match event {
        quorate_net::Event::LinkUp {
            link,
            peer,
            dialed,
            near,
            exporter,
        } => Input::LinkUp {
            link,
            peer,
            dialed,
            invited: near || addresses.is_given(peer),
            exporter,
        },
        quorate_net::Event::Frame { link, lane, bytes } => Input::Frame { link, lane, bytes },
        quorate_net::Event::LinkDown { link, code, .. } => Input::LinkDown { link, code },
        quorate_net::Event::DialFailed { peer, .. } => Input::DialFailed(peer),
        _ => Input::Wake,
    }
}
