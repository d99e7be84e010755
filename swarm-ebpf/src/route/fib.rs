//! Routing of packets that leave the node, by the node's own routing tables, including policy rules
//! and routes of VPNs.
//!
//! The lookup is made as for a packet of the node itself, with the loopback interface as input
//! interface. The kernel refuses such a lookup unless forwarding is enabled for that interface; the
//! agent enables it. If it is disabled again, packets leave through the interface that has the
//! node's address.
//!
//! Routes to other nodes are cached for each node (`peer_cache`). Those to the outside are cached
//! for each flow (`flow_cache`), because policy rules may depend on ports.

use aya_ebpf::bindings::{__sk_buff, bpf_fib_lookup, bpf_fib_lookup__bindgen_ty_1};
use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::macros::btf_map;
use core::ffi::c_void;
use core::hint::black_box;
use core::ptr;
use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{EthHdr, ipproto};
use swarm_common::maps::{LocalAddressKey, NicKey};
use swarm_common::verdict::DropReason;

use crate::ip::{Family, Ip, RawAddr};
use crate::packet::Packet;
use crate::{config, maps, scratch};

/// Index of the loopback interface in every network namespace (`LOOPBACK_IFINDEX`, net/flow.h).
const LOOPBACK: u32 = 1;

/// Results of a FIB lookup (`BPF_FIB_LKUP_RET_*`, linux/bpf.h).
const FOUND: i32 = 0;
/// The destination is the node's own, or no unicast address, or there is no route.
const NOT_FORWARDED: i32 = 4;
const FORWARDING_IS_OFF: i32 = 5;
/// Found, but the next hop's MAC address is not known yet.
const NO_NEIGHBOUR: i32 = 7;

/// Do not look up the next hop's MAC address (`BPF_FIB_LOOKUP_SKIP_NEIGH`, linux/bpf.h).
const SKIP_NEIGHBOUR: u32 = 4;

/// The MTU of an interface whose real MTU is unknown.
const USUAL_MTU: u32 = 1500;

/// A route: interface, next hop, source address and MTU.
#[derive(Clone, Copy)]
pub struct Route {
    pub ifindex: u32,
    /// Address family of the next hop; 0: the kernel looks it up on that interface.
    family: u32,
    next_hop_be: [u32; 4],
    /// The source address that belongs to this route.
    src_be: RawAddr,
    /// Longest IP packet.
    pub mtu: u32,
    /// Whether the MAC addresses are there. XDP needs them. Elsewhere the kernel can fill them in.
    pub(super) has_macs: u32,
    /// From the interface to the next hop.
    pub ethernet: EthHdr,
}

impl Route {
    /// Redirects a packet along this route.
    #[inline(always)]
    pub fn take(&self) {
        if self.family == 0 {
            Packet::redirect_neigh(self.ifindex);
        } else {
            Packet::redirect_to_neighbour(self.ifindex, self.family, self.next_hop_be);
        }
    }
}

/// Arguments and result of a lookup. They are in a map, because the stack has no room for them.
#[btf_map(name = "fib_params")]
static FIB_PARAMS: PerCpuArray<bpf_fib_lookup, 1> = PerCpuArray::new();

#[inline(always)]
fn params() -> Result<&'static mut bpf_fib_lookup, DropReason> {
    scratch::get(&FIB_PARAMS).ok_or(DropReason::NoRoute)
}

/// Looks up the route for UDP packets with these addresses. The source address is 0 for a flow that
/// has none yet.
#[inline(always)]
pub fn prepare<F: Family>(
    src_be: F::Raw,
    dst_be: F::Raw,
    dport_be: u16,
) -> Result<&'static mut bpf_fib_lookup, DropReason> {
    let params = params()?;
    params.family = F::AF;
    params.l4_protocol = ipproto::UDP;
    params.sport = 0;
    params.dport = dport_be;
    // With a length the reply contains the MTU of the route; every packet is longer than this one.
    params.__bindgen_anon_1 = bpf_fib_lookup__bindgen_ty_1 { tot_len: 1 };
    params.ifindex = LOOPBACK;
    params.__bindgen_anon_2.rt_metric = 0;
    F::set_fib_addrs(params, src_be, dst_be);
    params.__bindgen_anon_5.tbid = 0;
    Ok(params)
}

/// Looks up the route for packets with these addresses and ports.
#[inline(always)]
fn prepare_for(tuple: &FiveTuple, src_be: RawAddr) -> Result<(), DropReason> {
    let params = prepare::<Ip>(src_be, Ip::narrow(tuple.dst), tuple.dport_be)?;
    params.l4_protocol = tuple.proto;
    params.sport = tuple.sport_be;
    Ok(())
}

/// Calls `bpf_fib_lookup`. The result is one of `BPF_FIB_LKUP_RET_*`, or an error below 0.
#[inline(always)]
fn fib_lookup(context: *mut c_void, params: &mut bpf_fib_lookup, flags: u32) -> i32 {
    let size = size_of::<bpf_fib_lookup>() as i32;
    // SAFETY: valid context; `params` is initialised and as long as said.
    (unsafe { aya_ebpf::helpers::bpf_fib_lookup(context, params, size, flags) }) as i32
}

/// Makes the lookup whose arguments have been written. `context`: of the running program.
/// `needs_macs`: fails if the kernel does not know the MAC address of the next hop.
#[inline(always)]
pub fn resolve(
    context: *mut c_void,
    route: &mut Route,
    needs_macs: bool,
) -> Result<(), DropReason> {
    let params = params()?;
    let flags = if needs_macs {
        config::route_flags() & !SKIP_NEIGHBOUR
    } else {
        config::route_flags()
    };
    let code = fib_lookup(context, params, flags);
    if needs_macs && code != FOUND {
        return Err(DropReason::NoRoute);
    }
    if code == FORWARDING_IS_OFF {
        through_own_interface(route);
        return Ok(());
    }
    if code != FOUND && code != NO_NEIGHBOUR {
        return Err(DropReason::NoRoute);
    }
    route.ifindex = params.ifindex;
    route.has_macs = needs_macs.into();
    if needs_macs {
        route.ethernet = EthHdr {
            dst: params.dmac,
            src: params.smac,
            ether_type_be: Ip::ETHER_TYPE_BE,
        };
    }
    route.family = params.family.into();
    // SAFETY: every content is valid.
    let next_hop_be = unsafe { &params.__bindgen_anon_4.ipv6_dst };
    // SAFETY: elements of two maps. An assignment would call a function that allows for overlaps,
    // and takes more stack.
    unsafe { ptr::copy_nonoverlapping(next_hop_be, &raw mut route.next_hop_be, 1) };
    if config::route_flags() == 0 {
        (route.src_be, route.mtu) = of_interface(route.ifindex);
    } else {
        route.src_be = Ip::fib_source(params);
        // SAFETY: every bit pattern is valid.
        route.mtu = unsafe { params.__bindgen_anon_1.mtu_result }.into();
    }
    Ok(())
}

/// Address and MTU of an interface, for kernels whose lookup does not return them.
#[inline(always)]
pub fn of_interface(ifindex: u32) -> (RawAddr, u32) {
    let own = Ip::narrow(config::node_addr());
    match maps::nic(&NicKey { ifindex }) {
        Some(nic) if nic.addr.is_none() => (own, nic.mtu),
        Some(nic) => (Ip::narrow(nic.addr), nic.mtu),
        None => (own, USUAL_MTU),
    }
}

#[inline(always)]
fn through_own_interface(route: &mut Route) {
    route.has_macs = 0;
    let addr = config::node_addr();
    let own = maps::local_address(&LocalAddressKey { addr });
    route.ifindex = own.map_or(0, |own| own.ifindex);
    route.family = 0;
    (_, route.mtu) = of_interface(route.ifindex);
    route.src_be = Ip::narrow(addr);
}

/// The route of one packet.
#[btf_map(name = "egress_route")]
static EGRESS_ROUTE: PerCpuArray<Route, 1> = PerCpuArray::new();

#[inline(always)]
fn resolve_egress(context: *mut c_void, needs_macs: bool) -> Result<&'static Route, DropReason> {
    let route = scratch::get(&EGRESS_ROUTE).ok_or(DropReason::NoRoute)?;
    resolve(context, route, needs_macs)?;
    Ok(route)
}

/// The address that the node's own packets to this destination would carry.
#[inline(always)]
pub fn source(packet: Packet, tuple: &FiveTuple) -> Result<Addr, DropReason> {
    prepare_for(tuple, Ip::UNSPECIFIED)?;
    match source_by_route(packet.skb()) {
        Ip::UNSPECIFIED => Err(DropReason::NoRoute),
        src_be => Ok(Ip::widen(src_be)),
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`, and because it then has a stack
/// frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn source_by_route(skb: *mut __sk_buff) -> RawAddr {
    resolve_egress(black_box(skb).cast(), false).map_or(Ip::UNSPECIFIED, |route| route.src_be)
}

/// Redirects a packet along the route to its destination. Returns 0, or the length that fits if
/// `length` does not.
#[inline(always)]
pub fn send(packet: Packet, tuple: &FiveTuple, length: u32) -> Result<u32, DropReason> {
    prepare_for(tuple, Ip::narrow(tuple.src))?;
    match send_by_route(packet.skb(), length) {
        NO_ROUTE => Err(DropReason::NoRoute),
        mtu => Ok(mtu),
    }
}

/// An impossible MTU.
const NO_ROUTE: u32 = 1;

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn send_by_route(skb: *mut __sk_buff, length: u32) -> u32 {
    match resolve_egress(black_box(skb).cast(), false) {
        Ok(route) if black_box(length) > route.mtu => route.mtu,
        Ok(route) => {
            route.take();
            0
        }
        Err(_) => NO_ROUTE,
    }
}

/// The route that [`send`] has found last.
#[inline(always)]
pub fn found() -> Result<&'static Route, DropReason> {
    let route = EGRESS_ROUTE.get_ptr(0).ok_or(DropReason::NoRoute)?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    Ok(unsafe { &*route })
}

/// The MTU of that route's interface. Not inlined: the callers' stacks have no room for the entry.
#[inline(never)]
pub fn interface_mtu() -> u32 {
    found().map_or(USUAL_MTU, |route| of_interface(route.ifindex).1)
}

/// Sends a packet although it is too long for the route.
#[inline(always)]
pub fn send_anyway() -> Result<(), DropReason> {
    found()?.take();
    Ok(())
}

/// Has a packet come in through the interface by which it would have left.
#[inline(always)]
pub fn loop_back() -> Result<(), DropReason> {
    Packet::enter(found()?.ifindex);
    Ok(())
}

/// Whether this node has an address outside the overlay. The map `local_addresses` is updated a
/// moment after an address was added to the host. The routing table is consulted too, because
/// packets of existing connections to that address must not reach the node's stack, which would
/// reset them.
#[inline(always)]
pub fn is_own(packet: Packet, addr: Addr) -> bool {
    maps::is_local_address(addr) || is_own_by_route(packet.skb(), Ip::narrow(addr)) != 0
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_own_by_route(skb: *mut __sk_buff, addr_be: RawAddr) -> u32 {
    let context = black_box(skb).cast();
    prepare::<Ip>(Ip::UNSPECIFIED, black_box(addr_be), 0)
        .is_ok_and(|params| fib_lookup(context, params, 0) == NOT_FORWARDED)
        .into()
}

/// The route to a packet's destination with MAC addresses. `context`: of the running program.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn with_macs(context: *mut c_void, tuple: &FiveTuple) -> Result<&'static Route, DropReason> {
    prepare_for(tuple, Ip::narrow(tuple.src))?;
    resolve_egress(context, true)
}
