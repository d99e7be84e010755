//! Entries of the maps for `datapath trace` and `datapath capture`.

use super::FlowKey;
use crate::addr::Addr;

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

/// Bytes of a packet that are copied at most: all headers of an encapsulated packet, and the
/// beginning of what it carries.
pub const FRAME_BYTES: usize = 256;

/// A record of the `frames` ring buffer: a packet as a program saw it.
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

    /// Whether a packet is between the two addresses, in either direction.
    #[inline(always)]
    fn covers(&self, packet: &FlowKey) -> bool {
        let touches = |end: Addr| end.is_none() || packet.src == end || packet.dst == end;
        touches(self.one) && touches(self.other)
    }

    /// Whether a program reports a packet that arrived as `before` and left as `after`.
    #[inline(always)]
    pub fn selects(&self, program: u32, before: &FlowKey, after: &FlowKey) -> bool {
        let is_inside = |end: &Addr| end.shares_prefix(&self.subnet, &self.netmask);
        let has_end_inside = |packet: &FlowKey| is_inside(&packet.src) || is_inside(&packet.dst);
        self.has(program)
            && (self.covers(before) || self.covers(after))
            && (has_end_inside(before) || has_end_inside(after))
    }
}
