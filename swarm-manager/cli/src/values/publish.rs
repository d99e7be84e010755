//! Published ports: `8080:80/tcp`, ranges, and `published=8080,target=80,mode=host`.

use std::net::IpAddr;

use swarm_api::container::create::PortBinding;
use swarm_api::swarm::endpoint::PortConfig;

use super::{csv, go};

/// Ports that are published together. A range is its first and last number.
#[derive(Debug)]
pub(crate) struct Ranges {
    pub(crate) targets: (u16, u16),
    /// Zeros if the swarm chooses the numbers.
    pub(crate) published: (u16, u16),
    pub(crate) protocol: String,
    pub(crate) mode: String,
}

impl Ranges {
    /// The steps from the first to the last target, and the same for the published ports.
    fn steps(&self) -> [u16; 2] {
        [self.targets, self.published].map(|(first, last)| last - first)
    }

    /// Whether each published port has one target. Several may lead to the same.
    pub(crate) fn is_paired(&self) -> bool {
        let [targets, published] = self.steps();
        targets == published || targets == 0 || self.published == (0, 0)
    }

    pub(crate) fn count(&self) -> usize {
        let [targets, published] = self.steps();
        usize::from(targets.max(published)) + 1
    }

    pub(crate) fn ports(&self) -> Vec<PortConfig> {
        let numbers = |(first, last): (u16, u16)| (first..=last).map(u32::from).cycle();
        let port = |(target_port, published_port)| PortConfig {
            protocol: self.protocol.clone(),
            target_port,
            published_port,
            publish_mode: self.mode.clone(),
            ..PortConfig::default()
        };
        let pairs = numbers(self.targets).zip(numbers(self.published));
        pairs.take(self.count()).map(port).collect()
    }
}

/// Reads one flag value; a range makes several ports.
pub(crate) fn parse(text: &str) -> Result<Vec<PortConfig>, String> {
    Ok(ranges(text)?.ports())
}

/// Reads one flag value, and leaves a range as it is.
pub(crate) fn ranges(text: &str) -> Result<Ranges, String> {
    match with_address(text)? {
        (ports, "") => Ok(ports),
        _ => Err("hostip is not supported".to_owned()),
    }
}

/// Reads one flag value of a standalone container: its ports, as `80/tcp`, and where they are
/// published. A range for a single port lets the engine choose among its numbers.
pub(crate) fn bindings(text: &str) -> Result<Vec<(String, PortBinding)>, String> {
    let (ports, address) = with_address(text)?;
    let binding = |target: u16| {
        let host_port = match ports.published {
            (0, 0) => String::new(),
            (first, last) if matches!(ports.steps(), [0, steps] if steps > 0) => {
                format!("{first}-{last}")
            }
            (first, _) => (first + (target - ports.targets.0)).to_string(),
        };
        let host_ip = address.to_owned();
        let port = format!("{target}/{}", ports.protocol);
        (port, PortBinding { host_ip, host_port })
    };
    Ok((ports.targets.0..=ports.targets.1).map(binding).collect())
}

fn with_address(text: &str) -> Result<(Ranges, &str), String> {
    if has_field(text) {
        long(text).map(|ports| (ports, ""))
    } else {
        short(text)
    }
}

/// Whether the text has a `key=value` anywhere, which makes it the long form.
pub(super) fn has_field(text: &str) -> bool {
    let word = |b: Option<&u8>| b.is_some_and(|b| b.is_ascii_alphanumeric() || *b == b'_');
    let bytes = text.as_bytes();
    let around = |at: usize| at > 0 && word(bytes.get(at - 1)) && word(bytes.get(at + 1));
    bytes
        .iter()
        .enumerate()
        .any(|(at, byte)| *byte == b'=' && around(at))
}

fn long(text: &str) -> Result<Ranges, String> {
    let mut port = ingress("tcp", (0, 0), (0, 0));
    for field in csv::split(text)? {
        let lower = field.to_lowercase();
        let (key, value) = lower
            .split_once('=')
            .filter(|(key, _)| !key.is_empty())
            .ok_or_else(|| format!("invalid field: {field}"))?;
        match key {
            "protocol" if matches!(value, "tcp" | "udp" | "sctp") => port.protocol = value.into(),
            "protocol" => return Err(format!("invalid protocol value '{value}'")),
            "mode" if matches!(value, "ingress" | "host") => port.mode = value.into(),
            "mode" => {
                return Err(format!(
                    "invalid publish mode value ({value}): must be either 'ingress' or 'host'"
                ));
            }
            "target" => port.targets = long_number("target", value)?,
            "published" => port.published = long_number("published", value)?,
            _ => return Err(format!("invalid field key: {key}")),
        }
    }
    if port.targets == (0, 0) {
        return Err("missing mandatory field 'target'".to_owned());
    }
    Ok(port)
}

fn long_number(what: &str, value: &str) -> Result<(u16, u16), String> {
    number(value).map(|port| (port, port)).map_err(|reason| {
        format!("invalid {what} port ({value}): value must be an integer: {reason}")
    })
}

/// A port number; the error is Go's reason alone.
fn number(text: &str) -> Result<u16, &'static str> {
    match go::parse_decimal(text).map(u16::try_from) {
        Ok(Ok(port)) => Ok(port),
        Ok(Err(_)) => Err("value out of range"),
        Err(text) if text.ends_with("out of range") => Err("value out of range"),
        Err(_) => Err("invalid syntax"),
    }
}

/// `80` or `8000-8010`.
pub(crate) fn range(text: &str) -> Option<(u16, u16)> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (number(first).ok()?, number(last).ok()?);
    (first <= last).then_some((first, last))
}

fn short(text: &str) -> Result<(Ranges, &str), String> {
    let mut parts = text.rsplitn(3, ':');
    let target_part = parts.next().unwrap_or_default();
    let host_part = parts.next().unwrap_or_default();
    let address = parts.next().unwrap_or_default();
    let (target_text, protocol) = match target_part.split_once('/') {
        Some((port, "")) => (port, "tcp".to_owned()),
        Some((port, protocol)) => (port, protocol.to_lowercase()),
        None => (target_part, "tcp".to_owned()),
    };
    let address = bare_address(address)?;
    if target_text.is_empty() {
        return Err(format!("no port specified: {text}<empty>"));
    }
    let invalid_target = || format!("invalid containerPort: {target_text}");
    let targets = range(target_text).ok_or_else(invalid_target)?;
    let published = match host_part {
        "" => (0, 0),
        _ => range(host_part).ok_or_else(|| format!("invalid hostPort: {host_part}"))?,
    };
    let ports = ingress(&protocol, targets, published);
    if !ports.is_paired() {
        return Err(format!(
            "invalid ranges specified for container and host Ports: {target_text} and {host_part}"
        ));
    }
    if !matches!(protocol.as_str(), "tcp" | "udp" | "sctp") {
        return Err(format!("invalid proto: {protocol}"));
    }
    Ok((ports, address))
}

/// An IPv6 address stands in brackets.
fn bare_address(address: &str) -> Result<&str, String> {
    let bare = address
        .strip_prefix('[')
        .and_then(|a| a.strip_suffix(']'))
        .unwrap_or(address);
    if !bare.is_empty() && bare.parse::<IpAddr>().is_err() {
        return Err(format!("invalid IP address: {bare}"));
    }
    Ok(bare)
}

/// Ports that are published on every node.
fn ingress(protocol: &str, targets: (u16, u16), published: (u16, u16)) -> Ranges {
    Ranges {
        targets,
        published,
        protocol: protocol.to_owned(),
        mode: "ingress".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ports(text: &str) -> Vec<String> {
        let show = |p: PortConfig| {
            let (published, target) = (p.published_port, p.target_port);
            format!("{published}:{target}/{}/{}", p.protocol, p.publish_mode)
        };
        parse(text).unwrap().into_iter().map(show).collect()
    }

    #[test]
    fn short_and_long_forms() {
        assert_eq!(ports("80"), ["0:80/tcp/ingress"]);
        assert_eq!(ports("8080:80"), ["8080:80/tcp/ingress"]);
        assert_eq!(ports("53:5353/UDP"), ["53:5353/udp/ingress"]);
        assert_eq!(
            ports("8000-8001:80-81"),
            ["8000:80/tcp/ingress", "8001:81/tcp/ingress"]
        );
        assert_eq!(
            ports("8000-8001:80"),
            ["8000:80/tcp/ingress", "8001:80/tcp/ingress"]
        );
        assert_eq!(ports("80-81"), ["0:80/tcp/ingress", "0:81/tcp/ingress"]);
        assert_eq!(ports("published=8080,target=80"), ["8080:80/tcp/ingress"]);
        assert_eq!(ports("target=53,protocol=udp,mode=HOST"), ["0:53/udp/host"]);
    }

    #[test]
    fn bad_ports_have_dockers_texts() {
        for (text, error) in [
            ("1.2.3.4:80:80", "hostip is not supported"),
            ("x:80:80", "invalid IP address: x"),
            ("99999", "invalid containerPort: 99999"),
            ("x:80", "invalid hostPort: x"),
            ("80:", "no port specified: 80:<empty>"),
            ("80/foo", "invalid proto: foo"),
            (
                "80-82:90-91",
                "invalid ranges specified for container and host Ports: 90-91 and 80-82",
            ),
            ("published=8080", "missing mandatory field 'target'"),
            ("target=80,foo=x", "invalid field key: foo"),
            ("target=80,protocol=x", "invalid protocol value 'x'"),
            (
                "target=80,mode=x",
                "invalid publish mode value (x): must be either 'ingress' or 'host'",
            ),
            (
                "target=99999",
                "invalid target port (99999): value must be an integer: value out of range",
            ),
            (
                "target=80,published=a",
                "invalid published port (a): value must be an integer: invalid syntax",
            ),
        ] {
            assert_eq!(parse(text).unwrap_err(), error, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text in "[0-9a-z:/=,\\-\\[\\]\"]{0,20}") {
            drop((parse(&text), bindings(&text)));
        }
    }
}
