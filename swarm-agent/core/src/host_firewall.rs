//! The firewalls of a host that an operator may expect to protect published ports. The programs
//! take those packets before netfilter sees them, and apply only the rules that close a port.

use alloc::{format, string::String, sync::Arc, vec::Vec};

use swarm_model::netfilter::{Dump, Publication, Restriction, Ruleset, Topology};

/// `ufw disable` deletes this chain, and leaves others.
const UFW: &str = "ufw-user-input";
/// Exists if firewalld has iptables as its backend.
const FIREWALLD: &str = "INPUT_ZONES";
/// In the listing of nftables, if that is firewalld's backend.
const FIREWALLD_TABLE: &str = r#""firewalld""#;

/// The advice for a host with rules that published ports bypass.
pub(crate) const ADVICE: &str = "use allow-lists and `swarm-manager ban` for published ports";

/// A host's rules. It is cheap to clone and to compare with a clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Firewall {
    ruleset: Arc<Ruleset>,
    /// The names of what published ports bypass.
    bypassed: Vec<&'static str>,
    pub topology: Topology,
}

impl Firewall {
    pub fn new(dump: &Dump) -> Self {
        let ruleset = Ruleset::parse(dump);
        let has_table = (dump.nftables.iter()).any(|listing| listing.contains(FIREWALLD_TABLE));
        let all = [
            ("ban lists", ruleset.has_bans()),
            ("the rules in DOCKER-USER", ruleset.has_docker_user_rules()),
            ("ufw", ruleset.has_chain(UFW)),
            ("firewalld", has_table || ruleset.has_chain(FIREWALLD)),
        ];
        let found = all.into_iter().filter(|(_, is_found)| *is_found);
        Self {
            bypassed: found.map(|(name, _)| name).collect(),
            ruleset: Arc::new(ruleset),
            topology: Topology::default(),
        }
    }

    /// Whether a rule may close a port. Only then does the topology matter.
    pub fn names_ports(&self) -> bool {
        self.ruleset.names_ports()
    }

    /// The clients of a port that a rule closes. The host and its containers are always among them.
    pub fn closure(&self, port: Publication) -> Option<Restriction> {
        let mut restriction = self.ruleset.closure(port, &self.topology)?;
        let own = self.topology.addresses.iter().copied();
        restriction.admitted.extend(own.map(ipnet::IpNet::from));
        Some(restriction)
    }

    /// Whether a result of [`Self::closure`] admits no other machine.
    pub(crate) fn admits_only_host(&self, restriction: &Restriction) -> bool {
        let own = self
            .topology
            .addresses
            .iter()
            .copied()
            .map(ipnet::IpNet::from);
        (restriction.admitted.iter()).all(|subnet| own.clone().any(|address| address == *subnet))
    }

    /// Names what published ports bypass.
    pub(crate) fn bypassed(&self) -> Option<String> {
        let names = self.bypassed.join(" and ");
        (!names.is_empty()).then(|| format!("published ports bypass {names}"))
    }

    /// The warning in the node's status.
    pub fn warning(&self) -> Option<String> {
        let found = self.bypassed()?;
        Some(format!(
            "{found}, except rules that drop a port by its number: {ADVICE}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_active_firewalls_and_the_operators_own_rules_are_named() {
        let chain = ":DOCKER-USER - [0:0]\n";
        let returning = format!("{chain}-A DOCKER-USER -j RETURN");
        let blocking = format!("{chain}:ufw-user-input -\n-A DOCKER-USER -s 192.0.2.1/32 -j DROP");
        let of_firewalld = r#"{"nftables": [{"chain": {"family": "inet", "table": "firewalld"}}]}"#;
        for (rules, nftables, expected) in [
            ("", "", None),
            (returning.as_str(), "", None),
            (
                &blocking,
                "",
                Some("ban lists and the rules in DOCKER-USER and ufw"),
            ),
            ("", of_firewalld, Some("firewalld")),
            (":INPUT_ZONES - [0:0]", "", Some("firewalld")),
        ] {
            let dump = Dump {
                iptables: format!("*filter\n{rules}"),
                nftables: [nftables.into()].into(),
                ..Dump::default()
            };
            let expected = expected.map(|names| format!("published ports bypass {names}"));
            assert_eq!(Firewall::new(&dump).bypassed(), expected);
        }
    }
}
