//! A client's packet to a published port: on to the backend node.

use swarm_common::endpoint_cache::Stamp;
use swarm_common::hdr::{ENCAP_LEN, OuterHdr, eth, ipproto, tcp};
use swarm_common::mac;
use swarm_common::maps::{
    DSR, EndpointValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, MASQUERADE_VNI, PublishedValue,
};
use swarm_common::verdict::Verdict;

use super::frame::{Frame, NotSent, only_if};
use super::is_mid_flow;
use crate::conntrack::{self, Nat, Port, Scratch, snat_ports, unconfirmed};
use crate::forward::xdp_cache::{self, CacheKey, FastPath};
use crate::forward::{encap, endpoint_cache, path_mtu};
use crate::ip::{Family, Ip, Underlay};
use crate::nat::mesh::{self, probe};
use crate::observe::service_stats;
use crate::packet::Parsed;
use crate::socket::sk_lookup;
use crate::{lb, maps, policy, route};

#[inline(always)]
pub(super) fn forward(frame: Frame, parsed: Parsed) -> Result<Verdict, NotSent> {
    let (length, is_request) = (parsed.ip_len, parsed.is_request);
    let key = CacheKey::new(frame.ifindex(), Underlay::UNSPECIFIED, &parsed.tuple);
    let stamp = endpoint_cache::flow_stamp();
    let path = match xdp_cache::find(&key, stamp) {
        Some(path) if is_mid_flow(&parsed) => {
            only_if(u32::from(length) <= path.mtu)?;
            service_stats::packet(path.backend, frame.len(), false, is_request);
            path
        }
        _ => look_up(frame, parsed.keep()?, stamp)?,
    };
    path.encap.inner_len = length;
    frame.adjust_head(-(ENCAP_LEN as i32))?;
    frame.store(eth::LEN, &OuterHdr::new(&path.encap))?;
    frame.address_to(path)?;
    Ok(Verdict::PublishedForward)
}

/// Finds the packet's flow or creates it, and counts the packet.
#[inline(always)]
fn look_up(frame: Frame, parsed: &Parsed, stamp: Stamp) -> Result<&'static mut FastPath, NotSent> {
    let tuple = &parsed.tuple;
    only_if(!snat_ports::is_in_range(tuple.dport_be) && maps::is_local_address(tuple.dst))?;
    let port = maps::published_at(tuple.dst, tuple.proto, tuple.dport_be);
    let port = port.ok_or(NotSent::ToKernel)?;
    only_if(policy::is_allowed(&port, tuple.src) && !tcp::is_syn_ack(parsed.tcp_flags))?;
    let scratch = conntrack::scratch()?;
    only_if(!probe::is_flow_doubtful(scratch, parsed, port.service))?;
    let is_known = conntrack::lookup_forward::<Port>(scratch, parsed, INGRESS_FORWARD_VNI);
    let task = if is_known {
        task_of_flow(scratch, parsed, &port)?
    } else {
        task_of_hash(frame, scratch, parsed, &port)?
    };
    let route = route::to_node_with_macs(frame.context.cast(), task.node)?;
    let mtu = path_mtu::inner_mtu_by_route(task.node, route);
    only_if(route.ifindex == frame.ifindex() && u32::from(parsed.ip_len) <= mtu)?;
    if !is_known {
        open(scratch, parsed, &port, &task)?;
    }
    let mut mac = task.mac;
    if port.flags & DSR != 0 {
        mac[0] |= mac::DSR;
    }
    let key = CacheKey::new(frame.ifindex(), Underlay::UNSPECIFIED, tuple);
    let path = xdp_cache::insert(&key, stamp, route).ok_or(NotSent::ToKernel)?;
    path.mtu = mtu;
    path.backend = service_stats::key(port.service, task.mac);
    path.encap = encap::headers(parsed, INGRESS_FORWARD_VNI, task.node, mac);
    // The packet that establishes a flow has to reach conntrack.
    if !is_known || !is_mid_flow(parsed) {
        path.use_once();
    }
    service_stats::segment(path.backend, frame.len(), !is_known, &scratch.segment);
    Ok(path)
}

/// The task on another node that the flow in the scratch memory leads to.
#[inline(always)]
fn task_of_flow(
    scratch: &Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
) -> Result<EndpointValue, NotSent> {
    only_if(scratch.this.value.vni == INGRESS_RETURN_VNI)?;
    let task = mesh::backend_of(&scratch.this.value).ok_or(NotSent::ToKernel)?;
    only_if(mesh::keeps_backend(scratch, parsed, port, &task))?;
    Ok(task)
}

/// The task on another node that `tc_underlay_ingress` would choose for a packet without a flow.
#[inline(always)]
fn task_of_hash(
    frame: Frame,
    scratch: &mut Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
) -> Result<EndpointValue, NotSent> {
    only_if(!probe::is_mid_connection(parsed))?;
    let task = lb::endpoint_of(&lb::select_published(parsed, port)?)?;
    only_if(!task.node.is_none())?;
    policy::check_client_source(parsed)?;
    let tuple = &parsed.tuple;
    if tuple.proto == ipproto::UDP {
        // The host may forward for others, and its reply would be VXLAN of this node.
        only_if(!policy::is_data_path_port(tuple.proto, tuple.sport_be))?;
        // A task of this node may have sent from the published port, and this is its reply.
        scratch.this.key = tuple.reply_key(MASQUERADE_VNI);
        only_if(!conntrack::find::<Nat>(scratch))?;
        scratch.this.key = tuple.forward_key(INGRESS_FORWARD_VNI);
    }
    scratch.sock_tuple = Ip::sock_tuple(tuple.src, tuple.dst, tuple.sport_be, tuple.dport_be);
    let context = frame.context.cast();
    only_if(!sk_lookup::receives(
        context,
        tuple.proto,
        &mut scratch.sock_tuple,
    ))?;
    Ok(task)
}

/// Creates the flow, unless new flows exceed their rate limit.
#[inline(always)]
fn open(
    scratch: &mut Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
    task: &EndpointValue,
) -> Result<(), NotSent> {
    if mesh::prepare_remote_flow(scratch, parsed, port, task) {
        conntrack::create_early(scratch, parsed)?;
    } else if tcp::is_syn(parsed.tcp_flags) {
        // Its next packets must not follow the entry of an earlier connection.
        unconfirmed::remove::<Port>(&scratch.this.key);
    }
    Ok(())
}
