//! The record of a published port at one of the node's addresses.

use swarm_abi::Addr;
use swarm_abi::hdr::ipproto;
use swarm_abi::maps::PublishedValue;

use crate::global::global;
use crate::maps::Record;
use crate::maps::{self, Records};
use crate::scratch::Guard;
use crate::scratch::{self, Context};
use crate::{ip, policy};

/// All that a client's packet needs to know of its port.
#[repr(C)]
pub struct Port {
    stamp: u32,
    /// The port and the protocol.
    key: u32,
    addr: Addr,
    pub published: PublishedValue,
    /// Whether its clients have to be looked up: an allow list, a ban or an IPsec policy may apply,
    /// or it is one of UDP, whose sources are checked against other ports.
    pub has_checks: bool,
    /// The address and the mask of the ingress network, in which no client is.
    pub ingress: [Addr; 2],
}

// SAFETY: integers and booleans, and the only type of this range.
unsafe impl Record for Port {
    const RANGE: Records = Records::PORTS;
}

/// The port that the packet is for, if the node serves it at that address.
#[inline(always)]
pub fn of_packet(cx: &Context) -> Option<Guard<'static, Port>> {
    if cx.is_later_fragment || !matches!(cx.tuple.proto, ipproto::TCP | ipproto::UDP) {
        return None;
    }
    let key = ip::word(cx.tuple.dport_be, cx.tuple.proto.into());
    let mut port = Port::at(key ^ cx.tuple.dst.words_be[3].swap_bytes())?;
    let is_current = port.stamp == cx.table_stamp() && port.key == key && port.addr == cx.tuple.dst;
    (is_current || describe(cx, key, &mut port)).then_some(port)
}

/// Fills the record. One of a port that is not served stays as it is, so the host's own traffic
/// displaces nothing.
#[global(describe_port)]
fn describe(cx: &Context, key: u32, port: &mut Port) -> bool {
    let (tuple, side) = (&cx.tuple, cx.side());
    let is_served = maps::port_on(side, tuple.proto, tuple.dport_be).is_some()
        && maps::is_local_address(cx, &tuple.dst);
    let Some(published) = is_served
        .then(|| maps::published_on(side, &tuple.dst, tuple.proto, tuple.dport_be))
        .flatten()
    else {
        return false;
    };
    scratch::copy(&mut port.published, published);
    (port.stamp, port.key) = (cx.table_stamp(), key);
    scratch::copy(&mut port.addr, &tuple.dst);
    port.has_checks = port.published.allow_list != 0
        || policy::has_bans()
        || cx.has_ipsec()
        || tuple.proto == ipproto::UDP;
    if let Some(own) = maps::host_interface(cx, cx.is_v6) {
        scratch::copy(&mut port.ingress[0], &own.addr);
        scratch::copy(&mut port.ingress[1], &own.netmask);
    } else {
        port.ingress[0].words_be = [0; 4];
        port.ingress[1].words_be = [u32::MAX; 4];
    }
    true
}
