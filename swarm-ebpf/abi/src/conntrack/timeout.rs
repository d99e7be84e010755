//! When idle flows expire, and when their source ports may be reused.

use super::tcp_state::CLOSING;
use crate::hdr::ipproto;
use crate::maps::{FLOW_FIN_FORWARD, FLOW_FIN_REPLY, FLOW_REPLIED, Flow, FlowValue};

/// Decides which established flows have been idle for too long.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// The present time, on the clock of [`FlowValue::seen_s`].
    pub now_s: u32,
    /// Seconds without a packet after which a connection is removed. RFC 5382 requires at least two
    /// hours and four minutes.
    pub connection_s: u32,
}

impl Expiry {
    /// Whether an established flow is removed. Half-closed connections may be idle for five
    /// minutes, and UDP for three.
    pub const fn is_expired(&self, value: &FlowValue, proto: u8) -> bool {
        let limit_s = if proto != ipproto::TCP {
            180
        } else if value.state & CLOSING != 0 {
            300
        } else {
            self.connection_s
        };
        idle_s(value.seen_s, self.now_s) > limit_s
    }

    /// Whether a TCP connection that seems to be closing will soon be removed. An off-path sender
    /// may have spoofed the FIN or RST, so one of its peers is probed first.
    pub const fn needs_probe(&self, value: &FlowValue, proto: u8) -> bool {
        const IDLE_S: u32 = 240;
        proto == ipproto::TCP
            && value.state & CLOSING != 0
            && idle_s(value.seen_s, self.now_s) > IDLE_S
    }
}

/// Whether a flow that is not established is too old to be used for another packet.
#[inline(always)]
pub const fn is_stale(flow: &Flow, now_s: u32) -> bool {
    const LIMIT_S: u32 = 120;
    let is_connection = flow.proto == ipproto::TCP && flow.state & FLOW_REPLIED != 0;
    !is_connection && idle_s(flow.seen_s, now_s) > LIMIT_S
}

/// Whether another flow may take the port of a flow that is not established: the connection has
/// ended, or has been idle for two seconds.
#[inline(always)]
pub const fn is_port_reusable(flow: &Flow, now_s: u32) -> bool {
    const IDLE_S: u32 = 2;
    const ENDED: u8 = FLOW_FIN_FORWARD | FLOW_FIN_REPLY;
    flow.state & ENDED == ENDED || idle_s(flow.seen_s, now_s) >= IDLE_S
}

/// Seconds since the last packet: 0 when another CPU has noted one after `now_s` was read.
#[inline(always)]
pub const fn idle_s(seen_s: u32, now_s: u32) -> u32 {
    now_s.saturating_sub(seen_s)
}
