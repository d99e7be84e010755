//! A client's packet to a published port: on to the backend node.

use swarm_abi::hdr::{TunnelHdr, ipproto, tcp};
use swarm_abi::maps::{
    DSR, FLOW_DSR, FLOW_FORWARD, FLOW_REPLY, INGRESS_FORWARD_VNI, IPSEC_IN, IPSEC_OUT,
    MASQUERADE_VNI, PublishedValue,
};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, mac};

use super::frame::{self, Frame, NotSent, only_if};
use super::is_mid_flow;
use crate::conntrack::{self, Nat, Port, Scratch, forwarded, snat_ports};
use crate::forward::xdp_cache::{self, FastPath};
use crate::forward::{encap, endpoint_cache, path_mtu};
use crate::global::global;
use crate::ip::{Family, IpPeek, by_family};
use crate::lb::{self, Search, failover};
use crate::maps::Endpoint;
use crate::nat::mesh::{self, probe};
use crate::observe::service_stats;
use crate::packet::{Bytes, Parsed};
use crate::route::{Route, ipsec};
use crate::scratch::{self, Slot};
use crate::{config, maps, policy, route};

#[inline(always)]
pub(super) fn forward<F: Family>(frame: Frame, header: IpPeek) -> Result<Verdict, NotSent> {
    let key = super::key()?;
    key.is_encapsulated = false;
    let segment = key
        .read::<F>(frame, header, frame.ifindex())
        .ok_or(NotSent::ToKernel)?;
    let stamp = endpoint_cache::flow_stamp();
    let path = xdp_cache::slot::<F>(key).ok_or(NotSent::ToKernel)?;
    if path.take::<F>(key, stamp) && is_mid_flow(segment.flags) {
        only_if(u32::from(header.len) <= path.mtu)?;
        service_stats::packet(path.backend, frame.len(), false, segment.is_request);
    } else {
        only_if(open_path(frame, path))?;
        path.stamp = stamp;
        path.key.is_encapsulated = false;
        path.key
            .read::<F>(frame, header, frame.ifindex())
            .ok_or(NotSent::Broken)?;
    }
    by_family!(config::is_underlay_v6(), U => {
        frame.adjust_head(-(U::ENCAP_LEN as i32))?;
        encap::repeat_headers::<U>(frame, &path.headers, header.len).map_err(|_| NotSent::Broken)?;
    });
    Ok(Verdict::PublishedForward)
}

/// Finds the packet's flow or creates it, counts the packet, and writes its way into the entry.
/// Returns `false` if the packet is left to the kernel.
#[global(xdp_open_forward)]
fn open_path(frame: Frame, path: &mut FastPath) -> bool {
    look_up(frame, path).is_ok()
}

#[inline(always)]
fn look_up(frame: Frame, path: &mut FastPath) -> Result<(), NotSent> {
    Search::reset();
    let (parsed, scratch) = (Parsed::current()?, conntrack::scratch()?);
    frame::parse(frame, false, parsed)?;
    let tuple = &parsed.tuple;
    only_if(!snat_ports::is_in_range(tuple.dport_be))?;
    only_if(maps::is_published(tuple.proto, tuple.dport_be))?;
    only_if(
        !ipsec::selects_received(tuple, IPSEC_IN) && !ipsec::selects_received(tuple, IPSEC_OUT),
    )?;
    let is_known = (forwarded::is_mid_flow(parsed) && forwarded::follow(parsed))
        || decide(frame, scratch, parsed)?;
    let flow = &scratch.this.value;
    let route = route_to(frame, parsed, &flow.node)?;
    let mut mac = flow.mac;
    if flow.state & FLOW_DSR != 0 {
        mac[0] |= mac::DSR;
    }
    path.uses = 0;
    path.frame().store(0, &route.ethernet)?;
    write_headers(path, parsed, &flow.node, &mac)?;
    path.mtu = path_mtu::inner_mtu_by_route(&flow.node, route);
    path.backend = service_stats::key(scratch.service, flow.mac);
    // The packet that establishes a flow has to reach conntrack.
    if is_known && is_mid_flow(parsed.tcp_flags) {
        path.uses = xdp_cache::USES;
    }
    service_stats::segment(path.backend, frame.len(), !is_known, &scratch.segment);
    Ok(())
}

/// The route to a node, if it leads back through the packet's interface and takes the packet.
#[inline(always)]
fn route_to(frame: Frame, parsed: &Parsed, node: &Addr) -> Result<&'static Route, NotSent> {
    let route = route::to_node_with_macs(frame.context.cast(), node)?;
    only_if(route.is_ipsec == 0 && route.ifindex == frame.ifindex())?;
    only_if(
        parsed.ip_len <= path_mtu::ALWAYS_FITS
            || u32::from(parsed.ip_len) <= path_mtu::inner_mtu_by_route(node, route),
    )?;
    Ok(route)
}

/// Checks a packet without a current decision, and leaves its service, its backend and that one's
/// node in the scratch memory. Returns whether its flow was known.
#[inline(always)]
fn decide(frame: Frame, scratch: &mut Scratch, parsed: &Parsed) -> Result<bool, NotSent> {
    let tuple = &parsed.tuple;
    let port = maps::published_at(&tuple.dst, tuple.proto, tuple.dport_be);
    let port = port.ok_or(NotSent::ToKernel)?;
    only_if(admits(parsed, port))?;
    let is_known = conntrack::lookup_forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI);
    only_if(if is_known {
        continues_flow(parsed, port)
    } else {
        opens_flow(frame, parsed, port)
    })?;
    scratch.service = port.service;
    Ok(is_known)
}

#[global(xdp_admits)]
fn admits(parsed: &Parsed, port: &PublishedValue) -> bool {
    maps::is_local_address(&parsed.tuple.dst)
        && policy::is_allowed(port, &parsed.tuple.src)
        && !tcp::is_syn_ack(parsed.tcp_flags)
        && policy::check_bans(parsed).is_ok()
        && policy::check_client_source(parsed).is_ok()
        && conntrack::scratch().is_ok_and(|it| !probe::is_flow_doubtful(it, parsed, port.service))
}

#[global(xdp_continues_flow)]
fn continues_flow(parsed: &Parsed, port: &PublishedValue) -> bool {
    let Ok(scratch) = conntrack::scratch() else {
        return false;
    };
    let Ok(task) = task_of_flow(scratch, parsed, port) else {
        return false;
    };
    mesh::record_decision(scratch, parsed, port, task);
    let flow = &mut scratch.this.value;
    flow.node = task.node;
    flow.state = if port.flags & DSR == 0 { 0 } else { FLOW_DSR };
    true
}

#[global(xdp_opens_flow)]
fn opens_flow(frame: Frame, parsed: &Parsed, port: &PublishedValue) -> bool {
    let Ok(task) = task_of_hash(frame, parsed, port) else {
        return false;
    };
    mesh::create_remote_flow(parsed, port, task, 0);
    true
}

#[global(xdp_write_headers)]
fn write_headers(
    path: &mut FastPath,
    parsed: &Parsed,
    node: &Addr,
    mac: &[u8; 6],
) -> Result<(), DropReason> {
    let header: &mut TunnelHdr = scratch::get(Slot::Temporary).ok_or(DropReason::Rewrite)?;
    encap::write_tunnel_header(header, parsed, INGRESS_FORWARD_VNI, mac);
    if tcp::is_syn(parsed.tcp_flags) {
        failover::ask(parsed, INGRESS_FORWARD_VNI, &mut header.inner.dst);
    }
    encap::write_headers(
        path.frame(),
        [&config::node_addr(), node],
        header,
        parsed.ip_len,
    )
}

/// The task on another node that the flow in the scratch memory leads to.
#[inline(always)]
fn task_of_flow(
    scratch: &Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
) -> Result<&'static Endpoint, NotSent> {
    only_if(scratch.this.value.is_forwarded())?;
    let task = mesh::backend_of(&scratch.this.value).ok_or(NotSent::ToKernel)?;
    only_if(mesh::keeps_backend(scratch, parsed, port, task))?;
    only_if(!failover::reconsiders(task, scratch, port.backend_count))?;
    Ok(task)
}

/// The task on another node that `tc_underlay_ingress` would choose for a packet without a flow.
#[inline(always)]
fn task_of_hash(
    frame: Frame,
    parsed: &Parsed,
    port: &PublishedValue,
) -> Result<&'static Endpoint, NotSent> {
    let scratch = conntrack::scratch()?;
    only_if(!probe::is_mid_connection(parsed))?;
    let task = lb::select_published(parsed, port)?;
    only_if(!task.is_local())?;
    if failover::applies(parsed.tcp_flags, port.backend_count) {
        let search = Search::current()?;
        search.for_port(port, 0, parsed.is_v6);
        only_if(failover::offer_unmarked(search, task))?;
    }
    let tuple = &parsed.tuple;
    if tuple.proto == ipproto::UDP {
        // The host may forward for others, and its reply would be VXLAN of this node.
        only_if(!policy::is_data_path_port(tuple.proto, tuple.sport_be))?;
        // A task of this node may have sent from the published port, and this is its reply.
        tuple.write_key(&mut scratch.this.key, MASQUERADE_VNI, FLOW_REPLY);
        only_if(!conntrack::find::<Nat>(scratch))?;
        tuple.write_key(&mut scratch.this.key, INGRESS_FORWARD_VNI, FLOW_FORWARD);
    }
    let query = scratch
        .query
        .set([&tuple.src, &tuple.dst], (tuple.sport_be, tuple.dport_be));
    only_if(!query.is_received(frame.context.cast(), tuple.proto))?;
    route_to(frame, parsed, &task.node)?;
    Ok(task)
}
