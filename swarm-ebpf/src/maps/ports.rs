//! Lookups of published ports.

use aya_ebpf::btf_maps::lpm_trie::Key;
use swarm_abi::Addr;
use swarm_abi::maps::{
    ENDPOINT_FORMER_TARGETS, FORMER_TARGETS, NO_IPV4, NO_IPV6, PublishedKey, PublishedValue,
    ServiceKey, Traffic,
};

use super::{Endpoint, Side};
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

/// The port of a task to which a published port leads. `target_be` is that of the task's service.
#[inline(always)]
pub fn target_of(cx: &Context, task: &Endpoint, published_be: u16, target_be: u16) -> u16 {
    if task.flags & ENDPOINT_FORMER_TARGETS == 0 {
        return target_be;
    }
    former_target(cx, task.name_be(), published_be, target_be)
}

#[global]
fn former_target(cx: &Context, backend_be: u32, published_be: u16, target_be: u16) -> u16 {
    let port = Traffic {
        policy: FORMER_TARGETS,
        peer: backend_be,
        pad: 0,
        proto: cx.tuple.proto,
        port_be: published_be,
    };
    let former = cx.side().policy_rule(&Key::new(Traffic::BITS, port));
    former.map_or(target_be, |former| former.rule as u16)
}
