//! Reliable connections between hosts, with delay, bandwidth, cuts and idle timeouts.
//!
//! A cut holds messages back, as retransmission does. Keep-alives are not sent: a side counts as
//! heard while its program runs and its packets would arrive.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::Arc,
    time::Duration,
};

use quorate_env::unstable::{Channel, Delivery, Priority, Process, Traffic};
use quorate_sim::{Rng, unstable::rng};

use crate::{
    limits::{LOSS_CHECK, PACKET, STEP, TCP_KEEPALIVE},
    trace::{Kind, Summary, Trace},
    world::{Machine, World},
};

/// A connection's number, and one of its sides.
type SideId = (u64, usize);

/// The thousandths of a bit in a byte. A rate in bits per second adds that many in each step.
const MILLIBITS: i64 = 8_000;

pub(crate) struct Network {
    connections: BTreeMap<u64, Connection>,
    /// Numbers connections and packets.
    count: u64,
    /// The sides with queued messages, in the order in which they may send.
    sending: VecDeque<SideId>,
    /// What each host's uplink and downlink may still carry, in thousandths of a bit.
    credits: Vec<[i64; 2]>,
    /// The packets by their time of arrival.
    packets: BTreeMap<(Duration, u64), Packet>,
    /// What has arrived for each host, and runs in its next step.
    pub(crate) inboxes: Vec<Vec<Delivery>>,
    /// Deliveries that will never run. The caller drops them once it has released the lock.
    pub(crate) dropped: Vec<Delivery>,
    jitter: Rng,
}

struct Connection {
    sides: [Side; 2],
    /// The idle timeout, which TCP lacks.
    idle: Option<Duration>,
}

struct Side {
    process: Process,
    queues: [VecDeque<Message>; 3],
    is_sending: bool,
    /// When this side's last packet arrives. No packet overtakes another.
    last_arrival: Duration,
    heard: Duration,
    received: [u64; 3],
    /// Whether this side has sent to a program that has ended.
    is_unanswered: bool,
    is_closed: bool,
    on_lost: Option<Delivery>,
}

struct Message {
    summary: Summary,
    /// The bytes that are not sent yet.
    left: usize,
    delivery: Delivery,
}

struct Packet {
    from: SideId,
    priority: usize,
    bytes: usize,
    /// The message, if this is its last packet.
    message: Option<Message>,
}

fn reaches(hosts: &[Machine], from: usize, to: usize) -> bool {
    let (sender, receiver) = (&hosts[from].faults, &hosts[to].faults);
    from == to || !(sender.is_suspended || receiver.is_suspended || sender.cuts.contains(&to))
}

fn delay(hosts: &[Machine], from: usize, to: usize) -> Duration {
    match from == to {
        true => Duration::ZERO,
        false => hosts[from].faults.delay + hosts[to].faults.delay,
    }
}

impl Side {
    fn drop_queues(&mut self, from: Priority, dropped: &mut Vec<Delivery>) {
        let queues = self.queues[from as usize..].iter_mut();
        dropped.extend(queues.flat_map(|it| it.drain(..)).map(|it| it.delivery));
    }
}

impl Network {
    pub(crate) fn new(seed: u64, hosts: usize) -> Self {
        Self {
            connections: BTreeMap::new(),
            count: 0,
            sending: VecDeque::new(),
            credits: vec![[0; 2]; hosts],
            packets: BTreeMap::new(),
            inboxes: (0..hosts).map(|_| Vec::new()).collect(),
            dropped: Vec::new(),
            jitter: rng(seed, "jitter of an application", 0),
        }
    }

    /// Sends what the links can carry in one step, and fills the inboxes.
    pub(crate) fn step(&mut self, now: Duration, hosts: &[Machine], trace: &mut Trace) {
        for (credits, host) in self.credits.iter_mut().zip(hosts) {
            let rate = host.faults.bits_per_second.unwrap_or(0);
            *credits = credits.map(|it| (it + rate).min(rate));
        }
        let mut blocked = VecDeque::new();
        while let Some(side) = self.sending.pop_front() {
            match self.transmit(now, hosts, side) {
                Some(true) => self.sending.push_back(side),
                Some(false) => blocked.push_back(side),
                None => {}
            }
        }
        self.sending = blocked;
        while let Some(first) = self.packets.first_entry().filter(|it| it.key().0 <= now) {
            let packet = first.remove();
            self.receive(now, hosts, packet, trace);
        }
        if now.as_millis().is_multiple_of(LOSS_CHECK.as_millis()) {
            self.find_losses(now, hosts);
        }
    }

    /// Returns true if a message is on its way.
    pub(crate) fn is_busy(&self) -> bool {
        !self.sending.is_empty() || !self.packets.is_empty()
    }

    /// Sends one packet. Returns false if the side must wait, and `None` if it has nothing to send.
    fn transmit(&mut self, now: Duration, hosts: &[Machine], (id, at): SideId) -> Option<bool> {
        let sides = &mut self.connections.get_mut(&id)?.sides;
        let (to, side) = (sides[1 - at].process.host, &mut sides[at]);
        let from = side.process.host;
        let priority = side.queues.iter().position(|it| !it.is_empty());
        let priority = priority.filter(|_| hosts[from].runs(side.process));
        side.is_sending = priority.is_some();
        let queue = &mut side.queues[priority?];
        let is_thin = |it: &(usize, usize)| hosts[it.0].faults.bits_per_second.is_some();
        let links = [(from, 0), (to, 1)].into_iter();
        let thin = links.filter(|it| from != to && is_thin(it));
        let is_busy = |(host, way): (usize, usize)| self.credits[host][way] <= 0;
        if !reaches(hosts, from, to) || thin.clone().any(is_busy) {
            return Some(false);
        }
        let message = queue.front_mut()?;
        let most = thin.clone().next().map_or(usize::MAX, |_| PACKET);
        let bytes = message.left.min(most);
        message.left -= bytes;
        thin.for_each(|(host, way)| self.credits[host][way] -= bytes as i64 * MILLIBITS);
        let delay = delay(hosts, from, to);
        let jitter = self.jitter.below(2 + delay.as_millis() as u64 / 10);
        let arrival = now + delay + Duration::from_millis(jitter);
        side.last_arrival = side.last_arrival.max(arrival);
        self.count += 1;
        let packet = Packet {
            from: (id, at),
            priority: priority?,
            bytes,
            message: (message.left == 0).then(|| queue.pop_front()).flatten(),
        };
        self.packets.insert((side.last_arrival, self.count), packet);
        Some(true)
    }

    fn receive(&mut self, now: Duration, hosts: &[Machine], packet: Packet, trace: &mut Trace) {
        let (id, at) = packet.from;
        let Some(Connection { sides, idle }) = self.connections.get_mut(&id) else {
            return self.dropped.extend(packet.message.map(|it| it.delivery));
        };
        // TCP carries no heartbeats.
        if idle.is_none() {
            trace.last_activity = now;
        }
        let to = sides[1 - at].process;
        sides[at].is_unanswered = !hosts[to.host].runs(to);
        if sides[at].is_unanswered || sides[1 - at].is_closed {
            return self.dropped.extend(packet.message.map(|it| it.delivery));
        }
        sides[1 - at].received[packet.priority] += packet.bytes as u64;
        if let Some(message) = packet.message {
            trace.record(now, to.host, Kind::Message(message.summary));
            self.inboxes[to.host].push(message.delivery);
        }
    }

    /// Ends the sides that time out or are reset, and forgets the connections that have ended.
    fn find_losses(&mut self, now: Duration, hosts: &[Machine]) {
        let is_open = |side: &Side| !side.is_closed && hosts[side.process.host].runs(side.process);
        self.connections.retain(|_, Connection { sides, idle }| {
            for at in 0..2 {
                let is_other_open = is_open(&sides[1 - at]);
                let has_ended = !hosts[sides[1 - at].process.host].runs(sides[1 - at].process);
                let (other, side) = (sides[1 - at].process.host, &mut sides[at]);
                let is_probed = at == 0 && has_ended && now - side.heard >= TCP_KEEPALIVE;
                let host = side.process.host;
                let hears = reaches(hosts, other, host);
                if hears && is_other_open && !hosts[other].is_frozen() {
                    side.heard = now;
                }
                let is_lost = match idle {
                    Some(idle) => now - side.heard > *idle,
                    // A machine that is up resets the connections of its earlier programs.
                    None => {
                        (side.is_unanswered || is_probed) && hears && !hosts[other].faults.is_down
                    }
                };
                if is_lost && is_open(side) {
                    side.is_closed = true;
                    side.drop_queues(Priority::Control, &mut self.dropped);
                    self.inboxes[host].extend(side.on_lost.take());
                }
                // Unlike TCP, QUIC does not retransmit after it has closed.
                if side.is_closed && idle.is_some() && !reaches(hosts, host, other) {
                    side.drop_queues(Priority::Control, &mut self.dropped);
                }
            }
            let is_in_use = sides.iter().any(is_open);
            for side in sides.iter_mut().filter(|_| !is_in_use) {
                side.drop_queues(Priority::Control, &mut self.dropped);
                self.dropped.extend(side.on_lost.take());
            }
            is_in_use
        });
    }

    fn side(&mut self, (id, at): SideId) -> Option<&mut Side> {
        Some(&mut self.connections.get_mut(&id)?.sides[at])
    }
}

/// One side of a connection.
#[derive(Clone)]
pub(crate) struct End {
    world: Arc<World>,
    id: SideId,
    process: Process,
}

/// Returns the sides of a new connection.
pub(crate) fn connect(world: &Arc<World>, ends: [Process; 2], idle: Option<Duration>) -> [End; 2] {
    let state = &mut *world.state();
    let sides = ends.map(|process| Side {
        process,
        queues: Default::default(),
        is_sending: false,
        last_arrival: state.now,
        heard: state.now,
        received: [0; 3],
        is_unanswered: false,
        is_closed: false,
        on_lost: None,
    });
    state.network.count += 1;
    let id = state.network.count;
    (state.network.connections).insert(id, Connection { sides, idle });
    [0, 1].map(|at| End {
        world: Arc::clone(world),
        id: (id, at),
        process: ends[at],
    })
}

impl End {
    /// As [`Channel::send`], for a message of which the trace has only the size and `hash`.
    pub(crate) fn send_sized(&self, priority: Priority, size: (usize, u64), delivery: Delivery) {
        let state = &mut *self.world.state();
        let (network, from) = (&mut state.network, self.process.host);
        let runs = state.hosts[from].runs(self.process);
        let Some(side) = network.side(self.id).filter(|it| runs && !it.is_closed) else {
            return network.dropped.push(delivery);
        };
        let ((bytes, hash), sent) = (size, state.now);
        let summary = Summary {
            from,
            sent,
            priority,
            bytes,
            hash,
        };
        let left = bytes;
        side.queues[priority as usize].push_back(Message {
            summary,
            left,
            delivery,
        });
        if !std::mem::replace(&mut side.is_sending, true) {
            network.sending.push_back(self.id);
        }
    }
}

impl Channel for End {
    fn send(&self, priority: Priority, payload: &[u8], delivery: Delivery) {
        let hash = blake3::hash(payload);
        let hash = u64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]));
        self.send_sized(priority, (payload.len(), hash), delivery);
    }

    fn on_lost(&self, delivery: Delivery) {
        let network = &mut self.world.state().network;
        let unused = match network.side(self.id) {
            Some(side) => side.on_lost.replace(delivery),
            None => Some(delivery),
        };
        network.dropped.extend(unused);
    }

    fn close(&self) {
        let state = &mut *self.world.state();
        let network = &mut state.network;
        // The destructors of a crashed program must have no effect.
        if state.hosts[self.process.host].runs(self.process)
            && let Some(connection) = network.connections.get_mut(&self.id.0)
        {
            let side = &mut connection.sides[self.id.1];
            side.is_closed = true;
            side.drop_queues(Priority::Entries, &mut network.dropped);
        }
    }

    fn traffic(&self) -> Traffic {
        let state = self.world.state();
        let connection = state.network.connections.get(&self.id.0);
        connection.map_or_else(Traffic::default, |Connection { sides, .. }| Traffic {
            round_trip: (STEP + delay(&state.hosts, sides[0].process.host, sides[1].process.host))
                * 2,
            received: sides[self.id.1].received,
        })
    }
}

impl fmt::Debug for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "End{:?}", self.id)
    }
}
