//! [`Records`], the DNS-SD records of this peer on one interface, and the packets that carry them.
//! Section numbers are those of RFC 6762.
//!
//! The names derive from the peer's public key, so no other host has them and probing is skipped
//! (8.1). Every multicast response carries all records, so that one rate limit covers them.

use std::net::{IpAddr, SocketAddr};

use simple_dns::{
    CLASS, Name, Packet, PacketFlag, Question, ResourceRecord, TYPE,
    rdata::{NSEC, NsecTypeBitMap, PTR, RData, SRV},
};

use super::announcement::{Announcement, SERVICE};
use crate::limits::{LAN_ADDRESSES, LAN_EXPIRY};

/// The name under which browsers list the services of a network (RFC 6763, section 9).
const SERVICES: &str = "_services._dns-sd._udp.local";

/// The longest TTL in a response to a plain DNS client, in seconds (6.7).
const LEGACY_TTL: u32 = 10;

type Record = ResourceRecord<'static>;

#[derive(PartialEq, Eq, Debug)]
pub(super) struct Records {
    /// The first one is the pointer to this peer's instance.
    answers: Vec<Record>,
    /// The NSEC records, which say that the names have no other types (6.1).
    negative: Vec<Record>,
}

impl Records {
    /// Builds the records for an interface on which the peer listens at `local`.
    pub(super) fn new(announced: &Announcement, local: &[SocketAddr]) -> simple_dns::Result<Self> {
        let id = blake3::Hash::from_bytes(announced.peer.0).to_hex();
        // A DNS label holds 63 bytes, which is one too few for the whole id.
        let name = |domain| Name::new(&format!("{}.{domain}", &id[..32])).map(Name::into_owned);
        let (instance, host, service) = (name(SERVICE)?, name("local")?, Name::new(SERVICE)?);
        let location = SRV {
            priority: 0,
            weight: 0,
            port: local.first().map_or(0, SocketAddr::port),
            target: host.clone(),
        };
        let mut answers = vec![
            record(&service, RData::PTR(PTR(instance.clone()))),
            record(&instance, RData::TXT(announced.to_txt()?)),
            record(&instance, RData::SRV(location)),
            record(&Name::new(SERVICES)?, RData::PTR(PTR(service))),
        ];
        for address in local.iter().take(LAN_ADDRESSES) {
            let data = match address.ip() {
                IpAddr::V4(ip) => RData::A(ip.into()),
                IpAddr::V6(ip) => RData::AAAA(ip.into()),
            };
            answers.push(record(&host, data));
        }
        let negative = vec![nsec(&instance, &answers), nsec(&host, &answers)];
        Ok(Self { answers, negative })
    }

    /// Returns true if `query` asks for a record that its sender does not know well enough (7.1).
    pub(super) fn is_asked(&self, query: &Packet<'_>) -> bool {
        let is_known = |record: &Record| {
            let mut known = query.answers.iter();
            known.any(|it| it == record && it.ttl >= record.ttl.div_ceil(2))
        };
        let mut asked = query.questions.iter().flat_map(|it| self.answers_to(it));
        asked.any(|record| !is_known(record))
    }

    fn answers_to(&self, question: &Question<'_>) -> Vec<&Record> {
        let name = question.qname.to_string();
        let is_named = |it: &&Record| {
            it.match_qclass(question.qclass) && it.name.to_string().eq_ignore_ascii_case(&name)
        };
        let named = self.answers.iter().filter(is_named);
        let mut found: Vec<_> = named.filter(|it| it.match_qtype(question.qtype)).collect();
        if found.is_empty() {
            found.extend(self.negative.iter().filter(is_named));
        }
        found
    }

    /// Returns the packet that announces the peer, and that answers any multicast query.
    pub(super) fn response(&self) -> Packet<'static> {
        let mut packet = reply(0, self.answers.clone());
        packet.additional_records.clone_from(&self.negative);
        packet
    }

    /// Returns the response to a plain DNS client (6.7).
    pub(super) fn legacy_response<'a>(&self, query: &Packet<'a>) -> Packet<'a> {
        let mut packet = reply(query.id(), Vec::new());
        for question in &query.questions {
            let answers = self.answers_to(question).into_iter().cloned();
            // A query that repeats its question must not multiply the response.
            let mut answers: Vec<_> = answers.filter(|it| !packet.answers.contains(it)).collect();
            for answer in &mut answers {
                (answer.ttl, answer.cache_flush) = (LEGACY_TTL, false);
            }
            packet.answers.extend(answers);
        }
        packet.questions.clone_from(&query.questions);
        packet
    }

    /// Returns the query for all peers. With `only_others`, this peer will not answer it.
    pub(super) fn query(&self, only_others: bool) -> Packet<'static> {
        let (mut packet, pointer) = (Packet::new_query(0), &self.answers[0]);
        let (kind, class) = (TYPE::PTR.into(), CLASS::IN.into());
        packet.questions = vec![Question::new(pointer.name.clone(), kind, class, false)];
        packet.answers.extend(only_others.then(|| pointer.clone()));
        packet
    }

    /// Returns the packet that removes the peer from service browsers (10.1). It has no TXT record,
    /// which version 0.1.1 would take for an announcement.
    pub(super) fn goodbye(&self) -> Packet<'static> {
        let mut pointer = self.answers[0].clone();
        pointer.ttl = 0;
        reply(0, vec![pointer])
    }
}

/// Returns true if every peer answers `query` by multicast.
pub(super) fn asks_all_peers(query: &Packet<'_>) -> bool {
    let asks = |it: &Question<'_>| {
        let is_service = it.qname == Name::new_unchecked(SERVICE);
        is_service && it.qtype == TYPE::PTR.into() && !it.unicast_response
    };
    query.answers.is_empty() && query.questions.iter().any(asks)
}

fn reply(id: u16, answers: Vec<ResourceRecord<'_>>) -> Packet<'_> {
    let mut packet = Packet::new_reply(id);
    packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
    packet.answers = answers;
    packet
}

fn record(name: &Name<'static>, data: RData<'static>) -> Record {
    let is_unique = !matches!(data, RData::PTR(_));
    let ttl = LAN_EXPIRY.as_secs() as u32;
    ResourceRecord::new(name.clone(), CLASS::IN, ttl, data).with_cache_flush(is_unique)
}

fn nsec(name: &Name<'static>, records: &[Record]) -> Record {
    let mut bitmap = Vec::new();
    for record in records.iter().filter(|it| it.name == *name) {
        let code = usize::from(u16::from(record.rdata.type_code()));
        bitmap.resize(bitmap.len().max(code / 8 + 1), 0);
        bitmap[code / 8] |= 0x80 >> (code % 8);
    }
    let types = NsecTypeBitMap {
        window_block: 0,
        bitmap: bitmap.into(),
    };
    let data = NSEC {
        next_name: name.clone(),
        type_bit_maps: vec![types],
    };
    record(name, RData::NSEC(data))
}

#[cfg(test)]
mod tests {
    use quorate_core::{NetworkId, PeerId};

    use super::*;

    const HOST: &str = "ABABABABABABABABABABABABABABABAB.Local";

    fn records() -> Records {
        let announced = Announcement::new(PeerId([0xab; 32]), &[], NetworkId::from_name("n"), &[]);
        Records::new(&announced, &[([10, 0, 0, 1], 7000).into()]).unwrap()
    }

    fn ask(name: &str, kind: TYPE) -> Packet<'_> {
        let (mut query, name) = (Packet::new_query(7), Name::new(name).unwrap());
        query.questions = vec![Question::new(name, kind.into(), CLASS::IN.into(), false); 2];
        query
    }

    #[test]
    fn a_known_answer_suppresses_the_response_for_half_of_its_ttl() {
        let (records, mut query) = (records(), records().query(true));
        assert!(!records.is_asked(&query) && !asks_all_peers(&query));
        query.answers[0].ttl /= 2;
        assert!(records.is_asked(&query));
        assert!(asks_all_peers(&records.query(false)));
    }

    #[test]
    fn each_own_name_is_answered_in_any_case_and_no_other_name() {
        for (name, asked, answered) in [
            (SERVICES, TYPE::PTR, Some(TYPE::PTR)),
            (HOST, TYPE::A, Some(TYPE::A)),
            (HOST, TYPE::AAAA, Some(TYPE::NSEC)),
            (SERVICE, TYPE::A, None),
            ("printer.local", TYPE::A, None),
        ] {
            let query = ask(name, asked);
            assert_eq!(records().is_asked(&query), answered.is_some(), "{name}");
            let response = records().legacy_response(&query);
            let found = response.answers.iter();
            let found = found.map(|it| (it.rdata.type_code(), it.ttl, it.cache_flush));
            assert!(found.eq(answered.map(|kind| (kind, LEGACY_TTL, false))));
            assert_eq!(response.id(), 7);
        }
    }
}
