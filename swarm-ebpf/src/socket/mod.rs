//! Sockets: the address in a socket call, lookups of the host's sockets, and what is kept with a
//! task's.

pub mod sk_lookup;
mod sock_addr;
pub mod state;
pub mod tcp;

pub use self::sock_addr::SockAddr;
