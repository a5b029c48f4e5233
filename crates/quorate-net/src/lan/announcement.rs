//! The mDNS packets of LAN discovery.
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

use std::net::IpAddr;

use quorate_core::{GroupId, GroupKey, NetworkId, PeerId};
use simple_dns::{
    CLASS, Name, Packet, PacketFlag, Question, ResourceRecord, TYPE,
    rdata::{PTR, RData, SRV, TXT},
};

use crate::{
    address::Address,
    limits::{LAN_ADDRESSES, LAN_EXPIRY, LAN_KEYS},
};

const SERVICE: &str = "_quorate._udp.local";

/// The longest address that fits a TXT string together with its attribute name.
const ADDRESS_TEXT: usize = 250;

/// A peer's claim to be reachable at some addresses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Announcement {
    pub(super) peer: PeerId,
    addresses: Vec<String>,
    tags: Vec<u64>,
}

/// A packet that concerns Quorate.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Message {
    Query,
    Announcement(Announcement),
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

    pub(super) fn encode(&self) -> simple_dns::Result<Vec<u8>> {
        let id = blake3::Hash::from_bytes(self.peer.0).to_hex();
        // A DNS label holds 63 bytes, which is one too few for the whole id.
        let label = &id[..32];
        let (instance, host) = (format!("{label}.{SERVICE}"), format!("{label}.local"));
        let (instance, host) = (Name::new(&instance)?, Name::new(&host)?);

        let mut txt = TXT::new().with_char_string(format!("id={id}").try_into()?);
        for (i, address) in self.addresses.iter().enumerate() {
            txt.add_char_string(format!("a{i}={address}").try_into()?);
        }
        for (i, tag) in self.tags.iter().enumerate() {
            txt.add_char_string(format!("t{i}={tag:016x}").try_into()?);
        }
        let mut packet = Packet::new_reply(0);
        packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
        let pointer = RData::PTR(PTR(instance.clone()));
        packet.answers.push(record(Name::new(SERVICE)?, pointer));
        let txt = record(instance.clone(), RData::TXT(txt));
        packet.answers.push(txt.with_cache_flush(true));

        if let Some(Address::Ip(first)) = self.addresses().iter().min() {
            let service = RData::SRV(SRV {
                priority: 0,
                weight: 0,
                port: first.port(),
                target: host.clone(),
            });
            let address = match first.ip() {
                IpAddr::V4(ip) => RData::A(ip.into()),
                IpAddr::V6(ip) => RData::AAAA(ip.into()),
            };
            let records = [record(instance, service), record(host, address)];
            packet.additional_records = records.map(|it| it.with_cache_flush(true)).into();
        }
        packet.build_bytes_vec_compressed()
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

fn record<'a>(name: Name<'a>, data: RData<'a>) -> ResourceRecord<'a> {
    ResourceRecord::new(name, CLASS::IN, LAN_EXPIRY.as_secs() as u32, data)
}

/// Returns the packet that asks all peers to announce themselves.
pub(super) fn query() -> simple_dns::Result<Vec<u8>> {
    let mut packet = Packet::new_query(0);
    let service = Name::new(SERVICE)?;
    let question = Question::new(service, TYPE::PTR.into(), CLASS::IN.into(), false);
    packet.questions.push(question);
    packet.build_bytes_vec()
}

/// Returns `None` for a malformed packet or one of another service.
pub(super) fn decode(bytes: &[u8]) -> Option<Message> {
    // The parser reserves room for as many entries as the header claims. The smallest has 5 bytes.
    let counts = bytes.get(4..12)?.chunks(2);
    let entries = counts.map(|count| usize::from(u16::from_be_bytes([count[0], count[1]])));
    if entries.sum::<usize>() > bytes.len() / 5 {
        return None;
    }
    let packet = Packet::parse(bytes).ok()?;
    let service = Name::new_unchecked(SERVICE);
    if !packet.has_flags(PacketFlag::RESPONSE) {
        let asked = packet.questions.iter().any(|it| it.qname == service);
        return asked.then_some(Message::Query);
    }
    packet
        .answers
        .iter()
        .find_map(|answer| match &answer.rdata {
            RData::TXT(txt) if answer.name.is_subdomain_of(&service) => {
                Announcement::from_txt(txt).map(Message::Announcement)
            }
            _ => None,
        })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::limits::LAN_PACKET;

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
        assert_eq!(decode(&query().unwrap()), Some(Message::Query));
        let url = format!("https://relay.example/{}", "x".repeat(ADDRESS_TEXT - 22));
        let addresses = vec![url.parse().unwrap(); LAN_ADDRESSES + 1];
        let keys: Vec<_> = (0..LAN_KEYS as u8).flat_map(keys).collect();
        let largest = Announcement::new(PeerId([7; 32]), &addresses, network(), &keys);
        assert_eq!(largest.addresses().len(), LAN_ADDRESSES);
        for announcement in [sample(), largest] {
            let packet = announcement.encode().unwrap();
            assert!(packet.len() <= LAN_PACKET);
            assert_eq!(decode(&packet), Some(Message::Announcement(announcement)));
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
        assert_eq!(other.encode().unwrap(), sample().encode().unwrap());
    }

    proptest! {
        #[test]
        fn a_damaged_packet_never_authenticates_other_content(
            damage in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..4),
            cut in 0..40_usize,
        ) {
            let mut packet = sample().encode().unwrap();
            for (at, byte) in damage {
                *at.get_mut(&mut packet) = byte;
            }
            packet.truncate(packet.len() - cut.saturating_sub(20));
            if let Some(Message::Announcement(read)) = decode(&packet)
                && read.matches(network(), &keys(1))
            {
                prop_assert_eq!(read, sample());
            }
        }
    }
}
