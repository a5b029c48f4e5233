//! An queue and inboxes, joined by connections that delay frames and break at any point.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;
use crate::{
    limits::STREAM_ITEM_OVERHEAD,
    stream::{ProducerId, RecvError, inbox::Inbox, wire::Feedback},
};

const PEER: PeerId = PeerId([1; 32]);
const PRODUCER: ProducerId = ProducerId {
    peer: PEER,
    instance: 1,
};
const FROM_START: Start = Start::Since {
    micros: 0,
    replay: false,
};
const CAPACITY: usize = 6 * (STREAM_ITEM_OVERHEAD + 9);
const WINDOW: usize = 600;

/// A consumer and its connection.
struct Remote {
    id: u64,
    filters: &'static str,
    inbox: Inbox,
    session: Option<Session>,
    in_flight: VecDeque<Bytes>,
    taken: Vec<Result<u64, RecvError>>,
}

impl Remote {
    fn new(id: u64, filters: &'static str) -> Self {
        Self {
            id,
            filters,
            inbox: Inbox::new(WINDOW),
            session: None,
            in_flight: VecDeque::new(),
            taken: Vec::new(),
        }
    }

    fn connect(&mut self, queue: &mut SendQueue, first: Start) {
        if self.session.is_none()
            && let Some((start, credit)) = self.inbox.subscribe(PRODUCER, first)
        {
            let request = Subscribe {
                producer: 1,
                consumer: self.id,
                filters: self.filters.to_owned(),
                start,
                credit,
            };
            let (session, start) = queue.subscribe(PEER, &request, false).unwrap();
            self.session = Some(session);
            self.in_flight = [wire::encode(&Reply::Accepted(start))].into();
        }
    }

    fn transmit(&mut self, queue: &mut SendQueue) {
        if let Some(Next::Send(reply, records, tail)) = self.session.map(|it| queue.next(it)) {
            let frame = [&wire::encode(&reply)[..], &records, &tail].concat();
            self.in_flight.push_back(frame.into());
        }
    }

    fn deliver(&mut self, queue: &mut SendQueue) {
        if let Some(frame) = self.in_flight.pop_front()
            && !self.inbox.receive(PRODUCER, &frame).unwrap()
        {
            self.cut(queue);
        }
    }

    fn acknowledge(&self, queue: &mut SendQueue) {
        if let (Some(session), Some(Feedback::Ack { position, credit })) =
            (self.session, self.inbox.feedback(PRODUCER))
        {
            queue.acknowledge(session, position, credit);
        }
    }

    fn take(&mut self) {
        let Some(batch) = self.inbox.pop() else {
            return;
        };
        self.taken.extend(batch.notice.map(Err));
        let mut records = &batch.records[..];
        while let Some((_, value)) = wire::take_record(&mut records) {
            let number = u64::from_le_bytes(*value.first_chunk().unwrap());
            self.taken.push(Ok(number));
        }
    }

    fn cut(&mut self, queue: &mut SendQueue) {
        if let Some(session) = self.session.take() {
            queue.disconnect(session, Duration::ZERO);
            self.inbox.disconnect(PRODUCER);
            self.in_flight.clear();
        }
    }

    fn settle(&mut self, queue: &mut SendQueue) {
        for _ in 0..50 {
            self.connect(queue, FROM_START);
            self.transmit(queue);
            self.deliver(queue);
            self.take();
            self.acknowledge(queue);
        }
    }

    /// Checks that the items and the notices account for exactly `wanted`, in order.
    fn check(&self, wanted: &[u64]) {
        let (mut next, mut at_least, mut at_most) = (0, 0, 0);
        for taken in self.taken.iter().chain([&Ok(u64::MAX)]) {
            match taken {
                Ok(number) => {
                    let index = wanted.partition_point(|it| it < number);
                    assert!(*number == u64::MAX || wanted.get(index) == Some(number));
                    let gap = index.checked_sub(next).expect("a duplicate") as u64;
                    assert!((at_least..=at_most).contains(&gap), "{:?}", self.taken);
                    (next, at_least, at_most) = (index + 1, 0, 0);
                }
                Err(notice) => {
                    at_most += notice.lost_items();
                    if !is_estimate(notice) {
                        at_least += notice.lost_items();
                    }
                }
            }
        }
    }
}

fn is_estimate(notice: &RecvError) -> bool {
    matches!(
        notice,
        RecvError::Missed { exact: false, .. } | RecvError::TooSlow { exact: false, .. }
    )
}

/// Sends the next number, at that many milliseconds.
fn push(queue: &mut SendQueue, subject: &str, size: usize) {
    let mut value = queue.end().to_le_bytes().to_vec();
    value.resize(size, 0);
    queue.push(Item {
        sent: Duration::from_millis(queue.end()),
        subject: subject.into(),
        value: value.into(),
    });
}

fn run(policy: SlowConsumer, expires: bool, steps: &[(u8, bool)]) {
    let mut queue = SendQueue::new(CAPACITY, policy);
    let mut remotes = [Remote::new(0, ""), Remote::new(1, "a")];
    let mut wanted = [Vec::new(), Vec::new()];
    for remote in &mut remotes {
        remote.connect(&mut queue, FROM_START);
    }
    for &(step, flag) in steps {
        let remote = &mut remotes[usize::from(flag)];
        match step {
            0..8 if queue.make_room() => {
                for numbers in &mut wanted[..=usize::from(flag)] {
                    numbers.push(queue.end());
                }
                let size = if step == 0 { LARGE_VALUE } else { 8 };
                push(&mut queue, if flag { "a" } else { "b" }, size);
            }
            8..12 => remote.transmit(&mut queue),
            12..16 => remote.deliver(&mut queue),
            16..19 => remote.acknowledge(&mut queue),
            19..22 => remote.take(),
            22..24 => remote.connect(&mut queue, FROM_START),
            24 => remote.cut(&mut queue),
            25 if expires => drop(queue.expire(Duration::ZERO, Duration::ZERO)),
            _ => {}
        }
        let largest = LARGE_VALUE + STREAM_ITEM_OVERHEAD + 1;
        assert!(queue.stats().buffered_bytes <= 2 * largest);
        assert!(remote.inbox.stats().queued_bytes <= 2 * WINDOW + largest + 256);
    }
    for (remote, wanted) in remotes.iter_mut().zip(&wanted) {
        remote.settle(&mut queue);
        remote.check(wanted);
        let mut notices = remote.taken.iter().filter_map(|it| it.as_ref().err());
        match policy {
            SlowConsumer::Block if !expires => assert_eq!(notices.next(), None),
            SlowConsumer::DropOldest if !expires => assert!(!notices.any(is_estimate)),
            _ => assert!(!remote.filters.is_empty() || !notices.any(is_estimate)),
        }
    }
    assert!(queue.is_delivered(queue.end()) && queue.make_room());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn every_item_arrives_once_and_in_order_or_is_counted_as_missed(
        policy in prop::sample::select(
            &[SlowConsumer::Block, SlowConsumer::DropOldest, SlowConsumer::Disconnect][..]
        ),
        expires: bool,
        steps in prop::collection::vec((0..26_u8, any::<bool>()), 0..300),
    ) {
        run(policy, expires, &steps);
    }
}

#[test]
fn a_new_consumer_starts_at_the_time_when_it_was_opened() {
    let taken = |millis: u64, replay| {
        let mut queue = SendQueue::new(CAPACITY, SlowConsumer::Block);
        (0..10).for_each(|_| push(&mut queue, "a", 8));
        let mut remote = Remote::new(0, "");
        let micros = millis * 1_000;
        remote.connect(&mut queue, Start::Since { micros, replay });
        remote.settle(&mut queue);
        let missed = remote.inbox.stats().missed;
        (missed, remote.taken.into_iter().find_map(Result::ok))
    };
    assert_eq!(taken(10, false), (0, None));
    assert_eq!(taken(8, false), (0, Some(8)));
    assert_eq!(taken(8, true), (0, Some(4)));
    assert_eq!(taken(3, false), (1, Some(4)));
    assert_eq!(taken(0, false), (4, Some(4)));
}

#[test]
fn items_that_a_stalled_consumer_does_not_select_never_block() {
    let mut queue = SendQueue::new(CAPACITY, SlowConsumer::Block);
    Remote::new(0, "a").connect(&mut queue, FROM_START);
    (0..100).for_each(|_| push(&mut queue, "b", 8));
    assert!(queue.make_room() && queue.is_delivered(100));
    (0..7).for_each(|_| push(&mut queue, "a", 8));
    assert!(!queue.make_room() && !queue.is_delivered(107));
}

#[test]
fn a_lost_consumer_blocks_only_until_it_expires() {
    let mut queue = SendQueue::new(CAPACITY, SlowConsumer::Block);
    let mut remote = Remote::new(0, "");
    remote.connect(&mut queue, FROM_START);
    remote.cut(&mut queue);
    (0..7).for_each(|_| push(&mut queue, "a", 8));
    let timeout = Duration::from_secs(10);
    assert_eq!(queue.expire(timeout / 2, timeout), Some(timeout));
    assert!(!queue.make_room());
    assert_eq!(queue.expire(timeout, timeout), None);
    assert!(queue.make_room());
    assert_eq!(queue.stats().unacknowledged, 7);
}

#[test]
fn a_producer_that_ignores_its_credit_is_refused() {
    let mut inbox = Inbox::new(WINDOW);
    inbox.subscribe(PRODUCER, FROM_START);
    let mut receive = |reply| inbox.receive(PRODUCER, &wire::encode(&reply));
    assert_eq!(receive(Reply::Accepted(0)), Ok(true));
    let advance = Advance {
        sequence: 0,
        missed: u64::MAX,
        exact: true,
    };
    let refused = (0..10).find_map(|_| receive(Reply::Items(advance)).err());
    assert_eq!(refused, Some(Violation("items without credit")));
}
