//! An agent's part of `network test`: the interfaces and map entries that it has during a test, and
//! the probes that it sends.

mod fixture;
mod prober;

pub use fixture::{Fixture, PREFIX_LEN, Role};
pub use prober::{Datagram, Prober, ROUND};
