//! What comes over a link before the core sees it, from strangers too.

use bytes::Bytes;
use quorate_core::{PeerId, limits::HELLO_FRAME};
use quorate_net::{Address, received};

use crate::limits::{COMPRESSED, INTRODUCTION, STREAM};

/// Cuts a stream into frames. The first byte says how long its chunks are: however packets ended,
/// the frames are the same, or none are.
pub(crate) fn stream(input: &[u8]) -> bool {
    let Some((&length, stream)) = input.split_first() else {
        return false;
    };
    let length = usize::from(length).max(1);
    let chunks = stream.chunks(length).map(Bytes::copy_from_slice);
    let frames = STREAM.hold(input.len(), || received::frames(chunks, HELLO_FRAME));
    let whole = std::iter::once(Bytes::copy_from_slice(stream));
    assert_eq!(frames, received::frames(whole, HELLO_FRAME));
    frames.is_ok()
}

/// Reads where peers can be reached; what was read can be written and read again.
pub(crate) fn introduction(message: &[u8]) -> bool {
    let read = || received::introduction(message);
    let Some(peers) = INTRODUCTION.hold(message.len(), read) else {
        return false;
    };
    let again = received::introduction(&received::introduce(&peers));
    assert_eq!(again.as_ref(), Some(&peers));
    true
}

/// Expands a compressed bulk message. The result survives another round of compression.
pub(crate) fn compressed(frame: &[u8]) -> bool {
    let Ok(message) = COMPRESSED.hold(frame.len(), || received::expand(frame)) else {
        return false;
    };
    if let Some(again) = received::compress(&message) {
        assert_eq!(received::expand(&again), Ok(message));
    }
    true
}

pub(crate) fn compressed_samples() -> Vec<(String, Vec<u8>)> {
    let records: String = (0..60).map(|n| format!("{{\"id\":{}}}", n * n)).collect();
    let sample = |(name, message): (&str, &[u8])| {
        let frame = received::compress(message).expect("the samples are redundant");
        (name.to_owned(), frame.to_vec())
    };
    let messages = [("records", records.as_bytes()), ("zeros", &[0; 4_000])];
    messages.map(sample).to_vec()
}

pub(crate) fn stream_samples() -> Vec<(String, Vec<u8>)> {
    let frames = crate::wire::control_samples();
    let stream = |length: u8| {
        let mut stream = vec![length];
        for (_, frame) in frames.iter().take(6) {
            stream.extend_from_slice(&(frame.len() as u32).to_le_bytes());
            stream.extend_from_slice(frame);
        }
        stream
    };
    vec![
        ("bytes".to_owned(), stream(1)),
        ("chunks".to_owned(), stream(40)),
    ]
}

pub(crate) fn introduction_samples() -> Vec<(String, Vec<u8>)> {
    let texts = [
        "127.0.0.1:4433",
        "[2001:db8::1]:9",
        "https://relay.example./",
    ];
    let addresses = texts.map(|text| text.parse::<Address>().expect("it is one"));
    let peer = |number| (PeerId([number; 32]), addresses.to_vec());
    vec![
        ("one".to_owned(), received::introduce(&[peer(1)])),
        ("two".to_owned(), received::introduce(&[peer(1), peer(2)])),
        (
            "nowhere".to_owned(),
            received::introduce(&[(PeerId([3; 32]), Vec::new())]),
        ),
    ]
}
