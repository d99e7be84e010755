//! Entries of the maps for the policy between services.
//!
//! A *policy* has the rules of one service on one network, or those for its outbound traffic. A
//! *peer* is the other end of a packet: a service, an address range, or one of the `PEER_*` numbers.

use crate::addr::Addr;

/// A peer of no service, such as a standalone container.
pub const PEER_UNKNOWN: u32 = 0;
/// In a rule: every peer.
pub const PEER_ANY: u32 = 1;
/// What is neither a container nor a node.
pub const PEER_OUTSIDE: u32 = 2;
/// The nodes. What they send is always admitted.
pub const PEER_NODES: u32 = 3;
/// In a rule: what no other rule admits. Only a policy that is audited or has rules by DNS name has
/// this one.
pub const PEER_AUDIT: u32 = 4;
/// The lowest number of a service or an address range.
pub const FIRST_PEER: u32 = 16;

/// In place of a policy: the TCP ports to which a service's published ports lead. The peer of these
/// rules is that service.
pub const PUBLISHED_TARGETS: u32 = crate::allow_list::FIRST_RESERVED_LIST;
/// In place of a policy: the TCP ports that a service had open before its sleep. The peer of these
/// rules is that service.
pub const HELD_PORTS: u32 = PUBLISHED_TARGETS + 1;
/// In place of a policy: the published ports at which a task has another target than its service.
/// The peer of these rules is the task's IPv4 address on the ingress network, and their value is its
/// target. Both are in network byte order.
pub const FORMER_TARGETS: u32 = PUBLISHED_TARGETS + 2;

/// `policy_rules` key: a number of bits, and what they are compared with.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RuleKey {
    /// How many bits of `traffic` count: those of policy and peer, and perhaps more.
    pub prefix_len: u32,
    /// What the rule admits.
    pub traffic: Traffic,
}

/// What a policy judges.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Traffic {
    /// The policy.
    pub policy: u32,
    /// The peer.
    pub peer: u32,
    /// Zero.
    pub pad: u8,
    /// IP protocol; that of ICMP for IPv4 stands for both.
    pub proto: u8,
    /// Destination port, network byte order.
    pub port_be: u16,
}

impl Traffic {
    /// Its bits up to the peer.
    pub const PEER_BITS: u32 = 64;
    /// Up to the protocol.
    pub const PROTO_BITS: u32 = 80;
    /// All of them.
    pub const BITS: u32 = 96;
}

/// `policy_rules` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RuleValue {
    /// The number of the rule. For [`PEER_AUDIT`] it is [`RULE_AUDITED`], [`RULE_HAS_GRANTS`] or both.
    pub rule: u32,
}

/// In place of a rule: none admits the packet.
pub const RULE_DENIED: u32 = 0;
/// In place of a rule: none admits the packet, which passes because the policy is only audited.
pub const RULE_AUDITED: u32 = 1;
/// Added to one of those two: it applies unless `policy_grants` admits the packet.
pub const RULE_HAS_GRANTS: u32 = 2;
/// The lowest number of a rule.
pub const FIRST_RULE: u32 = 4;

/// `policy_ranges` value. The key is that of `allowed`, with a policy as the list.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct RangeValue {
    /// The peer that has the rules of this range and of those around it.
    pub peer: u32,
}

/// `policy_flows` value. The key is the 5-tuple with which a task with a policy receives the flow.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct PolicyFlow {
    /// The time of its last packet in either direction, seconds of the monotonic clock.
    pub seen_s: u32,
    /// 1 if that is the task.
    pub is_outgoing: u32,
}

/// `policy_verdicts` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct VerdictKey {
    /// What was judged.
    pub traffic: Traffic,
    /// The rule that has admitted it, [`RULE_DENIED`] or [`RULE_AUDITED`].
    pub rule: u32,
    /// The destination of outbound traffic that no rule admits, or [`Addr::NONE`].
    pub addr: Addr,
}

/// `policy_verdicts` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct VerdictCount {
    /// How often.
    pub packets: u64,
}
