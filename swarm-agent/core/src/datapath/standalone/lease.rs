//! A standalone container's places on its networks, and the interfaces that follow from them.

use alloc::{
    borrow::ToOwned as _,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::{cmp::Reverse, net::Ipv4Addr};

use swarm_abi::maps::is_encrypted;
use swarm_model::{
    labels::traffic::Rules,
    local_networks::{self, BRIDGE_NETWORK, HOST_NETWORK, NetworkRecord},
    network_options,
    standalone::networking::{
        BoundPort, Connected, ConnectedEndpoint, ConnectedInterface, EndpointConfig,
    },
    sub_interface::{self, Mode},
    types::{Attachment, Network, is_placeholder},
};

use crate::datapath::{
    EndpointSpec, GATEWAY_PREFIX, Grant, InterfaceSpec, NetworkMode, Owner, StandaloneSettings,
};

/// A running container's place on one network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The network's identifier.
    pub network_id: String,
    /// The network's name.
    pub network_name: String,
    /// What the container has asked for.
    pub config: EndpointConfig,
    /// `None` on `host` and `none`. [`arrange`] gives it its name, if that is empty, and what the
    /// container has asked for.
    pub interface: Option<InterfaceSpec>,
    /// The beginning of that name; `eth` if it is `None`.
    pub name_prefix: Option<String>,
    /// The network, if it is the swarm's, with this node's configuration.
    pub swarm_network: Option<Network>,
}

impl Lease {
    /// The lease of an address on a local network. `host` and `none` have no addresses.
    pub fn local(
        network: &NetworkRecord,
        config: &EndpointConfig,
        address: Option<Ipv4Addr>,
    ) -> Self {
        let options = &network.spec.options;
        let interface = (network.allocation.zip(address)).map(|(found, address)| InterfaceSpec {
            name: String::new(),
            max_mtu: network_options::mtu(options),
            standalone: Some(StandaloneSettings {
                vni: found.vni,
                is_internal: sub_interface::is_internal(&network.spec),
                is_isolated: network.is_isolated(),
                snat_addresses: network.snat_addresses(),
                ..StandaloneSettings::default()
            }),
            parent: network.parent(),
            has_egress: !sub_interface::is_internal(&network.spec),
            ipv6: found.ipv6_link(address, config.ipv6),
            ..InterfaceSpec::local(address, found.subnet, found.gateway)
        });
        Self {
            network_id: network.id.clone(),
            network_name: network.name().to_owned(),
            config: config.clone(),
            interface,
            name_prefix: options.get(local_networks::IFACE_PREFIX).cloned(),
            swarm_network: None,
        }
    }

    /// The lease of an address on an attachable network.
    pub fn of_swarm(network: Network, config: &EndpointConfig, address: Ipv4Addr) -> Self {
        let mut lease = Self::local(&NetworkRecord::of_swarm(&network), config, Some(address));
        if let (Some(interface), Some(found)) = (&mut lease.interface, network.allocation) {
            interface.network = Some(network.id.clone());
            interface.is_encrypted = is_encrypted(found.vni);
        }
        lease.swarm_network = Some(network);
        lease
    }

    /// The same lease with what plugins have given it.
    pub fn with_grant(mut self, grant: Grant) -> Self {
        if let Some(link) = &grant.link {
            self.name_prefix = Some(link.prefix.clone());
        }
        if let Some(interface) = &mut self.interface {
            interface.set_grant(grant);
        }
        self
    }

    /// What plugins have given it.
    pub fn grant(&self) -> Option<&Grant> {
        self.interface.as_ref()?.grant.as_ref()
    }

    /// What the managers hold for this lease; `None` on a local network.
    pub fn attachment(&self) -> Option<Attachment> {
        let (network, interface) = (self.swarm_network.as_ref()?, self.interface.as_ref()?);
        let mut attachment = Attachment {
            network: network.id.clone(),
            aliases: self.config.aliases.clone(),
            ..Attachment::default()
        };
        if !network.spec.is_configured_by_nodes() {
            attachment.address = interface.address;
            attachment.prefix_len = interface.subnet.prefix_len;
            // A network plugin may have added one.
            let has_ipv6 = network.allocation.is_some_and(|it| it.ipv6.is_some());
            attachment.ipv6 = interface.ipv6.filter(|_| has_ipv6).map(|it| it.cidr());
        }
        Some(attachment)
    }

    fn mode(&self) -> Option<Mode> {
        Some(self.interface.as_ref()?.parent.as_ref()?.mode)
    }

    fn bypasses_data_path(&self) -> bool {
        self.interface.as_ref().is_some_and(|it| !it.is_veth())
    }

    /// The container's address on the network.
    pub fn address(&self) -> Option<Ipv4Addr> {
        Some(self.interface.as_ref()?.address)
    }

    /// The gateway, unless the network is internal.
    fn egress_gateway(&self) -> Option<Ipv4Addr> {
        let interface = self.interface.as_ref()?;
        let is_internal = (interface.standalone.as_ref()).is_some_and(|own| own.is_internal);
        interface.gateway.filter(|_| !is_internal)
    }
}

/// Whether a container with these leases has a default route through the data path. Only then do
/// ports lead to it.
pub fn has_egress(leases: &[Lease]) -> bool {
    egress(leases, true).is_some_and(|index| !leases[index].bypasses_data_path())
}

/// Whether a container with these leases gets the [gateway service](GATEWAY_PREFIX).
pub fn needs_gateway(leases: &[Lease]) -> bool {
    let mut interfaces = leases.iter().filter_map(|lease| lease.interface.as_ref());
    interfaces.any(InterfaceSpec::allows_gateway) && egress(leases, false).is_none()
}

/// Keeps the gateway service apart from the containers on `bridge`. It is the lease there that the
/// container has not `asked` for.
pub fn isolate_gateway(leases: &mut [Lease], asked: &[EndpointConfig]) {
    let all = leases.iter_mut().enumerate();
    for (index, lease) in all.filter(|(_, it)| it.network_name == BRIDGE_NETWORK) {
        let is_named = |it: &EndpointConfig| {
            it.network == BRIDGE_NETWORK || lease.network_id.starts_with(&it.network)
        };
        let is_asked_for = asked.iter().any(is_named);
        let Some(interface) = &mut lease.interface else {
            continue;
        };
        // It follows the container's own leases, unless one of those could not be restored.
        let is_gateway =
            index >= asked.len() || (!is_asked_for && interface.name.starts_with(GATEWAY_PREFIX));
        interface.standalone.get_or_insert_default().is_isolated = is_gateway;
    }
}

/// Which lease has the default route. Published ports need it in the data path.
fn egress(leases: &[Lease], has_ports: bool) -> Option<usize> {
    let rank = |it: &Lease| {
        (
            Reverse(it.config.gateway_priority),
            has_ports && it.bypasses_data_path(),
        )
    };
    (leases.iter().enumerate())
        .filter(|(_, lease)| lease.egress_gateway().is_some())
        .min_by_key(|(_, lease)| rank(lease))
        .map(|(index, _)| index)
}

/// Completes the interfaces of the container `id`, and returns its network. The default route and
/// the ports go to the network with the highest gateway priority. Among equals it is the first, so
/// connecting another network moves neither.
pub fn arrange(
    id: &str,
    leases: &mut [Lease],
    ports: &[BoundPort],
    allowed: &Rules,
    sysctls: &BTreeMap<String, String>,
    has_net_admin: bool,
) -> EndpointSpec {
    name_interfaces(leases);
    let egress = egress(leases, !ports.is_empty());
    let mut spec = EndpointSpec {
        owner: Owner::Container(id.to_owned()),
        mode: NetworkMode::Private,
        interfaces: Vec::new(),
        sysctls: sysctls.clone(),
        has_net_admin,
        network_names: BTreeMap::new(),
    };
    spec.sysctls.retain(|name, _| name.starts_with("net."));
    for (index, lease) in leases.iter_mut().enumerate() {
        if lease.network_name == HOST_NETWORK {
            spec.mode = NetworkMode::Host;
        }
        let Some(interface) = &mut lease.interface else {
            continue;
        };
        interface.has_default_route = egress == Some(index);
        let granted_mac = interface.grant.as_ref().and_then(|it| it.mac);
        let settings = interface.standalone.get_or_insert_default();
        settings.allowed.clone_from(allowed);
        settings.mac = lease.config.mac.or(granted_mac);
        settings.link_local.clone_from(&lease.config.link_local);
        settings.ports = if egress == Some(index) {
            ports.to_vec()
        } else {
            Vec::new()
        };
        let options = &lease.config.driver_options;
        (spec.sysctls).extend(network_options::sysctls(options, &interface.name));
        spec.interfaces.push(interface.clone());
    }
    spec
}

/// Gives each new interface the name that its options ask for, or else the first free one.
fn name_interfaces(leases: &mut [Lease]) {
    let name_of = |lease: &Lease| {
        let present = Some(lease.interface.as_ref()?.name.as_str()).filter(|it| !it.is_empty());
        let name = present.or_else(|| network_options::ifname(&lease.config.driver_options));
        name.map(str::to_owned)
    };
    let mut taken: BTreeSet<String> = leases.iter().filter_map(name_of).collect();
    for lease in leases {
        let name = name_of(lease);
        let prefix = lease.name_prefix.as_deref().unwrap_or("eth");
        if let Some(interface) = &mut lease.interface {
            let mut numbered = (0..=taken.len()).map(|number| format!("{prefix}{number}"));
            let name = name.or_else(|| numbered.find(|name| !taken.contains(name)));
            interface.name = name.unwrap_or_default();
            taken.insert(interface.name.clone());
        }
    }
}

/// What a container with these leases and ports has got.
pub fn connected(leases: &[Lease], ports: &[BoundPort]) -> Connected {
    let endpoint = |lease: &Lease| ConnectedEndpoint {
        network_id: lease.network_id.clone(),
        network_name: lease.network_name.clone(),
        swarm_network: lease.swarm_network.clone(),
        interface: (lease.interface.as_ref()).map(|interface| ConnectedInterface {
            name: interface.name.clone(),
            address: interface.address,
            prefix_len: interface.subnet.prefix_len,
            gateway: (lease.egress_gateway())
                .filter(|_| !lease.mode().is_some_and(Mode::is_routed))
                .filter(|it| {
                    interface.link().is_none() || !(it.is_unspecified() || is_placeholder(*it))
                }),
            mac: match lease.mode() {
                Some(Mode::Ipvlan(..)) => ConnectedInterface::PARENTS_MAC,
                None if interface.link().is_some() => {
                    (lease.grant().and_then(|it| it.mac)).unwrap_or(ConnectedInterface::PARENTS_MAC)
                }
                Some(Mode::Macvlan(_)) | None => interface.mac(),
            },
            ipv6: interface.ipv6,
        }),
    };
    Connected {
        endpoints: leases.iter().map(endpoint).collect(),
        ports: ports.to_vec(),
    }
}
