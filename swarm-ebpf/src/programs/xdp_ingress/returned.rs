//! A reply from a backend node: without its encapsulation on to the client.

use swarm_abi::Addr;
use swarm_abi::hdr::{EthHdr, tcp};
use swarm_abi::maps::{INGRESS_RETURN_VNI, IPSEC_IN};
use swarm_abi::verdict::Verdict;

use super::frame::{self, Frame, NotSent, only_if};
use crate::forward::encap;
use crate::global::global;
use crate::maps::Record;
use crate::maps::Records;
use crate::nat::mesh;
use crate::packet::Bytes;
use crate::scratch::{self, Context};
use crate::{config, conntrack, ip, policy, route};

/// The record of a flow whose replies have passed the checks, with the route to its client.
struct Client {
    stamp: u32,
    /// The slot of the flow and its serial number.
    flow: (u32, u16),
    /// The node that has sent the replies, and the interface through which they have come.
    node: Addr,
    ifindex: u32,
    mtu: u32,
    ethernet: EthHdr,
}

// SAFETY: integers and booleans, and the only type of this range.
unsafe impl Record for Client {
    const RANGE: Records = Records::CLIENTS;
}

/// The node in [`Context::tunnel`] has sent the frame.
#[inline(always)]
pub(super) fn returned(cx: &mut Context, frame: Frame) -> Result<Verdict, NotSent> {
    only_if(encap::vni_of(frame)? == INGRESS_RETURN_VNI)?;
    frame::parse(frame, true, &mut cx.parsed)?;
    only_if(cx.is_whole_tcp_or_udp() && conntrack::locate_returned(cx))?;
    let found = &cx.ct.found;
    let client = &mut *Client::at(found.slot).ok_or(NotSent::ToKernel)?;
    let is_current = (client.stamp, client.flow) == (cx.stamp(), (found.slot, found.serial))
        && client.ifindex == frame.ifindex()
        && ip::is_same_node(&client.node, &cx.tunnel.node);
    only_if(is_current || describe(cx, frame, client))?;
    only_if(u32::from(cx.ip_len) <= client.mtu)?;
    only_if(!(tcp::is_syn_or_rst(cx.tcp_flags) && mesh::is_from_former_backend(cx)))?;
    only_if(conntrack::track::update(cx, true))?;
    frame.adjust_head(ip::encap_len() as i32)?;
    frame
        .store(0, &client.ethernet)
        .map_err(|_| NotSent::Broken)?;
    Ok(Verdict::PublishedReply)
}

/// Checks the reply and fills its record. Returns `false` if the reply is left to the kernel.
#[global(xdp_describe_client)]
fn describe(cx: &mut Context, frame: Frame, client: &mut Client) -> bool {
    let is_trusted = frame::parse(frame, false, &mut cx.other).is_ok()
        && cx.other.tuple.dst == config::node_addr()
        && policy::check_peer(cx, &cx.tunnel.node).is_ok()
        && policy::check_egress(cx).is_ok()
        && policy::check_published_reply(cx, &cx.tuple.src, cx.tuple.sport_be, &cx.tuple.dst)
            .is_ok()
        && !route::ipsec::selects_received(cx, &cx.other.tuple, IPSEC_IN)
        && frame::route_to_node(cx, frame, &cx.tunnel.node)
            .is_ok_and(|peer| peer.route.ifindex == frame.ifindex() && !peer.route.is_encrypted());
    if !is_trusted {
        return false;
    }
    if route::with_macs(cx, frame.context.cast()).is_err() || cx.egress.ifindex != frame.ifindex() {
        return false;
    }
    let route = &cx.egress;
    let found = &cx.ct.found;
    (client.stamp, client.flow) = (cx.stamp(), (found.slot, found.serial));
    (client.ifindex, client.mtu, client.ethernet) = (route.ifindex, route.mtu, route.ethernet);
    scratch::copy(&mut client.node, &cx.tunnel.node);
    true
}
