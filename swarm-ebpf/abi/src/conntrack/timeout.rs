//! When idle flows expire.

use super::tcp_state::{CLOSING, is_closed};
use crate::hdr::ipproto;
use crate::maps::{FLOW_CONTINUED, FLOW_REPLIED, FLOW_RESUMED, Flow, FlowValue};

/// Seconds without a packet after which an unconfirmed or closed flow ends. netfilter has the same
/// for SYN_SENT and TIME_WAIT.
const UNCONFIRMED_S: u32 = 120;

/// Decides which flows have been idle for too long.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    /// The present time, on the clock of [`FlowValue::seen_s`].
    pub now_s: u32,
    /// Seconds without a packet after which a connection is removed. RFC 5382 requires at least two
    /// hours and four minutes.
    pub connection_s: u32,
    /// Whether more than half of the capacity for this kind of flow is in use. Finished UDP sessions
    /// must then take no more room than under netfilter (`nf_conntrack_udp_timeout_stream`).
    pub is_crowded: bool,
}

impl Expiry {
    /// Whether an established flow is removed. Half-closed connections may be idle for five
    /// minutes, and UDP for three, or for two in a crowded table.
    pub const fn is_expired(&self, value: &FlowValue, proto: u8) -> bool {
        let limit_s = if proto != ipproto::TCP {
            if self.is_crowded { 120 } else { 180 }
        } else if value.state & CLOSING != 0 {
            300
        } else {
            self.connection_s
        };
        idle_s(value.seen_s, self.now_s) > limit_s
    }

    /// Whether a flow that is not established is removed. An open connection stays as long as an
    /// established one, unless it is evicted.
    pub const fn is_unconfirmed_expired(&self, value: &FlowValue, proto: u8) -> bool {
        let has_opened = value.state & (FLOW_CONTINUED | FLOW_RESUMED) != 0;
        if proto == ipproto::TCP && has_opened && !is_closed(value.state) {
            return self.is_expired(value, proto);
        }
        idle_s(value.seen_s, self.now_s) > UNCONFIRMED_S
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
    let is_connection = flow.proto == ipproto::TCP && flow.state & FLOW_REPLIED != 0;
    !is_connection && idle_s(flow.seen_s, now_s) > UNCONFIRMED_S
}

/// Whether a flow other than TCP's that has had a reply is more than a short exchange: it is still
/// active after two seconds, as in `nf_conntrack_udp_packet`.
#[inline(always)]
pub const fn is_stream(flow: &Flow, now_s: u32) -> bool {
    idle_s(flow.reply_acked, now_s) >= 2
}

/// Seconds since the last packet: 0 when another CPU has noted one after `now_s` was read.
#[inline(always)]
pub const fn idle_s(seen_s: u32, now_s: u32) -> u32 {
    now_s.saturating_sub(seen_s)
}
