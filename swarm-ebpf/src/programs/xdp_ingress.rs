//! The short way of packets that only pass this node: clients' packets to published ports whose tasks are elsewhere, and the answers that
//! come back. The network card's driver sends them on before the kernel has made a socket buffer.
//!
//! This program begins nothing, ends nothing and drops nothing. It knows the middle of flows that `tc_underlay_ingress` has opened, and it
//! balances by the hash alone while a flood of new flows leaves no room for entries.
//! Everything else goes on to that program, which does the same for it and all the rest.

use aya_ebpf::bindings::xdp_action::{XDP_ABORTED, XDP_PASS, XDP_TX};
use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::bpf_xdp_adjust_head;
use aya_ebpf::macros::xdp;
use aya_ebpf::programs::XdpContext;
use core::ptr;
use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{ENCAP_LEN, EthHdr, OuterHdr, VxlanHdr, eth, ipv4, tcp, udp};
use swarm_common::maps::{
    DIRECT, EndpointValue, INGRESS_FORWARD_VNI, INGRESS_RETURN_VNI, MASQUERADE_VNI, PublishedValue,
};
use swarm_common::paths::Stamp;
use swarm_common::verdict::{DropReason, Program, Verdict};
use swarm_common::{lb, mac};

use crate::conntrack::{self, Nat, Port, Scratch};
use crate::forward::xdp_cache::{self, Packets, Way};
use crate::observe::explain::Reason;
use crate::packet::parsed::{self, L4, Parsed};
use crate::packet::{Bytes, Wire};
use crate::{
    config,
    forward::{deliver, path_mtu},
    lb, maps,
    nat::{
        masquerade,
        mesh::{self, probe},
    },
    observe::{counters, service_stats, trace},
    rate_limit,
    route::fib,
    socket::sk_lookup,
};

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
        // Whoever watches packets wants to see all of them in the other program, unless this one is named.
        if traced.programs >> PROGRAM.index() & 1 == 0 {
            counters::verdict(PROGRAM, Verdict::Pass, length);
            return XDP_PASS;
        }
        trace::keep_ends(frame, trace::BEFORE);
    }
    let (verdict, action) = match handle(frame) {
        Ok(verdict) => (verdict, XDP_TX),
        Err(Left::ToKernel) => (Verdict::Pass, XDP_PASS),
        Err(Left::Broken) => (Verdict::Drop, XDP_ABORTED),
    };
    if traced.is_some() {
        trace::keep_ends(frame, trace::AFTER);
        let outcome = (verdict.index(), DropReason::Rewrite.index());
        trace::report(PROGRAM, frame.ifindex(), length, outcome);
    }
    counters::verdict(PROGRAM, verdict, length);
    action
}

/// Why a frame is not sent on.
enum Left {
    ToKernel,
    /// Its headers could not be written after room had been made for them. Cannot happen, but the verifier wants an answer.
    Broken,
}

impl From<DropReason> for Left {
    #[inline(always)]
    fn from(_: DropReason) -> Self {
        Self::ToKernel
    }
}

/// Passes a frame on to the kernel unless something holds.
#[inline(always)]
fn only_if(holds: bool) -> Result<(), Left> {
    if holds { Ok(()) } else { Err(Left::ToKernel) }
}

/// A frame in the driver's memory.
#[derive(Clone, Copy)]
struct Frame {
    context: *mut xdp_md,
}

impl Frame {
    /// First byte, and end of the first piece.
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        // SAFETY: the kernel passes a valid context.
        let start = unsafe { (*self.context).data };
        // SAFETY: as above.
        let end = unsafe { (*self.context).data_end };
        (start as usize, end as usize)
    }

    /// Length of the first piece, which is the whole frame unless it is a jumbo frame.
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
    fn store<T: Wire>(self, offset: usize, value: &T) -> Result<(), Left> {
        let (start, end) = self.bounds();
        let at = start + offset;
        if at + size_of::<T>() > end {
            return Err(Left::Broken);
        }
        // SAFETY: inside the frame, as the verifier proves again; headers start at even addresses, and `Wire` has no padding.
        unsafe { ptr::write(at as *mut T, *value) };
        Ok(())
    }

    /// Takes bytes away from the beginning, or adds some if negative.
    #[inline(always)]
    fn cut_head(self, bytes: i32) -> Result<(), Left> {
        // SAFETY: valid context.
        only_if((unsafe { bpf_xdp_adjust_head(self.context, bytes) }) == 0)
    }

    /// Addresses the frame to the next hop.
    #[inline(always)]
    fn address_to(self, way: &Way) -> Result<(), Left> {
        let header = EthHdr {
            dst: way.dst,
            src: way.src,
            ether_type_be: eth::IPV4_BE,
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
        // SAFETY: inside the frame, as the verifier proves again; headers start at even addresses, and `Wire` accepts any content.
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
fn handle(frame: Frame) -> Result<Verdict, Left> {
    let header: EthHdr = frame.load(0)?;
    only_if(header.ether_type_be == eth::IPV4_BE)?;
    let parsed = parsed::ipv4(frame)?;
    only_if(!parsed.fragment)?;
    if parsed.tuple.proto == ipv4::UDP && parsed.tuple.dport_be == config::data_path_port_be() {
        return returned(frame, &parsed.tuple);
    }
    forward(frame, parsed)
}

/// Whether a packet is in the middle of its flow, as far as one can see.
#[inline(always)]
fn is_in_the_middle(parsed: &Parsed) -> bool {
    match parsed.tuple.proto {
        ipv4::TCP => parsed.tcp_flags & (tcp::SYN | tcp::FIN | tcp::RST) == 0,
        ipv4::UDP => true,
        _ => false,
    }
}

/// A client's packet to a published port: on to the backend's node.
#[inline(always)]
fn forward(frame: Frame, parsed: Parsed) -> Result<Verdict, Left> {
    let is_edge = !is_in_the_middle(&parsed);
    if is_edge && !rate_limit::is_flooded() {
        Reason::NotInTheMiddle.note();
        return Err(Left::ToKernel);
    }
    let (length, is_request) = (parsed.ip_len, parsed.is_request);
    let is_new = lb::opens(parsed.tcp_flags);
    let packets = Packets::new(frame.ifindex(), 0, &parsed.tuple);
    let stamp = xdp_cache::stamp();
    let way = match xdp_cache::find(&packets, stamp) {
        Some(way) if !is_edge => way,
        _ => find_forward(frame, parsed.keep()?, stamp)?,
    };
    only_if(u32::from(length) <= way.longest)?;
    way.encap.inner_len = length;
    frame.cut_head(-(ENCAP_LEN as i32))?;
    frame.store(eth::LEN, &OuterHdr::new(&way.encap))?;
    frame.address_to(way)?;
    service_stats::packet(way.backend, frame.len(), is_new, is_request);
    Ok(Verdict::PublishedForward)
}

#[inline(always)]
fn find_forward(frame: Frame, parsed: &Parsed, stamp: Stamp) -> Result<&'static mut Way, Left> {
    let tuple = &parsed.tuple;
    let packets = Packets::new(frame.ifindex(), 0, tuple);
    only_if(!masquerade::is_in_range(tuple.dport_be) && maps::is_local_address(tuple.dst))?;
    let published = mesh::lookup(tuple.proto, tuple.dport_be).ok_or(Left::ToKernel)?;
    only_if(mesh::is_allowed(&published, tuple.src))?;
    let scratch = conntrack::scratch()?;
    scratch.this.key = tuple.forward_key(INGRESS_FORWARD_VNI);
    let is_of_flood = rate_limit::is_flooded() && !conntrack::find::<Port>(scratch);
    let endpoint = if is_of_flood {
        task_of_hash(frame, scratch, parsed, &published)?
    } else {
        task_of_flow(scratch, parsed, &published)?
    };
    let hop = fib::addressed_to_node(frame.context.cast(), endpoint.node)?;
    only_if(hop.ifindex == frame.ifindex())?;
    let mut mac = endpoint.mac;
    if published.flags & DIRECT != 0 {
        mac[0] |= mac::DIRECT;
    }
    let way = xdp_cache::remember(&packets, stamp, hop).ok_or(Left::ToKernel)?;
    way.longest = path_mtu::fits(endpoint.node, hop);
    way.backend = service_stats::key(published.service, endpoint.mac);
    way.encap = deliver::encap(parsed, INGRESS_FORWARD_VNI, endpoint.node, mac);
    if is_of_flood {
        way.use_once();
    }
    Ok(way)
}

/// The task on another node that a known flow leads to.
#[inline(always)]
fn task_of_flow(
    scratch: &mut Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
) -> Result<EndpointValue, Left> {
    only_if(is_in_the_middle(parsed) && !probe::doubts(scratch, parsed, port.service))?;
    only_if(conntrack::forward::<Port>(
        scratch,
        parsed,
        INGRESS_FORWARD_VNI,
    ))?;
    only_if(scratch.this.value.vni == INGRESS_RETURN_VNI)?;
    let task = mesh::backend_of(&scratch.this.value).ok_or(Left::ToKernel)?;
    only_if(mesh::stays(scratch, parsed, port, &task))?;
    Ok(task)
}

/// The task on another node that `tc_underlay_ingress` would choose, without remembering it, for a packet that has no flow.
#[inline(always)]
fn task_of_hash(
    frame: Frame,
    scratch: &mut Scratch,
    parsed: &Parsed,
    port: &PublishedValue,
) -> Result<EndpointValue, Left> {
    only_if(!lb::accepts(parsed.tcp_flags) && !probe::is_under_way(parsed))?;
    mesh::check_client(parsed)?;
    let task = lb::locate(&mesh::choose(parsed, port)?)?;
    only_if(!task.node.is_none())?;
    let tuple = &parsed.tuple;
    // A task of this node may have sent from the published port, and this is its reply.
    scratch.this.key = tuple.reply_key(MASQUERADE_VNI);
    only_if(tuple.proto != ipv4::UDP || !conntrack::find::<Nat>(scratch))?;
    scratch.ends = sk_lookup::ends(tuple.src, tuple.dst, tuple.sport_be, tuple.dport_be);
    let context = frame.context.cast();
    only_if(!sk_lookup::receives(
        context,
        tuple.proto,
        &mut scratch.ends,
    ))?;
    Ok(task)
}

/// An answer from a backend's node: without its wrapping on to the client.
#[inline(always)]
fn returned(frame: Frame, outer: &FiveTuple) -> Result<Verdict, Left> {
    let vxlan: VxlanHdr = frame.load(L4 + udp::LEN)?;
    only_if(vxlan.vni() == Some(INGRESS_RETURN_VNI) && outer.dst == config::node_addr())?;
    let parsed = parsed::ipv4(Inner(frame))?;
    only_if(!parsed.fragment && is_in_the_middle(&parsed))?;
    let length = parsed.ip_len;
    let packets = Packets::new(frame.ifindex(), outer.src.to_be32(), &parsed.tuple);
    let stamp = xdp_cache::stamp();
    let way = match xdp_cache::find(&packets, stamp) {
        Some(way) => way,
        None => find_back(frame, outer.src, parsed.keep()?, stamp)?,
    };
    only_if(u32::from(length) <= way.longest)?;
    frame.cut_head(ENCAP_LEN as i32)?;
    frame.address_to(way)?;
    Ok(Verdict::PublishedReply)
}

#[inline(always)]
fn find_back(
    frame: Frame,
    node: Addr,
    parsed: &Parsed,
    stamp: Stamp,
) -> Result<&'static mut Way, Left> {
    let packets = Packets::new(frame.ifindex(), node.to_be32(), &parsed.tuple);
    only_if(maps::is_peer(node))?;
    let way_back = fib::addressed_to_node(frame.context.cast(), node)?;
    only_if(way_back.ifindex == frame.ifindex())?;
    let is_to_node =
        parsed.tuple.proto == ipv4::UDP && parsed.tuple.dport_be == config::data_path_port_be();
    only_if(!is_to_node)?;
    let scratch = conntrack::scratch()?;
    only_if(conntrack::reply::<Port>(
        scratch,
        parsed,
        INGRESS_RETURN_VNI,
    ))?;
    let hop = fib::addressed(frame.context.cast(), &parsed.tuple)?;
    only_if(hop.ifindex == frame.ifindex())?;
    xdp_cache::remember(&packets, stamp, hop).ok_or(Left::ToKernel)
}
