//! Sockets: the address in a socket call, lookups of the host's sockets, and what is kept with a
//! task's.

pub mod sk_lookup;
mod sock_addr;
pub mod state;
pub mod tcp;

pub use self::sock_addr::SockAddr;

/// Nanoseconds of the monotonic clock, for a socket program. A packet has them in its context.
#[inline(always)]
pub fn now_ns() -> u64 {
    // SAFETY: no arguments.
    unsafe { aya_ebpf::helpers::bpf_ktime_get_coarse_ns() }
}

/// Seconds of that clock.
#[inline(always)]
pub fn now_s() -> u32 {
    (now_ns() / 1_000_000_000) as u32
}
