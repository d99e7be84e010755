//! The host's IPsec policies. The kernel applies them only to packets that pass its stack, so the
//! programs hand it what a policy selects:
//!
//! | packet | way |
//! |---|---|
//! | VXLAN to another node | through the node's VXLAN device, which sends like a socket |
//! | any other to the outside | into the loopback interface, from where the kernel forwards it |
//! | received in clear text | to the kernel, which drops it |
//! | decrypted in tunnel mode | arrives on its interface again, and is handled like any other |
//! | VXLAN, decrypted in transport mode | arrives through the VXLAN device |

use aya_ebpf::btf_maps::lpm_trie::Key;
use swarm_abi::Addr;
use swarm_abi::flow::FiveTuple;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{
    IPSEC_BYPASS, IPSEC_IN, IPSEC_OUT, IPSEC_REQUIRED, IpsecEnds, IpsecKey, IpsecSelector,
};

use crate::config;
use crate::global::global;
use crate::packet::Packet;
use crate::scratch::{self, Context};

/// The most that ESP adds to a packet: an IPv6 header, UDP, the ESP header, a 16-byte IV, padding
/// with its trailer, and a 32-byte ICV.
pub const OVERHEAD: u32 = 40 + 8 + 8 + 16 + 17 + 32;

/// `ends`, `ports_be`: the host's side first.
#[inline(always)]
fn find(
    cx: &Context,
    direction: u32,
    [local, remote]: [&Addr; 2],
    proto: u8,
    ports_be: [u16; 2],
) -> Option<&'static IpsecSelector> {
    if !cx.has_ipsec() {
        return None;
    }
    let key: &mut IpsecKey = &mut *scratch::keys()?.ipsec.borrow()?;
    (key.prefix_len, key.ends.direction) = (IpsecEnds::BITS, direction);
    scratch::copy(&mut key.ends.local, local);
    scratch::copy(&mut key.ends.remote, remote);
    // SAFETY: both types are a prefix length and `IpsecEnds`.
    let found = cx
        .side()
        .ipsec(unsafe { &*core::ptr::from_ref(key).cast::<Key<IpsecEnds>>() })?;
    let mut selectors = found.selectors.iter();
    selectors
        .find(|it| it.selects(proto, ports_be))
        .filter(|it| it.action != IPSEC_BYPASS)
}

/// Whether a policy selects a packet that the node sends.
#[global(ipsec_selects_sent)]
pub fn selects_sent(cx: &Context, tuple: &FiveTuple) -> bool {
    let ports_be = [tuple.sport_be, tuple.dport_be];
    find(
        cx,
        IPSEC_OUT,
        [&tuple.src, &tuple.dst],
        tuple.proto,
        ports_be,
    )
    .is_some()
}

/// Whether a policy of this direction selects a packet that the node has received, or its reply.
#[global(ipsec_selects_received)]
pub fn selects_received(cx: &Context, tuple: &FiveTuple, direction: u32) -> bool {
    let ports_be = [tuple.dport_be, tuple.sport_be];
    find(
        cx,
        direction,
        [&tuple.dst, &tuple.src],
        tuple.proto,
        ports_be,
    )
    .is_some()
}

/// Whether a received packet needs no IPsec, or was decrypted as its policy demands.
#[global(ipsec_admits)]
pub fn admits(cx: &Context, packet: Packet, tuple: &FiveTuple) -> bool {
    let ports_be = [tuple.dport_be, tuple.sport_be];
    find(
        cx,
        IPSEC_IN,
        [&tuple.dst, &tuple.src],
        tuple.proto,
        ports_be,
    )
    .is_none_or(|policy| {
        let is_theirs = |reqid| policy.reqid == 0 || policy.reqid == reqid;
        policy.action == IPSEC_REQUIRED && packet.ipsec_reqid().is_some_and(is_theirs)
    })
}

/// Whether a policy selects this node's VXLAN to another one.
#[global(ipsec_selects_vxlan_to)]
pub fn selects_vxlan_to(cx: &Context, node: &Addr) -> bool {
    let ports_be = [0, config::data_path_port_be()];
    let ends = [&config::node_addr(), node];
    find(cx, IPSEC_OUT, ends, ipproto::UDP, ports_be).is_some()
}

/// Whether the kernel takes VXLAN between these addresses only through a security association.
#[global(ipsec_protects_vxlan_from)]
pub fn protects_vxlan_from(cx: &Context, node: &Addr, local: &Addr) -> bool {
    let ports_be = [config::data_path_port_be(), 0];
    find(cx, IPSEC_IN, [local, node], ipproto::UDP, ports_be)
        .is_some_and(|policy| policy.action == IPSEC_REQUIRED && policy.masks_be[1] == 0)
}
