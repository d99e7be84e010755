//! The rules of a host that the programs cannot apply to the packets of containers, and the warnings
//! that say so in `swarm-agent check` and `node inspect`.

use alloc::{
    format,
    string::{String, ToString as _},
    vec::Vec,
};

/// The routing tables `default`, `main` and `local` (linux/rtnetlink.h).
const USUAL_TABLES: [u32; 3] = [253, 254, 255];

/// What the agent has read from its host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostRules {
    /// The routing rules of both families.
    pub routing: Vec<RoutingRule>,
    /// The interfaces with a strict reverse-path filter.
    pub strict_interfaces: Vec<String>,
    /// Whether more than one interface leads to other machines.
    pub is_multihomed: bool,
    /// The interfaces with tc filters of another program on ingress.
    pub filtered_interfaces: Vec<String>,
    /// Whether an IPsec policy selects IPv6, which the host cannot forward.
    pub cannot_forward_ipv6: bool,
}

/// What matters of an `ip rule`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingRule {
    /// Its priority, by which `ip rule` lists it.
    pub priority: u32,
    /// Whether it applies to the packets that it does not select.
    pub is_inverted: bool,
    /// The table that it looks up; 0 if it does something else.
    pub table: u32,
    /// Whether it selects by a firewall mark.
    pub has_mark: bool,
    /// Whether it selects by the type of service.
    pub has_tos: bool,
    /// The input interface that it selects, if containers are behind it, or it is the loopback
    /// interface.
    pub input: Option<RuleInput>,
}

/// The input interface of a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleInput {
    /// The host's own packets, for which the programs' lookups pass.
    Loopback,
    /// One of ours, or a bridge of another engine.
    Containers,
}

impl RoutingRule {
    /// The selector by which the kernel would apply it to a container's packet, and the programs do
    /// not. VPNs mark their own packets to keep them out of their tunnel, which concerns no container.
    const fn unseen_selector(&self) -> Option<&'static str> {
        match (self.input, self.is_inverted) {
            (Some(RuleInput::Containers), false) | (Some(RuleInput::Loopback), true) => Some("iif"),
            (_, false) if self.has_tos => Some("tos"),
            (_, false) if self.has_mark && self.has_own_table() => Some("fwmark"),
            _ => None,
        }
    }

    const fn has_own_table(&self) -> bool {
        let [first, .., last] = USUAL_TABLES;
        self.table != 0 && (self.table < first || self.table > last)
    }
}

impl HostRules {
    /// What is bypassed, each with what to do instead.
    pub fn bypassed(&self) -> Vec<(String, &'static str)> {
        let mut rules: Vec<String> = (self.routing.iter())
            .filter_map(|it| Some(format!("{} ({})", it.priority, it.unseen_selector()?)))
            .collect();
        rules.sort();
        rules.dedup();
        let strict = (self.is_multihomed).then(|| self.strict_interfaces.join(", "));
        let findings = [
            (
                rules.join(", "),
                "containers' packets do not match ip rule",
                "select them with `ip rule add from SUBNET`",
            ),
            (
                strict.unwrap_or_default(),
                "published ports bypass the strict rp_filter of",
                "restrict their clients with --allow-published-from",
            ),
            (
                self.filtered_interfaces.join(", "),
                "containers' packets bypass the tc ingress filters of",
                "use allow-lists and bans instead",
            ),
        ];
        let found = findings.into_iter().filter(|(names, ..)| !names.is_empty());
        let ipsec = self.cannot_forward_ipv6.then(|| {
            let text = "containers do not reach the IPv6 peers of IPsec policies";
            let advice = "set net.ipv6.conf.all.forwarding=1, or use Linux 6.17";
            (text.to_string(), advice)
        });
        found
            .map(|(names, text, advice)| (format!("{text} {names}"), advice))
            .chain(ipsec)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec;

    use super::*;

    fn texts(rules: &HostRules) -> Vec<String> {
        rules.bypassed().into_iter().map(|(text, _)| text).collect()
    }

    #[test]
    fn only_rules_that_would_divert_a_container_are_named() {
        let rule = |priority, table, has_mark, is_inverted, input| RoutingRule {
            priority,
            is_inverted,
            table,
            has_mark,
            has_tos: false,
            input,
        };
        let routing = vec![
            rule(1, 100, false, false, None),
            rule(2, 51_820, true, true, None), // wg-quick
            rule(3, 254, true, false, None),   // Tailscale
            rule(4, 0, true, false, None),
            rule(5, 100, true, false, None),
            rule(5, 100, true, false, None), // the other family's
            rule(6, 100, false, false, Some(RuleInput::Containers)),
            rule(7, 100, false, false, Some(RuleInput::Loopback)),
            rule(8, 100, false, true, Some(RuleInput::Loopback)),
        ];
        let rules = HostRules {
            routing,
            ..HostRules::default()
        };
        let expected = "containers' packets do not match ip rule 5 (fwmark), 6 (iif), 8 (iif)";
        assert_eq!(texts(&rules), [expected]);
    }

    #[test]
    fn a_strict_filter_matters_only_beside_another_interface() {
        let mut rules = HostRules {
            strict_interfaces: vec!["eth0".into()],
            ..HostRules::default()
        };
        assert!(texts(&rules).is_empty());
        rules.is_multihomed = true;
        let expected = "published ports bypass the strict rp_filter of eth0";
        assert_eq!(texts(&rules), [expected]);
    }
}
