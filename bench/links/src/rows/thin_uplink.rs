//! Joins while the leader is alone behind a thin link, so its heartbeats queue after handshakes.

use std::{
    iter, thread,
    time::{Duration, Instant},
};

use crate::{
    bottleneck::{Buffer, Shape},
    group::{Group, Storage},
    link::Link,
    options::Options,
    state::State,
    table::Line,
    wait,
};

const MEMBERS: usize = 3;
const KEYS: usize = 5;
const TRIALS: u32 = 8;

/// The round trip is too short to lengthen the election timeouts. The buffer is a modem's.
const SHAPE: Shape = Shape {
    buffer: Buffer::Millis(1_000),
    ..Shape::clean(256, 20)
};

/// The time after a join in which iroh probes the new connections' paths once more.
const AFTERMATH: Duration = Duration::from_secs(6);

/// The time after which the timeouts have forgotten the queues of the setup.
const CALM: Duration = Duration::from_secs(35);

/// The time between the starts of two trials, so that no two joins compete for the CPU.
const STAGGER: Duration = Duration::from_secs(4);

pub(super) fn measure(options: &Options) -> anyhow::Result<Line> {
    let (members, shape) = (options.members(MEMBERS), options.shape(SHAPE));
    // An election moves the leadership to the far side, so every trial has a new group.
    let elections = thread::scope(|scope| {
        let start = |number| {
            scope.spawn(move || {
                wait::pause(STAGGER * number)?;
                trial(options, members, shape)
            })
        };
        let trials = Vec::from_iter((0..TRIALS).map(start)).into_iter();
        let ended = trials.map(|trial| trial.join().expect("a trial does not panic"));
        ended.collect::<anyhow::Result<Vec<u64>>>()
    })?;
    let disturbed = elections.iter().filter(|count| **count > 0).count();
    Ok(Line {
        what: format!(
            "Groups of {TRIALS} in which a join causes an election; {members} members, the leader \
             behind {shape}"
        ),
        quorate: disturbed.to_string(),
        etcd: None,
        target: "none",
        elections: elections.iter().sum(),
    })
}

/// Returns the elections during one join. A leader that was lost in the setup counts as one.
fn trial(options: &Options, members: usize, shape: Shape) -> anyhow::Result<u64> {
    let link = Link::new(shape)?;
    let hosts = iter::once(&link.near).chain(iter::repeat_n(&link.far, members - 1));
    let group = Group::start(options.quorate(), Storage::Memory, hosts)?;
    group.load(&State::random(options.scaled(KEYS)))?;
    wait::pause(CALM)?;
    let (term, began) = (group.term()?, Instant::now());
    let joiner = group.start_joiner(&link.far)?;
    joiner.must_catch_up(began)?;
    wait::pause(AFTERMATH)?;
    let has_moved = !group.is_led_by_first_member()?;
    Ok((group.term()? - term).max(u64::from(has_moved)))
}
