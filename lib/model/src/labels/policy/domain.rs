//! Egress rules by DNS name: their syntax, and what follows from them for a service.

use alloc::{format, string::String, vec::Vec};

use super::{EGRESS, Party, Policy, Ports, Rule, Selector};
use crate::types::{Labels, Protocol, PublishMode, ServiceSpec};

/// The limits of RFC 1035, section 2.3.4, for a name as text without its final dot.
const MAX_NAME_LEN: usize = 253;
const MAX_LABEL_LEN: usize = 63;

/// `api.example.com`, or `*.example.com` for the names below a domain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DomainPattern {
    /// In lower case, without a final dot.
    domain: String,
    is_wildcard: bool,
}

/// Whether a rule can match a name. It has no final dot. SRV records need the underscore.
pub fn is_dns_name(name: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    let is_label = |it: &str| (1..=MAX_LABEL_LEN).contains(&it.len()) && it.bytes().all(is_letter);
    name.len() <= MAX_NAME_LEN && name.split('.').all(is_label)
}

impl DomainPattern {
    /// Whether a peer is meant as a name or an address, and not as a service.
    pub fn is_meant(peer: &str) -> bool {
        !peer.contains('=') && peer.contains(['.', '*', ':'])
    }

    /// Parses a peer that is no valid address.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let text = text.strip_suffix('.').unwrap_or(text);
        let domain = text.strip_prefix("*.").unwrap_or(text);
        if is_like_address(text) {
            Err(
                "expected an address like 192.0.2.7, or a subnet like 10.0.0.0/8 or [2001:db8::/32]",
            )
        } else if domain.contains('*') {
            Err("* stands only for the first labels, as in *.example.com; every name is `outside`")
        } else if !domain.is_ascii() {
            Err("expected a name in ASCII: write its Punycode, as in xn--bcher-kva.example")
        } else if !is_dns_name(domain) {
            Err("expected a DNS name without a path, as in api.example.com:443")
        } else {
            Ok(Self {
                domain: domain.to_ascii_lowercase(),
                is_wildcard: domain.len() != text.len(),
            })
        }
    }

    /// The only name that it matches, unless it is a wildcard.
    pub fn exact(&self) -> Option<&str> {
        (!self.is_wildcard).then_some(&self.domain)
    }

    /// A name that another pattern matches only if it matches all names of this one.
    pub fn typical_name(&self) -> String {
        let label = if self.is_wildcard { "_." } else { "" };
        format!("{label}{}", self.domain)
    }

    /// Whether it matches a name in lower case.
    pub fn matches(&self, name: &str) -> bool {
        let Some(rest) = name.strip_suffix(&self.domain) else {
            return false;
        };
        if self.is_wildcard {
            rest.ends_with('.') && is_dns_name(name)
        } else {
            rest.is_empty()
        }
    }
}

/// No top-level domain begins with a digit, and no host has three numbers before one.
fn is_like_address(text: &str) -> bool {
    let address = text.split_once('/').map_or(text, |(address, _)| address);
    let (first, last) = address.rsplit_once('.').unwrap_or(("", address));
    let is_number = |it: &str| it.parse::<u32>().is_ok();
    text.contains(':')
        || last.starts_with(|it: char| it.is_ascii_digit())
        || (first.split('.').all(is_number) && (last == "*" || first.split('.').count() == 3))
}

impl Policy {
    /// The rules by DNS name.
    pub fn domains(&self) -> impl Iterator<Item = (&DomainPattern, &Rule)> {
        self.rules.iter().filter_map(|rule| {
            let Selector::Domain(pattern) = &rule.selector else {
                return None;
            };
            Some((pattern, rule))
        })
    }

    /// Whether a rule is for `_SERVICE._PROTOCOL.DOMAIN`. Clients of SRV records query that domain
    /// too, as MongoDB's do for their options.
    pub fn has_srv_rule_in(&self, domain: &str) -> bool {
        let mut names = self.domains().filter_map(|(pattern, _)| pattern.exact());
        names.any(|name| {
            let mut parts = name.splitn(3, '.');
            parts.by_ref().take(2).all(|label| label.starts_with('_'))
                && parts.next() == Some(domain)
        })
    }

    /// Whether the service may look up the names that no rule matches. A query can carry data.
    pub fn forwards_any_name(&self) -> bool {
        let is_open = |it: &Rule| matches!(it.selector, Selector::Any | Selector::Outside);
        self.is_audited || self.rules.iter().any(is_open) || self.domains().next().is_none()
    }
}

/// Whether the labels of a service have a rule by DNS name.
pub fn has_domains(labels: &Labels) -> bool {
    let egress = labels.iter().filter(|(name, _)| name.starts_with(EGRESS));
    let mut items = egress.flat_map(|(_, list)| swarm_go::value::list(list));
    items.any(is_domain_rule)
}

fn is_domain_rule(item: &str) -> bool {
    Rule::parse(EGRESS, item).is_ok_and(|rule| matches!(rule.selector, Selector::Domain(_)))
}

/// Whether the tasks query their `--dns` servers themselves, as those without a network do.
pub(super) fn bypasses_resolver(spec: &ServiceSpec) -> bool {
    let mut ports = spec.endpoint.iter().flat_map(|it| &it.ports);
    let mut servers = spec.task.container.dns.nameservers.iter();
    servers.any(|it| it != "127.0.0.11")
        && spec.task.networks.is_empty()
        && !ports.any(|it| it.publish_mode == PublishMode::Ingress)
}

/// The warnings about settings that take lookups past the resolver, or keep them from a server.
pub(in crate::labels) fn warnings(spec: &ServiceSpec) -> Vec<String> {
    let policy = Policy::egress(&spec.annotations.labels);
    let Some(policy) = policy.filter(|it| it.domains().next().is_some()) else {
        return Vec::new();
    };
    let container = &spec.task.container;
    let servers = container.dns.nameservers.iter().filter_map(|server| {
        let (party, port) = (Party::Outside(Some(server.parse().ok()?)), 53);
        let verdict = policy.judge(party, Ports::single(Protocol::Udp, port));
        Some(if verdict.rule().is_empty() {
            format!(
                "--dns {server} needs an egress rule for its address and port {port}, unless it is on a network of the service"
            )
        } else {
            format!(
                "the tasks can query --dns {server} directly, also for names that no rule allows"
            )
        })
    });
    let hosts = container.hosts.iter().filter_map(|entry| {
        let mut words = entry.split_whitespace();
        let address = words.next()?;
        let is_ruled = |name: &&str| policy.domains().any(|(it, _)| it.matches(name));
        let name = words.find(is_ruled)?;
        Some(format!(
            "no rule by name applies to {name}, because --host spares its lookup: it needs a rule for {address}"
        ))
    });
    servers.chain(hosts).collect()
}

#[cfg(test)]
mod tests {
    use alloc::{string::ToString as _, vec};

    use proptest::prelude::*;

    use super::*;
    use crate::labels::policy::{ALLOW, check_service};

    fn service(label: &str, rules: &str) -> ServiceSpec {
        let mut spec = ServiceSpec::default();
        spec.annotations.labels = [(label.into(), rules.into())].into();
        spec
    }

    #[test]
    fn a_wildcard_matches_any_depth_but_neither_its_domain_nor_a_dot_within_a_label() {
        let [exact, below] = ["API.Example.com.", "*.example.org"].map(DomainPattern::parse);
        for (name, expected) in [
            ("api.example.com", [true, false]),
            ("x.api.example.com", [false, false]),
            ("xapi.example.com", [false, false]),
            ("example.org", [false, false]),
            ("badexample.org", [false, false]),
            ("a.example.org", [false, true]),
            ("_srv._tcp.b.example.org", [false, true]),
            (r"a\.example.org", [false, false]),
            ("*.example.org", [false, false]),
            ("a.example.org.evil.test", [false, false]),
        ] {
            let found = [&exact, &below].map(|it| it.as_ref().unwrap().matches(name));
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn a_mistake_is_refused_with_the_right_form() {
        for (label, rule, form) in [
            (EGRESS, "https://api.example.com", "api.example.com:443"),
            (EGRESS, "https://api.example.com:443/v1", "not a URL"),
            (EGRESS, "api.example.com/v1", "without a path"),
            (EGRESS, "api..example.com", "api.example.com:443"),
            (EGRESS, "*", "*.example.com"),
            (EGRESS, "*:443", "`outside`"),
            (EGRESS, "*example.com", "*.example.com"),
            (EGRESS, "api.*.com:443", "*.example.com"),
            (EGRESS, "*.*.com", "*.example.com"),
            (EGRESS, "bücher.example", "Punycode"),
            (EGRESS, "10.0.0.256", "192.0.2.7"),
            (EGRESS, "10.0.0:443", "192.0.2.7"),
            (EGRESS, "10.0.0.O", "192.0.2.7"),
            (EGRESS, "10.0.*", "10.0.0.0/8"),
            (EGRESS, "10.0.0.0/33", "10.0.0.0/8"),
            (EGRESS, "[2001:db8::g]:443", "[2001:db8::/32]"),
            (ALLOW, "api.example.com", "only in swarm.policy.egress"),
        ] {
            let error = check_service(&service(label, rule)).unwrap_err();
            assert!(error.to_string().contains(form), "{error}");
        }
        let ordinary = "1password.com,163.com:443,*.internal,10.0.0.1.nip.io,s3.xn--p1ai:80/tcp";
        assert_eq!(check_service(&service(EGRESS, ordinary)), Ok(()));
    }

    #[test]
    fn a_rule_by_name_is_found_among_other_rules() {
        for (rules, expected) in [
            ("192.0.2.7,*.b.test,nodes", true),
            ("a.test:443", true),
            ("192.0.2.7, nodes", false),
        ] {
            let labels = service(EGRESS, rules).annotations.labels;
            assert_eq!(has_domains(&labels), expected, "{rules}");
        }
    }

    #[test]
    fn settings_that_bypass_the_resolver_are_named() {
        let mut spec = service(EGRESS, "*.example.org,192.0.2.53:53");
        assert_eq!(warnings(&spec), [""; 0]);
        spec.task.container.hosts = vec!["192.0.2.7 db.example.org".into(), "::1 db".into()];
        spec.task.container.dns.nameservers = vec!["192.0.2.53".into(), "192.0.2.54".into()];
        let found = warnings(&spec);
        let parts = [
            "192.0.2.53 directly",
            "192.0.2.54 needs",
            "rule for 192.0.2.7",
        ];
        assert_eq!(found.len(), parts.len());
        assert!(found.iter().zip(parts).all(|(it, part)| it.contains(part)));
        let refusal = check_service(&spec).unwrap_err().to_string();
        assert!(refusal.contains("with --dns and no network"), "{refusal}");
        spec.task
            .networks
            .push(crate::types::NetworkAttachmentConfig::default());
        assert_eq!(check_service(&spec), Ok(()));
    }

    proptest! {
        #[test]
        fn a_pattern_matches_only_valid_names_of_its_domain(text in "[a1*./:_é-]{0,8}", name in "[a1*._-]{0,8}") {
            if DomainPattern::parse(&text).is_ok_and(|it| it.matches(&name)) {
                prop_assert!(is_dns_name(&name) && name.ends_with(text.trim_matches(['*', '.'])));
            }
        }
    }
}
