//! Entries for VIPs that are translated once, when a task's socket connects.

use crate::addr::Addr;

/// Socket-level load balancing works on so many networks of a task. On further ones each packet is
/// translated.
pub const SOCKET_LB_NETWORKS: u32 = 16;

/// `shortcuts` key: one of a task's networks.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SocketLbKey {
    /// Cookie of the task's network namespace.
    pub netns: u64,
    /// From 0, without gaps.
    pub position: u32,
    /// Zero.
    pub pad: u32,
}

/// `shortcuts` value.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SocketLbValue {
    /// The network.
    pub vni: u32,
    /// The task's IPv4 address on it.
    pub client: Addr,
}

/// `connected` value, which the kernel keeps with a socket.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SocketLbState {
    /// The VIP that the process has named.
    pub vip: Addr,
    /// The address that the socket has got. If that is `client`, the socket keeps the VIP, and each
    /// packet is translated.
    pub backend: Addr,
    /// The backend that its datagrams had before, which may still reply.
    pub former: Addr,
    /// Number of the backend of datagrams.
    pub number: u32,
    /// A slot in which the service's table had that number. With `is_host`: the published port,
    /// network byte order.
    pub slot: u16,
    /// The port that the process has named; 0 once the socket is no longer translated.
    pub port_be: u16,
    /// The task's address on the VIP's network.
    pub client: Addr,
    /// That network.
    pub vni: u32,
    /// [`super::ServiceValue::service`].
    pub service: u32,
    /// When the socket got its backend, seconds of the monotonic clock.
    pub opened_s: u32,
    /// IP protocol.
    pub proto: u8,
    /// 1 once a datagram of the backend was received.
    pub is_replied: u8,
    /// 1 once a TCP socket has sent its SYN, or [`Self::SENT_DATA`]. For UDP 0,
    /// [`Self::AWAITS_FLOW`] or [`Self::PER_PACKET`].
    pub has_sent: u8,
    /// 1 for a socket of a host process that has named a published port. Only its SYNs use this
    /// value.
    pub is_host: u8,
    /// The IPv4 address of the backend, network byte order. Failover may have moved the connection
    /// there from `backend`.
    pub backend_be: u32,
}

impl SocketLbState {
    /// [`Self::has_sent`]: the SYN had data (TCP Fast Open), so it stays with its backend.
    pub const SENT_DATA: u8 = 2;
    /// [`Self::has_sent`]: the backend is stopping, and the next datagram makes a flow to it.
    pub const AWAITS_FLOW: u8 = 3;
    /// [`Self::has_sent`]: that datagram was sent, and all further ones are translated per packet.
    pub const PER_PACKET: u8 = 4;
}

/// `tcp_sockets` and `udp_sockets` value. The key is the socket's cookie.
#[repr(C)]
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct SocketLbRecord {
    /// The value in `connected`.
    pub state: SocketLbState,
    /// When the socket last sent a packet, seconds of the monotonic clock.
    pub seen_s: u32,
    /// The socket's own port.
    pub port: u16,
    /// The kernel's state of a TCP socket (`TCP_ESTABLISHED` and so on, net/tcp_states.h).
    pub tcp_state: u16,
}
