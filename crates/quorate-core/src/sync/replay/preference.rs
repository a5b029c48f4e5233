//! The sources that a replay leaves out, although they could take a request.
//!
//! Both rules compare the rates that sources have shown. Response times would not do: if this
//! peer's own link is the bottleneck, the source with the fewest requests always answers soonest.
//! A source that was left out is tried again once its measurement is old.

use crate::{
    raft::Raft,
    sync::{
        load::{Load, Ranking},
        sources::Source,
    },
    time::Time,
};

/// The percent of the leader's rate at which the other sources together replace it.
const AS_GOOD: u64 = 75;

/// The percent of another source's rate below which a source only holds up the others.
const THIN: u64 = 25;

/// Returns true if the leader would not make the replay faster. All writes wait for its link.
///
/// The leader is left out for its rate only after its slow start. No other source would show that
/// this judgement was wrong.
pub(super) fn leader_is_spared(
    now: Time,
    ranking: &Ranking,
    loads: &[Load<'_>],
    raft: &Raft,
) -> bool {
    let Some(leader) = loads.iter().find(|load| ranking.leads(load)) else {
        return false;
    };
    let is_judged = !leader.source.is_in_slow_start();
    if is_judged && is_thin(now, leader, loads) {
        return true;
    }
    // Answers that waited in no queue show only a lower bound of the leader's rate.
    let is_measured =
        leader.source.has_queue(leader.source.round_trip()) && !leader.source.is_forgotten(now);
    let others = || loads.iter().filter(|load| !ranking.leads(load));
    let is_quick = |load: &Load<'_>| {
        // A thin link's queue lengthens its round trip, so the leader's distance is the measure.
        let round_trip = (load.source.round_trip()).min(raft.round_trip_to(leader.member));
        ranking.helps(now, load) && !load.source.has_queue(round_trip)
    };
    // Other replays may share these sources, so that each alone seems slower than the leader.
    let together = others()
        .filter(|load| load.source.is_open(now) && load.source.missed() == 0)
        .filter_map(|load| load.source.percent_of(leader.source))
        .fold(0, u64::saturating_add);
    others().any(is_quick) || (is_judged && is_measured && together >= AS_GOOD)
}

/// Returns the leader and the sources that are not thin. A source that gets no request must not
/// count as the leader's help, or the link would carry one request at a time.
pub(super) fn without_thin_sources<'s>(
    now: Time,
    ranking: &Ranking,
    loads: &[Load<'s>],
) -> Vec<Load<'s>> {
    // One missed answer may be an outage, in which a thin source would get the whole window.
    let may_resume = |other: &Load<'_>| other.source.is_linked() && other.source.missed() <= 1;
    let stays = |load: &Load<'_>| {
        let has_its_fetch = load.fetches > 0 && is_thin_beside(now, load, loads, may_resume);
        ranking.leads(load) || !(has_its_fetch || is_thin(now, load, loads))
    };
    loads.iter().copied().filter(stays).collect()
}

/// Returns true if a source's own link is much slower than that of another, which works.
fn is_thin(now: Time, load: &Load<'_>, loads: &[Load<'_>]) -> bool {
    is_thin_beside(now, load, loads, |other| other.works(now))
}

fn is_thin_beside(
    now: Time,
    load: &Load<'_>,
    loads: &[Load<'_>],
    counts: impl Fn(&Load<'_>) -> bool,
) -> bool {
    let source = load.source;
    let is_much_faster = |other: &Load<'_>| counts(other) && is_much_slower(source, other.source);
    // The first answers on an idle connection take further round trips, for its slow start.
    source.has_queue(source.round_trip() * 2)
        && !source.is_forgotten(now)
        && loads.iter().any(is_much_faster)
}

pub(super) fn is_much_slower(source: &Source, other: &Source) -> bool {
    source.percent_of(other).is_some_and(|it| it < THIN)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        id::{Incarnation, Member, PeerId, SessionId},
        profile::GroupProfile,
        sync::{sources::Sources, window::Sample},
    };

    const ROUND_TRIP: Duration = Duration::from_millis(600);

    /// Adds a source that has sent `bytes` within this number of round trips.
    fn measure(sources: &mut Sources, number: u8, bytes: u64, round_trips: u32) {
        let member = Member {
            peer: PeerId([number; 32]),
            incarnation: Incarnation(1),
        };
        let sample = Sample {
            bytes,
            took: ROUND_TRIP * round_trips,
            delivered_before: 0,
            was_used: false,
        };
        assert!(sources.admit(member, false, &GroupProfile::lan()));
        let source = sources.get_mut(member).unwrap();
        source.note_round_trip(ROUND_TRIP);
        source.note_pace(sample, bytes, false);
        sources.on_request(Time(0), member, bytes);
        sources.on_answer(member, sample);
    }

    /// Returns the loads of the sources. All but the first have `fetches` in flight.
    fn loads(sources: &Sources, fetches: usize) -> Vec<Load<'_>> {
        let load = |(place, (member, source))| Load {
            member,
            source,
            is_full: true,
            fetches: if place == 0 { 0 } else { fetches },
            bytes: 0,
            most_bytes: u64::MAX,
            oldest: None,
        };
        sources.iter().enumerate().map(load).collect()
    }

    fn ranking(leader: &Load<'_>) -> Ranking {
        Ranking {
            session: SessionId(0),
            leader: Some(leader.member),
            fetch_timeout: Duration::from_secs(5),
            full_weight: 1,
        }
    }

    #[test]
    fn the_slow_start_of_a_long_connection_is_no_thin_link() {
        for (round_trips, expected) in [(2, false), (3, false), (5, true)] {
            let mut sources = Sources::default();
            measure(&mut sources, 1, 40_000, round_trips);
            measure(&mut sources, 2, 600_000, 2);
            let loads = loads(&sources, 0);
            let is_thin = is_thin(Time(1), &loads[0], &loads);
            assert_eq!(is_thin, expected, "{round_trips}");
        }
    }

    #[test]
    fn a_leader_in_slow_start_gets_the_requests_that_end_it() {
        for (bytes, is_in_slow_start) in [(32_000, true), (300_000, false)] {
            let mut sources = Sources::default();
            measure(&mut sources, 1, 300_000, 3);
            measure(&mut sources, 2, bytes, 3);
            let loads = loads(&sources, 1);
            let leader = &loads[1];
            assert_eq!(leader.source.is_in_slow_start(), is_in_slow_start);
            let free = ranking(leader).free(Time(1), &loads);
            let gets_more = free.iter().any(|load| load.member == leader.member);
            assert_eq!(gets_more, is_in_slow_start);
        }
    }

    #[test]
    fn a_thin_source_does_not_limit_the_leader_to_one_request() {
        let mut sources = Sources::default();
        measure(&mut sources, 1, 40_000, 4);
        measure(&mut sources, 2, 600_000, 3);
        let loads = loads(&sources, 1);
        let ranking = ranking(&loads[1]);
        let free = |loads: &[Load<'_>]| {
            Vec::from_iter(ranking.free(Time(1), loads).iter().map(|load| load.member))
        };
        assert_eq!(free(&loads), [loads[0].member]);
        let used = without_thin_sources(Time(1), &ranking, &loads);
        assert_eq!(free(&used), [loads[1].member]);
    }
}
