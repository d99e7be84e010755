//! The routing mesh for published ports: on the `ingress_node`, on the `backend_node`, and for
//! `replies`. A `probe` finds a connection that began on another node.
//!
//! The task sees the client's own address, unless that is also one of the task's network. The
//! ingress node encapsulates the packet unchanged for the backend node, naming the backend by the
//! inner MAC address; the backend node translates and records the ingress node, and sends replies
//! back through it, or directly with DSR.
//!
//! Connections of a node's own processes and of its tasks to the node are in
//! `socket_lb::published_ports` and `host_access`.
//!
//! A client may use one port towards two nodes, and both choose the same backend: the second
//! connection would look like the first one to the task. The backend node sees that, and exchanges
//! the client's port.

mod backend_node;
mod ingress_node;
pub mod probe;
mod replies;

pub use self::backend_node::from_ingress_node;
pub use self::ingress_node::from_client;
#[cfg(target_arch = "bpf")]
pub use self::ingress_node::{keeps_backend, prepare_remote_flow};
pub use self::replies::{from_backend_node, from_task, to_client};

use swarm_common::Addr;
use swarm_common::conntrack::tcp_state;
use swarm_common::maps::{
    BackendValue, ENDPOINT_DRAINING, EndpointKey, EndpointValue, FlowValue, INGRESS_RETURN_VNI,
    INGRESS_VNI, PublishedValue,
};

use crate::conntrack::Scratch;
use crate::ip::{Family, Ip};
use crate::maps;
use crate::packet::Parsed;

/// Whether a task gets what may be a new connection from the port of one that is closing. It does
/// unless it is draining.
#[inline(always)]
pub fn accepts_reopen(task: &EndpointValue, flow: &FlowValue, parsed: &Parsed) -> bool {
    task.flags & ENDPOINT_DRAINING == 0
        || !tcp_state::is_reopened(flow.state, parsed.tcp_flags, false)
}

/// Where the backend of a known flow is; `None` when it is gone.
#[inline(always)]
pub fn backend_of(value: &FlowValue) -> Option<EndpointValue> {
    let is_elsewhere = value.vni == INGRESS_RETURN_VNI;
    let key = if is_elsewhere {
        EndpointKey {
            vni: INGRESS_VNI,
            addr: Ip::addr_of_mac(value.mac)?,
        }
    } else {
        EndpointKey {
            vni: value.vni,
            addr: value.dst,
        }
    };
    maps::endpoint(&key).filter(|endpoint| endpoint.node.is_none() != is_elsewhere)
}

/// The client's address as the task sees it. A client may have an address elsewhere that belongs to
/// one of the task's networks as well: the task would look for it beside itself, and take it for a
/// neighbour or a VIP.
#[inline(always)]
pub fn client_of(parsed: &Parsed, task: &EndpointValue) -> Addr {
    Ip::widen(maps::client_seen_by(
        task.ifindex,
        Ip::narrow(parsed.tuple.src),
    ))
}

/// What a client's packet becomes for a task of this node.
#[inline(always)]
pub fn translate_to(
    scratch: &mut Scratch,
    parsed: &Parsed,
    client: Addr,
    backend: &BackendValue,
    published: &PublishedValue,
) {
    let ports_be = (parsed.tuple.sport_be, published.target_port_be);
    scratch.translate_to(backend.vni, (client, backend.addr), ports_be);
}
