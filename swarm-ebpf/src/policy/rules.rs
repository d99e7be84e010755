//! The policy between services: what a task receives is judged on its own node, after every
//! translation, and what it sends to the outside before (`nodes`). Each packet of the slow path is judged, so
//! a new rule also counts for connections that exist.

use aya_ebpf::btf_maps::lpm_trie::Key;
use swarm_abi::Addr;
use swarm_abi::allow_list::{AllowedClient, CLIENT_BITS};
use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{
    EndpointValue, GrantedServer, HELD_PORTS, InterfaceValue, PEER_ANY, PEER_AUDIT, PEER_NODES,
    PEER_OUTSIDE, PEER_UNKNOWN, PUBLISHED_TARGETS, RULE_AUDITED, RULE_DENIED, RULE_HAS_GRANTS,
    Traffic, VerdictCount, VerdictKey,
};
use swarm_abi::verdict::DropReason;

use super::flows;
use crate::global::global;
use crate::maps::{self, POLICY_GRANTS, POLICY_VERDICTS};
use crate::observe::explain::Reason;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::shared::{SharedMap, field, load};

#[inline(always)]
pub(super) fn traffic(cx: &Context, policy: u32, peer: u32, port_be: u16) -> Traffic {
    let (proto, port_be) = match cx.tuple.proto {
        ipproto::ICMP | ipproto::ICMPV6 => (ipproto::ICMP, 0),
        proto => (proto, port_be),
    };
    Traffic {
        policy,
        peer,
        pad: 0,
        proto,
        port_be,
    }
}

/// The rule that admits this traffic, [`RULE_AUDITED`] or [`RULE_DENIED`]. `addr`: the peer's, which
/// counts unless the peer is a service.
#[global]
pub(super) fn find_rule(cx: &Context, traffic: &Traffic, addr: &Addr) -> u32 {
    let for_peer = |peer| {
        let rule = cx
            .side()
            .policy_rule(&Key::new(Traffic::BITS, Traffic { peer, ..*traffic }));
        rule.map(|found| found.rule)
    };
    let for_range = || {
        if !matches!(traffic.peer, PEER_UNKNOWN | PEER_OUTSIDE | PEER_NODES) {
            return None;
        }
        let client = AllowedClient {
            list: AllowedClient::list_of(traffic.policy, *addr),
            addr: *addr,
        };
        for_peer(cx.side().policy_range(&Key::new(CLIENT_BITS, client))?.peer)
    };
    let rule = for_peer(traffic.peer)
        .or_else(for_range)
        .or_else(|| for_peer(PEER_ANY));
    if let Some(rule) = rule {
        return rule;
    }
    let otherwise = for_peer(PEER_AUDIT).unwrap_or(RULE_DENIED);
    // No answer opens the address of a node.
    if otherwise & RULE_HAS_GRANTS != 0
        && traffic.peer == PEER_OUTSIDE
        && let Some(rule) = use_grant(cx, traffic, addr)
    {
        return rule;
    }
    otherwise & RULE_AUDITED
}

/// The rule by DNS name that admits this traffic. Its grant lasts longer for being used.
#[inline(always)]
fn use_grant(cx: &Context, traffic: &Traffic, addr: &Addr) -> Option<u32> {
    let server = GrantedServer {
        policy: traffic.policy,
        addr: *addr,
        pad: 0,
        proto: traffic.proto,
        port_be: traffic.port_be,
    };
    let grant = POLICY_GRANTS.shared(&Key::new(GrantedServer::BITS, server))?;
    field!(grant.used_s).update(cx.now_s());
    Some(load!(grant.rule))
}

/// Counts a verdict, and returns whether the packet passes. Of an admitted TCP connection only the
/// SYN counts. `has_addr`: the peer's address is kept if no rule admits it.
#[global(count_policy_verdict)]
pub(super) fn count(cx: &Context, traffic: &Traffic, rule: u32, has_addr: bool) -> bool {
    let is_admitted = rule > RULE_AUDITED;
    match rule {
        RULE_DENIED => Reason::Denied.note_with(traffic.policy, traffic.peer),
        RULE_AUDITED => Reason::Audited.note_with(traffic.policy, traffic.peer),
        _ => Reason::Admitted.note_with(traffic.policy, rule),
    }
    if is_admitted && cx.tuple.proto == ipproto::TCP && !tcp::is_syn(cx.tcp_flags) {
        return true;
    }
    let mut key = VerdictKey {
        traffic: *traffic,
        rule,
        addr: Addr::NONE,
    };
    if has_addr && !is_admitted {
        key.addr = cx.tuple.dst;
    }
    if let Some(count) = POLICY_VERDICTS.shared(&key) {
        // Two CPUs that count at once lose a packet.
        field!(count.packets).add(1);
    } else {
        // A full map evicts.
        let _full = maps::insert_lru(
            &POLICY_VERDICTS,
            &key,
            &maps::on_stack(VerdictCount { packets: 1 }),
            0,
        );
    }
    rule != RULE_DENIED
}

/// Judges a packet for the task behind an interface. `EgressPolicy` is the result for a forbidden
/// server's reply through a router.
#[global]
pub fn check_incoming(cx: &mut Context, packet: Packet, ifindex: u32) -> Result<(), DropReason> {
    // None of these begins anything, and a reset may end a connection that is forbidden now.
    if cx.peer == PEER_NODES || cx.is_related() || cx.tcp_flags & tcp::RST != 0 {
        return Ok(());
    }
    let task = maps::interface(cx, ifindex, cx.is_v6).ok_or(DropReason::Policy)?;
    if task.policy != 0 {
        judge(cx, packet, task)?;
    }
    if task.egress_policy == 0 || cx.peer == PEER_OUTSIDE || maps::is_on_link(&cx.tuple.src, task) {
        return Ok(());
    }
    if is_server_denied(cx, task.egress_policy) && flows::is_reply(cx, packet, task) {
        return Err(DropReason::EgressPolicy);
    }
    // The task's replies go through the router that has sent this, past its egress rules.
    if (cx.tuple.proto != ipproto::TCP || tcp::is_syn(cx.tcp_flags))
        && !flows::is_datagram_reply(cx, false)
    {
        flows::note_incoming(cx, task.vni);
    }
    Ok(())
}

/// Judges a packet from the ingress network for a task of this node. Tasks have not chosen each other
/// there, so one of another service reaches only what is published anyway.
#[global]
pub fn check_ingress_peer(cx: &mut Context, task: &EndpointValue) -> Result<(), DropReason> {
    if cx.peer == PEER_NODES || (cx.peer == task.identity && cx.peer != PEER_UNKNOWN) {
        return Ok(());
    }
    let target = traffic(cx, PUBLISHED_TARGETS, task.identity, cx.tuple.dport_be);
    let rule = cx.side().policy_rule(&Key::new(Traffic::BITS, target));
    if rule.is_some() {
        return Ok(());
    }

    // The flow cache would let a SYN follow.
    cx.notes.is_untracked = false;
    if !cx.is_reply() {
        return Err(DropReason::NotAllowed);
    }
    Ok(())
}

/// Whether the packet is for a port that the task's service had open before its sleep.
#[global]
pub fn is_held_port(cx: &Context, task: &EndpointValue) -> bool {
    let port = traffic(cx, HELD_PORTS, task.identity, cx.tuple.dport_be);
    (cx.side().policy_rule(&Key::new(Traffic::BITS, port))).is_some()
}

/// Judges a first packet for a service that sleeps, as its tasks' nodes would.
#[inline(always)]
pub fn check_waking(cx: &Context, policy: u32, peer: u32, port_be: u16) -> Result<(), DropReason> {
    if policy == 0 || peer == PEER_NODES {
        return Ok(());
    }
    let traffic = traffic(cx, policy, peer, port_be);
    if find_rule(cx, &traffic, &cx.tuple.src) == RULE_DENIED {
        count(cx, &traffic, RULE_DENIED, false);
        return Err(DropReason::Policy);
    }
    Ok(())
}

/// Whether an egress policy forbids connections to the packet's source.
#[inline(always)]
pub(super) fn is_server_denied(cx: &Context, policy: u32) -> bool {
    let server = &cx.tuple.src;
    let is_node = maps::is_own_node(cx, server) || maps::node(cx, server).is_some();
    let peer = if is_node { PEER_NODES } else { PEER_OUTSIDE };
    find_rule(cx, &traffic(cx, policy, peer, cx.tuple.sport_be), server) == RULE_DENIED
}

#[inline(always)]
fn judge(cx: &mut Context, packet: Packet, task: &InterfaceValue) -> Result<(), DropReason> {
    let (is_tcp, is_client) = (cx.tuple.proto == ipproto::TCP, cx.peer == PEER_OUTSIDE);
    if !is_tcp && !is_client && flows::is_reply(cx, packet, task) {
        return Ok(());
    }
    // The task may see its gateway in place of a client.
    let source = if is_client {
        &cx.ct.this.key.src
    } else {
        &cx.tuple.src
    };
    let policy = if is_client && cx.port_policy != 0 {
        cx.port_policy
    } else {
        task.policy
    };
    let traffic = traffic(cx, policy, cx.peer, cx.tuple.dport_be);
    let rule = find_rule(cx, &traffic, source);
    if rule <= RULE_AUDITED && is_tcp && !is_client && flows::is_reply(cx, packet, task) {
        return Ok(());
    }
    if !count(cx, &traffic, rule, false) {
        return Err(DropReason::Policy);
    }
    if !is_client && flows::needs_entry(cx) {
        flows::note_incoming(cx, task.vni);
    }
    Ok(())
}
