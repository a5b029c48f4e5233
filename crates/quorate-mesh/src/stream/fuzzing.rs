//! Entry points for the fuzz targets. Not part of the API.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::PeerId;

use super::{
    buffer::Item,
    inbox::Inbox,
    send_queue::{Next, SendQueue, SlowConsumer},
    stats::ProducerId,
    wire::{self, Feedback, Position, Reply, Request, Start, Subscribe},
};

const PRODUCER: ProducerId = ProducerId {
    peer: PeerId([1; 32]),
    instance: 1,
};

const FIRST: Start = Start::Since {
    micros: 0,
    replay: false,
};

/// Returns a producer that has evicted some items and buffers others.
fn queue() -> SendQueue {
    let mut queue = SendQueue::new(500, SlowConsumer::DropOldest);
    for number in 0..8 {
        queue.push(Item {
            sent: Duration::from_millis(number.into()),
            subject: ["a.b", "c"][usize::from(number % 2)].into(),
            value: vec![number].into(),
        });
    }
    queue
}

/// Gives a producer a request followed by feedback. Returns true if it accepts the request.
pub fn stream_request(frame: &Bytes) -> bool {
    let (request, mut rest) = match wire::decode(frame) {
        Ok((Request::Subscribe(request), rest)) => (request, rest),
        other => return other.is_ok(),
    };
    let mut queue = queue();
    let Ok((session, _)) = queue.subscribe(PRODUCER.peer, &request, false) else {
        return false;
    };
    loop {
        let mut frames = 0;
        while let Next::Send(..) = queue.next(session) {
            frames += 1;
            assert!(frames <= queue.end(), "the session does not come to rest");
        }
        let Ok((Feedback::Ack { position, credit }, after)) = wire::decode(&rest) else {
            return true;
        };
        queue.acknowledge(session, position, credit);
        rest = after;
    }
}

/// Gives a consumer a producer's frame twice. Returns true if it accepts the frame.
pub fn stream_reply(frame: &Bytes) -> bool {
    let mut inbox = Inbox::new(1 << 20);
    inbox.subscribe(PRODUCER, FIRST);
    let accepted = inbox.receive(PRODUCER, &wire::encode(&Reply::Accepted(0)));
    assert_eq!(accepted, Ok(true));
    let [first, _] = [(); 2].map(|()| inbox.receive(PRODUCER, frame));
    while let Some(batch) = inbox.pop() {
        let mut records = &batch.records[..];
        while wire::take_record(&mut records).is_some() {}
        assert!(records.is_empty(), "an invalid record was queued");
    }
    first.is_ok()
}

fn subscribe(start: Start) -> Subscribe {
    Subscribe {
        producer: 1,
        consumer: 2,
        filters: "a.* x.>".to_owned(),
        start,
        credit: 1,
    }
}

/// Returns valid inputs of [`stream_request`], with names.
pub fn stream_request_samples() -> Vec<(String, Vec<u8>)> {
    let position = Position {
        sequence: 3,
        count: 2,
    };
    let skip = false;
    let ack = wire::encode(&Feedback::Ack {
        position,
        credit: 1_000,
    });
    let sample = |name: &str, start| {
        let request = wire::encode(&Request::Subscribe(subscribe(start)));
        (name.to_owned(), [&request[..], &ack].concat())
    };
    vec![
        sample("new", FIRST),
        sample("resume", Start::Resume { position, skip }),
    ]
}

/// Returns valid inputs of [`stream_reply`], with names.
pub fn stream_reply_samples() -> Vec<(String, Vec<u8>)> {
    let mut queue = queue();
    let subscribed = queue.subscribe(PRODUCER.peer, &subscribe(FIRST), false);
    let (session, _) = subscribed.expect("the request is valid");
    let mut samples = Vec::new();
    for name in ["items", "closed"] {
        if let Next::Send(reply, records, _) = queue.next(session) {
            let frame = [&wire::encode(&reply)[..], &records].concat();
            samples.push((name.to_owned(), frame));
        }
        queue.finish();
    }
    samples
}
