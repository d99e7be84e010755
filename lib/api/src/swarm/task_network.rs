//! The network that a task contains. It has SwarmKit's format, which differs from that of
//! `/networks`.

use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::types::{self, Labels};

use crate::{
    json::convert::to_json,
    network::{ConfigReference, IpamConfig, VNI_OPTION, ipam},
    swarm::service::Version,
};

/// The network that a task contains, in SwarmKit's format.
#[docker(output_only, types::Network)]
pub struct SwarmNetwork {
    /// Identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// Version.
    #[core(meta.version)]
    pub version: Version,
    /// When it was created.
    #[core(meta.created_at)]
    pub created_at: String,
    /// When it was last changed.
    #[core(meta.updated_at)]
    pub updated_at: String,
    /// The user's specification.
    pub spec: SwarmNetworkSpec,
    /// Driver and VNI.
    #[core(none)]
    pub driver_state: Driver,
    /// Subnets.
    #[serde(rename = "IPAMOptions")]
    #[omitempty]
    #[core(none)]
    pub ipam_options: Option<SwarmIpam>,
}

/// The user's specification in SwarmKit's format.
#[docker(output_only, types::NetworkSpec)]
pub struct SwarmNetworkSpec {
    /// Name.
    #[omitempty]
    #[core(annotations.name)]
    pub name: String,
    /// Labels.
    #[core(annotations.labels)]
    pub labels: Labels,
    /// Driver.
    #[core(none)]
    pub driver_configuration: Driver,
    /// Whether the network has no route to the outside.
    #[omitempty]
    pub internal: bool,
    /// Whether containers that belong to no service may attach.
    #[omitempty]
    pub attachable: bool,
    /// Whether this is the network of the routing mesh.
    #[omitempty]
    pub ingress: bool,
    /// Whether the user has asked for IPv6.
    #[serde(rename = "IPv6Enabled")]
    #[omitempty]
    #[core(none)]
    pub ipv6_enabled: bool,
    /// Requested subnets.
    #[serde(rename = "IPAMOptions")]
    #[omitempty]
    #[core(none)]
    pub ipam_options: Option<SwarmIpam>,
    /// The config-only network that it takes its settings from.
    #[omitempty]
    #[core(none)]
    pub config_from: ConfigReference,
    /// `swarm`.
    #[always("swarm")]
    pub scope: String,
}

/// A driver and its options.
#[docker(omitempty)]
pub struct Driver {
    /// Name.
    pub name: String,
    /// Options.
    #[unsupported]
    pub options: BTreeMap<String, String>,
}

/// Subnets in SwarmKit's format.
#[docker]
pub struct SwarmIpam {
    /// Driver.
    pub driver: Driver,
    /// Subnets.
    #[omitempty]
    pub configs: Vec<IpamConfig>,
}

impl SwarmNetwork {
    /// Converts the network to SwarmKit's format.
    pub fn from_core(network: &types::Network) -> Self {
        let mut shown: Self = to_json(network);
        shown.spec.set_drivers(&network.spec);
        if let Some(allocation) = network.allocation {
            shown.driver_state = Driver {
                name: network.spec.driver.to_string(),
                options: if network.spec.driver.plugin().is_some() {
                    network.driver_options().clone()
                } else {
                    BTreeMap::from([(VNI_OPTION.to_owned(), allocation.vni.to_string())])
                },
            };
            shown.ipam_options = Some(SwarmIpam {
                driver: Driver {
                    options: network.spec.ipam_options.clone(),
                    ..Driver::plain(ipam::driver(&network.spec))
                },
                configs: ipam::pools(allocation, &network.spec),
            });
        }
        shown
    }
}

impl SwarmNetworkSpec {
    /// Sets the drivers. The network of the routing mesh has none, because the cluster creates it
    /// without naming them.
    fn set_drivers(&mut self, spec: &types::NetworkSpec) {
        let driver = |name: &str| Driver::plain(if spec.ingress { "" } else { name });
        self.ipv6_enabled = spec.ipv6.is_some();
        self.config_from.network.clone_from(&spec.config_from);
        self.driver_configuration = Driver {
            options: spec.options.clone(),
            ..driver(spec.driver.name())
        };
        let config = |subnet: String, gateway: Option<String>| IpamConfig {
            subnet,
            gateway: gateway.unwrap_or_default(),
            ..IpamConfig::default()
        };
        let ipv4 = (spec.ipam.iter())
            .map(|it| config(it.subnet.to_string(), it.gateway.map(|it| it.to_string())));
        let ipv6 = (spec.ipv6.iter()).filter_map(|it| {
            Some(config(
                it.subnet?.to_string(),
                it.gateway.map(|it| it.to_string()),
            ))
        });
        self.ipam_options = Some(SwarmIpam {
            driver: Driver {
                options: spec.ipam_options.clone(),
                ..driver(ipam::driver(spec))
            },
            configs: ipv4.chain(ipv6).collect(),
        });
    }
}

impl Driver {
    /// A driver without options.
    fn plain(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            options: BTreeMap::new(),
        }
    }
}
