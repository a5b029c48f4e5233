//! The extension message in which a peer without a quorum states the newest voters that it knows.
//! Earlier releases skip its kind.
//!
//! The fields after the address are the term and the index (varints) of the last entry of the log
//! that has those voters, and two lists: the voters, and the outgoing voters of a joint change. A
//! list is a count (u8), and for each member its peer id (32 bytes) and its incarnation (8 bytes).

use super::{Malformed, Reader, put_varint};
use crate::{
    configuration::Configuration,
    cursor::{Cursor, Index, Term},
    id::{Incarnation, Member, PeerId},
};

pub(super) const KIND: u8 = 0x74;

/// The voters of the log that ends at `last`.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LastVoters {
    pub(crate) last: Cursor,
    /// The log's latest configuration, without its learners.
    pub(crate) configuration: Configuration,
}

impl LastVoters {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.last.term.0);
        put_varint(out, self.last.index.0);
        for half in [&self.configuration.voters, &self.configuration.outgoing] {
            out.push(half.len() as u8);
            for member in half {
                out.extend_from_slice(&member.peer.0);
                out.extend_from_slice(&member.incarnation.0.to_le_bytes());
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Self {
            last: Cursor::new(Term(reader.varint()?), Index(reader.varint()?)),
            configuration: Configuration {
                voters: take_members(reader)?,
                outgoing: take_members(reader)?,
                learners: Vec::new(),
            },
        })
    }
}

fn take_members(reader: &mut Reader) -> Result<Vec<Member>, Malformed> {
    let count = reader.u8()?;
    let member = |_| {
        Ok(Member {
            peer: PeerId(reader.array()?),
            incarnation: Incarnation(u64::from_le_bytes(reader.array()?)),
        })
    };
    (0..count).map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_voters_have_the_documented_bytes_and_a_truncated_message_is_refused() {
        let voter = Member {
            peer: PeerId([7; 32]),
            incarnation: Incarnation(9),
        };
        let message = LastVoters {
            last: Cursor::new(Term(2), Index(5)),
            configuration: Configuration::of_voters(vec![voter]),
        };
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        let expected = [&[2, 5, 1][..], &[7; 32], &9_u64.to_le_bytes(), &[0]];
        assert_eq!(bytes, expected.concat());
        let decode = |bytes: &[u8]| LastVoters::decode(&mut Reader::new(bytes.to_vec().into()));
        assert_eq!(decode(&bytes), Ok(message));
        assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_err()));
    }
}
