//! The rules for the voters, stated apart from the code that keeps them.
//!
//! The model of [`crate::explorer::voters`] and the seeded runs both pass each change of the voters
//! through [`judge`], with the truth about each machine instead of the leader's opinion.
//!
//! - `disks-decide`: durable voters keep their majority, and a stop takes no group's last disk.
//! - `writes-stay-safe`: the disks that hold a write, and the failures and zones that the group
//!   survives, do not become fewer. No peer in memory gets a vote in a durable group.
//! - `stop-leaves-no-pair`: after a stop, the group does not need both of two voters.
//! - `change-needs-able-voters`: a majority of the new voters runs and is current.

use crate::util::violation::Found;

/// The truth about one voter or learner.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Truth {
    pub(crate) is_durable: bool,
    pub(crate) zone: Option<u8>,
    pub(crate) departure: Departure,
    /// Whether a commit that needs the member would certainly wait.
    pub(crate) is_unable: bool,
}

/// The cause for which a voter may lose its vote.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Departure {
    None,
    /// The member is down, stuck or lost.
    Failed,
    /// The member has been away for as long as a shrink must wait.
    LongAway,
    /// The member has stopped in order, and wants to give up its vote.
    Stopped,
    /// The member is in memory, and leaves for good.
    Left,
}

/// One change of the voters, and the options that were in force.
#[derive(Clone, Debug, Default)]
pub(crate) struct Change {
    pub(crate) staying: Vec<Truth>,
    pub(crate) leaving: Vec<Truth>,
    pub(crate) entering: Vec<Truth>,
    /// The number of voters that a member has asked for.
    pub(crate) asked: usize,
    /// The number of peers that the bootstrap has expected.
    pub(crate) expected: usize,
}

pub(crate) fn judge(change: &Change) -> Result<(), Found> {
    let before = [&change.staying[..], &change.leaving].concat();
    let after = [&change.staying[..], &change.entering].concat();
    let broken = |invariant, what: &str| {
        let (before, after) = (describe(&before), describe(&after));
        Err(Found::new(
            invariant,
            format!("{what}: the voters change from {before} to {after}"),
        ))
    };
    let was_durable = has_durable_majority(&before);
    let wanted = (change.asked).max(if was_durable { 0 } else { change.expected });
    let is_wanted = wanted > 0 && after.len() <= wanted | 1;
    let admits_memory = change.entering.iter().any(|voter| !voter.is_durable);
    let is_consent = is_wanted && admits_memory;
    let goes_by = |cause| change.leaving.iter().any(|voter| voter.departure == cause);
    let is_stop = goes_by(Departure::Stopped);
    if was_durable && !has_durable_majority(&after) && !is_consent {
        return broken("disks-decide", "the durable voters lose their majority");
    }
    let is_handed_over = is_stop && disks(&before) > 0 && durable(&after) == 0;
    if is_handed_over && !(is_consent && before.len() > 1) {
        return broken("disks-decide", "a stop leaves no voter with a disk");
    }
    if is_stop && after.len() == 2 && before.len() > 2 {
        return broken("stop-leaves-no-pair", "every write needs both voters");
    }
    if 2 * after.iter().filter(|voter| !voter.is_unable).count() <= after.len() {
        let what = "the quorum needs a voter that is down or behind";
        return broken("change-needs-able-voters", what);
    }
    if was_durable && admits_memory && !is_consent {
        return broken("writes-stay-safe", "a peer in memory gets a vote unasked");
    }
    if is_stop || goes_by(Departure::Left) {
        return Ok(());
    }
    let mut lost_disks = change.leaving.iter().filter(|voter| voter.is_durable);
    let has_waited = goes_by(Departure::LongAway)
        && lost_disks.all(|voter| voter.departure == Departure::LongAway);
    if disks(&after) < disks(&before) && !is_consent && !has_waited {
        return broken("writes-stay-safe", "a write is on fewer disks");
    }
    let mut running = change.staying.clone();
    running.extend((change.leaving.iter()).filter(|voter| voter.departure == Departure::None));
    let spare = |running: &[Truth], voters: usize| running.len().checked_sub(voters / 2 + 1);
    if spare(&after, after.len()) < spare(&running, before.len()) {
        return broken("writes-stay-safe", "the group survives fewer failures");
    }
    let is_asked_growth = change.leaving.is_empty() && after.len() <= change.asked | 1;
    if survives_any_zone(&running, before.len())
        && !survives_any_zone(&after, after.len())
        && !is_asked_growth
    {
        return broken("writes-stay-safe", "the group survives fewer zones");
    }
    Ok(())
}

fn durable(voters: &[Truth]) -> usize {
    voters.iter().filter(|voter| voter.is_durable).count()
}

fn has_durable_majority(voters: &[Truth]) -> bool {
    2 * durable(voters) > voters.len()
}

/// Returns the number of disks in the quorum that has the fewest.
fn disks(voters: &[Truth]) -> usize {
    let mut sorted = voters.to_vec();
    sorted.sort_by_key(|voter| voter.is_durable);
    durable(&sorted[..=voters.len() / 2])
}

/// Returns true if `running` has zones, and a majority of `voters` outside each of them. A voter
/// without a zone may be in any.
fn survives_any_zone(running: &[Truth], voters: usize) -> bool {
    let outside = |zone: u8| {
        let is_outside = |voter: &&Truth| voter.zone.is_some_and(|own| own != zone);
        running.iter().filter(is_outside).count()
    };
    let zones = running.iter().filter_map(|voter| voter.zone);
    zones
        .map(outside)
        .min()
        .is_some_and(|left| 2 * left > voters)
}

fn describe(voters: &[Truth]) -> String {
    let one = |voter: &Truth| {
        let storage = if voter.is_durable { "disk" } else { "memory" };
        let zone = voter.zone.map(|zone| format!(" in zone {zone}"));
        let departure = match voter.departure {
            Departure::None => "",
            Departure::Failed => ", failed",
            Departure::LongAway => ", long away",
            Departure::Stopped => ", stopped",
            Departure::Left => ", left",
        };
        format!("({storage}{}{departure})", zone.unwrap_or_default())
    };
    Vec::from_iter(voters.iter().map(one)).join(" ")
}
