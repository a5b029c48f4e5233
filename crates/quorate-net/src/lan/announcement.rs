//! [`Announcement`], the TXT record by which peers find each other.
//!
//! An announcement is a DNS-SD instance of `_quorate._udp.local`. Peers read only its TXT record,
//! and the PTR, SRV and address records are there for service browsers.
//!
//! ```text
//! id=HEX       the peer's id
//! a0=ADDRESS   its addresses: a0, a1, ...
//! t0=HEX       its tags, 8 bytes each: t0, t1, ...
//! ```
//!
//! Unknown attributes are ignored. An address of an unknown kind counts for the tag and is skipped.

use quorate_core::{GroupId, GroupKey, NetworkId, PeerId};
use simple_dns::{
    Name, Packet,
    rdata::{RData, TXT},
};

use crate::{
    address::Address,
    limits::{LAN_ADDRESSES, LAN_KEYS},
};

pub(super) const SERVICE: &str = "_quorate._udp.local";

/// The longest address that fits a TXT string together with its attribute name.
const ADDRESS_TEXT: usize = 250;

/// A peer's claim to be reachable at some addresses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Announcement {
    pub(super) peer: PeerId,
    addresses: Vec<String>,
    tags: Vec<u64>,
}

impl Announcement {
    pub(super) fn new(
        peer: PeerId,
        addresses: &[Address],
        network: NetworkId,
        keys: &[GroupKey],
    ) -> Self {
        let addresses = addresses.iter().map(Address::to_string);
        let addresses = addresses.filter(|text| text.len() <= ADDRESS_TEXT);
        let mut announcement = Self {
            peer,
            addresses: addresses.take(LAN_ADDRESSES).collect(),
            tags: Vec::new(),
        };
        announcement.tags = announcement.expected_tags(network, keys).collect();
        announcement
    }

    pub(super) fn addresses(&self) -> Vec<Address> {
        let texts = self.addresses.iter();
        texts.filter_map(|text| text.parse().ok()).collect()
    }

    /// Returns true if a holder of one of `keys` made this announcement for `network`.
    pub(super) fn matches(&self, network: NetworkId, keys: &[GroupKey]) -> bool {
        self.expected_tags(network, keys)
            .any(|tag| self.tags.contains(&tag))
    }

    /// A tag is a truncated key proof, with a digest in place of the TLS exporter. The digest has
    /// its own derivation context, so a tag is never part of a valid proof for a link.
    fn expected_tags(&self, network: NetworkId, keys: &[GroupKey]) -> impl Iterator<Item = u64> {
        let mut hasher = blake3::Hasher::new_derive_key("quorate 2026 lan announcement");
        hasher.update(&self.peer.0);
        for address in &self.addresses {
            hasher.update(&[address.len() as u8]);
            hasher.update(address.as_bytes());
        }
        let digest = *hasher.finalize().as_bytes();
        keys.iter().map(move |key| {
            let proof = key.proof(GroupId(network.0), &digest, false);
            u64::from_be_bytes(std::array::from_fn(|i| proof[i]))
        })
    }

    pub(super) fn to_txt(&self) -> simple_dns::Result<TXT<'static>> {
        let id = blake3::Hash::from_bytes(self.peer.0).to_hex();
        let mut txt = TXT::new().with_char_string(format!("id={id}").try_into()?);
        for (i, address) in self.addresses.iter().enumerate() {
            txt.add_char_string(format!("a{i}={address}").try_into()?);
        }
        for (i, tag) in self.tags.iter().enumerate() {
            txt.add_char_string(format!("t{i}={tag:016x}").try_into()?);
        }
        Ok(txt)
    }

    /// Returns the announcement in a response. A record without a TTL is a goodbye.
    pub(super) fn read(response: &Packet<'_>) -> Option<Self> {
        let service = Name::new_unchecked(SERVICE);
        let mut live = response.answers.iter().filter(|answer| answer.ttl > 0);
        live.find_map(|answer| match &answer.rdata {
            RData::TXT(txt) if answer.name.is_subdomain_of(&service) => Self::from_txt(txt),
            _ => None,
        })
    }

    fn from_txt(txt: &TXT<'_>) -> Option<Self> {
        let (mut peer, mut addresses, mut tags) = (None, Vec::new(), Vec::new());
        for (name, value) in txt.iter_raw() {
            let text = || std::str::from_utf8(value?).ok();
            match name {
                b"id" => peer = Some(PeerId(blake3::Hash::from_hex(text()?).ok()?.into())),
                [b'a', b'0'..=b'9', ..] => addresses.push(text()?.to_owned()),
                [b't', b'0'..=b'9', ..] => tags.push(u64::from_str_radix(text()?, 16).ok()?),
                _ => {}
            }
        }
        (addresses.len() <= LAN_ADDRESSES && tags.len() <= LAN_KEYS).then_some(Self {
            peer: peer?,
            addresses,
            tags,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{
        lan::{codec, records::Records},
        limits::LAN_PACKET,
    };

    fn encode(announcement: &Announcement) -> Vec<u8> {
        let local = ["[fd00::1]:7000".parse().unwrap(); LAN_ADDRESSES];
        let response = Records::new(announcement, &local).unwrap().response();
        codec::encode(&response).unwrap()
    }

    fn decode(bytes: &[u8]) -> Option<Announcement> {
        Announcement::read(&codec::parse(bytes)?)
    }

    fn network() -> NetworkId {
        NetworkId::from_name("payroll")
    }

    fn keys(seed: u8) -> [GroupKey; 1] {
        [GroupKey::secret("payroll", [seed; 32])]
    }

    fn sample() -> Announcement {
        let addresses = ["10.0.0.1:7000".parse().unwrap()];
        Announcement::new(PeerId([7; 32]), &addresses, network(), &keys(1))
    }

    #[test]
    fn packets_survive_their_encoding_at_every_limit() {
        let url = format!("https://relay.example/{}/", "x".repeat(ADDRESS_TEXT - 23));
        let addresses = vec![url.parse().unwrap(); LAN_ADDRESSES + 1];
        let keys: Vec<_> = (0..LAN_KEYS as u8).flat_map(keys).collect();
        let largest = Announcement::new(PeerId([7; 32]), &addresses, network(), &keys);
        assert_eq!(largest.addresses().len(), LAN_ADDRESSES);
        for announcement in [sample(), largest] {
            let packet = encode(&announcement);
            assert!(packet.len() <= LAN_PACKET);
            assert_eq!(decode(&packet), Some(announcement));
        }
    }

    #[test]
    fn a_tag_is_valid_for_one_key_network_peer_and_address_list() {
        assert!(sample().matches(network(), &[keys(2), keys(1)].concat()));
        assert!(!sample().matches(network(), &keys(2)));
        assert!(!sample().matches(NetworkId::from_name("other"), &keys(1)));
        let (mut renamed, mut moved) = (sample(), sample());
        renamed.peer = PeerId([8; 32]);
        moved.addresses = vec!["10.0.0.2:7000".to_owned()];
        assert!(!renamed.matches(network(), &keys(1)));
        assert!(!moved.matches(network(), &keys(1)));
    }

    #[test]
    fn only_the_tag_depends_on_the_key_and_the_network() {
        let network = NetworkId::from_name("other");
        let mut other = Announcement::new(sample().peer, &sample().addresses(), network, &keys(2));
        assert_ne!(other.tags, sample().tags);
        other.tags = sample().tags;
        assert_eq!(encode(&other), encode(&sample()));
    }

    proptest! {
        #[test]
        fn a_damaged_packet_never_authenticates_other_content(
            damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
            cut in 0..40_usize,
        ) {
            let mut packet = encode(&sample());
            for (at, byte) in damage {
                *at.get_mut(&mut packet) = byte;
            }
            packet.truncate(packet.len() - cut.saturating_sub(20));
            if let Some(read) = decode(&packet)
                && read.matches(network(), &keys(1))
            {
                prop_assert_eq!(read, sample());
            }
        }
    }
}
