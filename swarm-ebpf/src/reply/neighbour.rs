//! ARP and neighbour discovery (RFC 4861) of tasks. No such packet reaches another task: the
//! program replies for every endpoint, VIP and gateway, and tells the agent of announcements.

use swarm_abi::hdr::{ArpHdr, EthHdr, eth, icmp, icmpv6, ipproto, ipv4, ipv6};
use swarm_abi::maps::{Announcement, InterfaceValue, ServiceValue};
use swarm_abi::verdict::{DropReason, Verdict};
use swarm_abi::{Addr, csum, mac};

use crate::global::{Outcome, global};
use crate::ip::{self, Family, V6};
use crate::maps::{self, ANNOUNCEMENTS};
use crate::packet::{Bytes, L3, Packet};
use crate::rate_limit;
use crate::scratch::Context;

/// The offset of the target address in a solicitation or an advertisement.
pub(super) const TARGET: usize = V6::L4 + icmp::LEN;
/// The flags of an advertisement.
const ROUTER: u8 = 0x80;
pub(super) const SOLICITED: u8 = 0x40;
const OVERRIDE: u8 = 0x20;

/// Replies to a request, but not for the sender's own address (that would break duplicate address
/// detection).
#[global(reply_to_arp)]
pub fn arp(cx: &Context, packet: Packet, interface: &InterfaceValue) -> Outcome {
    let request: ArpHdr = packet.load(eth::LEN)?;
    if request.sender == request.target {
        return announce(cx, packet);
    }
    if !request.is_ipv4_request() {
        return Err(DropReason::Protocol);
    }
    let target = Addr::v4(request.target);
    // A probe asks whether an address is free (RFC 5227).
    if !is_neighbour(cx, packet, interface, &target, request.sender == [0; 4]) {
        return Err(DropReason::NoEndpoint);
    }
    send_arp_reply(packet, &request, mac::of(request.target))
}

/// Turns a request into its reply and sends it back.
#[inline(always)]
pub(super) fn send_arp_reply(packet: Packet, request: &ArpHdr, mac: [u8; 6]) -> Outcome {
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

/// Whether another party than the sender has an address. A socket whose connection failover has moved
/// still sends to its first backend, also after that is gone. So a task with such sockets gets a reply
/// for every address of its subnet, and `tc_task_ingress` reports the unused ones as unreachable.
#[global]
fn is_neighbour(
    cx: &Context,
    packet: Packet,
    interface: &InterfaceValue,
    addr: &Addr,
    is_probe: bool,
) -> bool {
    match maps::endpoint(cx, interface.vni, addr) {
        Some(endpoint) => *addr != interface.addr && endpoint.ifindex != packet.ifindex(),
        None => {
            *addr == interface.gateway
                || maps::service_at(cx, interface.vni, addr, &mut ServiceValue::default())
                || (!is_probe
                    && maps::has_moved_sockets(packet.ifindex())
                    && maps::is_on_link(addr, interface))
        }
    }
}

/// Whether a packet is one of neighbour discovery.
#[inline(always)]
pub fn is_discovery(cx: &Context) -> bool {
    cx.is_v6 && (icmpv6::ROUTER_SOLICITATION..=icmpv6::REDIRECT).contains(&cx.icmp_kind)
}

/// Handles such a packet.
#[global(reply_to_discovery)]
pub fn discovery(cx: &mut Context, packet: Packet, interface: &InterfaceValue) -> Outcome {
    match cx.icmp_kind {
        icmpv6::ROUTER_ADVERTISEMENT | icmpv6::REDIRECT => Err(DropReason::RouterAdvertisement),
        // Without a source it is duplicate address detection, which an address that moves here from
        // another task has to pass.
        icmpv6::NEIGHBOUR_SOLICITATION if !cx.tuple.src.is_none() => {
            advertise(cx, packet, interface)
        }
        _ => announce(cx, packet),
    }
}

/// Replies to a solicitation.
#[inline(always)]
fn advertise(cx: &mut Context, packet: Packet, interface: &InterfaceValue) -> Outcome {
    if cx.fragment {
        return Err(DropReason::Fragment);
    }
    packet.read_words(TARGET, &mut cx.other.tuple.dst.words_be)?;
    let target = &cx.other.tuple.dst;
    if target.is_v4() || !is_neighbour(cx, packet, interface, target, false) {
        return Err(DropReason::NoEndpoint);
    }
    // A task that is a router is known by the MAC address of its IPv4 address.
    let mac = match maps::endpoint(cx, interface.vni, target) {
        Some(found) => {
            mac::link_local_owner(target).map_or_else(|| mac::of_addr(&found.other), mac::of)
        }
        None => mac::of_addr(target),
    };
    let flags = SOLICITED
        | if *target == interface.gateway {
            ROUTER
        } else {
            0
        };
    send_advertisement(cx, packet, target, mac, flags)
}

/// Turns a solicitation into its advertisement and sends it back.
#[inline(always)]
pub(super) fn send_advertisement(
    cx: &Context,
    packet: Packet,
    target: &Addr,
    mac: [u8; 6],
    flags: u8,
) -> Outcome {
    const LEN: u16 = icmpv6::NEIGHBOUR_LEN as u16;
    /// Type and length of the option "target link-layer address".
    const OPTION: [u8; 2] = [2, 1];
    packet.resize((V6::L4 + icmpv6::NEIGHBOUR_LEN) as u32)?;
    packet.make_linear(V6::L4 + icmpv6::NEIGHBOUR_LEN);
    packet.store(0, &packet.load::<[u8; 6]>(6)?)?;
    packet.store(6, &mac)?;
    let ends = [target, &cx.tuple.src];
    ip::write_header(packet, ends, ipproto::ICMPV6, LEN, icmpv6::NEIGHBOUR_HOPS)?;
    let flags = flags | OVERRIDE;
    let [first, second, rest @ ..] = mac;
    let header =
        [[icmpv6::NEIGHBOUR_ADVERTISEMENT, 0, 0, 0], [flags, 0, 0, 0]].map(u32::from_ne_bytes);
    let option = [[OPTION[0], OPTION[1], first, second], rest].map(u32::from_ne_bytes);
    packet.store_words(V6::L4, &header)?;
    packet.store_words(TARGET + 16, &option)?;
    let rest = Addr {
        words_be: [header[0], header[1], option[0], option[1]],
    };
    let sum = ip::pseudo_header(ends[0], ends[1], ipproto::ICMPV6, LEN)
        + csum::of_addr(target)
        + csum::of_addr(&rest);
    packet.store(V6::L4 + icmp::CSUM_OFFSET, &!csum::fold(sum))?;
    Packet::redirect(packet.ifindex());
    Ok(Verdict::Neighbour)
}

/// Whether a packet that was not parsed for this reason is one of IGMP or MLD, which have a router
/// alert option.
#[inline(always)]
pub fn is_group_report(packet: Packet, reason: DropReason) -> bool {
    let byte = |offset| packet.load::<u8>(L3 + offset);
    (reason == DropReason::IpOptions && byte(ipv4::PROTO_OFFSET) == Ok(ipproto::IGMP))
        || (reason == DropReason::ExtensionHeader
            && byte(ipv6::NEXT_OFFSET) == Ok(ipproto::HOP_BY_HOP)
            && byte(ipv6::LEN) == Ok(ipproto::ICMPV6)
            && byte(ipv6::DST_OFFSET) == Ok(0xff))
}

/// Has the agent look at the sender's groups and addresses.
#[global]
pub fn announce(cx: &Context, packet: Packet) -> Outcome {
    /// As so many copies of a multicast packet.
    const COST: u32 = 100;
    let ifindex = packet.ifindex();
    if !rate_limit::admits_multicast(cx, ifindex, COST) {
        return Err(DropReason::MulticastRate);
    }
    if let Some(mut slot) = ANNOUNCEMENTS.reserve(0) {
        slot.write(Announcement { ifindex });
        slot.submit(0);
    }
    Ok(Verdict::Announcement)
}
