//! The uplinks and downlinks of hosts, which all links of a host share.
//!
//! A host is unlimited unless the scenario gives it a bandwidth. Frames from or to a limited host
//! pass here first, and then take the way of [`super::network`] like any other frame.
//!
//! A *flow* is one direction of a link. It sends its frames in segments, in the transport's order:
//! control frames, then entries, then bulk messages one after another. A segment waits in the
//! sender's uplink and then in the receiver's downlink. Each flow has at most [`WINDOW`] segments
//! in those two queues, so busy flows get equal shares, as under an ideal congestion controller.
//! Slow start and packet loss are not simulated.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::Lane;

use super::network::{Later, NetworkEvent, Sent, transmission};

/// The segments of one flow that wait in an uplink or a downlink. Control frames do not count.
const WINDOW: usize = 4;

/// The payload of a packet, and the bytes that its IP, UDP and QUIC headers add.
const PACKET: (u64, u64) = (1_400, 60);

/// Segments per second of a busy flow. A fast flow has segments of many packets, to save events.
const SEGMENTS_PER_SECOND: u64 = 400;

/// A link's number, and the side that sends.
pub(crate) type FlowId = (u64, usize);

/// The limits of all hosts, and the frames that wait for them.
#[derive(Debug)]
pub(crate) struct Bandwidth {
    /// Each host's uplink and downlink.
    hosts: Vec<[Queue; 2]>,
    flows: BTreeMap<FlowId, Flow>,
}

/// An uplink or a downlink.
#[derive(Clone, Copy, Debug, Default)]
struct Queue {
    /// Bytes per second, or `None` for no limit.
    rate: Option<u64>,
    /// When the last queued byte has passed.
    free: u64,
    carried: u64,
}

#[derive(Debug, Default)]
struct Flow {
    from: usize,
    to: usize,
    /// The frames of each priority, each with the number of its bytes that are in no segment yet.
    waiting: [VecDeque<(Lane, Sent, u64)>; 3],
    waiting_bytes: u64,
    /// The segments in the uplink, and those in the downlink.
    segments: [VecDeque<Segment>; 2],
}

#[derive(Debug)]
struct Segment {
    lane: Lane,
    bytes: u64,
    /// The frame that this segment completes.
    frame: Option<Sent>,
}

impl Bandwidth {
    pub(crate) fn new(hosts: usize) -> Self {
        Self {
            hosts: vec![[Queue::default(); 2]; hosts],
            flows: BTreeMap::new(),
        }
    }

    /// Sets the rates of a host's uplink and downlink. Queued segments keep their times.
    pub(crate) fn set(&mut self, host: usize, rates: [Option<u64>; 2]) {
        for (queue, rate) in self.hosts[host].iter_mut().zip(rates) {
            queue.rate = rate;
        }
    }

    /// Removes all limits. Returns when the queued segments have passed.
    pub(crate) fn lift(&mut self) -> u64 {
        let queues = self.hosts.iter_mut().flatten();
        queues.fold(0, |latest, queue| {
            queue.rate = None;
            latest.max(queue.free)
        })
    }

    /// Returns the bytes that have passed a host's uplink and its downlink.
    pub(crate) fn carried(&self, host: usize) -> [u64; 2] {
        self.hosts[host].map(|queue| queue.carried)
    }

    /// Returns the nanoseconds that a packet from one host to another would now wait.
    pub(crate) fn delay(&self, now: u64, from: usize, to: usize) -> u64 {
        let queues = [self.hosts[from][0], self.hosts[to][1]];
        queues.iter().map(|it| it.free.saturating_sub(now)).sum()
    }

    /// Returns true if the flow's frames must pass here. They also do after a limit has ended,
    /// while earlier frames still wait.
    pub(crate) fn applies(&self, id: FlowId, (from, to): (usize, usize)) -> bool {
        self.rate(from, to).is_some() || self.flows.contains_key(&id)
    }

    /// Queues a frame. Returns the bytes that now wait in its flow.
    pub(crate) fn push(
        &mut self,
        now: u64,
        (id, (from, to)): (FlowId, (usize, usize)),
        (lane, sent): (Lane, Sent),
        later: &mut Later,
    ) -> u64 {
        let flow = self.flows.entry(id).or_default();
        let bytes = sent.frame.len() as u64;
        let priority = match lane {
            Lane::Control => 0,
            Lane::Entries(_) => 1,
            Lane::Bulk => 2,
        };
        (flow.from, flow.to) = (from, to);
        flow.waiting[priority].push_back((lane, sent, bytes));
        flow.waiting_bytes += bytes;
        let waiting = flow.waiting_bytes;
        self.fill(now, id, later);
        waiting
    }

    /// Drops the frames of a flow that its sender has not begun to send.
    pub(crate) fn close(&mut self, id: FlowId) {
        if let Some(flow) = self.flows.get_mut(&id) {
            (flow.waiting, flow.waiting_bytes) = Default::default();
        }
    }

    /// Moves the flow's first segment from the uplink to the downlink.
    pub(crate) fn forward(&mut self, now: u64, id: FlowId, later: &mut Later) {
        if let Some(flow) = self.flows.get_mut(&id)
            && let Some(segment) = flow.segments[0].pop_front()
        {
            let at = self.hosts[flow.to][1].pass(now, segment.bytes);
            flow.segments[1].push_back(segment);
            later.push((at, NetworkEvent::Downlink(id)));
        }
    }

    /// Takes the flow's first segment from the downlink. Returns its lane, and the frame that it
    /// completes.
    pub(crate) fn finish(
        &mut self,
        now: u64,
        id: FlowId,
        later: &mut Later,
    ) -> Option<(Lane, Option<Sent>)> {
        let segment = self.flows.get_mut(&id)?.segments[1].pop_front()?;
        self.fill(now, id, later);
        if (self.flows.get(&id)).is_some_and(|it| it.segments.iter().all(VecDeque::is_empty)) {
            self.flows.remove(&id);
        }
        Some((segment.lane, segment.frame))
    }

    /// Returns the lower of the sender's uplink and the receiver's downlink.
    fn rate(&self, from: usize, to: usize) -> Option<u64> {
        let rates = [self.hosts[from][0].rate, self.hosts[to][1].rate];
        rates.into_iter().flatten().min()
    }

    /// Sends segments while the flow's window has room.
    fn fill(&mut self, now: u64, id: FlowId, later: &mut Later) {
        let rate = (self.flows.get(&id)).and_then(|flow| self.rate(flow.from, flow.to));
        let size = rate.map_or(u64::MAX, |it| (it / SEGMENTS_PER_SECOND).max(PACKET.0));
        let Some(flow) = self.flows.get_mut(&id) else {
            return;
        };
        while let Some(segment) = flow.next_segment(size) {
            let at = self.hosts[flow.from][0].pass(now, segment.bytes);
            flow.segments[0].push_back(segment);
            later.push((at, NetworkEvent::Uplink(id)));
        }
    }
}

impl Flow {
    /// Cuts a segment of at most `size` bytes from the first frame of the highest priority.
    fn next_segment(&mut self, size: u64) -> Option<Segment> {
        let sent = self.segments.iter().flatten();
        let is_full = sent.filter(|it| it.lane != Lane::Control).count() >= WINDOW;
        let open = if is_full { 1 } else { self.waiting.len() };
        let queue = self.waiting[..open].iter_mut().find(|it| !it.is_empty())?;
        let (lane, _, left) = queue.front_mut()?;
        let (lane, payload) = (*lane, size.min(*left));
        *left -= payload;
        self.waiting_bytes -= payload;
        let frame = (*left == 0).then(|| queue.pop_front()).flatten();
        Some(Segment {
            lane,
            bytes: payload + payload.div_ceil(PACKET.0) * PACKET.1,
            frame: frame.map(|(_, sent, _)| sent),
        })
    }
}

impl Queue {
    /// Queues `bytes`, and returns when they have passed.
    fn pass(&mut self, now: u64, bytes: u64) -> u64 {
        self.free = self.free.max(now) + self.rate.map_or(0, |rate| transmission(bytes, rate));
        self.carried += bytes;
        self.free
    }
}
