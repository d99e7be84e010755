//! Routes to the outside and to other nodes, from the host's routing tables and IPsec policies.

mod fib;
pub mod ipsec;
mod peer_cache;

#[cfg(target_arch = "bpf")]
pub use self::fib::with_macs;
pub use self::fib::{Route, back, found, is_own, lacks_neighbour, mtu_of, send, source};
pub use self::peer_cache::{leads_to, report_mtu, to_node};
#[cfg(target_arch = "bpf")]
pub use self::peer_cache::{refresh, to_node_by};
