//! What arrives through an interface without Ethernet, such as a VPN's, gets an Ethernet header.
//! `tc_underlay_ingress` comes after this program.

use aya_ebpf::EbpfContext as _;
use aya_ebpf::bindings::tcx_action_base::TCX_NEXT;
use aya_ebpf::macros::classifier;
use aya_ebpf::programs::TcContext;
use swarm_abi::Addr;
use swarm_abi::hdr::EthHdr;

use crate::ip::{Family, V4, V6, by_family};
use crate::observe::explain::Reason;
use crate::packet::{Bare, Bytes, Packet};
use crate::scratch::Context;
use crate::{config, maps, policy};

#[classifier]
#[inline(always)]
pub fn tc_tunnel_ingress(context: TcContext) -> i32 {
    let packet = Packet::new(context.as_ptr().cast());

    // SAFETY: the only call of this packet program.
    let begin = || unsafe { maps::begin_packet() };
    // What is for others stays as the programs of others expect it.
    if is_for_data_path(packet) || begin().is_some_and(|cx| is_for_next_program(cx, packet)) {
        // Without memory the next program leaves the packet to the kernel, which sends it again if
        // it is one of TCP's.
        let _no_memory = add_ethernet(packet);
        Reason::Framed.note();
    }
    TCX_NEXT
}

/// Whether the packet is for the address by which other nodes know this one, as all of an encrypted
/// network are. That needs no lookup.
#[inline(always)]
fn is_for_data_path(packet: Packet) -> bool {
    let mut dst = Addr::NONE;
    by_family!(config::is_underlay_v6(), U => {
        packet.protocol_be() == U::ETHER_TYPE_BE
            && U::load_addr(Bare(packet), U::DST_OFFSET, &mut dst).is_ok()
            && dst == config::announced_addr()
    })
}

/// Whether the packet is for this node, or may have to be dropped.
#[inline(always)]
fn is_for_next_program(cx: &mut Context, packet: Packet) -> bool {
    if !matches!(packet.protocol_be(), V4::ETHER_TYPE_BE | V6::ETHER_TYPE_BE) {
        return false;
    }
    let dst = &mut cx.parsed.tuple.dst;
    let has_dst = by_family!(packet.protocol_be() == V6::ETHER_TYPE_BE, F => {
        packet.make_linear(F::HEADER_LEN);
        F::load_addr(Bare(packet), F::DST_OFFSET, dst).is_ok()
    });
    let dst = &cx.tuple.dst;
    let is_own = *dst == config::announced_addr() || maps::is_local_address(cx, dst);
    (has_dst && (is_own || policy::has_protected_port(cx, dst)))
        || policy::check_transit(cx, packet, false).is_err()
}

#[inline(always)]
fn add_ethernet(packet: Packet) -> i32 {
    let header = EthHdr {
        dst: [0; 6],
        src: [0; 6],
        ether_type_be: packet.protocol_be(),
    };
    let added = packet
        .add_ethernet()
        .and_then(|()| packet.store(0, &header));
    i32::from(added.is_err())
}
