//! Entries of `ejections`: what a node has learnt about the backends of a service from its SYNs.
//! [`crate::ejection`] has the rules.

#[cfg(doc)]
use super::ServiceValue;

/// How many backends of a service can have a mark for one port.
pub const MARKS: usize = 16;

/// `ejections` key. A task may listen on one port or in one IP family, and not on another.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct EjectionKey {
    /// [`ServiceValue::service`].
    pub service: u32,
    /// The port of the tasks, network byte order.
    pub port_be: u16,
    /// 1 for IPv6 clients.
    pub is_v6: u8,
    /// Zero.
    pub pad: u8,
}

/// `ejections` value. Times are milliseconds of the monotonic clock, modulo 2³².
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Ejections {
    /// [`ServiceValue::backend_count`] at the last SYN.
    pub backend_count: u32,
    /// When a mark was last written.
    pub marked_ms: u32,
    /// When every backend had refused a SYN.
    pub closed_ms: u32,
    /// The backends that are in doubt.
    pub marks: [Mark; MARKS],
}

/// A backend that has refused a SYN or has not replied to one.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Mark {
    /// Its IPv4 address, network byte order.
    pub backend_be: u32,
    /// When it was last tried.
    pub tried_ms: u32,
    /// When the last of the `unanswered` checks was sent.
    pub checked_ms: u32,
    /// [`MARK_SUSPECT`], [`MARK_REFUSED`], [`MARK_SILENT`], [`MARK_REFUSING`]; 0 for a free mark.
    pub state: u8,
    /// Checks in a row that its node has not replied to, as far as they are counted.
    pub unanswered: u8,
    /// Zero.
    pub pad: u16,
}

/// [`Mark::state`]: a client has retransmitted its SYN.
pub const MARK_SUSPECT: u8 = 1;
/// [`Mark::state`]: it had no listener for a SYN.
pub const MARK_REFUSED: u8 = 2;
/// [`Mark::state`]: ejected, because its node replies to no check.
pub const MARK_SILENT: u8 = 3;
/// [`Mark::state`]: ejected, because it has no listener while another backend has one.
pub const MARK_REFUSING: u8 = 4;
