//! A frame in a driver's memory, and why one is not sent on.

use aya_ebpf::bindings::xdp_md;
use aya_ebpf::helpers::bpf_xdp_adjust_head;
use core::ptr;
use swarm_common::hdr::{ENCAP_LEN, EthHdr};
use swarm_common::verdict::DropReason;

use crate::forward::xdp_cache::FastPath;
use crate::ip::{Family, Ip};
use crate::packet::{Bytes, Wire};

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
    /// First byte, and end of the linear part.
    #[inline(always)]
    fn bounds(self) -> (usize, usize) {
        // SAFETY: the kernel passes a valid context.
        let start = unsafe { (*self.context).data };
        // SAFETY: as above.
        let end = unsafe { (*self.context).data_end };
        (start as usize, end as usize)
    }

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

    #[inline(always)]
    pub(super) fn store<T: Wire>(self, offset: usize, value: &T) -> Result<(), NotSent> {
        let (start, end) = self.bounds();
        let at = start + offset;
        if at + size_of::<T>() > end {
            return Err(NotSent::Broken);
        }
        // SAFETY: inside the frame, as the verifier proves again; headers start at even addresses,
        // and `Wire` has no padding.
        unsafe { ptr::write(at as *mut T, *value) };
        Ok(())
    }

    /// Takes bytes away from the beginning, or adds some if negative.
    #[inline(always)]
    pub(super) fn adjust_head(self, bytes: i32) -> Result<(), NotSent> {
        // SAFETY: valid context.
        only_if((unsafe { bpf_xdp_adjust_head(self.context, bytes) }) == 0)
    }

    /// Addresses the frame to the next hop.
    #[inline(always)]
    pub(super) fn address_to(self, path: &FastPath) -> Result<(), NotSent> {
        let header = EthHdr {
            dst: path.dst,
            src: path.src,
            ether_type_be: Ip::ETHER_TYPE_BE,
        };
        self.store(0, &header)
    }
}

impl Bytes for Frame {
    #[inline(always)]
    fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        let (start, end) = self.bounds();
        let at = start + offset;
        if at + size_of::<T>() > end {
            return Err(DropReason::Truncated);
        }
        // SAFETY: inside the frame, as the verifier proves again; headers start at even addresses,
        // and `Wire` accepts any content.
        Ok(unsafe { ptr::read(at as *const T) })
    }
}

/// The packet that a VXLAN frame contains.
#[derive(Clone, Copy)]
pub(super) struct Inner(pub(super) Frame);

impl Bytes for Inner {
    #[inline(always)]
    fn load<T: Wire>(self, offset: usize) -> Result<T, DropReason> {
        self.0.load(ENCAP_LEN + offset)
    }
}
