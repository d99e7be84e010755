//! The search for a source port: how long it goes on before it takes the port of another flow.

use super::table::Way;
use super::{tcp_state, timeout};
use crate::hdr::ipproto;
use crate::maps::{FLOW_REPLIED, Flow};

/// How many ports are tried for one flow. netfilter tries 248 (`nf_nat_l4proto_unique_tuple`).
pub const ATTEMPTS: u32 = 256;

/// How little harm it does to take a port. The greater one is the better choice.
///
/// The upper byte says by how many attempts it shortens the search, and the rest is the
/// [age](Way::age) of the flow that has the port.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[repr(transparent)]
pub struct Rank(pub u32);

impl Rank {
    /// The port cannot be taken.
    pub const TAKEN: Self = Self(0);
    /// The port's flow waits for a reply, or for the end of its handshake. Without this last resort, a task
    /// that floods a server would keep all others of its node from it.
    pub const WAITING: Self = Self::after(248);
    /// The port has an established UDP flow of another task, which has most ports.
    pub const HOARDED: Self = Self::after(247);
    /// The port's flow has had a reply or has only just closed, and a further packet may come.
    pub const ANSWERED: Self = Self::after(64);
    /// The port's connection has ended, or its flow has waited in vain. The server may still remember it.
    pub const IDLE: Self = Self::after(16);
    /// No packet is expected at the port.
    pub const FREE: Self = Self::after(0);

    const fn after(attempts: u32) -> Self {
        Self((ATTEMPTS - 1 - attempts) << 24)
    }

    /// The rank of the port of a flow.
    #[inline(always)]
    #[expect(clippy::cast_possible_truncation, reason = "an age has 24 bits")]
    pub const fn of(flow: &Flow, way: Way, now_s: u32, tick: u64) -> Self {
        if way.is_established() {
            return Self::TAKEN;
        }
        let is_tcp = flow.proto == ipproto::TCP;
        let is_answered = if is_tcp {
            tcp_state::is_closed(flow.state)
        } else {
            flow.state & FLOW_REPLIED != 0
        };
        let has_rested = timeout::idle_s(flow.seen_s, now_s) >= 2;
        // A node has one flow without ports for each peer, so no search can find another.
        let is_abandoned = ipproto::is_portless(flow.proto) && has_rested;
        // Packets may cross the last one of a connection.
        let class = match (way.is_waiting(tick) || !has_rested, is_answered) {
            _ if is_abandoned || timeout::is_stale(flow, now_s) => Self::FREE,
            (true, false) => Self::WAITING,
            (true, true) => Self::ANSWERED,
            (false, true) if !is_tcp => Self::FREE,
            (false, _) => Self::IDLE,
        };
        Self(class.0 | way.age(tick) as u32)
    }

    /// Whether the port is taken when so many attempts have found no better one.
    #[inline(always)]
    pub const fn suffices(self, attempts: u32) -> bool {
        self.0 != Self::TAKEN.0 && (self.0 >> 24) + attempts >= ATTEMPTS - 1
    }
}
