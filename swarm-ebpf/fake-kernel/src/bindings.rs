//! The kernel's types and constants.

pub use aya_ebpf_bindings::bindings::*;

/// What a program sees of a packet: the kernel's struct without most fields for sockets. The two
/// addresses of the packet's memory are as long as the host's pointers.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default)]
pub struct __sk_buff {
    /// Bytes of the whole packet, its Ethernet header included.
    pub len: u32,
    pub pkt_type: u32,
    pub mark: u32,
    pub queue_mapping: u32,
    pub protocol: u32,
    pub vlan_present: u32,
    pub vlan_tci: u32,
    pub vlan_proto: u32,
    pub priority: u32,
    pub ingress_ifindex: u32,
    pub ifindex: u32,
    pub tc_index: u32,
    pub cb: [u32; 5],
    pub hash: u32,
    pub tc_classid: u32,
    /// Address of the first byte.
    pub data: u64,
    /// Address after the last byte of the linear part.
    pub data_end: u64,
    pub gso_segs: u32,
    /// Address of the socket that has sent it. Programs only check whether there is one.
    #[expect(
        clippy::pub_underscore_fields,
        reason = "its name in the kernel's bindings"
    )]
    pub __bindgen_anon_2: usize,
    pub gso_size: u32,
}
