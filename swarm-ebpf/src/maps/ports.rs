//! Lookups of published ports. For the packet programs the result is in the context, until the
//! next lookup.

use swarm_abi::Addr;
use swarm_abi::maps::{NO_IPV4, NO_IPV6, PublishedKey, PublishedValue, ServiceKey};

use super::Side;
use crate::global::global;
use crate::scratch::{self, Context, Slot};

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
#[inline(always)]
pub fn published_port(cx: Context, proto: u8, port_be: u16) -> Option<&'static PublishedValue> {
    let place = cx.get(Slot::Port);
    copy_published(cx, proto, port_be, place).then_some(place)
}

#[global]
fn copy_published(cx: Context, proto: u8, port_be: u16, place: &mut PublishedValue) -> bool {
    let found = port_on(cx.side(), proto, port_be);
    found.map(|found| scratch::copy(place, found)).is_some()
}

/// What a port leads to at one of the node's addresses.
#[inline(always)]
pub fn published_at(
    cx: Context,
    addr: &Addr,
    proto: u8,
    port_be: u16,
) -> Option<&'static PublishedValue> {
    let place = cx.get(Slot::Port);
    copy_published_at(cx.side(), addr, proto, port_be, place).then_some(place)
}

/// The same into a place of the caller's. Returns whether the port is published there.
#[global]
pub fn copy_published_at(
    side: Side,
    addr: &Addr,
    proto: u8,
    port_be: u16,
    place: &mut PublishedValue,
) -> bool {
    let key = ServiceKey {
        vni: 0,
        addr: *addr,
        port_be,
        proto,
        pad: 0,
    };
    let other_family = if addr.is_v4() { NO_IPV4 } else { NO_IPV6 };
    let found = side.address_port(&key).or_else(|| {
        let port = port_on(side, proto, port_be);
        port.filter(|port| port.service != 0 && port.flags & other_family == 0)
    });
    found.map(|found| scratch::copy(place, found)).is_some()
}

/// Whether a port is published, at any address. The last result of a lookup stays.
#[global]
pub fn is_published(cx: Context, proto: u8, port_be: u16) -> bool {
    port_on(cx.side(), proto, port_be).is_some()
}
