//! Tests of when an accepted genesis is dropped.

use super::*;
use crate::{
    cursor::{Cursor, Index, Term},
    disk_op::{HardState, RecoveredGroup},
    entry::{Body, Entry},
    group::Group,
    id::{GroupKey, Incarnation, SessionId},
    input::OpenGroup,
    profile::GroupProfile,
    state_op::Part,
    time::{Now, Wall},
    versions::Versions,
    wire::Address,
};

fn member(peer: u8, incarnation: u64) -> Member {
    Member {
        peer: PeerId([peer; 32]),
        incarnation: Incarnation(incarnation),
    }
}

fn announcement(genesis: Option<GenesisId>, founding: BootstrapIntent) -> GroupAnnouncement {
    GroupAnnouncement {
        genesis,
        established: false,
        used: false,
        leader: None,
        founding,
    }
}

/// The third of three initial voters, which holds their genesis.
struct Holder {
    formation: Formation,
    genesis: Genesis,
    log: LogStatus,
}

impl Holder {
    fn new(voted: bool) -> Self {
        let me = member(3, 1);
        let genesis = Genesis {
            group: GroupId([9; 16]),
            nonce: 7,
            voters: vec![member(1, 1), member(2, 1), me],
        };
        let mut formation = Formation::new(
            genesis.group,
            me,
            Bootstrap::Expect(3),
            Planted::default(),
            [],
        );
        formation.resume(genesis.clone());
        Self {
            formation,
            genesis,
            log: LogStatus { bare: true, voted },
        }
    }

    fn sees(&mut self, peer: u8, incarnation: u64, takes_part: bool) {
        let genesis = takes_part.then(|| self.genesis.id());
        let announcement = announcement(genesis, BootstrapIntent::Never);
        self.formation
            .on_announcement(member(peer, incarnation), announcement);
    }

    /// Sees a peer of another history that is established.
    fn sees_another_history(&mut self, peer: u8, leader: Option<Member>) {
        let announcement = GroupAnnouncement {
            established: true,
            leader,
            ..announcement(Some(GenesisId([5; 16])), BootstrapIntent::Never)
        };
        self.formation
            .on_announcement(member(peer, 1), announcement);
    }

    fn is_refused_by(&mut self, peer: u8) {
        self.formation.on_refuse(member(peer, 1), self.genesis.id());
    }

    /// Tells whether the genesis is dropped now.
    fn drops(&self) -> bool {
        let (mut formation, mut out) = (self.formation.clone(), Outbox::default());
        let mut random = Random::new(1, PeerId([3; 32]));
        let holds = Some(self.genesis.id());
        let step = formation.tick(Time(1), holds, self.log, &mut random, &mut out);
        matches!(step, Some(Step::Drop(_)))
    }
}

#[test]
fn it_is_dropped_once_refusals_and_newer_lives_leave_no_quorum() {
    let mut holder = Holder::new(false);
    holder.is_refused_by(1);
    assert!(!holder.drops(), "two of three may still take part");
    holder.sees(2, 8, false);
    assert!(holder.drops());
    holder.log.bare = false;
    assert!(!holder.drops(), "something follows it");
}

#[test]
fn a_late_message_of_an_older_incarnation_is_no_refusal() {
    let mut holder = Holder::new(false);
    holder.is_refused_by(1);
    holder.sees(2, 8, false);
    holder.sees(2, 1, true);
    assert!(!holder.drops(), "the life that the genesis names is there");
}

#[test]
fn a_peer_that_has_joined_after_all_stops_refusing() {
    let mut holder = Holder::new(false);
    holder.is_refused_by(1);
    holder.sees(2, 8, false);
    holder.sees(1, 1, true);
    assert!(!holder.drops());
}

#[test]
fn a_peer_that_has_voted_drops_its_genesis_only_while_it_reaches_outsiders() {
    let mut holder = Holder::new(true);
    holder.is_refused_by(1);
    holder.sees(2, 8, false);
    assert!(
        !holder.drops(),
        "a leader that was voted for may have had the one that refused join"
    );
    holder.sees(1, 1, false);
    assert!(holder.drops());
    holder.formation.on_gone(PeerId([1; 32]));
    assert!(!holder.drops());
}

#[test]
fn it_is_given_up_for_another_history_once_nobody_can_have_led_without_this_peer() {
    let mut holder = Holder::new(false);
    let leader = Some(member(7, 1));
    holder.sees_another_history(7, leader);
    assert!(!holder.drops(), "the two others may have a leader");
    holder.is_refused_by(1);
    assert!(holder.drops(), "peer 2 may never come back");
    holder.sees_another_history(7, None);
    assert!(!holder.drops(), "the other history decides nothing");
    holder.sees_another_history(7, leader);
    holder.formation.on_gone(PeerId([7; 32]));
    assert!(!holder.drops(), "there is nothing to join");
    let mut voter = Holder::new(true);
    voter.is_refused_by(1);
    voter.sees_another_history(7, leader);
    assert!(!voter.drops(), "it may have made peer 2 the leader");
}

#[test]
fn a_peer_that_has_dropped_its_accepted_genesis_is_asked_again() {
    let mut holder = Holder::new(true);
    holder
        .formation
        .on_accept(member(1, 1), holder.genesis.id());
    holder
        .formation
        .on_accept(member(2, 1), holder.genesis.id());
    let asked = |holder: &Holder| {
        let (mut formation, mut out) = (holder.formation.clone(), Outbox::default());
        let mut random = Random::new(1, PeerId([3; 32]));
        let holds = Some(holder.genesis.id());
        formation.tick(Time(1), holds, holder.log, &mut random, &mut out);
        out.messages.len()
    };
    assert_eq!(asked(&holder), 0);
    holder.sees(2, 1, false);
    assert_eq!(asked(&holder), 1);
}

#[test]
fn a_lock_holder_waits_for_the_announcement_of_each_connected_peer() {
    let (me, form) = (member(1, 1), Bootstrap::Auto { locked: true });
    let mut formation = Formation::new(GroupId([9; 16]), me, form, Planted::default(), []);
    let (mut out, mut random) = (Outbox::default(), Random::new(1, me.peer));
    let mut bootstraps_at = |formation: &mut Formation, seconds| {
        let now = Time(0).after(Duration::from_secs(seconds));
        formation.tick(now, None, LogStatus::default(), &mut random, &mut out);
        formation.holds_one()
    };
    formation.on_bootstrap_lock();
    formation.note_linked(1);
    assert!(!bootstraps_at(&mut formation, 1));
    assert!(!bootstraps_at(&mut formation, 2));
    formation.on_announcement(member(2, 1), announcement(None, BootstrapIntent::Never));
    assert!(!bootstraps_at(&mut formation, 3));
    assert!(bootstraps_at(&mut formation, 4));
}

/// Returns after how many seconds peer `me` proposes, if it expects three and sees `others`.
fn proposes(me: u8, others: &[u8]) -> Option<u64> {
    let mut formation = Formation::new(
        GroupId([9; 16]),
        member(me, 1),
        Bootstrap::Expect(3),
        Planted::default(),
        [],
    );
    for peer in others {
        let expects = announcement(None, BootstrapIntent::Together(3));
        formation.on_announcement(member(*peer, 1), expects);
    }
    let (mut out, mut random) = (Outbox::default(), Random::new(1, PeerId([me; 32])));
    let mut now = Time(1);
    loop {
        formation.tick(now, None, LogStatus::default(), &mut random, &mut out);
        if let Some(held) = &formation.held {
            assert_eq!(held.genesis.voters.len(), 3);
            assert!(held.genesis.voters.contains(&formation.me));
            return Some(now.since(Time(1)).as_secs());
        }
        now = Some(formation.deadline()).filter(|at| *at != Time::NEVER)?;
    }
}

#[test]
fn the_next_voter_proposes_if_the_lowest_does_not() {
    assert_eq!(proposes(1, &[2, 3]), Some(0));
    assert_eq!(proposes(1, &[2]), None, "too few");
    assert_eq!(proposes(2, &[1, 3]), Some(3));
    assert_eq!(proposes(3, &[1, 2, 4]), Some(6));
    assert_eq!(proposes(4, &[1, 2, 3]), None, "not among the lowest three");
}

/// Opens the group of a holder whose log ends with the genesis.
fn opened(holder: &Holder, floor: Option<Cursor>, out: &mut Outbox) -> Group {
    let genesis = &holder.genesis;
    let open = OpenGroup {
        key: GroupKey::named("founders"),
        machine: "test".to_owned(),
        versions: Versions::ONLY_THE_FIRST,
        form: Bootstrap::Expect(3),
        profile: GroupProfile::lan(),
    };
    let recovered = RecoveredGroup {
        group: genesis.group,
        genesis: Some(genesis.id()),
        founding: Some(genesis.clone()),
        refused: Vec::new(),
        tombstones: Vec::new(),
        ballot: HardState::default(),
        base: Cursor::ZERO,
        configuration: genesis.configuration(),
        entries: vec![Entry {
            term: Genesis::CURSOR.term,
            body: Body::Configuration(Box::new(genesis.configuration())),
        }],
        floor,
    };
    let owner = crate::group::Owner {
        has_restarted: false,
        memory: Default::default(),
        has_distinct_terms: false,
        me: member(3, 1),
        seed: 1,
        planted: Planted::default(),
    };
    Group::open(&open, genesis.group, owner, Some(recovered), Time(1), out)
}

#[test]
fn a_log_that_damage_cut_back_to_its_genesis_is_never_dropped() {
    let holder = Holder::new(false);
    let mut out = Outbox::default();
    assert!(opened(&holder, None, &mut out).formation.holds_one());
    let floor = Cursor::new(Term(4), Index(9));
    let damaged = opened(&holder, Some(floor), &mut out);
    assert!(!damaged.formation.holds_one());
    assert_eq!(damaged.genesis(), Some(holder.genesis.id()));
}

#[test]
fn a_poisoned_peer_serves_nobody() {
    let holder = Holder::new(false);
    let now = Now {
        time: Time(2),
        wall: Wall(2),
    };
    let asked = |poisoned: bool| {
        let mut out = Outbox::default();
        let mut group = opened(&holder, None, &mut out);
        if poisoned {
            group.on_disk_lost(crate::group::state::LOG_FAILED, &mut out);
        }
        let mut out = Outbox::default();
        let address = Address {
            group: holder.genesis.group,
            genesis: holder.genesis.id(),
            to: Incarnation(1),
        };
        let fetch = Message::Fetch {
            session: SessionId(1),
            fetch: 1,
            anchor: Genesis::CURSOR,
            part: Part::Items {
                start: 0,
                end: 1,
                offset: 0,
            },
            max_items: 1,
            max_bytes: 1,
        };
        group.on_message(now, member(1, 1), address, fetch, &mut out);
        out
    };
    assert!(!asked(false).messages.is_empty(), "it refuses: no snapshot");
    assert!(asked(true).messages.is_empty());
}
