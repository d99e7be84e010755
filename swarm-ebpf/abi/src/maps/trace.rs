//! Entries of the maps for `datapath trace` and `datapath capture`.

use super::FlowKey;
use crate::addr::Addr;
use crate::hdr::ipproto;

/// `traced` value, entry 0: whose packets the programs report.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Traced {
    /// 0 while tracing is off, else [`Self::REPORTED`], [`Self::COPIED`] or [`Self::EXPLAINED`].
    pub wanted: u32,
    /// An end of the packets, or [`Addr::NONE`] for all packets.
    pub one: Addr,
    /// Their other end, or [`Addr::NONE`].
    pub other: Addr,
    /// A bit for the number of each program that reports; 0 for all.
    pub programs: u32,
    /// A subnet in which an end must be.
    pub subnet: Addr,
    /// Its mask; [`Addr::NONE`] for all packets.
    pub netmask: Addr,
    /// Frames for which `steps` had no room. The programs count them.
    pub lost: u64,
    /// Maximal number of bytes that are copied of a packet.
    pub snap_len: u32,
    /// A port that copied packets must have; 0 for any.
    pub port_be: u16,
    /// The [`CaptureValue::SIDES`] that the ends of copied packets must have.
    pub sides: u8,
    /// 1 to copy a packet only in the forms that match by themselves, and each form once.
    pub is_distinct: u8,
}

/// `watched` value, entry 0.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Watched {
    /// 1 while the programs write an [`Event`](super::Event) for every drop.
    pub drops: u32,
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
    /// The 5-tuple of the packet as it came.
    pub before: FlowKey,
    /// The same after the program.
    pub after: FlowKey,
    /// Zero.
    pub pad: u32,
}

/// `captured` key: an address without a port, or a published port without an address.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct CaptureKey {
    /// [`Addr::NONE`] for a port.
    pub addr: Addr,
    /// 0 for an address.
    pub port_be: u16,
    /// The port's IP protocol.
    pub proto: u8,
    /// Zero.
    pub pad: u8,
}

/// `captured` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct CaptureValue {
    /// [`Self::SIDES`] and [`Self::NODE`].
    pub flags: u8,
}

impl CaptureValue {
    /// The key belongs to the first, or to the second side of the filter.
    pub const SIDES: [u8; 2] = [1, 2];
    /// The address is a node's, so published ports count at it.
    pub const NODE: u8 = 4;
}

/// The largest [`Traced::snap_len`]. Wireshark and libpcap refuse longer Ethernet frames.
pub const MAX_SNAP_LEN: u32 = 262_144;

/// A record of the `steps` ring buffer during a capture: the header of a packet as a program saw
/// it. The packet's bytes and some padding follow.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame {
    /// Nanoseconds of the monotonic clock.
    pub time_ns: u64,
    /// [`crate::verdict::Program`] as number.
    pub program: u32,
    /// 0: before the program; 1: after it.
    pub is_after: u32,
    /// Length of the packet.
    pub length: u32,
    /// Bytes of it that follow.
    pub copied: u32,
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

    /// Whether a packet is between the two addresses, in either direction.
    #[inline(always)]
    fn covers(&self, packet: &FlowKey) -> bool {
        let touches = |end: Addr| end.is_none() || packet.src == end || packet.dst == end;
        touches(self.one) && touches(self.other)
    }

    #[inline(always)]
    fn has_end_inside(&self, packet: &FlowKey) -> bool {
        let is_inside = |end: &Addr| end.shares_prefix(&self.subnet, &self.netmask);
        is_inside(&packet.src) || is_inside(&packet.dst)
    }

    /// Whether a program reports a packet that arrived as `before` and left as `after`.
    #[inline(always)]
    pub fn selects(&self, program: u32, before: &FlowKey, after: &FlowKey) -> bool {
        self.has(program)
            && (self.covers(before) || self.covers(after))
            && (self.has_end_inside(before) || self.has_end_inside(after))
    }

    /// A bit for each condition of a capture that a packet fails. `flags` are those of its two
    /// ends in `captured`.
    #[inline(always)]
    pub fn mismatches(&self, packet: &FlowKey, flags: u8) -> u32 {
        // An echo has its identifier in the place of the ports.
        let has_port = !ipproto::is_icmp(packet.proto)
            && (packet.sport_be == self.port_be || packet.dport_be == self.port_be);
        u32::from(flags & self.sides != self.sides)
            | u32::from(self.port_be != 0 && !has_port) << 1
            | u32::from(!self.has_end_inside(packet)) << 2
    }

    /// Whether a program copies a packet, by its [`Self::mismatches`] on arrival and now.
    /// `is_repeated`: the program has run, and has left the 5-tuple as it was.
    #[inline(always)]
    pub fn copies(&self, program: u32, [before, now]: [u32; 2], is_repeated: bool) -> bool {
        let is_selected = if self.is_distinct == 0 {
            before & now == 0
        } else {
            now == 0 && !is_repeated
        };
        self.has(program) && is_selected
    }
}
