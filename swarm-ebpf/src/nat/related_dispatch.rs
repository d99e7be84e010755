//! Finds the table to which a related packet (an ICMP error or a later fragment) belongs, and
//! forwards it like a packet of that flow.

use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLY, INGRESS_FORWARD_VNI, INGRESS_VNI, MASQUERADE_VNI};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{host_access, masquerade, mesh};
use crate::conntrack::{Kind, related};
use crate::forward::{deliver, encap, fragment, path_mtu};
use crate::global::{Outcome, global};
use crate::packet::Packet;
use crate::scratch::Context;

/// Handles a packet from a task to the outside.
#[global(related_from_task)]
pub fn from_task(cx: &mut Context, packet: Packet, vni: u32) -> Outcome {
    if related::translate(cx, packet, Kind::Port, vni, FLOW_REPLY)? {
        return mesh::to_client(cx, packet);
    }
    if related::translate(cx, packet, Kind::Nat, vni, FLOW_FORWARD)? {
        let value = &cx.ct.this.value;
        if value.vni != MASQUERADE_VNI {
            let to = host_access::destination(cx, value)?;
            return host_access::deliver(cx, packet, value.vni, to);
        }
        return deliver::to_outside(cx, packet, Verdict::MasqueradeOut);
    }
    masquerade::related_reply(cx, packet, vni).unwrap_or_else(|| Err(related::drop_reason(cx)))
}

/// Handles a packet from the outside to an address of this node. Packets that belong to no
/// translated flow are left to the node's stack.
#[global(related_from_outside)]
pub fn from_outside(cx: &mut Context, packet: Packet) -> Outcome {
    if path_mtu::learn(cx, packet) {
        return Ok(Verdict::Pass);
    }
    if let Some(outcome) = masquerade::related_reply(cx, packet, MASQUERADE_VNI) {
        return outcome;
    }
    if !related::translate(cx, packet, Kind::Port, INGRESS_FORWARD_VNI, FLOW_FORWARD)? {
        return Ok(Verdict::Pass);
    }
    let value = &cx.ct.this.value;
    if value.vni == MASQUERADE_VNI {
        return Ok(Verdict::Pass); // of a connection that the node's own stack has
    }
    if value.is_forwarded() {
        let task = mesh::backend_of(cx, value).ok_or(DropReason::NoBackend)?;
        let (node, mac) = (&task.node, &task.mac);
        if cx.fragment && path_mtu::is_too_long(cx, packet, INGRESS_VNI, node)? {
            fragment::send_first(cx, packet, node)?;
        }
        encap::to_node(cx, packet, INGRESS_FORWARD_VNI, node, mac)?;
        return Ok(Verdict::PublishedForward);
    }
    deliver::to_task(cx, packet, Verdict::PublishedLocal)
}
