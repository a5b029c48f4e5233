//! The simulated network: QUIC-like links, with optional faults.
//!
//! A link is a pair of endpoints. While it lives, the frames of one lane arrive once and in order;
//! frames of the bulk lane in any. Each direction has a bandwidth and a send queue. Control frames
//! overtake that queue, as QUIC's stream priorities let them, but wait for the bytes that are
//! already in the bottleneck's buffer.
//!
//! A way that is cut holds what is sent, as retransmission would,
//! and delivers it if it is healed in time; else both ends notice after the idle timeout, each for
//! itself. Scenarios may also make the links *misbehave*: in bad [`PacketFaults`] single frames are
//! lost, doubled, reordered and late on a living link. No QUIC does that, but the protocol above
//! does not need to rely on it, and a core that survives it survives every driver's mistake too.
//! Two things are never lost: the proof of the key of one more group, and where a peer stands in a
//! group. Each is said once on a link, and again only if it changes: who lost it would not be heard
//! in that group, or not known to take part in another history, while the link stands. (A greeting
//! may be lost, for a link without one is closed.)

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use quorate_core::{
    CloseCode, Lane, LinkId,
    wire::{Control, Message, decode_control},
};

use super::gate::Gate;
use crate::{
    scenario::{network_plan::NetworkPlan, packet_faults::PacketFaults},
    util::{
        clock::nanos,
        rng::{DurationRange, Rng},
    },
};

/// Bytes that wait on one way of a link before the link goes down, as a driver's queue would.
const QUEUE_BYTES: u64 = 64 << 20;

/// Bytes in the buffer of the path's bottleneck, which no priority overtakes.
const BOTTLENECK_BYTES: u64 = 64 << 10;

/// Nanoseconds between two reports of round-trip times to a peer.
const REPORT_INTERVAL: u64 = 100_000_000;

/// One side of a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct End {
    /// The peer's number.
    pub(crate) node: usize,
    /// Which start of the peer.
    pub(crate) life: u64,
    /// What the peer calls the link; nothing before it was told of it.
    pub(crate) id: Option<LinkId>,
    /// Whether the peer still takes it for living.
    open: bool,
}

#[derive(Debug)]
struct Link {
    ends: [End; 2],
    gates: [Gate; 2],
    ways: [Way; 2],
    /// Counts the silences; a silence that is over must not end the link.
    silence: u64,
}

/// One direction of a link; way 0 leads from end 0 to end 1.
#[derive(Debug, Default)]
struct Way {
    /// When the last frame of each lane arrives.
    lanes: BTreeMap<Lane, u64>,
    /// When everything sent so far is on its way.
    free: u64,
    /// When the control frames sent so far are on their way.
    control_free: u64,
    /// No frame arrives before the receiving end was told of the link.
    opens: u64,
    held: Vec<(Lane, Sent)>,
    held_bytes: u64,
}

/// A frame, and whether its link may be closed for it.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) frame: Bytes,
    pub(crate) garbled: bool,
}

/// What the network does at a later time.
#[derive(Debug)]
pub(crate) enum NetworkEvent {
    /// A dial reaches its target, or not.
    Dial { from: usize, life: u64, to: usize },
    /// A dial has come to nothing.
    Failed { from: usize, life: u64, to: usize },
    /// An end is told that the link stands.
    Up { link: u64, side: usize },
    /// A frame arrives.
    Arrive {
        link: u64,
        side: usize,
        lane: Lane,
        frame: Bytes,
    },
    /// An end is told that the link is gone.
    Down {
        link: u64,
        side: usize,
        code: Option<CloseCode>,
    },
    /// A silence may have lasted too long.
    Idle { link: u64, silence: u64 },
}

/// Events that the network wants to happen, each at its time.
pub(crate) type Later = Vec<(u64, NetworkEvent)>;

/// All links, and what the ways between the peers are like now.
#[derive(Debug)]
pub(crate) struct Network {
    plan: NetworkPlan,
    weather: PacketFaults,
    no_dials: u32,
    links: BTreeMap<u64, Link>,
    next: u64,
    cuts: Vec<Vec<u32>>,
    rates: Vec<Vec<u64>>,
    rng: Vec<Vec<Rng>>,
    /// When each peer is told the round-trip times of its links next.
    reports_due: Vec<u64>,
    /// When the last frame arrives that has lost its place, is garbled, or stood before a slow way,
    /// as far as is known.
    astray_until: u64,
    /// Whether single frames were ever lost, doubled or reordered on a living link.
    was_foul: bool,
}

impl Network {
    /// Makes the network between these machines.
    pub(crate) fn new(plan: NetworkPlan, seed: u64, machines: &[u64]) -> Self {
        let peers = machines.len();
        let way = |from, to| Rng::new(seed, "way", from * 1_000 + to);
        let ways = |from: &u64| machines.iter().map(|to| way(*from, *to)).collect();
        let rng = machines.iter().map(ways).collect();
        Self {
            weather: plan.weather,
            no_dials: 0,
            links: BTreeMap::new(),
            next: 0,
            cuts: vec![vec![0; peers]; peers],
            rates: vec![vec![plan.rate; peers]; peers],
            rng,
            reports_due: vec![0; peers],
            astray_until: 0,
            was_foul: plan.weather != PacketFaults::FAIR,
            plan,
        }
    }

    /// Returns when the last frame arrives that is late, a second copy, or garbled, what the other
    /// side may close a link for, or that stood in a queue before a way that was made slow; and
    /// when both ends of each link that was reset know it.
    pub(crate) fn astray_until(&self) -> u64 {
        self.astray_until
    }

    /// Tells whether links ever did to single frames what those of QUIC do not.
    pub(crate) fn was_foul(&self) -> bool {
        self.was_foul
    }

    /// Ends all bad weather, cuts and narrow ways, for good.
    pub(crate) fn heal(&mut self, now: u64, later: &mut Later) {
        self.weather = PacketFaults::FAIR;
        self.plan.weather = PacketFaults::FAIR;
        self.no_dials = 0;
        let peers = self.cuts.len();
        for from in 0..peers {
            for to in 0..peers {
                self.set_rate(now, from, to, None);
                if self.cuts[from][to] > 0 {
                    self.cuts[from][to] = 1;
                    self.mend(now, from, to, later);
                }
            }
        }
    }

    /// Changes what happens to single frames; nothing restores the plan's weather.
    pub(crate) fn set_packet_faults(&mut self, weather: Option<PacketFaults>) {
        self.weather = weather.unwrap_or(self.plan.weather);
        self.was_foul |= self.weather != PacketFaults::FAIR;
    }

    /// Makes `chance` dials of a million fail.
    pub(crate) fn set_no_dials(&mut self, chance: u32) {
        self.no_dials = chance;
    }

    /// Sets how many bytes a second go from one peer to another; nothing restores the plan's rate.
    ///
    /// What stands in the queue before a slow way has its time of arrival already, and keeps it.
    pub(crate) fn set_rate(&mut self, now: u64, from: usize, to: usize, rate: Option<u64>) {
        let rate = rate.unwrap_or(self.plan.rate);
        let before = std::mem::replace(&mut self.rates[from][to], rate);
        if rate <= before {
            return;
        }
        let slowest = self.plan.delay.high;
        for link in self.links.values().filter(|link| link.joins(from, to)) {
            let way = &link.ways[usize::from(link.ends[0].node != from)];
            if way.free > now {
                self.astray_until = self.astray_until.max(way.free + slowest);
            }
        }
    }

    /// Cuts the way from one peer to another once more.
    pub(crate) fn cut(&mut self, now: u64, from: usize, to: usize, later: &mut Later) {
        self.cuts[from][to] += 1;
        let apart = self.cuts[from][to] + self.cuts[to][from];
        if apart > 1 {
            return;
        }
        for (number, link) in &mut self.links {
            if link.joins(from, to) {
                link.silence += 1;
                let idle = self.rng[from][to].span(self.plan.idle);
                later.push((
                    now + nanos(idle),
                    NetworkEvent::Idle {
                        link: *number,
                        silence: link.silence,
                    },
                ));
            }
        }
    }

    /// Takes one cut of the way away; what was held goes on its way.
    pub(crate) fn mend(&mut self, now: u64, from: usize, to: usize, later: &mut Later) {
        let cuts = &mut self.cuts[from][to];
        if *cuts == 0 {
            return;
        }
        *cuts -= 1;
        if *cuts > 0 {
            return;
        }
        let joined: Vec<u64> = self
            .links
            .iter()
            .filter(|(_, link)| link.joins(from, to))
            .map(|(number, _)| *number)
            .collect();
        for number in joined {
            let Some(link) = self.links.get_mut(&number) else {
                continue;
            };
            if self.cuts[to][from] == 0 {
                link.silence += 1;
            }
            let side = usize::from(link.ends[0].node != from);
            let held = std::mem::take(&mut link.ways[side].held);
            link.ways[side].held_bytes = 0;
            for (lane, sent) in held {
                self.send(now, number, side, lane, sent, later);
            }
        }
    }

    /// Starts a dial.
    pub(crate) fn dial(&mut self, now: u64, from: usize, life: u64, to: usize, later: &mut Later) {
        let there = self.rng[from][to].span(self.plan.delay);
        let back = self.rng[to][from].span(self.plan.delay);
        later.push((
            now + nanos(there + back),
            NetworkEvent::Dial { from, life, to },
        ));
    }

    /// Decides what becomes of a dial to a peer that runs its `to_life`th life, or none.
    pub(crate) fn dialed(
        &mut self,
        now: u64,
        from: (usize, u64),
        to: (usize, Option<u64>),
        later: &mut Later,
    ) {
        let rng = &mut self.rng[from.0][to.0];
        let unlucky = rng.chance(self.no_dials);
        let apart = self.cuts[from.0][to.0] + self.cuts[to.0][from.0] > 0;
        let (Some(to_life), false, false) = (to.1, unlucky, apart) else {
            let wait = rng.nanos(self.plan.dial_timeout);
            later.push((
                now + wait,
                NetworkEvent::Failed {
                    from: from.0,
                    life: from.1,
                    to: to.0,
                },
            ));
            return;
        };
        let number = self.next;
        self.next += 1;
        let delay = rng.nanos(self.plan.delay);
        let end = |node, life| End {
            node,
            life,
            id: None,
            open: true,
        };
        let mut ways = [Way::default(), Way::default()];
        ways[0].opens = now + delay + 1;
        ways[1].opens = now + 1;
        self.links.insert(
            number,
            Link {
                ends: [end(from.0, from.1), end(to.0, to_life)],
                gates: <[Gate; 2]>::default(),
                ways,
                silence: 0,
            },
        );
        for (side, at) in [(0, now), (1, now + delay)] {
            later.push((at, NetworkEvent::Up { link: number, side }));
        }
    }

    /// Names the link at one end, unless it is gone; returns the other end's peer.
    pub(crate) fn up(&mut self, link: u64, side: usize, id: LinkId) -> Option<usize> {
        let link = self.links.get_mut(&link)?;
        if !link.ends[side].open {
            return None;
        }
        link.ends[side].id = Some(id);
        Some(link.ends[1 - side].node)
    }

    /// Returns the end that a frame or the news of an end is for, while it is open.
    pub(crate) fn end(&self, link: u64, side: usize) -> Option<End> {
        let end = self.links.get(&link)?.ends[side];
        end.open.then_some(end)
    }

    /// Returns what keeps early frames from an end.
    pub(crate) fn gate(&mut self, link: u64, side: usize) -> Option<&mut Gate> {
        Some(&mut self.links.get_mut(&link)?.gates[side])
    }

    /// Returns the peer at the other end of a link.
    pub(crate) fn far_end(&self, link: u64, side: usize) -> Option<usize> {
        Some(self.links.get(&link)?.ends[1 - side].node)
    }

    /// Returns true if `node` is to be told its round-trip times now, and starts the next interval.
    pub(crate) fn take_report_due(&mut self, now: u64, node: usize) -> bool {
        let due = now >= self.reports_due[node];
        if due {
            self.reports_due[node] = now + REPORT_INTERVAL;
        }
        due
    }

    /// Returns the round-trip time that QUIC would estimate at `side` of a link: the mean delay in
    /// both directions, and the wait in this side's bottleneck.
    pub(crate) fn round_trip(&self, now: u64, link: u64, side: usize) -> Option<Duration> {
        let link = self.links.get(&link)?;
        let rate = self.rates[link.ends[side].node][link.ends[1 - side].node];
        let queued = link.ways[side].bottleneck_delay(now, rate);
        let DurationRange { low, high } = self.plan.delay;
        Some(Duration::from_nanos(low + high + queued))
    }

    /// Returns true if `side` of a link is receiving from a sender whose queue is not empty.
    pub(crate) fn is_receiving_bulk(&self, now: u64, link: u64, side: usize) -> bool {
        self.links.get(&link).is_some_and(|link| {
            let (from, to) = (link.ends[1 - side], link.ends[side]);
            from.open && self.cuts[from.node][to.node] == 0 && link.ways[1 - side].free > now
        })
    }

    /// Sends a frame from `side` of a link.
    pub(crate) fn send(
        &mut self,
        now: u64,
        number: u64,
        side: usize,
        lane: Lane,
        sent: Sent,
        later: &mut Later,
    ) {
        let Some(link) = self.links.get_mut(&number) else {
            return;
        };
        let (from, to) = (link.ends[side].node, link.ends[1 - side].node);
        let weather = self.weather;
        let rng = &mut self.rng[from][to];
        if rng.chance(weather.loss) && !is_said_once(lane, &sent.frame) {
            return;
        }
        let rate = self.rates[from][to].max(1);
        let way = &mut link.ways[side];
        if self.cuts[from][to] > 0 {
            if !way.hold(lane, sent) {
                self.overflow(now, number, later);
            }
            return;
        }
        let leaves = way.enqueue(now, lane, sent.frame.len(), rate);
        if u128::from(way.free - now) * u128::from(rate) / 1_000_000_000 > u128::from(QUEUE_BYTES) {
            self.overflow(now, number, later);
            return;
        }
        let arrival = (leaves + rng.nanos(self.plan.delay)).max(way.opens);
        let Sent { frame, garbled } = sent;
        if garbled {
            // On the lanes that keep an order it may arrive a little later still.
            self.astray_until = self.astray_until.max(arrival + self.plan.delay.high);
        }
        let twice = rng.chance(weather.duplication);
        let astray = rng.chance(weather.reordering);
        let side = 1 - side;
        let link = number;
        let mut arrive = |at: u64, frame: Bytes| {
            let event = NetworkEvent::Arrive {
                link,
                side,
                lane,
                frame,
            };
            later.push((at, event));
        };
        let mut late = |rng: &mut Rng| {
            let lateness = rng.nanos(weather.lateness);
            // Without the queue in front of a slow way: that is nobody's fault.
            self.astray_until = (self.astray_until).max(now + self.plan.delay.high + lateness);
            arrival + lateness
        };
        if twice {
            arrive(late(rng), frame.clone());
        }
        if astray {
            arrive(late(rng), frame);
        } else if lane == Lane::Bulk {
            arrive(arrival, frame);
        } else {
            let last = way.lanes.entry(lane).or_insert(0);
            *last = arrival.max(*last + 1);
            arrive(*last, frame);
        }
    }

    /// Closes a link at one end; the other end hears of it, or notices by itself.
    pub(crate) fn close(
        &mut self,
        now: u64,
        number: u64,
        side: usize,
        code: Option<CloseCode>,
        later: &mut Later,
    ) {
        let Some(link) = self.links.get_mut(&number) else {
            return;
        };
        link.ends[side].open = false;
        let other = link.ends[1 - side];
        if !other.open {
            self.links.remove(&number);
            return;
        }
        let (from, to) = (link.ends[side].node, other.node);
        let rng = &mut self.rng[from][to];
        // A process that dies says nothing, and a cut way brings nothing: silence tells.
        let (wait, code) = if code.is_some() && self.cuts[from][to] == 0 {
            (rng.span(self.plan.delay), code)
        } else {
            (rng.span(self.plan.idle), None)
        };
        later.push((
            now + nanos(wait),
            NetworkEvent::Down {
                link: number,
                side: 1 - side,
                code,
            },
        ));
    }

    /// Takes the news that a link is gone at one end; returns that end if it was open.
    pub(crate) fn down(&mut self, number: u64, side: usize) -> Option<End> {
        let link = self.links.get_mut(&number)?;
        let end = link.ends[side];
        link.ends[side].open = false;
        if !link.ends[1 - side].open {
            self.links.remove(&number);
        }
        end.open.then_some(end)
    }

    /// Ends a link that was silent for too long.
    pub(crate) fn idle(&mut self, now: u64, number: u64, silence: u64, later: &mut Later) {
        if self
            .links
            .get(&number)
            .is_some_and(|link| link.silence == silence)
        {
            self.break_link(now, number, None, later);
        }
    }

    /// Breaks every link between two peers, as a reset of the path does.
    pub(crate) fn reset(&mut self, now: u64, one: usize, other: usize, later: &mut Later) {
        let between: Vec<u64> = self
            .links
            .iter()
            .filter(|(_, link)| link.joins(one, other))
            .map(|(number, _)| *number)
            .collect();
        for number in between {
            self.break_link(now, number, None, later);
        }
        // Until both have heard of it, what is said is lost with the links.
        self.astray_until = self.astray_until.max(now + self.plan.delay.high);
    }

    /// Closes every link of a peer whose process has ended, with what it says to the others.
    pub(crate) fn died(
        &mut self,
        now: u64,
        node: usize,
        life: u64,
        code: Option<CloseCode>,
        later: &mut Later,
    ) {
        let mine: Vec<(u64, usize)> = self
            .links
            .iter()
            .filter_map(|(number, link)| {
                let side = link
                    .ends
                    .iter()
                    .position(|end| end.node == node && end.life == life && end.open)?;
                Some((*number, side))
            })
            .collect();
        for (number, side) in mine {
            self.close(now, number, side, code, later);
        }
    }

    fn overflow(&mut self, now: u64, number: u64, later: &mut Later) {
        self.break_link(now, number, Some(CloseCode::Slow), later);
    }

    fn break_link(&mut self, now: u64, number: u64, code: Option<CloseCode>, later: &mut Later) {
        let Some(link) = self.links.get(&number) else {
            return;
        };
        let (from, to) = (link.ends[0].node, link.ends[1].node);
        for side in 0..2 {
            let wait = nanos(self.rng[from][to].span(self.plan.delay));
            later.push((
                now + wait,
                NetworkEvent::Down {
                    link: number,
                    side,
                    code,
                },
            ));
        }
    }
}

impl Way {
    /// Queues a frame on a way of `rate` bytes a second; returns when its last byte leaves.
    fn enqueue(&mut self, now: u64, lane: Lane, bytes: usize, rate: u64) -> u64 {
        let busy = transmission(bytes as u64, rate);
        let after_bottleneck = now + self.bottleneck_delay(now, rate);
        self.free = self.free.max(now) + busy;
        if lane != Lane::Control {
            return self.free;
        }
        self.control_free = self.control_free.max(after_bottleneck) + busy;
        self.control_free
    }

    /// Returns how long a packet that is sent now waits in the bottleneck's buffer.
    fn bottleneck_delay(&self, now: u64, rate: u64) -> u64 {
        let backlog = self.free.saturating_sub(now);
        backlog.min(transmission(BOTTLENECK_BYTES, rate))
    }

    /// Holds a frame until the way is mended; tells whether there was room.
    fn hold(&mut self, lane: Lane, sent: Sent) -> bool {
        self.held_bytes += sent.frame.len() as u64;
        self.held.push((lane, sent));
        self.held_bytes <= QUEUE_BYTES
    }
}

impl Link {
    fn joins(&self, one: usize, other: usize) -> bool {
        let nodes = (self.ends[0].node, self.ends[1].node);
        nodes == (one, other) || nodes == (other, one)
    }
}

/// Returns the nanoseconds that `bytes` take at `rate` bytes a second.
fn transmission(bytes: u64, rate: u64) -> u64 {
    (u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1))) as u64
}

/// Tells whether a frame says something that is not said again while the link stands.
fn is_said_once(lane: Lane, frame: &[u8]) -> bool {
    let once = |message: &Control| match message {
        Control::Prove(_) => true,
        Control::Group(envelope) => matches!(envelope.message, Message::Standing(_)),
        _ => false,
    };
    lane == Lane::Control && decode_control(frame).is_ok_and(|all| all.iter().any(once))
}
