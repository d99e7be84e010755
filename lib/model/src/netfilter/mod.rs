//! A host's netfilter rules, as far as they decide who reaches a port that Docker publishes. Our
//! programs take those packets before netfilter sees them, so the agent and `import docker` turn
//! the rules into allow-lists.

mod iptables;
mod nftables;
mod reach;
#[cfg(test)]
mod tests;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::{net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use self::{
    nftables::needed_sets,
    reach::{Publication, Restriction},
};
use crate::types::{Protocol, Subnet};

/// The chain of iptables for the operator's rules about containers.
pub const DOCKER_USER: &str = "DOCKER-USER";

/// What the host's tools have printed. A tool that is missing has printed nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Dump {
    /// `iptables-save`.
    pub iptables: String,
    /// `ip6tables-save`.
    pub ip6tables: String,
    /// `nft --json --terse list ruleset`, then `nft --json list set` for each of its [`needed_sets`].
    pub nftables: Vec<String>,
}

/// The host's addresses, and the interfaces through which clients arrive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Topology {
    pub addresses: Vec<IpAddr>,
    /// The IPv4 routes, with the default route, which also stands for that of IPv6.
    pub routes: Vec<Route>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Route {
    pub subnet: Subnet,
    pub interface: String,
}

/// The parsed rules of iptables and nftables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ruleset {
    /// By a name that includes the family and the table.
    chains: BTreeMap<String, Vec<Rule>>,
    /// The chains that a packet to a container passes.
    hooks: Vec<Hook>,
    /// The ports that any rule of those chains names.
    named_ports: Vec<RangeInclusive<u16>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Hook {
    chain: String,
    /// `None` for both families.
    is_ipv6: Option<bool>,
    /// Whether packets have the container's address and port by now.
    is_after_dnat: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Rule {
    matches: Vec<Match>,
    verdict: Verdict,
    /// How messages name the rule.
    text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Match {
    test: Test,
    is_negated: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Test {
    Ipv6,
    Protocol(Vec<Protocol>),
    Port(Vec<RangeInclusive<u16>>),
    /// The destination port before DNAT.
    OriginalPort(Vec<RangeInclusive<u16>>),
    Source(Vec<RangeInclusive<IpAddr>>),
    /// A named set of sources, whose elements are not read.
    SourceSet,
    Destination(Vec<RangeInclusive<IpAddr>>),
    /// Names of interfaces. A final `*` matches any rest.
    Input(Vec<String>),
    Output(Vec<String>),
    /// A test with one result for the first packet of every connection, as of its conntrack state.
    Constant(bool),
    /// A rate limit that ordinary traffic stays within.
    WithinLimit,
    /// Any other test, such as a mark.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Verdict {
    Accept,
    /// Also a reject.
    Drop,
    Return,
    Jump(String),
    Goto(String),
}

impl From<Test> for Match {
    fn from(test: Test) -> Self {
        Self {
            test,
            is_negated: false,
        }
    }
}

impl Rule {
    fn has(&self, is_wanted: impl Fn(&Test) -> bool) -> bool {
        let mut plain = self.matches.iter().filter(|test| !test.is_negated);
        plain.any(|found| is_wanted(&found.test))
    }

    fn names_port(&self) -> bool {
        self.has(|test| matches!(test, Test::Port(_) | Test::OriginalPort(_)))
    }

    /// Whether the rule drops the clients that it lists, as those of fail2ban do.
    fn is_ban(&self) -> bool {
        let is_everybody = |range: &RangeInclusive<IpAddr>| range.start().is_unspecified();
        self.verdict == Verdict::Drop
            && self.has(|test| {
                *test == Test::SourceSet
                    || matches!(test, Test::Source(ranges) if !ranges.iter().any(is_everybody))
            })
    }
}

impl Ruleset {
    /// Skips what it cannot read: a rule with an unknown test applies to no known client.
    pub fn parse(dump: &Dump) -> Self {
        let mut ruleset = Self::default();
        iptables::parse(&dump.iptables, false, &mut ruleset);
        iptables::parse(&dump.ip6tables, true, &mut ruleset);
        nftables::parse(&dump.nftables, &mut ruleset);

        let rules = ruleset.reachable(&ruleset.hooks);
        let tests = rules.iter().flat_map(|rule| &rule.matches);
        let ports = tests.filter_map(|found| {
            let (Test::Port(ports) | Test::OriginalPort(ports)) = &found.test else {
                return None;
            };
            Some(ports.iter().cloned())
        });
        let named_ports = ports.flatten().collect();
        Self {
            named_ports,
            ..ruleset
        }
    }

    /// Whether a rule on the way to containers names any port.
    pub const fn names_ports(&self) -> bool {
        !self.named_ports.is_empty()
    }

    /// Whether iptables has a chain of this name in its table `filter`.
    pub fn has_chain(&self, name: &str) -> bool {
        (self.chains).contains_key(&iptables::chain_name(false, "filter", name))
    }

    /// Whether the operator has added a rule to `DOCKER-USER`. dockerd adds one that returns.
    pub fn has_docker_user_rules(&self) -> bool {
        let rules = self.reachable(&iptables::docker_user_hooks());
        (rules.iter()).any(|rule| rule.verdict != Verdict::Return || !rule.matches.is_empty())
    }

    /// Whether a rule on the way to containers drops listed clients.
    pub fn has_bans(&self) -> bool {
        let is_outbound = |rule: &Rule| rule.has(|test| matches!(test, Test::Output(_)));
        (self.reachable(&self.hooks).iter()).any(|rule| rule.is_ban() && !is_outbound(rule))
    }

    /// The rules of some hooks, and of the chains to which they lead.
    fn reachable(&self, hooks: &[Hook]) -> Vec<&Rule> {
        let mut pending: Vec<&String> = hooks.iter().map(|hook| &hook.chain).collect();
        let (mut seen, mut rules) = (BTreeSet::new(), Vec::new());
        while let Some(chain) = pending.pop() {
            let unseen = self.chains.get(chain).filter(|_| seen.insert(chain));
            for rule in unseen.into_iter().flatten() {
                if let Verdict::Jump(target) | Verdict::Goto(target) = &rule.verdict {
                    pending.push(target);
                }
                rules.push(rule);
            }
        }
        rules
    }
}

fn addresses_of(subnet: IpNet) -> RangeInclusive<IpAddr> {
    subnet.network()..=subnet.broadcast()
}

fn protocol_named(name: &str) -> Option<Protocol> {
    match name {
        "tcp" | "6" => Some(Protocol::Tcp),
        "udp" | "17" => Some(Protocol::Udp),
        _ => None,
    }
}
