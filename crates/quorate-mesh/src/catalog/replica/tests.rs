//! Tests of the replica, with a model network that loses, delays and repeats messages.

use proptest::prelude::*;

use super::*;
use crate::catalog::fuzzing::{WeakKeys, receive_catalog_frames, sample_catalog_frames};

const PEERS: usize = 4;
const SECOND: Duration = Duration::from_secs(1);

fn id(number: usize) -> PeerId {
    let mut id = [number as u8; 32];
    id[24..].copy_from_slice(&(number as u64).to_be_bytes());
    PeerId(id)
}

fn named(name: impl ToString) -> Arc<Content> {
    let name = Some(name.to_string());
    Arc::new(Content {
        name,
        ..Content::default()
    })
}

fn replica(number: usize, version: u64, instance: u64, now: Instant) -> Replica<WeakKeys> {
    let (peer, stamp) = (id(number), Stamp { version, instance });
    Replica::new(WeakKeys(peer), peer, stamp, named(instance), now)
}

fn announce(replica: &Replica<WeakKeys>) -> Bytes {
    record_message(&replica.own, RECORD_LIFETIME)
}

/// Peers in a ring, in which each has two neighbors.
struct Model {
    now: Instant,
    peers: Vec<Option<Replica<WeakKeys>>>,
    /// Every message so far: its sender unless it is a broadcast, its receiver, and its bytes.
    sent: Vec<(Option<usize>, usize, Bytes)>,
    delivered: usize,
    starts: u64,
}

#[derive(Clone, Debug)]
enum Step {
    Edit(usize, u8),
    /// Restarts a peer with a clock that may have gone back.
    Restart(usize, u64),
    Crash(usize),
    Depart(usize),
    Suspect(usize, usize),
    Deliver,
    LoseAll,
    Replay(prop::sample::Index),
    Wait(u32),
}

fn step() -> impl Strategy<Value = Step> {
    let peer = || 0..PEERS;
    prop_oneof![
        2 => (peer(), any::<u8>()).prop_map(|(i, name)| Step::Edit(i, name)),
        2 => (peer(), 0..8_u64).prop_map(|(i, version)| Step::Restart(i, version)),
        1 => peer().prop_map(Step::Crash),
        1 => peer().prop_map(Step::Depart),
        1 => (peer(), peer()).prop_map(|(i, other)| Step::Suspect(i, other)),
        3 => Just(Step::Deliver),
        2 => Just(Step::LoseAll),
        2 => any::<prop::sample::Index>().prop_map(Step::Replay),
        3 => (1..70_u32).prop_map(Step::Wait),
    ]
}

impl Model {
    fn new() -> Self {
        let now = Instant::now();
        Self {
            now,
            peers: (0..PEERS).map(|i| Some(replica(i, 5, 0, now))).collect(),
            sent: Vec::new(),
            delivered: 0,
            starts: 0,
        }
    }

    fn running(&self) -> Vec<usize> {
        (0..PEERS).filter(|i| self.peers[*i].is_some()).collect()
    }

    fn with(&mut self, i: usize, call: impl FnOnce(&mut Replica<WeakKeys>, Instant)) {
        let mut others = self.running();
        let Some(peer) = &mut self.peers[i] else {
            return;
        };
        call(peer, self.now);
        others.retain(|other| *other != i);
        others.sort_by_key(|other| (other + PEERS - i) % PEERS);
        for effect in peer.take_effects() {
            let (from, to, bytes) = match effect {
                Effect::Send(to, bytes) => (Some(i), vec![usize::from(to.0[0])], bytes),
                Effect::SendToNeighbors(bytes) => {
                    let ends = others.first().into_iter().chain(others.last());
                    (Some(i), ends.copied().collect(), bytes)
                }
                Effect::Broadcast(bytes) => (None, others.clone(), bytes),
                Effect::Synced => continue,
            };
            let copies = to.into_iter().map(|to| (from, to, bytes.clone()));
            self.sent.extend(copies);
        }
    }

    fn receive(&mut self, index: usize) {
        let (from, to, bytes) = self.sent[index].clone();
        self.with(to, |peer, now| match from {
            Some(from) => {
                let message = Message::decode(&bytes).expect("a replica sends valid messages");
                peer.on_message(id(from), message, now);
            }
            None => peer.on_broadcast(&bytes, now),
        });
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Edit(i, name) => self.with(i, |peer, _| peer.set_content(&named(name))),
            Step::Restart(i, version) => {
                self.starts += 1;
                self.peers[i] = Some(replica(i, version, self.starts * 7 % 101, self.now));
            }
            Step::Crash(i) => self.peers[i] = None,
            Step::Depart(i) => {
                self.with(i, |peer, _| peer.depart());
                self.peers[i] = None;
            }
            Step::Suspect(i, other) => self.with(i, |peer, now| peer.suspect(id(other), now)),
            Step::Deliver => {
                while self.delivered < self.sent.len() {
                    self.delivered += 1;
                    self.receive(self.delivered - 1);
                }
            }
            Step::LoseAll => self.delivered = self.sent.len(),
            Step::Replay(_) if self.sent.is_empty() => {}
            Step::Replay(index) => self.receive(index.index(self.sent.len())),
            Step::Wait(seconds) => {
                self.now += SECOND * seconds;
                for i in 0..PEERS {
                    self.with(i, |peer, now| {
                        peer.expire(now);
                        peer.wake(now);
                    });
                }
            }
        }
    }

    fn run(&mut self, time: Duration, loses_broadcasts: bool) {
        for _ in 0..time.as_secs() {
            self.apply(&Step::Wait(1));
            if loses_broadcasts {
                let pending = self.sent.split_off(self.delivered).into_iter();
                self.sent.extend(pending.filter(|it| it.0.is_some()));
            }
            self.apply(&Step::Deliver);
        }
    }

    /// Returns what peer `i` lists, with its own current content.
    fn listing(&self, i: usize) -> BTreeMap<PeerId, Arc<Content>> {
        let peer = self.peers[i].as_ref().expect("the peer runs");
        let live = peer.entries.iter().filter(|(_, entry)| entry.is_live());
        let live = live.map(|(id, entry)| (*id, Arc::clone(&entry.record.content)));
        live.chain([(id(i), Arc::clone(&peer.next.0))]).collect()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn after_any_faults_all_list_exactly_the_running_peers(
        steps in prop::collection::vec(step(), 0..40),
        loses_broadcasts in any::<bool>(),
    ) {
        let mut model = Model::new();
        steps.iter().for_each(|step| model.apply(step));
        // A crash that no neighbor reports shows only when the record expires.
        for _ in 0..STATED_LIFETIME.as_secs() / RECORD_LIFETIME.as_secs() {
            model.run(SECOND * 2, loses_broadcasts);
            model.now += RECORD_LIFETIME;
        }
        model.run((RECORD_LIFETIME + IDLE_DIGEST_INTERVAL) * 2, loses_broadcasts);
        let own = |i| (id(i), model.listing(i)[&id(i)].clone());
        let expected: BTreeMap<_, _> = model.running().into_iter().map(own).collect();
        for i in model.running() {
            prop_assert_eq!(&model.listing(i), &expected);
        }
    }

    #[test]
    fn no_step_lowers_a_stamp_or_revives_an_expired_record(
        steps in prop::collection::vec(step(), 0..50),
    ) {
        let mut model = Model::new();
        let mut seen = BTreeMap::new();
        for step in &steps {
            model.apply(step);
            for peer in model.peers.iter().flatten() {
                let bytes = peer.entries.values().map(|entry| entry.record.bytes.len());
                prop_assert_eq!(peer.bytes, bytes.sum::<usize>());
                for (other, entry) in &peer.entries {
                    let header = &peer.own.header;
                    let state = (entry.record.header.stamp, !entry.is_live());
                    let before = seen.insert((header.peer, header.stamp.instance, *other), state);
                    prop_assert!(before <= Some(state));
                }
            }
        }
    }

    #[test]
    fn damaged_frames_cause_no_panic(
        changes in prop::collection::vec(any::<(prop::sample::Index, usize, u8)>(), 0..6),
    ) {
        let mut frames: Vec<Vec<u8>> = sample_catalog_frames().into_iter().map(Vec::from).collect();
        for (frame, at, byte) in changes {
            let frame = frame.get_mut(&mut frames);
            let at = at % frame.len();
            frame[at] = byte;
        }
        prop_assert!(receive_catalog_frames(frames.iter().map(Vec::as_slice)) <= frames.len());
    }
}

#[test]
fn a_live_peer_refutes_a_suspicion_and_a_dead_one_expires() {
    let mut model = Model::new();
    model.run(DIGEST_INTERVAL * 2, false);
    model.apply(&Step::Crash(3));
    model.apply(&Step::Suspect(0, 2));
    model.apply(&Step::Suspect(0, 3));
    model.apply(&Step::Deliver);
    model.run(SUSPICION_TIME, false);
    for i in 0..3 {
        assert!(model.listing(i).into_keys().eq((0..3).map(id)));
    }
}

#[test]
fn a_loss_reveals_the_peers_that_no_neighbor_suspects() {
    let mut model = Model::new();
    model.run(DIGEST_INTERVAL * 2, false);
    [Step::Crash(2), Step::Crash(3), Step::Suspect(0, 3)]
        .iter()
        .for_each(|it| model.apply(it));
    model.run(RECORD_LIFETIME + SUSPICION_TIME * 3, false);
    for i in 0..2 {
        assert!(model.listing(i).into_keys().eq((0..2).map(id)));
    }
}

#[test]
fn an_idle_catalog_sends_only_a_digest_per_minute() {
    let mut model = Model::new();
    model.run(RECORD_LIFETIME, false);
    let before = model.sent.len();
    model.run(IDLE_DIGEST_INTERVAL * 10, false);
    assert_eq!(model.sent.len() - before, 10 * 2 * PEERS);
}

#[test]
fn a_relayed_record_expires_when_the_original_does() {
    let start = Instant::now();
    let (mut relay, mut late) = (replica(1, 1, 0, start), replica(2, 1, 0, start));
    relay.on_broadcast(&announce(&replica(0, 1, 0, start)), start);
    let now = start + RECORD_LIFETIME / 2;
    relay.on_message(id(2), Message::Summary(Vec::new()), now);
    for effect in relay.take_effects() {
        let Effect::Send(_, bytes) = effect else {
            panic!("unexpected {effect:?}");
        };
        late.on_message(id(1), Message::decode(&bytes).unwrap(), now);
    }
    assert_eq!(late.take_effects(), [Effect::Synced]);
    assert_eq!(late.entries[&id(0)].until, start + RECORD_LIFETIME);
}

#[test]
fn a_full_catalog_evicts_tombstones_and_never_a_live_peer() {
    let now = Instant::now();
    let mut full = replica(0, 1, 0, now);
    for number in 1..CATALOG_PEERS + 10 {
        full.on_broadcast(&announce(&replica(number, 1, 0, now)), now);
    }
    assert_eq!(full.entries.len(), CATALOG_PEERS - 1);
    assert!((1..CATALOG_PEERS).all(|number| full.entries.contains_key(&id(number))));

    full.on_broadcast(&announce(&replica(1, 2, 0, now)), now);
    assert_eq!(full.entries[&id(1)].record.header.stamp.version, 2);
    full.suspect(id(2), now);
    full.expire(now + SUSPICION_TIME);
    full.on_broadcast(&announce(&replica(CATALOG_PEERS, 1, 0, now)), now);
    assert!(full.entries.contains_key(&id(CATALOG_PEERS)) && !full.entries.contains_key(&id(2)));
}

#[test]
fn large_records_are_bounded_by_their_bytes() {
    let now = Instant::now();
    let content = Arc::new(Content {
        tags: (0..30)
            .map(|n| (format!("t{n}"), "v".repeat(256)))
            .collect(),
        ..Content::default()
    });
    let mut full = replica(0, 1, 0, now);
    for number in 1..600 {
        let mut large = replica(number, 1, 0, now);
        large.set_content(&content);
        large.publish(now);
        full.on_broadcast(&announce(&large), now);
    }
    assert!((500..599).contains(&full.entries.len()));
    assert!(full.bytes <= CATALOG_BYTES);
}
