//! Which pairs of nodes have a public network between them. All their overlay traffic takes WireGuard.

use alloc::{format, string::String, vec::Vec};
use core::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use swarm_go::value::{given, list};

use crate::{
    store::Store,
    time::Timestamp,
    types::{FeatureLevel, Labels, Node},
};

/// Label of a swarm: the subnets within each of which nodes need not encrypt.
pub const TRUSTED: &str = "swarm.network.trusted";
/// Label of a swarm: sets [`crate::types::Cluster::tunnel_port`].
pub const TUNNEL_PORT: &str = "swarm.network.tunnel-port";
/// The port of Docker's gossip, which a firewall for Docker admits between the nodes.
pub const DEFAULT_TUNNEL_PORT: u16 = 7946;
/// The first level whose agents accept every network from a tunnel.
pub const LEVEL: FeatureLevel = FeatureLevel(7);

/// Where a node's data path is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Exposure {
    /// Whether its address is not a private one.
    pub is_public: bool,
    /// The widest subnet of [`TRUSTED`] that has its address, or else that of its VPN. May be empty.
    pub trusted_subnet: String,
    /// Whether it was a node before the swarm began to encrypt by itself.
    pub predates_encryption: bool,
}

impl Exposure {
    /// Whether a public network lies between two nodes. Both ends get the same reply.
    pub fn needs_tunnel(&self, other: &Self) -> bool {
        let own = &self.trusted_subnet;
        (self.is_public || other.is_public) && (own.is_empty() || *own != other.trusted_subnet)
    }
}

/// A swarm's settings for encryption between its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// `None` while a manager of an earlier release may lead, which would end the encryption.
    trusted: Option<Vec<IpNet>>,
    encrypts_since: Option<Timestamp>,
    /// See [`crate::types::Cluster::tunnel_port`].
    pub tunnel_port: Option<u16>,
}

impl Settings {
    /// Reads the settings from the store's cluster.
    pub fn of(store: &Store) -> Self {
        let Some(cluster) = store
            .cluster()
            .filter(|cluster| cluster.feature_level >= LEVEL)
        else {
            return Self::default();
        };
        Self {
            trusted: Some(trusted(&cluster.spec.annotations.labels).unwrap_or_default()),
            encrypts_since: cluster.encrypts_since,
            tunnel_port: cluster.tunnel_port,
        }
    }

    /// Where a node's data path is.
    pub fn exposure(&self, node: &Node) -> Exposure {
        let Some((trusted, address)) = self.trusted.as_ref().zip(node.status.data_path_addr) else {
            return Exposure::default();
        };

        let named = trusted.iter().filter(|subnet| subnet.contains(&address));
        let named = named.min_by_key(|subnet| subnet.prefix_len());
        let vpn = || (node.description.as_ref()).map_or_default(|found| found.vpn_subnet.clone());
        Exposure {
            is_public: !is_private(address),
            trusted_subnet: named.map_or_else(vpn, |subnet| format!("{}", subnet.trunc())),
            predates_encryption: Some(node.meta.created_at) <= self.encrypts_since,
        }
    }
}

/// Whether no router of the internet forwards to an address: it is private (RFC 1918, RFC 4193), shared
/// (RFC 6598), link-local or a loopback address.
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            let is_shared = matches!(address.octets(), [100, 64..=127, ..]);
            address.is_private() || is_shared || address.is_link_local() || address.is_loopback()
        }
        IpAddr::V6(address) => {
            address.is_unique_local() || address.is_unicast_link_local() || address.is_loopback()
        }
    }
}

/// The subnets of the label [`TRUSTED`]. An address stands for itself.
pub fn trusted(labels: &Labels) -> Result<Vec<IpNet>, String> {
    let texts = labels
        .get(TRUSTED)
        .into_iter()
        .flat_map(|value| list(value));
    let subnet = |text: &str| {
        let single = text.parse::<IpAddr>().map(IpNet::from);
        single.or_else(|_| text.parse()).map_err(|_| {
            format!("label {TRUSTED}: {text:?} is not a subnet such as 203.0.113.0/24")
        })
    };
    texts.map(subnet).collect()
}

/// The port of the label [`TUNNEL_PORT`].
pub fn tunnel_port(labels: &Labels) -> Result<Option<u16>, String> {
    let port = |text: &str| {
        let port = text
            .parse()
            .ok()
            .filter(|port| (1024..=49151).contains(port));
        port.ok_or_else(|| format!("label {TUNNEL_PORT}: {text:?} is no port from 1024 to 49151"))
    };
    let text = labels.get(TUNNEL_PORT).and_then(|value| given(value));
    text.map(port).transpose()
}

/// Names UDP ports in a message.
pub fn name_ports(ports: &[u16]) -> String {
    let numbers: Vec<String> = ports.iter().map(|port| format!("{port}")).collect();
    let noun = if ports.len() == 1 { "port" } else { "ports" };
    format!("UDP {noun} {}", numbers.join(" and "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        feature_level,
        fixtures::node,
        store::Object,
        types::{Cluster, NodeDescription},
    };

    fn settings(change: impl FnOnce(&mut Cluster)) -> Settings {
        let mut cluster = Cluster {
            feature_level: feature_level::CURRENT,
            ..Cluster::default()
        };
        change(&mut cluster);
        let mut store = Store::new();
        store.restore(Object::Cluster(cluster));
        Settings::of(&store)
    }

    /// A node as `ADDRESS` or `ADDRESS VPN_SUBNET`.
    fn exposure(settings: &Settings, text: &str) -> Exposure {
        let (address, vpn_subnet) = text.split_once(' ').unwrap_or((text, ""));
        let mut node = node("n1");
        node.status.data_path_addr = address.parse().ok();
        node.description = Some(NodeDescription {
            vpn_subnet: vpn_subnet.into(),
            ..NodeDescription::default()
        });
        settings.exposure(&node)
    }

    #[test]
    fn a_pair_needs_a_tunnel_if_an_address_is_public_unless_both_are_in_one_trusted_subnet_or_vpn()
    {
        let trusted = (
            TRUSTED.into(),
            "192.0.2.1, 192.0.2.9/24, 198.51.100.7,".into(),
        );
        let settings = settings(|cluster| cluster.spec.annotations.labels = [trusted].into());

        for (one, other, expected) in [
            ("10.0.0.1", "192.168.1.1", false),
            ("100.64.0.1", "172.31.0.1", false),
            ("fd00::1", "fd00::2", false),
            ("192.0.2.1", "192.0.2.200", false),
            ("192.0.2.1", "198.51.100.7", true),
            ("192.0.2.1", "10.0.0.1", true),
            ("25.0.0.1 25.0.0.0/8", "25.1.0.1 25.0.0.0/8", false),
            ("203.0.113.1", "203.0.113.2", true),
            ("203.0.113.1", "10.0.0.1", true),
            ("100.128.0.1", "172.16.0.1", true),
            ("192.0.2.1", "198.51.100.8", true),
            ("2001:db8::1", "2001:db8::2", true),
            ("25.0.0.1 25.0.0.0/29", "25.1.0.1 25.1.0.0/29", true),
            ("25.0.0.1 25.0.0.0/8", "25.1.0.1", true),
        ] {
            let ends = [one, other].map(|end| exposure(&settings, end));
            assert_eq!(ends[0].needs_tunnel(&ends[1]), expected, "{one} {other}");
            assert_eq!(ends[1].needs_tunnel(&ends[0]), expected, "{other} {one}");
        }
    }

    #[test]
    fn no_node_is_public_while_a_manager_of_the_earlier_release_may_lead() {
        let settings = settings(|cluster| cluster.feature_level = FeatureLevel(LEVEL.0 - 1));
        assert_eq!(exposure(&settings, "203.0.113.1"), Exposure::default());
    }

    #[test]
    fn only_a_node_from_before_the_upgrade_predates_the_encryption() {
        let upgraded = settings(|cluster| cluster.encrypts_since = Some(Timestamp(5)));
        let mut node = node("n1");
        node.status.data_path_addr = "203.0.113.1".parse().ok();

        node.meta.created_at = Timestamp(4);
        assert!(upgraded.exposure(&node).predates_encryption);
        assert!(!settings(|_| {}).exposure(&node).predates_encryption);
        node.meta.created_at = Timestamp(6);
        assert!(!upgraded.exposure(&node).predates_encryption);
    }

    #[test]
    fn a_mistyped_subnet_or_port_is_named() {
        let labels = |name: &str, value: &str| Labels::from([(name.into(), value.into())]);
        let error = trusted(&labels(TRUSTED, "192.0.2.0/24,10.0.0/8")).unwrap_err();
        assert!(error.contains("\"10.0.0/8\" is not a subnet"), "{error}");
        assert_eq!(tunnel_port(&labels(TUNNEL_PORT, " 7947")), Ok(Some(7947)));
        assert!(tunnel_port(&labels(TUNNEL_PORT, "53")).is_err());
    }
}
