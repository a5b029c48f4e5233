//! The limits of a simulation, with the reason for each number.

use std::time::Duration;

/// The simulated time for which each host runs in its turn: the resolution of tokio's timers.
pub(crate) const STEP: Duration = Duration::from_millis(1);

/// The hosts of a simulation: as many as the last byte of an address can number.
pub(crate) const HOSTS: usize = 254;

/// The default time that clients have after the last fault: twice the longest backoff of a dial.
pub(crate) const FINISH_TIME: Duration = Duration::from_secs(120);

/// The default real time that one step may take. A step of a debug build can hash a large state.
pub(crate) const STEP_TIME: Duration = Duration::from_secs(60);

/// The time after a fault in which a program's error counts as its result: a call's longest retry,
/// and a link's idle timeout.
pub(crate) const RECOVERY_TIME: Duration = Duration::from_secs(30);

/// The time for which a run goes on after a program's error, to see whether the error repeats.
pub(crate) const ERROR_WATCH: Duration = Duration::from_secs(3);

/// The latest end of a fault. Simulating that time takes hours.
pub(crate) const LAST_FAULT: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The pause before a failed program starts again, as under a supervisor.
pub(crate) const RESTART_DELAY: Duration = Duration::from_secs(1);

/// The time between two checks for lost connections.
pub(crate) const LOSS_CHECK: Duration = Duration::from_millis(50);

/// The bytes that a thin link sends at once: one packet.
pub(crate) const PACKET: usize = 1_200;

/// The bytes that a TCP stream buffers in one direction.
pub(crate) const TCP_WINDOW: usize = 256 << 10;

/// The connections that wait to be accepted at one port. Further ones are refused.
pub(crate) const BACKLOG: usize = 1_024;

/// The latest events that a trace keeps, in about 100 MB. Its hash covers all of them.
pub(crate) const EVENTS: usize = 1_000_000;

/// The latest messages that a page shows, in about 1 MB.
pub(crate) const PAGE_MESSAGES: usize = 30_000;

/// The log lines in the message of a failure: one screen.
pub(crate) const LAST_LINES: usize = 25;

/// The default real time after which the search for a shorter list of faults stops.
pub(crate) const SHRINK_TIME: Duration = Duration::from_secs(30);

/// The stack of a simulation's thread. Futures of a debug build are large.
pub(crate) const STACK_BYTES: usize = 32 << 20;

/// The silence after which the dialing side probes a TCP connection, as the Rust client does.
pub(crate) const TCP_KEEPALIVE: Duration = Duration::from_secs(10);

/// The latest cursors of a group whose digests are kept, in a few MB.
pub(crate) const DIGESTS: usize = 50_000;

/// The time without any event but heartbeats after which the steps grow.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(2);

/// The further idle time that makes a step 1 ms longer, in milliseconds.
pub(crate) const IDLE_MILLIS_PER_STEP: u64 = 100;

/// The longest step. A message can wait this long, so it is small beside an election timeout.
pub(crate) const LONGEST_STEP: Duration = Duration::from_millis(50);

/// The real time between two lines about the progress of the seeds.
pub(crate) const PROGRESS_TIME: Duration = Duration::from_secs(3);

/// The repetitions of a failing seed, each of which a nondeterministic program may fail by chance.
pub(crate) const REPETITIONS: usize = 3;
