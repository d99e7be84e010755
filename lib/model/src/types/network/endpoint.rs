//! How clients reach a service: its virtual IPs and published ports.

use alloc::{string::String, vec::Vec};
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::types::Attachment;

/// First port of the range from which unspecified published ports are allocated.
pub const FIRST_DYNAMIC_PORT: u16 = 30_000;
/// Last port of that range.
pub const LAST_DYNAMIC_PORT: u16 = 32_767;
/// The dynamic port range.
pub const DYNAMIC_PORTS: core::ops::RangeInclusive<u16> = FIRST_DYNAMIC_PORT..=LAST_DYNAMIC_PORT;

/// How clients reach a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointSpec {
    /// Whether the service's name resolves to a virtual IP or to the tasks' addresses.
    pub mode: EndpointMode,
    /// Published ports.
    pub ports: Vec<PortConfig>,
}

/// What a service's name resolves to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndpointMode {
    /// A virtual IP. The data path balances connections over the tasks.
    #[default]
    Vip,
    /// The addresses of all tasks.
    DnsRoundRobin,
}

/// A published port.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct PortConfig {
    /// Optional name, which only the API shows.
    pub name: String,
    /// Transport protocol.
    pub protocol: Protocol,
    /// Port inside the task.
    pub target_port: u16,
    /// Port on the nodes. 0 lets the allocator choose one from 30000-32767.
    pub published_port: u16,
    /// Whether every node publishes the port, or only nodes that run a task.
    pub publish_mode: PublishMode,
}

impl PortConfig {
    /// Protocol and number of the port on the nodes.
    pub fn published(&self) -> (Protocol, u16) {
        (self.protocol, self.published_port)
    }
}

/// Transport protocol of a port.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// Where a port is published.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum PublishMode {
    /// On every node (the routing mesh).
    #[default]
    Ingress,
    /// Only on the nodes that run a task.
    Host,
}

/// The virtual IPs and published ports that the allocator assigned to a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    /// The specification that this was assigned for.
    pub spec: EndpointSpec,
    /// Published ports, with the numbers that the allocator chose.
    pub ports: Vec<PortConfig>,
    /// Virtual IPs. The ingress network's comes first.
    pub virtual_ips: Vec<Attachment>,
}
