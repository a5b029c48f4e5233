//! The time of a join over one link, in wire times: the values' bytes at the link's rate.
//!
//! Quorate and etcd each get a new link, and are timed by the same code.

use std::{
    iter,
    path::Path,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use crate::{
    bottleneck::Shape,
    etcd::{self, Etcd},
    group::{Group, Storage},
    limits::JOIN,
    link::{Delivered, Link},
    options::Options,
    state::{LAST_KEY, State, random_bytes},
    table::{Line, figure},
    wait,
    writer::is_current,
};

/// The size of a value that is written during a join.
const WRITE_BYTES: usize = 16_000;

/// The writes cycle through this many keys, so that the state hardly grows.
const WRITE_KEYS: usize = 50;

#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) keys: usize,
    pub(super) members: usize,
    pub(super) shape: Shape,
    /// The rate of writes during the join, relative to the link's.
    pub(super) write_percent: u32,
    pub(super) target: &'static str,
}

impl Case {
    /// Applies the options that change a row's link and members.
    pub(super) fn with(self, options: &Options) -> Self {
        Self {
            members: options.members(self.members),
            shape: options.shape(self.shape),
            ..self
        }
    }
}

pub(super) fn measure(options: &Options, case: Case) -> anyhow::Result<Line> {
    let case = case.with(options);
    let state = State::random(options.scaled(case.keys));
    let (quorate, elections) = join_quorate(options, case, &state)?;
    let etcd = options.etcd.as_deref();
    let etcd = etcd.map(|program| join_etcd(program, case, &state));
    let (megabytes, shape, members) = (state.megabytes(), case.shape, case.members);
    let writes = match case.write_percent {
        0 => String::new(),
        percent => format!(", writes at {percent} % of the link"),
    };
    Ok(Line {
        what: format!("Wire times for {megabytes} MB, {shape}, {members} members{writes}"),
        quorate,
        etcd: etcd.transpose()?,
        target: case.target,
        elections,
    })
}

/// Starts the case's members on the near host, and loads them.
pub(super) fn loaded_group(
    options: &Options,
    case: Case,
    link: &Link,
    state: &State,
) -> anyhow::Result<Group> {
    let hosts = iter::repeat_n(&link.near, case.members);
    let group = Group::start(options.quorate(), Storage::Disk, hosts)?;
    group.load(state)?;
    Ok(group)
}

/// Returns the table's cell and the number of elections.
fn join_quorate(options: &Options, case: Case, state: &State) -> anyhow::Result<(String, u64)> {
    let link = Link::new(case.shape)?;
    let group = loaded_group(options, case, &link, state)?;
    let (term, began) = (group.term()?, Instant::now());
    let joiner = group.start_joiner(&link.far)?;
    let read = || {
        joiner.0.ensure_running()?;
        Ok(joiner.read_local(LAST_KEY))
    };
    let join = Join::time(case, began, &link, |key, value| group.put(key, value), read)?;
    Ok((join.cell(case, state), group.term()? - term))
}

fn join_etcd(program: &Path, case: Case, state: &State) -> anyhow::Result<String> {
    let link = Link::new(case.shape)?;
    let cluster = Etcd::start(program, &link.near)?;
    cluster.load(state)?;
    cluster.add_learner(&link.far)?;
    let began = Instant::now();
    let learner = cluster.start_learner(&link.far)?;
    let read = || {
        learner.ensure_running()?;
        Ok(etcd::read_local(&learner, LAST_KEY))
    };
    let put = |key: &str, value: &[u8]| cluster.put(key, value);
    Ok(Join::time(case, began, &link, put, read)?.cell(case, state))
}

struct Join {
    took: Duration,
    is_finished: bool,
    received: u64,
    /// The bytes of the acknowledged writes, which show whether the writer kept its rate.
    written: usize,
}

impl Join {
    /// Waits for a joiner. `put` writes to a member, and `read` returns the joiner's [`LAST_KEY`].
    fn time(
        case: Case,
        began: Instant,
        link: &Link,
        put: impl Fn(&str, &[u8]) -> anyhow::Result<()> + Send,
        read: impl Fn() -> anyhow::Result<Option<Vec<u8>>>,
    ) -> anyhow::Result<Self> {
        let is_done = |last: Vec<u8>| case.write_percent == 0 || is_current(&last, began);
        let stop = AtomicBool::new(false);
        thread::scope(|scope| {
            let writer = scope.spawn(|| write_until(&stop, case, began, put));
            let is_finished = wait::until(began + JOIN, || Ok(read()?.is_some_and(is_done)));
            let (took, delivered) = (began.elapsed(), link.delivered());
            stop.store(true, Relaxed);
            Ok(Self {
                took,
                is_finished: is_finished?,
                received: delivered.map(Delivered::total)?,
                written: writer.join().expect("the writer does not panic")?,
            })
        })
    }

    fn cell(&self, case: Case, state: &State) -> String {
        let seconds = self.took.as_secs_f64();
        let wire_time = |bytes| case.shape.wire_time(bytes).as_secs_f64();
        let ratio = figure(seconds / wire_time(state.bytes()), self.is_finished);
        let writes = match case.write_percent {
            0 => String::new(),
            _ => format!(
                ", writes at {:.0} %",
                100.0 * wire_time(self.written) / seconds
            ),
        };
        let copies = state.copies(self.received);
        format!("{ratio} ({seconds:.1} s, {copies:.2} copies{writes})")
    }
}

/// Writes at the case's rate, and returns the acknowledged bytes.
///
/// After each value, [`LAST_KEY`] gets the milliseconds since `began`.
fn write_until(
    stop: &AtomicBool,
    case: Case,
    began: Instant,
    put: impl Fn(&str, &[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<usize> {
    let at_full_rate = case.shape.wire_time(WRITE_BYTES);
    let Some(interval) = (at_full_rate * 100).checked_div(case.write_percent) else {
        return Ok(0);
    };
    let (mut random, mut due, mut written) = (fastrand::Rng::with_seed(1), began, 0);
    for key in (0..WRITE_KEYS).cycle() {
        wait::pause_until(due)?;
        if stop.load(Relaxed) {
            break;
        }
        due += interval;
        // A write may fail during an election. The cell then shows a lower rate.
        if put(&format!("w{key}"), &random_bytes(&mut random, WRITE_BYTES)).is_ok() {
            written += WRITE_BYTES;
            let stamp = began.elapsed().as_millis().to_string();
            drop(put(LAST_KEY, stamp.as_bytes()));
        }
    }
    Ok(written)
}
