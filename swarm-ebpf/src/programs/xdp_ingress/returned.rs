//! A reply from a backend node: without its encapsulation on to the client.

use swarm_abi::hdr::{EthHdr, tcp};
use swarm_abi::maps::{INGRESS_RETURN_VNI, IPSEC_IN};
use swarm_abi::verdict::Verdict;

use super::frame::{self, Frame, NotSent, only_if};
use super::is_mid_flow;
use crate::conntrack::{self, forwarded};
use crate::forward::encap::Tunnel;
use crate::forward::endpoint_cache;
use crate::forward::xdp_cache::{self, FastPath};
use crate::global::global;
use crate::ip::{self, Family, by_family};
use crate::nat::mesh;
use crate::packet::{Bytes, Inner, Parsed};
use crate::{config, policy, route};

/// `U`: the family between nodes.
#[inline(always)]
pub(super) fn returned<U: Family>(frame: Frame) -> Result<Verdict, NotSent> {
    let inner = Inner(frame, U::ENCAP_LEN);
    let path = by_family!(ip::is_inner_v6(inner)?, F => find::<U, F>(frame)?);
    frame.adjust_head(U::ENCAP_LEN as i32)?;
    let header: EthHdr = path.frame().load(0)?;
    frame.store(0, &header).map_err(|_| NotSent::Broken)?;
    Ok(Verdict::PublishedReply)
}

/// The way of a packet of the family `F`.
#[inline(always)]
fn find<U: Family, F: Family>(frame: Frame) -> Result<&'static mut FastPath, NotSent> {
    let (inner, key) = (Inner(frame, U::ENCAP_LEN), super::key()?);
    key.is_encapsulated = true;
    U::read_addr(frame, U::DST_OFFSET, &mut key.node)?;
    only_if(config::is_data_path_addr(U::FIRST_WORD, &key.node))?;
    only_if(key.read_outer::<U>(frame) == Some(INGRESS_RETURN_VNI))?;
    let header = F::peek(inner).ok_or(NotSent::ToKernel)?;
    let segment = key
        .read::<F>(inner, header, frame.ifindex())
        .ok_or(NotSent::ToKernel)?;
    let stamp = endpoint_cache::flow_stamp();
    let path = xdp_cache::slot::<F>(key).ok_or(NotSent::ToKernel)?;
    if !(path.take::<F>(key, stamp) && is_mid_flow(segment.flags)) {
        only_if(open_path(frame, path))?;
        (path.stamp, path.key.is_encapsulated) = (stamp, true);
        path.key.read_outer::<U>(frame).ok_or(NotSent::Broken)?;
        path.key
            .read::<F>(inner, header, frame.ifindex())
            .ok_or(NotSent::Broken)?;
    }
    only_if(u32::from(header.len) <= path.mtu)?;
    Ok(path)
}

/// Finds the packet's flow, and writes its way into the entry. Returns `false` if the packet is
/// left to the kernel.
#[global(xdp_open_return)]
fn open_path(frame: Frame, path: &mut FastPath) -> bool {
    look_up(frame, path).is_ok()
}

#[inline(always)]
fn look_up(frame: Frame, path: &mut FastPath) -> Result<(), NotSent> {
    let parsed = Parsed::current()?;
    frame::parse(frame, false, parsed)?;
    only_if(parsed.tuple.dst == config::node_addr())?;
    policy::check_peer(&parsed.tuple.src)?;
    only_if(!route::ipsec::selects_received(&parsed.tuple, IPSEC_IN))?;
    let to_node = route::to_node_with_macs(frame.context.cast(), &parsed.tuple.src)?;
    only_if(to_node.ifindex == frame.ifindex())?;
    let node = &mut Tunnel::current()?.node;
    *node = parsed.tuple.src;
    frame::parse(frame, true, parsed)?;
    policy::check_egress(parsed)?;
    only_if(!(tcp::is_syn_or_rst(parsed.tcp_flags) && mesh::is_from_former_backend(parsed, node)))?;
    only_if(forwarded::lookup_reply(conntrack::scratch()?, parsed))?;
    let route = route::with_macs(frame.context.cast(), &parsed.tuple)?;
    only_if(route.ifindex == frame.ifindex())?;
    path.frame().store(0, &route.ethernet)?;
    (path.mtu, path.uses) = (route.mtu, xdp_cache::USES);
    Ok(())
}
