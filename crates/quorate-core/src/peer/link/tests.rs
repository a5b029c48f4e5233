//! Tests of the handshake, message by message.

use super::*;
use crate::{
    canary::Planted,
    id::{GroupKey, NetworkId},
    input::{Bootstrap, OpenGroup},
    profile::GroupProfile,
    versions::Versions,
};

const LINK: LinkId = LinkId(1);

/// One side of a link.
struct Side {
    links: Links,
    keys: Keys,
}

impl Side {
    /// Creates a peer with these open groups, each given by its key's name, its secret and its
    /// machine.
    fn new(number: u8, groups: &[(&str, u8, &str)]) -> Self {
        let mut lineage = Lineage::unborn();
        lineage.boot(u64::from(number));
        let identity = Identity {
            me: Member {
                peer: PeerId([number; 32]),
                incarnation: Incarnation(number.into()),
            },
            network: NetworkId::from_name("test"),
            lineage,
            planted: Planted::default(),
        };
        let mut side = Self {
            links: Links::new(identity),
            keys: Keys::default(),
        };
        for (name, secret, machine) in groups {
            side.open(name, *secret, machine);
        }
        side
    }

    /// Opens a group, and returns the effect on the link.
    fn open(&mut self, name: &str, secret: u8, machine: &str) -> Vec<Greeting> {
        let key = GroupKey::secret(name, [secret; 32]);
        let group = key.group_id(machine);
        let open = OpenGroup {
            key,
            machine: machine.to_owned(),
            versions: Versions::ONLY_THE_FIRST,
            form: Bootstrap::Join,
            profile: GroupProfile::lan(),
        };
        self.keys.add(group, &open);
        let greetings = self.links.open(group, &self.keys).into_iter();
        greetings.map(|(_, greeting)| greeting).collect()
    }

    fn up(&mut self, other: u8, dialed: bool) {
        self.up_as(LINK, other, dialed);
    }

    fn up_as(&mut self, id: LinkId, other: u8, dialed: bool) {
        let peer = PeerId([other; 32]);
        let new = NewLink {
            peer,
            dialed,
            invited: true,
            exporter: [7; 32],
        };
        self.links.up(Time(1), id, new, &self.keys);
    }

    /// Completes the handshake of a link to `other`, and routes by it.
    fn meet(&mut self, id: LinkId, other: &mut Self, dialed: bool, now: Time) -> Rerouted {
        let (me, them) = (self.number(), other.number());
        self.up_as(id, them, dialed);
        other.up_as(id, me, !dialed);
        for message in other.said() {
            if let Control::Hello(hello) = message {
                self.links.on_hello(id, hello, &self.keys).unwrap();
            }
        }
        self.said();
        self.links.route(id, now).unwrap()
    }

    fn number(&self) -> u8 {
        self.links.identity.me.peer.0[0]
    }

    /// Returns the messages sent since the last call.
    fn said(&mut self) -> Vec<Control> {
        let mut said = Vec::new();
        self.links
            .empty_outboxes(|_, messages| said.extend_from_slice(messages));
        said
    }

    /// Receives handshake messages, and returns how many groups they prove.
    fn hear(&mut self, messages: Vec<Control>) -> Result<usize, CloseCode> {
        let mut proven = 0;
        for message in messages {
            let greeting = match message {
                Control::Hello(hello) => self.links.on_hello(LINK, hello, &self.keys),
                Control::Prove(proof) => self.links.on_prove(LINK, proof, &self.keys),
                other => panic!("no handshake: {other:?}"),
            }?;
            proven += greeting.proven.len();
        }
        Ok(proven)
    }
}

/// Links two peers, and returns the result of the handshake at `one`.
fn heard(one: &mut Side, other: &mut Side) -> Result<usize, CloseCode> {
    one.up(2, true);
    other.up(1, false);
    one.hear(other.said())
}

#[test]
fn a_group_that_is_opened_later_is_proven_then() {
    let mut one = Side::new(1, &[("red", 1, "map")]);
    let mut other = Side::new(2, &[]);
    assert_eq!(heard(&mut one, &mut other), Ok(0));
    assert_eq!(other.hear(one.said()), Ok(0));
    let greetings = other.open("red", 1, "map");
    assert!(greetings.iter().any(|greeting| greeting.first));
    assert_eq!(one.hear(other.said()), Ok(1));
}

#[test]
fn a_wrong_key_closes_the_link_but_another_machine_does_not() {
    let mut one = Side::new(1, &[("red", 1, "map")]);
    let mut other = Side::new(2, &[("red", 2, "map")]);
    assert_eq!(heard(&mut one, &mut other), Err(CloseCode::WrongKey));
    let mut one = Side::new(1, &[("red", 1, "map")]);
    let mut other = Side::new(2, &[("red", 1, "sums")]);
    assert_eq!(heard(&mut one, &mut other), Ok(0));
}

#[test]
fn a_wrong_key_among_more_groups_than_a_hello_holds_is_not_the_last_word() {
    // The order of proofs is that of the groups' ids: in some of these the wrong one comes first.
    for secret in 100..120 {
        let (red, blue) = (secret, secret + 20);
        let mut one = Side::new(1, &[("red", 1, "map"), ("blue", blue, "map")]);
        let mut other = Side::new(2, &[("red", red, "map"), ("blue", blue, "map")]);
        for number in 10..10 + 2 * limits::HELLO_PROOFS as u8 {
            other.open(&format!("group {number}"), number, "map");
        }
        assert_eq!(heard(&mut one, &mut other), Ok(1), "{secret}");
    }
}

fn pair() -> (Side, Side) {
    let groups = [("red", 1, "map")];
    (Side::new(1, &groups), Side::new(2, &groups))
}

#[test]
fn a_link_that_loses_is_read_until_what_was_sent_on_it_has_come() {
    let second = |n: u64| Time(n * 1_000_000_000);
    // The one dialed by the lower key survives, whichever comes first.
    for (first, survivor) in [(false, LinkId(2)), (true, LinkId(1))] {
        let (mut one, mut other) = pair();
        let member = Member {
            peer: PeerId([2; 32]),
            incarnation: Incarnation(2),
        };
        one.meet(LinkId(1), &mut other, first, second(1));
        let rerouted = one.meet(LinkId(2), &mut other, !first, second(2));
        assert_eq!((rerouted.close, rerouted.new), (None, false));
        assert_eq!(one.links.route_of(member.peer), Some(survivor));
        let loser = LinkId(3 - survivor.0);
        assert!(
            one.links
                .get(loser)
                .is_some_and(|link| !link.proven.is_empty())
        );
        assert_eq!(one.links.overdue_at(), second(3));
        assert_eq!(one.links.overdue(Time(second(3).0 - 1)), []);
        assert_eq!(
            one.links.overdue(second(3)),
            [(loser, CloseCode::Duplicate)]
        );
        // Another duplicate arrives first. Only the latest superseded link is drained.
        let third = one.meet(LinkId(3), &mut other, true, second(2));
        assert_eq!(third.close, Some(loser));
    }
}

#[test]
fn a_superseded_link_does_not_prevent_a_dial() {
    let (mut one, mut other) = pair();
    let peer = PeerId([2; 32]);
    let mut random = Random::new(1, peer);
    one.links.found(peer, Time(1));
    one.links.set_needs(Time(1), |_| Need::Now, &mut random);
    one.meet(LinkId(1), &mut other, false, Time(2));
    one.meet(LinkId(2), &mut other, true, Time(3));
    assert!(one.links.due(Time(1 << 40)).is_empty());
    assert!(one.links.down(LinkId(2), Time(4), &mut random).is_some());
    assert_eq!(one.links.due(Time(1 << 40)), [peer]);
    // Closing that link removes no route.
    assert!(one.links.down(LinkId(1), Time(5), &mut random).is_none());
}

#[test]
fn a_link_to_an_incarnation_that_is_gone_is_closed_at_once() {
    let (mut one, mut other) = pair();
    one.meet(LinkId(1), &mut other, true, Time(1));
    let mut again = Side::new(2, &[("red", 1, "map")]);
    again.links.identity.me.incarnation = Incarnation(9);
    let rerouted = one.meet(LinkId(2), &mut again, true, Time(2));
    assert_eq!(rerouted.close, Some(LinkId(1)));
    assert_eq!(one.links.route_of(PeerId([2; 32])), Some(LinkId(2)));
}

#[test]
fn capabilities_are_those_that_the_other_side_has_announced() {
    for (announces, expected) in [(true, Capabilities::SUPPORTED), (false, Capabilities::NONE)] {
        let (mut one, mut other) = pair();
        one.up(2, true);
        other.up(1, false);
        let mut said = other.said();
        if let (Control::Hello(hello), false) = (&mut said[0], announces) {
            // The greeting of release 0.1.0.
            hello.proofs.truncate(1);
        }
        assert_eq!(one.hear(said), Ok(1));
        assert_eq!(one.links.get(LINK).unwrap().capabilities, expected);
    }
}

/// Returns the links of a peer that knows peers 2 to 11, and needs the last one now.
fn among_ten(others: Need) -> (Links, Random) {
    let (mut links, mut random) = (Side::new(1, &[]).links, Random::new(1, PeerId([1; 32])));
    (2..12).for_each(|peer| links.found(PeerId([peer; 32]), Time(0)));
    let need = |peer: PeerId| if peer.0[0] == 11 { Need::Now } else { others };
    links.set_needs(Time(0), need, &mut random);
    (links, random)
}

#[test]
fn an_urgent_peer_is_dialed_at_once_and_other_peers_two_at_a_time() {
    let (mut links, mut random) = among_ten(Need::Soon);
    let first = links.due(Time(0));
    assert_eq!(first, [2, 3, 11].map(|it| PeerId([it; 32])));
    links.dial_failed(first[0], Time(5), &mut random);
    assert_eq!(links.deadline(), Time(5));
    assert_eq!(links.due(Time(5)), [PeerId([4; 32])]);
    // A dial without an answer holds its turn only briefly, and a retry comes last.
    let later = Time(0).after(Duration::from_millis(250));
    assert_eq!(links.due(later), [PeerId([5; 32])]);
    assert!(links.deadline() > later);
    links.set_needs(later, |_| Need::Now, &mut random);
    assert_eq!(links.due(later).len(), 6);
}

#[test]
fn late_peers_are_dialed_after_a_wait_and_unneeded_ones_never() {
    let (mut links, _) = among_ten(Need::Late);
    let mut seconds = Vec::new();
    while links.deadline() != Time::NEVER {
        let now = links.deadline();
        let due = links.due(now);
        seconds.extend(due.iter().map(|_| now.since(Time(0)).as_secs()));
        assert!(links.deadline() > now);
    }
    assert_eq!((seconds.len(), seconds[0]), (10, 0));
    assert!(
        seconds[1..].iter().all(|it| (20..=41).contains(it)),
        "{seconds:?}"
    );
    let (mut links, _) = among_ten(Need::None);
    assert_eq!(links.due(Time(1 << 50)), [PeerId([11; 32])]);
    assert_eq!(links.deadline(), Time::NEVER);
}

#[test]
fn long_absent_peers_share_one_backoff_until_they_are_found_again() {
    let (mut links, mut random) = among_ten(Need::Rare);
    let at = |seconds| Time(0).after(Duration::from_secs(seconds));
    let (mut urgent, mut rare) = (0, 0);
    while links.deadline() < at(900) {
        let now = links.deadline();
        for peer in links.due(now) {
            let count = if peer.0[0] == 11 {
                &mut urgent
            } else {
                &mut rare
            };
            *count += u32::from(now >= at(300));
            links.dial_failed(peer, now, &mut random);
        }
    }
    assert!(urgent >= 300 && rare == 10, "{urgent} {rare}");
    links.found(PeerId([5; 32]), at(902));
    assert!(links.due(at(902)).contains(&PeerId([5; 32])));
}

#[test]
fn a_dial_that_timed_out_is_repeated_at_once_and_a_refused_one_backs_off() {
    let (timeout, refusal) = (Duration::from_secs(5), Duration::from_millis(1));
    for (dial_time, is_repeated_at_once) in [(timeout, true), (refusal, false)] {
        let (mut links, mut random) = among_ten(Need::None);
        for _ in 0..10 {
            let began = links.deadline();
            let (due, failed) = (links.due(began), began.after(dial_time));
            links.dial_failed(due[0], failed, &mut random);
            assert_eq!(links.deadline() == failed, is_repeated_at_once);
        }
    }
}

#[test]
fn a_peer_with_leaders_pauses_between_its_dials_to_a_long_absent_voter() {
    let (mut links, mut random) = among_ten(Need::None);
    links.has_leaders = true;
    for dial in 0..10 {
        let began = links.deadline();
        let due = links.due(began);
        let failed = began.after(Duration::from_secs(5));
        links.dial_failed(due[0], failed, &mut random);
        assert_eq!(links.deadline() > failed, dial >= 3, "dial {dial}");
    }
}

#[test]
fn slow_peers_of_this_machine_are_dialed_two_at_a_time_in_the_order_of_their_discovery() {
    let groups = [("red", 1, "map")];
    let mut side = Side::new(8, &groups);
    let peer = |number| PeerId([number; 32]);
    let second = |seconds| Time(0).after(Duration::from_secs(seconds));
    for number in [3, 9, 2, 10, 11, 12, 13] {
        side.links.found(peer(number), Time(0));
        side.links.note_running(peer(number));
    }
    side.links
        .set_needs(Time(9), |_| Need::Soon, &mut Random::new(1, peer(8)));
    assert_eq!(side.links.due(second(1)), [peer(3), peer(9)]);
    assert_eq!(side.links.due(second(3)), []);

    let mut other = Side::new(3, &groups);
    side.up(3, true);
    other.up(8, false);
    assert_eq!(side.links.due(second(4)), []);
    assert_eq!(side.hear(other.said()), Ok(1));
    assert!(side.links.deadline() <= second(4));
    assert_eq!(side.links.due(second(4)), [peer(2)]);

    side.links
        .dial_failed(peer(9), second(6), &mut Random::new(1, peer(8)));
    assert!(side.links.known[&peer(9)].due_at() > second(6));
}

#[test]
fn the_end_of_a_search_postpones_its_remaining_dials() {
    let (mut links, mut random) = among_ten(Need::Soon);
    assert_eq!(links.due(Time(0)).len(), 3);
    links.set_needs(Time(1), |_| Need::Late, &mut random);
    assert!(links.deadline().since(Time(0)) >= Duration::from_secs(20));
}
