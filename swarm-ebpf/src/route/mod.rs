//! Routes to the outside and to other nodes, from the host's routing tables and IPsec policies.

mod fib;
pub mod ipsec;
mod peer_cache;

#[cfg(target_arch = "bpf")]
pub use self::fib::with_macs;
pub use self::fib::{Route, back, between, is_own, lacks_neighbour, mtu_of, send, with_source};
#[cfg(target_arch = "bpf")]
pub use self::peer_cache::{Peer, refresh, to_node_by};
pub use self::peer_cache::{PeerRoute, leads_to, report_mtu, to_node};
