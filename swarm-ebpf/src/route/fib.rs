//! Routing of packets that leave the node, by the node's own routing tables, including policy rules
//! and routes of VPNs.
//!
//! The lookup is made with the container's address as source, as the kernel does before it
//! masquerades, and with the loopback interface as input interface. The kernel refuses such a lookup unless forwarding is enabled for that interface; the
//! agent enables it. If it is disabled again, packets leave through the interface that has the
//! node's address.
//!
//! Routes to other nodes are cached for each node (`peer_cache`). Those to the outside are cached
//! for each flow (`flow_cache`), because policy rules may depend on ports.

use aya_ebpf::bindings::{bpf_fib_lookup, bpf_fib_lookup__bindgen_ty_1};
use core::ffi::c_void;
use swarm_abi::Addr;
use swarm_abi::flow::FiveTuple;
use swarm_abi::hdr::{EthHdr, WIREGUARD_LEN, ipproto};
use swarm_abi::maps::{LocalAddressKey, NicKey, PEER_ENCRYPTED, PEER_NO_CLEARTEXT, is_encrypted};
use swarm_abi::verdict::DropReason;

use super::ipsec;
use crate::global::global;
use crate::ip::{self, Family, by_family};
use crate::packet::{Bytes, LOOPBACK, Packet};
pub use crate::scratch::Route;
use crate::scratch::Side;
use crate::scratch::{self, Context};
use crate::{config, maps};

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

    /// The same with an Ethernet header of the route's, which is quicker than leaving that to the
    /// kernel.
    #[inline(always)]
    pub fn take_directly(&mut self, packet: Packet) -> Result<(), DropReason> {
        // Interfaces without Ethernet have shorter MAC addresses, or none.
        if self.is_in_use && self.has_macs != 0 && self.ethernet.src[4] | self.ethernet.src[5] != 0
        {
            packet.store(0, &self.ethernet)?;
            Packet::redirect(self.ifindex);
        } else {
            self.is_in_use = true;
            self.take();
        }
        Ok(())
    }

    /// The same as [`Self::take`] for a route that may be one of IPsec.
    #[inline(always)]
    pub fn send(&self, packet: Packet) -> Result<(), DropReason> {
        if self.is_ipsec != 0 {
            return packet.enter_stack();
        }
        self.take();
        Ok(())
    }

    /// Notes whether an IPsec policy selects the packets, and leaves room for ESP if so.
    #[inline(always)]
    pub(super) fn set_ipsec(&mut self, is_selected: bool) {
        self.is_ipsec = is_selected.into();
        if is_selected {
            self.mtu = self.mtu.saturating_sub(ipsec::OVERHEAD);
        }
    }

    /// Whether the packets of a network take the tunnel to the node of this route.
    #[inline(always)]
    pub fn needs_tunnel(&self, vni: u32) -> bool {
        self.is_encrypted() || is_encrypted(vni)
    }

    /// Whether those of every network do.
    #[inline(always)]
    pub fn is_encrypted(&self) -> bool {
        u32::from(self.peer_flags) & PEER_ENCRYPTED != 0
    }

    /// Whether only the tunnel may bring the VXLAN of that node.
    #[inline(always)]
    pub fn refuses_cleartext(&self) -> bool {
        u32::from(self.peer_flags) & PEER_NO_CLEARTEXT != 0
    }

    /// Makes the route to a node one through its encrypted tunnel, which finds the node by its address.
    #[inline(always)]
    pub fn use_wireguard(&mut self, ifindex: u32, node: &Addr) {
        (self.ifindex, self.has_macs) = (ifindex, 0);
        self.family = by_family!(config::is_underlay_v6(), U => U::AF).into();
        ip::write_kernel_addr(&mut self.next_hop_be, node);
        self.mtu = self.mtu.saturating_sub(WIREGUARD_LEN);
    }

    /// Copies the next hop, if the lookup has named one.
    #[inline(always)]
    pub fn read_next_hop(&self, place: &mut Addr) -> Option<()> {
        ip::read_kernel_addr(place, &self.next_hop_be, self.family == ip::V6::AF.into());
        (self.family != 0).then_some(())
    }
}

/// Writes the arguments of a lookup for UDP packets with these addresses. Without `has_source` the
/// flow has no source address yet.
#[global(prepare_fib_lookup)]
pub fn prepare(
    params: &mut bpf_fib_lookup,
    src: &Addr,
    dst: &Addr,
    dport_be: u16,
    has_source: bool,
) {
    params.family = by_family!(!dst.is_v4(), F => F::AF);
    (params.l4_protocol, params.sport, params.dport) = (ipproto::UDP, 0, dport_be);
    // With a length the reply contains the MTU of the route; every packet is longer than this one.
    params.__bindgen_anon_1 = bpf_fib_lookup__bindgen_ty_1 { tot_len: 1 };
    params.ifindex = LOOPBACK;
    params.__bindgen_anon_2.rt_metric = 0;
    params.__bindgen_anon_5.tbid = 0;
    // SAFETY: every content is valid.
    ip::write_kernel_addr(unsafe { &mut params.__bindgen_anon_4.ipv6_dst }, dst);
    // SAFETY: as above.
    let source = unsafe { &mut params.__bindgen_anon_3.ipv6_src };
    if has_source {
        ip::write_kernel_addr(source, src);
    } else {
        *source = [0; 4];
    }
}

/// The same for packets with this destination and protocol, from this address and port.
#[inline(always)]
fn prepare_for(params: &mut bpf_fib_lookup, tuple: &FiveTuple, src: &Addr, sport_be: u16) {
    prepare(params, src, &tuple.dst, tuple.dport_be, true);

    (params.l4_protocol, params.sport) = (tuple.proto, sport_be);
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
    side: Side,
    params: &mut bpf_fib_lookup,
    context: *mut c_void,
    route: &mut Route,
    needs_macs: bool,
) -> Result<(), DropReason> {
    let is_v6 = params.family == ip::V6::AF;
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
        through_own_interface(side, route, is_v6);
        return Ok(());
    }
    if code != FOUND && code != NO_NEIGHBOUR {
        return Err(DropReason::NoRoute);
    }
    route.ifindex = params.ifindex;
    route.has_macs = needs_macs.into();
    if needs_macs {
        // SAFETY: every content is valid.
        let macs = unsafe { &params.__bindgen_anon_6.__bindgen_anon_2 };
        route.ethernet = EthHdr {
            dst: macs.dmac,
            src: macs.smac,
            ether_type_be: ip::ether_type_be(is_v6),
        };
    }
    route.family = params.family.into();
    // SAFETY: every content is valid.
    scratch::copy(&mut route.next_hop_be, unsafe {
        &params.__bindgen_anon_4.ipv6_dst
    });
    if config::route_flags() == 0 {
        use_interface(side, route, is_v6);
    } else {
        // SAFETY: as above.
        ip::read_kernel_addr(
            &mut route.src,
            unsafe { &params.__bindgen_anon_3.ipv6_src },
            is_v6,
        );
        // SAFETY: as above.
        route.mtu = unsafe { params.__bindgen_anon_1.mtu_result }.into();
    }
    Ok(())
}

/// Gives a route the address and MTU of its interface, for kernels whose lookup does not return
/// them. An interface without an address lends the node's.
#[global]
fn use_interface(side: Side, route: &mut Route, is_v6: bool) {
    if let Some(nic) = side.nic(&NicKey {
        ifindex: route.ifindex,
    }) {
        route.mtu = nic.mtu;
        scratch::copy(&mut route.src, if is_v6 { &nic.addr6 } else { &nic.addr });
    } else {
        (route.mtu, route.src) = (USUAL_MTU, Addr::NONE);
    }
    if route.src.is_none() && is_v6 == config::is_underlay_v6() {
        route.src = config::node_addr();
    }
}

/// The MTU of an interface.
#[global]
pub fn mtu_of(cx: &Context, ifindex: u32) -> u32 {
    maps::nic(cx, ifindex).map_or(USUAL_MTU, |nic| nic.mtu)
}

#[inline(always)]
fn through_own_interface(side: Side, route: &mut Route, is_v6: bool) {
    let own = side.local_address(&LocalAddressKey {
        addr: config::node_addr(),
    });
    route.ifindex = own.map_or(0, |own| own.ifindex);
    (route.has_macs, route.family) = (0, 0);
    use_interface(side, route, is_v6);
    if is_v6 == config::is_underlay_v6() {
        route.src = config::node_addr();
    }
}

/// Writes the route of the packet into [`Context::egress`]. `is_masqueraded`: its source before the
/// translation selects the route.
#[global]
fn find_route(cx: &mut Context, packet: Packet, is_masqueraded: bool) -> Result<(), DropReason> {
    let params = &mut *cx.fib.borrow().ok_or(DropReason::NoRoute)?;
    let (src, sport_be) = if is_masqueraded {
        (&cx.ct.this.key.src, cx.ct.this.key.sport_be)
    } else {
        (&cx.tuple.src, cx.tuple.sport_be)
    };
    prepare_for(params, &cx.tuple, src, sport_be);
    resolve(cx.side(), params, packet.context(), &mut cx.egress, false)
}

/// Finds the route for packets of the current protocol with this source and destination.
#[inline(always)]
pub fn between(
    cx: &Context,
    packet: Packet,
    [src, dst]: [&Addr; 2],
    [sport_be, dport_be]: [u16; 2],
    route: &mut Route,
) -> Result<(), DropReason> {
    let params = &mut *cx.fib.borrow().ok_or(DropReason::NoRoute)?;
    prepare(params, src, dst, dport_be, true);
    (params.l4_protocol, params.sport) = (cx.tuple.proto, sport_be);
    resolve(cx.side(), params, packet.context(), route, false)
}

/// Finds the route from the node to the source of a packet. [`Context::egress`] has it then.
#[global(find_route_back)]
pub fn back(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    let params = &mut *cx.fib.borrow().ok_or(DropReason::NoRoute)?;
    prepare(
        params,
        &cx.tuple.dst,
        &cx.tuple.src,
        cx.tuple.sport_be,
        false,
    );
    resolve(cx.side(), params, packet.context(), &mut cx.egress, false)
}

/// Finds the route that a container's packet takes, with the node's address on it.
#[inline(always)]
pub fn with_source(cx: &mut Context, packet: Packet) -> Result<(), DropReason> {
    find_route(cx, packet, false)?;
    let src = &cx.egress.src;
    if src.is_none() || *src == Addr::v4([0; 4]) || src.is_link_local() {
        return Err(DropReason::NoRoute);
    }
    Ok(())
}

/// Redirects a packet along the route to its destination. Returns 0, or the length that fits if
/// `length` does not. `is_masqueraded`: see [`find_route`].
#[inline(always)]
pub fn send(
    cx: &mut Context,
    packet: Packet,
    is_masqueraded: bool,
    length: u32,
) -> Result<u32, DropReason> {
    find_route(cx, packet, is_masqueraded)?;
    let is_ipsec = cx.has_ipsec() && ipsec::selects_sent(cx, &cx.tuple);
    let route = &mut cx.egress;
    route.set_ipsec(is_ipsec);
    if length > route.mtu {
        return Ok(route.mtu);
    }
    route.send(packet)?;
    Ok(0)
}

/// Whether this node has an address outside the overlay. The map `local_addresses` is updated a
/// moment after an address was added to the host. The routing table is consulted too, because
/// packets of existing connections to that address must not reach the node's stack, which would
/// reset them.
#[global(is_own_by_route)]
pub fn is_own(cx: &Context, packet: Packet, addr: &Addr) -> bool {
    if maps::is_local_address(cx, addr) {
        return true;
    }
    // The kernel forwards to none of these either.
    if addr.is_link_local() || addr.is_multicast() {
        return false;
    }
    cx.fib.borrow().is_some_and(|mut params| {
        prepare(&mut params, addr, addr, 0, false);
        fib_lookup(packet.context(), &mut params, 0) == NOT_FORWARDED
    })
}

/// Whether the next hop of a container's packet has no MAC address in the node's neighbour table.
#[global]
pub fn lacks_neighbour(cx: &Context, packet: Packet) -> bool {
    cx.fib.borrow().is_some_and(|mut params| {
        prepare_for(&mut params, &cx.tuple, &cx.tuple.src, cx.tuple.sport_be);
        fib_lookup(packet.context(), &mut params, 0) == NO_NEIGHBOUR
    })
}

/// Finds the route to a packet's destination with MAC addresses, unless it needs IPsec. `context`: of
/// the running program.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn with_macs(cx: &mut Context, context: *mut c_void) -> Result<(), DropReason> {
    if ipsec::selects_sent(cx, &cx.tuple) {
        return Err(DropReason::NoRoute);
    }
    let params = &mut *cx.fib.borrow().ok_or(DropReason::NoRoute)?;
    prepare_for(params, &cx.tuple, &cx.tuple.src, cx.tuple.sport_be);
    resolve(cx.side(), params, context, &mut cx.egress, true)
}
