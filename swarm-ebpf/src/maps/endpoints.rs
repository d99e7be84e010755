//! Lookups of endpoints and interfaces for the packet programs. The results are in the
//! context, each until the next lookup of its kind.

use core::ops::Deref;
use swarm_abi::maps::{
    ENDPOINT_IPV6_ONLY, EndpointKey, EndpointValue, InterfaceKey, InterfaceValue,
};
use swarm_abi::{Addr, mac};

use crate::global::global;
use crate::scratch::{self, Context, Slot};

/// An entry of `endpoints`.
#[repr(C)]
pub struct Endpoint {
    pub key: EndpointKey,
    pub value: EndpointValue,
}

impl Deref for Endpoint {
    type Target = EndpointValue;

    #[inline(always)]
    fn deref(&self) -> &EndpointValue {
        &self.value
    }
}

impl Endpoint {
    /// Its address in a family, or [`Addr::NONE`]. See [`Self::has`].
    #[inline(always)]
    pub fn addr(&self, is_v6: bool) -> &Addr {
        if self.key.addr.is_v4() == is_v6 {
            &self.value.other
        } else {
            &self.key.addr
        }
    }

    /// Whether it takes packets of a family.
    #[inline(always)]
    pub fn has(&self, is_v6: bool) -> bool {
        if is_v6 {
            !self.addr(true).is_none()
        } else {
            self.flags & ENDPOINT_IPV6_ONLY == 0
        }
    }

    /// The IPv4 address by which backends name it, network byte order.
    #[inline(always)]
    pub fn name_be(&self) -> u32 {
        let [_, _, name @ ..] = self.mac;
        u32::from_ne_bytes(name)
    }

    /// Whether it is on this node.
    #[inline(always)]
    pub fn is_local(&self) -> bool {
        self.node.is_none()
    }
}

/// The endpoint with an address. A link-local one finds the entry for IPv4, from which it follows.
#[inline(always)]
pub fn endpoint(cx: Context, vni: u32, addr: &Addr) -> Option<&'static Endpoint> {
    find_endpoint(cx, vni, addr).then(|| last_endpoint(cx))
}

/// The result of the last lookup, which must have succeeded.
#[inline(always)]
pub fn last_endpoint(cx: Context) -> &'static Endpoint {
    cx.get(Slot::Endpoint)
}

#[global]
fn find_endpoint(cx: Context, vni: u32, addr: &Addr) -> bool {
    let Some(Endpoint { key, value }) = Context::look_up().map(|cx| cx.get(Slot::Endpoint)) else {
        return false;
    };
    key.vni = vni;
    match mac::link_local_owner(addr) {
        Some(name) => key.addr = Addr::v4(name),
        None => key.addr = *addr,
    }
    let found = cx.side().endpoint(key);
    found.map(|found| scratch::copy(value, found)).is_some()
}

/// The endpoint that a MAC address names.
#[inline(always)]
pub fn endpoint_named(cx: Context, vni: u32, mac: [u8; 6]) -> Option<&'static Endpoint> {
    endpoint(cx, vni, &Addr::v4(mac::address(mac)?))
}

/// Whether there is such an endpoint. The last result of [`endpoint`] stays.
#[global]
pub fn has_endpoint(cx: Context, vni: u32, addr: &Addr) -> bool {
    (cx.side().endpoint(&EndpointKey { vni, addr: *addr })).is_some()
}

/// The host's end of the veth of the endpoint with this IPv4 address. The last result of
/// [`endpoint`] stays.
#[global]
pub fn endpoint_interface(cx: Context, vni: u32, name_be: u32) -> Option<u32> {
    let addr = Addr::from_be32(name_be);
    Some(cx.side().endpoint(&EndpointKey { vni, addr })?.ifindex)
}

/// The result of the last call of [`sender`], which must have succeeded.
#[inline(always)]
pub fn last_sender(cx: Context) -> &'static InterfaceValue {
    cx.get(Slot::Sender)
}

/// The interface through which the current packet has come.
#[inline(always)]
pub fn sender(cx: Context, ifindex: u32, is_v6: bool) -> Option<&'static InterfaceValue> {
    interface_in(cx, Slot::Sender, ifindex, is_v6)
}

/// Another interface.
#[inline(always)]
pub fn interface(cx: Context, ifindex: u32, is_v6: bool) -> Option<&'static InterfaceValue> {
    interface_in(cx, Slot::Interface, ifindex, is_v6)
}

#[inline(always)]
fn interface_in(
    cx: Context,
    slot: Slot,
    ifindex: u32,
    is_v6: bool,
) -> Option<&'static InterfaceValue> {
    let place = cx.get(slot);
    find_interface(cx, ifindex, is_v6, place).then_some(place)
}

#[global]
fn find_interface(cx: Context, ifindex: u32, is_v6: bool, place: &mut InterfaceValue) -> bool {
    let found = cx.side().interface(&InterfaceKey::new(ifindex, is_v6));
    found.map(|found| scratch::copy(place, found)).is_some()
}
