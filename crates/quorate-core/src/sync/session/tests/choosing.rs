//! From the request to a chosen anchor.

use std::time::Duration;

use super::rig::Rig;
use crate::{
    cursor::Term,
    event::GroupEvent,
    id::{Incarnation, Member, SessionId},
    limits,
    profile::GroupProfile,
    state_op::{Restored, StateOp},
    sync::{
        Phase, Provider, SnapshotMeta,
        testing::{at, digest, events, marked, member, ms, ops, requester},
    },
};

#[test]
fn it_asks_the_leader_and_again_whenever_nothing_comes_of_it() {
    let mut rig = Rig::new();
    assert_eq!(rig.requests(), vec![member(0)]);
    rig.pass(14_999);
    assert_eq!(rig.requests().len(), 1);
    rig.pass(1);
    assert_eq!(rig.requests().len(), 2);
    rig.out.clear();
    rig.lead(3, 4);
    assert_eq!(
        rig.requests(),
        vec![member(3)],
        "a new leader is asked at once"
    );
    rig.lead(3, 4);
    assert_eq!(rig.requests().len(), 1);
    let (now, out) = (rig.now, &mut rig.out);
    let wait = Duration::from_millis(100);
    rig.session
        .on_refused(now, member(3), SessionId(7), wait, out);
    rig.pass(99);
    assert_eq!(rig.requests().len(), 1);
    rig.pass(1);
    assert_eq!(rig.requests().len(), 2);
}

#[test]
fn the_first_request_is_repeated_over_a_new_link_to_the_leader() {
    let mut rig = Rig::new();
    rig.session.on_peer_up(rig.now, member(1), &mut rig.out);
    assert_eq!(rig.requests(), [member(0)]);
    rig.session.on_peer_down(rig.now, member(0), &mut rig.out);
    rig.pass(100);
    rig.session.on_peer_up(rig.now, member(0), &mut rig.out);
    assert_eq!(rig.requests(), [member(0); 2]);
    rig.pass(14_999);
    assert_eq!(rig.requests().len(), 2);
}

#[test]
fn a_request_that_was_lost_with_the_links_does_not_delay_the_next_one() {
    for forgets_leader in [false, true] {
        let mut rig = Rig::fetching(3);
        let (now, out) = (rig.now, &mut rig.out);
        (0..3).for_each(|n| rig.session.on_peer_down(now, member(n), out));
        if forgets_leader {
            rig.session.on_leader(now, None, Term(2), out);
        }
        out.clear();
        (0..3).for_each(|n| rig.session.on_peer_up(now, member(n), out));
        rig.lead(0, 2);
        rig.pass(10);
        let open = rig.asked();
        assert!(rig.requests().is_empty() && !open.is_empty());
        rig.refuse_all(open);
        assert_eq!(rig.requests(), [member(0)]);
    }
}

#[test]
fn a_retry_time_is_kept_within_reason_and_only_the_leaders_counts() {
    let mut rig = Rig::new();
    for (from, wait) in [(1, 1), (0, u64::from(u32::MAX)), (0, 0)] {
        let (now, wait) = (rig.now, Duration::from_millis(wait));
        rig.session
            .on_refused(now, member(from), SessionId(7), wait, &mut rig.out);
    }
    assert_eq!(rig.session.deadline(), Some(ms(20)));
    assert_eq!(rig.session.progress().strays, 1);
}

#[test]
fn no_anchor_is_used_without_the_leaders_permission() {
    let mut rig = Rig::new();
    for n in 0..5 {
        rig.offer(n, 20, 1);
    }
    assert_eq!(rig.questions(), vec![(member(0), at(20))], "asked once");
    rig.authorized(1, 20, 2, true);
    rig.authorized(0, 20, 1, true);
    assert_eq!(rig.session.phase(), Phase::Choosing);
    rig.pass(500);
    assert_eq!(rig.questions().len(), 2, "asked again");
    rig.authorized(0, 20, 2, false);
    rig.pass(5_000);
    assert_eq!((rig.started(), rig.questions().len()), (vec![], 2));
    // Another leader may answer differently.
    rig.lead(1, 3);
    assert_eq!(rig.questions().last(), Some(&(member(1), at(20))));
    rig.authorized(1, 20, 3, true);
    assert_eq!(rig.started(), vec![(at(20), true)]);
}

#[test]
fn an_anchor_at_or_below_what_is_applied_is_of_no_use() {
    let mut rig = Rig::new();
    rig.authorize(10);
    rig.offer(0, 10, 1);
    rig.offer(1, 9, 1);
    assert!(rig.questions().is_empty() && marked(&rig.out, "session.offer_too_old"));
    assert_eq!(rig.session.phase(), Phase::Asking);
}

#[test]
fn a_digest_counts_when_a_majority_of_voters_states_it() {
    let mut rig = Rig::new();
    rig.authorize(20);
    for learner in 6..9 {
        rig.offer(learner, 20, 1);
    }
    rig.offer(1, 20, 1);
    rig.offer(2, 20, 1);
    assert!(rig.started().is_empty(), "learners do not weigh");
    rig.offer(3, 20, 2);
    assert!(rig.started().is_empty(), "neither does another digest");
    rig.offer(4, 20, 1);
    assert_eq!(rig.started(), vec![(at(20), true)]);
    let diverged = GroupEvent::Diverged {
        anchor: at(20),
        peer: member(3).peer,
    };
    assert!(events(&rig.out).contains(&&diverged));
    let asked = rig.serve(10, |_| true);
    assert!(asked.iter().any(|a| a.to == member(6)), "learners serve");
    assert!(asked.iter().all(|a| a.to != member(3)));
}

#[test]
fn a_digest_counts_when_the_leader_and_one_other_voter_state_it() {
    let mut rig = Rig::new();
    rig.authorize(20);
    rig.offer(0, 20, 1);
    rig.offer(6, 20, 1);
    assert!(rig.started().is_empty());
    rig.offer(1, 20, 1);
    assert_eq!(rig.started(), vec![(at(20), true)]);
}

#[test]
fn the_leaders_word_alone_counts_after_a_while_is_reported_and_compared_later() {
    let mut rig = Rig::new();
    rig.authorize(20);
    rig.offer(0, 20, 1);
    rig.pass(999);
    rig.offer(0, 20, 1);
    assert!(rig.started().is_empty());
    rig.pass(1);
    assert_eq!(rig.started(), vec![(at(20), false)]);
    assert!(!rig.session.progress().confirmed);
    rig.offer(1, 20, 1);
    assert!(rig.session.progress().confirmed);
}

#[test]
fn the_leaders_word_alone_counts_while_its_snapshot_is_still_kept() {
    let mut rig = Rig::with(&GroupProfile {
        snapshot_ttl: Duration::from_millis(300),
        ..GroupProfile::lan()
    });
    rig.authorize(20);
    rig.offer(0, 20, 1);
    rig.pass(99);
    assert!(rig.started().is_empty());
    rig.pass(1);
    assert_eq!(rig.started(), vec![(at(20), false)]);
}

#[test]
fn no_other_joiner_evicts_a_snapshot_while_a_session_waits_for_a_second_digest() {
    let profile = GroupProfile {
        snapshot_ttl: Duration::from_secs(3),
        ..GroupProfile::lan()
    };
    let mut leader = Provider::new(&profile);
    let mut out = Vec::new();
    for index in (20..).take(limits::SNAPSHOTS) {
        assert!(leader.offer_own(ms(0), at(index), &[requester(9, 7)], None, &mut out));
        leader.on_cut(at(index), 1, 1, &mut out);
        leader.on_hashed(ms(0), at(index), Some(digest(1)), None, &mut out);
    }
    let mut rig = Rig::with(&profile);
    rig.authorize(20);
    rig.offer(0, 20, 1);
    while rig.started().is_empty() {
        rig.pass(10);
        assert!(!leader.offer_own(rig.now, at(50), &[requester(8, 1)], None, &mut out));
    }
    assert!(marked(&out, "provider.no_room"));
}

#[test]
fn an_earlier_incarnation_of_the_leader_does_not_confirm_its_digest() {
    let mut rig = Rig::new();
    rig.authorize(20);
    rig.offer_items(1, 20, 1, 10);
    let leader = Member {
        incarnation: Incarnation(1_000),
        ..member(1)
    };
    let meta = SnapshotMeta {
        items: 10,
        bytes: 1_000,
        digest: digest(1),
    };
    let voters = [member(0), member(1), leader, member(2), member(3)];
    let Rig { session, out, now } = &mut rig;
    session.on_leader(*now, Some(leader), Term(3), out);
    session.on_authorized(
        *now,
        leader,
        SessionId(7),
        at(20),
        (Term(3), true, &voters),
        out,
    );
    session.on_offer(*now, leader, SessionId(7), (at(20), meta), out);
    assert!(rig.started().is_empty());
    rig.pass(1_000);
    assert_eq!(rig.started(), vec![(at(20), false)]);
}

#[test]
fn where_digests_differ_by_nature_the_leader_is_the_one_source() {
    let mut rig = Rig::with(&GroupProfile {
        one_source: true,
        ..GroupProfile::lan()
    });
    rig.authorize(20);
    for n in (0..5).rev() {
        rig.offer(n, 20, n);
    }
    assert_eq!(rig.started(), vec![(at(20), false)], "at once");
    assert!(matches!(
        ops(&rig.out)[..],
        [StateOp::Restore { digest: d, .. }] if *d == digest(0)
    ));
    rig.offer(5, 20, 5);
    let diverged = |event: &&GroupEvent| matches!(event, GroupEvent::Diverged { .. });
    assert!(!events(&rig.out).iter().any(diverged));
    assert!(rig.asked().iter().all(|a| a.to == member(0)));
}

#[test]
fn a_majority_against_the_leaders_word_is_believed_and_reported() {
    let mut rig = Rig::fetching(1);
    let asked = rig.asked();
    rig.answer(asked[0], asked[0].end);
    rig.out.clear();
    for n in [1, 2, 3] {
        rig.offer(n, 20, 2);
    }
    let diverged = |n: u8| GroupEvent::Diverged {
        anchor: at(20),
        peer: member(n).peer,
    };
    for n in 0..4 {
        assert!(events(&rig.out).contains(&&diverged(n)), "{n}");
    }
    assert_eq!(rig.started(), vec![(at(20), true)]);
    assert!(matches!(
        ops(&rig.out)[..],
        [StateOp::Restore { digest: d, .. }, StateOp::Gather { .. }] if *d == digest(2)
    ));
    rig.out.clear();
    // The received parts could be reused, but none matches here.
    let (session, now) = (&mut rig.session, rig.now);
    session.on_gathered(now, false, false, &mut rig.out);
    let asked = rig.asked();
    assert!(!asked.is_empty() && asked.iter().all(|a| a.to != member(0)));
}

#[test]
fn an_empty_snapshot_is_installed_without_a_fetch() {
    let mut rig = Rig::new();
    rig.authorize(20);
    rig.offer_items(0, 20, 1, 0);
    rig.offer_items(1, 20, 1, 0);
    let restore = [ops(&rig.out)[0], ops(&rig.out)[1]];
    assert!(matches!(
        restore,
        [StateOp::Restore { items: 0, .. }, StateOp::Install { .. }]
    ));
    assert!(rig.asked().is_empty());
    assert_eq!(rig.session.deadline(), None);
    let restored = Restored {
        anchor: at(20),
        configuration: Default::default(),
        fate: crate::HistoryStatus::Empty,
        version: 1,
        items: 0,
        bytes: 0,
    };
    rig.session
        .on_installed(rig.now, Some(&restored), &mut rig.out);
    assert_eq!(rig.session.phase(), Phase::Following);
    let done = GroupEvent::Restored {
        session: SessionId(7),
        anchor: at(20),
    };
    assert_eq!(events(&rig.out), vec![&done]);
    rig.out.clear();
    rig.session.abandon(&mut rig.out);
    assert!(rig.out.is_empty());
}

#[test]
fn progress_is_not_thrown_away_for_a_newer_offer() {
    let mut rig = Rig::fetching(3);
    let asked = rig.asked();
    rig.answer(asked[0], asked[0].end);
    rig.authorize(90);
    for n in 0..5 {
        rig.offer(n, 90, 2);
    }
    assert!(rig.started().is_empty());
    assert_eq!(rig.session.anchor(), Some(at(20)));
    // The session leaves the anchor only when no provider serves it.
    rig.refuse_all(asked[1..].to_vec());
    assert_eq!(rig.started(), vec![(at(90), true)]);
}

#[test]
fn before_anything_is_verified_a_confirmed_anchor_beats_the_leaders_word() {
    let mut rig = Rig::fetching(1);
    rig.authorize(21);
    rig.offer(1, 21, 2);
    rig.offer(2, 21, 2);
    assert_eq!(
        rig.session.anchor(),
        Some(at(20)),
        "two of five do not confirm"
    );
    rig.offer(3, 21, 2);
    assert_eq!(rig.session.anchor(), Some(at(21)));
}

#[test]
fn a_hostile_offerer_displaces_only_itself_and_causes_few_questions() {
    let mut rig = Rig::new();
    rig.offer(3, 20, 1);
    for n in 0..2_000 {
        let index = if n % 2 == 0 { u64::MAX - n } else { 30 + n };
        rig.offer(8, index, 1);
    }
    assert_eq!(rig.questions().len(), 8);
    rig.pass(500);
    assert_eq!(rig.questions().len(), 8 + 1 + limits::SNAPSHOTS);
    rig.authorize(20);
    rig.offer(4, 20, 1);
    rig.offer(0, 20, 1);
    assert_eq!(rig.session.anchor(), Some(at(20)));
}

#[test]
fn a_snapshot_is_finished_although_the_entries_after_it_are_gone() {
    let mut rig = Rig::fetching(3);
    let asked = rig.asked();
    rig.session.on_staging_lost(rig.now, &mut rig.out);
    rig.authorized(0, 20, 2, false);
    rig.authorize(40);
    rig.offer(0, 40, 3);
    rig.offer(1, 40, 3);
    assert_eq!((rig.started(), rig.requests()), (vec![], vec![]));
    rig.finish(asked);
    assert_eq!(rig.session.phase(), Phase::Installing);
    assert_eq!(rig.session.anchor(), Some(at(20)));
}

#[test]
fn while_it_installs_it_is_too_late_for_another_anchor() {
    let mut rig = Rig::fetching(3);
    let asked = rig.asked();
    rig.finish(asked);
    rig.out.clear();
    rig.session.on_staging_lost(rig.now, &mut rig.out);
    rig.authorized(0, 20, 2, false);
    rig.lead(1, 3);
    assert_eq!(rig.session.phase(), Phase::Installing);
    assert!(rig.requests().is_empty() && ops(&rig.out).is_empty());
}
