//! Does with a packet what its entry says.

use swarm_abi::hdr::ipproto;
use swarm_abi::verdict::{DropReason, Program};

use super::entry::{self, Entry};
use crate::forward::encap;
use crate::forward::flow_notes::Egress;
use crate::global::global;
use crate::ip::{self, Family, by_family};
use crate::observe::{counters, ends, service_stats};
use crate::packet::{Bytes, CsumChange, Inner, Packet};
use crate::{config, matrix, route};

/// Returns `false` if the packet is unchanged, because the kernel has refused to add the outer
/// headers.
#[global(send_cached_flow)]
pub fn send(packet: Packet, is_from_task: bool, index: u32) -> Result<bool, DropReason> {
    let (Some(entry), Some(arrived)) = (entry::at(index), entry::arrived()) else {
        return Ok(false);
    };
    let (length, is_underlay_v6) = (packet.len(), config::is_underlay_v6());
    if entry.egress == Egress::Node {
        if packet
            .grow_for_encapsulation(is_underlay_v6, entry.is_ethernet)
            .is_err()
        {
            return Ok(false);
        }
        by_family!(is_underlay_v6, U => {
            translate(packet, U::ENCAP_LEN, entry)?;
            encap::repeat_headers::<U>(packet, &entry.headers, arrived.ip_len)?;
        });
        route::send_to_node(packet, &entry.node)?;
    } else {
        if entry.key.is_encapsulated {
            packet.shrink_after_decapsulation(is_underlay_v6, entry.key.is_v6)?;
        }
        translate(packet, 0, entry)?;
        deliver(packet, entry)?;
    }
    if entry.backend.service != 0 {
        service_stats::packet(entry.backend, length, false, arrived.is_request);
    }
    if entry.tally.is_counted {
        let outer_len = u32::from(entry.key.is_encapsulated) * ip::encap_len() as u32;
        let headers_len = arrived.headers_len.into();
        let payload = ends::payload(length.wrapping_sub(outer_len), arrived.ip_len, headers_len);
        matrix::count_cached(
            packet,
            is_from_task,
            &entry.tally,
            payload,
            arrived.tcp_flags,
        );
    }
    let program = if is_from_task {
        Program::TaskIngress
    } else {
        Program::UnderlayIngress
    };
    counters::verdict(program, entry.verdict, length);
    Ok(true)
}

#[inline(always)]
fn deliver(packet: Packet, entry: &Entry) -> Result<(), DropReason> {
    if entry.egress == Egress::Outside {
        entry.route.take();
        return Ok(());
    }
    packet.store_words(0, &entry.headers[..3])?; // both MAC addresses
    packet.mark_for_host()?;
    Packet::redirect_peer(entry.ifindex);
    Ok(())
}

/// `start`: the length of the outer headers.
#[inline(always)]
fn translate(packet: Packet, start: usize, entry: &Entry) -> Result<(), DropReason> {
    if !entry.is_translated {
        return Ok(());
    }
    let (to, [of_addrs, of_ports]) = (&entry.translation, entry.csum_diffs);
    let is_udp = entry.key.proto == ipproto::UDP;
    by_family!(entry.key.is_v6, F => {
        let csum = start + F::L4 + ip::csum_offset(if is_udp { ipproto::UDP } else { ipproto::TCP });
        packet.replace_l4(csum, 0, of_addrs.into(), CsumChange::address(is_udp))?;
        if to.ports_be != entry.key.ports_be {
            packet.replace_l4(csum, 0, of_ports.into(), CsumChange::word(is_udp))?;
            packet.store_words(start + F::L4, &[to.ports_be])?;
        }
        F::store_addrs(Inner(packet, start), [&to.addrs[0], &to.addrs[1]])?;
        F::update_header(packet, start, of_addrs, entry.hops)
    })
}
