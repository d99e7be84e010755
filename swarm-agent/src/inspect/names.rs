//! Names for the numbers and addresses of the data path, from this node's last assignments.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use ipnet::IpNet;
use swarm_abi::{
    Addr,
    hdr::ipproto,
    maps::{FlowKey, INGRESS_VNI, PublishedKey, ServiceStats},
};
use swarm_agent_datapath::{
    DataPathError, Observer,
    maps::tables::{Published, Services},
};
use swarm_model::{
    assignments::{Assignment, Assignments, EndpointInfo, ServiceInfo},
    id::NetworkId,
    types::{NetworkAllocation, PortConfig, Protocol, is_placeholder},
};

use super::containers::ContainerName;
use crate::state::LocalTasks;

/// A service on one of its networks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ServiceOn {
    pub(crate) service: String,
    pub(crate) network: String,
    pub(crate) vni: u32,
}

/// The counters by service and address of the backend (network byte order).
pub(crate) type Counted = BTreeMap<(ServiceOn, u32), ServiceStats>;

/// Published ports, each as its IP protocol and its number.
pub(crate) type PortSet = BTreeSet<(u8, u16)>;

/// Names by VNI and address.
#[derive(Debug, Default)]
pub(crate) struct Names {
    pub(super) services: BTreeMap<(u32, Addr), ServiceOn>,
    pub(super) tasks: BTreeMap<(u32, Addr), String>,
    subnets: BTreeMap<String, NetworkAllocation>,
    /// By the name of each service that this node knows.
    published: BTreeMap<String, PortSet>,
    /// The addresses of the other nodes.
    pub(super) peers: BTreeSet<Addr>,
    pub(super) endpoints: BTreeMap<(u32, Addr), EndpointInfo>,
    pub(super) assigned: Assignments,
    pub(super) local_tasks: LocalTasks,
}

impl Names {
    pub(crate) fn of(assigned: &Assignments) -> Self {
        let networks = networks(assigned);
        let mut names = Self {
            assigned: assigned.clone(),
            ..Self::default()
        };
        for item in assigned.values() {
            match item {
                Assignment::Service(service) => names.add_service(service, &networks),
                Assignment::Endpoint(endpoint) => names.add_task(endpoint, &networks),
                Assignment::Network(network) => {
                    let name = network.spec.annotations.name.clone();
                    names
                        .subnets
                        .extend(network.allocation.map(|found| (name, found)));
                }
                Assignment::Task(task) => {
                    names.add_ports(&task.service_annotations.name, &task.status.host_ports);
                }
                Assignment::Peer(peer) => names.peers.extend([Addr::from(peer.data_path_addr)]),
                Assignment::ThisNode(_)
                | Assignment::IngressAddress(_)
                | Assignment::File(_)
                | Assignment::Container(_)
                | Assignment::Volume(_)
                | Assignment::Holder(_)
                | Assignment::Bans(_) => {}
            }
        }
        names
    }

    fn add_service(&mut self, service: &ServiceInfo, networks: &Networks<'_>) {
        self.add_ports(&service.name, &service.ports);
        for vip in &service.virtual_ips {
            let Some((allocation, network)) = networks.get(&vip.network).cloned() else {
                continue;
            };
            let (vni, service) = (allocation.vni, service.name.clone());
            let on = ServiceOn {
                service,
                network,
                vni,
            };
            let keys = keys(allocation, vip.address, None);
            self.services.extend(keys.map(|key| (key, on.clone())));
        }
    }

    fn add_ports(&mut self, service: &str, ports: &[PortConfig]) {
        let ports = ports.iter().filter(|port| port.published_port != 0);
        let ports = ports.filter_map(|port| match port.protocol {
            Protocol::Tcp => Some((ipproto::TCP, port.published_port)),
            Protocol::Udp => Some((ipproto::UDP, port.published_port)),
            Protocol::Sctp => None,
        });
        let known = self.published.entry(service.to_owned()).or_default();
        known.extend(ports);
    }

    /// The ports that a service publishes; `None` if this node does not know the service.
    pub(crate) fn published(&self, service: &str) -> Option<&PortSet> {
        self.published.get(service)
    }

    fn add_task(&mut self, endpoint: &EndpointInfo, networks: &Networks<'_>) {
        // The name of its container is the first one. That of a task is `service.slot.id`.
        let mut name = endpoint.names.first().map(String::as_str);
        if endpoint.service.is_some() {
            name = name.and_then(|name| Some(name.rsplit_once('.')?.0));
        }
        let network = networks.get(&endpoint.network).into_iter();
        for key in network.flat_map(|(it, _)| keys(*it, endpoint.address, endpoint.ipv6)) {
            self.tasks.extend(name.map(|name| (key, name.to_owned())));
            self.endpoints.insert(key, endpoint.clone());
        }
    }

    pub(super) fn add_container(&mut self, ContainerName { vni, address, name }: ContainerName) {
        self.tasks.insert((vni, address.into()), name);
    }

    /// The subnet of the network with this name: that for IPv4, unless it has none.
    pub(crate) fn subnet(&self, network: &str) -> Option<IpNet> {
        let found = self.subnets.get(network)?;
        let ipv6 = found.ipv6.filter(|_| is_placeholder(found.gateway));
        Some(ipv6.map_or_else(|| found.subnet.into(), |it| it.subnet.net().into()))
    }

    /// The service with this VIP, or the task with this address.
    pub(crate) fn name(&self, vni: u32, addr: Addr) -> Option<&str> {
        let service = self.services.get(&(vni, addr));
        let service = service.map(|on| on.service.as_str());
        service.or_else(|| self.tasks.get(&(vni, addr)).map(String::as_str))
    }

    /// Name and address of a backend. Two tasks have the same name while one replaces the other.
    pub(crate) fn backend(&self, of: &ServiceOn, backend_be: u32) -> [String; 2] {
        if backend_be == 0 {
            return Default::default();
        }
        let addr = Addr::from_be32(backend_be);
        let name = self.name(of.vni, addr).unwrap_or_default();
        [name.to_owned(), addr.to_string()]
    }

    /// A name for an address of any network: several may have the same subnet.
    fn any_name(&self, addr: Addr) -> Option<&str> {
        let services = self.services.iter();
        let services = services.map(|((_, address), on)| (address, &on.service));
        let tasks = self
            .tasks
            .iter()
            .map(|((_, address), name)| (address, name));
        let mut named = services
            .chain(tasks)
            .filter(|(address, _)| **address == addr);
        named.next().map(|(_, name)| name.as_str())
    }

    /// The source and the destination of a packet, each as a [`label`].
    pub(crate) fn labels(&self, packet: &FlowKey) -> [String; 2] {
        [(packet.src, packet.sport_be), (packet.dst, packet.dport_be)]
            .map(|(addr, port_be)| label(addr, u16::from_be(port_be), self.any_name(addr)))
    }

    /// The service with this VIP.
    pub(crate) fn service(&self, vni: u32, addr: Addr) -> Option<&ServiceOn> {
        self.services.get(&(vni, addr))
    }

    /// The counters of the services. Each has an entry without a backend, for refused packets.
    pub(crate) fn counted(&self, observer: &Observer) -> Result<Counted, DataPathError> {
        let numbers = self.numbers(observer)?;
        let idle = numbers
            .values()
            .map(|on| ((on.clone(), 0), ServiceStats::ZERO));
        let counts = observer.counters()?.services.into_iter();
        let named = counts.filter_map(|(key, stats)| {
            Some(((numbers.get(&key.service)?.clone(), key.backend_be), stats))
        });
        Ok(idle.chain(named).collect())
    }

    /// The backends that are ejected now, on any port.
    pub(crate) fn ejected(
        &self,
        observer: &Observer,
    ) -> Result<BTreeSet<(ServiceOn, u32)>, DataPathError> {
        let (numbers, marks) = (self.numbers(observer)?, observer.ejections()?.into_iter());
        let named = marks
            .filter_map(|(key, mark)| Some((numbers.get(&key.service)?.clone(), mark.backend_be)));
        // A mark outlives its backend by some seconds.
        let exists = |(on, backend_be): &(ServiceOn, u32)| {
            self.endpoints
                .contains_key(&(on.vni, Addr::from_be32(*backend_be)))
        };
        Ok(named.filter(exists).collect())
    }

    /// The services by their number in the maps, which is a hash.
    pub(crate) fn numbers(
        &self,
        observer: &Observer,
    ) -> Result<BTreeMap<u32, ServiceOn>, DataPathError> {
        let mut numbers = BTreeMap::new();
        for (key, value) in observer.entries::<Services>()? {
            if let Some(on) = self.services.get(&(key.vni, key.addr)) {
                numbers.insert(value.service, on.clone());
            }
        }
        // The remaining ones are ports that are published in host mode.
        for (key, value) in observer.entries::<Published>()? {
            numbers.entry(value.service).or_insert_with(|| ServiceOn {
                service: port(key),
                network: "host".to_owned(),
                vni: INGRESS_VNI,
            });
        }
        Ok(numbers)
    }
}

/// An address and a port, followed by a name if there is one.
pub(super) fn label(addr: Addr, port: u16, name: Option<&str>) -> String {
    let end = SocketAddr::new(addr.into(), port);
    name.map_or_else(|| end.to_string(), |name| format!("{end} {name}"))
}

/// An attachment's keys in the maps.
fn keys(
    network: NetworkAllocation,
    address: Ipv4Addr,
    ipv6: Option<Ipv6Addr>,
) -> impl Iterator<Item = (u32, Addr)> {
    let ipv6 = network.ipv6_link(address, ipv6).map(|it| it.address.into());
    ipv6.into_iter()
        .chain([address.into()])
        .map(move |addr| (network.vni, addr))
}

/// Allocation and name of each network.
type Networks<'a> = BTreeMap<&'a NetworkId, (NetworkAllocation, String)>;

fn networks(assigned: &Assignments) -> Networks<'_> {
    let networks = assigned.values().filter_map(|item| match item {
        Assignment::Network(network) => Some(network),
        Assignment::Task(_)
        | Assignment::Endpoint(_)
        | Assignment::Service(_)
        | Assignment::Peer(_)
        | Assignment::ThisNode(_)
        | Assignment::IngressAddress(_)
        | Assignment::File(_)
        | Assignment::Container(_)
        | Assignment::Volume(_)
        | Assignment::Holder(_)
        | Assignment::Bans(_) => None,
    });
    let numbered = networks.filter_map(|network| {
        Some((
            &network.id,
            (network.allocation?, network.spec.annotations.name.clone()),
        ))
    });
    numbered.collect()
}

fn port(key: PublishedKey) -> String {
    let protocol = if key.proto == 17 { "udp" } else { "tcp" };
    format!("port {}/{protocol}", u16::from_be(key.port_be))
}

#[cfg(test)]
mod tests {
    use swarm_model::{
        assignments::AssignmentKey,
        types::{Attachment, Network, NetworkAllocation},
    };

    use super::*;

    #[test]
    fn addresses_have_the_names_of_services_and_tasks() {
        let mut network = Network::default();
        network.spec.annotations.name = "app".to_owned();
        network.allocation = Some(NetworkAllocation {
            vni: 4097,
            ..NetworkAllocation::default()
        });
        let service = ServiceInfo {
            name: "web".to_owned(),
            virtual_ips: vec![Attachment {
                network: network.id.clone(),
                address: [10, 0, 0, 2].into(),
                ..Attachment::default()
            }],
            ports: vec![PortConfig {
                published_port: 8080,
                ..PortConfig::default()
            }],
            ..ServiceInfo::default()
        };
        let endpoint = EndpointInfo {
            network: network.id.clone(),
            address: [10, 0, 0, 3].into(),
            service: Some(service.id.clone()),
            names: vec!["web.1.bqqj5lk3tbps4j0y9m79vtsjg".to_owned()],
            ..EndpointInfo::default()
        };
        let names = Names::of(&Assignments::from([
            (
                AssignmentKey::Endpoint(network.id.clone(), endpoint.address),
                Assignment::Endpoint(endpoint),
            ),
            (
                AssignmentKey::Network(network.id.clone()),
                Assignment::Network(network),
            ),
            (
                AssignmentKey::Service(service.id.clone()),
                Assignment::Service(service),
            ),
        ]));
        let name = |last| names.name(4097, Addr::v4([10, 0, 0, last]));
        assert_eq!(name(2), Some("web"));
        assert_eq!(name(3), Some("web.1"));
        assert_eq!(name(4), None);
        assert_eq!(names.name(4098, Addr::v4([10, 0, 0, 2])), None);
        assert_eq!(names.published("web"), Some(&[(6, 8080)].into()));
        assert_eq!(names.published("wep"), None);
        assert_eq!(names.any_name(Addr::v4([10, 0, 0, 3])), Some("web.1"));
    }
}
