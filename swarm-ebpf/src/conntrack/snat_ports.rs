//! The SNAT port range, and the order in which its ports are tried for a new flow.

use aya_ebpf::helpers::bpf_get_prandom_u32;
use swarm_abi::Addr;
use swarm_abi::config::{
    DEFAULT_MASQUERADE_PORT_MAX, DEFAULT_MASQUERADE_PORT_MIN, FIRST_HIGH_PORT,
    FIRST_UNPRIVILEGED_PORT, spill_port,
};
use swarm_abi::conntrack::port_reuse::Rank;
use swarm_abi::hdr::ipproto;

use super::ct_scratch::Scratch;
use super::table;
use crate::global::global;
use crate::scratch::Context;
pub use crate::scratch::Pool;
use crate::shared::{field, load, store};
use crate::{config, maps};

/// How many of the attempts for one flow take the next port in turn. The others take a random one.
pub(super) const SEQUENTIAL_ATTEMPTS: u32 = 3;

/// One part in so many of the node's ports is for tasks with many connections that are not
/// established.
const SHARE_DIVISOR: u32 = 4;

/// Which attempts for a flow of [`Pool::Normal`] try the ports of the other pool.
const OVERFLOW_ATTEMPTS: core::ops::Range<u32> = 16..24;

/// The first attempt for TCP that looks beyond the flow's pool.
const FIRST_WIDE_ATTEMPT: u32 = 48;

/// How many connections of a task are not established before it gets the ports of
/// [`Pool::HalfOpen`]: as many as there are of those.
#[inline(always)]
pub fn half_open_limit() -> u32 {
    let (min, max) = config::masquerade_ports();
    size(min, max) / SHARE_DIVISOR
}

/// From so many established flows on, a task's UDP yields its ports to other tasks that find none.
#[inline(always)]
pub fn hoarding_limit() -> u32 {
    half_open_limit() * (SHARE_DIVISOR - 1)
}

/// The source port to try next for the new flow, network byte order. `is_snat`: the flow gets the
/// node's address, and must not get a port that Linux gives to the node's own connections. A single
/// client can use up that range. Ports other than TCP's can be random, because an off-path sender
/// who guesses one can spoof a reply.
#[global(candidate_port)]
pub fn candidate(cx: &mut Context, attempt: u32, is_snat: bool) -> u16 {
    let (min, max) = config::masquerade_ports();
    let is_tcp = cx.ct.this.key.proto == ipproto::TCP;
    let mut is_sequential =
        attempt < SEQUENTIAL_ATTEMPTS && (is_tcp || !config::has_random_ports());
    let last_normal = max.wrapping_sub((size(min, max) / SHARE_DIVISOR) as u16);
    if is_snat && is_tcp && attempt >= FIRST_WIDE_ATTEMPT {
        let port_be = wide(random(cx, attempt, true));
        // A flood takes the other tasks' ports only if established connections have all of its own.
        let is_confined = cx.ct.pool == Pool::HalfOpen && cx.ct.best_rank != Rank::TAKEN;
        if !is_confined || !may_be_allocated(port_be) {
            return port_be;
        }
    }
    let range = if !is_snat && attempt >= SEQUENTIAL_ATTEMPTS {
        (FIRST_UNPRIVILEGED_PORT, u16::MAX)
    } else if !is_snat || !is_tcp {
        (min, max)
    } else if cx.ct.pool == Pool::HalfOpen || OVERFLOW_ATTEMPTS.contains(&attempt) {
        is_sequential = false;
        (last_normal.wrapping_add(1), max)
    } else {
        (min, last_normal)
    };
    let number = if is_sequential {
        next_sequential()
    } else {
        random(cx, attempt, is_snat)
    };
    choose(range, number)
}

/// Any port that TCP may have, network byte order. An operator's range is never left.
#[inline(always)]
fn wide(number: u32) -> u16 {
    match config::kept_ports_end() {
        0 => choose(config::masquerade_ports(), number),
        first_ephemeral => {
            spill_port(number, first_ephemeral, config::prefers_high_ports()).to_be()
        }
    }
}

/// A random port above the node's ephemeral range, network byte order.
#[inline(always)]
pub fn high(cx: &mut Context, attempt: u32) -> u16 {
    let is_udp = cx.ct.this.key.proto == ipproto::UDP;
    let skipped = if is_udp { skip(cx, 0) } else { 0 };
    choose(
        (FIRST_HIGH_PORT, u16::MAX),
        random(cx, skipped + attempt, true),
    )
}

/// The random number of an attempt. For outbound UDP it is a keyed hash of the socket's address, so
/// one socket has one outside port towards all peers (RFC 4787, REQ-1). STUN depends on that.
#[global(random_port_number)]
fn random(cx: &mut Context, attempt: u32, is_snat: bool) -> u32 {
    if !is_snat || cx.ct.this.key.proto != ipproto::UDP {
        // SAFETY: no arguments.
        return unsafe { bpf_get_prandom_u32() };
    }
    hash_source(cx, attempt as u16 & 0xff)
}

/// Has the new UDP flow's socket skip so many more ports from now on, so that its later peers see
/// the port that this one does. Returns how many it skips.
#[global(skip_ports)]
pub fn skip(cx: &mut Context, more: u32) -> u32 {
    const COUNT: u32 = 0xff;
    let (socket, Some(hints)) = (hash_source(cx, u16::MAX), maps::hints()) else {
        return 0;
    };
    let place = field!(hints.skipped_ports).at(socket as usize);
    let entry = place.get();
    let is_own = (entry ^ socket) & !COUNT == 0;
    let skipped = (if is_own { entry } else { 0 }).wrapping_add(more) & COUNT;
    if more != 0 {
        place.set((socket & !COUNT) | skipped);
    }
    skipped
}

#[inline(always)]
fn hash_source(cx: &mut Context, salt: u16) -> u32 {
    let Scratch { this, other, .. } = &mut cx.ct;
    crate::scratch::copy(&mut other.key, &this.key);
    (other.key.dst, other.key.dport_be) = (Addr::NONE, salt);
    (table::hash(&other.key).0 >> 32) as u32
}

/// The port with this number in a range, network byte order.
#[inline(always)]
fn choose((min, max): (u16, u16), number: u32) -> u16 {
    (min + (number % size(min, max)) as u16).to_be()
}

/// How many ports a range has.
#[inline(always)]
fn size(min: u16, max: u16) -> u32 {
    u32::from(max.wrapping_sub(min)) + 1
}

/// The next number of a counter. Ports are used in turn, so that a port is unused for as long as
/// possible before its next connection: the server may still have the last one in TIME_WAIT. Two
/// CPUs may get the same number. One of them then finds the port in use and tries the next one.
#[inline(always)]
fn next_sequential() -> u32 {
    maps::hints().map_or(0, |hints| {
        let number = load!(hints.next_port);
        store!(hints.next_port, number.wrapping_add(1));
        number
    })
}

/// Whether a flow may have been given this port, other than as a spill port. That includes the default
/// ports, because connections outlive a restart of the agent with another range.
#[inline(always)]
pub fn may_be_allocated(port_be: u16) -> bool {
    let port = u16::from_be(port_be);
    is_in_range(port_be)
        || port >= FIRST_HIGH_PORT
        || (DEFAULT_MASQUERADE_PORT_MIN..=DEFAULT_MASQUERADE_PORT_MAX).contains(&port)
}

/// Whether a port is one of those that masqueraded flows get.
#[inline(always)]
pub fn is_in_range(port_be: u16) -> bool {
    let (min, max) = config::masquerade_ports();
    let port = u16::from_be(port_be);
    port >= min && port <= max
}
