//! Lookups of published ports. For the packet programs the result is in the scratch map, until the
//! next lookup.

use core::ptr;
use swarm_common::Addr;
use swarm_common::maps::{NO_IPV4, NO_IPV6, PublishedKey, PublishedValue, ServiceKey};

use super::lookup::read;
use super::{ADDRESS_PORTS, PUBLISHED};
use crate::global::global;
use crate::scratch::{self, Slot};

/// What a port of this cluster leads to.
#[inline(always)]
pub fn published_port(proto: u8, port_be: u16) -> Option<&'static PublishedValue> {
    let place = scratch::get(Slot::Port)?;
    copy_published(proto, port_be, place).then_some(place)
}

#[global]
fn copy_published(proto: u8, port_be: u16, place: &mut PublishedValue) -> bool {
    let key = PublishedKey {
        port_be,
        proto,
        pad: 0,
    };
    // SAFETY: plain data; the element lives as long as its map.
    let copy = |entry| unsafe { ptr::copy_nonoverlapping(entry, place, 1) };
    read(|| PUBLISHED.get_ptr(&key), copy).is_some()
}

/// What a port leads to at one of the node's addresses.
#[inline(always)]
pub fn published_at(addr: &Addr, proto: u8, port_be: u16) -> Option<&'static PublishedValue> {
    let place = scratch::get(Slot::Port)?;
    copy_published_at(addr, proto, port_be, place).then_some(place)
}

/// The same into a place of the caller's. Returns whether the port is published there.
#[global]
pub fn copy_published_at(addr: &Addr, proto: u8, port_be: u16, place: &mut PublishedValue) -> bool {
    let key = ServiceKey {
        vni: 0,
        addr: *addr,
        port_be,
        proto,
        pad: 0,
    };
    // SAFETY: as in `copy_published`.
    let copy = |entry| unsafe { ptr::copy_nonoverlapping(entry, place, 1) };
    read(|| ADDRESS_PORTS.get_ptr(&key), copy).is_some()
        || (copy_published(proto, port_be, place)
            && place.service != 0
            && place.flags & if addr.is_v4() { NO_IPV4 } else { NO_IPV6 } == 0)
}

/// Whether a port is published, at any address. The last result of a lookup stays.
#[global]
pub fn is_published(proto: u8, port_be: u16) -> bool {
    PUBLISHED
        .get_ptr(&PublishedKey {
            port_be,
            proto,
            pad: 0,
        })
        .is_some()
}
