//! Checks of flag values that stay texts: environment, labels, filters, addresses. Each check
//! returns the text that the flag keeps.

use std::net::IpAddr;

use ipnet::IpNet;
use swarm_model::image_reference::ImageReference;

use super::duration;

/// `NAME=value`, or `NAME` to take the value from this process's environment.
pub(crate) fn env(value: &str) -> Result<String, String> {
    let name = value.split('=').next().unwrap_or_default();
    if name.is_empty() {
        return Err(format!("invalid environment variable: {value}"));
    }
    if value.contains('=') {
        return Ok(value.to_owned());
    }
    Ok(std::env::var(name).map_or_else(|_| value.to_owned(), |own| format!("{name}={own}")))
}

/// `key[=value]` with a key that has no blanks.
pub(crate) fn label(value: &str) -> Result<String, String> {
    let key = value
        .split('=')
        .next()
        .unwrap_or_default()
        .trim_start_matches([' ', '\t']);
    if key.is_empty() {
        return Err(format!("invalid label '{value}': empty name"));
    }
    if key.contains([' ', '\t']) {
        return Err(format!("label '{key}' contains whitespaces"));
    }
    Ok(value.to_owned())
}

/// `name=value`; the name is kept in lower case.
pub(crate) fn filter(value: &str) -> Result<String, String> {
    if value.is_empty() {
        return Ok(String::new());
    }
    let Some((name, wanted)) = value.split_once('=') else {
        return Err("bad format of filter (expected name=value)".to_owned());
    };
    Ok(format!("{}={}", name.trim().to_lowercase(), wanted.trim()))
}

/// An image reference.
pub(crate) fn image(value: &str) -> Result<String, String> {
    let parsed = ImageReference::as_written(value).map_err(|error| error.to_string());
    parsed.map(|_| value.to_owned())
}

/// An IP address, in its shortest form.
pub(crate) fn ip(value: &str) -> Result<String, String> {
    let address: Result<IpAddr, _> = value.trim().parse();
    address
        .map(|address| address.to_string())
        .map_err(|_| format!("IP address is not correctly formatted: {value}"))
}

/// A domain that resolvers append to names, without the dot at its end. A single dot stands for no
/// domain at all.
pub(crate) fn domain(value: &str) -> Result<String, String> {
    let name = value.trim_matches(' ');
    if name == "." {
        return Ok(name.to_owned());
    }
    let bare = name.trim_end();
    let bare = bare.strip_suffix('.').unwrap_or(bare);
    let label = |label: &str| {
        let edges = [label.chars().next(), label.chars().last()];
        let edge = |letter: Option<char>| letter.is_some_and(|c| c.is_ascii_alphanumeric());
        edges.into_iter().all(edge) && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let valid = bare.len() < 255
        && bare.contains(|c: char| c.is_ascii_alphabetic())
        && bare.split('.').all(label);
    if valid {
        Ok(bare.to_owned())
    } else {
        Err(format!("{name} is not a valid domain"))
    }
}

/// `name:address` or `name=address`, kept as the line `address name` of `/etc/hosts`. An IPv6
/// address may stand in brackets.
pub(crate) fn host(value: &str) -> Result<String, String> {
    let (name, address) = value
        .split_once('=')
        .or_else(|| value.split_once(':'))
        .filter(|(name, _)| !name.is_empty() && !name.contains(':'))
        .ok_or_else(|| format!("bad format for add-host: {value:?}"))?;
    let inner = address
        .strip_prefix('[')
        .and_then(|address| address.strip_suffix(']'));
    let address = inner.unwrap_or(address);
    if address != swarm_model::types::HOST_GATEWAY && ip(address).is_err() {
        return Err(format!("invalid IP address in add-host: {address:?}"));
    }
    Ok(format!("{address} {name}"))
}

/// `spread=descriptor`, kept as the descriptor.
pub(crate) fn preference(value: &str) -> Result<String, String> {
    match value.split_once('=') {
        Some(("spread", descriptor)) => Ok(descriptor.to_owned()),
        Some((strategy, _)) if !strategy.is_empty() => Err(format!(
            "unsupported placement preference {strategy} (only spread is supported)"
        )),
        Some(_) | None => {
            Err("placement preference must be of the format \"<strategy>=<arg>\"".to_owned())
        }
    }
}

/// A number of user-defined resources, such as `GPU=2`.
pub(crate) fn resource(value: &str) -> Result<String, String> {
    if value.contains('=') {
        return Ok(value.to_owned());
    }
    Err(format!(
        "invalid generic-resource format `{value}` expected `name=value`"
    ))
}

/// A duration that is not negative.
pub(crate) fn positive_duration(value: &str) -> Result<String, String> {
    if duration::parse(value)? < 0 {
        return Err("duration cannot be negative".to_owned());
    }
    Ok(value.to_owned())
}

/// `address[:port]` of a listener, completed with the default port 2377.
pub(crate) fn node_addr(value: &str) -> Result<String, String> {
    let bare = value.strip_prefix("tcp://").unwrap_or(value);
    let invalid = |what: &str| format!("parse \"tcp://{bare}\": {what}");
    let (host, port) = match bare.rsplit_once(':') {
        Some((host, _)) if host.contains(':') && !host.ends_with(']') => (bare, ""),
        Some((host, port)) => (host, port),
        None => (bare, ""),
    };
    if !port.bytes().all(|b| b.is_ascii_digit()) {
        return Err(invalid(&format!(
            "invalid port {:?} after host",
            format!(":{port}")
        )));
    }
    let host = if host.is_empty() { "0.0.0.0" } else { host };
    let port = if port.is_empty() { "2377" } else { port };
    Ok(format!("{host}:{port}"))
}

/// An address range, or several separated by commas; the host part is cleared.
pub(crate) fn cidr(value: &str) -> Result<String, String> {
    let one = |text: &str| {
        let range = text.parse::<IpNet>().map(|range| range.trunc().to_string());
        range.map_err(|_| format!("invalid string being converted to CIDR: {text}"))
    };
    let all: Result<Vec<String>, String> = swarm_go::value::required_list(value).map(one).collect();
    Ok(all?.join(","))
}

/// Why a file does not count as PEM.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PemProblem {
    #[error("{0}")]
    Unreadable(String),
    #[error("file contents must be in PEM format")]
    NotPem,
}

/// The contents of a file that holds PEM.
pub(crate) fn pem_file(path: &str) -> Result<String, PemProblem> {
    let contents = super::input::text(path).map_err(PemProblem::Unreadable)?;
    if contents.contains("-----BEGIN ") {
        Ok(contents)
    } else {
        Err(PemProblem::NotPem)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_needs_a_name() {
        assert_eq!(env("A=b=c").unwrap(), "A=b=c");
        assert_eq!(
            env("SWARM_NO_SUCH_VARIABLE").unwrap(),
            "SWARM_NO_SUCH_VARIABLE"
        );
        assert!(env("PATH").unwrap().starts_with("PATH=/"));
        assert_eq!(env("").unwrap_err(), "invalid environment variable: ");
        assert_eq!(env("=x").unwrap_err(), "invalid environment variable: =x");
    }

    #[test]
    fn labels_and_filters_have_dockers_texts() {
        assert_eq!(label("").unwrap_err(), "invalid label '': empty name");
        assert_eq!(
            label("a b=c").unwrap_err(),
            "label 'a b' contains whitespaces"
        );
        assert_eq!(label("a=b c").unwrap(), "a=b c");
        assert_eq!(
            filter("foo").unwrap_err(),
            "bad format of filter (expected name=value)"
        );
        assert_eq!(filter("Name = web").unwrap(), "name=web");
    }

    #[test]
    fn addresses_domains_and_hosts_are_kept_as_the_container_needs_them() {
        assert_eq!(ip(" 0:0::1 ").unwrap(), "::1");
        assert_eq!(
            ip("1.2.3").unwrap_err(),
            "IP address is not correctly formatted: 1.2.3"
        );
        assert_eq!(domain("Example.com.").unwrap(), "Example.com");
        assert_eq!(domain(".").unwrap(), ".");
        for text in ["", "1.2", "a..b", "-a.b", "a b"] {
            assert_eq!(
                domain(text).unwrap_err(),
                format!("{text} is not a valid domain")
            );
        }
        assert_eq!(host("db:10.0.0.1").unwrap(), "10.0.0.1 db");
        assert_eq!(host("db=[::1]").unwrap(), "::1 db");
        assert_eq!(host("db:host-gateway").unwrap(), "host-gateway db");
        assert_eq!(host("db:::1").unwrap(), "::1 db");
        assert_eq!(host("db").unwrap_err(), "bad format for add-host: \"db\"");
        assert_eq!(
            host("db:x").unwrap_err(),
            "invalid IP address in add-host: \"x\""
        );
    }

    #[test]
    fn only_spreading_is_a_placement_preference() {
        assert_eq!(preference("spread=node.labels.a").unwrap(), "node.labels.a");
        assert_eq!(
            preference("pack=x").unwrap_err(),
            "unsupported placement preference pack (only spread is supported)"
        );
        assert_eq!(
            preference("x").unwrap_err(),
            "placement preference must be of the format \"<strategy>=<arg>\""
        );
    }

    #[test]
    fn listen_addresses_are_completed() {
        for (given, kept) in [
            ("10.0.0.1", "10.0.0.1:2377"),
            ("10.0.0.1:99", "10.0.0.1:99"),
            (":99", "0.0.0.0:99"),
            ("eth0", "eth0:2377"),
            ("[::1]:5", "[::1]:5"),
        ] {
            assert_eq!(node_addr(given).unwrap(), kept);
        }
        assert_eq!(
            node_addr("foo:bar").unwrap_err(),
            "parse \"tcp://foo:bar\": invalid port \":bar\" after host"
        );
    }

    #[test]
    fn ranges_lose_their_host_part() {
        assert_eq!(cidr("10.1.2.3/8").unwrap(), "10.0.0.0/8");
        assert_eq!(cidr("fd00::1/64").unwrap(), "fd00::/64");
        assert_eq!(cidr("0.0.0.0/0").unwrap(), "0.0.0.0/0");
        assert_eq!(
            cidr("1.2.3").unwrap_err(),
            "invalid string being converted to CIDR: 1.2.3"
        );
        assert!(cidr("10.0.0.0/33").is_err());
    }
}
