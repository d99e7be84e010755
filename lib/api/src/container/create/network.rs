//! The networks, links and ports of a request. What depends on the networks of the node is checked
//! there.

use core::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::RangeInclusive,
};
use std::collections::BTreeMap;

use swarm_derive::docker;
use swarm_model::{
    standalone::{
        Definition,
        networking::{self, EndpointConfig, Link},
        parse_port,
    },
    types::{Protocol, is_placeholder},
};

use super::{ContainerCreate, HostConfig, PortBinding, require};
use crate::HttpError;

/// Every port of TCP and UDP.
const MAX_EXPOSED_PORTS: usize = 2 * 65_535;

/// The settings of a new container for each network.
#[docker(omitempty)]
#[derive(Eq)]
pub struct NetworkingConfig {
    /// By the network's name or identifier.
    pub endpoints_config: BTreeMap<String, EndpointSettings>,
}

/// How a container wants to be connected to a network.
#[docker(omitempty)]
#[derive(Eq)]
pub struct EndpointSettings {
    /// Its static addresses.
    #[serde(rename = "IPAMConfig")]
    pub ipam_config: Option<EndpointIpam>,
    /// Its private names for other containers, as `name[:alias]`.
    pub links: Vec<String>,
    /// Its additional DNS names.
    pub aliases: Vec<String>,
    /// Its MAC address.
    pub mac_address: String,
    /// Options of the network's driver.
    pub driver_opts: BTreeMap<String, String>,
    /// The network with the highest priority has the default route.
    pub gw_priority: i64,
    /// The address that `inspect` has shown, if the settings come from there. It is no request.
    #[serde(rename = "IPAddress")]
    pub ip_address: String,
    /// The same for IPv6.
    #[serde(rename = "GlobalIPv6Address")]
    pub global_ipv6_address: String,
}

/// The static addresses of an endpoint.
#[docker(omitempty)]
#[derive(Eq)]
pub struct EndpointIpam {
    /// The address in the network's subnet.
    #[serde(rename = "IPv4Address")]
    pub ipv4_address: String,
    /// The same for IPv6.
    #[serde(rename = "IPv6Address")]
    pub ipv6_address: String,
    /// Additional addresses in 169.254.0.0/16.
    #[serde(rename = "LinkLocalIPs")]
    pub link_local_ips: Vec<String>,
}

impl EndpointSettings {
    /// Checks the settings for the network with this name or identifier.
    pub fn config(&self, network: &str) -> Result<EndpointConfig, HttpError> {
        self.read(network).map_err(|reason| {
            HttpError::invalid(format!("invalid config for network {network}: {reason}"))
        })
    }

    /// Whether a MAC address is the one that the node has made of an earlier container's dynamic
    /// address. It stays with that address, which the next container may get.
    fn is_generated(&self, mac: [u8; 6]) -> bool {
        let [0x02, 0x42, octets @ ..] = mac else {
            return false;
        };
        let address = Ipv4Addr::from(octets);
        // Without IPv4 it is made of a placeholder, which is always dynamic and never shown.
        if is_placeholder(address) {
            return self.ip_address.is_empty() && !self.global_ipv6_address.is_empty();
        }
        let address = address.to_string();
        let mut ipam = self.ipam_config.iter();
        self.ip_address == address && ipam.all(|it| it.ipv4_address != address)
    }

    fn read(&self, network: &str) -> Result<EndpointConfig, String> {
        let invalid =
            |what: &str, text: &str| format!("invalid endpoint settings:\ninvalid {what}: {text}");
        let ipam = self.ipam_config.clone().unwrap_or_default();
        let address = Some(&ipam.ipv4_address).filter(|text| !text.is_empty());
        let address = address.map(|text| text.parse().map_err(|_| invalid("IPv4 address", text)));
        let ipv6 = Some(&ipam.ipv6_address).filter(|text| !text.is_empty());
        let ipv6 = ipv6.map(|text| text.parse().map_err(|_| invalid("IPv6 address", text)));
        let link_local = ipam.link_local_ips.iter().map(|text| {
            let address = text.parse().ok().filter(Ipv4Addr::is_link_local);
            address.ok_or_else(|| invalid("link-local IP address", text))
        });
        let mac = Some(&self.mac_address).filter(|text| !text.is_empty());
        let mac =
            mac.map(|text| parse_mac(text).ok_or_else(|| format!("invalid MAC address {text}")));
        let aliases = self.aliases.iter().filter(|alias| !alias.is_empty());
        Ok(EndpointConfig {
            network: network.to_owned(),
            aliases: aliases
                .map(|it| host_name("alias", it))
                .collect::<Result<_, _>>()?,
            address: address.transpose()?,
            ipv6: ipv6.transpose()?,
            link_local: link_local.collect::<Result<_, _>>()?,
            mac: mac.transpose()?.filter(|mac| !self.is_generated(*mac)),
            links: self
                .links
                .iter()
                .map(|it| link(it))
                .collect::<Result<_, _>>()?,
            driver_options: self.driver_opts.clone(),
            gateway_priority: self.gw_priority,
        })
    }
}

/// A unicast address: the kernel gives an interface no other.
fn parse_mac(text: &str) -> Option<[u8; 6]> {
    let groups: Vec<_> = text.split([':', '-']).collect();
    let mut mac = [0; 6];
    hex::decode_to_slice(groups.concat(), &mut mac).ok()?;
    let is_unicast = mac[0] & 1 == 0 && mac != [0; 6];
    (is_unicast && groups.iter().all(|group| group.len() == 2)).then_some(mac)
}

/// A name that may end up in `/etc/hosts`.
fn host_name(what: &str, name: &str) -> Result<String, String> {
    if name.is_empty() || name.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(format!("invalid {what} {name:?}"));
    }
    Ok(name.to_owned())
}

/// `name`, `name:alias`, or `/name:/owner/alias` as inspect shows it.
fn link(text: &str) -> Result<Link, String> {
    let (container, alias) = text.split_once(':').unwrap_or((text, text));
    Ok(Link {
        container: host_name("link", container.trim_start_matches('/'))?,
        alias: host_name("link", alias.rsplit('/').next().unwrap_or(alias))?,
    })
}

/// `name:address` as lines of `/etc/hosts`.
pub(super) fn extra_hosts(entries: &[String]) -> Result<Vec<String>, HttpError> {
    let line = |entry: &String| {
        let pair = entry.split_once(':').filter(|(name, _)| !name.is_empty());
        let bad = || HttpError::invalid(format!("bad format for add-host: {entry:?}"));
        let (name, address) = pair.ok_or_else(bad)?;
        Ok(format!("{} {name}", address.trim_matches(['[', ']'])))
    };
    entries.iter().map(line).collect()
}

/// Fills in the networks and ports.
pub(super) fn read(
    request: &ContainerCreate,
    definition: &mut Definition,
    warnings: &mut Vec<String>,
) -> Result<(), HttpError> {
    let host = &request.host_config;
    definition.exposed_ports = request.exposed()?;
    let ports = port_bindings(host)?;
    if let Some(container) = host.network_mode.strip_prefix("container:") {
        require(
            !container.is_empty(),
            || "invalid network mode: invalid container format container:<name|id>",
        )?;
        check_shared(request)?;
        definition.networking.shared_with = Some(container.to_owned());
        return Ok(());
    }
    definition.networking.endpoints = endpoints(request)?;
    if host.network_mode != "host" {
        definition.networking.ports = ports;
        definition.publish_all = host.publish_all_ports;
        return Ok(());
    }
    require(
        host.links.is_empty(),
        || "conflicting options: host type networking can't be used with links. This would result in undefined behavior",
    )?;
    if let Some(name) = host.sysctls.keys().find(|name| name.starts_with("net.")) {
        let text = format!("sysctl {name:?} not allowed in host network namespace");
        return Err(HttpError::invalid(text));
    }
    if !ports.is_empty() {
        warnings.push("Published ports are discarded when using host network mode".to_owned());
    }
    Ok(())
}

/// Whether `EndpointsConfig` has more than the empty entry that clients always send.
fn names_networks(request: &ContainerCreate) -> bool {
    let mut endpoints = request.networking_config.endpoints_config.iter();
    endpoints.any(|(name, settings)| {
        let is_own = name == "default" || *name == request.host_config.network_mode;
        !is_own || settings.read("").ok() != Some(EndpointConfig::default())
    })
}

/// Refuses what only the owner of a network namespace can set.
fn check_shared(request: &ContainerCreate) -> Result<(), HttpError> {
    let host = &request.host_config;
    let has_networks = names_networks(request);
    let publishes = !host.port_bindings.is_empty() || host.publish_all_ports;
    for (is_set, conflict) in [
        (
            !request.hostname.is_empty(),
            "hostname and the network mode",
        ),
        (
            !host.links.is_empty(),
            "container type network can't be used with links. This would result in undefined behavior",
        ),
        (!host.dns.is_empty(), "dns and the network mode"),
        (
            !host.extra_hosts.is_empty(),
            "custom host-to-IP mapping and the network mode",
        ),
        (
            !request.mac_address.is_empty(),
            "mac-address and the network mode",
        ),
        (
            publishes,
            "port publishing and the container type network mode",
        ),
        (
            !request.exposed_ports.is_empty(),
            "port exposing and the container type network mode",
        ),
        (
            has_networks,
            "other networks and the container type network mode",
        ),
    ] {
        require(!is_set, || format!("conflicting options: {conflict}"))?;
    }
    Ok(())
}

/// The networks, that of `NetworkMode` first. As in Docker, the mode adds no network to those of
/// `EndpointsConfig`, where the same one may have its identifier instead of its name.
fn endpoints(request: &ContainerCreate) -> Result<Vec<EndpointConfig>, HttpError> {
    let host = &request.host_config;
    if request.network_disabled {
        return Ok(vec![EndpointSettings::default().config("none")?]);
    }
    let primary = match host.network_mode.as_str() {
        "" | "default" => "bridge",
        name => name,
    };
    let mut named = request.networking_config.endpoints_config.clone();
    if let Some(settings) = named.remove("default").or_else(|| named.remove("")) {
        named.entry(primary.to_owned()).or_insert(settings);
    }
    if named.is_empty() || matches!(primary, "host" | "none") {
        named.entry(primary.to_owned()).or_default();
    }
    let mut named: Vec<_> = named.into_iter().collect();
    named.sort_by_key(|(name, _)| name != primary);
    if let Some((_, first)) = named.first_mut() {
        if first.mac_address.is_empty() {
            first.mac_address.clone_from(&request.mac_address);
        }
        let mac = &request.mac_address;
        // `inspect` has only a MAC address of the user's in this place.
        if !mac.is_empty() {
            first.ip_address.clear();
            first.global_ipv6_address.clear();
        }
        require(
            mac.is_empty() || mac.eq_ignore_ascii_case(&first.mac_address),
            || "the container-wide MAC address must match the endpoint-specific MAC address for the main network, or be left empty",
        )?;
        for link in &host.links {
            if !first.links.contains(link) {
                first.links.push(link.clone());
            }
        }
    }
    let configs = named.iter().map(|(name, settings)| settings.config(name));
    configs.collect()
}

fn invalid_port(text: &str) -> HttpError {
    HttpError::invalid(format!("invalid port specification: {text:?}"))
}

/// Reads `80`, `80/udp` or `8000-8080/tcp`.
pub(crate) fn port_range(text: &str) -> Option<(RangeInclusive<u16>, Protocol)> {
    let (first, rest) = text
        .split_once('-')
        .map_or((None, text), |(first, rest)| (Some(first), rest));
    let (last, protocol) = parse_port(rest)?;
    let first = first.map_or(Some(last), |first| first.parse().ok())?;
    (first <= last).then_some((first..=last, protocol))
}

impl ContainerCreate {
    /// The ports of `ExposedPorts`. Compose sends a range as one member.
    pub(in crate::container) fn exposed(&self) -> Result<Vec<(u16, Protocol)>, HttpError> {
        let mut ports = Vec::new();
        for text in self.exposed_ports.keys() {
            let (range, protocol) = port_range(text).ok_or_else(|| invalid_port(text))?;
            ports.extend(range.map(|port| (port, protocol)));
            require(ports.len() <= MAX_EXPOSED_PORTS, || {
                format!("ExposedPorts has more than {MAX_EXPOSED_PORTS} ports")
            })?;
        }
        Ok(ports)
    }
}

fn port_bindings(host: &HostConfig) -> Result<Vec<networking::PortBinding>, HttpError> {
    let mut ports = Vec::new();
    let any = [PortBinding::default()];
    for (key, bindings) in &host.port_bindings {
        let (target, protocol) = parse_port(key).ok_or_else(|| invalid_port(key))?;
        if protocol == Protocol::Sctp {
            let text = format!(
                "HostConfig.PortBindings {key:?} is not supported: ports are published with TCP and UDP"
            );
            return Err(HttpError::new(501, text));
        }
        // Docker takes an empty list for an ephemeral port.
        let bindings = if bindings.is_empty() {
            &any
        } else {
            &bindings[..]
        };
        for binding in bindings {
            ports.push(networking::PortBinding {
                target,
                protocol,
                host_address: host_address(&binding.host_ip)?,
                host_ports: host_ports(&binding.host_port)?,
            });
        }
    }
    Ok(merge_families(ports))
}

/// A port on `0.0.0.0` and the same on `::` are one port on all addresses.
fn merge_families(mut ports: Vec<networking::PortBinding>) -> Vec<networking::PortBinding> {
    let (ipv4, ipv6) = (Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into());
    let on_ipv6 = ports.iter().filter(|it| it.host_address == Some(ipv6));
    for own in on_ipv6.copied().collect::<Vec<_>>() {
        let twin = networking::PortBinding {
            host_address: Some(ipv4),
            ..own
        };
        if let Some(twin) = ports.iter_mut().find(|it| **it == twin) {
            twin.host_address = None;
            ports.retain(|it| *it != own);
        }
    }
    ports
}

fn host_address(text: &str) -> Result<Option<IpAddr>, HttpError> {
    if text.is_empty() {
        return Ok(None);
    }
    let invalid = |_| HttpError::invalid(format!("invalid IP address: {text}"));
    text.parse().map(Some).map_err(invalid)
}

fn host_ports(text: &str) -> Result<Option<(u16, u16)>, HttpError> {
    if matches!(text, "" | "0") {
        return Ok(None);
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first.parse::<u16>().ok().zip(last.parse().ok());
    let range = range.filter(|(first, last)| (1..=*last).contains(first));
    range.map(Some).ok_or_else(|| invalid_port(text))
}
