//! The environment variables of a legacy link: `--link` on the default bridge network.

use alloc::{format, string::String, vec, vec::Vec};
use core::net::Ipv4Addr;

use super::parse_port;
use crate::types::Protocol;

/// The running container that a link leads to.
#[derive(Clone, Copy, Debug)]
pub struct Linked<'a> {
    /// The link's alias.
    pub alias: &'a str,
    /// Its address on the bridge network.
    pub address: Ipv4Addr,
    /// Its exposed ports, as `80/tcp`.
    pub ports: &'a [String],
    /// Its environment, with that of its image.
    pub env: &'a [String],
}

/// The variables that the container named `name` gets for one link.
pub fn environment(name: &str, linked: Linked<'_>) -> Vec<String> {
    let Linked { alias, address, .. } = linked;
    let prefix = alias.to_uppercase().replace('-', "_");
    let mut ports: Vec<_> = linked
        .ports
        .iter()
        .filter_map(|it| parse_port(it))
        .collect();
    ports.sort_by_key(|(port, protocol)| (*protocol, *port));
    ports.dedup();
    let mut variables = vec![format!("{prefix}_NAME=/{name}/{alias}")];
    for (index, (port, protocol)) in ports.into_iter().enumerate() {
        let protocol = match protocol {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        };
        let url = format!("{protocol}://{address}:{port}");
        variables.extend((index == 0).then(|| format!("{prefix}_PORT={url}")));
        let stem = format!("{prefix}_PORT_{port}_{}", protocol.to_uppercase());
        variables.extend([
            format!("{stem}={url}"),
            format!("{stem}_ADDR={address}"),
            format!("{stem}_PORT={port}"),
            format!("{stem}_PROTO={protocol}"),
        ]);
    }
    let is_passed_on = |entry: &&String| {
        let name = entry.split_once('=').map(|(name, _)| name);
        name.is_some_and(|name| !matches!(name, "HOME" | "PATH"))
    };
    let inherited = linked.env.iter().filter(is_passed_on);
    variables.extend(inherited.map(|entry| format!("{prefix}_ENV_{entry}")));
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_gives_the_name_ports_and_environment_of_its_target() {
        let linked = Linked {
            alias: "my-db",
            address: Ipv4Addr::new(172, 17, 0, 2),
            ports: &["5432/tcp".into()],
            env: &["PATH=/bin".into(), "USER=me".into(), "UNSET".into()],
        };
        assert_eq!(
            environment("web", linked),
            [
                "MY_DB_NAME=/web/my-db",
                "MY_DB_PORT=tcp://172.17.0.2:5432",
                "MY_DB_PORT_5432_TCP=tcp://172.17.0.2:5432",
                "MY_DB_PORT_5432_TCP_ADDR=172.17.0.2",
                "MY_DB_PORT_5432_TCP_PORT=5432",
                "MY_DB_PORT_5432_TCP_PROTO=tcp",
                "MY_DB_ENV_USER=me",
            ]
        );
    }
}
