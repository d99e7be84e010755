//! Egress rules by DNS name, as the resolver applies them: the question of a request, the addresses
//! and targets of a reply, and the policy that decides about both.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::rdata::svcb::SvcParamValue;
use hickory_proto::rr::rdata::{HTTPS, SVCB};
use hickory_proto::rr::{DNSClass, Name, RData, Record};

/// The longest chain of CNAME records, as in glibc's resolver.
const MAX_ALIASES: usize = 16;
/// The most targets of one reply. A MongoDB replica set has up to 50 members.
const MAX_TARGETS: usize = 64;

/// The addresses and targets in a reply, each with its TTL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The addresses of the name, of its aliases and of its targets.
    pub addresses: Vec<(IpAddr, u32)>,
    /// The names that a client may look up next: those in CNAME, SRV, MX and SVCB records.
    pub targets: Vec<(String, u32)>,
}

/// Whether a task may get a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Granted {
    Yes,
    No,
    /// The service's table is full, and needs [`EgressPolicy::evict`].
    AfterEviction,
}

/// The rules of all services on this host. Names are in lower case and have no final dot.
pub trait EgressPolicy: Send + Sync + 'static {
    /// Whether the lookups of a service concern its policy. Those of all others cost nothing more.
    fn applies_to(&self, service: &str) -> bool;
    /// Whether a query may be forwarded.
    fn permits(&self, service: &str, name: &str) -> bool;
    /// Counts a query that was not permitted.
    fn count_refusal(&self, service: &str, name: &str);
    /// Grants what a reply has. Without `may_evict`, the result is final.
    fn grant(&self, service: &str, name: &str, found: &Found, may_evict: bool) -> Granted;
    /// Makes room in a full table, if it can. This blocks while it reads the node's flows.
    fn evict(&self, service: &str) -> bool;
    /// The names whose addresses are idle, and stay open only if the names still have them.
    fn due_names(&self, service: &str) -> BTreeSet<String>;
    /// Takes the present addresses of such a name.
    fn renew(&self, service: &str, name: &str, addresses: &[IpAddr]);
}

/// The name in a request. A dot or an unprintable byte within a label is escaped.
pub(super) fn question(request: &[u8]) -> Option<Name> {
    let message = Message::from_vec(request).ok()?;
    Some(message.queries.first()?.name().to_lowercase())
}

/// A name as rules spell it.
pub(super) fn text(name: &Name) -> String {
    let text = name.to_ascii();
    text.strip_suffix('.').unwrap_or(&text).to_owned()
}

/// Reads the addresses and targets of a name and its aliases from a reply. Records for other names
/// count for nothing, and neither does a malformed reply.
pub fn found(reply: &[u8], name: &Name) -> Found {
    let message = Message::from_vec(reply).ok();
    let message = message.filter(|message| message.metadata.response_code == ResponseCode::NoError);
    let Some(message) = message else {
        return Found::default();
    };

    let (mut found, mut owner) = (Found::default(), Some(name));
    for _ in 0..=MAX_ALIASES {
        let Some(name) = owner.take() else { break };
        for (data, ttl) in records_of(&message.answers, name) {
            found.add_addresses(data, ttl);
            let Some(target) = target_of(data) else {
                continue;
            };
            if matches!(data, RData::CNAME(_)) {
                owner = Some(target);
            }
            if found.add_target(target, ttl) {
                for (data, ttl) in records_of(&message.additionals, target) {
                    found.add_addresses(data, ttl);
                }
            }
        }
    }
    found
}

impl Found {
    fn add_addresses(&mut self, data: &RData, ttl: u32) {
        let mut add = |address: IpAddr| self.addresses.push((address, ttl));
        if let Some(address) = data.ip_addr() {
            add(address);
        }
        for (_, parameter) in binding_of(data)
            .iter()
            .flat_map(|binding| &binding.svc_params)
        {
            if let SvcParamValue::Ipv4Hint(hints) = parameter {
                hints.0.iter().for_each(|hint| add(hint.0.into()));
            } else if let SvcParamValue::Ipv6Hint(hints) = parameter {
                hints.0.iter().for_each(|hint| add(hint.0.into()));
            }
        }
    }

    /// Returns whether the target is new and within the limit.
    fn add_target(&mut self, target: &Name, ttl: u32) -> bool {
        let target = text(&target.to_lowercase());
        let is_new = self.targets.len() < MAX_TARGETS
            && self.targets.iter().all(|(known, _)| *known != target);
        if is_new {
            self.targets.push((target, ttl));
        }
        is_new
    }
}

/// The data and the TTL of each record of one name.
fn records_of<'a>(section: &'a [Record], name: &Name) -> impl Iterator<Item = (&'a RData, u32)> {
    let own = section.iter().filter(move |record| record.name == *name);
    own.filter(|record| record.dns_class == DNSClass::IN)
        // A TTL with the highest bit set is zero (RFC 2181, section 8).
        .map(|record| {
            (
                &record.data,
                if record.ttl >> 31 == 0 { record.ttl } else { 0 },
            )
        })
}

/// The root as a target says that there is no such service (RFC 2782, RFC 7505), or stands for the
/// record's own name (RFC 9460, section 2.5).
fn target_of(data: &RData) -> Option<&Name> {
    let target = if let RData::CNAME(alias) = data {
        &alias.0
    } else if let RData::SRV(service) = data {
        &service.target
    } else if let RData::MX(mail) = data {
        &mail.exchange
    } else {
        &binding_of(data)?.target_name
    };
    (!target.is_root()).then_some(target)
}

const fn binding_of(data: &RData) -> Option<&SVCB> {
    if let RData::SVCB(binding) | RData::HTTPS(HTTPS(binding)) = data {
        Some(binding)
    } else {
        None
    }
}

/// Whether a refused name is worth a report. A single label is that of a missing service, reverse
/// lookups are optional, and a stub resolver appends its search domains to any name that fails.
pub(super) fn is_reported(name: &str, search: &[String]) -> bool {
    let is_expansion = |domain: &String| {
        let domain = domain.trim_end_matches('.').to_ascii_lowercase();
        let short = name
            .strip_suffix(&domain)
            .and_then(|it| it.strip_suffix('.'));
        short.is_some_and(|it| it.contains('.'))
    };
    let is_reverse = name.ends_with(".in-addr.arpa") || name.ends_with(".ip6.arpa");
    name.contains('.') && !is_reverse && !search.iter().any(is_expansion)
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{OpCode, Query};
    use hickory_proto::rr::RecordType;
    use hickory_proto::rr::rdata::svcb::{IpHint, SvcParamKey};
    use hickory_proto::rr::rdata::{A, AAAA, CNAME, MX, SRV};

    use super::*;

    fn name(text: &str) -> Name {
        Name::from_ascii(text).unwrap()
    }

    fn addresses(reply: &[u8], name: &Name) -> Vec<(IpAddr, u32)> {
        found(reply, name).addresses
    }

    #[test]
    fn targets_count_with_their_additional_addresses_and_hints() {
        let record = |owner, data| Record::from_rdata(name(owner), 60, data);
        let address = |owner, last| record(owner, RData::A(A::new(192, 0, 2, last)));
        let hint = SvcParamValue::Ipv4Hint(IpHint(vec![A::new(192, 0, 2, 2)]));
        let binding = SVCB::new(1, Name::root(), vec![(SvcParamKey::Ipv4Hint, hint)]);
        let mut reply = Message::response(1, OpCode::Query);
        reply.answers = vec![
            record("a.test.", RData::CNAME(CNAME(name("Edge.test.")))),
            record(
                "edge.test.",
                RData::SRV(SRV::new(0, 0, 1, name("db.test."))),
            ),
            record("edge.test.", RData::MX(MX::new(0, name("mail.test.")))),
            record("edge.test.", RData::HTTPS(HTTPS(binding))),
            record("other.test.", RData::MX(MX::new(0, name("evil.test.")))),
        ];
        reply.additionals = vec![address("db.test.", 1), address("evil.test.", 3)];

        let expected = Found {
            addresses: [1, 2].map(|last| ([192, 0, 2, last].into(), 60)).into(),
            targets: (["edge.test", "db.test", "mail.test"].map(|text| (text.into(), 60))).into(),
        };
        assert_eq!(found(&reply.to_vec().unwrap(), &name("a.test.")), expected);
    }

    #[test]
    fn only_the_addresses_along_the_chain_of_aliases_count() {
        let record = |owner, ttl, data| Record::from_rdata(name(owner), ttl, data);
        let alias = |owner, target| record(owner, 5, RData::CNAME(CNAME(name(target))));
        let address = |owner, last| record(owner, 60, RData::A(A::new(192, 0, 2, last)));
        let v6 = "2001:db8::1".parse().unwrap();
        let mut reply = Message::response(1, OpCode::Query);
        reply.answers = vec![
            address("edge.test.", 1),
            alias("cdn.test.", "EDGE.test."),
            alias("API.example.com.", "cdn.test."),
            address("other.test.", 2),
            record("edge.test.", 1 << 31, RData::AAAA(AAAA(v6))),
            alias("loop.test.", "loop.test."),
        ];
        reply.additionals = vec![address("api.example.com.", 3)];
        let bytes = reply.to_vec().unwrap();
        let expected = [([192, 0, 2, 1].into(), 60), (v6.into(), 0)];
        assert_eq!(addresses(&bytes, &name("api.example.com.")), expected);
        assert_eq!(addresses(&bytes, &name("loop.test.")), []);
        let malformed = &bytes[..bytes.len() - 1];
        assert_eq!(addresses(malformed, &name("api.example.com.")), []);
    }

    #[test]
    fn a_chain_of_aliases_is_followed_as_far_as_glibc_does() {
        let link = |number: usize| name(&format!("a{number}.test."));
        let alias = |it| Record::from_rdata(link(it), 5, RData::CNAME(CNAME(link(it + 1))));
        let mut reply = Message::response(1, OpCode::Query);
        reply.answers = (0..17).map(alias).collect();
        let last = Record::from_rdata(link(17), 5, RData::A(A::new(192, 0, 2, 1)));
        reply.answers.push(last);
        let bytes = reply.to_vec().unwrap();
        assert_eq!(addresses(&bytes, &link(1)), [([192, 0, 2, 1].into(), 5)]);
        assert_eq!(addresses(&bytes, &link(0)), []);
    }

    #[test]
    fn a_dot_within_a_label_stays_escaped() {
        let odd = Name::from_labels([&b"A.example"[..], b"org"]).unwrap();
        let mut request = Message::query();
        request.add_query(Query::query(odd, RecordType::A));
        let found = question(&request.to_vec().unwrap()).unwrap();
        assert_eq!(text(&found), r"a\.example.org");
    }

    #[test]
    fn names_that_a_stub_resolver_makes_up_are_not_reported() {
        let search = ["Corp.example.".to_owned()];
        for (name, expected) in [
            ("api.example.com", true),
            ("db.corp.example", true),
            ("db", false),
            ("api.example.com.corp.example", false),
            ("7.2.0.192.in-addr.arpa", false),
        ] {
            assert_eq!(is_reported(name, &search), expected, "{name}");
        }
    }
}
