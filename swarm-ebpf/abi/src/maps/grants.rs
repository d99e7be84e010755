//! Entries of the maps for egress rules by DNS name. The resolver writes both, before it replies.

use crate::addr::Addr;

/// `policy_grants` key: a number of bits, and what they are compared with.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct GrantKey {
    /// How many bits of `server` count: those up to the address, and perhaps more.
    pub prefix_len: u32,
    /// The traffic that the grant admits.
    pub server: GrantedServer,
}

/// A destination of one service.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct GrantedServer {
    /// The service's egress policy.
    pub policy: u32,
    /// The server's address.
    pub addr: Addr,
    /// Zero.
    pub pad: u8,
    /// As in [`super::Traffic`].
    pub proto: u8,
    /// Destination port, network byte order.
    pub port_be: u16,
}

impl GrantedServer {
    /// All of its bits.
    pub const BITS: u32 = 192;
}

/// `policy_grants` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct GrantValue {
    /// The number of the rule by name.
    pub rule: u32,
    /// The time of the last lookup or packet, seconds of the monotonic clock.
    pub used_s: u32,
}

/// `dns_answers` key: a number of bits, which is always [`Answer::BITS`], and an answer.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct AnswerKey {
    /// [`Answer::BITS`].
    pub prefix_len: u32,
    /// The answer.
    pub answer: Answer,
}

/// An address that a service has got for a name.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Answer {
    /// A hash of the service's identifier. The number of a policy can pass to another service.
    pub service: [u8; 8],
    /// The address.
    pub addr: Addr,
    /// A hash of the name.
    pub name_hash: [u8; 8],
}

impl Answer {
    /// All of its bits.
    pub const BITS: u32 = 256;
}

/// `dns_answers` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct AnswerValue {
    /// The time of the lookup, seconds of the monotonic clock.
    pub resolved_s: u32,
    /// The nanoseconds within that second. They keep an eviction from taking the latest answers.
    pub resolved_ns: u32,
    /// The record's TTL.
    pub ttl_s: u32,
    /// The name that was queried, in lower case. Zeros follow it.
    pub name: [u8; 256],
}
