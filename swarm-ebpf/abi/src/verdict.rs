//! What can happen to a packet: indices of the counters and their texts for operators.
//!
//! Every packet that a program handles moves exactly one entry of `counters`; every drop moves one
//! entry of `drops` as well.
//!
//! The names of the variants are the label values of metrics, so they must not change.

use core::fmt;

macro_rules! numbered {
    ($(#[$meta:meta])* $name:ident { $($(#[$vmeta:meta])* $variant:ident = $text:literal,)* }) => {
        $(#[$meta])*
        #[repr(u32)]
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum $name { $($(#[$vmeta])* $variant,)* }

        impl $name {
            /// Every value, in the order of its number.
            pub const ALL: &[Self] = &[$(Self::$variant),*];
            /// How many there are.
            #[expect(clippy::cast_possible_truncation, reason = "a handful of values")]
            pub const COUNT: u32 = Self::ALL.len() as u32;

            /// Its number: the index of a counter.
            #[inline(always)]
            pub const fn index(self) -> u32 {
                self as u32
            }

            /// The value with this number.
            pub fn from_index(index: u32) -> Option<Self> {
                Self::ALL.get(usize::try_from(index).ok()?).copied()
            }

            /// Text for operators.
            pub const fn text(self) -> &'static str {
                match self { $(Self::$variant => $text,)* }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.text())
            }
        }
    };
}

numbered! {
    /// A program of the data plane.
    Program {
        /// What tasks (and the node through `swhost1`) send.
        TaskIngress = "tc_task_ingress",
        /// What arrives from the underlay.
        UnderlayIngress = "tc_underlay_ingress",
        /// Connections of the node's own processes.
        Connect4 = "connect4",
        /// Datagrams of the node's own processes.
        Sendmsg4 = "sendmsg4",
        /// Replies to those datagrams.
        Recvmsg4 = "recvmsg4",
        /// The peer address those processes see.
        Getpeername4 = "getpeername4",
        /// Connections of IPv6 sockets.
        Connect6 = "connect6",
        /// Replies to datagrams of IPv6 sockets.
        Recvmsg6 = "recvmsg6",
        /// The peer address that IPv6 sockets see.
        Getpeername6 = "getpeername6",
        /// What only passes this node, before the kernel has it.
        XdpUnderlayIngress = "xdp_underlay_ingress",
        /// Datagrams of IPv6 sockets.
        Sendmsg6 = "sendmsg6",
    }
}

impl Program {
    /// Whether it makes choices. The others only undo a translation.
    pub const fn decides(self) -> bool {
        !matches!(
            self,
            Self::Recvmsg4 | Self::Recvmsg6 | Self::Getpeername4 | Self::Getpeername6
        )
    }
}

numbered! {
    /// What a program did with a packet.
    Verdict {
        /// Not ours: left to the kernel.
        Pass = "passed to the kernel",
        /// Dropped; the reason is counted in `drops`.
        Drop = "dropped",
        /// An ARP request answered.
        Arp = "arp answered",
        /// An echo request to the gateway answered.
        Echo = "echo answered by the gateway",
        /// Delivered to an endpoint of this node.
        DeliverLocal = "delivered to a local endpoint",
        /// Encapsulated towards another node.
        Encapsulate = "encapsulated to another node",
        /// To a VIP: delivered to an endpoint of this node.
        VipLocal = "vip to a local backend",
        /// To a VIP: encapsulated towards another node.
        VipRemote = "vip to a remote backend",
        /// Reply from a VIP, translated back and delivered.
        VipReply = "reply translated back to the vip",
        /// Client's packet to a published port, delivered on this node.
        PublishedLocal = "published port to a local backend",
        /// Client's packet to a published port, forwarded unchanged to the backend node.
        PublishedForward = "published port forwarded to a remote backend",
        /// Forwarded packet for a published port, delivered on this node.
        PublishedDeliver = "forwarded published packet delivered",
        /// Reply of a published port, sent back through the ingress node.
        PublishedReturn = "published reply returned through the ingress node",
        /// Reply of a published port, sent out to the client.
        PublishedReply = "published reply sent to the client",
        /// Sent to the outside behind the node's address.
        MasqueradeOut = "masqueraded to the outside",
        /// To an address of the task's own node.
        OwnNode = "from a task to its own node",
        /// Reply from the outside, delivered to the task.
        MasqueradeIn = "masqueraded reply delivered",
        /// A node's own connection redirected to a backend.
        HostRewrite = "node's own connection sent to a backend",
        /// Frag-needed sent to the sender.
        FragNeeded = "frag-needed sent to the sender",
        /// The service has no backend, and the client was sent a reject.
        Refused = "refused: no backend, reset or port unreachable sent",
        /// Client's packet of an unknown connection, sent to another node as a probe for its task,
        /// or back with the result.
        PublishedSearch = "published connection probed on other nodes",
        /// A task's socket was connected to a backend instead of its VIP.
        Shortcut = "vip translated in the socket",
        /// A neighbour solicitation answered.
        Neighbour = "neighbour solicitation answered",
        /// A task's report of its groups or addresses, which the agent is told of.
        Announcement = "announcement taken by the node",
        /// Copied to the endpoints of this node, and to no other node.
        MulticastLocal = "multicast copied to local endpoints",
        /// The same, and encapsulated towards another node.
        MulticastRemote = "multicast encapsulated to another node",
        /// Sent to the task that its sender has as a router, or by such a task.
        Routed = "routed through a task",
        /// The node has no route, or the next hop is silent, and the sender was told so.
        Unreachable = "no route: unreachable sent to the sender",
        /// A connection that a policy forbids was reset.
        PolicyReset = "connection reset by a policy",
        /// A SYN or datagram that has gone back to the balancing node, with whether its task listens.
        SynReturned = "packet returned to the balancing node",
        /// Such a packet, sent on to the same backend or to another.
        SynResent = "returned packet sent to a backend",
        /// A coalesced reply or a burst of datagrams, handed to a VXLAN device for decapsulation.
        PublishedCoalesced = "coalesced reply or UDP burst to the vxlan device",
        /// A task's segment of an outbound connection that has no flow, answered by a reset.
        NoFlowReset = "unknown outbound connection reset",
        /// A first packet for a sleeping service, which the agent is told of.
        Wake = "taken to wake a sleeping service",
    }
}

numbered! {
    /// Why a packet was dropped.
    DropReason {
        /// Headers do not fit into the packet.
        Truncated = "headers are truncated",
        /// IPv4 options are not carried.
        IpOptions = "ip options are not supported",
        /// A later fragment, or the first one of a translated packet.
        Fragment = "ip fragment of a flow that needs translation",
        /// Not a protocol the overlay carries (VLAN, IPv6 on a network without it, ...).
        Protocol = "protocol is not carried by the overlay",
        /// The interface is not in `interfaces`.
        UnknownInterface = "sent through an unknown interface",
        /// The source is not an address of the sender.
        SourceSpoofed = "source address does not belong to the sender",
        /// The destination is inside the subnet and no endpoint.
        NoEndpoint = "no endpoint has the destination address",
        /// A service without a backend.
        NoBackend = "service has no healthy backend",
        /// A reply or masqueraded packet that belongs to no known flow.
        NoFlow = "no flow matches the reply",
        /// VXLAN from an address that is not a peer.
        UnknownPeer = "vxlan from an unknown node",
        /// VXLAN with a network no local endpoint of that address is in.
        UnknownVni = "vxlan for a network this endpoint is not in",
        /// The endpoint is not on this node: the sender's map is stale.
        NotLocal = "vxlan for an endpoint of another node",
        /// No masquerade port is free towards this destination.
        PortsExhausted = "no free masquerade port",
        /// The packet does not fit the tunnel.
        TooBig = "packet does not fit the tunnel",
        /// The kernel refused to grow, shrink or rewrite the packet.
        Rewrite = "kernel refused to rewrite the packet",
        /// TTL has run out at a routed hop.
        TtlExpired = "time to live expired",
        /// From a task to this node's own address, while the node has none on the ingress network.
        OwnNode = "to the node itself, which is not on the ingress network",
        /// A multicast or broadcast destination on the ingress network, or from a node.
        Multicast = "multicast is not carried on this network",
        /// Published port: the forwarded packet names a port that is not published here.
        NotPublished = "forwarded packet names a port that is not published",
        /// UDP that would leave for the port on which nodes accept VXLAN: the receiver would take
        /// it for this node's own.
        DataPathPort = "udp from a task to the data path port",
        /// VXLAN from a peer whose inner source address is not an endpoint behind that peer.
        ForeignSource = "vxlan with a source that is not behind the node that sent it",
        /// To the node's own interface on the ingress network, which only takes replies to what the
        /// node sent.
        Unasked = "unsolicited packet to the node itself",
        /// The node's routing table has no route to the destination.
        NoRoute = "no route to the destination",
        /// A client that is not among the sources allowed for the published port.
        NotAllowed = "client is not allowed to reach the published port",
        /// From a task on an internal network to something that is not on that network.
        Internal = "leaves an internal network",
        /// A reset or an ICMP error would have been sent, but too many were sent in this second.
        Suppressed = "reply or probe suppressed by the rate limit",
        /// The NIC would write the checksum over headers that the programs have checked.
        Checksum = "checksum would be written into the headers",
        /// To a node with which no encrypted tunnel exists yet.
        NoTunnel = "no encrypted tunnel to the node yet",
        /// A packet that was not encrypted, although its network or its node calls for that.
        Cleartext = "encryption does not match the network",
        /// An IPv6 extension header other than one fragment header.
        ExtensionHeader = "ipv6 extension header is not supported",
        /// A task's router advertisement or redirect, which would divert the traffic of others.
        RouterAdvertisement = "router advertisement or redirect from a task",
        /// No rule of the destination's policy admits the source.
        Policy = "not allowed by the destination's policy",
        /// No rule of the sender's policy admits the destination.
        EgressPolicy = "not allowed by the sender's egress policy",
        /// The sender has exceeded its rate of multicast packets.
        MulticastRate = "multicast exceeds the rate limit",
        /// A packet to a published port from a banned address.
        Banned = "client is banned",
        /// A new flow was refused, because the flow table is beyond its capacity.
        TableFull = "the flow table is full",
    }
}

/// Entries of `counters`.
pub const COUNTERS: u32 = Program::COUNT * Verdict::COUNT;
/// Entries of `drops`.
pub const DROPS: u32 = DropReason::COUNT;

/// Index into `counters`.
#[inline(always)]
pub const fn counter_index(program: Program, verdict: Verdict) -> u32 {
    program.index() * Verdict::COUNT + verdict.index()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counter_indices_are_dense_and_unique() {
        let mut expected = 0;
        for program in Program::ALL {
            for verdict in Verdict::ALL {
                assert_eq!(counter_index(*program, *verdict), expected);
                expected += 1;
            }
        }
        assert_eq!(expected, COUNTERS);
    }

    #[test]
    fn numbers_and_values_match() {
        for (index, reason) in (0_u32..).zip(DropReason::ALL) {
            assert_eq!(reason.index(), index);
            assert_eq!(DropReason::from_index(index), Some(*reason));
            assert!(!reason.text().is_empty());
        }
        assert_eq!(DropReason::from_index(DROPS), None);
    }
}
