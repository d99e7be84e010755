//! The firewalls of a host that an operator may expect to protect published ports. The programs
//! take those packets before netfilter sees them.

use alloc::{format, string::String, vec::Vec};

use crate::host_check::{Finding, Verdict};

/// The chains of iptables that [`Rules::iptables`] needs.
pub const CHAINS: [&str; 3] = [DOCKER, UFW, FIREWALLD];
/// The chain for the operator's rules about containers.
pub const DOCKER: &str = "DOCKER-USER";
/// `ufw disable` deletes this chain, and leaves others.
const UFW: &str = "ufw-user-input";
/// Exists if firewalld has iptables as its backend.
const FIREWALLD: &str = "INPUT_ZONES";

const ADVICE: &str = "use allow-lists and `swarm-manager ban` for published ports";

/// What the host's tools have printed. A tool that is missing has printed nothing.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// `iptables -S CHAIN` and `ip6tables -S CHAIN`.
    pub iptables: String,
    /// `nft list tables`.
    pub nft_tables: String,
}

impl Rules {
    /// Names what published ports bypass.
    fn bypassed(&self) -> Option<String> {
        let has_chain = |name| {
            self.iptables
                .lines()
                .any(|it| it.strip_prefix("-N ") == Some(name))
        };
        let is_operators = |line: &str| {
            let rule = line
                .strip_prefix("-A ")
                .and_then(|it| it.strip_prefix(DOCKER));
            // dockerd adds this one itself.
            rule.is_some_and(|rule| rule != " -j RETURN")
        };
        let has_firewalld = self
            .nft_tables
            .lines()
            .any(|it| it == "table inet firewalld");
        let all = [
            (
                "the rules in DOCKER-USER",
                self.iptables.lines().any(is_operators),
            ),
            ("ufw", has_chain(UFW)),
            ("firewalld", has_firewalld || has_chain(FIREWALLD)),
        ];
        let found: Vec<&str> = all.iter().filter(|it| it.1).map(|it| it.0).collect();
        (!found.is_empty()).then(|| format!("published ports bypass {}", found.join(" and ")))
    }

    /// The row of `swarm-agent check`.
    pub fn finding(&self) -> Finding {
        let (verdict, found, advice) = match self.bypassed() {
            Some(found) => (Verdict::Warning, found, ADVICE),
            None => (
                Verdict::Ok,
                "found no ufw, firewalld or rule in DOCKER-USER".into(),
                "",
            ),
        };
        Finding {
            subject: "firewall",
            verdict,
            found,
            advice: advice.into(),
        }
    }

    /// The warning in the node's status.
    pub fn warning(&self) -> Option<String> {
        self.bypassed().map(|found| format!("{found}: {ADVICE}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_active_firewalls_and_the_operators_own_rules_are_named() {
        let blocking = "-N DOCKER-USER\n-A DOCKER-USER -s 192.0.2.1/32 -j DROP\n-N ufw-user-input";
        for (iptables, nft_tables, expected) in [
            ("", "table ip filter", None),
            ("-N DOCKER-USER\n-A DOCKER-USER -j RETURN", "", None),
            (blocking, "", Some("the rules in DOCKER-USER and ufw")),
            ("", "table ip nat\ntable inet firewalld", Some("firewalld")),
            ("-N INPUT_ZONES", "", Some("firewalld")),
        ] {
            let rules = Rules {
                iptables: iptables.into(),
                nft_tables: nft_tables.into(),
            };
            let expected = expected.map(|names| format!("published ports bypass {names}"));
            assert_eq!(rules.bypassed(), expected);
        }
    }
}
