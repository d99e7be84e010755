//! What each backend of a service gets, and how quickly it accepts connections. The node that
//! balances a flow counts it.

use aya_ebpf::btf_maps::Array;
use aya_ebpf::helpers::bpf_ktime_get_ns;
use aya_ebpf::macros::btf_map;

use swarm_abi::hdr::tcp;
use swarm_abi::maps::{ServiceStats, ServiceStatsKey};

use crate::global::global;
use crate::maps::SERVICE_STATS;
use crate::scratch::Context;

/// A SYN that waits for its reply.
struct Handshake {
    of: ServiceStatsKey,
    seq: u32,
    /// Nanoseconds of the monotonic clock; 0 once the SYN+ACK has arrived.
    sent_ns: u64,
}

/// Slots for waiting SYNs. One that loses its slot to another is not timed.
const SLOTS: u32 = 4096;

/// All CPUs share it, because the reply may arrive on any of them.
#[btf_map(name = "handshakes")]
static HANDSHAKES: Array<Handshake, { SLOTS as usize }> = Array::new();

/// A static, because the callers' stacks have no room for it.
static ZERO: ServiceStats = ServiceStats::ZERO;

/// The key for the backend with this MAC address.
#[inline(always)]
pub fn key(service: u32, [_, _, address @ ..]: [u8; 6]) -> ServiceStatsKey {
    ServiceStatsKey {
        service,
        backend_be: u32::from_ne_bytes(address),
    }
}

#[inline(always)]
fn count(key: ServiceStatsKey, change: impl FnOnce(&mut ServiceStats)) {
    let stats = SERVICE_STATS.get_ptr_mut(&key).or_else(|| {
        // This fails if another CPU was faster, or if the map is full. In that case the backend has
        // no statistics.
        let _full = SERVICE_STATS.insert(&key, &ZERO, 1);
        SERVICE_STATS.get_ptr_mut(&key)
    });
    if let Some(stats) = stats {
        // SAFETY: this CPU's own element.
        change(unsafe { &mut *stats });
    }
}

/// Counts a packet or a socket for which there was no backend.
#[inline(always)]
pub fn no_backend(service: u32) {
    count(key(service, [0; 6]), |stats| stats.no_backend += 1);
}

/// Counts a socket that was pointed at a backend.
#[inline(always)]
pub fn connected(service: u32, backend_be: u32) {
    count(
        ServiceStatsKey {
            service,
            backend_be,
        },
        |stats| stats.new_flows += 1,
    );
}

/// Counts an ejection of a backend.
#[global(count_ejection)]
pub fn ejected(service: u32, backend_be: u32) {
    let key = ServiceStatsKey {
        service,
        backend_be,
    };
    count(key, |stats| stats.ejections += 1);
}

/// Counts a packet of a client. `is_new`: its flow has just got the backend.
#[inline(always)]
pub fn packet(key: ServiceStatsKey, length: u32, is_new: bool, is_request: bool) {
    count(key, |stats| {
        stats.packets += 1;
        stats.bytes += u64::from(length);
        stats.new_flows += u64::from(is_new);
        stats.requests += u64::from(is_request);
    });
}

/// The same, and starts the clock if the packet is a SYN.
#[inline(always)]
pub fn segment(cx: Context, key: ServiceStatsKey, length: u32, is_new: bool) {
    packet(key, length, is_new, cx.is_request);
    // A repeated SYN keeps the time of the first one: the client has waited that long.
    if tcp::is_syn(cx.tcp_flags)
        && let Some(waiting) = slot(cx.seq)
        && (is_new || waiting.seq != cx.seq)
    {
        waiting.of = key;
        waiting.seq = cx.seq;
        // SAFETY: no arguments.
        waiting.sent_ns = unsafe { bpf_ktime_get_ns() };
    }
}

/// Stops the clock for the SYN that a SYN+ACK acknowledges.
#[global(time_handshake)]
pub fn accepted(acked: u32) {
    let seq = acked.wrapping_sub(1);
    let Some(waiting) = slot(seq).filter(|waiting| waiting.seq == seq) else {
        return;
    };
    let sent_ns = core::mem::take(&mut waiting.sent_ns);
    if sent_ns != 0 {
        count(waiting.of, |stats| {
            stats.handshakes += 1;
            // SAFETY: no arguments.
            stats.handshake_ns += (unsafe { bpf_ktime_get_ns() }).saturating_sub(sent_ns);
        });
    }
}

#[inline(always)]
fn slot(seq: u32) -> Option<&'static mut Handshake> {
    let waiting = HANDSHAKES.get_ptr_mut(seq % SLOTS)?;
    // SAFETY: plain data. Two CPUs that write at once spoil one sample.
    Some(unsafe { &mut *waiting })
}
