//! Whether one party reaches another, judged from specifications as the programs would. [`verdict`]
//! has the rules for one path; `policy check` and the tests' models both ask it.

use alloc::{format, string::String, vec::Vec};
use core::net::IpAddr;

use ipnet::IpNet;

use super::{Identity, Party, Policy, Ports, Selector, Verdict, digests};
use crate::{
    labels::traffic::Rules,
    types::{AddressRange, Annotations, NodeNetwork, PortConfig, Protocol, PublishMode},
};

/// A network of a service or a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Segment {
    /// Its name and labels.
    pub network: Annotations,
    /// Whether it has no route to the outside.
    pub is_internal: bool,
}

/// A service with what decides who reaches it.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Its name and labels.
    pub service: Annotations,
    /// Its networks, without the ingress network.
    pub networks: Vec<Segment>,
    /// Its published ports.
    pub ports: Vec<PortConfig>,
    /// The network of its nodes that it names in place of others.
    pub node_network: Option<NodeNetwork>,
}

/// One end of a connection in question.
#[derive(Clone, Debug)]
pub enum End {
    /// A service.
    Service(Member),
    /// A standalone container with this address on these networks.
    Container(IpAddr, Vec<Segment>),
    /// An address that is no container's, if it matters.
    Outside(Option<IpAddr>),
    /// A server outside, by its DNS name in lower case.
    Named(String),
    /// A node, with its address if that matters.
    Node(Option<IpAddr>),
}

/// A node of the swarm.
#[derive(Clone, Debug, Default)]
pub struct Host {
    /// Its addresses.
    pub addresses: Vec<IpAddr>,
    /// The only sources that reach its published ports.
    pub allow_list: Option<Vec<IpNet>>,
}

/// How a connection gets to its destination.
#[derive(Clone, Copy, Debug)]
pub enum Path<'a> {
    /// By a VIP or a container's address on a network that both are on.
    Network(&'a Annotations),
    /// By a task's address on the ingress network.
    Ingress,
    /// By its address on the network `bridge` of one node.
    Bridge,
    /// By a published port.
    Published(Dialled<'a>),
    /// To the outside, or to a process of a node.
    Outbound,
}

/// A published port at one address.
#[derive(Clone, Copy, Debug)]
pub struct Dialled<'a> {
    /// The port.
    pub port: &'a PortConfig,
    /// The node's address, if it is known.
    pub address: Option<IpAddr>,
    /// The client as allow-lists see it.
    pub client: Client,
    /// That node's own allow-list.
    pub allow_list: Option<&'a [IpNet]>,
}

/// A client of a published port as allow-lists see it. A container counts as its node.
#[derive(Clone, Copy, Debug)]
pub enum Client {
    /// A process of the same node, which they do not check.
    Local,
    /// One with this address.
    At(IpAddr),
    /// One with this address, which is banned.
    Banned(IpAddr),
    /// One whose address is not given.
    Any,
}

/// The verdict for one way from a source to a destination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Way {
    /// `network NAME`, `published port` or `outbound`.
    pub name: String,
    /// Whether packets pass.
    pub is_open: bool,
    /// The verdict with its rule.
    pub verdict: String,
}

/// What lets packets pass, or else what stops them.
type Judged = Result<String, String>;

impl Member {
    fn is_on_ingress(&self) -> bool {
        (self.ports.iter()).any(|it| it.publish_mode == PublishMode::Ingress)
    }

    fn is_internal(&self) -> bool {
        !self.networks.is_empty() && self.networks.iter().all(|network| network.is_internal)
    }

    /// Whether it reaches the outside by the route of its published ports.
    fn leaves_by_ports(&self) -> bool {
        if self.is_internal() {
            return !self.ports.is_empty() && Policy::internal(&self.service.labels).is_none();
        }
        self.is_on_ingress()
    }

    fn is_on_bridge(&self) -> bool {
        self.networks.is_empty()
            && !self.is_on_ingress()
            && self.node_network.unwrap_or_default() == NodeNetwork::Bridge
    }

    /// Why other tasks do not reach it on the ingress network and on `bridge`.
    fn restriction(&self) -> Option<String> {
        if self.ports.iter().any(|it| self.allow_list(it).is_some()) {
            return Some("has an allow-list".into());
        }
        let isolated = (self.networks.iter()).find(|it| Policy::isolates(&it.network))?;
        Some(format!(
            "is on the isolated network {}",
            isolated.network.name
        ))
    }

    /// The sources that its labels admit at a port. Invalid labels admit none.
    fn allow_list(&self, port: &PortConfig) -> Option<Vec<IpNet>> {
        let Ok(rules) = Rules::read(&self.service.labels) else {
            return Some(Vec::new());
        };
        let list = rules.own_sources(port).or_else(|| rules.common_sources());
        list.map(<[IpNet]>::to_vec)
    }
}

impl End {
    /// Tasks on the network `host` are processes of their nodes.
    fn member(&self) -> Option<&Member> {
        match self {
            Self::Service(it) if it.node_network != Some(NodeNetwork::Host) => Some(it),
            Self::Service(_)
            | Self::Container(..)
            | Self::Outside(_)
            | Self::Named(_)
            | Self::Node(_) => None,
        }
    }

    fn networks(&self) -> &[Segment] {
        match self {
            Self::Service(Member { networks, .. }) | Self::Container(_, networks) => networks,
            Self::Outside(_) | Self::Named(_) | Self::Node(_) => &[],
        }
    }

    fn party<'a>(&'a self, labels: &'a [u64]) -> Party<'a> {
        match (self, self.member()) {
            (_, Some(Member { service, .. })) => Party::Service(Identity {
                name: &service.name,
                stack: service.stack(),
                labels,
            }),
            (Self::Container(address, _), _) => Party::Container(*address),
            (Self::Outside(address), _) => Party::Outside(*address),
            (Self::Named(name), _) => Party::Named(name),
            (Self::Node(address), _) => Party::Node(*address),
            (Self::Service(_), None) => Party::Node(None),
        }
    }

    fn is_node(&self) -> bool {
        matches!(self.party(&[]), Party::Node(_))
    }

    fn is_container(&self) -> bool {
        matches!(self.party(&[]), Party::Service(_) | Party::Container(_))
    }

    fn is_on_bridge(&self) -> bool {
        self.member().is_some_and(Member::is_on_bridge)
            || (self.networks().iter()).any(|it| it.network.name == "bridge")
    }

    fn has_route_out(&self) -> bool {
        !self.is_container()
            || self.is_on_bridge()
            || self.member().is_some_and(Member::leaves_by_ports)
            || self.networks().iter().any(|it| !it.is_internal)
    }
}

fn judge(policy: Option<&Policy>, party: Party<'_>, ports: Ports) -> Judged {
    match policy.map(|policy| policy.judge(party, ports)) {
        None => Ok("allowed: there is no policy".into()),
        Some(denied @ Verdict::Denied) => Err(format!("{denied}")),
        Some(passes) => Ok(format!("{passes}")),
    }
}

/// By the policy of the destination, on a network or else at its published ports.
fn incoming(from: &End, to: &End, ports: Ports, network: Option<&Annotations>) -> Judged {
    let labels = from.member().map(|it| digests(&it.service.labels));
    let policy = Policy::incoming(to.member().map(|it| (&it.service).into()), network);
    if policy.is_some() && from.is_node() {
        return Ok("allowed: policies admit the nodes".into());
    }
    judge(
        policy.as_ref(),
        from.party(&labels.unwrap_or_default()),
        ports,
    )
}

/// By the egress policy of the source.
fn outbound(from: &End, to: Party<'_>, ports: Ports) -> Judged {
    if !from.has_route_out() {
        return Err("denied: the source has no network that leads outside".into());
    }
    let policy = (from.member()).and_then(|it| Policy::egress(&it.service.labels));
    let mut rules = policy.iter().flat_map(|it| &it.rules);
    // Only a lookup shows whether two names, or a name and an address, stand for one server.
    let doubt = rules.find_map(|rule| match (&rule.selector, to) {
        _ if !rule.ports.cover(ports) => None,
        (Selector::Domain(_), Party::Outside(Some(_))) => Some("an allowed name resolves to it"),
        (Selector::Domain(_), Party::Named(_)) => {
            Some("it is a CNAME, SRV or MX target of an allowed name")
        }
        (Selector::Range(_), Party::Named(_)) if policy.as_ref()?.forwards_any_name() => {
            Some("it resolves to an allowed address")
        }
        _ => None,
    });
    let excludes_nodes =
        matches!(to, Party::Named(_)) && judge(policy.as_ref(), Party::Node(None), ports).is_err();
    match (judge(policy.as_ref(), to, ports), doubt) {
        (Ok(text), _) if excludes_nodes => Ok(format!(
            "{text}, unless it is a node's address, which needs `nodes`"
        )),
        (Err(text), Some(doubt)) => Err(format!("{text}, unless {doubt}")),
        (judged, _) => judged,
    }
}

/// On a network that containers share without having been put there. A restricted task takes only
/// TCP segments of its own connections from the others there.
fn shared(from: &End, to: &End, ports: Ports) -> Judged {
    let restriction = |end: &End| end.member()?.restriction();
    if let Some(reason) = restriction(to).filter(|_| from.is_container()) {
        return Err(format!("denied: the destination {reason}"));
    }
    let allowed = incoming(from, to, ports, None)?;
    match (restriction(from), ports) {
        (None, _)
        | (
            _,
            Ports::Range {
                protocol: Some(Protocol::Tcp),
                ..
            },
        ) => Ok(allowed),
        (Some(reason), Ports::Icmp) => {
            Err(format!("denied: the source {reason}, and gets no reply"))
        }
        (Some(_), Ports::All | Ports::Range { .. }) => Ok(allowed + ", but only TCP gets replies"),
    }
}

/// By a task's address on the ingress network, where the tasks of other services reach only the TCP
/// ports that are published anyway.
fn on_ingress(from: &End, to: &End, ports: Ports) -> Judged {
    let allowed = shared(from, to, ports)?;
    let Some((source, destination)) = from.member().zip(to.member()) else {
        return Ok(allowed);
    };

    if source.is_internal() {
        return Err("denied: the source has only internal networks".into());
    }

    let is_asked = |port: &PortConfig| {
        port.protocol == Protocol::Tcp
            && ports.cover(Ports::single(Protocol::Tcp, port.target_port))
    };
    if source.service.name == destination.service.name || destination.ports.iter().any(is_asked) {
        return Ok(allowed);
    }
    Err("denied: it carries only TCP to published ports".into())
}

fn published(from: &End, to: &End, ports: Ports, dialled: Dialled<'_>) -> Judged {
    let port = Ports::single(dialled.port.protocol, dialled.port.published_port);
    outbound(from, Party::Node(dialled.address), port).map_err(|text| text + " (outbound)")?;
    let own = to.member().and_then(|it| it.allow_list(dialled.port));
    let mut note = "";
    for (list, name) in [
        (own.as_deref(), "swarm.traffic.allow"),
        (dialled.allow_list, "the node's --allow-published-from"),
    ] {
        match (list, dialled.client) {
            (_, Client::Banned(client)) => return Err(format!("denied: {client} is banned")),
            (Some(list), Client::At(client)) if !list.iter().any(|it| it.contains(&client)) => {
                return Err(format!("denied: {client} is not in {name}"));
            }
            (Some([]), Client::Any) => return Err(format!("denied: {name} is empty")),
            (Some(_), Client::Any) => note = ", for the clients on its allow-lists",
            (None | Some(_), _) => {}
        }
    }
    incoming(from, to, ports, None).map(|text| text + note)
}

/// Whether one end reaches these ports of the other on a path. They are ports of the tasks.
pub fn verdict(from: &End, to: &End, ports: Ports, path: Path<'_>) -> Way {
    let (name, judged) = match path {
        Path::Network(network) => (
            format!("network {}", network.name),
            incoming(from, to, ports, Some(network)),
        ),
        Path::Ingress => ("ingress network".into(), on_ingress(from, to, ports)),
        Path::Bridge => ("network bridge".into(), shared(from, to, ports)),
        Path::Published(dialled) => ("published port".into(), published(from, to, ports, dialled)),
        Path::Outbound => ("outbound".into(), outbound(from, to.party(&[]), ports)),
    };
    Way {
        name,
        is_open: judged.is_ok(),
        verdict: judged.unwrap_or_else(|text| text),
    }
}

/// What a verdict may depend on besides its two ends.
#[derive(Clone, Debug, Default)]
pub struct Swarm {
    /// The nodes.
    pub hosts: Vec<Host>,
    /// The services.
    pub services: Vec<Member>,
    /// The swarm's bans.
    pub bans: Vec<AddressRange>,
}

impl Swarm {
    /// Every way from one end to these ports of the other.
    pub fn ways(&self, from: &End, to: &End, ports: Ports) -> Vec<Way> {
        let on = |path| verdict(from, to, ports, path);
        if !to.is_container() {
            let outbound = || from.is_container().then(|| on(Path::Outbound));
            return Vec::from_iter(self.through_node(from, to, ports).or_else(outbound));
        }
        let both = (to.networks().iter()).filter(|it| from.networks().contains(it));
        let both = both.filter(|it| it.network.name != "bridge");
        let mut ways: Vec<Way> = both.map(|it| on(Path::Network(&it.network))).collect();
        let own = to.member().map_or(&[][..], |it| &it.ports);
        for port in own {
            if ports.cover(Ports::single(port.protocol, port.target_port)) {
                let way = self.published(from, to, ports, port, None);
                if !ways.contains(&way) {
                    ways.push(way);
                }
            }
        }
        let is_on_ingress = |end: &End| end.member().is_some_and(Member::is_on_ingress);
        if is_on_ingress(to) && (is_on_ingress(from) || from.is_node()) {
            ways.push(on(Path::Ingress));
        }
        if from.is_on_bridge() && to.is_on_bridge() {
            ways.push(on(Path::Bridge));
        }
        ways
    }

    /// The way to a node's port, if a service publishes that.
    fn through_node(&self, from: &End, to: &End, ports: Ports) -> Option<Way> {
        let End::Node(address) = to else {
            return None;
        };
        let is_it = |it: &&PortConfig| ports == Ports::single(it.protocol, it.published_port);
        let mut services = self.services.iter();
        let (member, port) = services.find_map(|it| Some((it, it.ports.iter().find(is_it)?)))?;
        let target = Ports::single(port.protocol, port.target_port);
        let way = self.published(from, &End::Service(member.clone()), target, port, *address);
        let name = format!("{} of {}", way.name, member.service.name);
        Some(Way { name, ..way })
    }

    /// The way through a published port at one address, or else at the best of all.
    fn published(
        &self,
        from: &End,
        to: &End,
        ports: Ports,
        port: &PortConfig,
        only: Option<IpAddr>,
    ) -> Way {
        let is_banned = |client: IpAddr| self.bans.iter().any(|it| it.covers(client.into()));
        let at = |host: &Host, address: Option<IpAddr>| {
            let client = match from.party(&[]) {
                Party::Node(Some(own)) if !host.addresses.contains(&own) => Client::At(own),
                Party::Node(_) => Client::Local,
                Party::Outside(Some(own)) if is_banned(own) => Client::Banned(own),
                Party::Outside(own) => own.map_or(Client::Any, Client::At),
                Party::Named(_) => Client::Any,
                Party::Service(_) | Party::Container(_) => address.map_or(Client::Any, Client::At),
            };
            let dialled = Dialled {
                port,
                address,
                client,
                allow_list: host.allow_list.as_deref(),
            };
            verdict(from, to, ports, Path::Published(dialled))
        };
        let mut all = Vec::new();
        for host in &self.hosts {
            let addresses = host.addresses.iter().copied().map(Some);
            let addresses = addresses.filter(|it| only.is_none() || *it == only);
            all.extend(addresses.map(|address| at(host, address)));
        }
        let open = all.iter().find(|it| it.is_open);
        let mut best =
            (open.or_else(|| all.first()).cloned()).unwrap_or_else(|| at(&Host::default(), only));
        if best.is_open && all.iter().any(|it| !it.is_open) {
            best.verdict += ", but not at every address of the nodes";
        }
        best
    }
}
