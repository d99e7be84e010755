//! Does with a packet what its entry says.

use aya_ebpf::bindings::__sk_buff;
use core::hint::black_box;
use swarm_common::hdr::{ENCAP_LEN, ipproto, tcp, udp};
use swarm_common::verdict::{DropReason, Program};

use super::entry::{self, Entry};
use crate::forward::encap;
use crate::forward::flow_notes::Egress;
use crate::ip::{Family, Ip, Underlay};
use crate::observe::{counters, service_stats};
use crate::packet::{CsumChange, L3, Packet};
use crate::route;

/// Returns `false` if the packet is unchanged, because the kernel has refused to add or remove the
/// outer headers.
#[inline(always)]
pub fn send(packet: Packet, program: Program, index: u32) -> Result<bool, DropReason> {
    match send_cached_flow(packet.skb(), program.index(), index) {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(DropReason::Rewrite),
    }
}

/// A global BPF function for the reason given at `conntrack::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn send_cached_flow(skb: *mut __sk_buff, program: u32, index: u32) -> u32 {
    let packet = Packet::new(black_box(skb));
    let (Some(entry), Some(arrived)) = (entry::at(black_box(index)), entry::arrived()) else {
        return 0;
    };
    let length = packet.len();
    let resized = if entry.egress == Egress::Node {
        packet.grow_for_encapsulation(entry.is_ethernet)
    } else if entry.key.is_encapsulated {
        packet.shrink_after_decapsulation()
    } else {
        Ok(())
    };
    if resized.is_err() {
        return 0;
    }
    if write(packet, entry, arrived.ip_len).is_err() {
        return 2;
    }
    if entry.backend.service != 0 {
        service_stats::packet(entry.backend, length, false, arrived.is_request);
    }
    let program = if black_box(program) == Program::TaskIngress.index() {
        Program::TaskIngress
    } else {
        Program::UnderlayIngress
    };
    counters::verdict(program, entry.verdict, length);
    1
}

#[inline(always)]
fn write(packet: Packet, entry: &Entry, ip_len: u16) -> Result<(), DropReason> {
    if entry.egress == Egress::Node {
        translate::<ENCAP_LEN>(packet, entry)?;
        packet.store_words(0, &entry.headers)?;
        encap::set_lengths(packet, ip_len)?;
        return route::send_to_node(packet, Underlay::widen(entry.node_be));
    }
    translate::<0>(packet, entry)?;
    if entry.egress == Egress::Outside {
        entry.route.take();
        return Ok(());
    }
    let [first, second, third, ..] = entry.headers;
    packet.store_words(0, &[first, second, third])?; // both MAC addresses
    packet.mark_for_host()?;
    Packet::redirect_peer(entry.ifindex);
    Ok(())
}

/// `START`: the length of the outer headers.
#[inline(always)]
fn translate<const START: usize>(packet: Packet, entry: &Entry) -> Result<(), DropReason> {
    if !entry.is_translated {
        return Ok(());
    }
    let (to, [of_addrs, of_ports]) = (&entry.translation, entry.csum_diffs);
    let is_udp = entry.key.proto == ipproto::UDP;
    let csum = START
        + Ip::L4
        + if is_udp {
            udp::CSUM_OFFSET
        } else {
            tcp::CSUM_OFFSET
        };
    packet.replace_l4(csum, 0, of_addrs.into(), CsumChange::address(is_udp))?;
    if to.ports_be != entry.key.ports_be {
        packet.replace_l4(csum, 0, of_ports.into(), CsumChange::word(is_udp))?;
        packet.store_words(START + Ip::L4, &[to.ports_be])?;
    }
    Ip::write_addrs(packet, START + L3, to.addrs_be, of_addrs, entry.hops)
}
