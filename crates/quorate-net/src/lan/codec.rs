//! The conversion between bytes and mDNS packets.
//!
//! The library's defaults are those of plain DNS, which has no cache-flush or unicast-response bit,
//! and only one question per query.

use simple_dns::{OPCODE, Packet, ParsingOptions, RCODE, WritingOptions};

pub(super) fn encode(packet: &Packet<'_>) -> simple_dns::Result<Vec<u8>> {
    packet.build_bytes_vec_with(WritingOptions::new().mdns(true).compression(true))
}

/// Returns `None` for a packet that is malformed, or that RFC 6762 says to ignore (18.3, 18.11).
pub(super) fn parse(bytes: &[u8]) -> Option<Packet<'_>> {
    // The parser reserves room for as many entries as the header claims. The smallest has 5 bytes.
    let counts = bytes.get(4..12)?.chunks(2);
    let entries = counts.map(|count| usize::from(u16::from_be_bytes([count[0], count[1]])));
    if entries.sum::<usize>() > bytes.len() / 5 {
        return None;
    }
    let options = ParsingOptions::new().mdns(true);
    let packet = Packet::parse_with(bytes, options.with_derived_budget(bytes.len())).ok()?;
    (packet.opcode() == OPCODE::StandardQuery && packet.rcode() == RCODE::NoError).then_some(packet)
}
