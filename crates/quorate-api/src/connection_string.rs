//! The connection string: a token, and the keys and addresses of a group's members.
//!
//! ```text
//! qconnect  base32( version:1  length:4  body:length  checksum:4 )
//!
//! body, version 1     token  ( key:32  count:1  address... )...
//! token, address      length:2  text
//! ```
//!
//! Later versions must keep the frame, so that a newer string can be told from a damaged one.
//! Numbers are big-endian, and the checksum covers all preceding bytes.

use std::fmt;

use data_encoding::{BASE32_NOPAD, HEXLOWER};

use crate::wire::AddressesBody;

/// Members in a string, and in the list that a peer gives: more than a group has voters.
pub const MEMBERS: usize = 16;

/// Addresses of one member: a relay, and several interfaces in both IP versions.
pub const ADDRESSES: usize = 10;

/// Bytes of one address, which may be the URL of a relay.
const ADDRESS_BYTES: usize = 512;

/// How many occurrences of the prefix are tried in one text. A label may contain it too.
const CANDIDATES: usize = 16;

const PREFIX: &str = "qconnect";
const VERSION: u8 = 1;
/// Bytes of the version and the length.
const HEAD: usize = 5;
const CHECKSUM: usize = 4;

const CUT_SHORT: &str = "the connection string was cut short: copy all of it";
const DAMAGED: &str = "the connection string is damaged: copy it again";

/// The content of a connection string. It has no `Display`, and `Debug` omits the token.
#[derive(Clone, PartialEq, Eq)]
pub struct ConnectionString {
    pub token: String,
    /// Each member's key and addresses. A parsed string has 1 to [`MEMBERS`].
    pub members: Vec<([u8; 32], Vec<String>)>,
}

impl fmt::Debug for ConnectionString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ConnectionString({} members)", self.members.len())
    }
}

impl ConnectionString {
    /// Returns the string for `token` and the members that a peer has listed.
    pub fn new(token: String, listed: AddressesBody) -> Self {
        let members = Vec::new();
        Self { token, members }.updated(listed)
    }

    /// Replaces the members with those that a peer has listed, unless none of them is usable. A
    /// member that is listed without addresses keeps its old ones.
    pub fn updated(&self, listed: AddressesBody) -> Self {
        let members = listed.members.into_iter().filter_map(|mut member| {
            let key = HEXLOWER.decode(member.peer.as_bytes()).ok()?;
            let key: [u8; 32] = key.try_into().ok()?;
            member.addresses.retain(|it| it.len() <= ADDRESS_BYTES);
            member.addresses.truncate(ADDRESSES);
            // Peers list the addresses in different orders, which must not count as a change.
            member.addresses.sort_unstable();
            match member.addresses.is_empty() {
                true => self.members.iter().find(|old| old.0 == key).cloned(),
                false => Some((key, member.addresses)),
            }
        });
        let mut members: Vec<_> = members.take(MEMBERS).collect();
        if members.is_empty() {
            members.clone_from(&self.members);
        }
        let token = self.token.clone();
        Self { token, members }
    }

    /// Returns the text, which contains the token.
    pub fn encode(&self) -> String {
        let put = |body: &mut Vec<u8>, text: &str| {
            // The head of a request could not hold a longer token.
            let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
            body.extend(length.to_be_bytes());
            body.extend(text.bytes().take(length.into()));
        };
        let mut body = Vec::new();
        put(&mut body, &self.token);
        for (key, addresses) in &self.members {
            body.extend(key);
            body.push(addresses.len() as u8);
            addresses.iter().for_each(|it| put(&mut body, it));
        }
        frame(VERSION, &body)
    }

    /// Reads a string as terminals and mail deliver it: in any case, wrapped, quoted or labelled.
    ///
    /// # Errors
    /// The problem and the next step. No error repeats any part of `text`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let mut letters = text.to_ascii_lowercase();
        letters.retain(|c| c.is_ascii_alphanumeric());
        let mut result = Err(
            "not a connection string: one begins with \"qconnect\", and \
                              `quorate token create --connection-string` prints it",
        );
        for (at, _) in letters.match_indices(PREFIX).take(CANDIDATES) {
            match (&result, decode(&letters[at + PREFIX.len()..])) {
                (Ok(first), Ok(second)) if *first != second => {
                    return Err("the text holds more than one connection string: give only one");
                }
                (Ok(_), _) => {}
                (Err(_), candidate) => result = candidate,
            }
        }
        result
    }

    fn from_body(mut body: &[u8]) -> Option<Self> {
        let body = &mut body;
        let (token, mut members) = (take_text(body)?, Vec::new());
        while !body.is_empty() && members.len() < MEMBERS {
            let (key, [count]) = (take(body)?, take(body)?);
            let addresses = (0..count).map(|_| take_text(body));
            members.push((key, addresses.collect::<Option<_>>()?));
        }
        (!members.is_empty()).then_some(Self { token, members })
    }
}

fn frame(version: u8, body: &[u8]) -> String {
    let mut bytes = [&[version][..], &(body.len() as u32).to_be_bytes(), body].concat();
    bytes.extend(checksum(&bytes));
    PREFIX.to_owned() + &BASE32_NOPAD.encode(&bytes).to_ascii_lowercase()
}

/// Decodes the frame at the start of `letters`.
fn decode(letters: &str) -> Result<ConnectionString, &'static str> {
    let first = |bytes: u64| {
        let count = usize::try_from((bytes * 8).div_ceil(5)).ok();
        let word = count.and_then(|it| letters.get(..it)).ok_or(CUT_SHORT)?;
        let decoded = BASE32_NOPAD.decode(word.to_ascii_uppercase().as_bytes());
        decoded.map_err(|_| DAMAGED)
    };
    let head = first(HEAD as u64)?;
    let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]);
    let bytes = first(u64::from(length) + (HEAD + CHECKSUM) as u64)?;
    let (framed, sum) = bytes.split_at(bytes.len() - CHECKSUM);
    if sum != checksum(framed) {
        return Err(DAMAGED);
    }
    if head[0] > VERSION {
        return Err("a newer release created the connection string: upgrade Quorate");
    }
    ConnectionString::from_body(&framed[HEAD..]).ok_or(DAMAGED)
}

fn checksum(framed: &[u8]) -> [u8; CHECKSUM] {
    let [a, b, c, d, ..] = blake3::derive_key("quorate 2026 connection string checksum", framed);
    [a, b, c, d]
}

fn take<const N: usize>(body: &mut &[u8]) -> Option<[u8; N]> {
    body.split_off(..N)?.try_into().ok()
}

fn take_text(body: &mut &[u8]) -> Option<String> {
    let length = usize::from(u16::from_be_bytes(take(body)?));
    String::from_utf8(body.split_off(..length)?.to_vec()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::MemberAddresses;

    fn listed(members: &[(u8, &[&str])]) -> AddressesBody {
        let member = |(key, addresses): &(u8, &[&str])| MemberAddresses {
            peer: HEXLOWER.encode(&[*key; 32]),
            addresses: addresses.iter().map(|&it| it.to_owned()).collect(),
        };
        let members = members.iter().map(member).collect();
        let urls = Vec::new();
        AddressesBody { members, urls }
    }

    fn example(token: &str) -> ConnectionString {
        let members = listed(&[(1, &["192.0.2.1:7000", "https://relay.example/"])]);
        ConnectionString::new(token.to_owned(), members)
    }

    #[test]
    fn a_string_survives_pasting() {
        let text = example("qt_secret").encode();
        let (start, end) = text.split_at(50);
        for pasted in [
            text.to_uppercase(),
            format!("QCONNECT = \"{text}\" (for the phone)\r\n"),
            format!("> {start}\n> {end}\n{text}"),
        ] {
            assert_eq!(ConnectionString::parse(&pasted), Ok(example("qt_secret")));
        }
        assert!(!format!("{:?}", example("qt_secret")).contains("secret"));
    }

    #[test]
    fn every_kind_of_damage_is_refused() {
        let text = example("qt_secret").encode();
        let error = |text: &str| ConnectionString::parse(text).unwrap_err();
        for at in PREFIX.len()..text.len() {
            assert_eq!(error(&text[..at]), CUT_SHORT);
            let other = if &text[at..=at] == "a" { "q" } else { "a" };
            error(&[&text[..at], other, &text[at + 1..]].concat());
        }
        assert!(error("127.0.0.1:8080").contains("not a connection string"));
        assert!(error(&frame(2, b"other")).contains("upgrade"));
        assert!(error(&(text + " " + &example("qt_other").encode())).contains("more than one"));
    }

    #[test]
    fn an_update_never_loses_all_addresses() {
        let old = example("qt_secret");
        assert_eq!(old.updated(listed(&[(2, &[])])), old);
        let new = old.updated(listed(&[(1, &[]), (2, &["192.0.2.2:7000"])]));
        assert_eq!((new.members.len(), &new.members[0]), (2, &old.members[0]));
    }
}
