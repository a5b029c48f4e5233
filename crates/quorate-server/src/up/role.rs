//! The options of `quorate up` that set the peer's name and its role in the group.

mod stored;

use std::time::Duration;

use clap::Args;
use quorate::{Bootstrap, GroupBuilder, MemberName, limits::VOTERS};
use quorate_api::parse;

use super::safeguards::is_off;
use crate::base::outcome::Failure;

/// The peer's name and role.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Membership")]
pub(crate) struct RoleArgs {
    /// A name for this peer, shown by `quorate members` and accepted by `quorate member`.
    #[arg(long, value_name = "NAME")]
    pub(crate) name: Option<MemberName>,
    /// The target number of voters; further peers stay learners. An even number is rounded down.
    ///
    /// The leader's value applies, so use the same on every peer. With this option, peers get
    /// votes even if the group then depends on peers with --memory, or on one zone.
    ///
    /// [default: 5]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = voters)]
    pub(crate) voters: Option<usize>,
    /// How long durable voters must be away until they are removed without a successor, or `never`.
    ///
    /// The smaller group survives a further failure, but stores each write on fewer disks. The
    /// leader's value applies, so use the same on every peer.
    ///
    /// [default: 1h]
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true, value_parser = shrink_wait)]
    shrink_after: Option<Duration>,
    /// Replicate and serve the data, but never become a voter. A reader only joins a group.
    ///
    /// A peer that already votes keeps its vote until `quorate member demote`. A data directory
    /// remembers this option, --leave-on-stop, --zone and the priorities.
    #[arg(long)]
    pub(crate) reader: bool,
    /// Leave the group at an orderly stop, and join it again at the next start. The data stays.
    ///
    /// Machines can then stop one after the other, and the last goes on writing. Its writes are on
    /// one disk, and it must return before any other machine can write. Of three voters, the first
    /// to stop keeps its vote, and the second stop removes both.
    #[arg(long)]
    pub(crate) leave_on_stop: bool,

    /// Leadership moves to the healthy voter with the highest priority.
    ///
    /// [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = priority)]
    pub(crate) leader_priority: Option<u32>,
    /// The peers that may fail together, such as a rack or a site. Voters are spread over zones.
    ///
    /// Once any member has a zone or a voter priority, the leader gives the vote of a healthy voter
    /// to a better learner.
    #[arg(long, value_name = "NAME")]
    pub(crate) zone: Option<MemberName>,
    /// Members with a higher priority vote, as far as the spread over zones allows.
    ///
    /// [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true, value_parser = priority)]
    pub(crate) voter_priority: Option<u32>,
    /// Pass no entries on to other learners, as on a metered link.
    #[arg(long)]
    pub(crate) no_children: bool,
    /// Have the leader send each entry to every member itself, also in a large group.
    ///
    /// On a voter, this applies to the whole group. On a learner, it applies only to that learner.
    #[arg(long)]
    pub(crate) no_replication_tree: bool,
}

impl RoleArgs {
    /// Refuses a reader that is told to bootstrap the group.
    pub(crate) fn check(&self, mode: Option<Bootstrap>) -> Result<(), Failure> {
        if self.reader && mode == Some(Bootstrap::Alone) {
            return Err(Failure::usage(
                "--reader conflicts with --bootstrap alone: a peer that bootstraps a group votes",
                "bootstrap the group with another peer, and start this one with --reader only",
            ));
        }
        Ok(())
    }

    /// Applies the options. Call this after setting the profile and the bootstrap mode.
    pub(crate) fn apply(&self, mut builder: GroupBuilder) -> GroupBuilder {
        if let Some(name) = &self.name {
            builder = builder.member_name(name.clone());
        }
        if let Some(voters) = self.voters {
            builder = builder.voters(voters);
        }
        if let Some(wait) = self.shrink_after {
            builder = builder.shrink_after(wait);
        }
        if self.reader {
            builder = builder.reader();
        }
        if self.leave_on_stop {
            builder = builder.leave_on_close();
        }
        if let Some(zone) = &self.zone {
            builder = builder.zone(zone.as_str());
        }
        if self.no_children {
            builder = builder.without_children();
        }
        if self.no_replication_tree {
            builder = builder.without_replication_tree();
        }
        builder
            .voter_priority(self.voter_priority.unwrap_or(0))
            .leader_priority(self.leader_priority.unwrap_or(0))
    }
}

fn voters(text: &str) -> Result<usize, String> {
    let number = text.trim().parse().ok();
    number
        .filter(|number| (1..=VOTERS).contains(number))
        .ok_or_else(|| format!("expected a number from 1 to {VOTERS}, such as 3 or 5"))
}

fn shrink_wait(text: &str) -> Result<Duration, String> {
    if is_off(text) {
        return Ok(Duration::MAX);
    }
    match parse::duration(text)? {
        wait if wait < Duration::from_secs(1) => {
            Err("the wait must be at least 1s; `never` keeps the votes".to_owned())
        }
        wait => Ok(wait),
    }
}

fn priority(text: &str) -> Result<u32, String> {
    let expected = |_| format!("expected a number from 0 to {}, such as 10", u32::MAX);
    text.trim().parse().map_err(expected)
}
