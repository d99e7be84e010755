//! Proof that the structs of [`crate::maps`] and [`crate::config`] have no hidden padding, and two
//! numbers that name their layout: one for the flows, one for everything else.
//!
//! The pin directories are named by them, because the loader re-uses a pinned map without looking
//! at its sizes. Flows have a directory of their own, so that connections outlive an upgrade that
//! changes any other map.

use crate::addr::Addr;
use crate::allow_list::{AllowedClient, AllowedKey, AllowedValue};
use crate::bans::{BanFilterPage, BanValue, PAGE_WORDS};
use crate::config::{Config, SkbLayout};
use crate::conntrack::table::{FlowLayout, FlowSet, WAYS};
use crate::flow::FlowEntry;
use crate::maps::{
    Announcement, BackendKey, BackendNodeKey, BackendNodeValue, BackendValue, Counter, DropCount,
    EndpointKey, EndpointValue, Event, Evictions, Flow, FlowKey, FlowValue, Frame, Hints,
    HostFlowKey, HostFlowValue, InterfaceKey, InterfaceValue, LocalAddressKey, LocalAddressValue,
    MAGLEV_SIZE, MaglevKey, MaglevTable, MemberKey, MemberValue, Meta, NicKey, NicValue, PeerKey,
    PeerValue, PolicyFlow, PublishedKey, PublishedValue, QuotaKey, QuotaUsage, RangeValue, RuleKey,
    RuleValue, ServiceKey, ServiceStats, ServiceStatsKey, ServiceValue, SocketLbKey,
    SocketLbRecord, SocketLbState, SocketLbValue, SourceKey, SourceValue, Step, Traced, Traffic,
    Translation, VerdictCount, VerdictKey, VipClient, Wake,
};
use crate::maps::{Answer, AnswerKey, AnswerValue, GrantKey, GrantValue, GrantedServer};
use crate::maps::{
    CaptureKey, CaptureValue, EjectionKey, Ejections, IPSEC_SELECTORS, IpsecEnds, IpsecKey,
    IpsecSelector, IpsecValue, MARKS, Mark, NodeKey, NodePort, NodeValue, Watched,
};
use crate::maps::{
    EdgeCounts, EdgeDropKey, EdgeDrops, EdgeFlow, EdgeKey, EdgeQuota, EdgeQuotaKey, RTT_BUCKETS,
    Retransmits,
};
use crate::verdict;

/// Meaning of the map contents; raise it when a field changes its meaning but not its offset.
pub const SCHEMA_VERSION: u32 = 1;
/// The same for the maps that hold flows.
pub const FLOW_SCHEMA_VERSION: u32 = 1;

/// Asserts every field's offset and the size, and yields the numbers for the hash. A struct whose
/// fields' sizes do not add up to its own size has hidden padding and does not compile.
macro_rules! layout {
    ($layout:ident: $($name:ident { $($field:ident: $type:ty = $offset:literal),* $(,)? } = $size:literal;)*) => {
        $(const _: () = {
            assert!(size_of::<$name>() == $size);
            $(assert!(core::mem::offset_of!($name, $field) == $offset);)*
            assert!(0 $(+ size_of::<$type>())* == $size);
        };)*

        const $layout: &[u64] = &[
            $($size, $($offset,)*)*
        ];
    };
}

// The entries of the releases up to 0.4.0. Their hash still names the directory of the flows, which
// also has the maps of the sockets.
layout! { FLOW_LAYOUT:
    FlowKey {
        vni: u32 = 0, src: Addr = 4, dst: Addr = 20, sport_be: u16 = 36, dport_be: u16 = 38,
        proto: u8 = 40, direction: u8 = 41, pad: u16 = 42,
    } = 44;
    FlowValue {
        vni: u32 = 0, src: Addr = 4, dst: Addr = 20, sport_be: u16 = 36, dport_be: u16 = 38, node: Addr = 40,
        acked: u32 = 56, seen_s: u32 = 60, mac: [u8; 6] = 64, state: u8 = 70, pad: u8 = 71,
    } = 72;
    FlowEntry { key: FlowKey = 0, value: FlowValue = 44 } = 116;
}

layout! { LAYOUT:
    Addr { words_be: [u32; 4] = 0 } = 16;
    EndpointKey { vni: u32 = 0, addr: Addr = 4 } = 20;
    EndpointValue {
        node: Addr = 0, ifindex: u32 = 16, flags: u32 = 20, mac: [u8; 6] = 24, pad: [u8; 2] = 30, identity: u32 = 32,
        other: Addr = 36, party: u32 = 52,
    } = 56;
    InterfaceKey { ifindex: u32 = 0, version: u32 = 4 } = 8;
    InterfaceValue {
        vni: u32 = 0, flags: u32 = 4, addr: Addr = 8, gateway: Addr = 24, netmask: Addr = 40,
        mac: [u8; 6] = 56, pad: [u8; 2] = 62, ingress_ports: u32 = 64, host_ports: u32 = 68, name_be: u32 = 72,
        identity: u32 = 76, policy: u32 = 80, egress_policy: u32 = 84, netns_id: u32 = 88,
        snat_addr: Addr = 92, party: u32 = 108, netns_cookie: u32 = 112,
    } = 116;
    SourceKey { ifindex: u32 = 0, addr: Addr = 4 } = 20;
    SourceValue { vni: u32 = 0 } = 4;
    ServiceKey { vni: u32 = 0, addr: Addr = 4, port_be: u16 = 20, proto: u8 = 22, pad: u8 = 23 } = 24;
    ServiceValue { service: u32 = 0, backend_count: u32 = 4, flags: u32 = 8, party: u32 = 12, policy: u32 = 16 } = 20;
    Wake { service: u32 = 0, client: u32 = 4, addr: Addr = 8 } = 24;
    SocketLbKey { netns: u64 = 0, position: u32 = 8, pad: u32 = 12 } = 16;
    SocketLbValue { vni: u32 = 0, client: Addr = 4 } = 20;
    SocketLbState { vip: Addr = 0, backend: Addr = 16, former: Addr = 32, number: u32 = 48, slot: u16 = 52, port_be: u16 = 54, client: Addr = 56, vni: u32 = 72, service: u32 = 76, opened_s: u32 = 80, proto: u8 = 84, is_replied: u8 = 85, has_sent: u8 = 86, is_host: u8 = 87, backend_be: u32 = 88 } = 92;
    SocketLbRecord { state: SocketLbState = 0, seen_s: u32 = 92, port: u16 = 96, tcp_state: u16 = 98 } = 100;
    BackendKey { backend: u32 = 0 } = 4;
    BackendValue { vni: u32 = 0, addr: Addr = 4, flags: u32 = 20 } = 24;
    MaglevKey { service: u32 = 0 } = 4;
    MaglevTable { backends: [u32; MAGLEV_SIZE] = 0 } = 4084;
    PublishedKey { port_be: u16 = 0, proto: u8 = 2, pad: u8 = 3 } = 4;
    PublishedValue {
        service: u32 = 0, target_port_be: u16 = 4, alias_port_be: u16 = 6, backend_count: u32 = 8,
        flags: u32 = 12,
        allow_list: u32 = 16, policy: u32 = 20, party: u32 = 24,
    } = 28;
    QuotaKey { kind: u32 = 0, vni: u32 = 4, addr: Addr = 8 } = 24;
    QuotaUsage { flows: u32 = 0 } = 4;
    AllowedClient { list: u32 = 0, addr: Addr = 4 } = 20;
    AllowedKey { prefix_len: u32 = 0, client: AllowedClient = 4 } = 24;
    AllowedValue { flags: u32 = 0 } = 4;
    BanValue { until_s: u32 = 0 } = 4;
    BanFilterPage { words: [u64; PAGE_WORDS] = 0 } = 512;
    BackendNodeKey { service: u32 = 0, position: u32 = 4 } = 8;
    BackendNodeValue { node: Addr = 0 } = 16;
    PeerKey { node: Addr = 0 } = 16;
    PeerValue { flags: u32 = 0, secure_ifindex: u32 = 4 } = 8;
    NodePort { addr: Addr = 0, port_be: u16 = 16, proto: u8 = 18, pad: u8 = 19 } = 20;
    NodeKey { prefix_len: u32 = 0, at: NodePort = 4 } = 24;
    NodeValue { flags: u32 = 0, policy: u32 = 4, target_port_be: u16 = 8, pad: u16 = 10, party: u32 = 12 } = 16;
    IpsecEnds { direction: u32 = 0, local: Addr = 4, remote: Addr = 20 } = 36;
    IpsecKey { prefix_len: u32 = 0, ends: IpsecEnds = 4 } = 40;
    IpsecSelector {
        ports_be: [u16; 2] = 0, masks_be: [u16; 2] = 4, reqid: u32 = 8, proto: u8 = 12, action: u8 = 13, pad: u16 = 14,
    } = 16;
    IpsecValue { selectors: [IpsecSelector; IPSEC_SELECTORS] = 0 } = 128;
    LocalAddressKey { addr: Addr = 0 } = 16;
    LocalAddressValue { ifindex: u32 = 0, token: u32 = 4, mac: [u8; 6] = 8, is_ingress: u16 = 14 } = 16;
    NicKey { ifindex: u32 = 0 } = 4;
    NicValue { addr: Addr = 0, mtu: u32 = 16, flags: u32 = 20, addr6: Addr = 24 } = 40;
    Traffic { policy: u32 = 0, peer: u32 = 4, pad: u8 = 8, proto: u8 = 9, port_be: u16 = 10 } = 12;
    RuleKey { prefix_len: u32 = 0, traffic: Traffic = 4 } = 16;
    RuleValue { rule: u32 = 0 } = 4;
    RangeValue { peer: u32 = 0 } = 4;
    PolicyFlow { seen_s: u32 = 0, is_outgoing: u32 = 4 } = 8;
    VerdictKey { traffic: Traffic = 0, rule: u32 = 12, addr: Addr = 16 } = 32;
    VerdictCount { packets: u64 = 0 } = 8;
    GrantedServer { policy: u32 = 0, addr: Addr = 4, pad: u8 = 20, proto: u8 = 21, port_be: u16 = 22 } = 24;
    GrantKey { prefix_len: u32 = 0, server: GrantedServer = 4 } = 28;
    GrantValue { rule: u32 = 0, used_s: u32 = 4 } = 8;
    Answer { service: [u8; 8] = 0, addr: Addr = 8, name_hash: [u8; 8] = 24 } = 32;
    AnswerKey { prefix_len: u32 = 0, answer: Answer = 4 } = 36;
    AnswerValue { resolved_s: u32 = 0, resolved_ns: u32 = 4, ttl_s: u32 = 8, name: [u8; 256] = 12 } = 268;
    MemberKey { vni: u32 = 0, group: Addr = 4, position: u32 = 20 } = 24;
    MemberValue { addr: Addr = 0 } = 16;
    Announcement { ifindex: u32 = 0 } = 4;
    Meta { layout_hash: u64 = 0, generation: u64 = 8, schema_version: u32 = 16, flips: u32 = 20, flags: u32 = 24, pad: u32 = 28 } = 32;
    VipClient { used: u32 = 0 } = 4;
    Translation { vni: u32 = 0, src: Addr = 4, dst: Addr = 20, sport_be: u16 = 36, dport_be: u16 = 38, node: Addr = 40 } = 56;
    Flow {
        vni: u32 = 0, src: Addr = 4, dst: Addr = 20, sport_be: u16 = 36, dport_be: u16 = 38, proto: u8 = 40,
        state: u8 = 41, kind: u8 = 42, flags: u8 = 43, acked: u32 = 44, reply_acked: u32 = 48, seen_s: u32 = 52,
        backend_be: u32 = 56, serial: u16 = 60, outer_sport_be: u16 = 62,
        to: Translation = 64, reply_way: u32 = 120, stamp: u32 = 124,
    } = 128;
    FlowSet { ways: [u64; WAYS] = 0 } = 64;
    FlowLayout { secret: [u64; 12] = 0, former_sets: u32 = 96, sets: u32 = 100 } = 104;
    Hints {
        marked_ms: u32 = 0, mtu_changes: u32 = 4, bound_listeners: [u32; Hints::NAMESPACES] = 8,
        skipped_ports: [u32; Hints::SOCKETS] = 16392, next_port: u32 = 32776,
        yielded_tokens: [u32; 2] = 32780, yields_until_s: [u32; 2] = 32788,
    } = 32796;
    HostFlowKey { cookie: u64 = 0, addr: Addr = 8, port_be: u16 = 24, proto: u8 = 26, pad: [u8; 5] = 27 } = 32;
    HostFlowValue { addr: Addr = 0, port_be: u16 = 16, pad: u16 = 18 } = 20;
    ServiceStatsKey { service: u32 = 0, backend_be: u32 = 4 } = 8;
    ServiceStats {
        packets: u64 = 0, bytes: u64 = 8, new_flows: u64 = 16, no_backend: u64 = 24, requests: u64 = 32, handshakes: u64 = 40,
        handshake_ns: u64 = 48, ejections: u64 = 56,
    } = 64;
    EdgeKey { source: u32 = 0, destination: u32 = 4, port_be: u16 = 8, proto: u8 = 10, is_other_ports: u8 = 11 } = 12;
    EdgeCounts {
        connections: u64 = 0, sent_bytes: u64 = 8, received_bytes: u64 = 16, resets: u64 = 24, retransmissions: u64 = 32,
        rtt_sum_us: u64 = 40, rtt: [u32; RTT_BUCKETS] = 48,
    } = 112;
    EdgeDropKey { edge: EdgeKey = 0, reason: u32 = 12 } = 16;
    EdgeDrops { packets: u64 = 0 } = 8;
    EdgeQuotaKey { source: u32 = 0, destination: u32 = 4 } = 8;
    EdgeQuota { edges: u32 = 0 } = 4;
    EdgeFlow { client: u32 = 0, seen_s: u32 = 4, sport_be: u16 = 8, dport_be: u16 = 10, responder: u32 = 12 } = 16;
    Retransmits { counted: u32 = 0 } = 4;
    EjectionKey { service: u32 = 0, port_be: u16 = 4, is_v6: u8 = 6, pad: u8 = 7 } = 8;
    Mark { backend_be: u32 = 0, tried_ms: u32 = 4, checked_ms: u32 = 8, state: u8 = 12, unanswered: u8 = 13, pad: u16 = 14 } = 16;
    Ejections { backend_count: u32 = 0, marked_ms: u32 = 4, closed_ms: u32 = 8, marks: [Mark; MARKS] = 12 } = 268;
    Watched { drops: u32 = 0 } = 4;
    DropCount { packets: u64 = 0, last: Event = 8 } = 80;
    Counter { packets: u64 = 0, bytes: u64 = 8 } = 16;
    Evictions { flows: u64 = 0 } = 8;
    Event {
        time_ns: u64 = 0, program: u32 = 8, reason: u32 = 12, ifindex: u32 = 16, length: u32 = 20,
        flow: FlowKey = 24, pad: u32 = 68,
    } = 72;
    Traced {
        wanted: u32 = 0, one: Addr = 4, other: Addr = 20, programs: u32 = 36, subnet: Addr = 40, netmask: Addr = 56,
        lost: u64 = 72, snap_len: u32 = 80, port_be: u16 = 84, sides: u8 = 86, is_distinct: u8 = 87,
    } = 88;
    CaptureKey { addr: Addr = 0, port_be: u16 = 16, proto: u8 = 18, pad: u8 = 19 } = 20;
    CaptureValue { flags: u8 = 0 } = 1;
    Step {
        time_ns: u64 = 0, program: u32 = 8, verdict: u32 = 12, reason: u32 = 16, ifindex: u32 = 20, length: u32 = 24,
        before: FlowKey = 28, after: FlowKey = 72, pad: u32 = 116,
    } = 120;
    Frame {
        time_ns: u64 = 0, program: u32 = 8, is_after: u32 = 12, length: u32 = 16, copied: u32 = 20,
    } = 24;
    SkbLayout { head: u16 = 0, data: u16 = 2, csum_start: u16 = 4, ip_summed: u16 = 6 } = 8;
    Config {
        host_netns_cookie: u64 = 0, node_addr: Addr = 8, route_flags: u32 = 24, data_path_port: u16 = 28,
        masquerade_port_min: u16 = 30, masquerade_port_max: u16 = 32, packet_id: u16 = 34, skb: SkbLayout = 36, tunnel_ifindex: u32 = 44,
        flows_per_client: u32 = 48,
        announced_addr: Addr = 52, random_ports: u16 = 68, logs: u16 = 70,
        kept_ports_end: u32 = 72, prefers_high_ports: u32 = 76, remote_flows_per_second: u32 = 80, has_xfrm: u16 = 84, reorders_loads: u16 = 86,
        decap_veth_ifindex: u32 = 88, decap_device_ifindex: u32 = 92,
        flows: FlowLayout = 96,
    } = 200;
}

/// FNV-1a over every size and offset, the numbers of counters and the schema version.
pub const LAYOUT_HASH: u64 = {
    let mut hash = fnv(0xcbf2_9ce4_8422_2325, SCHEMA_VERSION as u64);
    hash = fnv(hash, verdict::COUNTERS as u64);
    hash = fnv(hash, verdict::DROPS as u64);
    fold(hash, LAYOUT)
};

/// The same over what the maps of flows hold.
pub const FLOW_LAYOUT_HASH: u64 = fold(
    fnv(0xcbf2_9ce4_8422_2325, FLOW_SCHEMA_VERSION as u64),
    FLOW_LAYOUT,
);

/// Characters of [`pin_directory`].
pub const PIN_DIRECTORY_LENGTH: usize = 17;

/// Name of the directory the maps of a layout are pinned in: a letter and the hash in hexadecimal.
pub const fn pin_directory(letter: u8, hash: u64) -> [u8; PIN_DIRECTORY_LENGTH] {
    let mut name = [letter; PIN_DIRECTORY_LENGTH];
    let mut at = 1;
    let mut rest = hash;
    while at < PIN_DIRECTORY_LENGTH {
        name[at] = b"0123456789abcdef"[(rest >> 60) as usize];
        rest <<= 4;
        at += 1;
    }
    name
}

/// Where every map is pinned that holds no flows, as text.
pub const PIN_DIRECTORY: &str = {
    const NAME: [u8; PIN_DIRECTORY_LENGTH] = pin_directory(b'v', LAYOUT_HASH);
    match core::str::from_utf8(&NAME) {
        Ok(text) => text,
        Err(_) => panic!("hexadecimal digits are ASCII"),
    }
};

/// Where the maps of flows are pinned.
pub const FLOW_PIN_DIRECTORY: &str = {
    const NAME: [u8; PIN_DIRECTORY_LENGTH] = pin_directory(b'f', FLOW_LAYOUT_HASH);
    match core::str::from_utf8(&NAME) {
        Ok(text) => text,
        Err(_) => panic!("hexadecimal digits are ASCII"),
    }
};

const fn fold(mut hash: u64, layout: &[u64]) -> u64 {
    let mut at = 0;
    while at < layout.len() {
        hash = fnv(hash, layout[at]);
        at += 1;
    }
    hash
}

const fn fnv(mut hash: u64, value: u64) -> u64 {
    let bytes = value.to_le_bytes();
    let mut at = 0;
    while at < bytes.len() {
        hash = (hash ^ bytes[at] as u64).wrapping_mul(0x0000_0100_0000_01b3);
        at += 1;
    }
    hash
}

#[cfg(test)]
mod tests {
    extern crate std;
    use super::*;

    #[test]
    fn pin_directories_are_the_hashes() {
        assert_eq!(PIN_DIRECTORY, std::format!("v{LAYOUT_HASH:016x}"));
        assert_eq!(FLOW_PIN_DIRECTORY, std::format!("f{FLOW_LAYOUT_HASH:016x}"));
    }
}
