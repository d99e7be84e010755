//! Rate limits: how many resets and ICMP errors the programs send, how many flows to other nodes
//! they track, and how many probes and copies of multicast they send. An attacker who spoofs a victim's address could
//! otherwise make the nodes flood the victim.
//!
//! Each CPU counts for itself, as the kernel does not lock its counters here: a node sends at most
//! as many times these numbers as it has CPUs.

use swarm_abi::Addr;
use swarm_abi::verdict::DropReason;

use crate::config;
use crate::global::global;
use crate::scratch::{self, Context};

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

/// The first bucket for the multicast of tasks.
const MULTICAST: u32 = PROBES + SERVICES;
/// Interfaces with the same index modulo this one share a bucket.
const SENDERS: u32 = 256;
/// How many copies of a task's multicast packets are sent in a second.
const MULTICAST_COPIES: u32 = 20_000;

/// The first bucket for the signals that wake services.
const WAKES: u32 = MULTICAST + SENDERS;
/// Services with the same party modulo this number share a bucket.
const SLEEPERS: u32 = 32;

/// Who gets the replies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Sender {
    /// A task, which cannot spoof its address.
    Task,
    /// A client outside.
    Client,
}

const _: () = assert!((WAKES + SLEEPERS) as usize <= scratch::BUCKETS);

/// Counts a reply, unless there were too many in this second.
#[inline(always)]
pub fn check_reply(cx: &Context, sender: Sender, addr: &Addr) -> Result<(), DropReason> {
    if !rate_limit_reply(cx, addr, sender == Sender::Client) {
        return Err(DropReason::Suppressed);
    }
    Ok(())
}

/// Whether a new flow to another node is tracked. Without an entry, its packets still go to the
/// backend that their hash stands for, so a flood takes no room from those that began before.
#[inline(always)]
pub fn admits_remote_flow(cx: &Context) -> bool {
    rate_limit_flow(cx, false)
}

/// Whether a flow is tracked that the node's own network stack gets.
#[inline(always)]
pub fn admits_host_flow(cx: &Context) -> bool {
    rate_limit_flow(cx, true)
}

#[global]
fn rate_limit_flow(cx: &Context, is_host: bool) -> bool {
    let (index, limit) = if is_host {
        (HOST_FLOWS, HOST_FLOWS_LIMIT)
    } else {
        (REMOTE_FLOWS, config::remote_flows_per_second())
    };
    consume(cx, index, 1, limit)
}

/// Counts copies of a task's multicast, unless there were too many in this second.
#[global]
pub fn admits_multicast(cx: &Context, ifindex: u32, copies: u32) -> bool {
    consume(cx, MULTICAST + ifindex % SENDERS, copies, MULTICAST_COPIES)
}

/// Counts a further probe for a connection, unless there were too many in this second. Otherwise
/// each packet of a flood would visit all nodes.
#[inline(always)]
pub fn admits_probe(cx: &Context, service: u32, bytes: u32) -> bool {
    let (index, cost) = (PROBES + service % SERVICES, 1 + bytes / PROBE_BYTES);
    consume(cx, index, cost, PROBES_LIMIT)
}

/// Whether the agent is told of a sleeping service's client: once a second. The bucket keeps the
/// service in place of a count, so that a flood at one never hides another.
#[inline(always)]
pub fn admits_wake(cx: &Context, party: u32) -> bool {
    let index = core::hint::black_box((WAKES + party % SLEEPERS) as usize);
    let (Some(bucket), second) = (cx.rate_limits.get(index), cx.now_s()) else {
        return true;
    };
    (bucket.second.replace(second), bucket.used.replace(party)) != (second, party)
}

#[global]
fn rate_limit_reply(cx: &Context, addr: &Addr, is_client: bool) -> bool {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let index = addr.fold().wrapping_mul(GOLDEN) >> (32 - BUCKETS.ilog2());
    consume(cx, index, 1, REPLIES_PER_ADDRESS)
        && (!is_client || consume(cx, ALL_CLIENTS, 1, REPLIES_TO_CLIENTS))
}

#[inline(always)]
fn consume(cx: &Context, index: u32, cost: u32, limit: u32) -> bool {
    // Without `black_box` the compiler removes the check that the verifier needs.
    let index = core::hint::black_box(index as usize);
    let (Some(bucket), second) = (cx.rate_limits.get(index), cx.now_s()) else {
        return false;
    };
    if bucket.second.replace(second) != second {
        bucket.used.set(0);
    }
    if bucket.used.get() >= limit {
        return false;
    }
    bucket.used.set(bucket.used.get() + cost);
    true
}
