//! The frames between the caller and the handler of a function.

use bytes::Bytes;
use quorate_mesh::reencode_call_frame;

use crate::room::Room;

/// Decoding allocates nothing. Each of the two new encodings copies the frame.
const FRAME: Room = Room {
    times: 4,
    constant: 1 << 10,
};

/// Decodes a frame in both directions. A decoded message survives another round trip unchanged.
pub(crate) fn call(input: &[u8]) -> bool {
    let frame = Bytes::copy_from_slice(input);
    let messages = FRAME.hold(input.len(), || reencode_call_frame(&frame));
    for (direction, message) in messages.iter().enumerate() {
        if let Some(encoded) = message {
            assert_eq!(reencode_call_frame(encoded)[direction], *message);
        }
    }
    messages.iter().any(Option::is_some)
}

pub(crate) fn call_samples() -> Vec<(String, Vec<u8>)> {
    let samples: [(&str, &[u8]); 6] = [
        ("call", b"\0\x05upper\x80\x87\xa7\x0e\0\x01\x05hello"),
        ("ack", b"\x01"),
        ("reply", b"\0\x02\0\x05HELLO"),
        ("end", b"\x02\0\x01"),
        ("busy", b"\x04\x01\x40\0"),
        ("panicked", b"\x05\0\0\0index out of bounds"),
    ];
    let samples = samples.map(|(name, frame)| (name.to_owned(), frame.to_vec()));
    samples.into()
}
