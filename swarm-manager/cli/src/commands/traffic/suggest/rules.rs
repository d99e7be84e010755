//! Decides which traffic gets a rule. The matrix knows whether a port was used, but only for an
//! hour and without addresses. An audit knows addresses and has no such limit, but counts every
//! attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use swarm_api::swarm::service::Service;
use swarm_api::traffic::PolicyTraffic;
use swarm_api::traffic::matrix::Edge;
use swarm_model::labels::policy::{
    ALLOW, EGRESS, Identity, MODE, Party, Policy, Ports, Protected, Selector, Verdict, digests,
};
use swarm_model::requests::Advice;

use super::evidence::{Attempts, Evidence};
use super::pair::{Pair, Peer};
use crate::compose::NAMESPACE;

const OTHERS: &str = "other protocols";
const NAMELESS: &str = "left out, because only a rule by address can admit it.";
const AMBIGUOUS: &str =
    "left out, because this name also selects a service of the stack. Use a rule with label=.";
const FAILED: &str = "left out, because it was only refused, dropped or unanswered.";
const UNCLEAR: &str = "left out, because no data was exchanged.";
const ONLY_AUDITED: &str = "suggested because an audit counted it; no data was seen.";
const EVERYTHING: &str = "suggested, but a rule without ports admits all protocols and ports.";
const SCAN: &str = "this looks like a port scan; only ports that carried data are suggested.";
const OF_STACK: &str =
    "Put the labels into the stack's file too: `stack deploy` removes those that it lacks.";

/// What the nodes have reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observed<'a> {
    pub edges: &'a [Edge],
    pub verdicts: &'a [PolicyTraffic],
    /// The nodes' addresses, which an audit does not tell from those outside.
    pub nodes: &'a [IpAddr],
}

/// What was seen at one port of a pair.
#[derive(Debug, Default)]
struct Seen<'a> {
    /// `None` if the matrix has no such edge.
    evidence: Option<Evidence>,
    /// The peers that an audit has counted: DNS names, addresses, or `None` for the pair's own.
    audited: BTreeSet<Option<&'a str>>,
}

/// A pair's ports, as a rule names them. Empty stands for a protocol without ports.
#[derive(Debug, Default)]
struct Traffic<'a> {
    ports: BTreeMap<String, Seen<'a>>,
    attempts: Attempts,
}

/// The new rules, and what the operator should know about them.
#[derive(Debug)]
pub(super) struct Suggestions<'a> {
    services: BTreeMap<&'a str, &'a Service>,
    /// By service and label.
    rules: BTreeMap<(&'a str, &'static str), BTreeSet<String>>,
    notes: Vec<String>,
}

impl<'a> Suggestions<'a> {
    /// The suggestions for the `selected` services, or for all if that is empty.
    pub(super) fn new(
        services: &'a [Service],
        selected: &BTreeSet<String>,
        observed: Observed<'a>,
    ) -> Self {
        let services = services.iter().map(|it| (it.spec.name.as_str(), it));
        let mut all = Self {
            services: services.collect(),
            rules: BTreeMap::new(),
            notes: Vec::new(),
        };
        for (pair, traffic) in all.traffic(observed) {
            let is_selected = selected.is_empty() || selected.contains(pair.service);
            let is_removed =
                matches!(pair.peer, Peer::Service(it) if !all.services.contains_key(it));
            if is_selected && !is_removed && all.services.contains_key(pair.service) {
                all.decide(pair, &traffic);
            }
        }
        all
    }

    /// The rules have a label of their own, which keeps those of an earlier suggestion.
    pub(super) fn commands(&self) -> impl Iterator<Item = String> {
        self.rules.iter().map(|((name, label), rules)| {
            let label = format!("{label}.suggested");
            let earlier = self.services[name].spec.labels.get(&label);
            let earlier = earlier
                .into_iter()
                .flat_map(|list| swarm_go::value::list(list));
            let mut rules: BTreeSet<&str> = rules.iter().map(String::as_str).collect();
            rules.extend(earlier.filter(|rule| *rule != "none"));
            let label = format!("{label}={}", Vec::from_iter(rules).join(","));
            Advice::new(
                "swarm-manager service update --label-add {} {}",
                [&label, name],
            )
            .to_string()
        })
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = self.notes.clone();
        if self.rules.keys().any(|(name, _)| !self.is_audited(name)) {
            notes.push(format!(
                "Without {MODE}=audit, a service's rules at once forbid all else, also what happens less than once an hour."
            ));
        }
        let is_of_stack = |name: &str| !stack(self.services[name]).is_empty();
        if self.rules.keys().any(|(name, _)| is_of_stack(name)) {
            notes.push(OF_STACK.to_owned());
        }
        notes
    }

    fn traffic(&self, observed: Observed<'a>) -> BTreeMap<Pair<'a>, Traffic<'a>> {
        let mut all: BTreeMap<Pair<'a>, Traffic<'a>> = BTreeMap::new();
        for edge in observed.edges {
            for (pair, port) in self.pairs(edge) {
                let traffic = all.entry(pair).or_default();
                if edge.is_other_ports {
                    traffic.attempts.add_other_ports();
                    continue;
                }
                let seen = traffic.ports.entry(ports_of(edge, port)).or_default();
                seen.evidence = seen.evidence.max(Some(Evidence::of(edge)));
            }
        }
        let is_audited = |row: &&PolicyTraffic| row.verdict == Verdict::Audited.name();
        for row in observed.verdicts.iter().filter(is_audited) {
            let (pair, address) = Pair::audited(row, observed.nodes);
            let ports = &mut all.entry(pair).or_default().ports;
            let audited = &mut ports.entry(row.ports()).or_default().audited;
            if row.names.is_empty() || pair.peer != Peer::Outside {
                audited.insert(address);
            } else {
                audited.extend(row.names.iter().map(|it| Some(it.as_str())));
            }
        }
        for edge in observed.edges {
            self.add_second_route(edge, &mut all);
        }
        for Traffic { ports, attempts } in all.values_mut() {
            for seen in ports.values() {
                attempts.add(seen.evidence.unwrap_or(Evidence::Unclear));
            }
        }
        all
    }

    /// A client that shares a network with its server may still have used a published port, which the
    /// matrix does not show. An audit does. Without one, the client keeps that route if other egress
    /// rules would close it.
    fn add_second_route(&self, edge: &'a Edge, all: &mut BTreeMap<Pair<'a>, Traffic<'a>>) {
        let ends = (Peer::of(&edge.source), Peer::of(&edge.destination));
        let (Peer::Service(client), Peer::Service(server)) = ends else {
            return;
        };
        let is_egress = |pair: &Pair<'_>| (pair.service, pair.label) == (client, EGRESS);
        if Evidence::of(edge) != Evidence::Used || !all.keys().any(is_egress) {
            return;
        }

        let pair = Pair {
            service: client,
            label: EGRESS,
            peer: Peer::Nodes,
        };
        for port in self.published_ports(server, edge) {
            let ports = ports_of(edge, port);
            let is_known = all
                .get(&pair)
                .is_some_and(|traffic| traffic.ports.contains_key(&ports));
            if is_known || !self.is_audited(client) {
                let seen = all.entry(pair).or_default().ports.entry(ports).or_default();
                seen.evidence = Some(Evidence::Used);
            }
        }
    }

    fn is_audited(&self, service: &str) -> bool {
        let mode = self
            .services
            .get(service)
            .and_then(|service| service.spec.labels.get(MODE));
        mode.is_some_and(|mode| mode == "audit")
    }

    /// The policies that an edge passes, each with the port that it judges.
    fn pairs(&self, edge: &'a Edge) -> Vec<(Pair<'a>, u16)> {
        let (from, to) = (Peer::of(&edge.source), Peer::of(&edge.destination));
        let pair = |service, label, peer| Pair {
            service,
            label,
            peer,
        };
        match (from, to) {
            (Peer::Service(client), Peer::Service(server)) => {
                let published = self.published_ports(server, edge).into_iter();
                let published = published.filter(|_| self.are_apart(client, server));
                let egress = published.map(|port| (pair(client, EGRESS, Peer::Nodes), port));
                let allow = (client != server).then_some((pair(server, ALLOW, from), edge.port));
                egress.chain(allow).collect()
            }
            (Peer::Outside | Peer::Nameless(_), Peer::Service(server)) => {
                vec![(pair(server, ALLOW, from), edge.port)]
            }
            (Peer::Service(client), Peer::Outside | Peer::Nodes) => {
                vec![(pair(client, EGRESS, to), edge.port)]
            }
            // Policies always admit the nodes, and containers have none.
            _ => Vec::new(),
        }
    }

    /// Whether two services share no network.
    fn are_apart(&self, client: &str, server: &str) -> bool {
        let (Some(client), Some(server)) = (self.services.get(client), self.services.get(server))
        else {
            return false;
        };
        let theirs = server.spec.attachments();
        let mut own = client.spec.attachments().iter();
        !own.any(|network| theirs.iter().any(|other| other.target == network.target))
    }

    /// The ports of the nodes that lead to an edge's port. The matrix has only the port of the task.
    fn published_ports(&self, server: &str, edge: &Edge) -> Vec<u16> {
        let Some(server) = self.services.get(server) else {
            return Vec::new();
        };
        let ports = server.endpoint.ports.iter().filter(|it| {
            it.protocol == edge.protocol && u16::try_from(it.target_port) == Ok(edge.port)
        });
        ports
            .filter_map(|it| it.published_port.try_into().ok())
            .collect()
    }

    fn decide(&mut self, pair: Pair<'a>, traffic: &Traffic<'a>) {
        let (policy, is_scan) = (self.policy(pair), traffic.attempts.is_scan());
        let mut remarks: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        let mut is_undecided = false;
        for (ports, seen) in &traffic.ports {
            let is_audited = !seen.audited.is_empty();
            if !is_audited && self.is_settled(policy.as_ref(), pair.peer, ports) {
                continue;
            }
            is_undecided = !matches!(pair.peer, Peer::Nameless(""));
            let (is_suggested, remark) = match (seen.evidence, pair.peer) {
                (Some(Evidence::Used), Peer::Nameless(_)) => (false, Some(NAMELESS)),
                (_, Peer::Nameless(_)) => (false, None),
                _ if self.is_ambiguous(pair) => (false, Some(AMBIGUOUS)),
                (Some(Evidence::Used), _) => (true, ports.is_empty().then_some(EVERYTHING)),
                _ if is_scan => (false, None),
                (Some(Evidence::Failed), _) => (false, Some(FAILED)),
                _ if is_audited => (true, Some(ONLY_AUDITED)),
                _ => (false, Some(UNCLEAR)),
            };
            if let Some(remark) = remark {
                let ports = if ports.is_empty() { OTHERS } else { ports };
                remarks.entry(remark).or_default().push(ports);
            }
            if is_suggested {
                let rules = self.rules.entry((pair.service, pair.label)).or_default();
                let addresses = seen.audited.iter().copied();
                let addresses = addresses.chain((!is_audited).then_some(None));
                rules.extend(addresses.map(|address| pair.peer.rule(address, ports)));
            }
        }
        let ends = pair.ends();
        if is_scan && is_undecided {
            self.notes.push(format!("{ends}: {SCAN}"));
        }
        for (remark, ports) in remarks {
            let ports = ports.join(", ");
            self.notes.push(format!("{ends} on {ports}: {remark}"));
        }
    }

    /// Within a stack, a rule for `api` also admits `STACK_api`.
    fn is_ambiguous(&self, pair: Pair<'_>) -> bool {
        let stack = stack(self.services[pair.service]);
        matches!(pair.peer, Peer::Service(name) if !stack.is_empty()
            && self.services.contains_key(format!("{stack}_{name}").as_str()))
    }

    /// The service's own policy for the pair's direction.
    fn policy(&self, pair: Pair<'_>) -> Option<Policy> {
        let service = self.services[pair.service];
        if pair.label == EGRESS {
            return Policy::egress(&service.spec.labels);
        }
        let protected = Protected {
            name: pair.service,
            stack: stack(service),
            labels: &service.spec.labels,
        };
        Policy::incoming(Some(protected), None)
    }

    /// Whether the operator has already decided: the policy is enforced, or it has a rule for this.
    /// The matrix has no addresses, so only an audit can say that a rule by address is too narrow.
    fn is_settled(&self, policy: Option<&Policy>, peer: Peer<'_>, ports: &str) -> bool {
        let Some(policy) = policy else {
            return false;
        };
        let ports = Ports::parse(ports).unwrap_or(Ports::All);
        let labels;
        let party = match peer {
            Peer::Service(name) => {
                let service = self.services[name];
                labels = digests(&service.spec.labels);
                Some(Party::Service(Identity {
                    name,
                    stack: stack(service),
                    labels: &labels,
                }))
            }
            Peer::Outside => Some(Party::Outside(None)),
            Peer::Nodes => Some(Party::Node(None)),
            Peer::Nameless(_) => None,
        };
        let selects = |selector: &Selector| {
            *selector == Selector::Any
                || party.is_some_and(|party| selector.selects(party))
                || (matches!(selector, Selector::Domain(_)) && peer == Peer::Outside)
                || (matches!(selector, Selector::Range(_)) && !matches!(peer, Peer::Service(_)))
        };
        let mut rules = policy.rules.iter();
        !policy.is_audited || rules.any(|it| selects(&it.selector) && it.ports.cover(ports))
    }
}

/// A port of an edge's protocol, as a rule names it.
fn ports_of(edge: &Edge, port: u16) -> String {
    let traffic = PolicyTraffic {
        protocol: edge.protocol.clone(),
        port,
        ..PolicyTraffic::default()
    };
    traffic.ports()
}

fn stack(service: &Service) -> &str {
    let stack = service.spec.labels.get(NAMESPACE);
    stack.map_or("", String::as_str)
}
