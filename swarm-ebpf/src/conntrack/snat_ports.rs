//! The SNAT port range, and the order in which its ports are tried for a new flow.

use aya_ebpf::helpers::bpf_get_prandom_u32;
use core::ptr;
use swarm_abi::config::{
    DEFAULT_MASQUERADE_PORT_MAX, DEFAULT_MASQUERADE_PORT_MIN, FIRST_HIGH_PORT,
    FIRST_UNPRIVILEGED_PORT,
};

use crate::config;
use crate::maps::NAT_PORT;

/// How many of the attempts for one flow take the next port in turn. The others take a random one.
const SEQUENTIAL_ATTEMPTS: u32 = 3;

/// One part in so many of the node's ports is for tasks with many connections that are not
/// established.
const SHARE_DIVISOR: u32 = 4;

/// Which attempts for a flow of [`Pool::Normal`] try the ports of the other pool.
const OVERFLOW_ATTEMPTS: core::ops::Range<u32> = 16..24;

/// A pool of the ports that translated flows with the node's address get.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Pool {
    /// For tasks that complete their connections.
    Normal,
    /// For tasks with more than [`half_open_limit`] connections that are not established. A server
    /// keeps such a connection for up to a minute, and accepts the next one from its port late. So
    /// these tasks only delay each other.
    HalfOpen,
}

/// How many connections of a task are not established before it gets the ports of
/// [`Pool::HalfOpen`]: as many as there are of those.
#[inline(always)]
pub fn half_open_limit() -> u32 {
    let (min, max) = config::masquerade_ports();
    size(min, max) / SHARE_DIVISOR
}

/// How many established flows to the outside a task can have. With more, one task could take all
/// ports of its node towards a server.
#[inline(always)]
pub fn established_limit() -> u32 {
    half_open_limit() * (SHARE_DIVISOR - 1)
}

/// A source port with the node's address to try next for a TCP connection, network byte order.
#[inline(always)]
pub fn tcp_candidate(attempt: u32, pool: Pool) -> u16 {
    let (min, max) = config::masquerade_ports();
    let last_normal = max.wrapping_sub((size(min, max) / SHARE_DIVISOR) as u16);
    if pool == Pool::HalfOpen || OVERFLOW_ATTEMPTS.contains(&attempt) {
        let range = (last_normal.wrapping_add(1), max);
        return choose(range, false);
    }
    choose((min, last_normal), attempt < SEQUENTIAL_ATTEMPTS)
}

/// The source port to try next, network byte order. `is_snat`: the flow gets the node's address,
/// and must not get a port that Linux gives to the node's own connections. A single client can use
/// up that range. Ports other than TCP's can be random, because an off-path sender who guesses one
/// can spoof a reply.
#[inline(always)]
pub fn candidate(attempt: u32, is_snat: bool, is_tcp: bool) -> u16 {
    let range = if is_snat || attempt < SEQUENTIAL_ATTEMPTS {
        config::masquerade_ports()
    } else {
        (FIRST_UNPRIVILEGED_PORT, u16::MAX)
    };
    choose(
        range,
        attempt < SEQUENTIAL_ATTEMPTS && (is_tcp || !config::has_random_ports()),
    )
}

/// A random port above the node's ephemeral range, network byte order.
#[inline(always)]
pub fn high() -> u16 {
    choose((FIRST_HIGH_PORT, u16::MAX), false)
}

/// A port of the range from the first number to the second, network byte order: the next one in
/// turn, or any.
#[inline(always)]
fn choose((min, max): (u16, u16), is_sequential: bool) -> u16 {
    let sequential = if is_sequential {
        next_sequential()
    } else {
        None
    };
    // SAFETY: no arguments.
    let number = sequential.unwrap_or_else(|| unsafe { bpf_get_prandom_u32() });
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
fn next_sequential() -> Option<u32> {
    let next = NAT_PORT.get_ptr_mut(0)?;
    // SAFETY: inside the map's value; volatile, as other CPUs read and write it meanwhile.
    let number = unsafe { ptr::read_volatile(next) };
    // SAFETY: as above.
    unsafe { ptr::write_volatile(next, number.wrapping_add(1)) };
    Some(number as u32)
}

/// Whether a flow may have been given this port. That includes the default ports, because
/// connections outlive a restart of the agent with another range.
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
