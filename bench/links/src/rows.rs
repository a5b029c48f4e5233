//! The rows, with their parameters and targets.

mod crowd;
mod difference;
mod fairness;
mod health;
mod heavy_writes;
mod large_group;
mod leadership;
mod outages;
mod received;
mod returning;
mod thin_uplink;
mod wire_time;

use std::{fmt, time::Duration};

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
    /// 1 MB over 256 kbit/s and 600 ms, from 9 members
    LinkSatellite,
    /// The elections that joins cause while the leader has an uplink of 256 kbit/s
    ThinUplink,
    /// The time from the end of an outage until a restore transfers again
    Reconnect,
    /// Copies of 10 MB received over a link that is up for 10 s and down for 12 s
    Flapping,
    /// 60,000 values of 4 bytes over a link that keeps failing, relative to a steady one
    SmallValues,
    /// The CPU time and the disk writes of a follower that has missed 12 MB
    Returning,
    /// Copies received after a joiner was stopped at 90 % for 15 s
    #[value(name = "resume-15s")]
    Resume15s,
    /// The same after 5 minutes
    #[value(name = "resume-5min")]
    Resume5min,
    /// 75 MB over 40 Mbit/s while writes take 75 % of the link, with 512 MiB per peer
    HeavyWrites,
    /// Bytes of a catch-up by differences for small values, relative to their entries
    Difference,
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
    /// The time for which a parent with a full disk or a thin link holds back other readers
    StuckParent,
    /// The time until the status and the probe report a voter with a full disk
    StuckVoter,
    /// Swaps and changes of parent among 35 healthy members, in ten minutes of bursts
    Bursts,
    /// The time until the probe reports an idle voter with a full disk
    IdleDisk,
    /// The time for which a leader with a thin uplink delays writes
    ThinLeader,
    /// The time of a failover that needs a voter with a slow disk; needs `strace`
    SlowVoter,
    /// The time from `kill -9` of the leader to the next write
    Failover,
    /// Changes of the leader and of the voters, in ten minutes of overload beside busy cores
    Overload,
}

const CLEAN: Case = Case {
    keys: 20_000,
    members: 3,
    shape: Shape::clean(20_000, 50),
    write_percent: 0,
    target: "at most 1.3",
};

const THIN: Case = Case {
    keys: 8_000,
    members: 5,
    shape: Shape::clean(4_000, 50),
    ..CLEAN
};

const THINNEST: Case = Case {
    shape: Shape::clean(2_000, 100),
    ..THIN
};

const WRITTEN: Case = Case {
    write_percent: 30,
    target: "at most 1.8",
    ..CLEAN
};

const LOSSY: Case = Case {
    shape: Shape {
        loss_percent: 1,
        ..Shape::clean(50_000, 50)
    },
    target: "at most 1.7",
    ..CLEAN
};

const SATELLITE: Case = Case {
    keys: 1_000,
    members: 9,
    shape: Shape::clean(256, 600),
    write_percent: 0,
    target: "at most 2",
};

impl Row {
    pub(crate) fn measure(self, options: &Options) -> anyhow::Result<Vec<Line>> {
        let line = match self {
            Self::Link4 => wire_time::measure(options, THIN),
            Self::Link2 => wire_time::measure(options, THINNEST),
            Self::Link20 => wire_time::measure(options, CLEAN),
            Self::LinkWrites => wire_time::measure(options, WRITTEN),
            Self::LinkLoss => wire_time::measure(options, LOSSY),
            Self::LinkSatellite => wire_time::measure(options, SATELLITE),
            Self::ThinUplink => thin_uplink::measure(options),
            Self::Reconnect => outages::reconnect(options),
            Self::Flapping => outages::flapping(options),
            Self::SmallValues => outages::small_values(options),
            Self::Returning => return returning::measure(options),
            Self::Resume15s => outages::resume(options, Duration::from_secs(15)),
            Self::Resume5min => outages::resume(options, Duration::from_secs(300)),
            Self::HeavyWrites => heavy_writes::measure(options),
            Self::Difference => difference::measure(options),
            Self::Copies3 => received::copies(options, 3),
            Self::Copies12 => received::copies(options, 12),
            Self::Crowd => return crowd::measure(options),
            Self::Json => received::json(options),
            Self::Fairness => fairness::measure(options, CLEAN),
            Self::Members35 => return large_group::traffic(options),
            Self::Readers => large_group::readers(options),
            Self::Members100 => large_group::one_machine(options),
            Self::StuckParent => return health::stuck_parent(options),
            Self::StuckVoter => health::stuck_voter(options),
            Self::Bursts => health::bursts(options),
            Self::IdleDisk => health::idle_disk(options),
            Self::ThinLeader => leadership::thin_leader(options),
            Self::SlowVoter => leadership::slow_voter(options),
            Self::Failover => leadership::failover(options),
            Self::Overload => leadership::overload(options),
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
