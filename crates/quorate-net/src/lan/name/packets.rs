//! The mDNS packets of a group's name. Section numbers are those of RFC 6762.

use std::{net::Ipv4Addr, time::Duration};

use simple_dns::{
    CLASS, Name, Packet, PacketFlag, QTYPE, Question, ResourceRecord, TYPE,
    rdata::{NSEC, NsecTypeBitMap, RData, TXT},
};

use super::claim::{Answer, Tag};
use crate::limits::LAN_NAME_TTL;

/// The key of the TXT record, whose value is `TAG,MILLISECONDS,HEALTHY`.
const KEY: &str = "quorate-name-1";

/// The types A and TXT. Without this record, a resolver would wait for an IPv6 address (6.1).
const TYPES: [u8; 3] = [0x40, 0, 0x80];

pub(super) fn query(name: &str) -> Packet<'_> {
    let (mut packet, name) = (Packet::new_query(0), Name::new_unchecked(name));
    packet.questions = vec![Question::new(name, QTYPE::ANY, CLASS::IN.into(), false)];
    packet
}

pub(super) fn asks_for(name: &str, query: &Packet<'_>) -> bool {
    let mut questions = query.questions.iter();
    questions.any(|question| question.qname.to_string().eq_ignore_ascii_case(name))
}

/// No record has the cache-flush bit, which would remove the other members' addresses (10.2).
pub(super) fn response(name: &str, address: Ipv4Addr, answer: Answer) -> Packet<'_> {
    let tag = u128::from_be_bytes(answer.tag);
    let (age, is_healthy) = (answer.age.as_millis(), answer.is_healthy);
    let mut text = TXT::new();
    if let Ok(entry) = format!("{KEY}={tag:032x},{age},{is_healthy}").try_into() {
        text.add_char_string(entry);
    }
    let types = NSEC {
        next_name: Name::new_unchecked(name),
        type_bit_maps: vec![NsecTypeBitMap {
            window_block: 0,
            bitmap: TYPES.as_slice().into(),
        }],
    };
    let mut packet = goodbye(name, address);
    packet.answers[0].ttl = LAN_NAME_TTL.as_secs() as u32;
    let ttl = packet.answers[0].ttl;
    let record = |data| ResourceRecord::new(Name::new_unchecked(name), CLASS::IN, ttl, data);
    packet.additional_records = vec![record(RData::TXT(text)), record(RData::NSEC(types))];
    packet
}

/// Turns a response into that for a plain DNS client, as Android's resolver is (6.7).
pub(super) fn for_plain_client<'a>(mut response: Packet<'a>, query: &Packet<'a>) -> Packet<'a> {
    response.set_id(query.id());
    response.questions.clone_from(&query.questions);
    let wanted = |record: &ResourceRecord<'_>| {
        let mut questions = query.questions.iter();
        questions.any(|question| record.match_qtype(question.qtype))
    };
    response.answers.retain(wanted);
    response.additional_records.clear();
    response
}

/// Returns the packet that removes `address` from the caches (10.1).
pub(super) fn goodbye(name: &str, address: Ipv4Addr) -> Packet<'_> {
    let (mut packet, name) = (Packet::new_reply(0), Name::new_unchecked(name));
    packet.set_flags(PacketFlag::AUTHORITATIVE_ANSWER);
    let data = RData::A(address.into());
    packet.answers = vec![ResourceRecord::new(name, CLASS::IN, 0, data)];
    packet
}

/// Returns `None` if `packet` has no address for `name`, and `Some(None)` if it is no group's.
pub(super) fn read_response(name: &str, packet: &Packet<'_>) -> Option<Option<Answer>> {
    let records = packet.answers.iter().chain(&packet.additional_records);
    let is_named = |it: &&ResourceRecord<'_>| it.name.to_string().eq_ignore_ascii_case(name);
    let mut records = records.filter(|record| record.ttl > 0).filter(is_named);
    let mut types = records.clone().map(|record| record.rdata.type_code());
    types.find(|kind| matches!(kind, TYPE::A | TYPE::AAAA))?;
    Some(records.find_map(|record| match &record.rdata {
        RData::TXT(text) => parse_answer(&text.attributes().remove(KEY)??),
        _ => None,
    }))
}

fn parse_answer(text: &str) -> Option<Answer> {
    let mut fields = text.split(',');
    let tag: Tag = u128::from_str_radix(fields.next()?, 16).ok()?.to_be_bytes();
    Some(Answer {
        tag,
        age: Duration::from_millis(fields.next()?.parse().ok()?),
        is_healthy: fields.next()?.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lan::codec;

    #[test]
    fn a_response_names_its_group_and_a_goodbye_names_nothing() {
        let (name, address) = ("chat.local", Ipv4Addr::new(10, 0, 0, 1));
        let answer = Answer {
            tag: [7; 16],
            age: Duration::from_millis(1234),
            is_healthy: true,
        };
        let read = |packet: Packet<'_>| {
            let bytes = codec::encode(&packet).unwrap();
            read_response(name, &codec::parse(&bytes).unwrap())
        };
        assert_eq!(
            read(response("Chat.Local", address, answer)),
            Some(Some(answer))
        );
        assert_eq!(read(response("shop.local", address, answer)), None);
        assert_eq!(read(goodbye(name, address)), None);
        let plain = for_plain_client(response(name, address, answer), &query(name));
        assert_eq!(read(plain), Some(None));
    }
}
