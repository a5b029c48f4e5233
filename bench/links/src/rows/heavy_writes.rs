//! A join while writes take most of the link, and every peer has little memory.
//!
//! The *limit* of a catch-up is the state's bytes divided by the rate that the writes leave over.

use std::{iter, time::Instant};

use crate::{
    bottleneck::Shape,
    group::{Group, Storage},
    limits::JOIN,
    link::Link,
    options::Options,
    state::State,
    table::{Line, figure},
    wait,
    writer::Writer,
};

const MEMBERS: usize = 3;
const KEYS: usize = 7_500;
const VALUE_BYTES: usize = 10_000;
const SHAPE: Shape = Shape::clean(40_000, 50);
const WRITE_PERCENT: usize = 75;
const MEMORY_MIB: u64 = 512;

pub(super) fn measure(options: &Options) -> anyhow::Result<Line> {
    let state = State::random_values(options.scaled(KEYS), VALUE_BYTES);
    let link = Link::new(options.shape(SHAPE))?;
    let hosts = iter::repeat_n(&link.near, options.members(MEMBERS));
    let program = options.quorate().with_memory(MEMORY_MIB);
    let group = Group::start(program, Storage::Disk, hosts)?;
    group.load(&state)?;

    let link_rate = link.shape.bytes_per_second();
    let (term, write_rate) = (group.term()?, link_rate * WRITE_PERCENT / 100);
    let quorate = Writer::during(&group, &state, write_rate, |writer| {
        let began = Instant::now();
        let joiner = group.start_joiner(&link.far)?;
        let is_finished = wait::until(began + JOIN, || writer.has_reached(&joiner))?;
        let seconds = began.elapsed().as_secs_f64();
        // A writer that falls behind must not make the join look better.
        let write_share = writer.written() as f64 / seconds / link_rate as f64;
        let limit = state.bytes() as f64 / (link_rate as f64 * (1.0 - write_share));
        Ok(format!(
            "{} ({seconds:.1} s, writes at {:.0} %, peak RSS {} MiB in the joiner and {} MiB in a \
             member)",
            figure(seconds / limit, is_finished),
            100.0 * write_share,
            joiner.0.peak_rss_mib()?,
            group.peak_rss_mib()?
        ))
    })?;
    Ok(Line {
        what: format!(
            "Time relative to the limit for {} MB, {}, writes at {WRITE_PERCENT} % of the link, \
             {MEMORY_MIB} MiB per peer",
            state.megabytes(),
            link.shape
        ),
        quorate,
        etcd: None,
        target: "at most 2",
        elections: group.term()? - term,
    })
}
