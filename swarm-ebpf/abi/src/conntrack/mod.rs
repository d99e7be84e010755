//! The computations of connection tracking, without map lookups: TCP state ([`tcp_state`]),
//! sequence tracking ([`tcp_window`]), timeouts ([`timeout`]), and the single entry of a
//! [`forwarded`] flow.

pub mod forwarded;
pub mod tcp_state;
pub mod tcp_window;
#[cfg(test)]
mod tests;
pub mod timeout;
