//! The source ports that translated flows get.

use aya_ebpf::helpers::bpf_get_prandom_u32;
use core::ptr;
use swarm_common::config::{FIRST_HIGH_PORT, FIRST_UNPRIVILEGED_PORT};

use crate::config;
use crate::maps::NAT_PORT;

/// How many of the attempts for one flow take the next port in turn. The others take a random one.
const IN_TURN: u32 = 3;

/// One part in so many of the node's ports is for tasks with many connections that are not established.
const PARTS: u32 = 4;

/// Which attempts for a flow of [`Part::Calm`] try the ports of the other part.
const BESIDE: core::ops::Range<u32> = 16..24;

/// A part of the ports that translated flows with the node's address get.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// For tasks that complete their connections.
    Calm,
    /// For tasks with more than [`most_opening`] connections that are not established. A server remembers such a connection for up to a minute, and
    /// answers the next one from its port late. So these tasks only delay each other.
    Crowded,
}

/// How many connections of a task are not established before it gets the ports of [`Part::Crowded`]: as many as there are of those.
#[inline(always)]
pub fn most_opening() -> u32 {
    let (min, max) = config::masquerade_ports();
    size(min, max) / PARTS
}

/// How many established flows to the outside a task can have. With more, one task could take all ports of its node towards a server.
#[inline(always)]
pub fn for_one() -> u32 {
    most_opening() * (PARTS - 1)
}

/// A source port with the node's address to try next for a TCP connection, network byte order.
#[inline(always)]
pub fn of_the_node(attempt: u32, part: Part) -> u16 {
    let (min, max) = config::masquerade_ports();
    let first_crowded = max.wrapping_sub((size(min, max) / PARTS) as u16);
    if part == Part::Crowded || BESIDE.contains(&attempt) {
        let range = (first_crowded.wrapping_add(1), max);
        return choose(range, false);
    }
    choose((min, first_crowded), attempt < IN_TURN)
}

/// The source port to try next, network byte order. `is_nodes`: the flow gets the node's address, and must not get a port that Linux gives to the
/// node's own connections. A single client can use up that range. Ports other than TCP's can be random, because a stranger who guesses one can
/// forge an answer.
#[inline(always)]
pub fn candidate(attempt: u32, is_nodes: bool, is_tcp: bool) -> u16 {
    let range = if is_nodes || attempt < IN_TURN {
        config::masquerade_ports()
    } else {
        (FIRST_UNPRIVILEGED_PORT, u16::MAX)
    };
    choose(
        range,
        attempt < IN_TURN && (is_tcp || !config::has_random_ports()),
    )
}

/// A random port above the node's ephemeral range, network byte order.
#[inline(always)]
pub fn high() -> u16 {
    choose((FIRST_HIGH_PORT, u16::MAX), false)
}

/// A port of the range from the first number to the second, network byte order: the next one in turn, or any.
#[inline(always)]
fn choose((min, max): (u16, u16), is_in_turn: bool) -> u16 {
    let in_turn = if is_in_turn { next_in_turn() } else { None };
    // SAFETY: no arguments.
    let number = in_turn.unwrap_or_else(|| unsafe { bpf_get_prandom_u32() });
    (min + (number % size(min, max)) as u16).to_be()
}

/// How many ports a range has.
#[inline(always)]
fn size(min: u16, max: u16) -> u32 {
    u32::from(max.wrapping_sub(min)) + 1
}

/// The next number of a counter. Ports are used in turn, so that a port is unused for as long as possible before its next connection: the
/// server may still have the last one in TIME_WAIT. Two CPUs may get the same number. One of them then finds the port in use and tries
/// the next one.
#[inline(always)]
fn next_in_turn() -> Option<u32> {
    let next = NAT_PORT.get_ptr_mut(0)?;
    // SAFETY: inside the map's value; volatile, as other CPUs read and write it meanwhile.
    let number = unsafe { ptr::read_volatile(next) };
    // SAFETY: as above.
    unsafe { ptr::write_volatile(next, number.wrapping_add(1)) };
    Some(number as u32)
}
