//! The replies in a flow that a new policy, ban or allow list forbids. Each check mirrors one of the
//! client's packets, because a server may push to a quiet client. `reject::withhold` acts on a policy's
//! result.

use swarm_abi::Addr;
use swarm_abi::hdr::tcp;
use swarm_abi::maps::{
    ENDPOINT_HOST, ENDPOINT_PROTECTED, EndpointValue, FIREWALLED, HOST_MODE, InterfaceValue,
    NodeValue, PEER_NODES, PEER_OUTSIDE, RULE_DENIED,
};
use swarm_abi::verdict::DropReason;

use super::access::is_allowed;
use super::bans::check_bans_of;
use super::flows;
use super::nodes::find_port;
use super::rules::{find_rule, is_server_denied, traffic};
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::Context;
use crate::{config, maps};

/// Whether a task with a policy sends to an endpoint that has begun this flow, and may no longer.
#[global]
pub fn is_peer_denied(cx: &mut Context, packet: Packet, task: &InterfaceValue, peer: u32) -> bool {
    if peer == PEER_NODES || cx.is_related() || cx.is_echo() || tcp::is_syn_or_rst(cx.tcp_flags) {
        return false;
    }
    let traffic = traffic(cx, task.policy, peer, cx.tuple.sport_be);
    find_rule(cx, &traffic, &cx.tuple.dst) == RULE_DENIED && flows::is_to_client(cx, packet, task)
}

/// Whether the client of the published flow in the scratch memory is still admitted. The packet is a
/// reply of its task on the network `vni`. A node judges its own clients.
#[global]
pub fn is_client_admitted(cx: &Context, vni: u32) -> bool {
    let (tuple, to) = (&cx.tuple, &cx.ct.this.value);
    let task = maps::endpoint(cx, vni, &tuple.src);
    let task = task.and_then(|task| maps::interface(cx, task.ifindex, cx.is_v6));
    let of_task = task.map_or(0, |task| task.policy);
    let port = maps::published_at(cx, &to.src, tuple.proto, to.sport_be);
    let port = port.filter(|port| port.flags & HOST_MODE != 0 && port.policy != 0);
    let policy = port.map_or(of_task, |port| port.policy);
    let traffic = traffic(cx, policy, PEER_OUTSIDE, tuple.sport_be);
    of_task == 0
        || find_rule(cx, &traffic, &to.dst) != RULE_DENIED
        || maps::node(cx, &to.dst).is_some()
        || maps::is_peer(cx, &to.dst)
        || to.dst == config::announced_addr()
}

/// Drops a published port's reply to a client that is banned, or not on the port's allow list.
#[global]
pub fn check_published_reply(
    cx: &Context,
    addr: &Addr,
    port_be: u16,
    client: &Addr,
) -> Result<(), DropReason> {
    check_bans_of(cx, client)?;
    let port = maps::published_at(cx, addr, cx.tuple.proto, port_be);
    if port.is_some_and(|port| port.flags & FIREWALLED == 0 && !is_allowed(cx, port, client)) {
        return Err(DropReason::NotAllowed);
    }
    Ok(())
}

/// Judges a reply to a masqueraded flow by its receiver's egress policy, and by the policy of the
/// published port that it comes from.
#[global]
pub fn check_masqueraded_reply(cx: &Context, receiver: &EndpointValue) -> Result<(), DropReason> {
    if receiver.flags & ENDPOINT_HOST != 0 || cx.is_related() || tcp::is_syn_or_rst(cx.tcp_flags) {
        return Ok(());
    }
    if receiver.flags & ENDPOINT_PROTECTED != 0
        && maps::interface(cx, receiver.ifindex, cx.is_v6)
            .is_none_or(|task| task.egress_policy != 0 && is_server_denied(cx, task.egress_policy))
    {
        return Err(DropReason::EgressPolicy);
    }
    let (tuple, mut port) = (&cx.tuple, NodeValue::default());
    find_port(cx, &tuple.src, tuple.sport_be, &mut port);
    let traffic = traffic(cx, port.policy, receiver.identity, port.target_port_be);
    if port.policy != 0 && find_rule(cx, &traffic, &tuple.dst) == RULE_DENIED {
        return Err(DropReason::Policy);
    }
    Ok(())
}
