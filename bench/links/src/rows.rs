//! The rows, with their parameters and targets.

mod crowd;
mod fairness;
mod large_group;
mod received;
mod wire_time;

use std::fmt;

use clap::ValueEnum;

use self::wire_time::Case;
use crate::{bottleneck::Shape, options::Options, table::Line};

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Row {
    /// 8 MB over 4 Mbit/s and 50 ms, from 5 members
    #[value(name = "link-4")]
    Link4,
    /// 8 MB over 2 Mbit/s and 100 ms, from 5 members
    #[value(name = "link-2")]
    Link2,
    /// 20 MB over 20 Mbit/s and 50 ms, from 3 members
    #[value(name = "link-20")]
    Link20,
    /// The same while writes take 30 % of the link
    LinkWrites,
    /// 20 MB over 50 Mbit/s and 50 ms with 1 % loss, from 3 members
    LinkLoss,
    /// Copies of the state that a joiner receives from 3 members
    #[value(name = "copies-3")]
    Copies3,
    /// The same from 12 members
    #[value(name = "copies-12")]
    Copies12,
    /// Twelve joiners relative to one, and the copies that the members send
    Crowd,
    /// Bytes received for a JSON state, relative to zstd
    Json,
    /// The share of a link that a restore takes beside a TCP flow
    Fairness,
    /// The traffic of 35 members, idle and under writes
    #[value(name = "members-35")]
    Members35,
    /// The write rate with eight readers, relative to none
    Readers,
    /// The time until 100 peers on one machine serve reads
    #[value(name = "members-100")]
    Members100,
}

const CLEAN: Case = Case {
    keys: 20_000,
    members: 3,
    shape: shape(20, 50, 0),
    write_percent: 0,
    target: "at most 1.3",
};

const THIN: Case = Case {
    keys: 8_000,
    members: 5,
    shape: shape(4, 50, 0),
    ..CLEAN
};

const THINNEST: Case = Case {
    shape: shape(2, 100, 0),
    ..THIN
};

const WRITTEN: Case = Case {
    write_percent: 30,
    target: "at most 1.8",
    ..CLEAN
};

const LOSSY: Case = Case {
    shape: shape(50, 50, 1),
    target: "at most 2",
    ..CLEAN
};

impl Row {
    pub(crate) fn measure(self, options: &Options) -> anyhow::Result<Vec<Line>> {
        let line = match self {
            Self::Link4 => wire_time::measure(options, THIN),
            Self::Link2 => wire_time::measure(options, THINNEST),
            Self::Link20 => wire_time::measure(options, CLEAN),
            Self::LinkWrites => wire_time::measure(options, WRITTEN),
            Self::LinkLoss => wire_time::measure(options, LOSSY),
            Self::Copies3 => received::copies(options, 3),
            Self::Copies12 => received::copies(options, 12),
            Self::Crowd => return crowd::measure(options),
            Self::Json => received::json(options),
            Self::Fairness => fairness::measure(options, CLEAN),
            Self::Members35 => return large_group::traffic(options),
            Self::Readers => large_group::readers(options),
            Self::Members100 => large_group::one_machine(options),
        };
        Ok(vec![line?])
    }
}

impl fmt::Display for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no row is hidden");
        out.write_str(value.get_name())
    }
}

const fn shape(mbit: u32, round_trip_ms: u64, loss_percent: u8) -> Shape {
    Shape {
        mbit,
        round_trip_ms,
        loss_percent,
    }
}
