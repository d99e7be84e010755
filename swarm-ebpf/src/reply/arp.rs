//! Replies to ARP requests of tasks. The MAC address of an endpoint is computed from its IPv4
//! address.

use swarm_common::Addr;
use swarm_common::hdr::{ArpHdr, EthHdr, eth};
use swarm_common::maps::{EndpointKey, InterfaceValue, ServiceKey};
use swarm_common::verdict::{DropReason, Verdict};

use crate::ip::{Family, V4};
use crate::maps;
use crate::packet::Packet;

/// Replies to a request for an endpoint, a VIP or the gateway, not for the sender's own address
/// (that would break duplicate address detection); drops every other ARP.
#[inline(always)]
pub fn reply(packet: Packet, interface: &InterfaceValue) -> Result<Verdict, DropReason> {
    let request: ArpHdr = packet.load(eth::LEN)?;
    if !request.is_ipv4_request() {
        return Err(DropReason::Protocol);
    }
    let target = V4::widen(u32::from_ne_bytes(request.target));
    if target == interface.addr || !exists(interface, target) {
        return Err(DropReason::NoEndpoint);
    }
    let mac = V4::mac(target);
    packet.store(
        0,
        &EthHdr {
            dst: request.sender_mac,
            src: mac,
            ether_type_be: eth::ARP_BE,
        },
    )?;
    packet.store(eth::LEN, &request.reply(mac))?;
    Packet::redirect(packet.ifindex());
    Ok(Verdict::Arp)
}

#[inline(always)]
fn exists(interface: &InterfaceValue, addr: Addr) -> bool {
    let vni = interface.vni;
    addr == interface.gateway
        || maps::endpoint(&EndpointKey { vni, addr }).is_some()
        || maps::service(&ServiceKey {
            vni,
            addr,
            port_be: 0,
            proto: 0,
            pad: 0,
        })
        .is_some()
}
