//! Egress rules by DNS name, as the resolver applies them: the question of a request, the addresses
//! of a reply, and the policy that decides about both.

use std::net::IpAddr;

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData};

/// The longest chain of CNAME records, as in glibc's resolver.
const MAX_ALIASES: usize = 16;

/// The rules of all services on this host. Names are in lower case and have no final dot.
pub trait EgressPolicy: Send + Sync + 'static {
    /// Whether the lookups of a service concern its policy. Those of all others cost nothing more.
    fn applies_to(&self, service: &str) -> bool;
    /// Whether a query may be forwarded.
    fn permits(&self, service: &str, name: &str) -> bool;
    /// Counts a query that was not permitted.
    fn count_refusal(&self, service: &str, name: &str);
    /// Grants the addresses of a reply, each with its TTL. `false`: the task must not get them.
    fn grant(&self, service: &str, name: &str, addresses: &[(IpAddr, u32)]) -> bool;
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

/// The addresses that a reply has for a name or its aliases, with their TTLs. Records for other
/// names count for nothing, and neither does a malformed reply.
pub fn addresses(reply: &[u8], name: &Name) -> Vec<(IpAddr, u32)> {
    let message = Message::from_vec(reply).ok();
    let message = message.filter(|it| it.metadata.response_code == ResponseCode::NoError);
    let answers = message.map_or_default(|it| it.answers);
    let (mut found, mut owner) = (Vec::new(), Some(name));
    for _ in 0..=MAX_ALIASES {
        let Some(name) = owner.take() else { break };
        let own = answers.iter().filter(|it| it.name == *name);
        for record in own.filter(|it| it.dns_class == DNSClass::IN) {
            // A TTL with the highest bit set is zero (RFC 2181, section 8).
            let ttl = if record.ttl >> 31 == 0 { record.ttl } else { 0 };
            if let RData::CNAME(alias) = &record.data {
                owner = Some(&alias.0);
            }
            found.extend(record.data.ip_addr().map(|address| (address, ttl)));
        }
    }
    found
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
    use hickory_proto::rr::rdata::{A, AAAA, CNAME};
    use hickory_proto::rr::{Record, RecordType};

    use super::*;

    fn name(text: &str) -> Name {
        Name::from_ascii(text).unwrap()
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
