//! The `swarm.traffic.*` labels, which configure a service's load balancing and access control.
//! Docker has no options for this, and every client can set labels.
//!
//! | label | effect |
//! |---|---|
//! | `swarm.traffic.affinity=client-ip` | all connections of a client's address reach the same task |
//! | `swarm.traffic.return=direct` | direct server return (DSR): replies bypass the ingress node |
//! | `swarm.traffic.prefer=local` | a node gives connections to its own tasks of the service as long as it has one |
//! | `swarm.traffic.translate=packet` | the VIP is translated in each packet, not once in the client's socket |
//! | `swarm.traffic.translate=connect` | socket-level load balancing, which is the default |
//! | `swarm.traffic.source=gateway` | tasks see their network's gateway in place of the clients of published ports |
//! | `swarm.traffic.drain-timeout=30s` | a task is stopped after this time even if some nodes still send it new connections |
//! | `swarm.traffic.stop-delay=10s` | a task is listed as shutting down for this time before it gets its stop signal |
//! | `swarm.traffic.allow=10.0.0.0/8,192.0.2.7` | only these sources reach the service's published ports |
//! | `swarm.traffic.allow.8080=...`, `swarm.traffic.allow.53/udp=...` | the same for one published port, instead of the list above |
//!
//! A node may have the label `swarm.traffic.weight=3`: its tasks then get three times as many
//! connections as others.
//!
//! A standalone container may have the `allow` labels. On a service, an unknown label with this
//! prefix is refused: a list with a spelling mistake would protect nothing.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::{net::IpAddr, time::Duration};

use ipnet::{AddrParseError, IpNet};

use crate::{
    standalone::{Definition, networking::BoundPort},
    types::{EndpointMode, Labels, NodeNetwork, PortConfig, Protocol, PublishMode, ServiceSpec},
};

/// How all of these labels begin.
pub(super) const PREFIX: &str = "swarm.traffic.";
/// Behind [`PREFIX`]: all connections of a client reach the same task.
const AFFINITY: &str = "affinity";
/// Behind [`PREFIX`]: the return path of replies to clients of published ports.
const RETURN: &str = "return";
/// The value of [`RETURN`].
const DIRECT: &str = "direct";
/// Behind [`PREFIX`]: which tasks get connections first.
const PREFER: &str = "prefer";
/// The value of [`PREFER`].
const LOCAL: &str = "local";
/// Behind [`PREFIX`]: when the VIP is translated.
const TRANSLATE: &str = "translate";
/// The values of [`TRANSLATE`].
const CONNECT: &str = "connect";
const PACKET: &str = "packet";
/// Behind [`PREFIX`], for nodes: how many connections its tasks get.
const WEIGHT: &str = "weight";
/// The highest value of [`WEIGHT`]. A table of backends has ten times as many slots.
const MAX_WEIGHT: u32 = 100;
/// Behind [`PREFIX`]: the sources that reach published ports.
const ALLOW: &str = "allow";
/// Behind [`PREFIX`]: how long a task that is to stop waits for the nodes.
const DRAIN_TIMEOUT: &str = "drain-timeout";
/// How long a task runs on after the API has begun to show it as shutting down. Only managers read
/// it.
pub const STOP_DELAY: &str = "swarm.traffic.stop-delay";
/// Behind [`PREFIX`]: the source address that tasks see for clients of published ports.
const SOURCE: &str = "source";
/// The value of [`SOURCE`].
const GATEWAY: &str = "gateway";
/// The value of [`AFFINITY`].
const CLIENT_IP: &str = "client-ip";

/// The allow list of a port that only the nodes' own processes reach.
pub const LOOPBACK: &str = "127.0.0.1,::1";

/// The name of the allow list of one published port.
pub fn port_label(port: u32, protocol: &str) -> String {
    alloc::format!("{PREFIX}{ALLOW}.{port}/{protocol}")
}

/// Why a label says nothing that can be carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRule {
    /// No label has this name, or its suffix is no port.
    #[error("label {0} is not known: only {PREFIX}{ALLOW} has a suffix, which is .PORT[/tcp|/udp]")]
    Unknown(String),
    /// There is one kind of affinity.
    #[error("label {PREFIX}{AFFINITY}: {0:?} is not supported, only \"{CLIENT_IP}\"")]
    Affinity(String),
    /// There is one preference.
    #[error("label {PREFIX}{PREFER}: {0:?} is not supported, only \"{LOCAL}\"")]
    Preference(String),
    /// A node has another label than `swarm.traffic.weight`, or its value is no number in the
    /// range.
    #[error(
        "label {0} is not valid: a node takes only {PREFIX}{WEIGHT}, with a whole number from 1 to {MAX_WEIGHT}"
    )]
    OfNode(String),
    /// The only value is `direct`.
    #[error("label {PREFIX}{RETURN}: {0:?} is not supported, only \"{DIRECT}\"")]
    Return(String),
    /// The only value is `gateway`.
    #[error("label {PREFIX}{SOURCE}: {0:?} is not supported, only \"{GATEWAY}\"")]
    SeenSource(String),
    /// The values are `connect` and `packet`.
    #[error(
        "label {PREFIX}{TRANSLATE}: {0:?} is not supported, only \"{CONNECT}\" and \"{PACKET}\""
    )]
    Translation(String),
    /// Clients of published ports have their sockets elsewhere.
    #[error(
        "label {PREFIX}{TRANSLATE} needs a network, and can't be used with endpoint mode dnsrr"
    )]
    NothingTranslated,
    /// The value is no duration.
    #[error("label {label}: {given:?} is not a duration like 30s or 2m")]
    Duration {
        /// The label.
        label: String,
        /// Its value.
        given: String,
    },
    /// A source is no subnet.
    #[error(
        "label {label}: {given:?} is not an IP address or subnet, such as 192.0.2.7 or 2001:db8::/32"
    )]
    Source {
        /// The label.
        label: String,
        /// The source.
        given: String,
    },
    /// A port is named that the service does not publish.
    #[error(
        "label {0} names a port that the service does not publish: remove it, or name the published port in it"
    )]
    NotPublished(String),
    /// The service publishes nothing that could be restricted.
    #[error("label {PREFIX}{0} needs a published port")]
    NothingPublished(&'static str),
    /// DSR applies only to ports of the routing mesh.
    #[error("label {PREFIX}{RETURN} needs a port that is published with ingress mode")]
    NothingReturned,
    /// Without a VIP, clients choose the task themselves.
    #[error(
        "label {PREFIX}{0} needs a network or a port that is published with ingress mode, and can't be used with endpoint mode dnsrr"
    )]
    NoVip(&'static str),
    /// Connections to the node's own interfaces do not pass the lists of a service.
    #[error(
        "label {PREFIX}{ALLOW} has no effect on the network host: a firewall on the nodes can limit who reaches these tasks"
    )]
    HostNetwork,
}

/// The labels that belong here.
pub fn labels(all: &Labels) -> Labels {
    let ours = all.iter().filter(|(name, _)| name.starts_with(PREFIX));
    ours.map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// Whether the VIPs of a service with these labels are translated in each packet.
pub fn is_per_packet(all: &Labels) -> bool {
    all.iter().any(says_per_packet)
}

fn says_per_packet((name, value): (&String, &String)) -> bool {
    name.strip_prefix(PREFIX) == Some(TRANSLATE) && value == PACKET
}

/// Longest time that a task of a service with these labels drains before it is stopped.
pub fn drain_timeout(labels: Option<&Labels>) -> Duration {
    /// An agent that restarts acknowledges within a second or two. A node that is down is not
    /// waited for.
    const DEFAULT: Duration = Duration::from_secs(10);
    let rules = labels.and_then(|labels| Rules::read(labels).ok());
    rules
        .and_then(|rules| rules.drain_timeout)
        .unwrap_or(DEFAULT)
}

/// The time that proxies which address a service's tasks get to notice that one is to stop.
pub fn stop_delay(labels: &Labels) -> Duration {
    let value = labels.get(STOP_DELAY);
    let delay = value.and_then(|value| duration(STOP_DELAY, value).ok()?);
    delay.unwrap_or_default()
}

/// Reads a duration. An empty value is none.
fn duration(label: &str, value: &str) -> Result<Option<Duration>, InvalidRule> {
    let invalid = || InvalidRule::Duration {
        label: label.into(),
        given: value.into(),
    };
    let given = swarm_go::value::given(value);
    let read = given.map(|text| super::node_wait::duration(text).ok_or_else(invalid));
    read.transpose()
}

/// What the labels of a service say.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Whether all connections of a client's address reach the same task.
    pub by_client: bool,
    /// Whether a node prefers its own tasks of the service.
    pub prefer_local: bool,
    /// Whether published ports use direct server return (DSR).
    pub direct: bool,
    /// Whether tasks see their gateway in place of the clients of published ports.
    pub masquerades: bool,
    /// Whether a label says where the VIP is translated.
    names_translation: bool,
    /// How long a task that is to stop waits for the nodes to take it out of service, if not the
    /// usual time.
    pub drain_timeout: Option<Duration>,
    /// Sources that reach the ports without a list of their own. `None`: any source.
    common: Option<Vec<IpNet>>,
    /// Sources of single ports.
    of_port: BTreeMap<(u16, Protocol), Vec<IpNet>>,
}

impl Rules {
    /// Reads the labels of a service; others than ours are skipped.
    pub fn read(labels: &Labels) -> Result<Self, InvalidRule> {
        let mut rules = Self::default();
        for (label, value) in labels {
            let Some(name) = label.strip_prefix(PREFIX) else {
                continue;
            };
            let unknown = || InvalidRule::Unknown(label.clone());
            match name.split_once('.') {
                None if name == AFFINITY && value == CLIENT_IP => rules.by_client = true,
                None if name == AFFINITY => return Err(InvalidRule::Affinity(value.clone())),
                None if name == PREFER && value == LOCAL => rules.prefer_local = true,
                None if name == PREFER => return Err(InvalidRule::Preference(value.clone())),
                None if name == RETURN && value == DIRECT => rules.direct = true,
                None if name == RETURN => return Err(InvalidRule::Return(value.clone())),
                None if name == TRANSLATE && [CONNECT, PACKET].contains(&value.as_str()) => {
                    rules.names_translation = true;
                }
                None if name == TRANSLATE => return Err(InvalidRule::Translation(value.clone())),
                None if name == SOURCE && value == GATEWAY => rules.masquerades = true,
                None if name == SOURCE => return Err(InvalidRule::SeenSource(value.clone())),
                None if name == DRAIN_TIMEOUT => rules.drain_timeout = duration(label, value)?,
                None if label == STOP_DELAY => drop(duration(label, value)?),
                None if name == ALLOW => rules.common = Some(sources(label, value)?),
                Some((ALLOW, port)) => {
                    let (port, protocols) = port_and_protocols(port).ok_or_else(unknown)?;
                    let sources = sources(label, value)?;
                    for protocol in protocols {
                        rules.of_port.insert((port, *protocol), sources.clone());
                    }
                }
                None | Some(_) => return Err(unknown()),
            }
        }
        Ok(rules)
    }

    /// Reads the allow-lists of a standalone container, on which the other labels have no effect.
    pub fn of_container(labels: &Labels) -> Result<Self, InvalidRule> {
        Self::read(&allow_lists(labels))
    }

    /// Rules that admit no source. They stand in for labels that cannot be read.
    pub fn closed() -> Self {
        Self {
            common: Some(Vec::new()),
            ..Self::default()
        }
    }

    /// The sources that reach the published port of a standalone container; `None`: any source.
    pub fn sources_of(&self, port: &BoundPort) -> Option<&[IpNet]> {
        let own = self.of_port.get(&(port.host_port, port.protocol));
        own.or(self.common.as_ref()).map(Vec::as_slice)
    }

    /// The sources that reach ports without a list of their own; `None`: any source.
    pub fn common_sources(&self) -> Option<&[IpNet]> {
        self.common.as_deref()
    }

    /// The sources that reach a published port, if it has a list of its own.
    pub fn own_sources(&self, port: &PortConfig) -> Option<&[IpNet]> {
        let own = self.of_port.get(&(port.published_port, port.protocol));
        own.map(Vec::as_slice)
    }

    /// How many subnets the lists have together. Equal lists count once.
    pub fn subnets(&self) -> usize {
        let lists: BTreeSet<_> = self.common.iter().chain(self.of_port.values()).collect();
        lists.into_iter().map(Vec::len).sum()
    }
}

/// Whether the labels have an allow-list that applies to a port.
pub fn has_allow_list(labels: &Labels, port: u32, protocol: &str) -> bool {
    let common = alloc::format!("{PREFIX}{ALLOW}");
    let own = [
        alloc::format!("{common}.{port}"),
        port_label(port, protocol),
    ];
    labels.contains_key(&common) || own.iter().any(|label| labels.contains_key(label))
}

/// Those of the labels that restrict published ports.
pub(super) fn allow_lists(all: &Labels) -> Labels {
    let mut lists = labels(all);
    lists.retain(|label, _| is_allow_list(label));
    lists
}

/// Whether a label restricts one published port, or all.
pub fn is_allow_list(label: &str) -> bool {
    label.starts_with(PREFIX) && label.split('.').nth(2) == Some(ALLOW)
}

/// Whether each source of the list `other` is within one of `list`.
pub(super) fn admits_all_of(list: &str, other: &str) -> bool {
    let [list, other] = [list, other].map(|text| sources(ALLOW, text).unwrap_or_default());
    (other.iter()).all(|source| list.iter().any(|subnet| subnet.contains(source)))
}

/// The allow-lists among `earlier` for whose ports `wanted` has none.
pub(super) fn dropped_lists(earlier: &Labels, wanted: &ServiceSpec) -> Labels {
    let rules = Rules::read(&wanted.annotations.labels).unwrap_or_default();
    let has_list = |number: u16, protocol: Protocol| {
        let mut ports = wanted.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        rules.of_port.contains_key(&(number, protocol))
            || (rules.common.is_some() && ports.any(|it| it.published() == (protocol, number)))
    };
    let mut lists = allow_lists(earlier);
    lists.retain(|label, _| match named_port(label) {
        Some((number, protocols)) => !protocols.iter().any(|it| has_list(number, *it)),
        None => rules.common.is_none(),
    });
    lists
}

/// Whether such a label applies to one of the ports that a standalone container asks for.
pub(super) fn restricts_one_of(label: &str, container: &Definition) -> bool {
    let mut ports = container.networking.ports.iter();
    let Some((port, protocols)) = named_port(label) else {
        return ports.next().is_some() || container.publish_all;
    };
    ports.any(|it| {
        let is_its = |(first, last): (u16, u16)| (first..=last).contains(&port);
        protocols.contains(&it.protocol) && it.host_ports.is_some_and(is_its)
    })
}

/// How many connections the tasks of a node with these labels get beside those of others. Fails if
/// one of our labels means nothing.
pub fn weight(node: &Labels) -> Result<u32, InvalidRule> {
    let mut weight = 1;
    for (label, value) in labels(node) {
        let is_weight = label.strip_prefix(PREFIX) == Some(WEIGHT);
        let given = value.parse().ok().filter(|_| is_weight);
        let given = given.filter(|given| (1..=MAX_WEIGHT).contains(given));
        weight = given.ok_or(InvalidRule::OfNode(label))?;
    }
    Ok(weight)
}

/// Checks that the labels of a service can be carried out with its networks and published ports.
pub fn check(spec: &ServiceSpec) -> Result<(), InvalidRule> {
    let endpoint = spec.endpoint.as_ref();
    let ports = endpoint.map_or(&[][..], |endpoint| endpoint.ports.as_slice());
    let rules = Rules::read(&spec.annotations.labels)?;
    for (is_set, label) in [(rules.by_client, AFFINITY), (rules.prefer_local, PREFER)] {
        if is_set && !has_vip(spec) {
            return Err(InvalidRule::NoVip(label));
        }
    }
    if rules.names_translation && (spec.task.networks.is_empty() || !has_vip(spec)) {
        return Err(InvalidRule::NothingTranslated);
    }
    let mut published = ports.iter().map(|port| port.publish_mode);
    if rules.direct && !published.any(|mode| mode == PublishMode::Ingress) {
        return Err(InvalidRule::NothingReturned);
    }
    for (is_set, label) in [(rules.common.is_some(), ALLOW), (rules.masquerades, SOURCE)] {
        if is_set && ports.is_empty() {
            return Err(InvalidRule::NothingPublished(label));
        }
    }
    let restricts = rules.common.is_some() || !rules.of_port.is_empty();
    if restricts && spec.task.node_network == Some(NodeNetwork::Host) {
        return Err(InvalidRule::HostNetwork);
    }
    ports_exist(&spec.annotations.labels, ports)
}

/// A service has a VIP on each of its networks. Ports in ingress mode are on the ingress network.
fn has_vip(spec: &ServiceSpec) -> bool {
    let endpoint = spec.endpoint.as_ref();
    let mode = endpoint.map_or(EndpointMode::Vip, |endpoint| endpoint.mode);
    let mut ports = endpoint.iter().flat_map(|endpoint| &endpoint.ports);
    let on_ingress = ports.any(|port| port.publish_mode == PublishMode::Ingress);
    mode == EndpointMode::Vip && (on_ingress || !spec.task.networks.is_empty())
}

/// Checks that the service publishes every port that a label names.
fn ports_exist(labels: &Labels, ports: &[PortConfig]) -> Result<(), InvalidRule> {
    let published: BTreeSet<_> = ports.iter().map(PortConfig::published).collect();
    for label in labels.keys() {
        let Some((port, protocols)) = named_port(label) else {
            continue;
        };
        if !protocols
            .iter()
            .any(|protocol| published.contains(&(*protocol, port)))
        {
            return Err(InvalidRule::NotPublished(label.clone()));
        }
    }
    Ok(())
}

/// The port in the suffix of a label.
fn named_port(label: &str) -> Option<(u16, &'static [Protocol])> {
    let (_allow, port) = label.strip_prefix(PREFIX)?.split_once('.')?;
    port_and_protocols(port)
}

/// `8080` or `53/udp`.
fn port_and_protocols(text: &str) -> Option<(u16, &'static [Protocol])> {
    let (port, protocols): (_, &[Protocol]) = match text.split_once('/') {
        None => (text, &[Protocol::Tcp, Protocol::Udp]),
        Some((port, "tcp")) => (port, &[Protocol::Tcp]),
        Some((port, "udp")) => (port, &[Protocol::Udp]),
        Some(_) => return None,
    };
    let port = port.parse().ok().filter(|port| *port != 0)?;
    Some((port, protocols))
}

fn sources(label: &str, text: &str) -> Result<Vec<IpNet>, InvalidRule> {
    let read = |text: &str| {
        source(text).map_err(|_| InvalidRule::Source {
            label: String::from(label),
            given: String::from(text),
        })
    };
    swarm_go::value::required_list(text).map(read).collect()
}

/// An address or a subnet. Host bits are cleared.
pub fn source(text: &str) -> Result<IpNet, AddrParseError> {
    let address = text.parse::<IpAddr>().map(|it| it.to_canonical().into());
    address.or_else(|_| text.parse().map(|net: IpNet| net.trunc()))
}

/// The addresses that are in both lists: of two subnets that overlap, one is inside the other.
pub fn intersection(one: &[IpNet], other: &[IpNet]) -> Vec<IpNet> {
    let pairs = one.iter().flat_map(|a| other.iter().map(move |b| (*a, *b)));
    let mut common: Vec<IpNet> = pairs
        .filter(|(a, b)| a.contains(b) || b.contains(a))
        .map(|(a, b)| if b.contains(&a) { a } else { b })
        .collect();
    common.sort_unstable();
    common.dedup();
    common
}

#[cfg(test)]
mod tests;
