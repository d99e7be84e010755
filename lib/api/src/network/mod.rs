//! Networks: the request to create one, the entries of `/networks` for networks of the swarm and of
//! the node, and the form that tasks contain.

use std::collections::{BTreeMap, BTreeSet};

use swarm_derive::docker;
use swarm_model::{
    id::NodeId,
    local_networks::{self, NetworkRecord},
    types::{self, Labels, Subnet},
};

use crate::{
    HttpError,
    container::{Container, endpoint_id},
    json::{
        self,
        convert::{self, to_json},
        rfc3339,
    },
};

/// The option in which Docker shows an overlay network's VNI.
pub const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Request to create a network.
#[docker(types::NetworkSpec)]
pub struct NetworkCreate {
    /// Name.
    #[core(annotations.name)]
    pub name: String,
    /// Driver; `bridge` if it is missing.
    #[core(none)]
    pub driver: String,
    /// `swarm`, `local`, or missing for that of the driver.
    #[core(none)]
    pub scope: String,
    /// Requested subnets.
    #[serde(rename = "IPAM")]
    #[core(none)]
    pub ipam: Ipam,
    /// Whether the network has no route to the outside.
    pub internal: bool,
    /// Whether containers that belong to no service may attach.
    pub attachable: bool,
    /// Whether this is the network of the routing mesh.
    pub ingress: bool,
    /// Labels.
    #[core(annotations.labels)]
    pub labels: Labels,
    /// Driver options, see [`swarm_model::network_options`].
    pub options: BTreeMap<String, String>,
    /// Whether this is only a configuration that other networks copy.
    #[core(none)]
    pub config_only: bool,
    /// The network to copy the configuration from.
    #[core(none)]
    pub config_from: Option<ConfigReference>,
    /// Whether to use IPv4. If it is missing, the engine decides.
    #[serde(rename = "EnableIPv4")]
    #[core(none)]
    #[omitempty]
    pub enable_ipv4: Option<bool>,
    /// Whether to use IPv6. If it is missing, the engine decides.
    #[serde(rename = "EnableIPv6")]
    #[core(none)]
    #[omitempty]
    pub enable_ipv6: Option<bool>,
}

/// IP address management.
#[docker]
pub struct Ipam {
    /// Driver: `default`, or a plugin.
    pub driver: String,
    /// Options for a plugin. `null` if there are none.
    pub options: Option<BTreeMap<String, String>>,
    /// Subnets. `null` if there are none.
    pub config: Option<Vec<IpamConfig>>,
}

/// A subnet.
#[docker(omitempty)]
pub struct IpamConfig {
    /// The subnet in CIDR notation.
    pub subnet: String,
    /// The part of the subnet from which tasks get their addresses, in CIDR notation.
    #[serde(rename = "IPRange")]
    pub ip_range: String,
    /// Address of the gateway.
    pub gateway: String,
    /// Reserved addresses by the name of their user.
    pub auxiliary_addresses: BTreeMap<String, String>,
}

/// The response to a request to create a network.
#[docker]
pub struct NetworkCreated {
    /// Identifier of the new network.
    pub id: String,
    /// A warning that clients print.
    pub warning: String,
}

impl NetworkCreate {
    /// Parses a request, and refuses settings that are not supported.
    pub fn from_json(body: &[u8]) -> Result<Self, HttpError> {
        let request: Self = json::parse(body)?;
        driver::check_name(&request.driver)?;
        if request.name.trim().is_empty() {
            return Err(HttpError::invalid("invalid name: name is empty"));
        }
        request.check_config_only()?;
        request.check_scope()?;
        Ok(request)
    }

    /// Converts the request to a core specification.
    pub fn into_core(mut self) -> Result<types::NetworkSpec, HttpError> {
        let wanted = self.ipam.config.take().unwrap_or_default().into_iter();
        // Compose sends an empty entry for an `ipam` section without a subnet.
        let wanted = wanted.filter(|pool| *pool != IpamConfig::default());
        let (ipv6, ipv4): (Vec<_>, Vec<_>) = wanted.partition(|pool| pool.subnet.contains(':'));
        let ipam = ipv4
            .into_iter()
            .map(IpamConfig::into_ipv4)
            .collect::<Result<_, _>>()?;
        let [with_ipv4, with_ipv6] = local_networks::families(&self.options);
        let [ipv6, disabled_ipv6] = ipam::ipv6(self.enable_ipv6.or(with_ipv6), ipv6)?;
        Ok(types::NetworkSpec {
            driver: self.driver(),
            config_from: self.config_name().to_owned(),
            ipam,
            ipam_driver: match self.ipam.driver.as_str() {
                DEFAULT_IPAM => String::new(),
                plugin => plugin.to_owned(),
            },
            ipam_options: self.ipam.options.take().unwrap_or_default(),
            ipv6,
            disabled_ipv6,
            no_ipv4: self.enable_ipv4.or(with_ipv4) == Some(false),
            ..convert::new(self)?
        })
    }
}

/// Names that Docker reserves for networks of the host. They are refused even if the host has no
/// such network.
const PREDEFINED: &[&str] = &["bridge", "host", "none", "default"];

/// Fails if a new network cannot have this name.
pub fn check_name(name: &str) -> Result<(), HttpError> {
    if PREDEFINED.contains(&name) {
        let text = format!("operation is not permitted on predefined {name} network");
        return Err(HttpError::new(403, text));
    }
    Ok(())
}

/// Parses an IPv4 subnet in CIDR notation. Host bits are cleared, as in Docker.
pub fn parse_subnet(text: &str) -> Result<Subnet, HttpError> {
    text.parse().map_err(|_| {
        HttpError::invalid(format!(
            "invalid subnet or address \"{text}\": an IPv4 subnet such as 10.1.0.0/24 is expected"
        ))
    })
}

/// An entry of `/networks`.
#[docker(output_only, types::Network)]
pub struct NetworkResource {
    /// Name.
    #[core(spec.annotations.name)]
    pub name: String,
    /// Identifier. It has 25 characters for networks of the swarm, and 64 hexadecimal digits for
    /// those of the node.
    pub id: String,
    /// When it was created.
    #[core(meta.created_at)]
    pub created: String,
    /// `swarm` or `local`.
    #[always("swarm")]
    pub scope: String,
    /// Driver.
    #[core(none)]
    pub driver: String,
    /// Whether its containers have IPv4 addresses.
    #[serde(rename = "EnableIPv4")]
    #[core(none)]
    pub enable_ipv4: bool,
    /// Whether they have IPv6 addresses.
    #[serde(rename = "EnableIPv6")]
    #[core(none)]
    pub enable_ipv6: bool,
    /// Subnets.
    #[serde(rename = "IPAM")]
    #[core(none)]
    pub ipam: Ipam,
    /// Whether the network has no route to the outside.
    #[core(spec.internal)]
    pub internal: bool,
    /// Whether containers that belong to no service may attach.
    #[core(spec.attachable)]
    pub attachable: bool,
    /// Whether this is the network of the routing mesh.
    #[core(spec.ingress)]
    pub ingress: bool,
    /// The config-only network that it takes its settings from.
    #[core(none)]
    pub config_from: ConfigReference,
    /// Whether it only has settings for other networks.
    #[core(none)]
    pub config_only: bool,
    /// This node's containers on the network, by identifier. `null` for a network of the swarm
    /// without containers.
    #[core(none)]
    pub containers: Option<BTreeMap<String, NetworkContainer>>,
    /// Driver options and the VNI.
    #[core(none)]
    pub options: Option<BTreeMap<String, String>>,
    /// Labels. `null` for a network of the swarm without labels.
    #[core(spec.annotations.labels)]
    #[unless_empty]
    pub labels: Option<Labels>,
    /// Nodes on the network, if this node is one of them.
    #[omitempty]
    #[core(none)]
    pub peers: Vec<NetworkPeer>,
    /// Services on the network, by name. Only on request.
    #[omitempty]
    #[core(none)]
    pub services: BTreeMap<String, NetworkService>,
    /// How many addresses are used. Only in an inspection, from version 1.52 on.
    #[omitempty]
    #[core(none)]
    pub status: Option<serde_json::Value>,
}

/// The network that a configuration is copied from.
#[docker]
pub struct ConfigReference {
    /// Its name, or empty.
    pub network: String,
}

/// A container of this node on a network.
#[docker]
pub struct NetworkContainer {
    /// Name of the container.
    pub name: String,
    /// Identifier of the attachment.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// MAC address.
    pub mac_address: String,
    /// `address/prefix`.
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    /// The same for IPv6.
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
}

/// A node with tasks on a network.
#[docker]
pub struct NetworkPeer {
    /// Short identifier of the node.
    pub name: String,
    /// Address of the node on the underlay network.
    #[serde(rename = "IP")]
    pub ip: String,
}

/// A service on a network.
#[docker]
pub struct NetworkService {
    /// Virtual IP on this network.
    #[serde(rename = "VIP")]
    pub vip: String,
    /// Published ports in Docker's text format.
    pub ports: Vec<String>,
    /// The number of Docker's load balancer. There is none here.
    #[serde(rename = "LocalLBIndex")]
    pub local_lb_index: i64,
    /// The service's tasks on this network.
    pub tasks: Vec<NetworkTask>,
}

/// A task on a network.
#[docker]
pub struct NetworkTask {
    /// Full name of the task.
    pub name: String,
    /// Identifier of the attachment.
    #[serde(rename = "EndpointID")]
    pub endpoint_id: String,
    /// Address of the task.
    #[serde(rename = "EndpointIP")]
    pub endpoint_ip: String,
    /// Additional facts. `Host IP` is the node's address.
    pub info: BTreeMap<String, String>,
}

impl NetworkResource {
    /// Makes the entry of a network of the swarm. `containers` are this node's containers.
    pub fn from_core(network: &types::Network, containers: &[Container]) -> Self {
        let mut shown: Self = to_json(network);
        let mut options = network.spec.options.clone();
        options.extend(network.driver_options().clone());
        // Docker shows no driver until the network has been allocated.
        if network.is_allocated() {
            shown.driver = network.spec.driver.to_string();
        }
        if let Some(allocation) = network.allocation {
            if !network.spec.driver.bypasses_data_path() {
                options.insert(VNI_OPTION.to_owned(), allocation.vni.to_string());
            }
            shown.ipam.config = Some(ipam::pools(allocation, &network.spec));
        }
        shown.ipam.options = ipam_options(&network.spec);
        (shown.config_from.network).clone_from(&network.spec.config_from);
        ipam::driver(&network.spec).clone_into(&mut shown.ipam.driver);
        shown.enable_ipv4 = !network.spec.no_ipv4;
        shown.enable_ipv6 =
            network.spec.ipv6.is_some() || network.allocation.is_some_and(|it| it.ipv6.is_some());
        shown.options = Some(options).filter(|options| !options.is_empty());
        let attached = attached(network.id.as_str(), containers);
        shown.containers = Some(attached).filter(|attached| !attached.is_empty());
        shown
    }

    /// Makes the entry of a network of this node.
    pub fn from_local(network: &NetworkRecord, containers: &[Container]) -> Self {
        let spec = &network.spec;
        Self {
            name: network.name().to_owned(),
            id: network.id.clone(),
            created: rfc3339(network.created_at),
            scope: String::from("local"),
            driver: spec.driver.to_string(),
            enable_ipv4: !spec.no_ipv4,
            enable_ipv6: spec.ipv6.is_some(),
            ipam: Ipam {
                driver: ipam::driver(spec).to_owned(),
                options: ipam_options(spec),
                config: network.allocation.map(|found| ipam::pools(found, spec)),
            },
            internal: spec.internal,
            attachable: spec.attachable,
            config_from: ConfigReference {
                network: spec.config_from.clone(),
            },
            config_only: network.is_config_only(),
            containers: Some(attached(&network.id, containers)),
            options: Some(spec.options.clone()),
            labels: Some(spec.annotations.labels.clone()),
            ..Self::default()
        }
    }

    /// Adds the nodes with a running container on the network; the ingress network reaches every node.
    pub fn add_peers(&mut self, tasks: &[types::Task], nodes: &[types::Node]) {
        let running = tasks.iter().filter(|task| {
            task.status.state == types::TaskState::Running
                && self.attachment(&task.attachments).is_some()
        });
        let mut peers: BTreeSet<&NodeId> = running.map(|task| &task.node).collect();
        let own = nodes.iter().filter(|node| {
            let mut attachments = node.attachments();
            attachments.any(|attachment| attachment.network.as_str() == self.id)
        });
        peers.extend(own.map(|node| &node.id));
        let described = peers.into_iter().map(|id| NetworkPeer {
            name: id.short().to_owned(),
            ip: underlay(nodes, id).unwrap_or_default(),
        });
        self.peers = described.collect();
    }

    /// Adds services, for an inspection with `verbose`.
    pub fn describe_use(
        &mut self,
        services: &[types::Service],
        tasks: &[types::Task],
        nodes: &[types::Node],
    ) {
        for service in services {
            let live = tasks.iter().filter(|task| {
                task.service == service.id && task.status.state == types::TaskState::Running
            });
            let vip = self.virtual_ip(service);
            let tasks: Vec<NetworkTask> = live
                .filter_map(|task| self.describe_task(task, nodes))
                .collect();
            if vip.is_none() && tasks.is_empty() {
                continue;
            }
            let entry = NetworkService {
                vip: vip.unwrap_or_default(),
                tasks,
                ..NetworkService::default()
            };
            self.services
                .insert(service.spec.annotations.name.clone(), entry);
        }
    }

    /// The virtual IP of a service on this network.
    fn virtual_ip(&self, service: &types::Service) -> Option<String> {
        let endpoint = service.endpoint.as_ref()?;
        self.attachment(&endpoint.virtual_ips).map(first_address)
    }

    /// Describes a task on this network.
    fn describe_task(&self, task: &types::Task, nodes: &[types::Node]) -> Option<NetworkTask> {
        let endpoint_ip = first_address(self.attachment(&task.attachments)?);
        let host = underlay(nodes, &task.node).unwrap_or_default();
        Some(NetworkTask {
            name: task.container_name(),
            endpoint_id: endpoint_id(&task.container_name(), &self.id),
            endpoint_ip,
            info: BTreeMap::from([(String::from("Host IP"), host)]),
        })
    }

    fn attachment<'a>(&self, all: &'a [types::Attachment]) -> Option<&'a types::Attachment> {
        all.iter()
            .find(|attachment| attachment.network.as_str() == self.id)
    }
}

fn ipam_options(spec: &types::NetworkSpec) -> Option<BTreeMap<String, String>> {
    (!spec.ipam_options.is_empty()).then(|| spec.ipam_options.clone())
}

/// The IPv4 address, unless there is only an IPv6 address.
fn first_address(attachment: &types::Attachment) -> String {
    let mut all = types::addresses(attachment.address, attachment.ipv6.map(|it| it.address));
    all.next().map_or_default(|it| it.to_string())
}

/// The address of a node on the underlay network.
fn underlay(nodes: &[types::Node], id: &NodeId) -> Option<String> {
    let node = nodes.iter().find(|candidate| candidate.id == *id)?;
    let address = node.status.data_path_addr.or(node.status.addr)?;
    Some(address.to_string())
}

/// The containers that are attached to a network.
fn attached(network: &str, containers: &[Container]) -> BTreeMap<String, NetworkContainer> {
    let on_network = |container: &Container| {
        let attachment = container
            .networks
            .iter()
            .find(|attachment| attachment.network_id == network)?;
        let entry = NetworkContainer {
            name: container.name.clone(),
            endpoint_id: attachment.endpoint_id(&container.name),
            mac_address: attachment.mac_address.clone(),
            ipv4_address: attachment
                .ipv4()
                .map_or_default(|it| format!("{it}/{}", attachment.prefix_len)),
            ipv6_address: attachment.ipv6.map_or_default(|it| it.cidr().to_string()),
        };
        Some((container.id.clone(), entry))
    };
    containers
        .iter()
        .filter(|container| container.is_running())
        .filter_map(on_network)
        .collect()
}

mod driver;
pub(crate) mod ipam;
mod status;

pub mod connect;
pub mod local;
#[cfg(test)]
mod tests;
mod warnings;

pub use self::{ipam::DEFAULT_IPAM, warnings::warnings};
