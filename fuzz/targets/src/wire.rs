//! Frames of each lane, as the core reads them.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_core::{
    Cursor, Digest, Index, Lane, Member, PeerId,
    wire::{
        BulkChunk, Control, DelegatedAppend, Envelope, Message, Replayed, Replication, decode_bulk,
        decode_control, decode_replication, encode_bulk, encode_control, encode_replication,
    },
};

use crate::{
    cluster::Sent,
    limits::{BULK, CONTROL, ENTRIES},
    scene::conversation,
};

/// Reads a control frame; what it says can be written and read again.
pub(crate) fn control(frame: &[u8]) -> bool {
    let Ok(messages) = CONTROL.hold(frame.len(), || decode_control(frame)) else {
        return false;
    };
    let mut again = Vec::new();
    encode_control(&messages, |frame| {
        again.extend(decode_control(&frame).expect("what was written can be read"));
    });
    assert_eq!(again, messages);
    true
}

/// Reads an entries frame; what it says can be written and read again.
pub(crate) fn entries(frame: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(frame);
    let Ok((address, message)) = ENTRIES.hold(frame.len(), || decode_replication(bytes)) else {
        return false;
    };
    let again = decode_replication(encode_replication(&address, &message));
    assert_eq!(again, Ok((address, message)));
    true
}

/// Reads a bulk frame; what it says can be written and read again.
pub(crate) fn bulk(frame: &[u8]) -> bool {
    let bytes = Bytes::copy_from_slice(frame);
    let Ok(message) = BULK.hold(frame.len(), || decode_bulk(bytes)) else {
        return false;
    };
    assert_eq!(decode_bulk(encode_bulk(&message)), Ok(message));
    true
}

/// One frame for each kind of message in it that no earlier one has.
pub(crate) fn control_samples() -> Vec<(String, Vec<u8>)> {
    let mut known = BTreeSet::new();
    let mut samples = Vec::new();
    for sent in conversation().into_iter().chain(seldom_said()) {
        let Ok(messages) = decode_control(&sent.frame) else {
            continue;
        };
        if sent.lane == Lane::Control {
            let news = messages
                .iter()
                .map(kind)
                .filter(|kind| known.insert(kind.clone()));
            if let Some(kind) = news.last() {
                samples.push((kind, sent.frame.to_vec()));
            }
        }
    }
    samples.extend(membership_samples());
    samples
}

/// One extension frame of each membership message, in the layout of `wire/membership.rs`.
fn membership_samples() -> [(String, Vec<u8>); 5] {
    let frame = |name: &str, kind: u8, fields: &[&[u8]]| {
        let address = [1; 40];
        let frame = [&[0x40, kind][..], &address, &fields.concat()].concat();
        (format!("member-{name}"), frame)
    };
    [
        frame("profile", 1, &[&[7, 4], b"db-1"]),
        frame("change", 2, &[&[3, 9, 2], &[5; 32]]),
        frame("outcome", 3, &[&[3, 9, 2], &[5; 32]]),
        frame("query", 4, &[&[9]]),
        frame("report", 5, &[&[9, 3, 1], &[6; 8], &[0x83, 2, 0, 0, 0]]),
    ]
}

/// What only a large gap, or several late peers, have anybody say.
fn seldom_said() -> Vec<Sent> {
    let append = |sent: Sent| match decode_replication(sent.frame.clone()) {
        Ok((address, Replication::Append(it))) if !it.entries.is_empty() => {
            Some((sent, address, it))
        }
        _ => None,
    };
    let found = conversation().into_iter().find_map(append);
    let (sent, address, append) = found.expect("entries are sent");
    let (term, previous, entries) = (append.term, append.previous, append.entries);
    let last = Cursor::new(term, Index(previous.index.0 + entries.len() as u64));
    let provider = Member {
        peer: PeerId([1; 32]),
        incarnation: address.to,
    };
    let (run, hash) = (append.run, Digest([2; 32]));
    let replayed = Replication::Replayed(Replayed {
        previous,
        last,
        entries,
    });
    let frame = encode_replication(&address, &replayed);
    let mut said = vec![Sent { frame, ..sent }];
    for message in [
        Message::Refer(Box::new(DelegatedAppend {
            term,
            run,
            previous,
            last,
            hash,
            provider,
        })),
        Message::FetchEntries { previous, last },
        Message::Holds {
            anchor: last,
            digest: hash,
            ranks: vec![(0, 40), (300, 7_000)],
        },
    ] {
        let lane = Lane::Control;
        encode_control(&[Control::Group(Envelope { address, message })], |frame| {
            said.push(Sent {
                frame,
                lane,
                ..sent
            });
        });
    }
    said
}

/// Names the kind of a control message.
fn kind(message: &Control) -> String {
    let text = match message {
        Control::Group(envelope) => format!("{:?}", envelope.message),
        message => format!("{message:?}"),
    };
    first_word(&text)
}

fn first_word(text: &str) -> String {
    let end = text.find(|c: char| !c.is_alphanumeric());
    text[..end.unwrap_or(text.len())].to_lowercase()
}

/// Frames of each kind, the shortest and the longest one.
pub(crate) fn entries_samples() -> Vec<(String, Vec<u8>)> {
    let frames = conversation()
        .into_iter()
        .chain(seldom_said())
        .filter(|sent| matches!(sent.lane, Lane::Entries(_)));
    let mut samples = Vec::new();
    let mut known = BTreeSet::new();
    for sent in frames {
        let (_, message) = decode_replication(sent.frame.clone()).expect("peers are understood");
        let kinds: BTreeSet<String> = match &message {
            Replication::Append(append) => {
                let bodies = append
                    .entries
                    .iter()
                    .map(|entry| format!("{:?}", entry.body));
                bodies
                    .map(|body| format!("append-{}", first_word(&body)))
                    .collect()
            }
            message => BTreeSet::from([first_word(&format!("{message:?}"))]),
        };
        let news = kinds.into_iter().filter(|kind| known.insert(kind.clone()));
        if let Some(kind) = news.last() {
            samples.push((kind, sent.frame.to_vec()));
        }
    }
    samples
}

/// A chunk as it was sent, and one that brings nothing.
pub(crate) fn bulk_samples() -> Vec<(String, Vec<u8>)> {
    let mut sent = conversation()
        .into_iter()
        .filter(|sent| sent.lane == Lane::Bulk);
    let frame = sent.next().expect("who comes late is sent chunks").frame;
    let message = decode_bulk(frame.clone()).expect("peers are understood");
    let empty = BulkChunk {
        chunk: Bytes::new(),
        anchor: Cursor::ZERO,
        ..message
    };
    vec![
        ("chunk".to_owned(), frame.to_vec()),
        ("empty".to_owned(), encode_bulk(&empty).to_vec()),
    ]
}
