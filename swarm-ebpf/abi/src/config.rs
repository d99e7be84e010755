//! The read-only configuration the loader writes into the object before it is loaded.
//!
//! One struct, one global: [`CONFIG_GLOBAL`]. What can change while the programs run belongs into a
//! map instead.

use crate::addr::Addr;
use crate::conntrack::table::FlowLayout;
use crate::maps::capacity;
use crate::reserved_port::unreserved;

/// Name of the global (`EbpfLoader::override_global(CONFIG_GLOBAL, &config, true)`).
pub const CONFIG_GLOBAL: &str = "CONFIG";

/// Default UDP port of the overlay.
pub const DEFAULT_DATA_PATH_PORT: u16 = 4789;
/// First source port of masqueraded flows, above the ports of most services.
pub const DEFAULT_MASQUERADE_PORT_MIN: u16 = 10_000;
/// Last source port of masqueraded flows, below those that Linux gives to a node's own connections
/// (32768 to 60999).
pub const DEFAULT_MASQUERADE_PORT_MAX: u16 = 32_767;
/// First port above those that Linux gives to a node's own connections.
pub const FIRST_HIGH_PORT: u16 = 61_000;
/// Only privileged processes can bind ports below this one.
pub const FIRST_UNPRIVILEGED_PORT: u16 = 1_024;

/// An unprivileged port for a random number, for TCP that finds none in the SNAT range. Of the host's
/// ephemeral ports it yields only every other one: `connect` takes those with the parity of the first
/// until all of them lead to one server (`__inet_hash_connect`).
#[inline(always)]
#[expect(clippy::cast_possible_truncation, reason = "below 2^16")]
pub const fn spill_port(number: u32, first_ephemeral: u32, has_high_ports: bool) -> u16 {
    const FIRST: u32 = FIRST_UNPRIVILEGED_PORT as u32;
    let port = FIRST + number % (0x1_0000 - FIRST);
    if port < first_ephemeral || (has_high_ports && port >= FIRST_HIGH_PORT as u32) {
        unreserved(port as u16)
    } else {
        unreserved(((port & !1) | (!first_ephemeral & 1)) as u16)
    }
}

/// The address at which every task reaches its own host, as that of Docker's default bridge. It is
/// also the gateway of the node-local network.
pub const HOST_GATEWAY: [u8; 4] = [172, 17, 0, 1];

/// The link-local address to which host processes send what is for the published ports of
/// standalone containers. Unlike the gateway of the ingress network, it is the same in every swarm
/// and outside one. No host gives itself an address of 169.254.255.0/24 (RFC 3927 section 2.1).
pub const PORTS_GATEWAY: [u8; 4] = [169, 254, 255, 5];
/// The host's address beside [`PORTS_GATEWAY`], on `swlocal0`.
pub const PORTS_CLIENT: [u8; 4] = [169, 254, 255, 6];

/// [`Config::route_flags`] of kernels from 6.7 on: `BPF_FIB_LOOKUP_SKIP_NEIGH | BPF_FIB_LOOKUP_SRC`
/// (linux/bpf.h). The routing table then names the source address too; before, the programs take
/// the one of the interface (`nics`).
pub const ROUTE_WITH_SOURCE: u32 = 4 | 16;

/// [`Config::remote_flows_per_second`] on a host with enough memory for its CPUs.
pub const REMOTE_FLOWS_PER_SECOND: u32 = 10_000;

/// Configuration of all programs of one node.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Config {
    /// Cookie of the agent's network namespace (`SO_NETNS_COOKIE`): cgroup programs ignore sockets
    /// of every other one.
    pub host_netns_cookie: u64,
    /// The node's own address for packets between nodes: source of the VXLAN that it sends,
    /// destination of what it takes. Behind a NAT the others know it by another one.
    pub node_addr: Addr,
    /// Flags of the FIB lookup: [`ROUTE_WITH_SOURCE`], or 0.
    pub route_flags: u32,
    /// UDP port of the overlay, native byte order.
    pub data_path_port: u16,
    /// First source port of masqueraded flows, native byte order.
    pub masquerade_port_min: u16,
    /// Last source port of masqueraded flows, native byte order.
    pub masquerade_port_max: u16,
    /// Identification of the VXLAN packets that the node sends, a random number. A router that
    /// reports a problem with a packet quotes it, and an off-path sender who spoofs such a report
    /// has to guess it.
    pub packet_id: u16,
    /// Offsets of the fields of `struct sk_buff` that the programs' context lacks.
    pub skb: SkbLayout,
    /// Index of the node's own VXLAN interface, which encapsulates what the programs cannot
    /// encapsulate; 0 if there is none.
    pub tunnel_ifindex: u32,
    /// One client's quota of each kind of established flows, see [`crate::conntrack::admission`].
    pub flows_per_client: u32,
    /// The address by which other nodes know this one. It is [`Self::node_addr`] unless a NAT
    /// translates that. Encrypted packets carry it, because no NAT sees them.
    pub announced_addr: Addr,
    /// Whether flows other than TCP's get random source ports. 0 in tests that compare two kernels.
    pub random_ports: u16,
    /// Whether the programs can log their reasons. With 0 the verifier removes that code.
    pub logs: u16,
    /// Outbound UDP keeps an unpublished source port from [`FIRST_UNPRIVILEGED_PORT`] to the one
    /// before this, if it is free. 0: none is kept, and TCP gets no spill ports.
    pub kept_ports_end: u32,
    /// Whether outbound flows get a port from [`FIRST_HIGH_PORT`] up while one is free.
    pub prefers_high_ports: u32,
    /// How many new flows to other nodes a CPU tracks in a second.
    pub remote_flows_per_second: u32,
    /// Whether the kernel has IPsec. Without it, the verifier refuses the helper that reads its
    /// state.
    pub has_xfrm: u16,
    /// Whether the CPU may reorder two loads, as arm64 does. With 0 the verifier removes the barriers.
    pub reorders_loads: u16,
    /// Index of the veth to the namespace that decapsulates coalesced replies; 0 if there is none.
    pub decap_veth_ifindex: u32,
    /// Index of the VXLAN device through which those replies come back.
    pub decap_device_ifindex: u32,
    /// The size and the secret of the flow table.
    pub flows: FlowLayout,
}

/// Offsets in the kernel's `struct sk_buff`, in bits. They differ from kernel to kernel, and the
/// loader reads them from its type information.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SkbLayout {
    /// Address of the buffer.
    pub head: u16,
    /// Address of the packet in the buffer.
    pub data: u16,
    /// `csum_start`, from the beginning of the buffer; `csum_offset` follows it.
    pub csum_start: u16,
    /// State of the checksum, two bits. 0: nothing is known, and the offset of the checksum is not
    /// checked.
    pub ip_summed: u16,
}

impl SkbLayout {
    /// Bytes of a `struct sk_buff` that contain these members.
    pub const BYTES: usize = 240;
    /// Nothing is known.
    pub const UNKNOWN: Self = Self {
        head: 0,
        data: 0,
        csum_start: 0,
        ip_summed: 0,
    };
}

impl Config {
    /// What the object contains before the loader has set it: nothing works, nothing is undefined.
    pub const UNSET: Self = Self {
        host_netns_cookie: 0,
        node_addr: Addr::NONE,
        route_flags: 0,
        data_path_port: DEFAULT_DATA_PATH_PORT,
        masquerade_port_min: DEFAULT_MASQUERADE_PORT_MIN,
        masquerade_port_max: DEFAULT_MASQUERADE_PORT_MAX,
        packet_id: 0,
        skb: SkbLayout::UNKNOWN,
        tunnel_ifindex: 0,
        flows_per_client: u32::MAX,
        announced_addr: Addr::NONE,
        random_ports: 0,
        logs: 0,
        kept_ports_end: 0,
        prefers_high_ports: 0,
        remote_flows_per_second: REMOTE_FLOWS_PER_SECOND,
        has_xfrm: 0,
        reorders_loads: cfg!(not(target_arch = "x86_64")) as u16,
        decap_veth_ifindex: 0,
        decap_device_ifindex: 0,
        flows: FlowLayout::seeded(capacity::FORWARD_SETS, 0),
    };
}
