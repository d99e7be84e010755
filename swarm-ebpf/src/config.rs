//! The node's configuration, written by the loader before the programs are loaded.

use core::ptr;

use swarm_abi::Addr;
use swarm_abi::config::{Config, SkbLayout};

#[cfg(target_arch = "bpf")]
mod place {
    use super::Config;

    #[unsafe(no_mangle)]
    static CONFIG: Config = Config::UNSET;

    #[inline(always)]
    pub fn config() -> *const Config {
        &raw const CONFIG
    }
}

#[cfg(not(target_arch = "bpf"))]
mod place {
    use super::Config;
    use std::cell::Cell;

    thread_local! {
        static CONFIG: Cell<Config> = const { Cell::new(Config::UNSET) };
    }

    pub fn config() -> *const Config {
        CONFIG.with(Cell::as_ptr)
    }

    /// Configures the programs that the calling thread runs.
    pub fn set(config: Config) {
        CONFIG.set(config);
    }
}

#[cfg(not(target_arch = "bpf"))]
pub use place::set;

macro_rules! read {
    ($($field:tt)+) => {{
        // SAFETY: points into a static that lives for the whole program.
        let field = unsafe { &raw const (*place::config()).$($field)+ };
        // SAFETY: as above, and aligned. Volatile, because the compiler must not use the value it
        // sees: the loader replaces it.
        unsafe { ptr::read_volatile(field) }
    }};
}

/// This node's own address for packets between nodes.
#[inline(always)]
pub fn node_addr() -> Addr {
    read!(node_addr)
}

/// Whether the nodes have IPv6 addresses. No such address begins with 32 zero bits.
#[inline(always)]
pub fn is_underlay_v6() -> bool {
    read!(node_addr.words_be[0]) != 0
}

/// Whether an address is [`node_addr`] or [`announced_addr`], judged by its words from `first` on.
#[inline(always)]
pub fn is_data_path_addr(first: usize, addr: &Addr) -> bool {
    (first..4).all(|word| addr.words_be[word] == read!(node_addr.words_be[word]))
        || (first..4).all(|word| addr.words_be[word] == read!(announced_addr.words_be[word]))
}

/// The address by which other nodes know this one.
#[inline(always)]
pub fn announced_addr() -> Addr {
    read!(announced_addr)
}

/// Flags of the FIB lookup.
#[inline(always)]
pub fn route_flags() -> u32 {
    read!(route_flags)
}

/// UDP port of the overlay, network byte order.
#[inline(always)]
pub fn data_path_port_be() -> u16 {
    read!(data_path_port).to_be()
}

/// Offsets of the fields of `struct sk_buff` that the programs' context lacks.
#[inline(always)]
pub fn skb() -> SkbLayout {
    read!(skb)
}

/// Identification of this node's VXLAN packets.
#[inline(always)]
pub fn packet_id() -> u16 {
    read!(packet_id)
}

/// Index of this node's own VXLAN interface; 0 if there is none.
#[inline(always)]
pub fn tunnel_ifindex() -> u32 {
    read!(tunnel_ifindex)
}

/// Index of the veth to the namespace that decapsulates coalesced replies; 0 if there is none.
#[inline(always)]
pub fn decap_veth_ifindex() -> u32 {
    read!(decap_veth_ifindex)
}

/// Index of the VXLAN device through which those replies come back.
#[inline(always)]
pub fn decap_device_ifindex() -> u32 {
    read!(decap_device_ifindex)
}

/// Most established flows of one client.
#[inline(always)]
pub fn flows_per_client() -> u32 {
    read!(flows_per_client)
}

/// How many new flows to other nodes a CPU tracks in a second.
#[inline(always)]
pub fn remote_flows_per_second() -> u32 {
    read!(remote_flows_per_second)
}

/// Whether flows other than TCP's get random source ports.
#[inline(always)]
pub fn has_random_ports() -> bool {
    read!(random_ports) != 0
}

/// First and last source port of masqueraded flows, native byte order.
#[inline(always)]
pub fn masquerade_ports() -> (u16, u16) {
    (read!(masquerade_port_min), read!(masquerade_port_max))
}

/// The first port after those that outbound UDP keeps without publishing them.
#[inline(always)]
pub fn kept_ports_end() -> u32 {
    read!(kept_ports_end)
}

/// Whether outbound flows get a port above the node's ephemeral range while one is free.
#[inline(always)]
pub fn prefers_high_ports() -> bool {
    read!(prefers_high_ports) != 0
}

/// Cookie of the agent's network namespace.
#[inline(always)]
pub fn host_netns_cookie() -> u64 {
    read!(host_netns_cookie)
}

/// Whether the CPU may reorder two loads.
#[inline(always)]
pub fn reorders_loads() -> bool {
    read!(reorders_loads) != 0
}

/// Whether the kernel has IPsec.
#[inline(always)]
pub fn has_xfrm() -> bool {
    read!(has_xfrm) != 0
}

/// Whether the programs can log their reasons.
#[inline(always)]
pub fn logs() -> bool {
    read!(logs) != 0
}

/// Sets of forward keys in the flow table.
#[inline(always)]
pub fn flow_sets() -> u32 {
    read!(flows.sets)
}

/// A word of the flow table's secret.
#[inline(always)]
pub fn secret(index: usize) -> u64 {
    read!(flows.secret[index])
}
