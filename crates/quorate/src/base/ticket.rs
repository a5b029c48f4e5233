//! [`Ticket`], the join token for peers on other machines.
//!
//! A joining peer needs the network's name, the secret from which group keys are derived, and one
//! peer to dial. It learns the other peers from that one. People and programs paste, mail and
//! truncate tickets, so a ticket carries its length and a checksum, and each kind of damage has its
//! own error:
//!
//! ```text
//! quorate  base32( version:1  length:4  body:length  checksum:4 )
//!
//! body, version 1     name  secret:32  peer:32  count:1  address...
//! name, address       length:2  text
//! ```
//!
//! Later versions must keep the frame (version, length, checksum of all preceding bytes), so that a
//! newer ticket can be told from a damaged one. Numbers are big-endian. Addresses of unknown kinds
//! are skipped, because another address may work.
//!
//! The checksum does not authenticate a ticket, so decoding never allocates by a length that the
//! ticket states.

pub(crate) mod base32;
pub(crate) mod invitation;

use std::{fmt, str::FromStr};

use quorate_core::{GroupKey, PeerId};
use quorate_net::Address;

use crate::limits::{TICKET_ADDRESSES, TICKET_TEXT};

/// A join token: the network's name and secret, and the address of one peer.
///
/// The text form is one word. Anyone who has it can join the network's groups, so treat it like a
/// password. `Debug` omits the secret.
///
/// ```
/// use quorate::{Address, PeerId, Ticket};
///
/// let ticket = Ticket {
///     network: "shop".to_owned(),
///     secret: [7; 32],
///     peer: PeerId([1; 32]),
///     addresses: vec![Address::Ip(([192, 0, 2, 1], 4433).into())],
/// };
/// let text = ticket.to_string();
/// assert_eq!(text.parse(), Ok(ticket));
/// let error = text[..40].parse::<Ticket>().unwrap_err();
/// assert_eq!(error.to_string(), "the ticket was cut short: copy all of it");
/// ```
#[derive(Clone, PartialEq, Eq)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Ticket {
    /// The network's name.
    pub network: String,
    /// The secret from which group keys are derived; see [`Ticket::group_key`].
    pub secret: [u8; 32],
    /// The peer to dial.
    pub peer: PeerId,
    /// The addresses of that peer. The text form holds at most [`TICKET_ADDRESSES`].
    pub addresses: Vec<Address>,
}

/// A string is not a valid [`Ticket`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TicketError {
    /// The string does not contain a ticket.
    #[error("not a ticket: a ticket begins with {PREFIX:?}")]
    NotATicket,
    /// The ticket is truncated.
    #[error("the ticket was cut short: copy all of it")]
    CutShort,
    /// The ticket's checksum or encoding is wrong.
    #[error("the ticket is damaged: copy it again")]
    Damaged,
    /// A newer release created the ticket.
    #[error("the ticket has version {version}, which this release cannot read: upgrade Quorate")]
    Newer {
        /// The ticket's version.
        version: u8,
    },
    /// The text holds two different tickets.
    #[error("the text holds more than one ticket: give each one separately")]
    Several,
}

const PREFIX: &str = "quorate";
const VERSION: u8 = 1;
/// Version and length.
const HEAD: usize = 5;
const CHECKSUM: usize = 4;
/// How many occurrences of the prefix are tried in one text. Labels and paths contain it too.
const CANDIDATES: usize = 16;

impl Ticket {
    /// Derives the key of the group called `group`. All tickets with the same network name and
    /// secret give the same key, and each group name gives a different key.
    pub fn group_key(&self, group: &str) -> GroupKey {
        let mut hasher = blake3::Hasher::new_derive_key("quorate 2026 group secret of a network");
        hasher
            .update(&self.secret)
            .update(&(self.network.len() as u64).to_le_bytes())
            .update(self.network.as_bytes())
            .update(group.as_bytes());
        GroupKey::secret(group, *hasher.finalize().as_bytes())
    }

    fn body(&self) -> Vec<u8> {
        let mut body = Vec::new();
        put(&mut body, &self.network);
        body.extend_from_slice(&self.secret);
        body.extend_from_slice(&self.peer.0);
        put_addresses(&mut body, &self.addresses);
        body
    }

    fn from_body(mut body: &[u8]) -> Option<Self> {
        let body = &mut body;
        let network = take_text(body)?.to_owned();
        let secret = take(body)?;
        let peer = PeerId(take(body)?);
        let addresses = take_addresses(body)?;
        body.is_empty().then_some(Self {
            network,
            secret,
            peer,
            addresses,
        })
    }
}

/// Writes a length-prefixed string, truncated to 65,535 bytes. Names are far shorter; see
/// [`crate::limits::NETWORK_NAME`].
fn put(body: &mut Vec<u8>, text: &str) {
    let text = &text.as_bytes()[..text.len().min(u16::MAX.into())];
    body.extend_from_slice(&(text.len() as u16).to_be_bytes());
    body.extend_from_slice(text);
}

fn put_addresses(body: &mut Vec<u8>, addresses: &[Address]) {
    let addresses = &addresses[..addresses.len().min(TICKET_ADDRESSES)];
    body.push(addresses.len() as u8);
    for address in addresses {
        put(body, &address.to_string());
    }
}

fn take_addresses(body: &mut &[u8]) -> Option<Vec<Address>> {
    let [count] = take(body)?;
    let mut addresses = Vec::new();
    for _ in 0..count {
        // An address of an unknown kind is skipped, because another address may work.
        addresses.extend(take_text(body)?.parse::<Address>());
    }
    Some(addresses)
}

fn take<const N: usize>(body: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = body.split_first_chunk()?;
    *body = rest;
    Some(*taken)
}

fn take_text<'a>(body: &mut &'a [u8]) -> Option<&'a str> {
    let len = u16::from_be_bytes(take(body)?);
    let (text, rest) = body.split_at_checked(len.into())?;
    *body = rest;
    std::str::from_utf8(text).ok()
}

fn checksum(framed: &[u8]) -> [u8; CHECKSUM] {
    let mut hasher = blake3::Hasher::new_derive_key("quorate 2026 ticket checksum");
    let mut sum = [0; CHECKSUM];
    sum.copy_from_slice(&hasher.update(framed).finalize().as_bytes()[..CHECKSUM]);
    sum
}

fn frame(prefix: &str, version: u8, body: &[u8]) -> String {
    let mut bytes = vec![version];
    let len = u32::try_from(body.len()).expect("a few texts of at most 64 KiB");
    bytes.extend_from_slice(&len.to_be_bytes());
    bytes.extend_from_slice(body);
    bytes.extend_from_slice(&checksum(&bytes));
    format!("{prefix}{}", base32::encode(&bytes))
}

impl fmt::Display for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&frame(PREFIX, VERSION, &self.body()))
    }
}

impl FromStr for Ticket {
    type Err = TicketError;

    /// Reads a ticket as terminals, mail and configuration files deliver it.
    ///
    /// Case does not matter. Line breaks and punctuation inside the ticket are ignored, and so is
    /// other text around it, such as quotes or a label. The checksum makes that safe. No error
    /// repeats any part of `text`.
    fn from_str(text: &str) -> Result<Self, TicketError> {
        find(PREFIX, text, Self::from_body)
    }
}

/// Finds the one frame with this prefix in `text`, and decodes its body.
fn find<T: PartialEq>(
    prefix: &str,
    text: &str,
    from_body: fn(&[u8]) -> Option<T>,
) -> Result<T, TicketError> {
    let (mut letters, mut word_ends) = (String::new(), Vec::new());
    let words = text.split(|c: char| !c.is_ascii_alphanumeric());
    for word in words.filter(|word| !word.is_empty()) {
        if letters.len() + word.len() > TICKET_TEXT {
            return Err(TicketError::NotATicket);
        }
        letters.push_str(&word.to_ascii_lowercase());
        word_ends.push(letters.len());
    }
    let mut result = Err(if !letters.is_empty() && prefix.starts_with(&letters) {
        TicketError::CutShort
    } else {
        TicketError::NotATicket
    });
    for (at, _) in letters.match_indices(prefix).take(CANDIDATES) {
        let start = at + prefix.len();
        // The ticket takes the whole of its last word, so that added letters count as damage.
        let stated_end = start.saturating_add(stated_letters(&letters[start..]));
        let end = word_ends.iter().find(|end| **end >= stated_end);
        let end = end.copied().unwrap_or(letters.len());
        match (&result, decode(&letters[start..end], from_body)) {
            (Ok(first), Ok(second)) if *first != second => return Err(TicketError::Several),
            (Ok(_), _) => {}
            (Err(_), candidate) => result = candidate,
        }
    }
    result
}

/// Returns the number of letters that the frame at the start of `letters` claims to have.
fn stated_letters(letters: &str) -> usize {
    let head = letters.get(..HEAD * 8 / 5).map(base32::decode);
    let Some(Ok((head, _))) = head else {
        return usize::MAX;
    };
    let body = u32::from_be_bytes([head[1], head[2], head[3], head[4]]);
    let bits = (u64::from(body) + (HEAD + CHECKSUM) as u64) * 8;
    usize::try_from(bits.div_ceil(5)).unwrap_or(usize::MAX)
}

/// Decodes the base 32 that follows the prefix.
fn decode<T>(word: &str, from_body: fn(&[u8]) -> Option<T>) -> Result<T, TicketError> {
    let (bytes, whole) = base32::decode(word).map_err(|_| TicketError::Damaged)?;
    let Some((head, _)) = bytes.split_first_chunk::<HEAD>() else {
        return Err(TicketError::CutShort);
    };
    let [version, a, b, c, d] = *head;
    let len = u32::from_be_bytes([a, b, c, d]);
    let len = usize::try_from(len).unwrap_or(usize::MAX);
    let end = len.saturating_add(HEAD);
    if bytes.len() < end.saturating_add(CHECKSUM) {
        return Err(TicketError::CutShort);
    }
    let (framed, sum) = bytes.split_at(end);
    if sum != checksum(framed) || !whole || version == 0 {
        return Err(TicketError::Damaged);
    }
    if version > VERSION {
        return Err(TicketError::Newer { version });
    }
    from_body(&framed[HEAD..]).ok_or(TicketError::Damaged)
}

impl fmt::Debug for Ticket {
    /// Leaves the secret out.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticket")
            .field("network", &self.network)
            .field("peer", &self.peer)
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tickets() -> impl Strategy<Value = Ticket> {
        let addresses = prop::collection::vec(any::<([u8; 4], u16)>(), 0..4);
        (
            "\\PC{0,12}",
            any::<[u8; 32]>(),
            any::<[u8; 32]>(),
            addresses,
        )
            .prop_map(|(network, secret, peer, addresses)| Ticket {
                network,
                secret,
                peer: PeerId(peer),
                addresses: addresses
                    .into_iter()
                    .map(|at| Address::Ip(at.into()))
                    .collect(),
            })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_ticket_survives_its_text_form(ticket in tickets()) {
            let text = ticket.to_string();
            prop_assert!(text.len() <= TICKET_TEXT);
            prop_assert_eq!(text.parse(), Ok(ticket.clone()));
            prop_assert_eq!(format!(" {text}\n").parse(), Ok(ticket));
        }

        #[test]
        fn every_beginning_is_known_for_one(ticket in tickets()) {
            let text = ticket.to_string();
            for end in 1..text.len() {
                prop_assert_eq!(text[..end].parse::<Ticket>(), Err(TicketError::CutShort));
            }
            for more in ["a", "q", "aa", "aaaaaaaa"] {
                let longer = format!("{text}{more}").parse::<Ticket>();
                prop_assert_eq!(longer, Err(TicketError::Damaged));
            }
        }

        #[test]
        fn every_flipped_bit_is_noticed(ticket in tickets()) {
            let text = ticket.to_string();
            for at in 0..text.len() {
                for bit in 0..7 {
                    let mut bytes = text.clone().into_bytes();
                    bytes[at] ^= 1 << bit;
                    let flipped = String::from_utf8(bytes).unwrap();
                    let expected = flipped.eq_ignore_ascii_case(&text).then(|| ticket.clone());
                    prop_assert_eq!(flipped.parse().ok(), expected, "{}", flipped);
                }
            }
        }

        #[test]
        fn any_text_is_refused_quietly(text in "(quorate)?[a-z2-7\\PC]{0,80}") {
            prop_assert!(text.parse::<Ticket>().is_err());
        }

        #[test]
        fn any_body_that_decodes_decodes_to_its_own(
            body in prop::collection::vec(any::<u8>(), 0..100)
        ) {
            if let Ok(ticket) = frame(PREFIX, VERSION, &body).parse::<Ticket>() {
                prop_assert_eq!(ticket.to_string().parse(), Ok(ticket));
            }
        }
    }

    fn ticket() -> Ticket {
        Ticket {
            network: "shop".to_owned(),
            secret: [7; 32],
            peer: PeerId([1; 32]),
            addresses: vec![Address::Ip(([127, 0, 0, 1], 9).into())],
        }
    }

    #[test]
    fn a_pasted_ticket_is_read() {
        let text = ticket().to_string();
        let (front, back) = text.split_at(68);
        for pasted in [
            text.to_uppercase(),
            format!("{front}\r\n  {back}"),
            format!("> {front}\n> {back}"),
            format!("{front}\\\n{back}"),
            format!("\u{feff}{front}\u{200b}{back}\u{a0}"),
            format!("\u{201c}{text}\u{201d}."),
            format!("export QUORATE_TICKET='{text}'"),
            format!("quorate up --peer {text}"),
            format!("data    /srv/quorate/1\nticket  {text}\nhttp    http://127.0.0.1:80\n"),
            format!("{{\"ticket\":\"{text}\",\"again\":\"{text}\"}}"),
        ] {
            assert_eq!(pasted.parse(), Ok(ticket()), "{pasted}");
        }
        let cut = format!("QUORATE_TICKET=\"{front}\"");
        assert_eq!(cut.parse::<Ticket>(), Err(TicketError::CutShort));
        let other = Ticket {
            peer: PeerId([2; 32]),
            ..ticket()
        };
        let both = format!("{text},{other}");
        assert_eq!(both.parse::<Ticket>(), Err(TicketError::Several));
    }

    #[test]
    fn invalid_tickets_are_refused_with_a_reason() {
        let newer = frame(PREFIX, 2, b"who knows");
        assert_eq!(
            newer.parse::<Ticket>(),
            Err(TicketError::Newer { version: 2 })
        );
        for garbage in ["", "127.0.0.1:4433", "ticket", "qx"] {
            assert_eq!(
                garbage.parse::<Ticket>(),
                Err(TicketError::NotATicket),
                "{garbage}"
            );
        }
        let endless = format!("{PREFIX}{}", "a".repeat(TICKET_TEXT));
        assert_eq!(endless.parse::<Ticket>(), Err(TicketError::NotATicket));
        let mut body = ticket().body();
        body.push(0);
        assert_eq!(
            frame(PREFIX, VERSION, &body).parse::<Ticket>(),
            Err(TicketError::Damaged)
        );
    }

    #[test]
    fn an_address_of_a_newer_kind_hides_nothing() {
        let mut body = ticket().body();
        let count = body.len() - "127.0.0.1:9".len() - 3;
        body[count] += 1;
        put(&mut body, "tor:abc");
        assert_eq!(frame(PREFIX, VERSION, &body).parse(), Ok(ticket()));
    }

    #[test]
    fn the_secret_does_not_show_and_groups_have_keys_of_their_own() {
        let shown = format!("{:?}", ticket());
        assert!(shown.contains("shop") && !shown.contains("7, 7"), "{shown}");
        let id = |ticket: &Ticket, group| ticket.group_key(group).group_id("m");
        let other = Ticket {
            network: "bar".to_owned(),
            ..ticket()
        };
        assert_eq!(
            id(&ticket(), "kv"),
            id(
                &Ticket {
                    peer: PeerId([2; 32]),
                    ..ticket()
                },
                "kv"
            )
        );
        assert_ne!(id(&ticket(), "kv"), id(&ticket(), "chat"));
        assert_ne!(id(&ticket(), "kv"), id(&other, "kv"));
    }
}
