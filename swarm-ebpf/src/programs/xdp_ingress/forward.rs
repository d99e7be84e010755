//! A client's packet to a published port: on to the backend node.

use core::ffi::c_void;

use swarm_abi::maps::INGRESS_FORWARD_VNI;
use swarm_abi::verdict::Verdict;

use super::frame::{self, Frame, NotSent};
use crate::conntrack::{self, Kind};
use crate::global::global;
use crate::ip;
use crate::nat::mesh::port;
use crate::nat::mesh::relay::{self, Backend, Hook};
use crate::packet::Bytes;
use crate::route::Route;
use crate::scratch::Context;

#[inline(always)]
pub(super) fn forward(cx: &mut Context, frame: Frame) -> Result<Verdict, NotSent> {
    if ip::parse_segment(frame, &mut cx.parsed).is_none() {
        ip::parse_bytes(frame, ip::is_v6(frame)?, &mut cx.parsed)?;
    }
    let port = port::of_packet(cx).ok_or(NotSent::ToKernel)?;
    conntrack::locate(cx, Kind::Port, INGRESS_FORWARD_VNI);
    let relayed = relay::relay(cx, frame, &port).ok_or(NotSent::ToKernel)?;
    frame.adjust_head(-(ip::encap_len() as i32))?;
    (relayed.write_headers(cx, frame))
        .and_then(|()| frame.store(0, &relayed.backend.route.ethernet))
        .map_err(|_| NotSent::Broken)?;
    Ok(Verdict::PublishedForward)
}

impl Hook for Frame {
    #[inline(always)]
    fn context(self) -> *mut c_void {
        self.context.cast()
    }

    #[inline(always)]
    fn ifindex(self) -> u32 {
        self.ifindex()
    }

    #[inline(always)]
    fn len(self) -> u32 {
        self.len()
    }

    #[inline(always)]
    fn describe(self, cx: &Context, backend: &mut Backend) {
        describe(cx, self, backend);
    }

    #[inline(always)]
    fn awaits_neighbour(self, route: &Route) -> bool {
        route.has_macs == 0 && route.ifindex == self.ifindex()
    }

    /// XDP sends a frame back through its own interface only.
    #[inline(always)]
    fn can_send(self, cx: &Context, backend: &Backend) -> bool {
        let route = &backend.route;
        u32::from(cx.ip_len) <= backend.mtu
            && route.has_macs != 0
            && route.ifindex == self.ifindex()
    }
}

#[global(xdp_describe_backend)]
fn describe(cx: &Context, frame: Frame, backend: &mut Backend) {
    relay::describe(cx, backend, |node| {
        frame::current_route_to_node(cx, frame, node)
    });
}
