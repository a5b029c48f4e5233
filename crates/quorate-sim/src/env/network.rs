//! The simulated network: QUIC-like links, with optional faults.
//!
//! A link is a pair of endpoints. On a live link, each lane delivers its frames once and in order,
//! except that bulk frames may arrive in any order. Each direction (a *way*) has a bandwidth and a
//! send queue. Control frames overtake that queue, as with QUIC's stream priorities, but wait for
//! the bytes that are already in the bottleneck's buffer. A scenario can also limit the uplink and
//! the downlink that a host's links share; see [`super::bandwidth`].
//!
//! A cut way holds its frames, as retransmission would, and delivers them if it heals in time.
//! Otherwise each end notices after its own idle timeout.
//!
//! With [`PacketFaults`], a scenario can also lose, duplicate, reorder and delay single frames on a
//! live link. QUIC never does that, but the protocol need not rely on it, and a core that survives
//! these faults also survives a driver's mistakes. Two messages are never lost: `Prove` (the key
//! proof for a further group) and `Standing`. Each is sent once per link, and again only if it
//! changes. If one were lost, the receiver would ignore the sender in that group, or would not
//! learn of its other history, until the link closes. A `Hello` may be lost, because a link without
//! one is closed.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use quorate_core::{
    CloseCode, Lane, LinkId,
    wire::{Control, Message, decode_control},
};

use super::{
    bandwidth::{Bandwidth, FlowId},
    gate::Gate,
};
use crate::{
    scenario::{network_plan::NetworkPlan, packet_faults::PacketFaults},
    util::{
        clock::nanos,
        rng::{DurationRange, Rng},
    },
};

/// The most bytes queued in one direction before the link is closed, as in the driver.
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
    /// The number of the peer's start that owns this end.
    pub(crate) process: u64,
    /// The peer's id for the link, or `None` until the peer has been told of the link.
    pub(crate) id: Option<LinkId>,
    /// Whether the peer still considers the link open.
    open: bool,
}

#[derive(Debug)]
struct Link {
    ends: [End; 2],
    gates: [Gate; 2],
    ways: [Way; 2],
    /// Changes when the link is cut or healed, which invalidates earlier idle timeouts.
    silence: u64,
}

/// One direction of a link; way 0 leads from end 0 to end 1.
#[derive(Debug, Default)]
struct Way {
    /// When the last frame of each lane arrives.
    lanes: BTreeMap<Lane, u64>,
    /// When the last queued byte has been transmitted.
    free: u64,
    /// When the last queued control frame has been transmitted.
    control_free: u64,
    /// The earliest arrival time: just after the receiver has been told of the link.
    opens: u64,
    /// Until when entries, and until when chunks, are known to be in transmission.
    busy: [u64; 2],
    held: Vec<(Lane, Sent)>,
    held_bytes: u64,
}

/// A frame, and whether it is garbled, so that the receiver may close the link.
#[derive(Clone, Debug)]
pub(crate) struct Sent {
    pub(crate) frame: Bytes,
    pub(crate) garbled: bool,
}

/// A scheduled network event.
#[derive(Debug)]
pub(crate) enum NetworkEvent {
    /// A dial reaches its target, and then succeeds or fails.
    Dial {
        from: usize,
        process: u64,
        to: usize,
    },
    /// The dialer learns that its dial has failed.
    Failed {
        from: usize,
        process: u64,
        to: usize,
    },
    /// An end learns that the link is up.
    Up { link: u64, side: usize },
    /// A frame arrives.
    Arrive {
        link: u64,
        side: usize,
        lane: Lane,
        frame: Bytes,
    },
    /// An end learns that the link is down.
    Down {
        link: u64,
        side: usize,
        code: Option<CloseCode>,
    },
    /// A segment of a flow has passed its sender's uplink.
    Uplink(FlowId),
    /// A segment of a flow has passed its receiver's downlink.
    Downlink(FlowId),
    /// An idle timeout expires, unless the link has healed since.
    Idle { link: u64, silence: u64 },
}

/// Events to schedule, each with its time.
pub(crate) type Later = Vec<(u64, NetworkEvent)>;

/// All links, and the current conditions between each pair of peers.
#[derive(Debug)]
pub(crate) struct Network {
    plan: NetworkPlan,
    weather: PacketFaults,
    no_dials: u32,
    links: BTreeMap<u64, Link>,
    next: u64,
    cuts: Vec<Vec<u32>>,
    rates: Vec<Vec<u64>>,
    pub(crate) hosts: Bandwidth,
    rng: Vec<Vec<Rng>>,
    /// When each peer is told the round-trip times of its links next.
    reports_due: Vec<u64>,
    /// See [`Self::astray_until`].
    astray_until: u64,
    /// Whether packet faults were ever enabled.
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
            hosts: Bandwidth::new(peers),
            rng,
            reports_due: vec![0; peers],
            astray_until: 0,
            was_foul: plan.weather != PacketFaults::FAIR,
            plan,
        }
    }

    /// Returns when the after-effects of past faults end. By then, all delayed, duplicated and
    /// garbled frames have arrived, as have those queued on a throttled way, and both ends of each
    /// reset link have noticed.
    pub(crate) fn astray_until(&self) -> u64 {
        self.astray_until
    }

    /// Returns true if packet faults, which QUIC would hide, were ever enabled.
    pub(crate) fn was_foul(&self) -> bool {
        self.was_foul
    }

    /// Permanently ends all packet faults, dial failures, cuts and bandwidth limits.
    pub(crate) fn heal(&mut self, now: u64, later: &mut Later) {
        self.weather = PacketFaults::FAIR;
        self.plan.weather = PacketFaults::FAIR;
        self.no_dials = 0;
        if let Some(drained) = Some(self.hosts.lift()).filter(|at| *at > now) {
            self.astray_until = self.astray_until.max(drained + self.plan.delay.high);
        }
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

    /// Sets the packet faults. `None` restores those of the plan.
    pub(crate) fn set_packet_faults(&mut self, weather: Option<PacketFaults>) {
        self.weather = weather.unwrap_or(self.plan.weather);
        self.was_foul |= self.weather != PacketFaults::FAIR;
    }

    /// Makes `chance` dials of a million fail.
    pub(crate) fn set_no_dials(&mut self, chance: u32) {
        self.no_dials = chance;
    }

    /// Sets the bytes per second from one peer to another. `None` restores the plan's rate.
    ///
    /// Frames that are already queued keep their arrival times.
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

    /// Adds a cut from one peer to another. Cuts are counted, so faults can overlap.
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

    /// Removes one cut. After the last one, the held frames are sent.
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
                self.transmit(now, (number, side), lane, sent, later);
            }
        }
    }

    /// Starts a dial.
    pub(crate) fn dial(
        &mut self,
        now: u64,
        from: usize,
        process: u64,
        to: usize,
        later: &mut Later,
    ) {
        let there = self.rng[from][to].span(self.plan.delay);
        let back = self.rng[to][from].span(self.plan.delay);
        later.push((
            now + nanos(there + back),
            NetworkEvent::Dial { from, process, to },
        ));
    }

    /// Decides whether a dial succeeds. Each side is a peer and the number of its start, which is
    /// `None` if the target is not running.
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
        let (Some(to_start), false, false) = (to.1, unlucky, apart) else {
            let wait = rng.nanos(self.plan.dial_timeout);
            later.push((
                now + wait,
                NetworkEvent::Failed {
                    from: from.0,
                    process: from.1,
                    to: to.0,
                },
            ));
            return;
        };
        let number = self.next;
        self.next += 1;
        let delay = rng.nanos(self.plan.delay);
        let end = |node, process| End {
            node,
            process,
            id: None,
            open: true,
        };
        let mut ways = [Way::default(), Way::default()];
        ways[0].opens = now + delay + 1;
        ways[1].opens = now + 1;
        self.links.insert(
            number,
            Link {
                ends: [end(from.0, from.1), end(to.0, to_start)],
                gates: <[Gate; 2]>::default(),
                ways,
                silence: 0,
            },
        );
        for (side, at) in [(0, now), (1, now + delay)] {
            later.push((at, NetworkEvent::Up { link: number, side }));
        }
    }

    /// Assigns the link's id at one end, and returns the other end's peer. Returns `None` if this
    /// end has closed.
    pub(crate) fn up(&mut self, link: u64, side: usize, id: LinkId) -> Option<usize> {
        let link = self.links.get_mut(&link)?;
        if !link.ends[side].open {
            return None;
        }
        link.ends[side].id = Some(id);
        Some(link.ends[1 - side].node)
    }

    /// Returns one end of a link, if it is open.
    pub(crate) fn end(&self, link: u64, side: usize) -> Option<End> {
        let end = self.links.get(&link)?.ends[side];
        end.open.then_some(end)
    }

    /// Returns the gate at one end of a link.
    pub(crate) fn gate(&mut self, link: u64, side: usize) -> Option<&mut Gate> {
        Some(&mut self.links.get_mut(&link)?.gates[side])
    }

    /// Returns the peer at the other end of a link.
    pub(crate) fn far_end(&self, link: u64, side: usize) -> Option<usize> {
        Some(self.links.get(&link)?.ends[1 - side].node)
    }

    /// If `node` is to be told of its links now, starts the next interval and returns the time of
    /// the previous report.
    pub(crate) fn take_report_due(&mut self, now: u64, node: usize) -> Option<u64> {
        let due = self.reports_due[node];
        (now >= due).then(|| {
            self.reports_due[node] = now + REPORT_INTERVAL;
            due.saturating_sub(REPORT_INTERVAL)
        })
    }

    /// Returns whether entries and whether chunks were arriving at `side` of a link after `since`.
    pub(crate) fn arriving(&self, since: u64, link: u64, side: usize) -> [bool; 2] {
        self.links.get(&link).map_or([false; 2], |link| {
            let (from, to) = (link.ends[1 - side], link.ends[side]);
            let is_open = from.open && self.cuts[from.node][to.node] == 0;
            link.ways[1 - side]
                .busy
                .map(|until| is_open && until > since)
        })
    }

    /// Returns the round-trip time that QUIC would estimate at `side` of a link: the mean delay in
    /// both directions, and the wait in this side's bottleneck.
    pub(crate) fn round_trip(&self, now: u64, link: u64, side: usize) -> Option<Duration> {
        let link = self.links.get(&link)?;
        let (here, there) = (link.ends[side].node, link.ends[1 - side].node);
        let queued = link.ways[side].bottleneck_delay(now, self.rates[here][there])
            + self.hosts.delay(now, here, there)
            + self.hosts.delay(now, there, here);
        let DurationRange { low, high } = self.plan.delay;
        Some(Duration::from_nanos(low + high + queued))
    }

    /// Returns true if `side` of a link is receiving from a sender whose queue is not empty.
    pub(crate) fn is_receiving_bulk(&self, now: u64, number: u64, side: usize) -> bool {
        self.links.get(&number).is_some_and(|link| {
            let (from, to) = (link.ends[1 - side], link.ends[side]);
            let way = &link.ways[1 - side];
            let is_shared = self.hosts.applies((number, 1 - side), (from.node, to.node));
            let is_recent = |until: &u64| is_shared && *until + REPORT_INTERVAL > now;
            let is_busy = way.free > now || way.busy.iter().any(is_recent);
            from.open && self.cuts[from.node][to.node] == 0 && is_busy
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
        let Some(link) = self.links.get(&number) else {
            return;
        };
        let (flow, hosts) = (
            (number, side),
            (link.ends[side].node, link.ends[1 - side].node),
        );
        if !self.hosts.applies(flow, hosts) {
            self.transmit(now, flow, lane, sent, later);
        } else if self.hosts.push(now, (flow, hosts), (lane, sent), later) > QUEUE_BYTES {
            self.overflow(now, number, later);
        }
    }

    /// Handles [`NetworkEvent::Downlink`].
    pub(crate) fn leave_downlink(&mut self, now: u64, flow: FlowId, later: &mut Later) {
        let Some((lane, sent)) = self.hosts.finish(now, flow, later) else {
            return;
        };
        if let Some(link) = self.links.get_mut(&flow.0) {
            link.ways[flow.1].note_busy(lane, now);
        }
        if let Some(sent) = sent {
            self.transmit(now, flow, lane, sent, later);
        }
    }

    /// Puts a frame on its way, after any limits of the hosts.
    fn transmit(&mut self, now: u64, flow: FlowId, lane: Lane, sent: Sent, later: &mut Later) {
        let (number, side) = flow;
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
            // On an ordered lane, the frame may arrive slightly later than `arrival`.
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
            // This excludes the queueing delay of a slow way, which is not a fault.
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

    /// Closes a link at one end. The other end receives the close code or times out.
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
        self.hosts.close((number, side));
        let other = link.ends[1 - side];
        if !other.open {
            self.links.remove(&number);
            return;
        }
        let (from, to) = (link.ends[side].node, other.node);
        let rng = &mut self.rng[from][to];
        // A crashed process sends no close, and a cut way delivers none, so the other end times
        // out.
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

    /// Marks one end of a link as down. Returns that end if it was open.
    pub(crate) fn down(&mut self, number: u64, side: usize) -> Option<End> {
        let link = self.links.get_mut(&number)?;
        let end = link.ends[side];
        link.ends[side].open = false;
        self.hosts.close((number, side));
        if !link.ends[1 - side].open {
            self.links.remove(&number);
        }
        end.open.then_some(end)
    }

    /// Closes a link whose idle timeout has expired.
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
        // Frames are lost until both ends have noticed the reset.
        self.astray_until = self.astray_until.max(now + self.plan.delay.high);
    }

    /// Closes every link of a peer whose process has ended. `code` is its close code, if it sent
    /// one.
    pub(crate) fn died(
        &mut self,
        now: u64,
        node: usize,
        process: u64,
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
                    .position(|end| end.node == node && end.process == process && end.open)?;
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
            self.note_busy(lane, self.free);
            return self.free;
        }
        self.control_free = self.control_free.max(after_bottleneck) + busy;
        self.control_free
    }

    /// Records that data of `lane` is in transmission until `until`.
    fn note_busy(&mut self, lane: Lane, until: u64) {
        if lane != Lane::Control {
            self.busy[usize::from(lane == Lane::Bulk)] = until;
        }
    }

    /// Returns how long a packet that is sent now waits in the bottleneck's buffer.
    fn bottleneck_delay(&self, now: u64, rate: u64) -> u64 {
        let backlog = self.free.saturating_sub(now);
        backlog.min(transmission(BOTTLENECK_BYTES, rate))
    }

    /// Holds a frame until the cut heals. Returns false if the queue overflows.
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
pub(super) fn transmission(bytes: u64, rate: u64) -> u64 {
    (u128::from(bytes) * 1_000_000_000 / u128::from(rate.max(1))) as u64
}

/// Returns true if a frame contains a message that is sent only once per link.
pub(crate) fn is_said_once(lane: Lane, frame: &[u8]) -> bool {
    let once = |message: &Control| match message {
        Control::Prove(_) => true,
        Control::Group(envelope) => matches!(envelope.message, Message::Standing(_)),
        _ => false,
    };
    lane == Lane::Control && decode_control(frame).is_ok_and(|all| all.iter().any(once))
}
