//! The frames between the consumer and the producer of a stream.

use bytes::Bytes;

use crate::room::Room;

/// A list of producers takes 16 bytes per entry of two. The constant covers the two sides.
const FRAME: Room = Room {
    times: 32,
    constant: 64 << 10,
};

/// Gives the bytes to a producer and to a consumer.
pub(crate) fn subscription(input: &[u8]) -> bool {
    let frame = Bytes::copy_from_slice(input);
    FRAME.hold(input.len(), || {
        quorate_mesh::stream_request(&frame) | quorate_mesh::stream_reply(&frame)
    })
}

pub(crate) fn subscription_samples() -> Vec<(String, Vec<u8>)> {
    let mut samples = quorate_mesh::stream_request_samples();
    samples.extend(quorate_mesh::stream_reply_samples());
    samples
}
