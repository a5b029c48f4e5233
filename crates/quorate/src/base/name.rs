//! Client ids and idempotency keys, with their text forms.
//!
//! A log entry registers a client, and the client's id is that entry's history and index. An
//! idempotency key consists of the client's id, a sequence number, and the lowest sequence number
//! that the client may still retry. A request with a key can be sent again through any peer, and is
//! applied at most once.

use std::{fmt, str::FromStr};

use quorate_core::{ClientSequence, GenesisId, Index};

use super::position::{parse_genesis, parse_number};

/// The id of a registered client: the history and the index of the entry that registered it.
///
/// The text form is `GENESIS/INDEX`, with the genesis in lower-case hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct ClientId {
    /// The history in which the client is registered. The id is not valid in any other.
    pub genesis: GenesisId,
    /// The index of the entry that registered the client.
    pub index: Index,
}

/// Identifies one write of a client, so that a retry is not applied twice.
///
/// The text form is `GENESIS/INDEX/SEQ/OPEN`. `/OPEN` is optional when it equals `SEQ`, and
/// `Display` then omits it:
///
/// ```
/// use quorate::IdempotencyKey;
///
/// let text = "00112233445566778899aabbccddeeff/17/5/3";
/// let name: IdempotencyKey = text.parse()?;
/// assert_eq!((name.client.index.0, name.sequence, name.open), (17, 5, 3));
/// assert_eq!(name.to_string(), text);
/// # Ok::<(), quorate::NameError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct IdempotencyKey {
    /// The client that sends the write.
    pub client: ClientId,
    /// The write's sequence number, starting at 1.
    pub sequence: u64,
    /// The lowest sequence number that the client may still retry, from 1 to `sequence`. The group
    /// discards the results of lower numbers.
    pub open: u64,
}

/// A string is not a valid [`ClientId`] or [`IdempotencyKey`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NameError {
    /// The number of `/`-separated parts is wrong.
    #[error(
        "expected GENESIS/INDEX for a client id, or GENESIS/INDEX/SEQ or GENESIS/INDEX/SEQ/OPEN \
         for an idempotency key"
    )]
    Parts,
    /// `GENESIS` is not 32 lower-case hexadecimal digits.
    #[error("GENESIS must be 32 lower-case hexadecimal digits")]
    Genesis,
    /// `INDEX`, `SEQ` or `OPEN` is not a decimal number from 1 to 2^64 - 1.
    #[error("INDEX, SEQ and OPEN must be decimal numbers from 1 to 2^64 - 1")]
    Number,
    /// `OPEN` is greater than `SEQ`.
    #[error("OPEN must not be greater than SEQ")]
    Open,
}

impl IdempotencyKey {
    /// Returns the key in the form that the log stores, or `None` if the key is invalid.
    pub(crate) fn sequence(&self) -> Option<ClientSequence> {
        let possible =
            self.client.index != Index(0) && self.open != 0 && self.open <= self.sequence;
        possible.then_some(ClientSequence {
            client: self.client.index,
            sequence: self.sequence,
            open: self.open,
        })
    }
}

/// Parses a positive decimal number.
fn number(text: &str) -> Result<u64, NameError> {
    let number = parse_number(text).filter(|number| *number > 0);
    number.ok_or(NameError::Number)
}

fn client(genesis: &str, index: &str) -> Result<ClientId, NameError> {
    Ok(ClientId {
        genesis: parse_genesis(genesis).ok_or(NameError::Genesis)?,
        index: Index(number(index)?),
    })
}

impl fmt::Display for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.genesis, self.index.0)
    }
}

impl FromStr for ClientId {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        match text.split('/').collect::<Vec<_>>()[..] {
            [genesis, index] => client(genesis, index),
            _ => Err(NameError::Parts),
        }
    }
}

impl fmt::Display for IdempotencyKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.client, self.sequence)?;
        if self.open != self.sequence {
            write!(f, "/{}", self.open)?;
        }
        Ok(())
    }
}

impl FromStr for IdempotencyKey {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let mut parts = text.split('/');
        let (genesis, index, sequence, open) = match [(); 5].map(|()| parts.next()) {
            [Some(genesis), Some(index), Some(sequence), open, None] => {
                (genesis, index, sequence, open.unwrap_or(sequence))
            }
            _ => return Err(NameError::Parts),
        };
        let name = Self {
            client: client(genesis, index)?,
            sequence: number(sequence)?,
            open: number(open)?,
        };
        if name.open > name.sequence {
            return Err(NameError::Open);
        }
        Ok(name)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn names_are_read_as_they_are_shown(
            genesis in any::<[u8; 16]>(),
            index in 1..=u64::MAX,
            sequence in 1..=u64::MAX,
            open in 1..=u64::MAX,
        ) {
            let client = ClientId { genesis: GenesisId(genesis), index: Index(index) };
            prop_assert_eq!(client.to_string().parse(), Ok(client));
            let open = open.min(sequence);
            let name = IdempotencyKey { client, sequence, open };
            prop_assert_eq!(name.to_string().parse(), Ok(name));
            let all = format!("{client}/{sequence}/{open}");
            prop_assert_eq!(all.parse(), Ok(name));
            prop_assert!(name.sequence().is_some());
        }

        #[test]
        fn any_text_is_a_name_or_an_error(text in "[0-9a-f/]{0,60}|\\PC{0,20}") {
            if let Ok(name) = text.parse::<IdempotencyKey>() {
                prop_assert!(name.sequence().is_some());
            }
            prop_assert_eq!(text.parse::<ClientId>().is_ok(), text.matches('/').count() == 1
                && format!("{text}/1").parse::<IdempotencyKey>().is_ok());
        }
    }

    #[test]
    fn invalid_names_are_refused_with_a_reason() {
        let genesis = "00112233445566778899aabbccddeeff";
        for (text, expected) in [
            (String::new(), NameError::Parts),
            (format!("{genesis}/1"), NameError::Parts),
            (format!("{genesis}/1/2/1/1"), NameError::Parts),
            (format!("{}/1/2", &genesis[1..]), NameError::Genesis),
            (
                format!("{}/1/2", genesis.to_uppercase()),
                NameError::Genesis,
            ),
            (format!("{genesis}/0/2"), NameError::Number),
            (format!("{genesis}/1/+2"), NameError::Number),
            (
                format!("{genesis}/1/18446744073709551616"),
                NameError::Number,
            ),
            (format!("{genesis}/1/2/0"), NameError::Number),
            (format!("{genesis}/1/2/3"), NameError::Open),
        ] {
            assert_eq!(text.parse::<IdempotencyKey>(), Err(expected), "{text}");
        }
        assert_eq!(
            format!("{genesis}/1/2").parse::<ClientId>(),
            Err(NameError::Parts)
        );
    }

    #[test]
    fn a_name_that_no_request_can_have_is_none() {
        let client = ClientId {
            genesis: GenesisId([1; 16]),
            index: Index(1),
        };
        let nobody = ClientId {
            index: Index(0),
            ..client
        };
        for (client, sequence, open) in [(nobody, 1, 1), (client, 1, 2), (client, 1, 0)] {
            assert_eq!(
                IdempotencyKey {
                    client,
                    sequence,
                    open
                }
                .sequence(),
                None
            );
        }
    }
}
