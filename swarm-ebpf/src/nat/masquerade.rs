//! Masquerading: packets from tasks to the outside get the node's address as source. Supported are TCP, UDP and ICMP echo.
//!
//! The source address is the one that the node's own packets to the same destination have. The source port is from a range that Linux does
//! not use for the node's own connections, unless UDP keeps its own (`conntrack::snat`).
//! Packets to the node's own addresses are masqueraded as well (see `own_node`).

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::config::{
    DEFAULT_MASQUERADE_PORT_MAX, DEFAULT_MASQUERADE_PORT_MIN, FIRST_HIGH_PORT,
};
use swarm_common::flow::Half;
use swarm_common::hdr::{icmp, ipv4};
use swarm_common::lb;
use swarm_common::maps::{FlowValue, INGRESS_VNI, MASQUERADE_VNI};
use swarm_common::verdict::{DropReason, Verdict};

use crate::conntrack::{self, Nat, Scratch};
use crate::packet::Packet;
use crate::packet::parsed::Parsed;
use crate::rate_limit::Asker;
use crate::{
    config,
    conntrack::{related, rewrite},
    forward::{deliver, path_mtu},
    maps,
    nat::{host_access, mesh},
    reply::reject,
    route::fib,
};

/// Handles a packet from a task to the outside, or from a process of this node to a published port (`is_own`).
#[inline(always)]
pub fn outgoing(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
    is_own: bool,
) -> Result<Verdict, DropReason> {
    let proto = parsed.tuple.proto;
    let carried = proto == ipv4::TCP
        || proto == ipv4::UDP
        || (proto == ipv4::ICMP && parsed.icmp_kind == icmp::ECHO_REQUEST);
    if !carried {
        return Err(DropReason::Protocol);
    }
    if parsed.ttl <= 1 && !host_access::has(parsed.tuple.dst) {
        return Err(DropReason::TtlExpired); // before anything of it is remembered
    }
    let scratch = conntrack::scratch()?;
    let opens = proto != ipv4::TCP || lb::opens(parsed.tcp_flags);
    let is_remembered = conntrack::forward::<Nat>(scratch, parsed, vni);
    let is_known = is_remembered
        && is_outdated(packet.skb(), opens.into()) == 0
        && !(opens && is_rerouted(packet, parsed, &scratch.this.value));
    if !is_known {
        if !opens && (is_remembered || asks_own_node(parsed, is_own)) {
            return reject::answer(packet, parsed, Asker::Task);
        }
        if !opens {
            // The connection is unknown, so its former source port is unknown too. With another port the server would answer with a reset.
            return Err(DropReason::NoFlow);
        }
        match choose(packet, scratch, parsed, is_own) {
            Err(DropReason::NoBackend) => return reject::answer(packet, parsed, Asker::Task),
            chosen => chosen?,
        }
        conntrack::open::<Nat>(packet, scratch, parsed)?;
    }
    let value = &scratch.this.value;
    if value.vni != MASQUERADE_VNI {
        if is_known && !host_access::is_still_allowed(packet) {
            return Err(DropReason::NotAllowed);
        }
        let to = host_access::destination(value)?;
        if !to.node.is_none() && path_mtu::is_too_long(packet, parsed, INGRESS_VNI, to.node)? {
            return path_mtu::refuse(packet, parsed, INGRESS_VNI, to.node, Asker::Task);
        }
        rewrite::translate(packet, parsed, value)?;
        return host_access::deliver(packet, parsed, value.vni, &to);
    }
    rewrite::translate(packet, parsed, value)?;
    deliver::out(packet, parsed, Verdict::MasqueradeOut)
}

/// Whether a packet is for a published port of this node. Without a flow its connection has lost its backend, or is from before an upgrade.
#[inline(always)]
fn asks_own_node(parsed: &Parsed, is_own: bool) -> bool {
    let tuple = &parsed.tuple;
    if is_own {
        return !is_in_range(tuple.dport_be); // otherwise a process answers a task
    }
    host_access::has(tuple.dst) && mesh::is_published(tuple.proto, tuple.dport_be)
}

/// Whether the known flow in the scratch memory leads nowhere any more: its backend is gone, or an address has moved to this node or away from
/// it. `opens`: the packet may begin a new flow. A global BPF function, so that it has a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_outdated(skb: *mut __sk_buff, opens: u32) -> u32 {
    let (packet, opens) = (Packet::new(black_box(skb)), black_box(opens) != 0);
    let Ok(scratch) = conntrack::scratch() else {
        return 0;
    };
    let Half { key, value } = &scratch.this;
    if value.vni != MASQUERADE_VNI {
        return host_access::is_outdated(packet, scratch, opens).into();
    }
    // An address may come back to its interface at once, and connections outlive that.
    let is_lost = opens && !maps::is_local_address(value.src);
    u32::from(is_lost || maps::is_local_address(key.dst))
}

/// Whether the node would send the packet from another address than the flow has, because the way to its destination has changed. The
/// next router may refuse the old address. A TCP connection cannot change its address, so this is only for packets that may begin a flow.
#[inline(always)]
fn is_rerouted(packet: Packet, parsed: &Parsed, value: &FlowValue) -> bool {
    value.vni == MASQUERADE_VNI
        && fib::source(packet, &parsed.tuple).is_ok_and(|src| src != value.src)
}

/// Writes the translation of a new flow into the scratch memory.
#[inline(always)]
fn choose(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
    is_own: bool,
) -> Result<(), DropReason> {
    if is_own || host_access::has(parsed.tuple.dst) {
        return host_access::choose(packet);
    }
    let tuple = &parsed.tuple;
    // The node has a way there, and would be taken for the sender. The task has none, because it is not on that network.
    if maps::is_on_ingress_network(tuple.dst.to_be32()) {
        return Err(DropReason::NoRoute);
    }
    let src = fib::source(packet, tuple)?;
    let ports_be = (tuple.sport_be, tuple.dport_be);
    scratch.translate_to(MASQUERADE_VNI, (src, tuple.dst), ports_be);
    Ok(())
}

/// Handles a packet that answers a masqueraded flow. Returns `None` if it does not answer one. `vni` is [`MASQUERADE_VNI`] for packets from
/// the outside; for others it is the network of the task or node that answers.
#[inline(always)]
pub fn incoming(
    packet: Packet,
    parsed: &mut Parsed,
    vni: u32,
) -> Option<Result<Verdict, DropReason>> {
    if parsed.is_follower() {
        return related::masqueraded(packet, parsed, vni);
    }
    let port_be = parsed.tuple.dport_be;
    let may_be_kept = vni == MASQUERADE_VNI && parsed.tuple.proto == ipv4::UDP;
    if !(may_be_kept || may_be_given(port_be)) || !parsed.has_ends() {
        return None;
    }
    let scratch = match conntrack::scratch() {
        Ok(scratch) => scratch,
        Err(reason) => return Some(Err(reason)),
    };
    if !conntrack::reply::<Nat>(scratch, parsed, vni) {
        return None;
    }
    if may_be_kept && conntrack::snat::gives_way(packet) {
        return None;
    }
    let translated = rewrite::translate(packet, parsed, &scratch.this.value);
    let delivered = translated.and_then(|()| deliver::to_task(packet));
    Some(delivered.map(|()| Verdict::MasqueradeIn))
}

/// Whether a flow may have been given this port. That includes the default ports, because
/// connections outlive a restart of the agent with another range.
#[inline(always)]
fn may_be_given(port_be: u16) -> bool {
    let port = u16::from_be(port_be);
    is_in_range(port_be)
        || port >= FIRST_HIGH_PORT
        || (DEFAULT_MASQUERADE_PORT_MIN..=DEFAULT_MASQUERADE_PORT_MAX).contains(&port)
}

/// Whether a port is one of those that masqueraded flows get.
#[inline(always)]
pub fn is_in_range(port_be: u16) -> bool {
    let (min, max) = config::masquerade_ports();
    let port = u16::from_be(port_be);
    port >= min && port <= max
}
