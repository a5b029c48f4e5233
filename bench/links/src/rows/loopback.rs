//! A join of many small keys on loopback, where the CPU is the limit, relative to a baseline.
//!
//! Both groups run throughout. A round times one join in each, and the order alternates. The
//! figure is the median of the rounds' ratios, so a drift in the machine's speed cancels out.

use std::time::Instant;

use crate::{
    group::{Group, Program, Storage},
    namespace::Host,
    options::Options,
    state::State,
    table::Line,
};

const KEYS: usize = 1_000_000;

/// Odd, so that the median is a measured value.
const ROUNDS: usize = 7;

pub(super) fn measure(options: &Options) -> anyhow::Result<Line> {
    let keys = options.scaled(KEYS);
    let state = State::small(keys);
    let mut current = Side::load(options.quorate(), &state)?;
    let baseline = options.baseline().map(|it| Side::load(it, &state));
    let mut baseline = baseline.transpose()?;
    let mut order = Vec::from_iter([&mut current].into_iter().chain(&mut baseline));
    for _ in 0..ROUNDS {
        order.iter_mut().try_for_each(|side| side.join())?;
        order.reverse();
    }
    let [_, millis, _] = spread(current.millis.clone());
    let quorate = match baseline {
        None => format!("no baseline ({millis:.0} ms)"),
        Some(baseline) => {
            let pairs = current.millis.iter().zip(&baseline.millis);
            let [least, ratio, most] = spread(pairs.map(|(new, old)| new / old).collect());
            let [_, old, _] = spread(baseline.millis);
            format!("{ratio:.2} ({least:.2} to {most:.2}; {millis:.0} ms against {old:.0} ms)")
        }
    };
    Ok(Line {
        what: format!("Time of a join of {keys} keys on loopback, relative to the baseline"),
        quorate,
        etcd: None,
        target: "at most 1.05",
        elections: current.elections,
    })
}

/// The group of one binary, and its results so far.
struct Side {
    host: Host,
    group: Group,
    millis: Vec<f64>,
    elections: u64,
}

impl Side {
    fn load(program: Program, state: &State) -> anyhow::Result<Self> {
        let host = Host::isolated()?;
        let group = Group::start(program, Storage::Disk, [&host; 3])?;
        group.load(state)?;
        Ok(Self {
            host,
            group,
            millis: Vec::new(),
            elections: 0,
        })
    }

    fn join(&mut self) -> anyhow::Result<()> {
        let (term, began) = (self.group.term()?, Instant::now());
        let joiner = self.group.start_joiner(&self.host)?;
        joiner.must_catch_up(began)?;
        self.millis.push(began.elapsed().as_secs_f64() * 1e3);
        self.elections += self.group.term()? - term;
        joiner.leave()
    }
}

/// Returns the minimum, the median and the maximum.
fn spread(mut values: Vec<f64>) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    [0, values.len() / 2, values.len() - 1].map(|index| values[index])
}
