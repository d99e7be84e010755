//! Sockets: the address in a socket call, and lookups of the host's sockets.

pub mod sk_lookup;
mod sock_addr;

pub use self::sock_addr::SockAddr;
