//! The per-CPU cache of routes to other nodes. Every encapsulated packet needs one, so they are
//! cached for a fraction of a second.

use aya_ebpf::bindings::__sk_buff;
use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::helpers::bpf_jiffies64;
use aya_ebpf::macros::btf_map;
use core::ffi::c_void;
use core::hint::black_box;
use swarm_common::Addr;
use swarm_common::maps::{NIC_UNTRUSTED, NicKey};
use swarm_common::verdict::DropReason;

use super::fib::{self, Route};
use crate::ip::{Family, RawNode, Underlay};
use crate::packet::Packet;
use crate::{config, maps};

/// A cached route to another node.
struct Entry {
    node_be: RawNode,
    /// Whether the kernel has sent a packet to the next hop in this epoch. It checks only
    /// neighbours that it knows to be in use.
    is_in_use: bool,
    epoch: u64,
    route: Route,
}

/// Size of the route cache (a power of two). Two nodes with the same index replace each other.
const CAPACITY: usize = 256;

#[btf_map(name = "peer_routes")]
static PEER_ROUTES: PerCpuArray<Entry, CAPACITY> = PerCpuArray::new();

#[inline(always)]
fn slot(node_be: RawNode) -> Result<&'static mut Entry, DropReason> {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let index =
        u32::from_be(Underlay::fold(node_be)).wrapping_mul(GOLDEN) >> (32 - CAPACITY.ilog2());
    let entry = PEER_ROUTES.get_ptr_mut(index).ok_or(DropReason::NoRoute)?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    Ok(unsafe { &mut *entry })
}

/// A clock with steps of 32 kernel ticks, which are 0.03 to 0.3 seconds. A changed route is used
/// after one step at the latest.
#[inline(always)]
fn epoch() -> u64 {
    // SAFETY: no arguments.
    (unsafe { bpf_jiffies64() }) >> 5
}

/// The route to another node.
#[inline(always)]
pub fn to_node(packet: Packet, node: Addr) -> Result<&'static Route, DropReason> {
    let node_be = Underlay::narrow(node);
    let entry = slot(node_be)?;
    let is_known = entry.node_be == node_be && entry.epoch == epoch();
    if !is_known && refresh_peer_route(packet.skb(), node_be) != 0 {
        return Err(DropReason::NoRoute);
    }
    Ok(&entry.route)
}

/// The same without a lookup; `None` if it is not cached.
#[inline(always)]
pub fn cached_to_node(node_be: RawNode) -> Option<&'static Route> {
    let entry = slot(node_be).ok()?;
    (entry.node_be == node_be && entry.epoch == epoch()).then_some(&entry.route)
}

/// The route to another node with MAC addresses. `context`: of the running program.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn to_node_with_macs(context: *mut c_void, node: Addr) -> Result<&'static Route, DropReason> {
    let node_be = Underlay::narrow(node);
    let entry = slot(node_be)?;
    let is_fresh = entry.node_be == node_be && entry.epoch == epoch();
    if !is_fresh || entry.route.has_macs == 0 {
        refresh(context, node_be, true)?;
    }
    Ok(&entry.route)
}

/// Redirects a packet along the route that [`to_node`] has found for a node. Writing the Ethernet
/// header here is quicker than leaving it to the kernel.
#[inline(always)]
pub fn send_to_node(packet: Packet, node: Addr) -> Result<(), DropReason> {
    let Entry {
        route, is_in_use, ..
    } = slot(Underlay::narrow(node))?;
    // Interfaces without Ethernet have shorter MAC addresses, or none.
    if *is_in_use && route.has_macs != 0 && route.ethernet.src[4] | route.ethernet.src[5] != 0 {
        packet.store(0, &route.ethernet)?;
        Packet::redirect(route.ifindex);
    } else {
        *is_in_use = true;
        route.take();
    }
    Ok(())
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn refresh_peer_route(skb: *mut __sk_buff, node_be: RawNode) -> u32 {
    let (context, node_be) = (black_box(skb).cast(), black_box(node_be));
    u32::from(refresh(context, node_be, true).is_err() && refresh(context, node_be, false).is_err())
}

/// Looks up the route for VXLAN packets to another node.
#[inline(always)]
fn refresh(context: *mut c_void, node_be: RawNode, needs_macs: bool) -> Result<(), DropReason> {
    let own_be = Underlay::narrow(config::node_addr());
    fib::prepare::<Underlay>(own_be, node_be, config::data_path_port_be())?;
    let entry = slot(node_be)?;
    fib::resolve(context, &mut entry.route, needs_macs)?;
    // Not that of the route: a process of this node that is a client of the other one's published
    // ports learns how long its packets may be to fit into the tunnel, and the kernel would have
    // that shorten the tunnel itself. `path_mtu` knows what routers report.
    (_, entry.route.mtu) = fib::of_interface(entry.route.ifindex);
    entry.node_be = node_be;
    entry.is_in_use = false;
    entry.epoch = epoch();
    Ok(())
}

/// Whether a node, and the routers on the path to it, may send through the interface by which a
/// packet has arrived: the routes lead there, or the agent has not marked the interface as
/// untrusted ([`NIC_UNTRUSTED`]).
#[inline(always)]
pub fn leads_to(packet: Packet, node: Addr) -> Result<bool, DropReason> {
    let ifindex = packet.ifindex();
    if to_node(packet, node)?.ifindex == ifindex {
        return Ok(true);
    }
    Ok(maps::nic(&NicKey { ifindex }).is_none_or(|nic| nic.flags & NIC_UNTRUSTED == 0))
}
