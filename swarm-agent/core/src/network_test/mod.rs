//! An agent's part of `network test`: the interfaces and map entries that it has during a test, and
//! the probes that it sends.

mod bursts;
mod fixture;
mod prober;

pub use bursts::{Retransmissions, judge_bursts};
pub use fixture::{Fixture, PREFIX_LEN, Role};
pub use prober::{Datagram, Prober, ROUND};
