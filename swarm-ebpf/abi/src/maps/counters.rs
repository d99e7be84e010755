//! Entries of the maps that count, and the record of a drop.

use crate::maps::FlowKey;
#[cfg(doc)]
use crate::maps::ServiceValue;

/// `service_stats` key.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ServiceStatsKey {
    /// [`ServiceValue::service`].
    pub service: u32,
    /// IPv4 address of the backend; 0 for packets that found none.
    pub backend_be: u32,
}

/// `service_stats` value, per CPU.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ServiceStats {
    /// Packets towards backends (a GSO packet counts once).
    pub packets: u64,
    /// Bytes of those packets.
    pub bytes: u64,
    /// Flows that were given a backend.
    pub new_flows: u64,
    /// Packets refused because there was no backend.
    pub no_backend: u64,
    /// Datagrams, and TCP segments that end a write of the client (PSH).
    pub requests: u64,
    /// SYNs whose reply was timed.
    pub handshakes: u64,
    /// Sum of the times from those SYNs to their SYN+ACK, in nanoseconds.
    pub handshake_ns: u64,
    /// How often the backend was ejected.
    pub ejections: u64,
}

impl ServiceStats {
    /// Nothing was counted.
    pub const ZERO: Self = Self {
        packets: 0,
        bytes: 0,
        new_flows: 0,
        no_backend: 0,
        requests: 0,
        handshakes: 0,
        handshake_ns: 0,
        ejections: 0,
    };

    /// The sum of two counts.
    #[must_use]
    pub fn plus(self, other: &Self) -> Self {
        Self {
            packets: self.packets + other.packets,
            bytes: self.bytes + other.bytes,
            new_flows: self.new_flows + other.new_flows,
            no_backend: self.no_backend + other.no_backend,
            requests: self.requests + other.requests,
            handshakes: self.handshakes + other.handshakes,
            handshake_ns: self.handshake_ns + other.handshake_ns,
            ejections: self.ejections + other.ejections,
        }
    }
}

/// `drops` value, per CPU.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct DropCount {
    /// Packets dropped for the reason of this index.
    pub packets: u64,
    /// The last one of them.
    pub last: Event,
}

/// `counters` value, per CPU.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Counter {
    /// Packets (cgroup programs: calls).
    pub packets: u64,
    /// Bytes (cgroup programs: 0).
    pub bytes: u64,
}

/// `turnover` value, per CPU.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Evictions {
    /// Unconfirmed flows that new ones have replaced while they still expected a packet.
    pub flows: u64,
}

/// A dropped packet: a record of the `events` ring buffer.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Event {
    /// Nanoseconds of the monotonic clock.
    pub time_ns: u64,
    /// [`crate::verdict::Program`] as number.
    pub program: u32,
    /// [`crate::verdict::DropReason`] as number.
    pub reason: u32,
    /// Interface the program ran on.
    pub ifindex: u32,
    /// Length of the packet.
    pub length: u32,
    /// The packet's 5-tuple as far as it was parsed.
    pub flow: FlowKey,
    /// Zero.
    pub pad: u32,
}
