//! The computations of connection tracking, without map lookups: TCP state ([`tcp_state`]),
//! sequence tracking ([`tcp_window`]) and timeouts ([`timeout`]).

pub mod tcp_state;
pub mod tcp_window;
#[cfg(test)]
mod tests;
pub mod timeout;
