//! `NetworkSettings`, and the ports in a list.

use core::net::{IpAddr, Ipv4Addr};
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_model::{
    standalone::{
        networking::{BoundPort, ConnectedEndpoint, EndpointConfig},
        parse_port,
    },
    types::Protocol,
};

use super::{
    SummaryPort,
    config::{hostname, short_id},
    list, mac_text, merged,
};
use crate::{
    container::{Container, ContainerNetwork, Standalone, create::EndpointIpam, endpoint_id},
    json::{enum_names::EnumName as _, is_default},
    version::{ApiVersion, V1_52},
};

/// Before this version, `Aliases` includes the short identifier and the hostname.
const V1_45: ApiVersion = ApiVersion {
    major: 1,
    minor: 45,
};

/// `HostConfig.NetworkMode`. Docker has `bridge` here also for the tasks on networks of a swarm.
pub(super) fn mode(container: &Container) -> String {
    let Some(standalone) = &container.standalone else {
        return container.node_network.api_name().to_owned();
    };
    let asked = standalone.request.host_config.network_mode.as_str();
    match (&standalone.networking.shared_with, asked) {
        (Some(id), _) => format!("container:{id}"),
        (None, "" | "default") => "bridge".to_owned(),
        (None, name) => name.to_owned(),
    }
}

pub(super) fn settings(container: &Container, version: ApiVersion) -> Value {
    let mut standalone = container.standalone.iter();
    let is_shared = standalone.any(|it| it.networking.shared_with.is_some());
    let (id, key) = if container.is_running() && !is_shared {
        (
            endpoint_id(&container.name, "sandbox"),
            container.paths.netns.as_str(),
        )
    } else {
        (String::new(), "")
    };
    let settings = json!({
        "SandboxID": id,
        "SandboxKey": key,
        "Ports": port_map(container),
        "Networks": networks(container, version),
    });
    if version >= V1_52 && container.standalone.is_none() {
        return settings;
    }
    // Earlier versions repeat the address on the network `bridge`. Scripts and SDKs that negotiate
    // the newest version still read it there for a standalone container.
    let legacy = json!({
        "Bridge": "", "HairpinMode": false, "LinkLocalIPv6Address": "", "LinkLocalIPv6PrefixLen": 0,
        "SecondaryIPAddresses": null, "SecondaryIPv6Addresses": null, "EndpointID": "",
        "Gateway": "", "GlobalIPv6Address": "", "GlobalIPv6PrefixLen": 0, "IPAddress": "",
        "IPPrefixLen": 0, "IPv6Gateway": "", "MacAddress": "",
    });
    let bridge = attached(container, "bridge").map(|network| address(container, network));
    merged(settings, merged(legacy, bridge.unwrap_or_default()))
}

fn attached<'a>(container: &'a Container, name: &str) -> Option<&'a ContainerNetwork> {
    container.networks.iter().find(|it| it.network == name)
}

/// `NetworkSettings.Networks`.
pub(super) fn networks(container: &Container, version: ApiVersion) -> BTreeMap<String, Value> {
    if let Some(standalone) = &container.standalone {
        return of_standalone(container, standalone, version);
    }
    if container.networks.is_empty() {
        let (name, mut value) = (mode(container), unattached());
        value["NetworkID"] = json!(text(container.network_ids.get(&name)));
        return [(name, value)].into();
    }
    let entry = |network: &ContainerNetwork| {
        let mut value = merged(unattached(), address(container, network));
        value["NetworkID"] = json!(network.network_id);
        if network.network != "bridge" {
            value["DNSNames"] = json!(dns_names(container, &[]));
            value["IPAMConfig"] = json!(EndpointIpam {
                ipv4_address: text(network.ipv4()),
                ipv6_address: text(network.ipv6.map(|it| it.address)),
                link_local_ips: Vec::new()
            });
            value["Aliases"] = list(&network.aliases);
        }
        (network.network.clone(), value)
    };
    container.networks.iter().map(entry).collect()
}

fn of_standalone(
    container: &Container,
    standalone: &Standalone,
    version: ApiVersion,
) -> BTreeMap<String, Value> {
    let connected = standalone.connected.iter().flat_map(|it| &it.endpoints);
    let connected = connected.map(Some).chain(core::iter::repeat(None));
    let entry = |(config, connected): (&EndpointConfig, Option<&ConnectedEndpoint>)| {
        let name = connected.map_or(&config.network, |it| &it.network_name);
        let mut value = merged(unattached(), wanted(config));
        if let Some(network) = attached(container, name) {
            value = merged(value, address(container, network));
        }
        let id = connected.map(|it| &it.network_id);
        value["NetworkID"] = json!(text(id.or_else(|| container.network_ids.get(name))));
        if !matches!(name.as_str(), "bridge" | "host" | "none") {
            let links = config.links.iter();
            let links = links.map(|link| format!("{}:{}", link.container, link.alias));
            value["Links"] = list(&links.collect::<Vec<_>>());
            value["DNSNames"] = json!(dns_names(container, &config.aliases));
            if version < V1_45 {
                let own = config.aliases.iter().map(String::as_str);
                let all = own.chain([short_id(container), hostname(container)]);
                value["Aliases"] = json!(distinct(all));
            }
        }
        (name.clone(), value)
    };
    let endpoints = standalone.networking.endpoints.iter();
    endpoints.zip(connected).map(entry).collect()
}

fn unattached() -> Value {
    json!({
        "IPAMConfig": null, "Links": null, "Aliases": null, "MacAddress": "", "DriverOpts": null,
        "GwPriority": 0, "NetworkID": "", "EndpointID": "", "Gateway": "", "IPAddress": "",
        "IPPrefixLen": 0, "IPv6Gateway": "", "GlobalIPv6Address": "", "GlobalIPv6PrefixLen": 0,
        "DNSNames": null,
    })
}

/// The fields about what the user has asked of an endpoint.
fn wanted(config: &EndpointConfig) -> Value {
    let ipam = EndpointIpam {
        ipv4_address: text(config.address),
        ipv6_address: text(config.ipv6),
        link_local_ips: config.link_local.iter().map(Ipv4Addr::to_string).collect(),
    };
    json!({
        "IPAMConfig": Some(ipam).filter(|ipam| !is_default(ipam)),
        "Aliases": list(&config.aliases),
        "MacAddress": config.mac.map_or_default(mac_text),
        "DriverOpts": Some(&config.driver_options).filter(|options| !options.is_empty()),
        "GwPriority": config.gateway_priority,
    })
}

/// The fields about a container's address on a network.
fn address(container: &Container, network: &ContainerNetwork) -> Value {
    let ipv6_gateway = network.gateway.and(network.ipv6).map(|it| it.gateway);
    json!({
        "EndpointID": network.endpoint_id(&container.name),
        "Gateway": text(network.ipv4().and(network.gateway)),
        "IPAddress": text(network.ipv4()),
        "IPPrefixLen": network.ipv4().map_or(0, |_| network.prefix_len),
        "IPv6Gateway": text(ipv6_gateway.filter(|it| !it.is_unspecified())),
        "GlobalIPv6Address": text(network.ipv6.map(|it| it.address)),
        "GlobalIPv6PrefixLen": network.ipv6.map_or(0, |it| it.subnet.prefix_len),
        "MacAddress": network.mac_address,
    })
}

fn text(value: Option<impl ToString>) -> String {
    value.map_or_default(|it| it.to_string())
}

fn dns_names<'a>(container: &'a Container, aliases: &'a [String]) -> Vec<&'a str> {
    let names = [&container.name]
        .into_iter()
        .chain(aliases)
        .map(String::as_str);
    distinct(names.chain([short_id(container), hostname(container)]))
}

fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = BTreeSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}

/// The ports of the host that lead to the container now.
pub(crate) fn published_ports(container: &Container) -> Vec<BoundPort> {
    let of_task = container.host_ports.iter().map(|port| BoundPort {
        target: port.target_port,
        protocol: port.protocol,
        host_address: None,
        host_port: port.published_port,
    });
    let connected = container.standalone.iter().flat_map(|it| &it.connected);
    let bound = connected.flat_map(|connected| &connected.ports);
    of_task.chain(bound.copied()).collect()
}

/// The ports that the container or its image exposes, and the published ones.
pub(crate) fn exposed_ports(container: &Container) -> BTreeSet<(u16, Protocol)> {
    let requests = container.standalone.iter().map(|it| &it.request);
    let own = requests.flat_map(|request| request.exposed().unwrap_or_default());
    let of_image = container.exposed_ports.iter();
    let of_image = of_image.filter_map(|text| parse_port(text));
    let published = published_ports(container).into_iter();
    let published = published.map(|port| (port.target, port.protocol));
    own.chain(of_image).chain(published).collect()
}

/// The exposed ports that a running standalone container has not published.
fn unpublished(container: &Container) -> BTreeSet<(u16, Protocol)> {
    if container.standalone.is_none() || container.networks.is_empty() {
        return BTreeSet::new();
    }
    let mut ports = exposed_ports(container);
    for port in published_ports(container) {
        ports.remove(&(port.target, port.protocol));
    }
    ports
}

fn host_ip(port: &BoundPort) -> String {
    let any = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    port.host_address.unwrap_or(any).to_string()
}

fn port_map(container: &Container) -> BTreeMap<String, Option<Vec<Value>>> {
    let key = |(port, protocol): (u16, Protocol)| format!("{port}/{}", protocol.api_name());
    let unpublished = unpublished(container).into_iter();
    let mut map: BTreeMap<_, Option<Vec<_>>> = unpublished.map(|port| (key(port), None)).collect();
    for port in published_ports(container) {
        let binding = json!({"HostIp": host_ip(&port), "HostPort": port.host_port.to_string()});
        let bindings = map.entry(key((port.target, port.protocol))).or_default();
        bindings.get_or_insert_default().push(binding);
    }
    map
}

pub(super) fn summary_ports(container: &Container) -> Vec<SummaryPort> {
    let exposed = |(private_port, protocol): (u16, Protocol)| SummaryPort {
        private_port,
        kind: protocol.api_name().to_owned(),
        ..SummaryPort::default()
    };
    let published = published_ports(container)
        .into_iter()
        .map(|port| SummaryPort {
            ip: host_ip(&port),
            public_port: port.host_port,
            ..exposed((port.target, port.protocol))
        });
    let unpublished = unpublished(container).into_iter().map(exposed);
    published.chain(unpublished).collect()
}
