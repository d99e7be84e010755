//! Decides what to do with a DNS message: answer it, forward it, or drop it. A pure function of the
//! message and the names.
//!
//! A name of the swarm has no IPv6 address. The reply to an AAAA query is nevertheless "no data"
//! and never "no such name", because musl's resolver takes NXDOMAIN for one address family as the
//! answer for both.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

use super::TTL_SECONDS;
use super::names::Names;

/// How a request arrived. This limits the size of the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// The decision about one message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Send these bytes back.
    Reply(Vec<u8>),
    /// The name does not belong to the swarm. Forward the request unchanged.
    Forward,
    /// The message is not a request. Answering it could start a loop.
    Drop,
}

/// Maximal size of a UDP reply. It fits every path without fragmentation (DNS flag day 2020).
const MAX_UDP_BYTES: u16 = 1232;
/// RFC 1035 section 2.3.4.
const MAX_NAME_BYTES: usize = 255;

/// Decides about one request. The addresses of a name are shuffled by `seed`: most clients use the
/// first one, and a rotation would keep step with their other queries.
pub fn decide(request: &[u8], names: &dyn Names, seed: u64, transport: Transport) -> Decision {
    if has_too_many_records(request) {
        return refuse(request, ResponseCode::FormErr);
    }
    let Ok(message) = Message::from_vec(request) else {
        return refuse(request, ResponseCode::FormErr);
    };
    if message.metadata.message_type == MessageType::Response {
        return Decision::Drop;
    }
    if message.metadata.op_code != OpCode::Query {
        return refuse(request, ResponseCode::NotImp);
    }
    let [query] = message.queries.as_slice() else {
        return refuse(request, ResponseCode::FormErr);
    };
    if query.query_class() != DNSClass::IN {
        return Decision::Forward;
    }
    match answers(query, names, seed) {
        None => Decision::Forward,
        Some(answers) => reply(&message, answers, transport)
            .unwrap_or_else(|| refuse(request, ResponseCode::ServFail)),
    }
}

/// Whether a request has more records than any query needs. A message can have ten thousand, and
/// would take the time of other tasks.
fn has_too_many_records(request: &[u8]) -> bool {
    let count = |at: usize| {
        let bytes = request.get(at..).and_then(<[u8]>::first_chunk);
        bytes.map_or(0, |bytes| u16::from_be_bytes(*bytes))
    };
    // Questions, answers, authorities (IXFR has one), and others (EDNS, a signature).
    let [questions, answers, authorities, others] = [4, 6, 8, 10].map(count);
    questions != 1 || answers > 0 || authorities > 1 || others > 2
}

/// A reply that contains only an error code. It is made from the first twelve bytes of the request,
/// so that it also works for requests that cannot be parsed. RFC 1035 section 4.1.1.
pub fn refuse(request: &[u8], code: ResponseCode) -> Decision {
    let Some(&[id_high, id_low, flags, ..]) = request.get(..12) else {
        return Decision::Drop;
    };
    if flags & 0x80 != 0 {
        return Decision::Drop;
    }
    let question = question_bytes(request);
    // QR set, opcode and RD kept, RA set.
    let mut bytes = vec![id_high, id_low, 0x80 | (flags & 0x79), 0x80 | code.low()];
    bytes.extend([0, u8::from(question.is_some()), 0, 0, 0, 0, 0, 0]);
    bytes.extend(question.unwrap_or_default());
    Decision::Reply(bytes)
}

/// The records that answer a query. `None` if the name does not belong to the swarm.
fn answers(query: &Query, names: &dyn Names, seed: u64) -> Option<Vec<Record>> {
    let record = |data| Record::from_rdata(query.name().clone(), TTL_SECONDS, data);
    if query.query_type() == RecordType::PTR {
        let range = query.name().parse_arpa_name().ok()?;
        if range.prefix_len() != range.max_prefix_len() {
            return None;
        }
        let target = Name::from_ascii(names.name_of(range.addr())? + ".").ok()?;
        return Some(vec![record(RData::PTR(PTR(target)))]);
    }
    let name = query.name().to_lowercase().to_ascii();
    let name = name.trim_end_matches('.');
    let wanted = query.query_type();
    // An alias can be a public domain, whose other records (SOA, TXT, CAA) are not ours to deny.
    let is_ours = [
        RecordType::A,
        RecordType::AAAA,
        RecordType::MX,
        RecordType::ANY,
    ];
    if name.contains('.') && !is_ours.contains(&wanted) {
        return None;
    }
    let mut addresses = names.addresses(name)?;
    fastrand::Rng::with_seed(seed).shuffle(&mut addresses);
    let data = addresses.into_iter().filter_map(|address| match address {
        IpAddr::V4(v4) if wanted == RecordType::A => Some(RData::A(A(v4))),
        IpAddr::V6(v6) if wanted == RecordType::AAAA => Some(RData::AAAA(AAAA(v6))),
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    });
    Some(data.map(record).collect())
}

fn reply(request: &Message, answers: Vec<Record>, transport: Transport) -> Option<Decision> {
    let mut response = Message::response(request.metadata.id, OpCode::Query);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.metadata.authoritative = true;
    response.queries.clone_from(&request.queries);
    response.answers = answers;
    if request.edns.is_some() {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_UDP_BYTES);
        response.set_edns(edns);
    }
    let limit = match transport {
        Transport::Udp => request.max_payload().min(MAX_UDP_BYTES),
        Transport::Tcp => u16::MAX,
    };
    let mut bytes = Vec::with_capacity(512);
    let mut encoder = BinEncoder::new(&mut bytes);
    // Records that do not fit are omitted, and the truncation bit is set.
    encoder.set_max_size(limit);
    response.emit(&mut encoder).ok()?;
    Some(Decision::Reply(bytes))
}

/// The bytes of the only question, if there is exactly one and its name is valid and not
/// compressed.
fn question_bytes(request: &[u8]) -> Option<&[u8]> {
    if request.get(4..6)? != [0, 1] {
        return None;
    }
    let mut at = 12;
    loop {
        match *request.get(at)? {
            0 => break,
            length @ 1..=63 => at += 1 + usize::from(length),
            64..=255 => return None,
        }
    }
    // With the root label, then type and class.
    request.get(12..at + 5).filter(|_| at - 12 < MAX_NAME_BYTES)
}

#[cfg(test)]
mod tests;
