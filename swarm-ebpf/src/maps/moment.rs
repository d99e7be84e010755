//! What a packet program reads once, before anything else: the clock, the state of the agent's
//! tables, and whether tracing is on.

use aya_ebpf::helpers::bpf_ktime_get_coarse_ns;
use swarm_abi::maps::Meta;

use super::tables::{META, read_flips};
use super::{HINTS, TRACED};
use crate::scratch::Context;
use crate::scratch::Side;
use crate::shared::{SharedMap, load};

/// Begins a packet. Every packet program calls this first.
///
/// # Safety
///
/// See [`Context::look_up`].
#[inline(always)]
pub unsafe fn begin_packet<'a>() -> Option<&'a mut Context> {
    // SAFETY: the caller's.
    let cx = unsafe { Context::look_up() }?;
    let (moment, meta) = (&mut cx.moment, META.shared(0)?);
    moment.flips = read_flips(meta);
    // The agent clears a flag one grace period before it publishes what the flag would hide, so the
    // order of these two loads does not matter.
    moment.flags = load!(meta.flags);
    // SAFETY: no arguments.
    moment.now_ns = unsafe { bpf_ktime_get_coarse_ns() };
    moment.now_s = (moment.now_ns / 1_000_000_000) as u32;
    let hints = HINTS.shared(0)?;
    let changes = moment.flips.wrapping_add(load!(hints.mtu_changes));
    moment.stamp = changes.wrapping_add((moment.now_ns >> 27) as u32);
    let traced = TRACED.shared(0)?;
    moment.is_traced = load!(traced.wanted) != 0;
    Some(cx)
}

impl Context {
    /// Nanoseconds of the monotonic clock, as of the kernel's last tick.
    #[inline(always)]
    pub fn now_ns(&self) -> u64 {
        self.moment.now_ns
    }

    /// Seconds of that clock.
    #[inline(always)]
    pub fn now_s(&self) -> u32 {
        self.moment.now_s
    }

    /// [`Meta::flips`].
    #[inline(always)]
    pub fn flips(&self) -> u32 {
        self.moment.flips
    }

    /// The copy of the tables that the packet reads.
    #[inline(always)]
    pub fn side(&self) -> Side {
        Side::of(self.flips())
    }

    /// The stamp of what is cached about routes and flows. It changes with the agent's tables, with
    /// a path MTU, and every 134 ms: it is the sum of three counters that only rise.
    #[inline(always)]
    pub fn stamp(&self) -> u32 {
        self.moment.stamp
    }

    /// The stamp of what follows from the tables alone. It changes with them, and every 4.3 s in
    /// case they were changed by hand.
    #[inline(always)]
    pub fn table_stamp(&self) -> u32 {
        self.flips().wrapping_add((self.now_ns() >> 32) as u32 + 1)
    }

    /// Whether the host may have an IPsec policy.
    #[inline(always)]
    pub fn has_ipsec(&self) -> bool {
        self.moment.flags & Meta::NO_IPSEC == 0
    }

    /// See [`Meta::CONVERTING`].
    #[inline(always)]
    pub fn is_converting(&self) -> bool {
        self.moment.flags & Meta::CONVERTING != 0
    }

    /// See [`Meta::INGRESS_ADDRESS`].
    #[inline(always)]
    pub fn has_ingress_address(&self) -> bool {
        self.moment.flags & Meta::INGRESS_ADDRESS != 0
    }

    /// Whether tracing is on.
    #[inline(always)]
    pub fn is_traced(&self) -> bool {
        self.moment.is_traced
    }
}
