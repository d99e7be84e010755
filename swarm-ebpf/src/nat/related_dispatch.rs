//! Finds the table to which a related packet (an ICMP error or a later fragment) belongs, and
//! forwards it like a packet of that flow.

use swarm_abi::maps::{FLOW_FORWARD, FLOW_REPLY, INGRESS_FORWARD_VNI, INGRESS_VNI, MASQUERADE_VNI};
use swarm_abi::verdict::{DropReason, Verdict};

use super::{host_access, masquerade, mesh};
use crate::conntrack::{self, Nat, Port, related};
use crate::forward::{deliver, encap, fragment, path_mtu};
use crate::global::{Outcome, global};
use crate::packet::{Packet, Parsed};

/// Handles a packet from a task to the outside.
#[global(related_from_task)]
pub fn from_task(packet: Packet, parsed: &mut Parsed, vni: u32) -> Outcome {
    if related::translate::<Port>(packet, parsed, vni, FLOW_REPLY)? {
        return mesh::to_client(packet, parsed, &conntrack::scratch()?.this.value);
    }
    if related::translate::<Nat>(packet, parsed, vni, FLOW_FORWARD)? {
        let value = &conntrack::scratch()?.this.value;
        if value.vni != MASQUERADE_VNI {
            let to = host_access::destination(value)?;
            return host_access::deliver(packet, parsed, value.vni, to);
        }
        return deliver::to_outside(packet, parsed, Verdict::MasqueradeOut);
    }
    masquerade::related_reply(packet, parsed, vni)
        .unwrap_or_else(|| Err(related::drop_reason(parsed)))
}

/// Handles a packet from the outside to an address of this node. Packets that belong to no
/// translated flow are left to the node's stack.
#[global(related_from_outside)]
pub fn from_outside(packet: Packet, parsed: &mut Parsed) -> Outcome {
    if path_mtu::learn(packet, parsed) {
        return Ok(Verdict::Pass);
    }
    if let Some(outcome) = masquerade::related_reply(packet, parsed, MASQUERADE_VNI) {
        return outcome;
    }
    if !related::translate::<Port>(packet, parsed, INGRESS_FORWARD_VNI, FLOW_FORWARD)? {
        return Ok(Verdict::Pass);
    }
    let value = &conntrack::scratch()?.this.value;
    if value.vni == MASQUERADE_VNI {
        return Ok(Verdict::Pass); // of a connection that the node's own stack has
    }
    if value.is_forwarded() {
        let task = mesh::backend_of(value).ok_or(DropReason::NoBackend)?;
        let (node, mac) = (&task.node, &task.mac);
        if parsed.fragment && path_mtu::is_too_long(packet, parsed, INGRESS_VNI, node)? {
            fragment::send_first(packet, parsed, node)?;
        }
        encap::to_node(packet, parsed, INGRESS_FORWARD_VNI, node, mac)?;
        return Ok(Verdict::PublishedForward);
    }
    deliver::to_task(packet, parsed, Verdict::PublishedLocal)
}
