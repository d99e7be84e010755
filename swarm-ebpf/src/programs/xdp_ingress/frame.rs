//! A frame in a driver's memory, and why one is not sent on.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::bpf_xdp_adjust_head;
use swarm_abi::Addr;
use swarm_abi::verdict::DropReason;

use crate::global::{Argument, global};
use crate::ip;
use crate::packet::{Bytes, Inner, Parsed};
use crate::route::{self, Peer, PeerRoute};
use crate::scratch::Context;

/// Why a frame is not sent on.
pub(super) enum NotSent {
    ToKernel,
    /// Its headers could not be written after room had been made for them. Cannot happen, but the
    /// verifier wants a reply.
    Broken,
}

impl From<DropReason> for NotSent {
    #[inline(always)]
    fn from(_: DropReason) -> Self {
        Self::ToKernel
    }
}

/// Passes a frame on to the kernel unless something holds.
#[inline(always)]
pub(super) fn only_if(holds: bool) -> Result<(), NotSent> {
    if holds {
        Ok(())
    } else {
        Err(NotSent::ToKernel)
    }
}

/// A frame in the driver's memory.
#[derive(Clone, Copy)]
pub(super) struct Frame {
    pub(super) context: *mut xdp_md,
}

impl Frame {
    /// Length of the linear part, which is the whole frame unless it is a jumbo frame.
    #[inline(always)]
    pub(super) fn len(self) -> u32 {
        let (start, end) = self.bounds();
        (end - start) as u32
    }

    #[inline(always)]
    pub(super) fn ifindex(self) -> u32 {
        // SAFETY: the kernel passes a valid context.
        unsafe { (*self.context).ingress_ifindex }
    }

    /// Takes bytes away from the beginning, or adds some if negative.
    #[inline(always)]
    pub(super) fn adjust_head(self, bytes: i32) -> Result<(), NotSent> {
        // SAFETY: valid context.
        only_if((unsafe { bpf_xdp_adjust_head(self.context, bytes) }) == 0)
    }
}

/// Parses a frame, or the one inside of its VXLAN.
#[global(parse_frame)]
pub(super) fn parse(frame: Frame, is_inner: bool, parsed: &mut Parsed) -> Result<(), DropReason> {
    let bytes = Inner(frame, if is_inner { ip::encap_len() } else { 0 });
    if ip::parse_segment(bytes, parsed).is_some() {
        return Ok(());
    }
    let is_v6 = if is_inner {
        ip::is_inner_v6(bytes)
    } else {
        ip::is_v6(bytes)
    };
    ip::parse_bytes(bytes, is_v6?, parsed)
}

impl Bytes for Frame {
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        // SAFETY: the kernel passes a valid context.
        let start = unsafe { (*self.context).data };
        // SAFETY: as above.
        let end = unsafe { (*self.context).data_end };
        (start as usize, end as usize)
    }
}

impl Argument for Frame {
    type Raw = *mut xdp_md;

    #[inline(always)]
    fn into_raw(self) -> Self::Raw {
        self.context
    }

    #[inline(always)]
    unsafe fn from_raw(context: Self::Raw) -> Option<Self> {
        Some(Self { context })
    }
}

/// The route to another node.
#[inline(always)]
pub(super) fn route_to_node(
    cx: &Context,
    frame: Frame,
    node: &Addr,
) -> Result<PeerRoute, DropReason> {
    route::to_node_by(cx, node, |peer| refresh_route(cx, frame, node, peer))
}

/// The same after a new lookup.
#[inline(always)]
pub(super) fn current_route_to_node(
    cx: &Context,
    frame: Frame,
    node: &Addr,
) -> Result<PeerRoute, DropReason> {
    let mut peer = route::to_node_by(cx, node, |_| Ok(()))?;
    refresh_route(cx, frame, node, &mut peer)?;
    Ok(peer)
}

#[global(xdp_refresh_route)]
fn refresh_route(
    cx: &Context,
    frame: Frame,
    node: &Addr,
    peer: &mut Peer,
) -> Result<(), DropReason> {
    route::refresh(cx, frame.context.cast(), node, peer)
}
