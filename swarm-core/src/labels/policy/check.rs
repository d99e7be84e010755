//! Whether one party reaches another, judged from specifications as the programs would.

use alloc::{format, string::String, vec::Vec};
use core::net::IpAddr;

use super::{Identity, Party, Policy, Ports, Verdict, digests};
use crate::model::Annotations;

/// A service with what decides who reaches it.
#[derive(Clone, Debug, Default)]
pub struct Member {
    /// Its name and labels.
    pub service: Annotations,
    /// Those of its networks.
    pub networks: Vec<Annotations>,
    /// The ports of its tasks to which published ports lead.
    pub targets: Vec<Ports>,
}

/// One end of a connection in question.
#[derive(Clone, Debug)]
pub enum End {
    /// A service.
    Service(Member),
    /// An address that is no container's, if it matters.
    Outside(Option<IpAddr>),
    /// A node, with its address if that matters.
    Node(Option<IpAddr>),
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

fn way(name: String, policy: Option<&Policy>, party: Party<'_>, ports: Ports) -> Way {
    let verdict = policy.map(|policy| policy.judge(party, ports));
    Way {
        name,
        is_open: verdict != Some(Verdict::Denied),
        verdict: verdict.map_or_else(
            || "allowed: there is no policy".into(),
            |it| format!("{it}"),
        ),
    }
}

/// Every way from one end to these ports of the other. They are ports of the tasks.
pub fn ways(from: &End, to: &End, ports: Ports) -> Vec<Way> {
    let source = if let End::Service(source) = from {
        Some(source)
    } else {
        None
    };
    let egress = source.and_then(|it| Policy::egress(&it.service.labels));
    let outbound = |party| {
        Vec::from_iter(source.map(|_| way("outbound".into(), egress.as_ref(), party, ports)))
    };
    let destination = match to {
        End::Service(destination) => destination,
        End::Outside(address) => return outbound(Party::Outside(*address)),
        End::Node(address) => return outbound(Party::Node(*address)),
    };
    let labels = source
        .map(|it| digests(&it.service.labels))
        .unwrap_or_default();
    let party = match from {
        End::Service(Member { service, .. }) => Party::Service(Identity {
            name: &service.name,
            stack: service.stack(),
            labels: &labels,
        }),
        End::Outside(address) => Party::Outside(*address),
        End::Node(address) => Party::Node(*address),
    };
    let on = |name, network| {
        let policy = Policy::incoming(Some((&destination.service).into()), network);
        way(
            name,
            policy.filter(|_| !matches!(party, Party::Node(_))).as_ref(),
            party,
            ports,
        )
    };
    let shared = (destination.networks.iter())
        .filter(|network| source.is_some_and(|it| it.networks.contains(network)));
    let mut ways: Vec<_> = shared
        .map(|it| on(format!("network {}", it.name), Some(it)))
        .collect();
    if destination
        .targets
        .iter()
        .any(|target| ports.cover(*target))
    {
        ways.push(on("published port".into(), None));
    }
    ways
}
