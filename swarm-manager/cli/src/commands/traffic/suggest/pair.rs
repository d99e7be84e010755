//! The two ends of some traffic, as a policy sees them.

use std::net::IpAddr;

use swarm_api::traffic::PolicyTraffic;
use swarm_model::labels::policy::{ALLOW, EGRESS};

use super::map;

/// The other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Peer<'a> {
    Service(&'a str),
    Outside,
    Nodes,
    /// A party that no rule can name, such as a standalone container. In an audit it is empty.
    Nameless(&'a str),
}

/// A peer in one direction of a service's policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Pair<'a> {
    pub service: &'a str,
    /// [`ALLOW`] or [`EGRESS`].
    pub label: &'static str,
    pub peer: Peer<'a>,
}

impl<'a> Peer<'a> {
    /// The party with this key in the matrix.
    pub(super) fn of(key: &'a str) -> Self {
        match key.split_once(':') {
            Some(("service", name)) => Self::Service(name),
            Some(("node", _)) => Self::Nodes,
            None if key == "outside" => Self::Outside,
            Some(_) | None => Self::Nameless(map::name(key)),
        }
    }

    /// The rule that admits these ports of the peer, or only of one of its addresses or DNS names.
    pub(super) fn rule(self, address: Option<&str>, ports: &str) -> String {
        let peer = address.map_or_else(|| self.text(), str::to_owned);
        match ports {
            "" => peer,
            ports if peer.contains(':') => format!("[{peer}]:{ports}"),
            ports => format!("{peer}:{ports}"),
        }
    }

    /// Some names of services are keywords in a rule.
    fn text(self) -> String {
        match self {
            Self::Service(name @ ("any" | "none" | "nodes" | "outside")) => {
                format!("service={name}")
            }
            Self::Service(name) | Self::Nameless(name) => name.to_owned(),
            Self::Outside => "outside".to_owned(),
            Self::Nodes => "nodes".to_owned(),
        }
    }
}

impl<'a> Pair<'a> {
    /// The pair of an audit's row, and the peer's address if it has one.
    pub(super) fn audited(row: &'a PolicyTraffic, nodes: &[IpAddr]) -> (Self, Option<&'a str>) {
        let (service, label, name) = if row.is_egress {
            (&row.source, EGRESS, row.destination.as_str())
        } else {
            (&row.destination, ALLOW, row.source.as_str())
        };
        let address = name.parse::<IpAddr>().ok();
        let peer = match (name, address) {
            (_, Some(address)) if nodes.contains(&address) => Peer::Nodes,
            (_, Some(_)) | ("outside", None) => Peer::Outside,
            ("nodes", None) if row.is_egress => Peer::Nodes,
            ("", None) => Peer::Nameless(name),
            (_, None) => Peer::Service(name),
        };
        let pair = Self {
            service,
            label,
            peer,
        };
        (pair, address.map(|_| name))
    }

    /// The client and the server.
    pub(super) fn ends(self) -> String {
        let (service, peer) = (self.service, self.peer.text());
        if self.label == EGRESS {
            format!("{service} to {peer}")
        } else {
            format!("{peer} to {service}")
        }
    }
}
