//! One rule of a policy: `PEER[:PORTS]`.

use alloc::string::String;
use core::net::IpAddr;

use ipnet::IpNet;

use super::DomainPattern;
use crate::{labels::traffic, types::Protocol};

/// Whom a rule names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selector {
    /// `any`
    Any,
    /// `outside`: what is neither a container nor a node.
    Outside,
    /// `nodes`
    Nodes,
    /// `NAME` or `service=NAME`
    Service(String),
    /// `stack=NAME`
    Stack(String),
    /// `label=KEY=VALUE`, as its [`digest`].
    Label(u64),
    /// An address or a subnet. It does not select services.
    Range(IpNet),
    /// The addresses that the service's lookups of these DNS names have returned.
    Domain(DomainPattern),
}

/// What a rule admits of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    /// Every protocol.
    All,
    /// `icmp`, of both IP families.
    Icmp,
    /// `FIRST[-LAST][/tcp|/udp]`
    Range {
        /// The lowest port.
        first: u16,
        /// The highest.
        last: u16,
        /// `None` for TCP and UDP.
        protocol: Option<Protocol>,
    },
}

/// A rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    /// What reports call it: `LABEL=RULE`.
    pub name: String,
    /// Whom it admits.
    pub selector: Selector,
    /// What it admits.
    pub ports: Ports,
}

/// A service as rules see it.
#[derive(Clone, Copy, Debug)]
pub struct Identity<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its stack, or empty.
    pub stack: &'a str,
    /// The [`digest`] of each of its labels.
    pub labels: &'a [u64],
}

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub enum Party<'a> {
    /// A task of a service.
    Service(Identity<'a>),
    /// A container of no service.
    Container(IpAddr),
    /// A node.
    Node(Option<IpAddr>),
    /// Neither a container nor a node.
    Outside(Option<IpAddr>),
    /// A server outside, by its DNS name in lower case.
    Named(&'a str),
}

/// Stands for a label in assignments. Workers need not learn the labels of other nodes' services,
/// which may hold a proxy's passwords.
pub fn digest(key: &str, value: &str) -> u64 {
    crate::hash::of_bytes(&[key.as_bytes(), &[0], value.as_bytes()])
}

impl Selector {
    fn parse(text: &str) -> Result<Self, &'static str> {
        let name = |name: &str| {
            let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            let is_name = !name.is_empty() && name.bytes().all(is_letter);
            is_name.then(|| String::from(name)).ok_or(
                "expected a service, stack=NAME, label=KEY=VALUE, an address, a subnet, outside, nodes or any",
            )
        };
        if let Ok(range) = traffic::source(text) {
            return Ok(Self::Range(range));
        }
        if DomainPattern::is_meant(text) {
            return DomainPattern::parse(text).map(Self::Domain);
        }
        Ok(match (text, text.split_once('=')) {
            ("any", _) => Self::Any,
            ("outside", _) => Self::Outside,
            ("nodes", _) => Self::Nodes,
            ("none", _) => return Err("none stands alone"),

            (_, Some(("stack", stack))) => Self::Stack(name(stack)?),
            (_, Some(("label", label))) => match label.split_once('=') {
                Some((key, value)) if !key.is_empty() => Self::Label(digest(key, value)),
                Some(_) | None => return Err("expected label=KEY=VALUE"),
            },
            (_, Some(("service", service))) | (service, _) => Self::Service(name(service)?),
        })
    }

    /// Whether it names that party.
    pub fn selects(&self, party: Party<'_>) -> bool {
        match (self, party) {
            (Self::Any, _)
            | (Self::Outside, Party::Outside(_) | Party::Named(_))
            | (Self::Nodes, Party::Node(_)) => true,
            (Self::Domain(pattern), Party::Named(name)) => pattern.matches(name),
            (Self::Service(name), Party::Service(service)) => name == service.name,
            (Self::Stack(name), Party::Service(service)) => name == service.stack,
            (Self::Label(label), Party::Service(service)) => service.labels.contains(label),
            (
                Self::Range(range),
                Party::Container(address)
                | Party::Node(Some(address))
                | Party::Outside(Some(address)),
            ) => range.contains(&address),
            _ => false,
        }
    }
}

impl Ports {
    /// Parses what follows the colon of a rule.
    pub fn parse(text: &str) -> Option<Self> {
        let (range, protocol) = match text.split_once('/') {
            None if text == "icmp" => return Some(Self::Icmp),
            None => (text, None),
            Some((range, "tcp")) => (range, Some(Protocol::Tcp)),
            Some((range, "udp")) => (range, Some(Protocol::Udp)),
            Some(_) => return None,
        };
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let (first, last) = (first.parse().ok()?, last.parse().ok()?);
        (1..=last).contains(&first).then_some(Self::Range {
            first,
            last,
            protocol,
        })
    }

    /// One port.
    pub const fn single(protocol: Protocol, port: u16) -> Self {
        Self::Range {
            first: port,
            last: port,
            protocol: Some(protocol),
        }
    }

    /// Whether these include all of the others.
    pub fn cover(self, other: Self) -> bool {
        match (self, other) {
            (Self::All, _) | (Self::Icmp, Self::Icmp) => true,
            (
                Self::Range {
                    first,
                    last,
                    protocol,
                },
                Self::Range {
                    first: from,
                    last: to,
                    protocol: wanted,
                },
            ) => first <= from && to <= last && (protocol.is_none() || protocol == wanted),
            (Self::Icmp | Self::Range { .. }, _) => false,
        }
    }
}

/// Splits `PEER[:PORTS]`. An IPv6 address or subnet with ports stands in brackets.
pub fn split_ports(text: &str) -> Result<(&str, Ports), &'static str> {
    let (peer, ports) = match text.rsplit_once(':') {
        _ if traffic::source(text).is_ok() => return Ok((text, Ports::All)),
        _ if text.contains("://") => {
            return Err("expected a name with its port, as in api.example.com:443, and not a URL");
        }
        Some((peer, ports)) if !text.ends_with(']') => {
            let expected = "expected ports like 80, 53/udp, 8000-8099/tcp or icmp after the colon";
            (peer, Ports::parse(ports).ok_or(expected)?)
        }
        Some(_) | None => (text, Ports::All),
    };
    let inside = peer.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    Ok((inside.unwrap_or(peer), ports))
}

impl Rule {
    /// Parses one item of a label's list.
    pub(super) fn parse(label: &str, text: &str) -> Result<Self, &'static str> {
        let (peer, ports) = split_ports(text)?;
        Ok(Self {
            name: alloc::format!("{label}={text}"),
            selector: Selector::parse(peer)?,
            ports,
        })
    }
}
