//! The per-CPU cache of routes to other nodes. Every encapsulated packet needs one, so they are
//! cached for a fraction of a second.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::helpers::bpf_jiffies64;
use aya_ebpf::macros::btf_map;
use core::ffi::c_void;

use swarm_abi::Addr;
use swarm_abi::maps::NIC_UNTRUSTED;
use swarm_abi::verdict::DropReason;

use super::fib::{self, Route};
use super::ipsec;
use crate::global::global;
use crate::ip::{Family, by_family};
use crate::packet::{Bytes, Packet};
use crate::{config, ip, maps};

/// A cached route to another node.
struct Entry {
    node: Addr,
    /// Whether the kernel has sent a packet to the next hop in this epoch. It checks only
    /// neighbours that it knows to be in use.
    is_in_use: bool,
    epoch: u64,
    route: Route,
}

impl Entry {
    #[inline(always)]
    fn is_for(&self, node: &Addr) -> bool {
        ip::is_same_node(&self.node, node) && self.epoch == epoch()
    }
}

/// Size of the route cache (a power of two). Two nodes with the same index replace each other.
const CAPACITY: usize = 256;

#[btf_map(name = "peer_routes")]
static PEER_ROUTES: PerCpuArray<Entry, CAPACITY> = PerCpuArray::new();

#[inline(always)]
fn slot(node: &Addr) -> Result<&'static mut Entry, DropReason> {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let index = u32::from_be(by_family!(config::is_underlay_v6(), U => U::fold(node)))
        .wrapping_mul(GOLDEN)
        >> (32 - CAPACITY.ilog2());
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
pub fn to_node(packet: Packet, node: &Addr) -> Result<&'static Route, DropReason> {
    let entry = slot(node)?;
    if !entry.is_for(node) {
        refresh_peer_route(packet, node)?;
    }
    Ok(&entry.route)
}

/// The same without a lookup; `None` if it is not cached.
#[inline(always)]
pub fn cached_to_node(node: &Addr) -> Option<&'static Route> {
    let entry = slot(node).ok()?;
    entry.is_for(node).then_some(&entry.route)
}

/// The route to another node with MAC addresses. `context`: of the running program.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn to_node_with_macs(context: *mut c_void, node: &Addr) -> Result<&'static Route, DropReason> {
    let entry = slot(node)?;
    if !entry.is_for(node) || entry.route.has_macs == 0 {
        refresh(context, node, true)?;
    }
    Ok(&entry.route)
}

/// Redirects a packet along the route that [`to_node`] has found for a node. Writing the Ethernet
/// header here is quicker than leaving it to the kernel.
#[inline(always)]
pub fn send_to_node(packet: Packet, node: &Addr) -> Result<(), DropReason> {
    let Entry {
        route, is_in_use, ..
    } = slot(node)?;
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

#[global]
fn refresh_peer_route(packet: Packet, node: &Addr) -> Result<(), DropReason> {
    refresh(packet.context(), node, true).or_else(|_| refresh(packet.context(), node, false))
}

/// Looks up the route for VXLAN packets to another node.
#[inline(always)]
fn refresh(context: *mut c_void, node: &Addr, needs_macs: bool) -> Result<(), DropReason> {
    fib::prepare(
        &config::node_addr(),
        node,
        config::data_path_port_be(),
        true,
    )?;
    let entry = slot(node)?;
    fib::resolve(context, &mut entry.route, needs_macs)?;
    // Not that of the route: a process of this node that is a client of the other one's published
    // ports learns how long its packets may be to fit into the tunnel, and the kernel would have
    // that shorten the tunnel itself. `path_mtu` knows what routers report.
    entry.route.mtu = fib::mtu_of(entry.route.ifindex);
    entry.route.set_ipsec(ipsec::selects_vxlan_to(node));
    entry.node = *node;
    entry.is_in_use = false;
    entry.epoch = epoch();
    Ok(())
}

/// Whether a node, and the routers on the path to it, may send through the interface by which a
/// packet has arrived: the routes lead there, or the agent has not marked the interface as
/// untrusted ([`NIC_UNTRUSTED`]).
#[global]
pub fn leads_to(packet: Packet, node: &Addr) -> Result<bool, DropReason> {
    let ifindex = packet.ifindex();
    if to_node(packet, node)?.ifindex == ifindex {
        return Ok(true);
    }
    Ok(maps::nic(ifindex).is_none_or(|nic| nic.flags & NIC_UNTRUSTED == 0))
}
