//! What the flags of networks and ports do.

use swarm_api::container::create::{ContainerCreate, Empty, EndpointIpam, EndpointSettings};

use crate::flags::Matches;
use crate::values::{attachment, container, publish};

/// The network of a container without `--network`.
pub(super) const DEFAULT: &str = "default";

/// `--publish` and `--expose`.
pub(super) fn ports(request: &mut ContainerCreate, matches: &Matches) -> Result<(), String> {
    let published = &mut request.host_config.port_bindings;
    for text in matches.list("publish") {
        for (port, binding) in publish::bindings(text)? {
            published.entry(port).or_default().push(binding);
        }
    }
    let mut exposed: Vec<String> = published.keys().cloned().collect();
    for text in matches.list("expose") {
        exposed.extend(container::exposed(text)?);
    }
    request.exposed_ports = exposed.into_iter().map(|port| (port, Empty {})).collect();
    Ok(())
}

/// `--network`, and the flags that concern the first network.
pub(super) fn endpoints(request: &mut ContainerCreate, matches: &Matches) -> Result<(), String> {
    let given = matches
        .list("network")
        .iter()
        .map(|text| attachment::endpoint(text));
    let mut networks = given.collect::<Result<Vec<_>, _>>()?;
    if networks.is_empty() {
        networks.push((DEFAULT.to_owned(), EndpointSettings::default()));
    }
    let (mode, first) = &mut networks[0];
    add_flags(first, is_user_defined(mode), matches)?;
    request.host_config.network_mode.clone_from(mode);
    request.host_config.links = matches.list("link").to_vec();
    let all = &mut request.networking_config.endpoints_config;
    for (name, endpoint) in networks {
        if name.trim().is_empty() {
            return Err("no name set for network".to_owned());
        }
        if !is_user_defined(&name) && !endpoint.aliases.is_empty() {
            return Err(
                "network-scoped aliases are only supported for user-defined networks".into(),
            );
        }
        if all.insert(name.clone(), endpoint).is_some() {
            return Err(format!("network {name:?} is specified multiple times"));
        }
    }
    let own = all.keys().filter(|name| is_user_defined(name)).count();
    if (1..all.len()).contains(&own) {
        let text = "conflicting options: cannot attach both user-defined and non-user-defined network-modes";
        return Err(text.to_owned());
    }
    if all.len() == 1 {
        // `NetworkMode` says it all, and may be no network, as `container:NAME`.
        all.retain(|_, endpoint| *endpoint != EndpointSettings::default());
    }
    Ok(())
}

fn is_user_defined(network: &str) -> bool {
    !matches!(network, DEFAULT | "bridge" | "host" | "none") && !network.starts_with("container:")
}

fn add_flags(endpoint: &mut EndpointSettings, own: bool, matches: &Matches) -> Result<(), String> {
    let mut ipam = endpoint.ipam_config.take().unwrap_or_default();
    let conflict = |flag, what| {
        Err(format!(
            "conflicting options: cannot specify both --{flag} and per-network {what}"
        ))
    };
    for (flag, what, text) in [
        ("ip", "IPv4 address", &mut ipam.ipv4_address),
        ("ip6", "IPv6 address", &mut ipam.ipv6_address),
        ("mac-address", "MAC address", &mut endpoint.mac_address),
    ] {
        if matches.changed(flag) && !text.is_empty() {
            return conflict(flag, what);
        }
        text.push_str(matches.text(flag));
    }
    for (flag, what, list) in [
        ("network-alias", "alias", &mut endpoint.aliases),
        (
            "link-local-ip",
            "link-local IP addresses",
            &mut ipam.link_local_ips,
        ),
    ] {
        if matches.changed(flag) && !list.is_empty() {
            return conflict(flag, what);
        }
        list.extend_from_slice(matches.list(flag));
    }
    if own {
        endpoint.links = matches.list("link").to_vec();
    }
    endpoint.ipam_config = Some(ipam).filter(|ipam| *ipam != EndpointIpam::default());
    Ok(())
}
