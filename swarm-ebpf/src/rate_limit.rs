//! Rate limits: how many resets and ICMP errors the programs send, how many flows to other nodes
//! they track, and how many probes they send. An attacker who spoofs a victim's address could
//! otherwise make the nodes flood the victim.
//!
//! Each CPU counts for itself, as the kernel does not lock its counters here: a node sends at most
//! as many times these numbers as it has CPUs.

use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::helpers::bpf_ktime_get_coarse_ns;
use aya_ebpf::macros::btf_map;
use swarm_common::Addr;
use swarm_common::verdict::DropReason;

use crate::config;
use crate::ip::{Family, Ip, RawAddr};

/// Replies to one address in a second.
const REPLIES_PER_ADDRESS: u32 = 1_000;
/// Replies to all addresses outside in a second.
const REPLIES_TO_CLIENTS: u32 = 10_000;
/// Buckets for addresses (a power of two). Addresses with the same hash share a limit.
const BUCKETS: usize = 1_024;
/// The bucket for all outside clients together, after those of the addresses.
const ALL_CLIENTS: u32 = BUCKETS as u32;
/// The bucket of the flows that lead to other nodes.
const REMOTE_FLOWS: u32 = ALL_CLIENTS + 1;

/// The bucket of the flows that are left to the node's own network stack.
const HOST_FLOWS: u32 = REMOTE_FLOWS + 1;
/// How many of those are tracked in a second. Real ones are rare: their source port has the number
/// of a published one by chance.
const HOST_FLOWS_LIMIT: u32 = 1_000;

/// The first bucket for probes (`nat::mesh::probe`), after the first one of a connection.
const PROBES: u32 = HOST_FLOWS + 1;
/// Services with the same number modulo this one share a bucket. So a flood at one service leaves
/// most others their probes.
const SERVICES: u32 = 64;
/// How many probes one bucket admits in a second.
const PROBES_LIMIT: u32 = 10_000;
/// A probe counts once more for every so many bytes, because the whole packet travels.
const PROBE_BYTES: u32 = 512;

/// Who gets the replies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A task, which cannot spoof its address.
    Task,
    /// A client outside.
    Client,
}

/// What was counted in one second.
struct Bucket {
    second: u32,
    used: u32,
}

#[btf_map(name = "rate_limits")]
static RATE_LIMITS: PerCpuArray<Bucket, { (PROBES + SERVICES) as usize }> = PerCpuArray::new();

/// Counts a reply, unless there were too many in this second.
#[inline(always)]
pub fn check_reply(sender: Sender, addr: Addr) -> Result<(), DropReason> {
    if rate_limit_reply(Ip::narrow(addr), u32::from(sender == Sender::Client)) == 0 {
        return Err(DropReason::Suppressed);
    }
    Ok(())
}

/// Whether a new flow to another node is tracked. Without an entry, its packets still go to the
/// backend that their hash stands for, so a flood takes no room from those that began before.
#[inline(always)]
pub fn admits_remote_flow() -> bool {
    rate_limit_flow(0) != 0
}

/// Whether a flow is tracked that the node's own network stack gets.
#[inline(always)]
pub fn admits_host_flow() -> bool {
    rate_limit_flow(1) != 0
}

/// As [`rate_limit_reply`].
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn rate_limit_flow(is_host: u32) -> u32 {
    let (index, limit) = if is_host == 0 {
        (REMOTE_FLOWS, config::remote_flows_per_second())
    } else {
        (HOST_FLOWS, HOST_FLOWS_LIMIT)
    };
    consume(index, second(), 1, limit).into()
}

/// Counts a further probe for a connection, unless there were too many in this second. Otherwise
/// each packet of a flood would visit all nodes.
#[inline(always)]
pub fn admits_probe(service: u32, bytes: u32) -> bool {
    let (index, cost) = (PROBES + service % SERVICES, 1 + bytes / PROBE_BYTES);
    consume(index, second(), cost, PROBES_LIMIT)
}

#[inline(always)]
fn second() -> u32 {
    // SAFETY: no arguments.
    (unsafe { bpf_ktime_get_coarse_ns() } / 1_000_000_000) as u32
}

/// A global BPF function for the reason given at `conntrack::Kind`.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn rate_limit_reply(addr_be: RawAddr, is_client: u32) -> u32 {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let index = u32::from_be(Ip::fold(addr_be)).wrapping_mul(GOLDEN) >> (32 - BUCKETS.ilog2());
    let second = second();
    let is_admitted = consume(index, second, 1, REPLIES_PER_ADDRESS)
        && (is_client == 0 || consume(ALL_CLIENTS, second, 1, REPLIES_TO_CLIENTS));
    is_admitted.into()
}

#[inline(always)]
fn consume(index: u32, second: u32, cost: u32, limit: u32) -> bool {
    let Some(bucket) = RATE_LIMITS.get_ptr_mut(index) else {
        return false;
    };
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    let bucket = unsafe { &mut *bucket };
    if bucket.second != second {
        bucket.second = second;
        bucket.used = 0;
    }
    if bucket.used >= limit {
        return false;
    }
    bucket.used += cost;
    true
}
