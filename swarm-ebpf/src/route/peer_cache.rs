//! Routes to other nodes. Every encapsulated packet needs one, so each has a per-CPU record.

use core::ffi::c_void;

use aya_ebpf::btf_maps::LruHashMap;
use aya_ebpf::macros::btf_map;
use swarm_abi::Addr;
use swarm_abi::maps::{NIC_UNTRUSTED, PeerKey, capacity};
use swarm_abi::verdict::DropReason;

use super::fib::{self, Route};
use super::ipsec;
use crate::global::global;
use crate::maps::Record;
use crate::maps::{self, Records};
use crate::packet::Packet;
use crate::scratch::Context;
use crate::scratch::Guard;
use crate::shared::{Shared, SharedMap, field};
use crate::{config, ip};

/// A reported MTU expires after ten minutes, as in Linux (`net.ipv4.route.mtu_expires`).
const MTU_EXPIRY_S: u32 = 600;

/// An MTU that a router has reported for the path to a node.
#[derive(Clone, Copy)]
struct ReportedMtu {
    seen_s: u32,
    mtu: u32,
}

/// Only programs use this map, and it is not pinned: a lost entry costs one packet.
#[btf_map(name = "path_mtus")]
static PATH_MTUS: LruHashMap<PeerKey, ReportedMtu, { capacity::PATH_MTUS }> = LruHashMap::new();

/// The record of a route.
pub struct Peer {
    stamp: u32,
    node: Addr,
    pub route: Route,
}

// SAFETY: integers and booleans, and the only type of this range.
unsafe impl Record for Peer {
    const RANGE: Records = Records::PEERS;
}

/// The record of a node, while it is in use.
pub type PeerRoute = Guard<'static, Peer>;

/// The route to another node. Its MTU is that of the path.
#[inline(always)]
pub fn to_node(cx: &Context, packet: Packet, node: &Addr) -> Result<PeerRoute, DropReason> {
    to_node_by(cx, node, |peer| refresh_peer_route(cx, packet, node, peer))
}

/// The same for any program. `refresh` calls [`refresh`] from a global function of that program.
#[inline(always)]
pub fn to_node_by(
    cx: &Context,
    node: &Addr,
    refresh: impl FnOnce(&mut Peer) -> Result<(), DropReason>,
) -> Result<PeerRoute, DropReason> {
    let mut peer = Peer::at(node.fold()).ok_or(DropReason::NoRoute)?;
    if peer.stamp != cx.stamp() || !ip::is_same_node(&peer.node, node) {
        refresh(&mut peer)?;
    }
    Ok(peer)
}

#[global]
fn refresh_peer_route(
    cx: &Context,
    packet: Packet,
    node: &Addr,
    peer: &mut Peer,
) -> Result<(), DropReason> {
    refresh(cx, packet.context(), node, peer)
}

/// Looks up the route for VXLAN packets to another node, with MAC addresses if the kernel has them.
/// `context`: of the running program.
#[inline(always)]
pub fn refresh(
    cx: &Context,
    context: *mut c_void,
    node: &Addr,
    peer: &mut Peer,
) -> Result<(), DropReason> {
    if resolve(cx, context, node, &mut peer.route, true).is_err() {
        resolve(cx, context, node, &mut peer.route, false)?;
    }
    complete(cx, node, &mut peer.route);
    peer.stamp = cx.stamp();
    crate::scratch::copy(&mut peer.node, node);
    Ok(())
}

#[inline(never)]
fn resolve(
    cx: &Context,
    context: *mut c_void,
    node: &Addr,
    route: &mut Route,
    needs_macs: bool,
) -> Result<(), DropReason> {
    let params = &mut *cx.fib.borrow().ok_or(DropReason::NoRoute)?;
    fib::prepare(
        params,
        &config::node_addr(),
        node,
        config::data_path_port_be(),
        true,
    );
    fib::resolve(cx.side(), params, context, route, needs_macs)
}

#[global(complete_peer_route)]
fn complete(cx: &Context, node: &Addr, route: &mut Route) {
    // Not that of the route: a process of this node that is a client of the other one's published
    // ports learns how long its packets may be to fit into the tunnel, and the kernel would have
    // that shorten the tunnel itself.
    (route.mtu, route.is_in_use) = (fib::mtu_of(cx, route.ifindex), false);
    route.set_ipsec(ipsec::selects_vxlan_to(cx, node));
    route.peer_flags = maps::peer_flags(cx, node) as u8;
    route.mtu = route.mtu.min(reported_mtu(cx, node));
}

#[global]
fn reported_mtu(cx: &Context, node: &Addr) -> u32 {
    let reported = PATH_MTUS.shared(&PeerKey { node: *node });
    // Should the element be given to another node meanwhile, then that node's
    // limit holds for a moment.
    let reported = reported.map(Shared::snapshot);
    let current = reported.filter(|it| cx.now_s().saturating_sub(it.seen_s) < MTU_EXPIRY_S);
    current.map_or(u32::MAX, |it| it.mtu)
}

/// Stores the MTU that a router has reported for the path to a node. A change ends all cached routes.
#[global]
pub fn report_mtu(cx: &Context, node: &Addr, mtu: u32) {
    let (is_changed, seen_s) = (reported_mtu(cx, node) != mtu, cx.now_s());
    // A full map evicts.
    let _full = maps::insert_lru(
        &PATH_MTUS,
        &PeerKey { node: *node },
        &ReportedMtu { seen_s, mtu },
        0,
    );
    if let Some(hints) = maps::hints().filter(|_| is_changed) {
        field!(hints.mtu_changes).add(1);
    }
}

/// Whether a node, and the routers on the path to it, may send through the interface by which a
/// packet has arrived: the routes lead there, or the agent has not marked the interface as
/// untrusted ([`NIC_UNTRUSTED`]).
#[global]
pub fn leads_to(cx: &Context, packet: Packet, node: &Addr) -> Result<bool, DropReason> {
    let ifindex = packet.ifindex();
    if to_node(cx, packet, node)?.route.ifindex == ifindex {
        return Ok(true);
    }
    Ok(maps::nic(cx, ifindex).is_none_or(|nic| nic.flags & NIC_UNTRUSTED == 0))
}
