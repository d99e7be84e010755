//! How clients reach a service: DNS mode, published ports and virtual IPs.

use swarm_derive::docker;
use swarm_model::types;

use crate::json::convert::{Struct, ToJson};

/// The user's specification of how clients reach a service.
#[docker(omitempty, types::EndpointSpec)]
pub struct EndpointSpec {
    /// `vip` or `dnsrr`.
    pub mode: String,
    /// Published ports.
    pub ports: Vec<PortConfig>,
}

/// A published port.
#[docker(omitempty, types::PortConfig)]
pub struct PortConfig {
    /// Optional name.
    pub name: String,
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
    /// Port inside the task.
    pub target_port: u32,
    /// Port on the nodes. If it is missing, the allocator chooses one.
    pub published_port: u32,
    /// `ingress` or `host`.
    pub publish_mode: String,
}

/// The virtual IPs and published ports of a service.
#[docker(output_only, types::Endpoint)]
pub struct Endpoint {
    /// The specification that they were assigned for.
    pub spec: EndpointSpec,
    /// Published ports, with the numbers that the allocator chose.
    #[omitempty]
    pub ports: Vec<PortConfig>,
    /// Virtual IPs.
    #[serde(rename = "VirtualIPs")]
    #[omitempty]
    pub virtual_ips: Vec<VirtualIp>,
}

/// A service's address on one network.
#[docker]
pub struct VirtualIp {
    /// The network.
    #[serde(rename = "NetworkID")]
    pub network_id: String,
    /// `address/prefix`; missing on a macvlan or ipvlan network.
    #[omitempty]
    pub addr: String,
}

impl ToJson<VirtualIp, Struct> for types::Attachment {
    fn to_json(&self) -> VirtualIp {
        VirtualIp {
            network_id: self.network.to_string(),
            addr: self.cidrs().next().unwrap_or_default(),
        }
    }
}
