//! Replies to echo requests for the addresses that no host has: gateways and ingress addresses.

use swarm_abi::hdr::{EthHdr, icmp, icmpv6};
use swarm_abi::mac;
use swarm_abi::maps::InterfaceValue;
use swarm_abi::verdict::Verdict;

use crate::global::{Outcome, global};
use crate::ip::{self, Family, by_family};
use crate::packet::{Bytes, CsumChange, Packet};
use crate::scratch::Context;

/// Replies to a task for its gateway.
#[global(reply_to_echo)]
pub fn reply(cx: &Context, packet: Packet, interface: &InterfaceValue) -> Outcome {
    send_back(cx, packet, interface.mac, mac::of_addr(&interface.gateway))
}

/// Turns an echo request into its reply, with these MAC addresses, and sends it back.
#[inline(always)]
pub(super) fn send_back(cx: &Context, packet: Packet, dst: [u8; 6], src: [u8; 6]) -> Outcome {
    let from: u16 = packet.load(cx.l4())?;
    let to = u16::from_ne_bytes([
        if cx.is_v6 {
            icmpv6::ECHO_REPLY
        } else {
            icmp::ECHO_REPLY
        },
        0,
    ]);
    packet.replace_l4(
        cx.l4() + icmp::CSUM_OFFSET,
        from.into(),
        to.into(),
        CsumChange::word(false),
    )?;
    packet.store(cx.l4(), &to)?;
    // Swapping the addresses leaves every sum as it is.
    by_family!(cx.is_v6, F => F::store_addrs(packet, [&cx.tuple.dst, &cx.tuple.src]))?;
    let header = EthHdr {
        dst,
        src,
        ether_type_be: ip::ether_type_be(cx.is_v6),
    };
    packet.store(0, &header)?;
    Packet::redirect(packet.ifindex());
    Ok(Verdict::Echo)
}
