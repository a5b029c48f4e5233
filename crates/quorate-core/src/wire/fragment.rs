//! The fragments of a large frame, which travel on that frame's lane.
//!
//! ```text
//! fragment = address 8 first count position (0 bytes | 1 held)
//! resume   = 0x40 0x72 count hash{count}                 an extension frame on the control lane
//! ```
//!
//! Numbers are varints. The fragments of a link are numbered from 0, and `first` is the number of
//! the frame's first one. `held` is a position in the list of the receiver's `resume`.

use std::ops::Range;

use bytes::Bytes;

use super::{
    Address, Malformed, Reader, put_varint,
    replication::{FRAGMENT, put_address, take_address},
};
use crate::limits;

/// The extension kind of a request for fragments.
pub(super) const RESUME: u8 = 0x72;

const BYTES: u8 = 0;
const HELD: u8 = 1;

/// The keyed hash of a fragment's bytes.
pub(crate) type FragmentHash = [u8; 16];

/// One part of a frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Fragment {
    pub(crate) address: Address,
    /// The numbers of all fragments of the frame.
    pub(crate) frame: Range<usize>,
    pub(crate) number: usize,
    pub(crate) content: FragmentContent,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum FragmentContent {
    Bytes(Bytes),
    /// The receiver has the bytes, and has listed their hash at this position.
    Held(usize),
}

impl Fragment {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        put_address(&mut out, &self.address);
        out.push(FRAGMENT);
        put_varint(&mut out, self.frame.start as u64);
        put_varint(&mut out, self.frame.len() as u64);
        put_varint(&mut out, (self.number - self.frame.start) as u64);
        match &self.content {
            FragmentContent::Bytes(bytes) => {
                out.push(BYTES);
                out.extend_from_slice(bytes);
            }
            FragmentContent::Held(position) => {
                out.push(HELD);
                put_varint(&mut out, *position as u64);
            }
        }
        out.into()
    }

    /// Decodes a frame of an entries lane or of the bulk lane. Returns `None` for another kind.
    pub(crate) fn decode(frame: Bytes) -> Result<Option<Self>, Malformed> {
        let reader = &mut Reader::new(frame);
        let address = take_address(reader)?;
        if reader.u8()? != FRAGMENT {
            return Ok(None);
        }
        let first = take_below(reader, limits::LINK_FRAGMENTS)?;
        let count = take_below(reader, limits::LINK_FRAGMENTS - first + 1)?;
        let position = take_below(reader, count)?;
        let content = match reader.u8()? {
            BYTES if reader.remaining() <= limits::FRAGMENT => {
                FragmentContent::Bytes(reader.take_rest())
            }
            HELD => FragmentContent::Held(take_below(reader, limits::HELD_FRAGMENTS)?),
            _ => return Err(Malformed("malformed content of a fragment")),
        };
        reader.finish()?;
        Ok(Some(Self {
            address,
            frame: first..first + count,
            number: first + position,
            content,
        }))
    }
}

pub(super) fn put_hashes(out: &mut Vec<u8>, hashes: &[FragmentHash]) {
    put_varint(out, hashes.len() as u64);
    out.extend_from_slice(hashes.as_flattened());
}

pub(super) fn take_hashes(reader: &mut Reader) -> Result<Vec<FragmentHash>, Malformed> {
    let count = take_below(reader, limits::HELD_FRAGMENTS + 1)?;
    (0..count).map(|_| reader.array()).collect()
}

fn take_below(reader: &mut Reader, limit: usize) -> Result<usize, Malformed> {
    let number = usize::try_from(reader.varint()?).ok();
    let number = number.filter(|number| *number < limit);
    number.ok_or(Malformed("too many fragments"))
}
