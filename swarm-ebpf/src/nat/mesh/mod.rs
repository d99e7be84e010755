//! The routing mesh for published ports: on the `ingress_node`, on the `backend_node`, and for
//! `replies`. A `probe` finds a connection that began on another node. Most packets for other
//! nodes take the `relay`, which begins with the record of their `port`.
//!
//! The task sees the client's own address, unless that is also one of the task's network. The
//! ingress node encapsulates the packet unchanged for the backend node, naming the backend by the
//! inner MAC address; the backend node translates and records the ingress node, and sends replies
//! back through it, or directly with DSR.
//!
//! A task that does not listen for the client's IP family gets its packets translated to the other
//! one, from its gateway. Only the task's own node can see its sockets, so that node decides.
//!
//! Connections of a node's own processes and of its tasks to the node are in
//! `socket_lb::published_ports` and `host_access`.
//!
//! A client may use one port towards two nodes, and both choose the same backend: the second
//! connection would look like the first one to the task. The backend node sees that, and exchanges
//! the client's port.

mod backend_node;
mod ingress_node;
pub mod port;
pub mod probe;
pub mod relay;
mod replies;

pub use self::backend_node::from_ingress_node;
pub use self::ingress_node::{after_refusal, from_client, relay_packet};
#[cfg(target_arch = "bpf")]
pub use self::replies::is_from_former_backend;
pub use self::replies::{from_backend_node, from_task, to_client};

use swarm_abi::allow_list::task_subnets;
use swarm_abi::conntrack::tcp_state;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{
    ENDPOINT_DRAINING, ENDPOINT_PROTECTED, EndpointValue, FlowValue, HOST_MODE, INGRESS_VNI,
    MASQUERADED, PublishedValue,
};
use swarm_abi::verdict::{DropReason, Verdict};

use crate::conntrack::rewrite;
use crate::forward::deliver;
use crate::global::{Outcome, global};
use crate::maps::{self, Endpoint};
use crate::packet::Packet;
use crate::policy;
use crate::scratch::Context;

/// Whether a task gets what may be a new connection from the port of one that is closing. It does
/// unless it is draining.
#[inline(always)]
pub fn accepts_reopen(cx: &Context, task: &EndpointValue, flow: &FlowValue) -> bool {
    task.flags & ENDPOINT_DRAINING == 0 || !tcp_state::is_reopened(flow.state, cx.tcp_flags, false)
}

/// Where the backend of a known flow is; `None` when it is gone.
#[inline(always)]
pub fn backend_of(cx: &Context, value: &FlowValue) -> Option<&'static Endpoint> {
    if value.is_forwarded() {
        maps::endpoint_named(cx, INGRESS_VNI, value.mac).filter(|task| !task.is_local())
    } else {
        maps::endpoint(cx, value.vni, &value.dst).filter(|task| task.is_local())
    }
}

/// Whether the task behind an interface has an IPv6 socket for the client's packet.
#[global]
fn listens_on_ipv6(cx: &mut Context, packet: Packet, ifindex: u32, port_be: u16) -> bool {
    maps::interface(cx, ifindex, true).is_some_and(|own| {
        let (tuple, query) = (&cx.parsed.tuple, &mut cx.query);
        let query = query.set([&tuple.src, &own.addr], (tuple.sport_be, port_be));
        query.is_received_in(packet.context(), tuple.proto, own.netns_id)
    })
}

/// Whether a UDP flow is translated to IPv4 although its task listens on IPv6 by now. Its first
/// datagram has come before the server's socket, and its client would keep it alive.
#[inline(always)]
fn has_wrong_family(cx: &mut Context, packet: Packet, task: &Endpoint) -> bool {
    cx.is_v6
        && cx.tuple.proto == ipproto::UDP
        && task.is_local()
        && cx.ct.this.value.dst.is_v4()
        && listens_on_ipv6(cx, packet, task.ifindex, cx.ct.this.value.dport_be)
}

/// Writes into the scratch memory what a client's packet becomes for the task of this node that
/// the search names.
#[global]
fn prepare_local_flow(
    cx: &mut Context,
    packet: Packet,
    task: &Endpoint,
    port: &PublishedValue,
) -> Result<(), DropReason> {
    cx.ct.begin(cx.search.vni);
    let mut is_v6 = if task.has(cx.is_v6) {
        cx.is_v6
    } else {
        !cx.is_v6
    };
    cx.ct.this.value.dport_be = maps::target_of(cx, task, cx.tuple.dport_be, port.target_port_be);
    if is_v6 && task.has(false) {
        // Most images listen on 0.0.0.0.
        is_v6 = listens_on_ipv6(cx, packet, task.ifindex, cx.ct.this.value.dport_be);
    }
    cx.ct.this.value.dst = task.addr(cx.search.backend_be, is_v6);
    // A client may have an address elsewhere that belongs to one of the task's networks as well:
    // the task would look for it beside itself, and take it for a neighbour or a VIP.
    if is_v6 != cx.is_v6
        || port.flags & MASQUERADED != 0
        || maps::is_on_list(cx, task_subnets(task.ifindex), &cx.tuple.src)
    {
        cx.ct.this.value.src = maps::interface(cx, task.ifindex, is_v6)
            .ok_or(DropReason::NoEndpoint)?
            .gateway;
    }
    Ok(())
}

/// Translates a client's packet as the flow in the scratch memory says, and delivers it. `port`:
/// `None` for one of the mesh.
#[inline(always)]
fn to_task(
    cx: &mut Context,
    packet: Packet,
    task: &Endpoint,
    port: Option<&PublishedValue>,
    sent: Verdict,
) -> Outcome {
    if task.flags & ENDPOINT_PROTECTED != 0 {
        let own = port.filter(|port| port.flags & HOST_MODE != 0);
        cx.parsed.port_policy = own.map_or(0, |port| port.policy);
        cx.parsed.peer = policy::client_peer(cx, own.is_some());
    }
    rewrite::translate(cx, packet)?;
    deliver::local(cx, packet, task, sent)
}
