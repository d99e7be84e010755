//! The first packet for a service that sleeps. It is dropped, and the agent is told. The client's
//! retransmission finds a backend.
//!
//! No backend judges such a packet, so the service's policy is applied here.

use swarm_abi::hdr::{ipproto, tcp};
use swarm_abi::maps::{InterfaceValue, PARTY_OUTSIDE, PublishedValue, ServiceValue, WAKES};
use swarm_abi::verdict::{DropReason, Verdict};

use crate::global::{Outcome, global};
use crate::maps::{self, WAKE_RING};
use crate::scratch::{self, Context};
use crate::{policy, rate_limit};

/// Whether the packet may begin a connection to a frontend that sleeps.
#[inline(always)]
pub(super) fn is_due(cx: &Context, flags: u32, backend_count: u32) -> bool {
    backend_count == 0
        && flags & WAKES != 0
        && (cx.tuple.proto == ipproto::UDP || tcp::is_syn(cx.tcp_flags))
}

/// A packet to a VIP.
#[global(wake_by_vip)]
pub(super) fn by_vip(cx: &Context, client: &InterfaceValue, service: &ServiceValue) -> Outcome {
    policy::check_waking(cx, service.policy, cx.peer, cx.tuple.dport_be)?;
    signal(cx, service.party, client.party);
    Ok(Verdict::Wake)
}

/// A packet from the outside to a published port, which has passed the bans and the allow list.
#[global(wake_by_mesh)]
pub(super) fn by_mesh(cx: &Context, port: &PublishedValue) -> Outcome {
    let peer = policy::client_peer(cx, false);
    policy::check_waking(cx, port.policy, peer, port.target_port_be)?;
    signal(cx, port.party, PARTY_OUTSIDE);
    Ok(Verdict::Wake)
}

/// A packet of a task or a process to a published port of its own node, which has passed the
/// policy. `None` if the port does not sleep.
#[global(wake_by_own_node)]
pub(super) fn by_own_node(cx: &Context, client: &InterfaceValue) -> Option<Outcome> {
    let tuple = &cx.tuple;
    let port = maps::published_at(cx, &tuple.dst, tuple.proto, tuple.dport_be)?;
    if !is_due(cx, port.flags, port.backend_count) {
        return None;
    }
    if !policy::is_allowed_from_own_node(cx, port, &tuple.dst) {
        return Some(Err(DropReason::NotAllowed));
    }
    signal(cx, port.party, client.party);
    Some(Ok(Verdict::Wake))
}

#[global(signal_wake)]
fn signal(cx: &Context, service: u32, client: u32) {
    if rate_limit::admits_wake(cx, service)
        && let Some(mut slot) = WAKE_RING.reserve(0)
    {
        // SAFETY: memory of the kernel's, in which any content is a valid record.
        let record = unsafe { slot.assume_init_mut() };
        (record.service, record.client) = (service, client);
        scratch::copy(&mut record.addr, &cx.tuple.src);
        slot.submit(0);
    }
}
