//! The link's decoders, exposed for fuzzing without a connection.
//!
//! A real link runs the same functions. They are not part of this crate's stable API.

use bytes::Bytes;
use quorate_core::PeerId;

use crate::{address::Address, deframer::Deframer, introduction};

/// Splits a stream's chunks into frames of at most `limit` bytes.
///
/// # Errors
///
/// Describes the framing error. A stream that ends inside a frame is an error too.
pub fn frames(chunks: impl Iterator<Item = Bytes>, limit: usize) -> Result<Vec<Bytes>, String> {
    let mut deframer = Deframer::new(limit);
    let mut frames = Vec::new();
    for chunk in chunks {
        deframer
            .push(chunk, &mut frames)
            .map_err(|fault| fault.to_string())?;
    }
    deframer.finish().map_err(|fault| fault.to_string())?;
    Ok(frames)
}

/// Decodes an introduction. Returns `None` if the message is malformed.
pub fn introduction(message: &[u8]) -> Option<Vec<(PeerId, Vec<Address>)>> {
    introduction::decode(message)
}

/// Encodes an introduction.
pub fn introduce(peers: &[(PeerId, Vec<Address>)]) -> Vec<u8> {
    introduction::encode(peers)
}

/// Expands a compressed bulk message.
///
/// # Errors
///
/// Says why the message is malformed.
#[cfg(feature = "compression")]
pub fn expand(frame: &[u8]) -> Result<Bytes, String> {
    crate::compression::expand(frame)
}

/// Compresses a bulk message, if that saves a tenth.
#[cfg(feature = "compression")]
pub fn compress(message: &[u8]) -> Option<Bytes> {
    crate::compression::compress(message)
}
