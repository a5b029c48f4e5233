//! The messages of a catalog session: gossip, records, suspicions, digests and summaries.
//!
//! An input is a sequence of frames, each with a little-endian `u16` length. The catalog runs with
//! signatures that the fuzzer can forge, so that it reaches the decoder of a record's content.

use quorate_mesh::{receive_catalog_frames, sample_catalog_frames};

use crate::room::Room;

/// A name in a record takes as little as one byte, and gossip has a state of its own.
const SESSION: Room = Room {
    times: 200,
    constant: 64 << 10,
};

/// Passes the frames to a catalog. Returns true if the catalog has learned of a peer.
pub(crate) fn catalog(input: &[u8]) -> bool {
    let mut rest = input;
    let frames = std::iter::from_fn(|| {
        let (len, after) = rest.split_first_chunk()?;
        let len = usize::from(u16::from_le_bytes(*len)).min(after.len());
        rest = &after[len..];
        Some(&after[..len])
    });
    SESSION.hold(input.len(), || receive_catalog_frames(frames)) > 0
}

pub(crate) fn catalog_samples() -> Vec<(String, Vec<u8>)> {
    let frames = sample_catalog_frames().into_iter();
    let framed = frames.map(|frame| [&(frame.len() as u16).to_le_bytes(), &frame[..]].concat());
    let framed: Vec<_> = framed.collect();
    let mut samples = vec![("session".to_owned(), framed.concat())];
    let records = framed.into_iter().filter(|frame| catalog(frame));
    samples.extend(
        records
            .enumerate()
            .map(|(i, it)| (format!("record-{i}"), it)),
    );
    samples
}
