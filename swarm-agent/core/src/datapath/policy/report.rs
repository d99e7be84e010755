//! Names for the verdicts of policies.

use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::net::IpAddr;

use swarm_abi::{
    hdr::ipproto,
    maps::{PEER_NODES, PEER_OUTSIDE, RULE_AUDITED, RULE_DENIED, VerdictKey},
};
use swarm_model::{
    agent_call::PolicyTraffic,
    assignments::EndpointInfo,
    id::ServiceId,
    labels::policy::{Party, Policy, Ports, Verdict},
    types::Protocol,
};

use super::{Answers, Policies, Scope, rule_number};

/// The name of an IP protocol that rules can name, and a port of it as they do.
pub(super) fn ports(proto: u8, port: u16) -> (String, Ports) {
    match proto {
        ipproto::TCP => ("tcp".into(), Ports::single(Protocol::Tcp, port)),
        ipproto::UDP => ("udp".into(), Ports::single(Protocol::Udp, port)),
        ipproto::ICMP | ipproto::ICMPV6 => ("icmp".into(), Ports::Icmp),
        other => (other.to_string(), Ports::All),
    }
}

impl Policies<'_> {
    fn name(&self, service: Option<&ServiceId>) -> String {
        let owner = service.and_then(|id| self.owners.get(id));
        owner.map_or_default(|it| it.name.into())
    }

    pub(super) fn with_number(&self, number: u32) -> Option<(Scope<'_>, &Policy)> {
        let mut all = self.numbered.iter();
        let (scope, (_, policy)) = all.find(|(_, (own, _))| *own == number)?;
        Some((*scope, policy))
    }

    /// The service with this number, `outside`, `nodes`, or empty.
    pub fn peer_name(&self, peer: u32) -> String {
        match peer {
            PEER_OUTSIDE => "outside".into(),
            PEER_NODES => "nodes".into(),
            _ => self.name(
                self.identities
                    .iter()
                    .find(|it| *it.1 == peer)
                    .map(|it| *it.0),
            ),
        }
    }

    /// Whose policy has this number.
    pub fn policy_name(&self, policy: u32) -> Option<String> {
        Some(match self.with_number(policy)?.0 {
            Scope::Incoming(None, _) => "standalone containers".into(),
            Scope::Incoming(service, _) => self.name(service),
            Scope::Egress(service) => format!("{} (egress)", self.name(Some(service))),
            Scope::Internal(service) => format!("{} (internal)", self.name(Some(service))),
        })
    }

    /// The name of a rule of that policy.
    pub fn rule_name(&self, policy: u32, rule: u32) -> Option<&str> {
        let mut names = self
            .with_number(policy)?
            .1
            .rules
            .iter()
            .map(|it| it.name.as_str());
        names.find(|name| rule_number(name) == rule)
    }

    /// What the programs have counted under a key. `None` if its policy or its rule is gone.
    pub fn describe(
        &self,
        key: &VerdictKey,
        packets: u64,
        answers: &Answers,
    ) -> Option<PolicyTraffic> {
        let traffic = &key.traffic;
        let verdict = match key.rule {
            RULE_DENIED => Verdict::Denied,
            RULE_AUDITED => Verdict::Audited,
            rule => Verdict::Allowed(self.rule_name(traffic.policy, rule)?),
        };
        let peer = if key.addr.is_none() {
            self.peer_name(traffic.peer)
        } else {
            key.addr.to_string()
        };
        let scope = self.with_number(traffic.policy)?.0;
        let (source, destination, names) = match scope {
            Scope::Incoming(service, _) => (peer, self.name(service), Vec::new()),
            Scope::Egress(id) | Scope::Internal(id) => {
                (self.name(Some(id)), peer, answers.names(id, key.addr))
            }
        };
        let port = u16::from_be(traffic.port_be);
        Some(PolicyTraffic {
            source,
            destination,
            names,
            is_egress: !matches!(scope, Scope::Incoming(..)),
            protocol: ports(traffic.proto, port).0,
            port,
            verdict: verdict.name().into(),
            rule: verdict.rule().into(),
            packets,
        })
    }

    /// What the policy says about a connection to a container, if there is one. `from` is the
    /// client's endpoint, or else its address.
    pub fn explain_incoming(
        &self,
        from: Result<&EndpointInfo, IpAddr>,
        to: &EndpointInfo,
        (proto, port): (u8, u16),
    ) -> Option<String> {
        let policy = self.policy(Scope::Incoming(to.service.as_ref(), Some(&to.network)))?;
        let party = match from {
            Ok(EndpointInfo { task: None, .. }) => return None, // a node
            Ok(EndpointInfo {
                service: Some(id), ..
            }) => Party::Service(self.selectable(id)?),
            Ok(container) => Party::Container(container.address.into()),
            Err(address) => Party::Outside(Some(address)),
        };
        Some(policy.judge(party, ports(proto, port).1).to_string())
    }

    /// The same for a task's connection to the outside or to a node.
    pub fn explain_egress(
        &self,
        from: &EndpointInfo,
        (proto, port): (u8, u16),
        answers: &Answers,
        to: impl FnOnce() -> Party<'static>,
    ) -> Option<String> {
        let service = from.service.as_ref()?;
        let (policy, to) = (self.policy(Scope::Egress(service))?, to());
        let names = match to {
            Party::Outside(Some(address)) => answers.names(service, address.into()),
            Party::Outside(None)
            | Party::Named(_)
            | Party::Service(_)
            | Party::Container(_)
            | Party::Node(_) => Vec::new(),
        };
        let parties = core::iter::once(to).chain(names.iter().map(|it| Party::Named(it)));
        let verdicts = parties.map(|party| policy.judge(party, ports(proto, port).1));
        Some(verdicts.min_by_key(|it| it.rule().is_empty())?.to_string())
    }
}
