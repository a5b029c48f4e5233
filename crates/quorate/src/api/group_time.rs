//! The time on which a majority of the voters agree.
//!
//! A peer reads the voters' wall clocks, and takes their median. A quorum must lie within
//! [`CLOCK_SKEW`] of it, and the silent voters must not be able to move it by more than [`SPREAD`].
//! The result then advances with the monotonic clock. A reading counts from its arrival, so a slow
//! reply makes the time late and never early.
//!
//! A peer measures only when it needs the time, so an idle group stays quiescent.

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use quorate_core::{Configuration, Member, Term, limits::VOTERS};
use quorate_env::unstable as env;
use tokio::{
    runtime::Handle,
    sync::mpsc,
    time::{Instant, timeout_at},
};

use crate::{
    base::clock::BootInstant,
    limits::CLOCK_SKEW,
    mailbox::{group_shared::GroupShared, members::MemberOp, request::Request, shared::Shared},
    model::group_time::{Continued, GroupTime, JUMP, Measurement, RETRY, Readings, distance},
};

/// The first version of the built-in machine whose peers all answer requests for their clocks.
const VERSION: u32 = 6;
/// The most by which two peers differ that have heard different voters.
pub(super) const SPREAD: Duration = Duration::from_secs(5);
/// The first and the longest wait for the replies of one round.
const FIRST_WAIT: Duration = Duration::from_millis(250);
const LONGEST_WAIT: Duration = Duration::from_secs(8);
/// The difference, beyond a round trip, up to which this peer's own clock counts as right.
const PRECISION: Duration = Duration::from_millis(50);

/// Returns the group's time. Without a recent measurement, waits for a quorum. Cancel-safe.
pub(super) async fn recent(shared: &Arc<Shared>, group: &Arc<GroupShared>) -> GroupTime {
    loop {
        if let Some(continued) = latest(shared, group).filter(Continued::is_recent) {
            return continued.time;
        }
        drop(group.clock.measuring.lock().await);
        let is_closed = group.status.borrow().closed || group.access.has_changed().is_err();
        if is_closed {
            return GroupTime::Disputed(None);
        }
    }
}

/// Returns the latest measurement, of any age, and starts another one if that is due.
pub(super) fn latest(shared: &Arc<Shared>, group: &Arc<GroupShared>) -> Option<Continued> {
    let continued = group.clock.continued();
    if continued.is_none_or(|continued| continued.is_due())
        && let Ok(runtime) = Handle::try_current()
        && let Ok(measuring) = Arc::clone(&group.clock.measuring).try_lock_owned()
    {
        let (shared, group) = (Arc::clone(shared), Arc::clone(group));
        runtime.spawn(async move {
            let _measuring = measuring;
            tokio::select! {
                biased;
                () = group.closed() => {}
                measurement = measure(&shared, &group) => group.clock.store(measurement),
            }
        });
    }
    continued
}

/// Repeats rounds until a majority has answered.
async fn measure(shared: &Shared, group: &GroupShared) -> Measurement {
    let (mut wait, mut status) = (FIRST_WAIT, group.status.clone());
    loop {
        drop(status.wait_for(|status| status.leader.is_some()).await);
        match round(shared, group, wait).await {
            Some(measurement) => return measurement,
            None => wait = LONGEST_WAIT.min(wait * 2),
        }
    }
}

/// Asks the voters once. Returns `None` if too few have answered.
async fn round(shared: &Shared, group: &GroupShared, wait: Duration) -> Option<Measurement> {
    let (voters, term) = {
        let status = group.status.borrow();
        (Arc::clone(&status.configuration), status.term)
    };
    let (at, own) = (BootInstant::now(), env::wall_time());
    let (sender, mut replies) = mpsc::channel(2 * VOTERS);
    let op = MemberOp::ReadClocks(env::random(), sender.clone());
    drop((shared.mailbox).enter(Request::Members(group.group, Box::new(op))));

    let (mut readings, mut deadline) = (Readings::new(), Instant::now() + wait);
    let mut round_trip = Duration::ZERO;
    while readings.len() < voters.all_voters().len().max(1)
        && let Ok(Some(reply)) = timeout_at(deadline, replies.recv()).await
    {
        round_trip = at.elapsed();
        let time = from_millis(reply.wall.0) - round_trip;
        if voters
            .life_of(reply.voter)
            .is_some_and(|member| voters.is_voter(member))
        {
            readings.insert(reply.voter, time);
        }
        if agreement(&readings, &voters).is_some() {
            // The other replies would only improve the median.
            deadline = deadline.min(Instant::now() + round_trip + PRECISION);
        }
    }
    // This process was paused, so the replies have waited for an unknown time.
    if round_trip > wait + JUMP {
        return None;
    }
    // A slow voter may be the one that completes the majority.
    let has_waited = readings.len() == voters.all_voters().len() || wait >= RETRY / 2;
    let time = match agreement(&readings, &voters) {
        Some(time) if distance(time, own) <= round_trip + PRECISION => GroupTime::Agreed(own),
        Some(time) => GroupTime::Agreed(time),
        None if voters.quorum(|voter| readings.contains_key(&voter.peer)) => {
            has_waited.then_some(GroupTime::Disputed(None))?
        }
        // Released voters do not answer, and their group must keep working as it did.
        None if wait > FIRST_WAIT && may_have_released_voters(group, term) => {
            GroupTime::Agreed(own)
        }
        None => return None,
    };
    Some(Measurement {
        at,
        own,
        time,
        readings,
    })
}

/// Returns true if neither an election since `term` nor a replay explains the missing replies.
fn may_have_released_voters(group: &GroupShared, term: Term) -> bool {
    let status = group.status.borrow();
    // The version of a program's own machine says nothing about the release.
    let is_upgraded = group.safeguards().is_built_in && status.version >= VERSION;
    !is_upgraded && status.term == term && status.is_caught_up()
}

/// Returns the latest time that a quorum has reached, if the voters agree on it.
fn agreement(readings: &Readings, voters: &Configuration) -> Option<SystemTime> {
    let clock = |voter: Member| readings.get(&voter.peer).copied();
    let median = voters.quorum_value(clock)?;
    let is_near = |time| distance(time, median) < CLOCK_SKEW;
    let is_agreed = voters.quorum(|voter| clock(voter).is_some_and(is_near));
    let is_bounded =
        voters.quorum(|voter| clock(voter).is_some_and(|time| time <= median + SPREAD));
    (is_agreed && is_bounded).then_some(median)
}

/// The end of the year 9999, which every platform can represent.
const LAST_MILLISECOND: u64 = 253_402_300_799_999;

/// Returns the milliseconds since the Unix epoch.
pub(super) fn to_millis(time: SystemTime) -> u64 {
    let since_epoch = time
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    since_epoch.as_millis().min(LAST_MILLISECOND.into()) as u64
}

pub(super) fn from_millis(millis: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(millis.min(LAST_MILLISECOND))
}

#[cfg(test)]
mod tests {
    use quorate_core::{Incarnation, PeerId};

    use super::*;

    #[test]
    fn one_clock_of_three_moves_the_time_by_no_more_than_the_spread() {
        let peers = [1, 2, 3].map(|byte| PeerId([byte; 32]));
        let members = peers.map(|peer| Member {
            peer,
            incarnation: Incarnation(1),
        });
        let voters = Configuration::of_voters(members.to_vec());
        for (seconds, expected) in [
            (&[100, 50, 101][..], Some(100)),
            (&[9_000, 100, 120], Some(120)),
            (&[100, 200, 300], None),
            (&[100, 97], Some(97)),
            (&[100, 50], None),
            (&[100], None),
        ] {
            let times = seconds.iter().map(|second| from_millis(second * 1_000));
            let agreed = agreement(&peers.into_iter().zip(times).collect(), &voters);
            assert_eq!(
                agreed.map(|time| to_millis(time) / 1_000),
                expected,
                "{seconds:?}"
            );
        }
    }
}
