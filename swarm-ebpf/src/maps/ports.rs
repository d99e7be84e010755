//! Lookups of published ports.

use swarm_abi::Addr;
use swarm_abi::maps::{NO_IPV4, NO_IPV6, PublishedKey, PublishedValue, ServiceKey};

use super::Side;
use crate::global::global;
use crate::scratch::Context;

/// The entry of a port in `published`.
#[inline(always)]
pub fn port_on(side: Side, proto: u8, port_be: u16) -> Option<&'static PublishedValue> {
    side.published(&PublishedKey {
        port_be,
        proto,
        pad: 0,
    })
}

/// What a port of this cluster leads to.
#[inline(never)]
pub fn published_port(cx: &Context, proto: u8, port_be: u16) -> Option<&'static PublishedValue> {
    port_on(cx.side(), proto, port_be)
}

/// What a port leads to at one of the node's addresses.
#[inline(always)]
pub fn published_at(
    cx: &Context,
    addr: &Addr,
    proto: u8,
    port_be: u16,
) -> Option<&'static PublishedValue> {
    published_on(cx.side(), addr, proto, port_be)
}

/// The same without a context.
#[inline(never)]
pub fn published_on(
    side: Side,
    addr: &Addr,
    proto: u8,
    port_be: u16,
) -> Option<&'static PublishedValue> {
    let key = ServiceKey {
        vni: 0,
        addr: *addr,
        port_be,
        proto,
        pad: 0,
    };
    let other_family = if addr.is_v4() { NO_IPV4 } else { NO_IPV6 };
    side.address_port(&key).or_else(|| {
        let port = port_on(side, proto, port_be);
        port.filter(|port| port.service != 0 && port.flags & other_family == 0)
    })
}

/// Whether a port is published, at any address.
#[global]
pub fn is_published(cx: &Context, proto: u8, port_be: u16) -> bool {
    port_on(cx.side(), proto, port_be).is_some()
}
