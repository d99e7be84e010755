//! Routes to the outside and to other nodes, from the host's routing tables and IPsec policies.

mod fib;
pub mod ipsec;
mod peer_cache;

#[cfg(target_arch = "bpf")]
pub use self::fib::with_macs;
pub use self::fib::{Route, back, found, is_own, mtu_of, send, source};
#[cfg(target_arch = "bpf")]
pub use self::peer_cache::to_node_with_macs;
pub use self::peer_cache::{cached_to_node, leads_to, send_to_node, to_node};
