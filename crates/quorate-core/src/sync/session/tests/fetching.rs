//! From a chosen anchor to the install.

use std::time::Duration;

use super::rig::{Asked, ITEMS, Rig};
use crate::{
    cursor::Term,
    event::Refusal,
    id::SessionId,
    profile::GroupProfile,
    state_op::{StateOp, Verdict},
    sync::{
        Arrival, Phase, SnapshotMeta, SyncOut,
        testing::{at, digest, marked, member, ops},
    },
};

#[test]
fn the_window_starts_small_and_the_ranges_come_from_everybody_and_never_twice() {
    let mut rig = Rig::fetching(5);
    let asked = rig.serve(0, |_| true);
    let bytes: u64 = asked.iter().map(|a| 100 * (a.end - a.start)).sum();
    assert!(bytes <= 48 << 10, "{asked:?}");
    assert!(
        asked.iter().all(|a| a.to != member(0)),
        "the leader is last"
    );
    let mut rig = Rig::fetching(5);
    let asked = rig.serve(1_000, |_| true);
    assert!((0..5).all(|n| asked.iter().any(|a| a.to == member(n))));
    let mut ranges: Vec<(u64, u64)> = asked.iter().map(|a| (a.start, a.end)).collect();
    ranges.sort_unstable();
    assert!(
        ranges.windows(2).all(|pair| pair[0].1 == pair[1].0),
        "{ranges:?}"
    );
    let mut rig = Rig::fetching(5);
    let asked = rig.asked();
    rig.finish(asked);
    assert!(matches!(
        ops(&rig.out).last(),
        Some(StateOp::Install { .. })
    ));
    let progress = rig.session.progress();
    assert_eq!((progress.verified, progress.total), (ITEMS, ITEMS));
    let brought: u64 = progress.sources.iter().map(|s| s.items).sum();
    assert_eq!(brought, ITEMS);
}

#[test]
fn the_leader_alone_is_asked_like_anybody() {
    let mut rig = Rig::fetching(1);
    assert_eq!(rig.asked().len(), Rig::fetching(5).asked().len());
}

#[test]
fn requests_keep_to_the_rate_in_every_interval() {
    let mut rig = Rig::with(&GroupProfile {
        catch_up_rate: Some(1_000_000),
        ..GroupProfile::lan()
    });
    rig.authorize(20);
    for n in 1..5 {
        rig.offer(n, 20, 1);
    }
    let mut bytes = 0;
    for tenth in 1..=3 {
        for _ in 0..100 {
            rig.pass(1);
            for asked in rig.asked() {
                let size = 100 * (asked.end - asked.start);
                let (now, named) = (rig.now, (SessionId(7), asked.fetch, at(20)));
                let chunk = vec![0; size as usize].into();
                (rig.session).on_chunk(now, asked.to, named, chunk, &mut rig.out);
                rig.keep(asked, asked.end);
                bytes += size;
            }
        }
        let due = tenth * 100_000;
        assert!(
            (due..due + 25_000).contains(&bytes),
            "{bytes} after {tenth}/10 s"
        );
    }
}

#[test]
fn offers_for_the_chosen_anchor_add_providers_at_any_time() {
    let mut rig = Rig::fetching(2);
    rig.offer(4, 20, 1);
    assert!(marked(&rig.out, "session.provider_joined"));
    assert!(rig.serve(3, |_| true).iter().any(|a| a.to == member(4)));
}

#[test]
fn a_short_answer_has_its_rest_asked_for_again() {
    let mut rig = Rig::fetching(5);
    let asked = rig.asked();
    rig.answer(asked[0], asked[0].start + 1);
    let again = rig.asked();
    assert_eq!(again[0].start, asked[0].start + 1);
    assert_eq!(rig.session.progress().verified, 1);
}

#[test]
fn answers_that_belong_to_nothing_are_counted_and_dropped() {
    let mut rig = Rig::fetching(3);
    let asked = rig.asked();
    let first = asked[0];
    rig.chunk(
        Asked {
            fetch: 999,
            ..first
        },
        20,
    );
    rig.chunk(
        Asked {
            to: member(7),
            ..first
        },
        20,
    );
    rig.chunk(first, 21);
    rig.refuse(
        Asked {
            to: member(7),
            ..first
        },
        Refusal::UnknownAnchor,
    );
    assert_eq!(rig.session.progress().strays, 4);
    assert!(ops(&rig.out).is_empty());
    rig.answer(first, first.end);
    rig.chunk(first, 20);
    assert_eq!(rig.session.progress().strays, 5, "a doubled one");
    assert_eq!(rig.session.progress().verified, first.end - first.start);
}

#[test]
fn a_late_answer_is_verified_all_the_same() {
    let mut rig = Rig::fetching(1);
    let asked = rig.asked();
    rig.pass(5_000);
    assert_eq!(rig.backoffs(), vec![(member(0), Refusal::TimedOut)]);
    rig.out.clear();
    rig.answer(asked[0], asked[0].end);
    assert!(marked(&rig.out, "session.late_answer"));
    assert_eq!(
        rig.session.progress().verified,
        asked[0].end - asked[0].start
    );
    assert!(rig.asked().len() >= 3, "it lives: it is asked again");
}

#[test]
fn a_silent_provider_is_set_aside_its_ranges_move_and_it_comes_back() {
    let mut rig = Rig::fetching(3);
    let mut asked = rig.asked();
    let silent: Vec<Asked> = asked
        .iter()
        .filter(|a| a.to == member(1))
        .copied()
        .collect();
    asked.retain(|a| a.to == member(2));
    for _ in 0..6 {
        rig.pass(900);
        let next = asked.remove(0);
        rig.answer(next, next.start + 1);
        let backoff = rig.backoffs();
        let new = rig.asked();
        asked.extend(new.into_iter().filter(|a| a.to == member(2)));
        if !backoff.is_empty() {
            assert!(backoff.contains(&(member(1), Refusal::TimedOut)));
        }
    }
    let waits = |rig: &Rig| {
        let sources = rig.session.progress().sources;
        sources
            .iter()
            .find(|s| s.member == member(1))
            .unwrap()
            .aside_until
    };
    let until = waits(&rig).expect("set aside");
    assert!(until.since(rig.now) <= Duration::from_secs(1));
    rig.out.clear();
    rig.pass(1_000);
    let again = rig.asked();
    assert!(
        again.iter().any(|a| a.to == member(1)),
        "{silent:?} {again:?}"
    );
}

#[test]
fn a_provider_whose_chunk_is_wrong_is_named_and_set_aside_but_not_for_ever() {
    let mut rig = Rig::fetching(4);
    let asked = rig.asked();
    let liar = *asked.iter().find(|a| a.to == member(3)).unwrap();
    rig.chunk(liar, 20);
    rig.verdict(
        liar,
        Verdict::Wrong {
            reason: "no leaf of it",
        },
    );
    assert_eq!(rig.backoffs(), vec![(member(3), Refusal::WrongChunk)]);
    // A new offer does not end the backoff for a wrong chunk.
    rig.offer(3, 20, 1);
    let others: Vec<Asked> = asked.into_iter().filter(|a| a.to != member(3)).collect();
    rig.answer(others[0], others[0].end);
    let next = rig.asked();
    assert!(next.iter().all(|a| a.to != member(3)));
    assert!(
        next.iter().any(|a| a.start == liar.start),
        "others bring it"
    );
    for n in [0, 1, 2] {
        rig.session.on_peer_down(rig.now, member(n), &mut rig.out);
    }
    rig.pass(30_000);
    assert!(rig.asked().iter().any(|a| a.to == member(3)));
}

#[test]
fn a_session_asks_for_a_new_snapshot_once_all_of_many_providers_are_gone() {
    let mut rig = Rig::fetching(8);
    for provider in 0..8 {
        assert!(!marked(&rig.out, "session.no_source_remains"));
        rig.session
            .on_peer_down(rig.now, member(provider), &mut rig.out);
    }
    assert!(marked(&rig.out, "session.no_source_remains"));
    rig.out.clear();
    rig.pass(60_000);
    assert!(!rig.requests().is_empty());
    assert!(
        rig.asked().is_empty(),
        "the end of a backoff restores no link"
    );
}

#[test]
fn a_busy_provider_is_left_alone_for_a_moment_only() {
    let mut rig = Rig::fetching(1);
    let asked = rig.asked();
    rig.refuse(asked[0], Refusal::Busy);
    assert!(rig.asked().is_empty());
    rig.pass(50);
    assert_eq!(rig.asked().len(), 1);
    assert!(rig.requests().is_empty(), "it is still a source");
}

#[test]
fn when_no_source_remains_it_asks_again_under_the_same_name() {
    let mut rig = Rig::fetching(3);
    let asked = rig.asked();
    rig.answer(asked[0], asked[0].end);
    rig.refuse_all(asked[1..].to_vec());
    assert_eq!(rig.requests(), vec![member(0)]);
    assert!(marked(&rig.out, "session.no_source_remains"));
    rig.pass(15_000);
    assert_eq!(rig.requests().len(), 2, "and again");
    // The same anchor is offered once more: what was verified is kept.
    rig.out.clear();
    rig.offer(2, 20, 1);
    assert!(ops(&rig.out).is_empty() && !rig.asked().is_empty());
    assert_eq!(
        rig.session.progress().verified,
        asked[0].end - asked[0].start
    );
}

#[test]
fn the_fetches_of_a_stalled_provider_move_to_an_idle_one() {
    let mut rig = Rig::fetching(3);
    let asked = rig.serve(1_000, |a| a.to != member(1));
    let owed = *asked.iter().find(|a| a.to == member(1)).unwrap();
    rig.pass(600);
    assert!(rig.backoffs().is_empty(), "it has not timed out");
    let again = rig.asked();
    assert!(!again.is_empty() && again.iter().all(|a| a.to != member(1)));
    let cancelled = rig.session.take_cancelled();
    assert!(cancelled.contains(&(member(1), owed.fetch)));
    // The stalled provider answers after all, and its answer is kept.
    let before = rig.session.progress().verified;
    rig.answer(owed, owed.end);
    let gained = rig.session.progress().verified - before;
    assert_eq!(gained, owed.end - owed.start);
}

#[test]
fn a_fetch_does_not_time_out_while_bytes_arrive() {
    for (arrival, seconds) in [(Arrival::Chunks, 600), (Arrival::Entries, 19)] {
        let mut rig = Rig::fetching(1);
        rig.asked();
        for _ in 0..seconds {
            rig.session.on_arrival(rig.now, member(0), arrival);
            rig.pass(1_000);
        }
        assert!(rig.backoffs().is_empty() && rig.asked().is_empty());
        rig.pass(4_000);
        assert_eq!(rig.backoffs(), vec![(member(0), Refusal::TimedOut)]);
    }
}

#[test]
fn a_new_leader_is_asked_about_the_anchor_while_fetching_goes_on() {
    let mut rig = Rig::fetching(4);
    let mut open = rig.asked();
    rig.lead(1, 3);
    assert_eq!(rig.questions(), vec![(member(1), at(20))]);
    assert!(
        rig.out
            .iter()
            .any(|o| matches!(o, SyncOut::StageFrom(a) if *a == at(20)))
    );
    assert!(rig.requests().is_empty() && rig.started().is_empty());
    open.extend(rig.asked());
    let next = open.remove(0);
    rig.answer(next, next.end);
    open.extend(rig.asked());
    rig.authorized(1, 20, 3, true);
    open.extend(rig.asked());
    rig.pass(2_000);
    assert!(rig.questions().is_empty());
    // The session does not wait for the next leader, because an authorized anchor is committed.
    rig.lead(2, 4);
    rig.session.on_leader(rig.now, None, Term(5), &mut rig.out);
    open.extend(rig.asked());
    rig.finish(open);
}

#[test]
fn a_session_that_ends_as_a_leader_is_heard_stages_nothing() {
    let mut rig = Rig::fetching(4);
    rig.out.clear();
    rig.lead(1, 3);
    let stages = |output: &SyncOut| matches!(output, SyncOut::StageFrom(_));
    assert!(rig.out.iter().any(stages));
    rig.session.abandon(&mut rig.out);
    assert!(!rig.out.iter().any(stages));
}

#[test]
fn parts_that_do_not_make_the_digest_begin_all_again_without_those_who_stated_it() {
    let mut rig = Rig::fetching(3);
    let asked = rig.asked();
    rig.finish(asked);
    rig.out.clear();
    rig.session.on_installed(rig.now, None, &mut rig.out);
    assert_eq!(rig.requests(), vec![member(0)]);
    let suspects = [0, 1, 2].map(|n| (member(n), Refusal::WrongChunk));
    assert_eq!(rig.backoffs(), suspects);
    rig.authorize(30);
    for n in [0, 1, 2] {
        rig.offer(n, 30, 3);
    }
    assert_eq!(rig.session.phase(), Phase::Choosing);
    rig.pass(30_000);
    assert_eq!(rig.started(), vec![(at(30), true)], "suspicion ends");
}

#[test]
fn a_range_moves_between_silent_providers_ever_more_rarely() {
    let mut rig = Rig::new();
    rig.authorize(20);
    for n in [1, 2, 3] {
        rig.offer_items(n, 20, 1, 60);
    }
    rig.pass(6_000);
    let asked = rig.asked();
    assert_eq!(asked.len(), 3, "after 0, 0.6 and 1.8 s: {asked:?}");
    assert!(asked.iter().all(|a| (a.start, a.end) == (0, 60)));
    // A short answer to the first request leaves only the rest to ask for.
    rig.answer(asked[0], 40);
    rig.pass(1_000);
    let rest = rig.asked()[0];
    assert_eq!((rest.start, rest.end), (40, 60));
    rig.answer(rest, 60);
    assert_eq!(rig.session.phase(), Phase::Installing);
}

#[test]
fn a_provider_of_valid_but_unrequested_chunks_is_set_aside_too() {
    let known = Verdict::Known;
    let elsewhere = Verdict::Kept {
        items: (9_990, 9_999),
        unfinished: None,
        pieces: Vec::new(),
        bytes: 900,
    };
    let standing_still = Verdict::Kept {
        items: (0, 0),
        unfinished: Some((0, 0)),
        pieces: Vec::new(),
        bytes: 0,
    };
    for (verdict, verified) in [(known, 0), (elsewhere, 9), (standing_still, 0)] {
        let mut rig = Rig::fetching(3);
        let first = rig.asked()[0];
        rig.chunk(first, 20);
        rig.verdict(first, verdict);
        assert_eq!(rig.backoffs(), vec![(first.to, Refusal::WrongChunk)]);
        assert_eq!(
            rig.session.progress().verified,
            verified,
            "what is true is kept"
        );
    }
}

#[test]
fn after_an_outage_of_a_thin_link_large_values_come_one_at_a_time() {
    let concurrent_fetches = |has_outage: bool| {
        let mut rig = Rig::new();
        rig.authorize(20);
        let meta = SnapshotMeta {
            items: 1_000,
            bytes: 1_000 << 20,
            digest: digest(1),
        };
        let providers = [2, 1, 0].map(member);
        for provider in providers {
            let offer = (at(20), meta);
            rig.session
                .on_offer(rig.now, provider, SessionId(7), offer, &mut rig.out);
        }
        if has_outage {
            for provider in providers {
                rig.session.on_peer_down(rig.now, provider, &mut rig.out);
            }
            rig.out.clear();
            for provider in providers {
                rig.session.on_peer_up(rig.now, provider, &mut rig.out);
            }
        }
        for _ in 0..100 {
            for provider in providers {
                rig.session.on_arrival(rig.now, provider, Arrival::Chunks);
            }
            rig.pass(50);
        }
        rig.asked().len()
    };
    assert!(concurrent_fetches(false) > 1);
    assert_eq!(concurrent_fetches(true), 1);
}
