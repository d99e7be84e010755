//! The computations of connection tracking, without map lookups: the layout of the flow [`table`],
//! a flow's [`record`], TCP state ([`tcp_state`]), sequence tracking ([`tcp_window`]) and timeouts
//! ([`timeout`]).

pub mod record;
pub mod table;
pub mod tcp_state;
pub mod tcp_window;
#[cfg(test)]
mod tests;
pub mod timeout;
