//! Replies to echo requests for a network's gateway, which has no host of its own.

use swarm_common::hdr::EthHdr;
use swarm_common::maps::InterfaceValue;
use swarm_common::verdict::{DropReason, Verdict};

use crate::ip::{Family, Ip};
use crate::packet::{Packet, Parsed};

/// Turns an echo request into its reply and sends it back.
#[inline(always)]
pub fn reply(
    packet: Packet,
    parsed: &Parsed,
    interface: &InterfaceValue,
) -> Result<Verdict, DropReason> {
    Ip::write_echo_reply(packet, parsed)?;
    packet.store(
        0,
        &EthHdr {
            dst: interface.mac,
            src: Ip::mac(interface.gateway),
            ether_type_be: Ip::ETHER_TYPE_BE,
        },
    )?;
    Packet::redirect(packet.ifindex());
    Ok(Verdict::Echo)
}
