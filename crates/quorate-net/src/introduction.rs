//! Introductions: messages that carry the addresses of other peers.
//!
//! A peer that joins with a ticket knows one address. Introductions give it the addresses of the
//! other peers, and give them its address. Each message has its own stream, and the driver decides
//! what to send to whom. A message is a list of peers with their addresses:
//!
//! ```text
//! peer (32 bytes)  count:1  address...
//! address          length:2  text
//! ```
//!
//! The addresses are only hints, because a dialed peer must still authenticate. An address of an
//! unknown kind is skipped. Messages count against the link's budget like all other received data.

use quorate_core::PeerId;

use crate::{
    address::Address,
    limits::{INTRODUCTION, INTRODUCTION_ADDRESSES},
};

/// Encodes a list of peers, with up to [`INTRODUCTION_ADDRESSES`] addresses each. Peers that do not
/// fit into one message are left out.
pub(crate) fn encode(peers: &[(PeerId, Vec<Address>)]) -> Vec<u8> {
    let mut list = Vec::new();
    for (peer, addresses) in peers {
        let whole = list.len();
        list.extend_from_slice(&peer.0);
        let addresses: Vec<String> = addresses
            .iter()
            .map(ToString::to_string)
            .filter(|text| text.len() <= usize::from(u16::MAX))
            .take(INTRODUCTION_ADDRESSES)
            .collect();
        list.push(addresses.len() as u8);
        for text in addresses {
            list.extend_from_slice(&(text.len() as u16).to_be_bytes());
            list.extend_from_slice(text.as_bytes());
        }
        if list.len() > INTRODUCTION {
            list.truncate(whole);
            break;
        }
    }
    list
}

/// Decodes a list of peers. Returns `None` if the message is malformed.
pub(crate) fn decode(mut list: &[u8]) -> Option<Vec<(PeerId, Vec<Address>)>> {
    let mut peers = Vec::new();
    while !list.is_empty() {
        let (peer, rest) = list.split_first_chunk()?;
        let (&count, mut rest) = rest.split_first()?;
        if usize::from(count) > INTRODUCTION_ADDRESSES {
            return None;
        }
        let mut addresses = Vec::new();
        for _ in 0..count {
            let (len, after) = rest.split_first_chunk()?;
            let (text, after) = after.split_at_checked(u16::from_be_bytes(*len).into())?;
            addresses.extend(std::str::from_utf8(text).ok()?.parse::<Address>());
            rest = after;
        }
        peers.push((PeerId(*peer), addresses));
        list = rest;
    }
    Some(peers)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_list_survives_its_encoding(
            peers in prop::collection::vec(
                (any::<[u8; 32]>(), prop::collection::vec(any::<([u8; 4], u16)>(), 0..4)),
                0..5,
            )
        ) {
            let peers: Vec<_> = peers
                .into_iter()
                .map(|(peer, at)| {
                    let addresses = at.into_iter().map(|at| Address::Ip(at.into())).collect();
                    (PeerId(peer), addresses)
                })
                .collect();
            let list = encode(&peers);
            prop_assert_eq!(decode(&list), Some(peers.clone()));
            // Cut anywhere but between two peers, it is none.
            let ends: Vec<usize> = (0..=peers.len()).map(|n| encode(&peers[..n]).len()).collect();
            for end in 0..list.len() {
                prop_assert_eq!(decode(&list[..end]).is_some(), ends.contains(&end));
            }
        }

        #[test]
        fn any_bytes_are_a_list_or_none(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let peers = decode(&bytes).unwrap_or_default();
            prop_assert!(peers.len() <= bytes.len() / 33);
        }
    }

    #[test]
    fn more_addresses_than_may_be_are_left_out_and_refused() {
        let addresses: Vec<Address> = (0..40)
            .map(|port| Address::Ip(([127, 0, 0, 1], port).into()))
            .collect();
        let list = encode(&[(PeerId([1; 32]), addresses)]);
        let peers = decode(&list).unwrap();
        assert_eq!(peers[0].1.len(), INTRODUCTION_ADDRESSES);
        let mut more = list;
        more[32] += 1;
        assert_eq!(decode(&more), None);
    }
    #[test]
    fn a_long_peer_list_is_truncated() {
        let addresses: Vec<Address> = (0..10)
            .map(|port| Address::Ip(([127, 0, 0, 1], port).into()))
            .collect();
        let many: Vec<_> = (0..1_000_u16)
            .map(|peer| {
                let mut id = [0; 32];
                id[..2].copy_from_slice(&peer.to_be_bytes());
                (PeerId(id), addresses.clone())
            })
            .collect();
        let list = encode(&many);
        assert!(list.len() <= INTRODUCTION);
        let told = decode(&list).unwrap();
        assert!(told.len() > 100 && told == many[..told.len()]);
    }
}
