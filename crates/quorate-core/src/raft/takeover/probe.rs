//! One measurement of the paths to the leader and to the other voters.
//!
//! The padding takes the entries lane, where it meets the same queues as a write. Each receiver
//! echoes it, which measures both directions. Slices leave at even intervals, and a receiver with
//! [`WINDOW`] unanswered slices misses the next ones. A slow link thus gets little extra load, and
//! a process that runs only now and then cannot make up for its pauses.
//!
//! A single slice goes to the other voters first. If all links are thin, the probe ends there, and
//! the leader's link carries no padding.

use std::{collections::BTreeMap, time::Duration};

use crate::{cursor::Index, id::Member, limits, outbox::Outbox, time::Time, wire::Padding};

const SLICES: u32 = 16;
const WINDOW: u32 = 4;

/// The intervals within which some voter must echo the first slice.
const TRIAL: u32 = 6;

/// The echoes with which a voter has kept up.
const FAST: u32 = 12;

/// The most echoes of a slow leader.
const SLOW: u32 = 6;

/// The padding's rate, in multiples of the leader's. Among three voters with equal links, a voter
/// reaches twice the leader's rate, and a count of whole entries may show only half of that rate.
const SPEEDUP: u128 = 6;

/// The shortest interval between two slices, with which a probe sends for a second.
const MIN_INTERVAL: Duration = Duration::from_micros(62_500);

const MIN_SLICE: usize = 4 << 10;

/// A probe in progress.
#[derive(Clone, Hash, Debug)]
pub(super) struct Probe {
    leader: Member,
    /// The start, which also identifies the probe's echoes.
    start: Time,
    interval: Duration,
    slice_bytes: usize,
    phase: Phase,
    paths: BTreeMap<Member, Path>,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    New,
    /// The first slice awaits an echo.
    Trial,
    /// The time has come for this many further slices.
    Running {
        since: Time,
        slices: u32,
    },
}

#[derive(Clone, Copy, Hash, Debug, Default)]
struct Path {
    sent: u32,
    echoed: u32,
}

impl Probe {
    /// Plans a probe against a leader that delivers `rate` bytes per second. Returns `None` if the
    /// leader is too fast for a probe of bounded size.
    pub(super) fn new(
        now: Time,
        leader: Member,
        targets: &[Member],
        rate: u128,
        round_trip: Duration,
    ) -> Option<Self> {
        // The window then lasts for two round trips.
        let interval = MIN_INTERVAL.max(round_trip * 2 / WINDOW);
        let bytes = usize::try_from(rate * SPEEDUP * interval.as_micros() / 1_000_000).ok()?;
        (bytes <= limits::COMMAND).then(|| Self {
            leader,
            start: now,
            interval,
            slice_bytes: bytes.max(MIN_SLICE),
            phase: Phase::New,
            paths: targets.iter().map(|to| (*to, Path::default())).collect(),
        })
    }

    pub(super) fn leader(&self) -> Member {
        self.leader
    }

    /// Returns the latest possible [`Self::end`].
    pub(super) fn limit(&self) -> Time {
        self.start.after(self.interval * (TRIAL + SLICES + WINDOW))
    }

    pub(super) fn end(&self) -> Time {
        match self.phase {
            Phase::New | Phase::Trial => self.start.after(self.interval * TRIAL),
            Phase::Running { since, .. } => since.after(self.interval * (SLICES + WINDOW)),
        }
    }

    /// Returns the time of the next slice, or the end.
    pub(super) fn deadline(&self) -> Time {
        match self.phase {
            Phase::New => self.start,
            Phase::Running { since, slices } if slices < SLICES => {
                since.after(self.interval * slices)
            }
            Phase::Trial | Phase::Running { .. } => self.end(),
        }
    }

    /// Sends the slices that are due. The local log ends at `last`.
    pub(super) fn send(&mut self, now: Time, last: Index, out: &mut Outbox) {
        let padding = Padding {
            probe: self.start.0,
            last,
            is_echo: false,
            bytes: self.slice_bytes,
        };
        while (self.deadline()..self.end()).contains(&now) {
            match &mut self.phase {
                Phase::Running { slices, .. } => *slices += 1,
                phase => *phase = Phase::Trial,
            }
            for (to, path) in &mut self.paths {
                let is_spared = self.phase == Phase::Trial && *to == self.leader;
                if path.sent - path.echoed < WINDOW && !is_spared {
                    path.sent += 1;
                    out.padding.push((*to, padding));
                }
            }
        }
    }

    pub(super) fn on_echo(&mut self, now: Time, from: Member, probe: u64) {
        let Some(path) = self.paths.get_mut(&from).filter(|_| probe == self.start.0) else {
            return;
        };
        path.echoed = path.sent.min(path.echoed + 1);
        if self.phase == Phase::Trial && now < self.end() {
            self.phase = Phase::Running {
                since: now,
                slices: 0,
            };
        }
    }

    pub(super) fn has_cleared_leader(&self) -> bool {
        self.echoes(self.leader) > SLOW
    }

    pub(super) fn has_kept_up(&self, voter: Member) -> bool {
        self.echoes(voter) >= FAST
    }

    fn echoes(&self, voter: Member) -> u32 {
        self.paths.get(&voter).map_or(0, |path| path.echoed)
    }
}
