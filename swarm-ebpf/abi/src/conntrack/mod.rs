//! The computations of connection tracking, without map lookups: the layout of the flow [`table`],
//! a flow's [`record`], TCP state ([`tcp_state`]), sequence tracking ([`tcp_window`]), timeouts
//! ([`timeout`]), and who yields when slots ([`admission`]) or ports ([`port_reuse`]) are scarce.

pub mod admission;
pub mod port_reuse;
pub mod record;
pub mod table;
pub mod tcp_state;
pub mod tcp_window;
#[cfg(test)]
mod tests;
pub mod timeout;
