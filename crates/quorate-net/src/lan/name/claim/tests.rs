use std::collections::BTreeSet;

use super::*;

const TICK: Duration = Duration::from_millis(100);

struct Peer {
    claim: Claim,
    is_running: bool,
    is_healthy: bool,
    /// Packets stay within one side of a partition.
    side: u8,
}

/// Peers 0 to 2 are one group, and peers 3 to 5 another.
struct Lan {
    peers: Vec<Peer>,
    now: Instant,
    random: blake3::OutputReader,
    loss_percent: u8,
}

impl Lan {
    fn new(seed: u64) -> Self {
        let now = Instant::now();
        let peer = |index: u8| Peer {
            claim: Claim::new([(index / 3) ^ (seed as u8 & 1); 16], now),
            is_running: false,
            is_healthy: true,
            side: 0,
        };
        Self {
            peers: (0..6).map(peer).collect(),
            now,
            random: blake3::Hasher::new()
                .update(&seed.to_le_bytes())
                .finalize_xof(),
            loss_percent: 0,
        }
    }

    fn below(&mut self, limit: u8) -> u8 {
        let mut byte = [0];
        self.random.fill(&mut byte);
        byte[0] % limit
    }

    fn start(&mut self, index: usize) {
        let peer = &mut self.peers[index];
        peer.claim = Claim::new(peer.claim.tag, self.now);
        peer.is_running = true;
    }

    /// Returns the peers that have answered.
    fn run(&mut self, seconds: u64) -> BTreeSet<usize> {
        let mut answered = BTreeSet::new();
        for _ in 0..seconds * 10 {
            self.now += TICK;
            let (now, mut packets) = (self.now, Vec::new());
            for (index, peer) in self.peers.iter_mut().enumerate() {
                if peer.is_running && peer.claim.deadline() <= now {
                    packets.extend(peer.claim.take_query(now).then_some((index, None)));
                    let answer = peer.claim.take_answer(peer.is_healthy, now);
                    answered.extend(answer.map(|_| index));
                    packets.extend(answer.map(|answer| (index, Some(answer))));
                    assert!(peer.claim.deadline() > now);
                }
            }
            packets
                .into_iter()
                .for_each(|(from, answer)| self.deliver(from, answer));
        }
        answered
    }

    /// `None` is a query.
    fn deliver(&mut self, from: usize, answer: Option<Answer>) {
        for to in 0..self.peers.len() {
            let is_lost = to != from && self.below(100) < self.loss_percent;
            let side = self.peers[from].side;
            let peer = &mut self.peers[to];
            match answer {
                _ if is_lost || !peer.is_running || peer.side != side => {}
                None => peer.claim.on_query(self.now),
                Some(_) if to == from => {}
                Some(_) => peer.claim.on_answer(answer, self.now),
            }
        }
    }
}

#[test]
fn the_name_stays_with_its_group_while_any_member_runs() {
    for seed in 0..50 {
        let mut lan = Lan::new(seed);
        lan.start(0);
        lan.run(10);
        (1..6).for_each(|index| lan.start(index));
        lan.run(10);
        for _ in 0..30 {
            let index = usize::from(lan.below(6));
            let others = (0..3).filter(|other| *other != index);
            let can_stop = others.into_iter().any(|other| lan.peers[other].is_running);
            match lan.below(2) {
                0 if can_stop => lan.peers[index].is_running = false,
                _ if can_stop => lan.start(index),
                _ => {}
            }
            let running = BTreeSet::from_iter((0..3).filter(|it| lan.peers[*it].is_running));
            assert_eq!(lan.run(15), running, "seed {seed}");
        }
    }
}

#[test]
fn one_group_is_left_with_the_name_after_partitions_and_under_lasting_loss() {
    let mut conflicts = 0;
    for seed in 0..100 {
        let mut lan = Lan::new(seed);
        lan.loss_percent = 10;
        for _ in 0..20 {
            let index = usize::from(lan.below(6));
            lan.start(index);
            lan.peers[index].side = lan.below(2);
            let seconds = lan.below(8);
            lan.run(seconds.into());
        }
        let groups = |peers: BTreeSet<usize>| BTreeSet::from_iter(peers.iter().map(|it| it / 3));
        conflicts += groups(lan.run(80)).len() - 1;
        lan.peers.iter_mut().for_each(|peer| peer.side = 0);
        lan.run(90);
        assert_eq!(groups(lan.run(300)).len(), 1, "seed {seed}");
    }
    assert!(conflicts > 10, "only {conflicts} seeds had two owners");
}

#[test]
fn the_older_owner_wins_and_the_other_gets_a_vacant_name() {
    for seed in 0..2 {
        let mut lan = Lan::new(seed);
        lan.start(0);
        lan.run(10);
        lan.peers[3].side = 1;
        lan.start(3);
        assert_eq!(lan.run(15), [0, 3].into());
        lan.peers[3].side = 0;
        lan.run(12);
        assert_eq!(lan.run(100), [0].into());
        lan.peers[0].is_running = false;
        assert_eq!(lan.run(45), [].into());
        assert_eq!(lan.run(35), [3].into());
    }
}

#[test]
fn an_unhealthy_member_answers_only_if_no_healthy_one_does() {
    let mut lan = Lan::new(0);
    lan.peers[1].is_healthy = false;
    (0..2).for_each(|index| lan.start(index));
    lan.run(15);
    assert_eq!(lan.run(60), [0].into());
    lan.peers[0].is_running = false;
    assert_eq!(lan.run(25), [1].into());
}

#[test]
fn a_host_that_had_the_name_first_keeps_it() {
    let mut lan = Lan::new(0);
    lan.start(0);
    for _ in 0..10 {
        lan.peers[0].claim.on_answer(None, lan.now);
        assert_eq!(lan.run(10), [].into());
    }
}

#[test]
fn a_probe_is_answered_in_time_and_the_name_stays_if_the_host_gives_way() {
    let mut lan = Lan::new(0);
    lan.start(0);
    lan.run(15);
    let (claim, now) = (&mut lan.peers[0].claim, lan.now);
    claim.on_answer(None, now);
    assert!(claim.take_answer(true, now).is_some());
    claim.on_query(now);
    claim.on_probe(now);
    assert_eq!(claim.deadline(), now + Duration::from_millis(250));
    lan.run(15);
    assert_eq!(lan.run(100), [0].into());
}

#[test]
fn all_members_give_way_to_a_host_that_goes_on_answering() {
    let mut lan = Lan::new(0);
    (0..3).for_each(|index| lan.start(index));
    lan.run(15);
    for round in 0..12 {
        // Member 2 misses the host's first answer.
        for peer in &mut lan.peers[..if round == 0 { 2 } else { 3 }] {
            peer.claim.on_answer(None, lan.now);
        }
        assert_eq!(lan.run(10).is_empty(), round >= 2, "round {round}");
    }
    lan.run(70);
    assert_eq!(lan.run(15), [0, 1, 2].into());
}
