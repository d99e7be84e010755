//! The addresses that a manager listens on and advertises. These are Docker's rules for
//! `--listen-addr`, `--advertise-addr` and `--data-path-addr`, as functions of the request and the
//! host's addresses.

use core::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::HttpError;

/// Port of the managers if none is given.
pub const DEFAULT_CONTROL_PORT: u16 = 2377;

/// An address of the host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterfaceAddress {
    /// Name of the interface.
    pub interface: String,
    /// The address.
    pub address: IpAddr,
}

/// Splits `host[:port]`, `[v6]:port` or an address without a port.
fn split(text: &str) -> Option<(&str, Option<u16>)> {
    if text.parse::<IpAddr>().is_ok() {
        return Some((text, None));
    }
    match text.rsplit_once(':') {
        None => Some((text, None)),
        Some((host, port)) => {
            let host = host
                .strip_prefix('[')
                .and_then(|host| host.strip_suffix(']'))
                .unwrap_or(host);
            Some((host, Some(port.parse().ok()?)))
        }
    }
}

const fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    }
}

/// The address of an interface. IPv4 addresses are preferred.
fn of_interface(name: &str, host: &[InterfaceAddress]) -> Option<IpAddr> {
    let of_name = host
        .iter()
        .filter(|address| address.interface == name)
        .map(|address| address.address);
    of_name.min_by_key(|it| (it.is_ipv6(), is_link_local(*it)))
}

/// The IP address that a text stands for, which may be the name of an interface, and the port if
/// the text has one.
fn resolve(text: &str, host: &[InterfaceAddress]) -> Option<(IpAddr, Option<u16>)> {
    let (name, port) = split(text)?;
    let address = name.parse().ok().or_else(|| of_interface(name, host))?;
    Some((address, port))
}

/// The address that the manager listens on.
pub fn listen_address(text: &str, host: &[InterfaceAddress]) -> Result<SocketAddr, HttpError> {
    if text.is_empty() {
        return Ok(SocketAddr::from((
            Ipv4Addr::UNSPECIFIED,
            DEFAULT_CONTROL_PORT,
        )));
    }
    let (address, port) = resolve(text, host).ok_or_else(|| {
        HttpError::invalid(
            "listen address must be an IP address or network interface (with optional port number)",
        )
    })?;
    Ok(SocketAddr::new(
        address,
        port.unwrap_or(DEFAULT_CONTROL_PORT),
    ))
}

/// The address at which others reach the manager: the requested one, or else the address it listens
/// on, or else the host's only address.
pub fn advertise_address(
    text: &str,
    listen: SocketAddr,
    host: &[InterfaceAddress],
) -> Result<SocketAddr, HttpError> {
    if text.is_empty() {
        if !listen.ip().is_unspecified() {
            return Ok(listen);
        }
        return Ok(SocketAddr::new(only_address(host)?, listen.port()));
    }
    let found = resolve(text, host).filter(|(address, _)| !address.is_unspecified());
    let (address, port) = found.ok_or_else(|| {
        HttpError::invalid(
            "advertise address must be a non-zero IP address or network interface (with optional port number)",
        )
    })?;
    Ok(SocketAddr::new(
        address,
        port.unwrap_or_else(|| listen.port()),
    ))
}

/// The address of the data path, if one was requested.
pub fn data_path_address(
    text: &str,
    host: &[InterfaceAddress],
) -> Result<Option<IpAddr>, HttpError> {
    match resolve(text, host) {
        _ if text.is_empty() => Ok(None),
        Some((address, None)) if !address.is_unspecified() => Ok(Some(address)),
        Some(_) | None => Err(HttpError::invalid(
            "data path address must be a non-zero IP address or network interface (without a port number)",
        )),
    }
}

/// Whether an interface is a bridge of a dockerd beside us, which dockerd does not count either.
fn is_docker_bridge(interface: &str) -> bool {
    let is_short_id = |id: &str| id.len() == 12 && id.bytes().all(|it| it.is_ascii_hexdigit());
    matches!(interface, "docker0" | "docker_gwbridge")
        || interface.strip_prefix("br-").is_some_and(is_short_id)
}

/// The host's address, if it has only one. Loopback and link-local addresses do not count, nor do
/// Docker's bridges, nor IPv6 addresses beside an IPv4 address.
fn only_address(host: &[InterfaceAddress]) -> Result<IpAddr, HttpError> {
    let usable = host.iter().filter(|it| {
        !it.address.is_loopback() && !is_link_local(it.address) && !is_docker_bridge(&it.interface)
    });
    let has_ipv4 = usable.clone().any(|it| it.address.is_ipv4());
    let mut candidates = usable.filter(|it| it.address.is_ipv4() == has_ipv4);
    let none = || HttpError::invalid("could not find the system's IP address");
    let first = candidates.next().ok_or_else(none)?;
    let Some(second) = candidates.next() else {
        return Ok(first.address);
    };
    let (one, other) = (first.address, second.address);
    let addresses = if first.interface == second.interface {
        format!("on interface {} ({one} and {other})", first.interface)
    } else {
        let (here, there) = (&first.interface, &second.interface);
        format!("on different interfaces ({one} on {here} and {other} on {there})")
    };
    // The client adds a hint on how to choose one.
    Err(HttpError::invalid(format!(
        "could not choose an IP address to advertise since this system has multiple addresses {addresses}"
    )))
}

/// The address of a manager, with the default port if it has none.
pub fn remote_address(text: &str) -> Result<String, HttpError> {
    match split(text) {
        Some((host, None)) if host.contains(':') => Ok(format!("[{host}]:{DEFAULT_CONTROL_PORT}")),
        Some((host, None)) => Ok(format!("{host}:{DEFAULT_CONTROL_PORT}")),
        Some((_, Some(_))) => Ok(text.to_owned()),
        None => {
            let port = text.rsplit(':').next().unwrap_or_default();
            let is_number = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
            let reason = if is_number {
                format!("address {port}: invalid port")
            } else {
                format!("lookup udp/{port}: unknown port")
            };
            let text = format!("could not find local IP address: dial udp: {reason}");
            Err(HttpError::invalid(text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(addresses: &[(&str, &str)]) -> Vec<InterfaceAddress> {
        let entry = |(interface, address): &(&str, &str)| InterfaceAddress {
            interface: (*interface).to_owned(),
            address: address.parse().unwrap(),
        };
        addresses.iter().map(entry).collect()
    }

    #[test]
    fn the_advertised_address_follows_dockers_rules() {
        let any: SocketAddr = "0.0.0.0:2377".parse().unwrap();
        let fixed: SocketAddr = "10.0.0.9:2400".parse().unwrap();
        let one = host(&[
            ("lo", "127.0.0.1"),
            ("eth0", "10.0.0.5"),
            ("docker0", "172.18.0.1"),
            ("br-0123456789ab", "172.19.0.1"),
        ]);
        let two = host(&[("eth0", "10.0.0.5"), ("eth1", "10.1.0.5")]);
        let same = host(&[("eth0", "10.0.0.5"), ("eth0", "10.0.0.6")]);
        let bad = "advertise address must be a non-zero IP address or network interface (with optional port number)";
        for (text, listen, host, expected) in [
            ("", any, &one, Ok("10.0.0.5:2377")),
            ("", fixed, &two, Ok("10.0.0.9:2400")),
            ("10.99.0.12", any, &two, Ok("10.99.0.12:2377")),
            ("10.99.0.12:5", any, &two, Ok("10.99.0.12:5")),
            ("eth1", any, &two, Ok("10.1.0.5:2377")),
            ("eth1:7", any, &two, Ok("10.1.0.5:7")),
            ("0.0.0.0", any, &two, Err(bad)),
            ("eth9", any, &two, Err(bad)),
            ("eth1:x", any, &two, Err(bad)),
            (
                "",
                any,
                &host_none(),
                Err("could not find the system's IP address"),
            ),
            (
                "",
                any,
                &two,
                Err(
                    "could not choose an IP address to advertise since this system has multiple addresses on different interfaces (10.0.0.5 on eth0 and 10.1.0.5 on eth1)",
                ),
            ),
            (
                "",
                any,
                &same,
                Err(
                    "could not choose an IP address to advertise since this system has multiple addresses on interface eth0 (10.0.0.5 and 10.0.0.6)",
                ),
            ),
        ] {
            let found = advertise_address(text, listen, host)
                .map(|address| address.to_string())
                .map_err(|refusal| refusal.to_string());
            assert_eq!(
                found,
                expected.map(str::to_owned).map_err(str::to_owned),
                "{text}"
            );
        }
    }

    fn host_none() -> Vec<InterfaceAddress> {
        host(&[("lo", "127.0.0.1")])
    }

    #[test]
    fn remote_addresses_without_a_port_get_the_default_port() {
        for (text, expected) in [
            ("10.0.0.1", "10.0.0.1:2377"),
            ("10.0.0.1:5", "10.0.0.1:5"),
            ("manager.example", "manager.example:2377"),
            ("fd00::1", "[fd00::1]:2377"),
            ("[fd00::1]:9", "[fd00::1]:9"),
        ] {
            assert_eq!(remote_address(text), Ok(expected.to_owned()));
        }
        for (text, refusal) in [
            ("foo:99999", "address 99999: invalid port"),
            ("10.0.0.1:x", "lookup udp/x: unknown port"),
        ] {
            assert_eq!(
                remote_address(text).unwrap_err().to_string(),
                format!("could not find local IP address: dial udp: {refusal}")
            );
        }
    }
}
