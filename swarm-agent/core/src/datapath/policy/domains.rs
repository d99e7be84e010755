//! The egress rules by DNS name of a node's services: which lookups they permit, and what an answer
//! grants.

use alloc::{collections::BTreeMap, string::String, vec::Vec};
use core::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use swarm_abi::maps::{GrantKey, GrantValue, GrantedServer, Traffic};
use swarm_model::{
    id::ServiceId,
    labels::policy::{self, Policy, Rule, is_dns_name},
    types::Labels,
};

use super::{Policies, Scope, entries::keys, rule_number};

/// The services whose lookups concern their policy: it has rules by name, or is audited.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainRules {
    pub(super) services: BTreeMap<ServiceId, ServiceRules>,
    /// The subnets of the node's overlays, each an address and a prefix length.
    overlays: Vec<(IpAddr, u8)>,
}

/// The egress policy of one service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Labelled", into = "Labelled")]
pub(super) struct ServiceRules {
    pub(super) source: Labelled,
    pub(super) policy: Policy,
}

/// The form in which the standby resolver gets it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Labelled {
    /// The service's name.
    pub(super) name: String,
    /// The policy's number.
    pub(super) number: u32,
    labels: Labels,
}

/// What the resolver does with a query for a name outside the swarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lookup {
    /// The resolver forwards the query.
    Forward,
    /// The resolver also records the answer, so that reports can name an address and a later rule
    /// covers it.
    Observe,
    /// It replies only after the answer has been granted.
    Grant,
    /// It replies NXDOMAIN.
    Deny,
}

impl ServiceRules {
    /// The rules that match a DNS name.
    pub(super) fn rules_for(&self, name: &str) -> impl Iterator<Item = &Rule> {
        let domains = self.policy.domains();
        domains.filter_map(move |(pattern, rule)| pattern.matches(name).then_some(rule))
    }
}

impl From<Labelled> for ServiceRules {
    fn from(source: Labelled) -> Self {
        let policy = Policy::egress(&source.labels).unwrap_or(Policy {
            rules: Vec::new(),
            is_audited: false,
        });
        Self { source, policy }
    }
}

impl From<ServiceRules> for Labelled {
    fn from(rules: ServiceRules) -> Self {
        rules.source
    }
}

impl Policies<'_> {
    /// The rules by DNS name of this node's tasks.
    pub fn domain_rules(&self) -> DomainRules {
        let mut rules = DomainRules::default();
        for (scope, (number, policy)) in &self.numbered {
            if let Scope::Egress(id) = *scope
                && (policy.is_audited || policy.domains().next().is_some())
                && let Some(owner) = self.owners.get(id)
            {
                let mut labels = owner.labels.clone();
                labels.retain(|name, _| policy::is_label(name));
                let source = Labelled {
                    name: owner.name.into(),
                    number: *number,
                    labels,
                };
                rules.services.insert(id.clone(), source.into());
            }
        }
        let networks = self.networks.values().filter(|_| !rules.is_empty());
        let overlays = networks.filter(|it| it.spec.driver.has_veths());
        let subnets = overlays.filter_map(|it| it.allocation).flat_map(|it| {
            let ipv6 = (it.ipv6).map(|it| (it.subnet.address.into(), it.subnet.prefix_len));
            ipv6.into_iter()
                .chain([(it.subnet.address.into(), it.subnet.prefix_len)])
        });
        rules.overlays = subnets.collect();
        rules
    }
}

impl DomainRules {
    /// Whether no service has such rules.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// The name of a service that has them.
    pub fn service_name(&self, service: &ServiceId) -> Option<&str> {
        Some(&self.services.get(service)?.source.name)
    }

    pub(super) fn is_audited(&self, service: &ServiceId) -> bool {
        (self.services.get(service)).is_some_and(|rules| rules.policy.is_audited)
    }

    /// Decides about a query by the rules alone. `name` is in lower case, without a final dot.
    pub fn lookup(&self, service: &ServiceId, name: &str) -> Lookup {
        let Some(ServiceRules { policy, .. }) = self.services.get(service) else {
            return Lookup::Forward;
        };
        let is_matched = policy.domains().any(|(pattern, _)| pattern.matches(name));
        if is_matched && !policy.is_audited {
            Lookup::Grant
        } else if !policy.forwards_any_name() && !policy.has_srv_rule_in(name) {
            Lookup::Deny
        } else if is_dns_name(name) && name.contains('.') {
            Lookup::Observe
        } else {
            Lookup::Forward
        }
    }

    /// The entries of `policy_grants` for an address that a service has got for a name.
    pub(super) fn grants(
        &self,
        service: &ServiceRules,
        (name, address): (&str, IpAddr),
        used_s: u32,
    ) -> Vec<(GrantKey, GrantValue)> {
        let (policy, mut all) = (service.source.number, Vec::new());
        for rule in service.rules_for(name).filter(|_| self.is_outside(address)) {
            let value = GrantValue {
                rule: rule_number(&rule.name),
                used_s,
            };
            all.extend(keys(policy, 0, rule.ports).into_iter().map(|key| {
                let server = GrantedServer {
                    policy,
                    addr: address.into(),
                    pad: 0,
                    proto: key.traffic.proto,
                    port_be: key.traffic.port_be,
                };
                // Both keys end with the protocol and the port.
                let prefix_len = GrantedServer::BITS - (Traffic::BITS - key.prefix_len);
                (GrantKey { prefix_len, server }, value)
            }));
        }
        all
    }

    /// Whether a name server may open an address. The programs know those of the nodes.
    fn is_outside(&self, address: IpAddr) -> bool {
        let is_local = match address {
            IpAddr::V4(it) => it.is_link_local() || it.is_broadcast() || it.octets()[0] == 0,
            IpAddr::V6(it) => it.is_unicast_link_local() || it.is_unspecified(),
        };
        let mut overlays = (self.overlays.iter()).filter_map(|it| IpNet::new(it.0, it.1).ok());
        !(is_local
            || address.is_loopback()
            || address.is_multicast()
            || overlays.any(|it| it.contains(&address)))
    }
}
