//! When the per-client quotas apply. Up to the table's capacity one client may have all flows, as
//! under netfilter. The slots beyond it are a reserve for the clients that are below their quotas.

use crate::hdr::ipproto;
use crate::maps::{FLOW_DSR, Flow};

/// How full the table is for one kind of flow.
#[derive(Clone, Copy, Debug)]
pub struct Occupancy {
    /// The established flows.
    pub established: u32,
    /// See [`Kind::capacity`](super::table::Kind::capacity).
    pub capacity: u32,
}

impl Occupancy {
    /// Whether flows that have probably ended must make room as early as under netfilter: short UDP
    /// exchanges, and connections after a RST that cannot be verified.
    #[inline(always)]
    pub const fn is_busy(self) -> bool {
        self.established >= self.capacity / 16
    }

    /// Whether a client needs free quota to open a translated connection. The margin above the capacity
    /// is for TCP alone, which spoofed datagrams therefore cannot lock out.
    #[inline(always)]
    pub const fn limits_opening(self) -> bool {
        self.established >= self.capacity + self.capacity / 8
    }

    /// Whether a client needs free quota to have this flow established.
    #[inline(always)]
    pub const fn limits_establishing(self, flow: &Flow) -> bool {
        if flow.flags & Flow::CHALLENGED != 0 {
            false // it was established a moment ago
        } else if must_be_established(flow) {
            // A further margin lets the handshakes complete that were admitted.
            self.established >= self.capacity + self.capacity / 16 * 3
        } else {
            // With DSR, two spoofed segments would take a slot for a day.
            flow.state & FLOW_DSR != 0 || self.established >= self.capacity
        }
    }
}

/// Whether a flow is refused if it cannot be established, because an eviction would end its connection.
/// A probe finds a forwarded connection again, and a datagram makes its flow anew.
#[inline(always)]
pub const fn must_be_established(flow: &Flow) -> bool {
    flow.proto == ipproto::TCP && !flow.is_forwarded()
}
