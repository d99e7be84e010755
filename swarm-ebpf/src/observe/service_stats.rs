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
use crate::shared::{Shared, SharedMap, field, load, store};

/// A SYN that waits for its reply.
#[derive(Clone, Copy)]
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
fn count(key: ServiceStatsKey, change: impl FnOnce(&Shared<ServiceStats>)) {
    let stats = SERVICE_STATS.shared(&key).or_else(|| {
        // This fails if another CPU was faster, or if the map is full. In that case the backend has
        // no statistics.
        let _full = SERVICE_STATS.insert(&key, &ZERO, 1);
        SERVICE_STATS.shared(&key)
    });
    if let Some(stats) = stats {
        change(stats);
    }
}

/// Counts a packet or a socket for which there was no backend.
#[inline(always)]
pub fn no_backend(service: u32) {
    count(key(service, [0; 6]), |stats| {
        field!(stats.no_backend).add(1);
    });
}

/// Counts a socket that was pointed at a backend.
#[inline(always)]
pub fn connected(service: u32, backend_be: u32) {
    count(
        ServiceStatsKey {
            service,
            backend_be,
        },
        |stats| field!(stats.new_flows).add(1),
    );
}

/// Counts an ejection of a backend.
#[global(count_ejection)]
pub fn ejected(service: u32, backend_be: u32) {
    let key = ServiceStatsKey {
        service,
        backend_be,
    };
    count(key, |stats| field!(stats.ejections).add(1));
}

/// Counts a packet of a client. `is_new`: its flow has just got the backend.
#[inline(always)]
pub fn packet(key: ServiceStatsKey, length: u32, is_new: bool, is_request: bool) {
    count(key, |stats| {
        field!(stats.packets).add(1);
        field!(stats.bytes).add(u64::from(length));
        field!(stats.new_flows).add(u64::from(is_new));
        field!(stats.requests).add(u64::from(is_request));
    });
}

/// The same, and starts the clock if the packet is a SYN.
#[inline(always)]
pub fn segment(cx: &Context, key: ServiceStatsKey, length: u32, is_new: bool) {
    packet(key, length, is_new, cx.is_request);
    // A repeated SYN keeps the time of the first one: the client has waited that long.
    if tcp::is_syn(cx.tcp_flags)
        && let Some(waiting) = slot(cx.seq)
        && (is_new || load!(waiting.seq) != cx.seq)
    {
        store!(waiting.of.service, key.service);
        store!(waiting.of.backend_be, key.backend_be);
        store!(waiting.seq, cx.seq);
        // SAFETY: no arguments.
        let now_ns = unsafe { bpf_ktime_get_ns() };
        store!(waiting.sent_ns, now_ns);
    }
}

/// Stops the clock for the SYN that a SYN+ACK acknowledges.
#[global(time_handshake)]
pub fn accepted(acked: u32) {
    let seq = acked.wrapping_sub(1);
    let Some(waiting) = slot(seq).filter(|waiting| load!(waiting.seq) == seq) else {
        return;
    };
    let sent_ns = field!(waiting.sent_ns).replace(0);
    if sent_ns != 0 {
        count(field!(waiting.of).snapshot(), |stats| {
            field!(stats.handshakes).add(1);
            // SAFETY: no arguments.
            let now_ns = unsafe { bpf_ktime_get_ns() };
            field!(stats.handshake_ns).add(now_ns.saturating_sub(sent_ns));
        });
    }
}

#[inline(always)]
fn slot(seq: u32) -> Option<&'static Shared<Handshake>> {
    // Two CPUs that write at once spoil one sample.
    HANDSHAKES.shared(seq % SLOTS)
}
