//! Lookups of endpoints and interfaces for the packet programs.

use core::ops::Deref;
use swarm_abi::maps::{
    ENDPOINT_IPV6_ONLY, EndpointKey, EndpointValue, InterfaceKey, InterfaceValue,
};
use swarm_abi::{Addr, mac};

use crate::global::global;
use crate::scratch::Context;

/// A value of `endpoints`.
#[repr(transparent)]
pub struct Endpoint {
    value: EndpointValue,
}

impl Deref for Endpoint {
    type Target = EndpointValue;

    #[inline(always)]
    fn deref(&self) -> &EndpointValue {
        &self.value
    }
}

impl Endpoint {
    /// Its address in a family, if it was found by this IPv4 address. See [`Self::has`].
    #[inline(always)]
    pub fn addr(&self, name_be: u32, is_v6: bool) -> Addr {
        if is_v6 {
            self.other
        } else {
            Addr::from_be32(name_be)
        }
    }

    /// Whether it takes packets of a family.
    #[inline(always)]
    pub fn has(&self, is_v6: bool) -> bool {
        if is_v6 {
            !self.other.is_none()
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
#[inline(never)]
pub fn endpoint(cx: &Context, vni: u32, addr: &Addr) -> Option<&'static Endpoint> {
    let mut key = EndpointKey { vni, addr: *addr };
    if let Some(name) = mac::link_local_owner(addr) {
        key.addr = Addr::v4(name);
    }
    let value = cx.side().endpoint(&key)?;
    // SAFETY: `Endpoint` is transparent.
    Some(unsafe { &*core::ptr::from_ref(value).cast() })
}

/// The endpoint with an IPv4 address, network byte order.
#[inline(never)]
pub fn endpoint_v4(cx: &Context, vni: u32, name_be: u32) -> Option<&'static Endpoint> {
    let addr = Addr::from_be32(name_be);
    let value = cx.side().endpoint(&EndpointKey { vni, addr })?;
    // SAFETY: `Endpoint` is transparent.
    Some(unsafe { &*core::ptr::from_ref(value).cast() })
}

/// The endpoint that a MAC address names.
#[inline(always)]
pub fn endpoint_named(cx: &Context, vni: u32, mac: [u8; 6]) -> Option<&'static Endpoint> {
    endpoint_v4(cx, vni, u32::from_ne_bytes(mac::address(mac)?))
}

/// Whether there is such an endpoint.
#[global]
pub fn has_endpoint(cx: &Context, vni: u32, addr: &Addr) -> bool {
    (cx.side().endpoint(&EndpointKey { vni, addr: *addr })).is_some()
}

/// The task or node behind a veth.
#[inline(never)]
pub fn interface(cx: &Context, ifindex: u32, is_v6: bool) -> Option<&'static InterfaceValue> {
    cx.side().interface(&InterfaceKey::new(ifindex, is_v6))
}
