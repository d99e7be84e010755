//! A reply from a backend node: without its encapsulation on to the client.

use swarm_common::Addr;
use swarm_common::endpoint_cache::Stamp;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{ENCAP_LEN, VxlanHdr, udp};
use swarm_common::maps::INGRESS_RETURN_VNI;
use swarm_common::verdict::Verdict;

use super::frame::{Frame, Inner, NotSent, only_if};
use super::{is_mid_flow, is_whole};
use crate::conntrack::{self, Port};
use crate::forward::endpoint_cache;
use crate::forward::xdp_cache::{self, CacheKey, FastPath};
use crate::ip::{Family, Ip, Underlay};
use crate::packet::{Bytes, Parsed};
use crate::{config, policy, route};

#[inline(always)]
pub(super) fn returned(frame: Frame, outer: &FiveTuple) -> Result<Verdict, NotSent> {
    let vxlan: VxlanHdr = frame.load(Underlay::L4 + udp::LEN)?;
    only_if(vxlan.vni() == Some(INGRESS_RETURN_VNI) && outer.dst == config::node_addr())?;
    let parsed = Ip::parse(Inner(frame))?;
    only_if(is_whole(&parsed))?;
    let length = parsed.ip_len;
    let key = CacheKey::new(frame.ifindex(), Underlay::narrow(outer.src), &parsed.tuple);
    let stamp = endpoint_cache::flow_stamp();
    let path = match xdp_cache::find(&key, stamp) {
        Some(path) if is_mid_flow(&parsed) => path,
        _ => find_return(frame, outer.src, parsed.keep()?, stamp)?,
    };
    only_if(u32::from(length) <= path.mtu)?;
    frame.adjust_head(ENCAP_LEN as i32)?;
    frame.address_to(path)?;
    Ok(Verdict::PublishedReply)
}

#[inline(always)]
fn find_return(
    frame: Frame,
    node: Addr,
    parsed: &Parsed,
    stamp: Stamp,
) -> Result<&'static mut FastPath, NotSent> {
    let key = CacheKey::new(frame.ifindex(), Underlay::narrow(node), &parsed.tuple);
    policy::check_peer(node)?;
    let to_node = route::to_node_with_macs(frame.context.cast(), node)?;
    only_if(to_node.ifindex == frame.ifindex())?;
    policy::check_egress(parsed)?;
    let scratch = conntrack::scratch()?;
    only_if(conntrack::lookup_reply::<Port>(
        scratch,
        parsed,
        INGRESS_RETURN_VNI,
    ))?;
    let route = route::with_macs(frame.context.cast(), &parsed.tuple)?;
    only_if(route.ifindex == frame.ifindex())?;
    xdp_cache::insert(&key, stamp, route).ok_or(NotSent::ToKernel)
}
