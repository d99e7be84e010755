//! Replies of published ports: from the task through the ingress node to the client, or straight to
//! the client with direct server return (DSR).

use swarm_abi::hdr::tcp;
use swarm_abi::maps::{
    FLOW_REPLIED, FLOW_REPLY, FlowValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, INGRESS_VNI,
};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, mac};

use super::backend_of;
use crate::conntrack::{self, Port, forwarded, related, rewrite};
use crate::forward::{deliver, encap, path_mtu};
use crate::global::{Outcome, global};
use crate::packet::{Packet, Parsed};
use crate::rate_limit::Sender;
use crate::{maps, policy};

/// Whether a packet that another node has returned belongs to a flow that this node has forwarded
/// there.
#[inline(always)]
fn is_related_to_forwarded(packet: Packet, parsed: &mut Parsed) -> Result<bool, DropReason> {
    related::translate::<Port>(packet, parsed, INGRESS_RETURN_VNI, FLOW_REPLY)
}

/// A reply of a backend of this node; `None` when the packet belongs to no published flow.
#[global(mesh_reply)]
pub fn from_task(packet: Packet, parsed: &mut Parsed, vni: u32) -> Option<Outcome> {
    if !parsed.has_ports() {
        return None;
    }
    let scratch = conntrack::scratch().ok()?;
    if !conntrack::lookup_reply::<Port>(scratch, parsed, vni) {
        return None;
    }
    let value = &mut scratch.this.value;
    if !value.node.is_none() && !maps::is_peer(&value.node) {
        // That node is lost. Another one may have its address by now, and the flow learns that from
        // the client's next packet.
        value.node = Addr::NONE;
    }
    Some(send_reply(packet, parsed, &scratch.this.value))
}

#[inline(always)]
fn send_reply(packet: Packet, parsed: &mut Parsed, value: &FlowValue) -> Outcome {
    let node = &value.node;
    if !node.is_none() && path_mtu::is_too_long(packet, parsed, INGRESS_VNI, node)? {
        return path_mtu::reject(packet, parsed, INGRESS_VNI, node, Sender::Task);
    }
    rewrite::translate(packet, parsed)?;
    to_client(packet, parsed, value)
}

/// Sends a translated reply to the client (DSR, or this is the ingress node), or else to the
/// ingress node.
#[inline(always)]
pub fn to_client(packet: Packet, parsed: &Parsed, value: &FlowValue) -> Outcome {
    let node = &value.node;
    if node.is_none() {
        return deliver::to_outside(packet, parsed, Verdict::PublishedReply);
    }
    let client_mac = mac::of_addr(&parsed.tuple.dst);
    encap::to_node(packet, parsed, INGRESS_RETURN_VNI, node, &client_mac)?;
    Ok(Verdict::PublishedReturn)
}

/// A reply that the backend node has sent back, without its encapsulation: out to the client. Never
/// up the stack, which would take a packet from its own address for a forgery. Only what can be a
/// reply: of a flow that this node has forwarded, even if the address has moved to another node
/// since, or at least from a published port of this node.
#[global]
pub fn from_backend_node(packet: Packet, parsed: &mut Parsed, node: &Addr) -> Outcome {
    if tcp::is_syn_or_rst(parsed.tcp_flags) && is_from_former_backend(parsed, node) {
        return Err(DropReason::NoFlow);
    }
    if !is_of_forwarded(packet, parsed)?
        && let Err(reason) = policy::check_untracked_reply(packet, parsed)
        && (parsed.is_related() || !is_replaced())
    {
        return Err(reason);
    }
    deliver::to_outside(packet, parsed, Verdict::PublishedReply)
}

/// Whether the flow with the key in the scratch memory leads to a task of this node by now. The node
/// that has taken over its address may have chosen that for a spoofed packet, while the connection
/// goes on with its own task.
#[global(is_flow_replaced)]
fn is_replaced() -> bool {
    conntrack::scratch().is_ok_and(|scratch| {
        conntrack::find::<Port>(scratch) && scratch.this.value.vni == INGRESS_VNI
    })
}

#[inline(always)]
fn is_of_forwarded(packet: Packet, parsed: &mut Parsed) -> Result<bool, DropReason> {
    if parsed.is_related() {
        return is_related_to_forwarded(packet, parsed);
    }
    Ok(forwarded::lookup_reply(conntrack::scratch()?, parsed))
}

/// Whether a reply to a SYN comes late from a node that the SYN has left. The client would
/// acknowledge it to the new backend.
#[global]
pub fn is_from_former_backend(parsed: &Parsed, node: &Addr) -> bool {
    conntrack::scratch().is_ok_and(|scratch| {
        let is_found =
            conntrack::find_unconfirmed_of_reply::<Port>(scratch, parsed, INGRESS_FORWARD_VNI);
        let flow = &scratch.this.value;
        is_found
            && !(flow.is_forwarded() && flow.node == *node)
            && (parsed.tcp_flags & tcp::SYN != 0 || flow.state & FLOW_REPLIED == 0)
            && backend_of(flow).is_some_and(|task| task.node != *node)
    })
}
