//! The names of parties and edges.

use alloc::{
    format,
    string::{String, ToString as _},
};

use serde::{Deserialize, Serialize};
use swarm_abi::{hdr::ipproto, maps::OTHER_PROTOCOLS};

/// What a party is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PartyKind {
    /// The tasks of a service.
    Service,
    /// A container of no service.
    Container,
    /// The processes of a node, and its containers on the network `host`.
    Node,
    /// What is neither a container nor a node.
    Outside,
    /// The destination of multicast and broadcast.
    Multicast,
    /// An address that no party has.
    #[default]
    Unknown,
}

impl PartyKind {
    /// Its name in reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Container => "container",
            Self::Node => "node",
            Self::Outside => "outside",
            Self::Multicast => "multicast",
            Self::Unknown => "unknown",
        }
    }
}

/// One end of an edge.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Party {
    /// What it is.
    pub kind: PartyKind,
    /// The name of a service or a container, a node's hostname, or else the name of the kind.
    pub name: String,
    /// The stack of a service, or empty.
    pub stack: String,
    /// The hostname of a container's node.
    pub node: String,
}

impl Party {
    /// A party without a stack or a node.
    pub fn new(kind: PartyKind, name: &str) -> Self {
        Self {
            kind,
            name: name.into(),
            ..Self::default()
        }
    }

    /// The only party of its kind.
    pub fn only(kind: PartyKind) -> Self {
        Self::new(kind, kind.name())
    }

    /// What identifies it in the API. A service keeps it when it is removed and created again.
    pub fn key(&self) -> String {
        let (kind, name) = (self.kind.name(), &self.name);
        match self.kind {
            PartyKind::Service | PartyKind::Node => format!("{kind}:{name}"),
            PartyKind::Container => format!("{kind}:{name}@{}", self.node),
            PartyKind::Outside | PartyKind::Multicast | PartyKind::Unknown => kind.into(),
        }
    }

    /// A node records itself without its hostname, which it knows only in a swarm.
    fn seen_from(mut self, hostname: &str) -> Self {
        if self.kind == PartyKind::Node && self.name.is_empty() {
            self.name = hostname.into();
        } else if self.kind == PartyKind::Container && self.node.is_empty() {
            self.node = hostname.into();
        }
        self
    }

    fn coarse(&self) -> Self {
        let is_named = self.kind != PartyKind::Container;
        Self::new(self.kind, if is_named { &self.name } else { "" })
    }
}

/// The traffic from one party to one port of another.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EdgeKey {
    /// The party that opens the connections.
    pub source: Party,
    /// The party that accepts them.
    pub destination: Party,
    /// IP protocol; that of ICMP for IPv4 stands for both.
    pub protocol: u8,
    /// The port as the destination sees it; 0 for none.
    pub port: u16,
    /// Whether this is the sum of the pair's ports that have no edge of their own.
    pub is_other_ports: bool,
}

impl EdgeKey {
    /// `tcp`, `udp`, `icmp`, the number of another protocol, or `other` for a sum of those.
    pub fn protocol_name(&self) -> String {
        match self.protocol {
            ipproto::TCP => "tcp".into(),
            ipproto::UDP => "udp".into(),
            ipproto::ICMP => "icmp".into(),
            OTHER_PROTOCOLS => "other".into(),
            number => number.to_string(),
        }
    }

    /// The edge that counts for this one if it gets no place of its own.
    pub(super) fn other_ports(self) -> Self {
        Self {
            protocol: self.coarse_protocol(),
            port: 0,
            is_other_ports: true,
            ..self
        }
    }

    /// Without what would give metrics too many series: ports, and the names of containers.
    pub(super) fn coarse(&self) -> Self {
        Self {
            source: self.source.coarse(),
            destination: self.destination.coarse(),
            protocol: self.coarse_protocol(),
            port: 0,
            is_other_ports: false,
        }
    }

    const fn coarse_protocol(&self) -> u8 {
        match self.protocol {
            ipproto::TCP | ipproto::UDP | ipproto::ICMP => self.protocol,
            _ => OTHER_PROTOCOLS,
        }
    }

    /// With the hostname of the node that has recorded it.
    pub(super) fn seen_from(&self, hostname: &str) -> Self {
        Self {
            source: self.source.clone().seen_from(hostname),
            destination: self.destination.clone().seen_from(hostname),
            ..*self
        }
    }
}
