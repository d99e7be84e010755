//! The state of the node when a packet begins (`maps::moment`).

/// The clock and the state of the agent's tables.
pub struct Moment {
    pub now_ns: u64,
    pub now_s: u32,
    pub flips: u32,
    pub flags: u32,
    pub stamp: u32,
    pub is_traced: bool,
}

/// One copy of all tables (`maps::tables`).
#[derive(Clone, Copy, Debug)]
#[repr(transparent)]
pub struct Side(pub u32);
