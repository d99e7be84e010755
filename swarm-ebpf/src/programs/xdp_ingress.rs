//! The XDP fast path for packets that only pass this node: clients' packets to published ports
//! whose tasks are elsewhere, and the replies that come back. The NIC's driver forwards them before
//! the kernel has made a socket buffer.
//!
//! This program opens no flow, closes none and drops nothing. It handles the middle of flows that
//! `tc_underlay_ingress` has opened, and it balances by the hash alone while new flows exceed their
//! rate limit. Everything else passes to that program, which handles every case.

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_PASS, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::bpf_xdp_adjust_head;
use aya_ebpf::macros::xdp;
use aya_ebpf::programs::XdpContext;
use core::ptr;
use swarm_common::endpoint_cache::Stamp;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{ENCAP_LEN, EthHdr, OuterHdr, VxlanHdr, eth, ipproto, tcp, udp};
use swarm_common::maps::{
    DSR, EndpointValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, MASQUERADE_VNI, PublishedValue,
};
use swarm_common::verdict::{DropReason, Program, Verdict};
use swarm_common::{Addr, mac};

use crate::conntrack::{self, Nat, Port, Scratch, snat_ports};
use crate::forward::xdp_cache::{self, CacheKey, FastPath};
use crate::forward::{encap, path_mtu};
use crate::ip::{Family, Ip, Underlay};
use crate::nat::mesh::{self, probe};
use crate::observe::explain::Reason;
use crate::observe::{counters, service_stats, trace};
use crate::packet::{Bytes, Parsed, Wire};
use crate::socket::sk_lookup;
use crate::{config, lb, maps, policy, rate_limit, route};

const PROGRAM: Program = Program::XdpUnderlayIngress;

#[xdp(frags)]
#[inline(always)]
pub fn xdp_underlay_ingress(context: XdpContext) -> u32 {
    let frame = Frame {
        context: context.ctx,
    };
    let length = frame.len();
    let traced = trace::wanted();
    if let Some(traced) = traced {
        // While tracing, all packets go through the tc program, unless the filter names this one.
        if traced.programs >> PROGRAM.index() & 1 == 0 {
            counters::verdict(PROGRAM, Verdict::Pass, length);
            return XDP_PASS;
        }
        trace::save_tuple(frame, trace::BEFORE);
    }
    let (verdict, action) = match handle(frame) {
        Ok(verdict) => (verdict, XDP_TX),
        Err(NotSent::ToKernel) => (Verdict::Pass, XDP_PASS),
        Err(NotSent::Broken) => (Verdict::Drop, XDP_ABORTED),
    };
    if traced.is_some() {
        trace::save_tuple(frame, trace::AFTER);
        let outcome = (verdict.index(), DropReason::Rewrite.index());
        trace::report(PROGRAM, frame.ifindex(), length, outcome);
    }
    counters::verdict(PROGRAM, verdict, length);
    action
}

/// Why a frame is not sent on.
enum NotSent {
    ToKernel,
    /// Its headers could not be written after room had been made for them. Cannot happen, but the
    /// verifier wants a reply.
    Broken,
}

impl From<DropReason> for NotSent {
    #[inline(always)]
    fn from(_: DropReason) -> Self {
        Self::ToKernel
    }
}

/// Passes a frame on to the kernel unless something holds.
#[inline(always)]
fn only_if(holds: bool) -> Result<(), NotSent> {
    if holds {
        Ok(())
    } else {
        Err(NotSent::ToKernel)
    }
}

/// A frame in the driver's memory.
#[derive(Clone, Copy)]
struct Frame {
    context: *mut xdp_md,
}

impl Frame {
    /// First byte, and end of the linear part.
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        // SAFETY: the kernel passes a valid context.
        let start = unsafe { (*self.context).data };
        // SAFETY: as above.
        let end = unsafe { (*self.context).data_end };
        (start as usize, end as usize)
    }

    /// Length of the linear part, which is the whole frame unless it is a jumbo frame.
    #[inline(always)]
    fn len(self) -> u32 {
        let (start, end) = self.bounds();
        (end - start) as u32
    }

    #[inline(always)]
    fn ifindex(self) -> u32 {
        // SAFETY: the kernel passes a valid context.
        unsafe { (*self.context).ingress_ifindex }
    }

    #[inline(always)]
    fn store<T: Wire>(self, offset: usize, value: &T) -> Result<(), NotSent> {
        let (start, end) = self.bounds();
        let at = start + offset;
        if at + size_of::<T>() > end {
            return Err(NotSent::Broken);
        }
        // SAFETY: inside the frame, as the verifier proves again; headers start at even addresses,
        // and `Wire` has no padding.
        unsafe { ptr::write(at as *mut T, *value) };
        Ok(())
    }

    /// Takes bytes away from the beginning, or adds some if negative.
    #[inline(always)]
    fn adjust_head(self, bytes: i32) -> Result<(), NotSent> {
        // SAFETY: valid context.
        only_if((unsafe { bpf_xdp_adjust_head(self.context, bytes) }) == 0)
    }

    /// Addresses the frame to the next hop.
    #[inline(always)]
    fn address_to(self, path: &FastPath) -> Result<(), NotSent> {
        let header = EthHdr {
            dst: path.dst,
            src: path.src,
            ether_type_be: Ip::ETHER_TYPE_BE,
        };
        self.store(0, &header)
    }
}

impl Bytes for Frame {
    #[inline(always)]
    fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        let (start, end) = self.bounds();
        let at = start + offset;
        if at + size_of::<T>() > end {
            return Err(DropReason::Truncated);
        }
        // SAFETY: inside the frame, as the verifier proves again; headers start at even addresses,
        // and `Wire` accepts any content.
        Ok(unsafe { ptr::read(at as *const T) })
    }
}

/// The packet that a VXLAN frame contains.
#[derive(Clone, Copy)]
struct Inner(Frame);

impl Bytes for Inner {
    #[inline(always)]
    fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        self.0.load(ENCAP_LEN + offset)
    }
}

#[inline(always)]
fn handle(frame: Frame) -> Result<Verdict, NotSent> {
    let header: EthHdr = frame.load(0)?;
    only_if(header.ether_type_be == Ip::ETHER_TYPE_BE)?;
    let parsed = Ip::parse(frame)?;
    only_if(!parsed.fragment)?;
    if parsed.tuple.proto == ipproto::UDP && parsed.tuple.dport_be == config::data_path_port_be() {
        return returned(frame, &parsed.tuple);
    }
    forward(frame, parsed)
}

/// Whether a packet is in the middle of its flow, as far as one can see.
#[inline(always)]
fn is_mid_flow(parsed: &Parsed) -> bool {
    match parsed.tuple.proto {
        ipproto::TCP => parsed.tcp_flags & (tcp::SYN | tcp::FIN | tcp::RST) == 0,
        ipproto::UDP => true,
        _ => false,
    }
}

/// A client's packet to a published port: on to the backend node.
#[inline(always)]
fn forward(frame: Frame, parsed: Parsed) -> Result<Verdict, NotSent> {
    let is_edge = !is_mid_flow(&parsed);
    if is_edge && !rate_limit::is_flooded() {
        Reason::NotMidFlow.note();
        return Err(NotSent::ToKernel);
    }
    let (length, is_request) = (parsed.ip_len, parsed.is_request);
    let is_new = tcp::is_syn(parsed.tcp_flags);
    let key = CacheKey::new(frame.ifindex(), Underlay::UNSPECIFIED, &parsed.tuple);
    let stamp = xdp_cache::stamp();
    let path = match xdp_cache::find(&key, stamp) {
        Some(path) if !is_edge => path,
        _ => find_forward(frame, parsed.keep()?, stamp)?,
    };
    only_if(u32::from(length) <= path.mtu)?;
    path.encap.inner_len = length;
    frame.adjust_head(-(ENCAP_LEN as i32))?;
    frame.store(eth::LEN, &OuterHdr::new(&path.encap))?;
    frame.address_to(path)?;
    service_stats::packet(path.backend, frame.len(), is_new, is_request);
    Ok(Verdict::PublishedForward)
}

#[inline(always)]
fn find_forward(
    frame: Frame,
    parsed: &Parsed,
    stamp: Stamp,
) -> Result<&'static mut FastPath, NotSent> {
    let tuple = &parsed.tuple;
    let key = CacheKey::new(frame.ifindex(), Underlay::UNSPECIFIED, tuple);
    only_if(!snat_ports::is_in_range(tuple.dport_be) && maps::is_local_address(tuple.dst))?;
    let published = maps::published_port(tuple.proto, tuple.dport_be).ok_or(NotSent::ToKernel)?;
    only_if(policy::is_allowed(&published, tuple.src))?;
    let scratch = conntrack::scratch()?;
    scratch.this.key = tuple.forward_key(INGRESS_FORWARD_VNI);
    let is_of_flood = rate_limit::is_flooded() && !conntrack::find::<Port>(scratch);
    let endpoint = if is_of_flood {
        task_of_hash(frame, scratch, parsed, &published)?
    } else {
        task_of_flow(scratch, parsed, &published)?
    };
    let route = route::to_node_with_macs(frame.context.cast(), endpoint.node)?;
    only_if(route.ifindex == frame.ifindex())?;
    let mut mac = endpoint.mac;
    if published.flags & DSR != 0 {
        mac[0] |= mac::DSR;
    }
    let path = xdp_cache::insert(&key, stamp, route).ok_or(NotSent::ToKernel)?;
    path.mtu = path_mtu::inner_mtu_by_route(endpoint.node, route);
    path.backend = service_stats::key(published.service, endpoint.mac);
    path.encap = encap::headers(parsed, INGRESS_FORWARD_VNI, endpoint.node, mac);
    if is_of_flood {
        path.use_once();
    }
    Ok(path)
}

/// The task on another node that a known flow leads to.
#[inline(always)]
fn task_of_flow(
    scratch: &mut Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
) -> Result<EndpointValue, NotSent> {
    only_if(is_mid_flow(parsed) && !probe::is_flow_doubtful(scratch, parsed, port.service))?;
    only_if(conntrack::lookup_forward::<Port>(
        scratch,
        parsed,
        INGRESS_FORWARD_VNI,
    ))?;
    only_if(scratch.this.value.vni == INGRESS_RETURN_VNI)?;
    let task = mesh::backend_of(&scratch.this.value).ok_or(NotSent::ToKernel)?;
    only_if(mesh::keeps_backend(scratch, parsed, port, &task))?;
    Ok(task)
}

/// The task on another node that `tc_underlay_ingress` would choose, without tracking it, for a
/// packet that has no flow.
#[inline(always)]
fn task_of_hash(
    frame: Frame,
    scratch: &mut Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
) -> Result<EndpointValue, NotSent> {
    only_if(!tcp::is_syn_ack(parsed.tcp_flags) && !probe::is_mid_connection(parsed))?;
    policy::check_client_source(parsed)?;
    let task = lb::endpoint_of(&lb::select_published(parsed, port)?)?;
    only_if(!task.node.is_none())?;
    let tuple = &parsed.tuple;
    // A task of this node may have sent from the published port, and this is its reply.
    scratch.this.key = tuple.reply_key(MASQUERADE_VNI);
    only_if(tuple.proto != ipproto::UDP || !conntrack::find::<Nat>(scratch))?;
    scratch.sock_tuple = Ip::sock_tuple(tuple.src, tuple.dst, tuple.sport_be, tuple.dport_be);
    let context = frame.context.cast();
    only_if(!sk_lookup::receives(
        context,
        tuple.proto,
        &mut scratch.sock_tuple,
    ))?;
    Ok(task)
}

/// A reply from a backend node: without its encapsulation on to the client.
#[inline(always)]
fn returned(frame: Frame, outer: &FiveTuple) -> Result<Verdict, NotSent> {
    let vxlan: VxlanHdr = frame.load(Underlay::L4 + udp::LEN)?;
    only_if(vxlan.vni() == Some(INGRESS_RETURN_VNI) && outer.dst == config::node_addr())?;
    let parsed = Ip::parse(Inner(frame))?;
    only_if(!parsed.fragment && is_mid_flow(&parsed))?;
    let length = parsed.ip_len;
    let key = CacheKey::new(frame.ifindex(), Underlay::narrow(outer.src), &parsed.tuple);
    let stamp = xdp_cache::stamp();
    let path = match xdp_cache::find(&key, stamp) {
        Some(path) => path,
        None => find_return(frame, outer.src, parsed.keep()?, stamp)?,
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
