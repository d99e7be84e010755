//! Entries for VIPs that are translated once, when a task's socket connects.

use super::ServiceValue;
use crate::addr::Addr;

/// `shortcuts` key: a VIP as one task knows it.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SocketLbKey {
    /// Cookie of the task's network namespace.
    pub netns: u64,
    /// The VIP.
    pub addr: Addr,
}

/// `shortcuts` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SocketLbValue {
    /// As in `services`.
    pub service: ServiceValue,
    /// The task's address on the service's network.
    pub client: Addr,
}

/// `connected` value, which the kernel keeps with a socket.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SocketLbState {
    /// The VIP that the process has named.
    pub vip: Addr,
    /// The address that the socket has got.
    pub backend: Addr,
    /// The backend that its datagrams had before, which may still reply.
    pub former: Addr,
    /// Number of the backend of datagrams.
    pub number: u32,
    /// A slot in which the service's table had that number.
    pub slot: u16,
    /// The port that the process has named; 0 once its datagrams are no longer translated in the
    /// socket.
    pub port_be: u16,
}
