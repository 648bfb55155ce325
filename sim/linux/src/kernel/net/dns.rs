//! The replies of the name server, by RFC 1035 and for EDNS by RFC 6891.
//!
//! A reverse lookup gives the node's own name, so that a run does not depend on the name of the
//! project's directory.

use std::net::IpAddr;

use simple_dns::{
    CLASS, Name, OPCODE, Packet, PacketFlag, QCLASS, Question, RCODE, ResourceRecord,
    header_buffer,
    rdata::{OPT, PTR, RData},
};

use super::ports::Protocol;

/// The time for which a resolver may keep an answer. It is Docker's, and no address changes.
const TTL_SECONDS: u32 = 600;

const HEADER_BYTES: usize = 12;
/// The size of a datagram that every resolver takes, and the size that this server announces with EDNS.
const MIN_DATAGRAM_BYTES: u16 = 512;
const EDNS_DATAGRAM_BYTES: u16 = 4_096;

pub(super) struct DnsReply {
    pub(super) bytes: Vec<u8>,
    /// The name in the query, if that is valid.
    pub(super) name: Option<String>,
}

/// Returns the reply to a message. One that is itself a reply, or too short for a header, gets none.
pub(super) fn reply_to(
    message: &[u8],
    protocol: Protocol,
    hosts: &[(IpAddr, &str)],
) -> Option<DnsReply> {
    if message.len() < HEADER_BYTES
        || header_buffer::has_flags(message, PacketFlag::RESPONSE).ok()?
    {
        return None;
    }

    let mut reply = Packet::new_reply(header_buffer::id(message).ok()?);
    *reply.opcode_mut() = header_buffer::opcode(message).ok()?;
    reply.set_flags(PacketFlag::AUTHORITATIVE_ANSWER | PacketFlag::RECURSION_AVAILABLE);
    if header_buffer::has_flags(message, PacketFlag::RECURSION_DESIRED).ok()? {
        reply.set_flags(PacketFlag::RECURSION_DESIRED);
    }

    let query = Packet::parse(message).ok();
    *reply.rcode_mut() = match &query {
        _ if reply.opcode() != OPCODE::StandardQuery => RCODE::NotImplemented,
        Some(query) => answer(query, hosts, &mut reply),
        None => RCODE::FormatError,
    };

    // A resolver that gets a truncated datagram repeats its query over TCP.
    let announced = query.as_ref().and_then(Packet::opt).map_or(0, |edns| edns.udp_packet_size);
    let mut bytes = reply.build_bytes_vec_compressed().ok()?;
    if protocol == Protocol::Udp && bytes.len() > announced.max(MIN_DATAGRAM_BYTES).into() {
        reply.answers.clear();
        reply.set_flags(PacketFlag::TRUNCATION);
        bytes = reply.build_bytes_vec_compressed().ok()?;
    }

    let is_valid = matches!(reply.rcode(), RCODE::NoError | RCODE::NameError);
    let question = reply.questions.first().filter(|_| is_valid);
    Some(DnsReply { bytes, name: question.map(|question| name_of(question)) })
}

/// Adds the sections of the reply to a query, and returns its code.
fn answer<'a>(query: &Packet<'a>, hosts: &[(IpAddr, &'a str)], reply: &mut Packet<'a>) -> RCODE {
    // The question returns as it came, because some resolvers vary the case of its letters and compare them.
    reply.questions.clone_from(&query.questions);

    if let Some(edns) = query.opt() {
        *reply.opt_mut() = Some(OPT {
            opt_codes: Vec::new(),
            udp_packet_size: EDNS_DATAGRAM_BYTES,
            version: 0,
            flags: 0,
        });
        if edns.version > 0 {
            return RCODE::BADVERS;
        }
    }
    let [question] = &query.questions[..] else { return RCODE::FormatError };
    if !matches!(question.qclass, QCLASS::CLASS(CLASS::IN) | QCLASS::ANY) {
        return RCODE::Refused;
    }

    let records = records_of(&name_of(question), hosts);
    if records.is_empty() {
        return RCODE::NameError;
    }

    // A name without a record of the type still exists. An error for AAAA would make resolvers discard the answer for A.
    for data in records {
        let record = ResourceRecord::new(question.qname.clone(), CLASS::IN, TTL_SECONDS, data);
        if record.match_qtype(question.qtype) {
            reply.answers.push(record);
        }
    }
    RCODE::NoError
}

fn name_of(question: &Question<'_>) -> String {
    question.qname.to_string().to_ascii_lowercase()
}

/// Returns whether a name has any record.
pub(super) fn is_known(name: &str, hosts: &[(IpAddr, &str)]) -> bool {
    !records_of(name, hosts).is_empty()
}

/// Returns the records of a name, of all types.
fn records_of<'a>(name: &str, hosts: &[(IpAddr, &'a str)]) -> Vec<RData<'a>> {
    // An address has one name: its first, which is the node's own.
    if let Some((_, host)) = hosts.iter().find(|(address, _)| reverse_name(*address) == name) {
        return vec![RData::PTR(PTR(Name::new_unchecked(host)))];
    }

    let named = hosts.iter().filter(|(_, host)| host.eq_ignore_ascii_case(name));
    named
        .map(|(address, _)| match *address {
            IpAddr::V4(address) => RData::A(address.into()),
            IpAddr::V6(address) => RData::AAAA(address.into()),
        })
        .collect()
}

/// Returns the name under which an address is looked up.
fn reverse_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => {
            let [first, second, third, fourth] = address.octets();
            format!("{fourth}.{third}.{second}.{first}.in-addr.arpa")
        }
        IpAddr::V6(address) => {
            let digits = format!("{:032x}", address.to_bits());
            digits.chars().rev().flat_map(|digit| [digit, '.']).collect::<String>() + "ip6.arpa"
        }
    }
}
