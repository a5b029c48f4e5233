//! Link actions of the explorer: connecting, disconnecting and partitioning two hosts.

use super::{Cluster, Flight, State};
use crate::{
    explorer::{action::PAIRS, host::HostEvent},
    util::violation::Found,
};

impl Cluster {
    /// Cuts the links of a host, and keeps it partitioned until the partition is healed.
    pub(in crate::explorer) fn isolate(
        &mut self,
        state: &mut State,
        host: usize,
    ) -> Result<(), Found> {
        for (pair, (one, other)) in PAIRS.into_iter().enumerate() {
            if one == host || other == host {
                state.apart |= 1 << pair;
                if state.links & (1 << pair) != 0 {
                    self.part(state, pair)?;
                }
            }
        }
        Ok(())
    }

    /// Stops a host's process with `sim_event`, and cuts its links.
    pub(super) fn stop(
        &mut self,
        state: &mut State,
        host: usize,
        sim_event: &HostEvent,
    ) -> Result<(), Found> {
        self.happen(state, host, sim_event)?;
        for (pair, (one, other)) in PAIRS.into_iter().enumerate() {
            if (one == host || other == host) && state.links & (1 << pair) != 0 {
                self.part(state, pair)?;
            }
        }
        Ok(())
    }

    /// Cuts the link of a pair. Both hosts notice at once, and the frames in flight are lost.
    pub(super) fn part(&mut self, state: &mut State, pair: usize) -> Result<(), Found> {
        let (one, other) = PAIRS[pair];
        state.links &= !(1 << pair);
        drop(take_between(state, one, other));
        for (here, there) in [(one, other), (other, one)] {
            if self.host(state, here).peer.is_some() {
                self.happen(state, here, &HostEvent::Down(there))?;
            }
        }
        // Frames that either host sent before it noticed the loss are dropped too.
        drop(take_between(state, one, other));
        Ok(())
    }

    /// Connects a pair and delivers the first handshake frames. The replies stay in flight.
    pub(super) fn join(&mut self, state: &mut State, pair: usize) -> Result<(), Found> {
        let (one, other) = PAIRS[pair];
        state.links |= 1 << pair;
        self.happen(state, one, &HostEvent::Up(other))?;
        self.happen(state, other, &HostEvent::Up(one))?;
        for flight in take_between(state, one, other) {
            self.deliver(state, flight)?;
        }
        Ok(())
    }
}

fn take_between(state: &mut State, one: usize, other: usize) -> Vec<Flight> {
    let between = |flight: &Flight| {
        let ends = (usize::from(flight.from), usize::from(flight.to));
        ends == (one, other) || ends == (other, one)
    };
    let taken = state.flights.iter().copied().filter(between).collect();
    state.flights.retain(|flight| !between(flight));
    taken
}
