//! Restores that are interrupted, by the link or by the end of the joiner's process.

use std::{
    iter,
    time::{Duration, Instant},
};

use anyhow::ensure;

use crate::{
    bottleneck::Shape,
    group::{Group, Program, Storage},
    limits::{JOIN, SETUP},
    link::Link,
    options::Options,
    state::State,
    table::{Line, figure},
    wait,
    writer::Writer,
};

const MEMBERS: usize = 3;
const KEYS: usize = 10_000;
const SHAPE: Shape = Shape::clean(4_000, 50);

/// The rate of light writes in bytes per second: ten values, or 2 % of the link.
const LIGHT_WRITES: usize = 10_000;

/// The rate of the writes to small values: 100 values a second.
const SMALL_WRITES: usize = 400;

/// The limit of a join of small values, whose writes leave it about 50 kbit/s.
const THIN_JOIN: Duration = Duration::from_secs(900);

/// The progress at which a joiner is stopped, in percent of the items.
const STOP_PERCENT: u64 = 90;

/// The bytes that show a transfer: more than the handshakes with all members.
const TRANSFER_BYTES: u64 = 64_000;

/// The outages of [`reconnect`]. They end before, between and after the profiles' idle timeouts.
const OUTAGE_SECONDS: [u64; 5] = [3, 8, 12, 16, 45];

/// The time for which a restore runs between two of those outages.
const WORKING_TIME: Duration = Duration::from_secs(3);

/// Measures the copies of the state that a joiner receives over a link that keeps failing.
pub(super) fn flapping(options: &Options) -> anyhow::Result<Line> {
    let (up, down) = options.flapping_periods();
    let setup = Setup::new(options, options.quorate().on_wan(), KEYS)?;
    let Setup { link, group, state } = &setup;
    let (term, began) = (group.term()?, Instant::now());
    let is_finished = setup.join(LIGHT_WRITES, up, down, JOIN)?;
    let copies = figure(state.copies(link.delivered()?.total()), is_finished);
    Ok(Line {
        what: format!(
            "Copies of {} MB received over {}, up for {up:?} and down for {down:?}, light writes",
            state.megabytes(),
            link.shape
        ),
        quorate: format!("{copies} ({:.1} s)", began.elapsed().as_secs_f64()),
        etcd: None,
        target: "at most 1.5",
        elections: group.term()? - term,
    })
}

/// Compares a join of small values over a failing link with one over a steady link of the same
/// average rate.
pub(super) fn small_values(options: &Options) -> anyhow::Result<Line> {
    let keys = options.scaled(60_000);
    let (up, down) = (Duration::from_secs(6), Duration::from_secs(12));
    let mut elections = 0;
    let mut join = |kbit, up| {
        let state = State::random_values(keys, 4);
        let shape = Shape::clean(kbit, 20);
        let setup = Setup::with_state(options, options.quorate().on_wan(), state, shape)?;
        let (term, began) = (setup.group.term()?, Instant::now());
        let is_finished = setup.join(SMALL_WRITES, up, down, THIN_JOIN)?;
        elections += setup.group.term()? - term;
        anyhow::Ok((began.elapsed().as_secs_f64(), is_finished))
    };
    let (steady, is_finished) = join(85, THIN_JOIN)?;
    ensure!(is_finished, "the steady join took more than {THIN_JOIN:?}");
    let (flapping, is_finished) = join(256, up)?;
    let ratio = figure(flapping / steady, is_finished);
    Ok(Line {
        what: format!(
            "Time for {keys} values of 4 bytes over 256 kbit/s, up for {up:?} and down for \
             {down:?}, relative to a steady 85 kbit/s"
        ),
        quorate: format!("{ratio} ({flapping:.0} s against {steady:.0} s)"),
        etcd: None,
        target: "at most 2.5",
        elections,
    })
}

/// Measures what a joiner receives after it was killed near the end of its restore.
pub(super) fn resume(options: &Options, absence: Duration) -> anyhow::Result<Line> {
    let setup = Setup::new(options, options.quorate().on_wan(), KEYS)?;
    let Setup { link, group, state } = &setup;
    let term = group.term()?;
    let quorate = Writer::during(group, state, LIGHT_WRITES, |writer| {
        let joiner = group.start_joiner(&link.far)?;
        let is_nearly_done = wait::until(Instant::now() + JOIN, || {
            joiner.0.ensure_running()?;
            Ok(joiner.restored_percent() >= Some(STOP_PERCENT))
        })?;
        ensure!(is_nearly_done, "no restore was seen at {STOP_PERCENT} %");
        joiner.0.kill();
        let written_before = writer.written();
        wait::pause(absence)?;

        let (before, began) = (link.delivered()?.total(), Instant::now());
        joiner.0.restart()?;
        let is_finished = wait::until(began + JOIN, || writer.has_reached(&joiner))?;
        let received = link.delivered()?.total() - before;
        let written = (writer.written() - written_before) as u64;
        Ok(format!(
            "{} ({:.2} MB received, {:.2} MB written, {:.1} s)",
            figure(state.copies(received.saturating_sub(written)), is_finished),
            received as f64 / 1e6,
            written as f64 / 1e6,
            began.elapsed().as_secs_f64()
        ))
    })?;
    Ok(Line {
        what: format!(
            "Copies of {} MB received after a stop of {absence:?} at {STOP_PERCENT} %, less the \
             writes since; {}",
            state.megabytes(),
            link.shape
        ),
        quorate,
        etcd: None,
        target: "at most 0.2",
        elections: group.term()? - term,
    })
}

/// Measures the time from the end of an outage until a restore transfers again.
pub(super) fn reconnect(options: &Options) -> anyhow::Result<Line> {
    // The restore must outlast all working periods.
    let setup = Setup::new(options, options.quorate(), 2 * KEYS)?;
    let Setup { link, group, .. } = &setup;
    let term = group.term()?;
    let joiner = group.start_joiner(&link.far)?;
    let time_to_transfer = || {
        let (before, began) = (link.delivered()?.total(), Instant::now());
        let is_transferring = wait::until(began + SETUP, || {
            joiner.0.ensure_running()?;
            Ok(link.delivered()?.total() >= before + TRANSFER_BYTES)
        })?;
        anyhow::Ok(figure(began.elapsed().as_secs_f64(), is_transferring))
    };
    time_to_transfer()?;
    let mut delays = Vec::new();
    for seconds in OUTAGE_SECONDS {
        wait::pause(WORKING_TIME)?;
        link.fail_for(Duration::from_secs(seconds))?;
        delays.push(time_to_transfer()?);
    }
    Ok(Line {
        what: format!(
            "Seconds until a restore has received {} kB after outages of {OUTAGE_SECONDS:?} s; {}",
            TRANSFER_BYTES / 1000,
            link.shape
        ),
        quorate: delays.join(", "),
        etcd: None,
        target: "at most 1.5",
        elections: group.term()? - term,
    })
}

/// A loaded group on the near side of a link.
struct Setup {
    link: Link,
    group: Group,
    state: State,
}

impl Setup {
    fn new(options: &Options, program: Program, keys: usize) -> anyhow::Result<Self> {
        let state = State::random(options.scaled(keys));
        Self::with_state(options, program, state, options.shape(SHAPE))
    }

    fn with_state(
        options: &Options,
        program: Program,
        state: State,
        shape: Shape,
    ) -> anyhow::Result<Self> {
        let link = Link::new(shape)?;
        let hosts = iter::repeat_n(&link.near, options.members(MEMBERS));
        let group = Group::start(program, Storage::Disk, hosts)?;
        group.load(&state)?;
        Ok(Self { link, group, state })
    }

    /// Returns whether a joiner becomes current within `limit`, beside `writes` bytes a second.
    fn join(
        &self,
        writes: usize,
        up: Duration,
        down: Duration,
        limit: Duration,
    ) -> anyhow::Result<bool> {
        let began = Instant::now();
        Writer::during(&self.group, &self.state, writes, |writer| {
            let joiner = self.group.start_joiner(&self.link.far)?;
            while began.elapsed() < limit {
                if wait::until(Instant::now() + up, || writer.has_reached(&joiner))? {
                    return Ok(true);
                }
                self.link.fail_for(down)?;
            }
            Ok(false)
        })
    }
}
