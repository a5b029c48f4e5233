//! Faults, and the random plan that a seed gives.

use std::{fmt, ops::Range, time::Duration};

use quorate_sim::{Rng, unstable::rng};

use crate::limits::LAST_FAULT;

/// A kind of [`Fault`], for [`Sim::random_faults`](crate::Sim::random_faults).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum FaultKind {
    /// See [`Fault::crash`]. No client is drawn for it.
    Crash,
    /// See [`Fault::pause`].
    Pause,
    /// See [`Fault::suspend`].
    Suspend,
    /// See [`Fault::clock_jump`]. A drawn jump has up to a day, in either direction.
    ClockJump,
    /// See [`Fault::full_disk`]. No client is drawn for it.
    FullDisk,
    /// See [`Fault::partition`].
    Partition,
    /// See [`Fault::cut`].
    Cut,
    /// See [`Fault::delay`]. A drawn delay has 5 to 500 ms.
    Delay,
    /// See [`Fault::thin_link`]. A drawn link carries 128 kbit/s to 8 Mbit/s.
    ThinLink,
    /// See [`Fault::stop`]. No client is drawn for it.
    Stop,
}

impl FaultKind {
    /// All kinds. A later release may add some, which changes the faults of each seed.
    pub const ALL: &[Self] = &[
        Self::Crash,
        Self::Pause,
        Self::Suspend,
        Self::ClockJump,
        Self::FullDisk,
        Self::Partition,
        Self::Cut,
        Self::Delay,
        Self::ThinLink,
        Self::Stop,
    ];
}

/// Something that goes wrong for a while. Hosts are given by their names.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) hosts: Vec<String>,
    /// Seconds of a jump, milliseconds of a delay, or bits per second.
    pub(crate) amount: i64,
}

impl Fault {
    fn new(kind: FaultKind, hosts: &[&str], amount: i64) -> Self {
        let hosts = hosts.iter().map(|it| (*it).to_owned()).collect();
        Self {
            kind,
            hosts,
            amount,
        }
    }

    /// Kills all tasks of a host, and tells no other host. The program starts again when the fault
    /// ends, and finds its directory as it was.
    pub fn crash(host: &str) -> Self {
        Self::new(FaultKind::Crash, &[host], 0)
    }

    /// Asks a host to stop in order, as `SIGTERM` does. The program starts again when the fault
    /// ends, and is killed first if it has not returned by then. A program that has never waited
    /// for [`Host::stop_requested`](crate::Host::stop_requested) is killed at once.
    pub fn stop(host: &str) -> Self {
        Self::new(FaultKind::Stop, &[host], 0)
    }

    /// Stops a host's tasks while its clocks go on, as `SIGSTOP` or a long garbage collection does.
    pub fn pause(host: &str) -> Self {
        Self::new(FaultKind::Pause, &[host], 0)
    }

    /// Stops a host's tasks, its network and its monotonic clock, as a closed laptop does.
    pub fn suspend(host: &str) -> Self {
        Self::new(FaultKind::Suspend, &[host], 0)
    }

    /// Moves a host's wall clock, and moves it back when the fault ends.
    pub fn clock_jump(host: &str, seconds: i64) -> Self {
        Self::new(FaultKind::ClockJump, &[host], seconds)
    }

    /// Fails the writes to a host's log, checkpoints, outboxes and mirrors. The program's own files
    /// are not affected.
    pub fn full_disk(host: &str) -> Self {
        Self::new(FaultKind::FullDisk, &[host], 0)
    }

    /// Separates these hosts from all others.
    pub fn partition(hosts: &[&str]) -> Self {
        Self::new(FaultKind::Partition, hosts, 0)
    }

    /// Drops what one host sends to another. The opposite direction still works.
    pub fn cut(from: &str, to: &str) -> Self {
        Self::new(FaultKind::Cut, &[from, to], 0)
    }

    /// Delays everything that a host sends or receives, in whole milliseconds.
    pub fn delay(host: &str, delay: Duration) -> Self {
        let millis = i64::try_from(delay.as_millis()).unwrap_or(i64::MAX);
        Self::new(FaultKind::Delay, &[host], millis)
    }

    /// Limits a host's uplink and its downlink, each of which all of its connections share.
    pub fn thin_link(host: &str, bits_per_second: u32) -> Self {
        Self::new(FaultKind::ThinLink, &[host], bits_per_second.into())
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (hosts, amount) = (self.hosts.join(", "), self.amount);
        match self.kind {
            FaultKind::Crash => write!(f, "crash of {hosts}"),
            FaultKind::Stop => write!(f, "stop of {hosts}"),
            FaultKind::Pause => write!(f, "pause of {hosts}"),
            FaultKind::Suspend => write!(f, "suspend of {hosts}"),
            FaultKind::ClockJump => write!(f, "clock jump of {hosts} by {amount:+} s"),
            FaultKind::FullDisk => write!(f, "full disk of {hosts}"),
            FaultKind::Partition => write!(f, "partition of {hosts} from the others"),
            FaultKind::Cut => write!(f, "cut from {}", self.hosts.join(" to ")),
            FaultKind::Delay => write!(f, "delay of {amount} ms at {hosts}"),
            FaultKind::ThinLink => write!(f, "link of {} kbit/s at {hosts}", amount / 1_000),
        }
    }
}

/// A fault with its time.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Planned {
    pub(crate) time: Range<Duration>,
    pub(crate) fault: Fault,
}

impl Planned {
    /// Returns the statement that scripts this fault, given a function `ms`.
    pub(crate) fn statement(&self) -> String {
        let Fault {
            kind,
            hosts,
            amount,
        } = &self.fault;
        let hosts = Vec::from_iter(hosts.iter().map(|host| format!("{host:?}"))).join(", ");
        let fault = match kind {
            FaultKind::Crash => format!("crash({hosts})"),
            FaultKind::Stop => format!("stop({hosts})"),
            FaultKind::Pause => format!("pause({hosts})"),
            FaultKind::Suspend => format!("suspend({hosts})"),
            FaultKind::ClockJump => format!("clock_jump({hosts}, {amount})"),
            FaultKind::FullDisk => format!("full_disk({hosts})"),
            FaultKind::Partition => format!("partition(&[{hosts}])"),
            FaultKind::Cut => format!("cut({hosts})"),
            FaultKind::Delay => format!("delay({hosts}, ms({amount}))"),
            FaultKind::ThinLink => format!("thin_link({hosts}, {amount})"),
        };
        let [start, end] =
            [self.time.start, self.time.end].map(|time| time.as_nanos().div_ceil(1_000_000));
        format!("sim.script(ms({start})..ms({end}), Fault::{fault});")
    }
}

impl fmt::Display for Planned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [start, end] = [self.time.start, self.time.end].map(|it| it.as_secs_f64());
        write!(f, "{start:.3} s to {end:.3} s: {}", self.fault)
    }
}

/// Refuses a fault without an end, under which no client could be found stuck.
#[track_caller]
pub(crate) fn check_end(end: Duration) {
    assert!(
        end <= LAST_FAULT,
        "faults must end within a week, not after {end:?}: use a time that outlasts the test"
    );
}

/// Draws faults that end within `during`. `hosts` has each name, and whether it is a client's.
pub(crate) fn draw(
    (seed, number): (u64, u64),
    kinds: &[FaultKind],
    during: Duration,
    hosts: &[(&str, bool)],
) -> Vec<Planned> {
    let mut plan = Vec::new();
    let mut pauses = rng(seed, "long pauses of an application", number);
    if kinds.contains(&FaultKind::Pause) && pauses.below(2) == 0 {
        plan = long_pauses(&mut pauses, during, hosts);
        // Further faults often cost the quorum, without which no lock changes hands.
        if !plan.is_empty() && pauses.below(2) == 0 {
            return plan;
        }
    }
    let mut rng = rng(seed, "faults of an application", number);
    // A run with few kinds repeats each of them often, and so finds what a mix would hide.
    let mut kinds = kinds.to_vec();
    rng.shuffle(&mut kinds);
    kinds.truncate(1 + rng.index(kinds.len()));
    let mut at = Duration::ZERO;
    let longest_gap = rng.between(1_000, 6_000);
    loop {
        at += Duration::from_millis(rng.between(1, longest_gap));
        let Some(kind) = kinds.get(rng.index(kinds.len())).filter(|_| at < during) else {
            return plan;
        };
        let time = at..during.min(at + Duration::from_millis(rng.scaled(100, 20_000)));
        plan.extend(draw_one(&mut rng, *kind, hosts).map(|fault| Planned { time, fault }));
    }
}

/// Pauses one host after another, for longer than a lock's TTL. The others then still have a
/// quorum, with which they can take the paused host's lock.
fn long_pauses(rng: &mut Rng, during: Duration, hosts: &[(&str, bool)]) -> Vec<Planned> {
    let mut servers = Vec::from_iter(hosts.iter().filter(|(_, is_client)| !is_client));
    rng.shuffle(&mut servers);
    let mut plan = Vec::new();
    let longest = (during.as_millis() as u64 / 4).clamp(4_000, 20_000);
    let mut end = Duration::ZERO;
    for (host, _) in servers.into_iter().cycle() {
        let start = end + Duration::from_millis(rng.between(500, 1_500));
        if start >= during {
            break;
        }
        end = during.min(start + Duration::from_millis(rng.between(4_000, longest)));
        plan.push(Planned {
            time: start..end,
            fault: Fault::pause(host),
        });
    }
    plan
}

fn draw_one(rng: &mut Rng, kind: FaultKind, hosts: &[(&str, bool)]) -> Option<Fault> {
    let spares_clients = matches!(
        kind,
        FaultKind::Crash | FaultKind::Stop | FaultKind::FullDisk
    );
    let hosts = hosts.iter().filter(|it| !(it.1 && spares_clients));
    let mut hosts = Vec::from_iter(hosts.map(|it| it.0));
    rng.shuffle(&mut hosts);
    let (count, amount) = match kind {
        FaultKind::Partition => (1 + rng.index(hosts.len() / 2), 0),
        FaultKind::Cut => (2, 0),
        FaultKind::ClockJump => (1, rng.scaled(1, 86_400) as i64 * [1, -1][rng.index(2)]),
        FaultKind::Delay => (1, rng.scaled(5, 500) as i64),
        FaultKind::ThinLink => (1, rng.scaled(128, 8_000) as i64 * 1_000),
        _ => (1, 0),
    };
    Some(Fault::new(kind, hosts.get(..count)?, amount))
}
