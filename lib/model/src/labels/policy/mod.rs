//! The `swarm.policy.*` labels: who may connect to a service, and what it may reach outside.
//!
//! | label | of | effect |
//! |---|---|---|
//! | `swarm.policy.allow[.NAME]=RULE,...` | service | only these connect to it |
//! | `swarm.policy.egress[.NAME]=RULE,...` | service | it reaches only these outside its networks |
//! | `swarm.policy.isolate[.NAME]=RULE,...` | network | only these connect to its members |
//! | `swarm.policy.mode=audit` | both | what the rules forbid is counted, and passes |
//!
//! Rules only admit, so their order means nothing. `none` is the empty list.

pub mod check;
pub(super) mod domain;
mod rule;
#[cfg(test)]
mod tests;
pub mod unmatched;

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

pub use self::domain::{DomainPattern, has_domains, is_dns_name};
pub use self::rule::{Identity, Party, Ports, Rule, Selector, digest, split_ports};
use crate::types::{Annotations, Labels, NetworkSpec, NodeNetwork, ServiceSpec};

/// How all of these labels begin.
pub(super) const PREFIX: &str = "swarm.policy.";
/// The label with a service's rules for incoming connections.
pub const ALLOW: &str = "swarm.policy.allow";
/// The label with its rules for outbound ones.
pub const EGRESS: &str = "swarm.policy.egress";
pub(super) const ISOLATE: &str = "swarm.policy.isolate";
/// The label that says whether rules are enforced or audited.
pub const MODE: &str = "swarm.policy.mode";

/// Why labels say nothing that can be enforced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPolicy {
    /// No label of this kind of object has the name.
    #[error("label {0} is not known here")]
    Unknown(String),
    /// There are two modes.
    #[error("label {MODE}: {0:?} is not supported, only \"audit\" and \"enforce\"")]
    Mode(String),
    /// A rule cannot be read, or means nothing in its label.
    #[error("label {label}: invalid rule {rule:?}: {reason}")]
    Rule {
        /// The label.
        label: String,
        /// The item of its list.
        rule: String,
        /// What is wrong.
        reason: &'static str,
    },
    /// Nothing would enforce the label.
    #[error("label {0} has no effect {1}")]
    NoEffect(String, &'static str),
}

/// Whether a label belongs here.
pub fn is_label(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Whether one of these labels belongs here.
pub fn is_set(labels: &Labels) -> bool {
    labels.keys().any(|name| is_label(name))
}

/// The enforced rules among `earlier` for whose direction `wanted` has none.
pub(super) fn dropped_rules(earlier: &Labels, wanted: &Labels) -> Labels {
    let is_enforced = earlier.get(MODE).is_none_or(|mode| mode != "audit");
    let is_dropped = |base: &str| is_enforced && !wanted.keys().any(|it| it.starts_with(base));
    let mut rules = earlier.clone();
    rules.retain(|name, _| {
        ([ALLOW, EGRESS].into_iter()).any(|base| name.starts_with(base) && is_dropped(base))
    });
    rules
}

/// The label whose enforced rules in `wanted` forbid traffic that those in `earlier` let pass. Rules
/// are compared by their text.
pub fn tightened(earlier: &Labels, wanted: &Labels) -> Option<&'static str> {
    fn enforced<'l>(labels: &'l Labels, base: &str) -> Option<BTreeSet<&'l str>> {
        let mut lists = labels
            .iter()
            .filter(|(name, _)| name.starts_with(base))
            .peekable();
        let is_audited = labels.get(MODE).is_some_and(|mode| mode == "audit");
        lists.peek().filter(|_| !is_audited)?;

        let rules = lists.flat_map(|(_, value)| swarm_go::value::list(value));
        Some(rules.filter(|rule| *rule != "none").collect())
    }

    [ALLOW, EGRESS, ISOLATE].into_iter().find(|base| {
        enforced(wanted, base).is_some_and(|wanted| {
            enforced(earlier, base).is_none_or(|earlier| !earlier.is_subset(&wanted))
        })
    })
}

/// The [`digest`] of each label.
pub fn digests(labels: &Labels) -> Vec<u64> {
    labels
        .iter()
        .map(|(key, value)| digest(key, value))
        .collect()
}

/// What the labels of a service or a network say. A list is `None` without its label.
#[derive(Debug, Default)]
struct Parsed {
    incoming: Option<Vec<Rule>>,
    egress: Option<Vec<Rule>>,
    is_audited: bool,
}

impl Parsed {
    /// `incoming` is [`ALLOW`] or [`ISOLATE`]. Within a `stack`, services have short names as well.
    fn read(labels: &Labels, incoming: &str, stack: &str) -> Result<Self, InvalidPolicy> {
        let mut parsed = Self::default();
        for (label, value) in labels.iter().filter(|(name, _)| is_label(name)) {
            let is = |base: &str| {
                (label.strip_prefix(base))
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
            };
            match (label.as_str(), value.as_str()) {
                (MODE, "audit") => parsed.is_audited = true,
                (MODE, "enforce") => {}
                (MODE, other) => return Err(InvalidPolicy::Mode(other.into())),
                _ if is(incoming) => {
                    (parsed.incoming.get_or_insert_default())
                        .extend(list(label, value, stack, false)?);
                }
                _ if is(EGRESS) && incoming == ALLOW => {
                    (parsed.egress.get_or_insert_default())
                        .extend(list(label, value, stack, true)?);
                }
                _ => return Err(InvalidPolicy::Unknown(label.clone())),
            }
        }
        // Without rules, an audit shows all traffic.
        if parsed.is_audited && parsed.incoming.is_none() && parsed.egress.is_none() {
            parsed.incoming = Some(Vec::new());
            parsed.egress = Some(Vec::new());
        }
        Ok(parsed)
    }

    /// Labels are checked before they are stored. Should they be invalid after all, nothing passes.
    fn stored(labels: &Labels, incoming: &str, stack: &str) -> Self {
        Self::read(labels, incoming, stack).unwrap_or_else(|_| Self {
            incoming: Some(Vec::new()),
            egress: Some(Vec::new()),
            is_audited: false,
        })
    }
}

fn list(label: &str, text: &str, stack: &str, is_egress: bool) -> Result<Vec<Rule>, InvalidPolicy> {
    let mut rules = Vec::new();
    let is_none = swarm_go::value::list(text).eq(["none"]);
    for item in swarm_go::value::required_list(text).filter(|_| !is_none) {
        let invalid = |reason| InvalidPolicy::Rule {
            label: label.into(),
            rule: item.into(),
            reason,
        };
        let rule = Rule::parse(label, item).map_err(invalid)?;
        match &rule.selector {
            Selector::Service(_) | Selector::Stack(_) | Selector::Label(_) if is_egress => {
                return Err(invalid(
                    "expected a DNS name, an address, a subnet, outside, nodes or any: a service is protected by its own label swarm.policy.allow",
                ));
            }
            Selector::Nodes if !is_egress => return Err(invalid("nodes are always admitted")),
            Selector::Domain(_) if !is_egress => {
                return Err(invalid(
                    "a DNS name works only in swarm.policy.egress: name a service, an address or a subnet",
                ));
            }
            Selector::Service(name) if !stack.is_empty() => rules.push(Rule {
                selector: Selector::Service(format!("{stack}_{name}")),
                ..rule.clone()
            }),
            Selector::Any
            | Selector::Outside
            | Selector::Nodes
            | Selector::Service(_)
            | Selector::Stack(_)
            | Selector::Label(_)
            | Selector::Range(_)
            | Selector::Domain(_) => {}
        }
        rules.push(rule);
    }
    Ok(rules)
}

/// Refuses these labels where nothing would enforce them. `place` completes "has no effect".
fn refuse(labels: &Labels, place: &'static str) -> Result<(), InvalidPolicy> {
    let found = labels.keys().find(|name| is_label(name));
    found.map_or(Ok(()), |label| {
        Err(InvalidPolicy::NoEffect(label.clone(), place))
    })
}

/// Checks that labels can be read. `incoming` is [`ALLOW`] or [`ISOLATE`].
pub(super) fn check_values(labels: &Labels, incoming: &str) -> Result<(), InvalidPolicy> {
    Parsed::read(labels, incoming, "").map(drop)
}

/// Checks the labels of a service.
pub fn check_service(spec: &ServiceSpec) -> Result<(), InvalidPolicy> {
    let labels = &spec.annotations.labels;
    check_values(labels, ALLOW)?;
    if spec.task.node_network == Some(NodeNetwork::Host) {
        refuse(
            labels,
            "on the network host: its packets bypass the data path",
        )?;
    }
    if has_domains(labels) && domain::bypasses_resolver(spec) {
        return Err(InvalidPolicy::NoEffect(
            EGRESS.into(),
            "for DNS names with --dns and no network, because the tasks then bypass the resolver: add a network",
        ));
    }
    Ok(())
}

/// Checks the labels of a network.
pub fn check_network(spec: &NetworkSpec) -> Result<(), InvalidPolicy> {
    let labels = &spec.annotations.labels;
    if spec.ingress {
        refuse(labels, "on the ingress network")?;
    } else if !spec.driver.enforces_policy() {
        refuse(labels, "on other networks than overlays")?;
    }
    check_values(labels, ISOLATE)
}

/// A service as the owner of rules.
#[derive(Clone, Copy, Debug)]
pub struct Protected<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its stack, or empty.
    pub stack: &'a str,
    /// Its labels.
    pub labels: &'a Labels,
}

impl<'a> From<&'a Annotations> for Protected<'a> {
    fn from(service: &'a Annotations) -> Self {
        Self {
            name: &service.name,
            stack: service.stack(),
            labels: &service.labels,
        }
    }
}

/// The rules for one direction. What none of them admits is forbidden.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The rules.
    pub rules: Vec<Rule>,
    /// Whether what is forbidden passes anyway.
    pub is_audited: bool,
}

/// What a policy says about some traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict<'a> {
    /// The rule with this name admits it.
    Allowed(&'a str),
    /// No rule does, but the policy is only audited.
    Audited,
    /// No rule does.
    Denied,
}

impl Policy {
    /// The policy for connections to a service, or else to a standalone container, on a network.
    /// `None` if everyone may connect.
    pub fn incoming(service: Option<Protected<'_>>, network: Option<&Annotations>) -> Option<Self> {
        let own = service.map(|it| Parsed::stored(it.labels, ALLOW, it.stack));
        let shared = network.map(|it| Parsed::stored(&it.labels, ISOLATE, it.stack()));
        let policy = |parsed: Option<Parsed>| {
            parsed.and_then(|it| {
                Some(Self {
                    rules: it.incoming?,
                    is_audited: it.is_audited,
                })
            })
        };
        let implied = |name: &str, selector| Rule {
            name: name.into(),
            selector,
            ports: Ports::All,
        };
        let mut policy = match (policy(own), policy(shared)) {
            (None, None) => return None,
            (Some(own), None) => own,
            (None, Some(mut shared)) => {
                // Isolation is between the members.
                shared
                    .rules
                    .push(implied("published ports", Selector::Outside));
                shared
            }
            (Some(own), Some(shared)) => Self {
                rules: [own.rules, shared.rules].concat(),
                is_audited: own.is_audited && shared.is_audited,
            },
        };
        let itself = service.map(|it| Selector::Service(it.name.into()));
        policy
            .rules
            .extend(itself.map(|it| implied("same service", it)));
        Some(policy)
    }

    /// Whether a network keeps its members apart, and does not only audit them.
    pub fn isolates(network: &Annotations) -> bool {
        Self::incoming(None, Some(network)).is_some_and(|it| !it.is_audited)
    }

    /// The policy for a service's connections to the outside and to nodes.
    pub fn egress(labels: &Labels) -> Option<Self> {
        let parsed = Parsed::stored(labels, ALLOW, "");
        Some(Self {
            rules: parsed.egress?,
            is_audited: parsed.is_audited,
        })
    }

    /// The policy that keeps a service on internal networks from leaving by the route of its published
    /// ports. `None` if it has enforced egress rules of its own.
    pub fn internal(labels: &Labels) -> Option<Self> {
        let has_own = Self::egress(labels).is_some_and(|own| !own.is_audited);
        (!has_own).then(|| Self {
            rules: Vec::new(),
            is_audited: false,
        })
    }

    /// Judges the traffic with a party to these ports.
    pub fn judge(&self, party: Party<'_>, ports: Ports) -> Verdict<'_> {
        let mut rules = self.rules.iter();
        match rules.find(|rule| rule.selector.selects(party) && rule.ports.cover(ports)) {
            Some(rule) => Verdict::Allowed(&rule.name),
            None if self.is_audited => Verdict::Audited,
            None => Verdict::Denied,
        }
    }
}

impl Verdict<'_> {
    /// Its name in reports.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Allowed(_) => "allowed",
            Self::Audited => "audited",
            Self::Denied => "denied",
        }
    }

    /// The rule's name, or empty.
    pub const fn rule(&self) -> &str {
        match self {
            Self::Allowed(rule) => rule,
            Self::Audited | Self::Denied => "",
        }
    }
}

impl core::fmt::Display for Verdict<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Allowed(rule) => write!(f, "allowed by {rule}"),
            Self::Audited => f.write_str("audited: no rule allows it"),
            Self::Denied => f.write_str("denied: no rule allows it"),
        }
    }
}
