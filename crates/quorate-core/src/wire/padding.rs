//! The frames of an entries lane with which a voter measures a path.
//!
//! After the address and the kind come the probe's id, the sender's last index, 1 for an echo, and
//! a length with as many zeros. Only a peer with [`super::Capabilities::TAKEOVER`] gets them.

use bytes::Bytes;

use super::{
    Address, Malformed, Reader, put_varint,
    replication::{PADDING, put_address},
};
use crate::cursor::Index;

/// One slice of a probe, or its echo.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Padding {
    pub(crate) probe: u64,
    /// The end of the probing voter's log.
    pub(crate) last: Index,
    pub(crate) is_echo: bool,
    pub(crate) bytes: usize,
}

impl Padding {
    pub(crate) fn encode(self, address: &Address) -> Bytes {
        let mut out = Vec::new();
        put_address(&mut out, address);
        out.push(PADDING);
        put_varint(&mut out, self.probe);
        put_varint(&mut out, self.last.0);
        out.push(u8::from(self.is_echo));
        put_varint(&mut out, self.bytes as u64);
        out.resize(out.len() + self.bytes, 0);
        out.into()
    }

    /// Decodes the fields after the kind.
    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self {
            probe: reader.varint()?,
            last: Index(reader.varint()?),
            is_echo: reader.u8()? == 1,
            bytes: reader.bytes()?.len(),
        })
    }
}
