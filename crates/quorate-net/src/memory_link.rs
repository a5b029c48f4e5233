//! An in-process link between two peers, with its lanes.
//!
//! A frame is passed to the other peer's event queue without being copied. The link keeps the
//! guarantees of a QUIC link: lanes are ordered, only the handshake of an unauthenticated peer is
//! read, queues are bounded in bytes, and invalid input closes only this link.
//!
//! ```text
//! stage of an end        frames delivered to its peer
//! NotStarted             none: its LinkUp is not queued yet
//! Handshake              the first control frame, and the following ones that fit
//! Held                   none, until the other peer is marked as authenticated
//! Open                   all
//! Over                   none
//! ```
//!
//! Bytes count against their lane from the send until the other driver takes them. This one bound
//! replaces QUIC's queue, window and inbox, so a hung peer loses its link once a lane is full.
//!
//! Between simulated hosts, frames and the closure travel through the ends' channels.
//!
//! Invariant: an end delivers nothing before its LinkUp or after its LinkDown. The stage ensures
//! both, because stage changes and deliveries happen under the end's lock.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use quorate_core::{CloseCode, GroupId, Lane, LinkId, PeerId};
use quorate_env::unstable::{Channel, Priority};
use tokio::sync::{oneshot, watch};

use crate::{
    address::Address,
    codes::{self, Closing},
    deframer::{FrameFault, HEAD},
    inbox::{Charge, Event, Inbox, Undelivered},
    introduction,
    limits::{
        BULK_QUEUE, CONTROL_QUEUE, ENTRIES_LANES, ENTRIES_QUEUE, FRAME_OVERHEAD, HANDSHAKE,
        HELLO_FRAME, INTRODUCTION, INTRODUCTION_QUEUE,
    },
    link::{LinkStats, SendError, frame_limit},
    reader::Fault,
    simulated::Channels,
};

/// The state that both ends share.
#[derive(Debug)]
struct MemoryLink {
    ends: [End; 2],
    channels: Channels,
}

/// One peer's receiving side of a link.
#[derive(Debug)]
struct End {
    link: LinkId,
    owner: PeerId,
    inbox: Inbox,
    /// Whether the other peer has authenticated to this one.
    proven: AtomicBool,
    /// Tells the link's task that the other peer has authenticated.
    gate: Mutex<Option<oneshot::Sender<()>>>,
    intake: Mutex<Intake>,
    /// The side whose closure this end learned of first, and its reason.
    closing: watch::Sender<Option<(usize, Closing, String)>>,
}

#[derive(Debug)]
struct Intake {
    stage: Stage,
    /// The handshake bytes that an unauthenticated peer may still deliver.
    left: usize,
    /// Frames and introductions that were sent but not delivered yet, in order.
    waiting: VecDeque<Waiting>,
    /// Whether something was sent since the last flush.
    fresh: bool,
    control: Arc<AtomicUsize>,
    bulk: Arc<AtomicUsize>,
    introductions: Arc<AtomicUsize>,
    entries: BTreeMap<GroupId, Arc<AtomicUsize>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    NotStarted,
    Handshake,
    Held,
    Open,
    Over,
}

#[derive(Debug)]
enum Waiting {
    Frames {
        lane: Lane,
        frames: Vec<Bytes>,
        charge: Charge,
    },
    Introduced {
        peers: Vec<(PeerId, Vec<Address>)>,
        charge: Charge,
    },
}

/// One peer's handle to a link.
#[derive(Clone, Debug)]
pub(crate) struct LinkEnd {
    shared: Arc<MemoryLink>,
    /// Which end is this peer's.
    side: usize,
}

/// The parameters of one end of a new link.
pub(crate) struct Socket {
    pub(crate) link: LinkId,
    pub(crate) owner: PeerId,
    pub(crate) inbox: Inbox,
}

/// Creates a link between two peers. Each end comes with a receiver that completes when the other
/// peer has authenticated.
pub(crate) fn pair(
    sockets: [Socket; 2],
    channels: Channels,
) -> [(LinkEnd, oneshot::Receiver<()>); 2] {
    let [(one, at_one), (other, at_other)] = sockets.map(End::new);
    let shared = Arc::new(MemoryLink {
        ends: [one, other],
        channels,
    });
    for (side, channel) in shared.channels.iter().flatten().enumerate() {
        let link = Arc::clone(&shared);
        let lost = move || link.ends[side].close((side, Closing::Aborted, "timed out".to_owned()));
        channel.on_lost(Box::new(lost));
    }
    let link_end = |side| LinkEnd {
        shared: Arc::clone(&shared),
        side,
    };
    [(link_end(0), at_one), (link_end(1), at_other)]
}

impl End {
    fn new(socket: Socket) -> (Self, oneshot::Receiver<()>) {
        let (open, gate) = oneshot::channel();
        let end = Self {
            link: socket.link,
            owner: socket.owner,
            inbox: socket.inbox,
            proven: AtomicBool::new(false),
            gate: Mutex::new(Some(open)),
            closing: watch::Sender::new(None),
            intake: Mutex::new(Intake {
                stage: Stage::NotStarted,
                left: HANDSHAKE,
                waiting: VecDeque::new(),
                fresh: false,
                control: Arc::default(),
                bulk: Arc::default(),
                introductions: Arc::default(),
                entries: BTreeMap::new(),
            }),
        };
        (end, gate)
    }

    fn lock(&self) -> MutexGuard<'_, Intake> {
        self.intake
            .lock()
            .expect("nothing panics while it holds an end of a link")
    }

    fn close(&self, closing: (usize, Closing, String)) {
        let mut intake = self.lock();
        intake.stage = Stage::Over;
        intake.waiting.clear();
        self.closing.send_modify(|first| {
            first.get_or_insert(closing);
        });
    }

    /// Delivers the waiting frames that the current stage allows.
    fn flush(&self, intake: &mut Intake) -> Result<(), Fault> {
        intake.fresh = false;
        while intake.stage == Stage::Handshake {
            match intake.take_handshake()? {
                Some(frame) => self.pass(frame)?,
                None => break,
            }
        }
        if intake.stage == Stage::Open {
            for waiting in intake.waiting.drain(..) {
                self.pass(waiting)?;
            }
        }
        Ok(())
    }

    fn pass(&self, waiting: Waiting) -> Result<(), Fault> {
        let link = self.link;
        match waiting {
            Waiting::Frames {
                lane,
                frames,
                charge,
            } => self.inbox.pass_frames(link, lane, frames, charge)?,
            Waiting::Introduced { peers, charge } => {
                let event = Event::Introduced { link, peers };
                self.inbox.pass_event(event, charge)?;
            }
        }
        Ok(())
    }
}

impl Intake {
    /// Appends a frame to the waiting ones. Returns true if it is the first since the last flush.
    fn push(&mut self, lane: Lane, frame: Bytes) -> Result<bool, SendError> {
        if self.stage == Stage::Over {
            return Err(SendError::Down);
        }
        let (cost, bound) = (frame.len() + FRAME_OVERHEAD, bound(lane));
        match self.waiting.back_mut() {
            Some(Waiting::Frames {
                lane: last,
                frames,
                charge,
            }) if *last == lane => {
                if !charge.grow(cost, bound) {
                    return Err(SendError::Slow);
                }
                frames.push(frame);
            }
            _ => {
                let mut charge = Charge::none(self.kept(lane)?);
                if !charge.grow(cost, bound) {
                    return Err(SendError::Slow);
                }
                let frames = vec![frame];
                self.waiting.push_back(Waiting::Frames {
                    lane,
                    frames,
                    charge,
                });
            }
        }
        Ok(!std::mem::replace(&mut self.fresh, true))
    }

    /// Returns the byte counter of a lane.
    fn kept(&mut self, lane: Lane) -> Result<&Arc<AtomicUsize>, SendError> {
        match lane {
            Lane::Control => Ok(&self.control),
            Lane::Bulk => Ok(&self.bulk),
            Lane::Entries(group) => {
                if self.entries.len() >= ENTRIES_LANES && !self.entries.contains_key(&group) {
                    return Err(SendError::TooManyLanes);
                }
                Ok(self.entries.entry(group).or_default())
            }
        }
    }

    /// Takes the next frame of an unauthenticated peer's handshake, if there is one within the
    /// limits.
    fn take_handshake(&mut self) -> Result<Option<Waiting>, FrameFault> {
        for (at, waiting) in self.waiting.iter_mut().enumerate() {
            let Waiting::Frames {
                lane: Lane::Control,
                frames,
                charge,
            } = waiting
            else {
                continue;
            };
            let (len, limit) = (frames[0].len(), HELLO_FRAME);
            if self.left == HANDSHAKE && len > limit {
                return Err(FrameFault::TooLarge { len, limit });
            }
            let Some(left) = self.left.checked_sub(HEAD + len) else {
                self.stage = Stage::Held;
                return Ok(None);
            };
            self.left = left;
            let frame = frames.remove(0);
            let charge = charge.split(len + FRAME_OVERHEAD);
            if frames.is_empty() {
                self.waiting.remove(at);
            }
            return Ok(Some(Waiting::Frames {
                lane: Lane::Control,
                frames: vec![frame],
                charge,
            }));
        }
        Ok(None)
    }

    fn bytes(&self) -> usize {
        let own = [&self.control, &self.bulk, &self.introductions];
        let all = own.into_iter().chain(self.entries.values());
        all.map(|kept| kept.load(Ordering::Relaxed)).sum()
    }
}

/// Returns the limit of a lane's queue, in bytes.
fn bound(lane: Lane) -> usize {
    match lane {
        Lane::Control => CONTROL_QUEUE,
        Lane::Entries(_) => ENTRIES_QUEUE,
        Lane::Bulk => BULK_QUEUE,
    }
}

impl From<Undelivered> for Fault {
    fn from(why: Undelivered) -> Self {
        let code = match why {
            Undelivered::DriverGone => CloseCode::Shutdown,
            Undelivered::Full => CloseCode::Slow,
        };
        Self::code(code, code.reason().to_owned())
    }
}

impl LinkEnd {
    fn mine(&self) -> &End {
        &self.shared.ends[self.side]
    }

    fn other(&self) -> &End {
        &self.shared.ends[1 - self.side]
    }

    /// Returns the link's id on this peer.
    pub(crate) fn link(&self) -> LinkId {
        self.mine().link
    }

    /// Returns the peer at the other end.
    pub(crate) fn peer(&self) -> PeerId {
        self.other().owner
    }

    /// Queues a frame without waiting. Returns true if the caller must [`Self::flush`] the link.
    pub(crate) fn send(&self, lane: Lane, frame: Bytes) -> Result<bool, SendError> {
        let (len, limit) = (frame.len(), frame_limit(lane));
        if len == 0 || len > limit {
            return Err(SendError::BadLength { len, limit });
        }
        if lane != Lane::Control && !self.mine().proven.load(Ordering::Acquire) {
            return Err(SendError::Stranger);
        }
        let pushed = match self.channel() {
            Some(_) => self.send_simulated(lane, frame).map(|()| false),
            None => self.other().lock().push(lane, frame),
        };
        if pushed == Err(SendError::Slow) {
            let reason = codes::slow(lane);
            self.close(Closing::Core(CloseCode::Slow), reason);
        }
        pushed
    }

    fn channel(&self) -> Option<&Arc<dyn Channel>> {
        Some(&self.shared.channels.as_ref()?[self.side])
    }

    fn send_simulated(&self, lane: Lane, frame: Bytes) -> Result<(), SendError> {
        if self.mine().lock().stage == Stage::Over {
            return Err(SendError::Down);
        }
        let mut charge = Charge::none(self.other().lock().kept(lane)?);
        if !charge.grow(frame.len() + FRAME_OVERHEAD, bound(lane)) {
            return Err(SendError::Slow);
        }
        let priority = match lane {
            Lane::Control => Priority::Control,
            Lane::Entries(_) => Priority::Entries,
            Lane::Bulk => Priority::Bulk,
        };
        let frames = vec![frame.clone()];
        self.deliver(
            priority,
            &frame,
            Waiting::Frames {
                lane,
                frames,
                charge,
            },
        );
        Ok(())
    }

    /// Passes a message to the other end: at once, or when its channel has carried it.
    fn deliver(&self, priority: Priority, payload: &[u8], message: Waiting) {
        let (link, side) = (Arc::clone(&self.shared), 1 - self.side);
        let arrive = move || {
            link.change(side, |intake| {
                if intake.stage != Stage::Over {
                    intake.waiting.push_back(message);
                }
            });
        };
        match self.channel() {
            Some(channel) => channel.send(priority, payload, Box::new(arrive)),
            None => arrive(),
        }
    }

    /// Delivers the queued frames that the other end's stage allows.
    pub(crate) fn flush(&self) {
        self.shared.change(1 - self.side, |_| {});
    }

    /// Sends an introduction. Drops it if the queue is full or the peer has not authenticated.
    pub(crate) fn introduce(&self, list: &[u8]) {
        let proven = self.mine().proven.load(Ordering::Acquire);
        if list.is_empty() || list.len() > INTRODUCTION || !proven {
            return;
        }
        let Some(peers) = introduction::decode(list) else {
            return;
        };
        let intake = self.other().lock();
        let mut charge = Charge::none(&intake.introductions);
        let fits = charge.grow(list.len(), INTRODUCTION_QUEUE);
        drop(intake);
        if fits {
            self.deliver(
                Priority::Control,
                list,
                Waiting::Introduced { peers, charge },
            );
        }
    }

    /// Starts to deliver the other peer's frames. Called once the [`Event::LinkUp`] is queued.
    pub(crate) fn begin(&self) {
        let proven = &self.mine().proven;
        self.shared.change(self.side, |intake| {
            // The driver may already have authenticated the peer.
            match (intake.stage, proven.load(Ordering::Acquire)) {
                (Stage::NotStarted, true) => intake.stage = Stage::Open,
                (Stage::NotStarted, false) => intake.stage = Stage::Handshake,
                _ => {}
            }
        });
    }

    /// Marks the other peer as authenticated, which lifts the handshake limits.
    pub(crate) fn authenticate(&self) {
        let end = self.mine();
        end.proven.store(true, Ordering::Release);
        self.shared.change(self.side, |intake| {
            if matches!(intake.stage, Stage::Handshake | Stage::Held) {
                intake.stage = Stage::Open;
            }
        });
        let gate = end.gate.lock();
        let gate = gate.expect("nothing panics while it holds the gate").take();
        if let Some(gate) = gate {
            // The send fails only if the link is already closing, which an event reports.
            gate.send(()).unwrap_or_default();
        }
    }

    /// Closes the link at once. Undelivered frames are lost, and only the first reason is kept.
    pub(crate) fn close(&self, closing: Closing, reason: String) {
        self.shared.close(self.side, closing, reason);
    }

    /// Waits until the link is closed, and returns the code and the reason for this peer. Nothing
    /// is delivered afterwards.
    pub(crate) async fn closed(&self) -> (Option<CloseCode>, String) {
        let mut closing = self.mine().closing.subscribe();
        // The wait cannot fail, because `self` keeps the sender alive.
        drop(closing.wait_for(Option::is_some).await);
        match &*closing.borrow() {
            Some((side, closing, reason)) if *side == self.side => (closing.core(), reason.clone()),
            Some((_, closing, reason)) => codes::decode_close(closing.number(), reason),
            None => (None, String::new()),
        }
    }

    pub(crate) fn stats(&self) -> LinkStats {
        let traffic = self.channel().map(|it| it.traffic());
        let [control, entries, bulk] = traffic.unwrap_or_default().received;
        LinkStats {
            link: self.mine().link,
            peer: self.peer(),
            proven: self.mine().proven.load(Ordering::Acquire),
            round_trip: traffic.map(|it| it.round_trip),
            received: control + entries + bulk,
            received_entries: entries,
            received_bulk: bulk,
            queued: self.other().lock().bytes(),
        }
    }
}

impl MemoryLink {
    /// Applies `change` to an end, and delivers what its stage then allows. If the delivery fails
    /// or breaks a limit, that end closes the link.
    fn change(self: &Arc<Self>, side: usize, change: impl FnOnce(&mut Intake)) {
        let end = &self.ends[side];
        let passed = {
            let mut intake = end.lock();
            change(&mut intake);
            end.flush(&mut intake)
        };
        if let Err(Fault::Broken(closing, reason)) = passed {
            self.close(side, closing, reason);
        }
    }

    fn close(self: &Arc<Self>, side: usize, closing: Closing, reason: String) {
        self.ends[side].close((side, closing, reason.clone()));
        let link = Arc::clone(self);
        let arrive = move || {
            link.ends[1 - side].close((side, closing, reason));
            link.channels.iter().for_each(|it| it[1 - side].close());
        };
        let Some(channels) = &self.channels else {
            return arrive();
        };
        channels[side].send(Priority::Control, &[], Box::new(arrive));
        channels[side].close();
    }
}
