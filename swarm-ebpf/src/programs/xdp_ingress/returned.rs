//! A reply from a backend node: without its encapsulation on to the client.

use swarm_abi::Addr;
use swarm_abi::hdr::{EthHdr, tcp};
use swarm_abi::maps::{INGRESS_RETURN_VNI, IPSEC_IN};
use swarm_abi::verdict::Verdict;

use super::frame::{self, Frame, NotSent, only_if};
use crate::forward::encap;
use crate::global::global;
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

/// `node` has sent the frame.
#[inline(always)]
pub(super) fn returned(cx: Context, frame: Frame, node: &Addr) -> Result<Verdict, NotSent> {
    only_if(encap::vni_of(frame)? == INGRESS_RETURN_VNI)?;
    frame::parse(frame, true, cx.parsed())?;
    only_if(cx.is_whole_tcp_or_udp() && conntrack::locate_returned(cx))?;
    let found = &conntrack::scratch(cx).found;
    let client: &mut Client = Records::CLIENTS.at(found.slot).ok_or(NotSent::ToKernel)?;
    let is_current = (client.stamp, client.flow) == (cx.stamp(), (found.slot, found.serial))
        && client.ifindex == frame.ifindex()
        && ip::is_same_node(&client.node, node);
    only_if(is_current || describe(cx, frame, node, client))?;
    only_if(u32::from(cx.ip_len) <= client.mtu)?;
    only_if(!(tcp::is_syn_or_rst(cx.tcp_flags) && mesh::is_from_former_backend(cx, node)))?;
    only_if(conntrack::track::update(cx, true))?;
    frame.adjust_head(ip::encap_len() as i32)?;
    frame
        .store(0, &client.ethernet)
        .map_err(|_| NotSent::Broken)?;
    Ok(Verdict::PublishedReply)
}

/// Checks the reply and fills its record. Returns `false` if the reply is left to the kernel.
#[global(xdp_describe_client)]
fn describe(cx: Context, frame: Frame, node: &Addr, client: &mut Client) -> bool {
    let outer = cx.other();
    let is_trusted = frame::parse(frame, false, outer).is_ok()
        && outer.tuple.dst == config::node_addr()
        && policy::check_peer(cx, node).is_ok()
        && policy::check_egress(cx).is_ok()
        && !route::ipsec::selects_received(cx, &outer.tuple, IPSEC_IN)
        && frame::route_to_node(cx, frame, node).is_ok_and(|it| it.ifindex == frame.ifindex());
    if !is_trusted {
        return false;
    }
    let route = route::with_macs(cx, frame.context.cast(), &cx.tuple).ok();
    let Some(route) = route.filter(|route| route.ifindex == frame.ifindex()) else {
        return false;
    };
    let found = &conntrack::scratch(cx).found;
    (client.stamp, client.flow) = (cx.stamp(), (found.slot, found.serial));
    (client.ifindex, client.mtu, client.ethernet) = (route.ifindex, route.mtu, route.ethernet);
    scratch::copy(&mut client.node, node);
    true
}
