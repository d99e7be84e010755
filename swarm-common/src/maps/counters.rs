//! Entries of the maps that count, and the record of a drop.

use crate::addr::Addr;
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
    /// Packets towards backends (a segmentation-offloaded packet counts once).
    pub packets: u64,
    /// Bytes of those packets.
    pub bytes: u64,
    /// Flows that were given a backend.
    pub new_flows: u64,
    /// Packets refused because there was no backend.
    pub no_backend: u64,
    /// Datagrams, and TCP segments that end a write of the client (PSH).
    pub requests: u64,
    /// SYNs whose answer was timed.
    pub handshakes: u64,
    /// Sum of the times from those SYNs to their SYN+ACK, in nanoseconds.
    pub handshake_ns: u64,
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
pub struct Turnover {
    /// Entries added to a map.
    pub added: u64,
    /// Entries removed from it.
    pub removed: u64,
}

/// `traced` value, entry 0: whose packets the programs report.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Traced {
    /// 0 while nobody watches, else [`Self::REPORTED`], [`Self::COPIED`] or [`Self::EXPLAINED`].
    pub wanted: u32,
    /// An end of the packets, or [`Addr::NONE`] for all packets.
    pub one: Addr,
    /// Their other end, or [`Addr::NONE`].
    pub other: Addr,
    /// A bit for the number of each program that reports; 0 for all.
    pub programs: u32,
    /// A subnet in which an end must be.
    pub subnet_be: u32,
    /// Its mask; 0 for all packets.
    pub netmask_be: u32,
}

/// A record of the `steps` ring buffer: what a program did with a packet.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Step {
    /// Nanoseconds of the monotonic clock.
    pub time_ns: u64,
    /// [`crate::verdict::Program`] as number.
    pub program: u32,
    /// [`crate::verdict::Verdict`] as number.
    pub verdict: u32,
    /// [`crate::verdict::DropReason`] as number, if it was dropped.
    pub reason: u32,
    /// Interface the program ran on.
    pub ifindex: u32,
    /// Length of the packet as it came.
    pub length: u32,
    /// The five-tuple of the packet as it came.
    pub before: FlowKey,
    /// The same as it went on.
    pub after: FlowKey,
    /// Zero.
    pub pad: u32,
}

/// Bytes of a packet that are copied at most: all headers of a wrapped packet, and the beginning of what it carries.
pub const FRAME_BYTES: usize = 256;

/// A record of the `frames` ring buffer: a packet as a program saw it.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame {
    /// Nanoseconds of the monotonic clock.
    pub time_ns: u64,
    /// [`crate::verdict::Program`] as number.
    pub program: u32,
    /// 0: as the packet came; 1: as it went on.
    pub went_on: u32,
    /// Length of the packet.
    pub length: u32,
    /// Bytes of it in `bytes`.
    pub copied: u32,
    /// Its beginning.
    pub bytes: [u8; FRAME_BYTES],
}

impl Traced {
    /// [`Self::wanted`] if packets are copied.
    pub const COPIED: u32 = 2;
    /// [`Self::wanted`] if programs report their decisions.
    pub const REPORTED: u32 = 1;
    /// [`Self::wanted`] if they log their reasons as well.
    pub const EXPLAINED: u32 = 3;

    /// Whether the program with this number reports.
    #[inline(always)]
    fn has(&self, program: u32) -> bool {
        self.programs == 0 || self.programs.wrapping_shr(program) & 1 != 0
    }

    /// Whether a packet is between the two ends, in either direction.
    #[inline(always)]
    fn covers(&self, packet: &FlowKey) -> bool {
        let touches = |end: Addr| end.is_none() || packet.src == end || packet.dst == end;
        touches(self.one) && touches(self.other)
    }

    /// Whether a program reports a packet that came as `before` and went on as `after`.
    #[inline(always)]
    pub fn selects(&self, program: u32, before: &FlowKey, after: &FlowKey) -> bool {
        let is_inside = |end: Addr| end.to_be32() & self.netmask_be == self.subnet_be;
        let has_end_inside = |packet: &FlowKey| is_inside(packet.src) || is_inside(packet.dst);
        self.has(program)
            && (self.covers(before) || self.covers(after))
            && (has_end_inside(before) || has_end_inside(after))
    }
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
    /// The packet's five-tuple as far as it was parsed.
    pub flow: FlowKey,
    /// Zero.
    pub pad: u32,
}
