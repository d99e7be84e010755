//! Lookups in `nodes`: which addresses belong to nodes, and which of their ports have a policy.

use aya_ebpf::btf_maps::lpm_trie::Key;
use swarm_abi::Addr;
use swarm_abi::maps::{NodeKey, NodePort, NodeValue};

use crate::global::global;
use crate::scratch::{self, Context, Side};

/// The entry of a port at an address, or else that of the address.
#[inline(always)]
pub fn node_entry(side: Side, addr: &Addr, proto: u8, port_be: u16) -> Option<&'static NodeValue> {
    let key: &mut NodeKey = &mut *scratch::keys()?.node.borrow()?;
    scratch::copy(&mut key.at.addr, addr);
    (key.prefix_len, key.at.pad) = (NodePort::BITS, 0);
    (key.at.proto, key.at.port_be) = (proto, port_be);
    // SAFETY: both types are a prefix length and a `NodePort`.
    side.node(unsafe { &*core::ptr::from_ref(key).cast::<Key<NodePort>>() })
}

/// The flags of the node with an address; `None` if it is no node's.
#[global(find_node)]
pub fn node(cx: &Context, addr: &Addr) -> Option<u32> {
    Some(node_entry(cx.side(), addr, 0, 0)?.flags)
}

/// Copies the entry of a port at an address, or that of the address if the port has no policy.
/// Returns `false` if the address is no node's.
#[global(find_node_port)]
pub fn node_port(
    cx: &Context,
    addr: &Addr,
    proto: u8,
    port_be: u16,
    place: &mut NodeValue,
) -> bool {
    let Some(found) = node_entry(cx.side(), addr, proto, port_be) else {
        return false;
    };
    scratch::copy(place, found);
    if place.policy == 0
        && let Some(of_mesh) = node_entry(cx.side(), &Addr::NONE, proto, port_be)
    {
        scratch::copy(place, of_mesh);
    }
    true
}
