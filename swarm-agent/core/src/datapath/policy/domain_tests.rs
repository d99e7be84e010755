use alloc::{format, string::String, vec, vec::Vec};
use core::{net::IpAddr, time::Duration};

use swarm_abi::{Addr, maps::AnswerKey};
use swarm_model::{
    assignments::{AssignmentKey, key_of},
    labels::policy::{EGRESS, MODE},
    types::{NetworkAllocation, NetworkDriver, Task},
};

use super::*;
use crate::fixtures::id;

const HOUR_S: u32 = 3600;

/// The rules of a node with a task of `web`, which has these, and with the overlay 10.0.1.0/24.
fn rules(egress: &str, mode: &str) -> DomainRules {
    let mut task = Task {
        service: web(),
        ..Task::default()
    };
    task.service_annotations.name = "web".into();
    task.service_annotations.labels = [(EGRESS, egress), (MODE, mode)]
        .map(|(name, value)| (name.into(), value.into()))
        .into();
    let mut network = Network::default();
    network.spec.driver = NetworkDriver::Overlay;
    network.allocation = Some(NetworkAllocation {
        subnet: "10.0.1.0/24".parse().unwrap(),
        ..NetworkAllocation::default()
    });
    let items = [Assignment::Task(task), Assignment::Network(network)];
    let items: [(AssignmentKey, _); 2] = items.map(|it| (key_of(&it), it));
    Policies::of(&items.into()).domain_rules()
}

fn enforced(egress: &str) -> DomainRules {
    rules(egress, "enforce")
}

fn web() -> ServiceId {
    id("web")
}

/// The maps of a node.
#[derive(Default)]
struct Maps {
    answers: Answers,
    grants: Grants,
}

impl Maps {
    fn resolve(
        &mut self,
        rules: &DomainRules,
        name: &str,
        address: &str,
        [now_s, ttl_s]: [u32; 2],
    ) {
        let resolved = Resolved {
            name,
            address: address.parse().unwrap(),
            ttl_s,
        };
        let now = Duration::from_secs(now_s.into());
        let ((key, value), grants) = rules.entries(&web(), resolved, now);
        self.answers.insert(key, value);
        self.grants.extend(grants);
    }

    fn send_to(&mut self, address: &str, now_s: u32) {
        let own = (self.grants.iter_mut()).filter(|it| it.0.server.addr == addr(address));
        own.for_each(|(_, grant)| grant.used_s = now_s);
    }

    fn expired(&self, rules: &DomainRules, now_s: u32) -> Vec<String> {
        let found = self.answers.expired(rules, &self.grants, now_s);
        addresses(found.into_iter().map(|answer| answer.key))
    }
}

fn addr(text: &str) -> Addr {
    text.parse::<IpAddr>().unwrap().into()
}

fn addresses(keys: impl IntoIterator<Item = AnswerKey>) -> Vec<String> {
    let text = |key: AnswerKey| format!("{}", key.answer.addr);
    keys.into_iter().map(text).collect()
}

fn granted(grants: &Grants) -> Vec<String> {
    let text = |it: &swarm_abi::maps::GrantKey| {
        let (server, port) = (it.server, u16::from_be(it.server.port_be));
        format!("{} {}:{port} /{}", server.addr, server.proto, it.prefix_len)
    };
    grants.keys().map(text).collect()
}

#[test]
fn other_names_are_refused_only_if_the_policy_confines_the_service_to_its_names() {
    use Lookup::{Deny, Forward, Grant, Observe};
    for (rules, expected) in [
        (enforced("a.test:443,192.0.2.7,nodes"), [Grant, Deny, Deny]),
        (enforced("a.test:443,outside:80"), [Grant, Observe, Forward]),
        (enforced("a.test,any:icmp"), [Grant, Observe, Forward]),
        (rules("a.test:443", "audit"), [Observe, Observe, Forward]),
        (rules("none", "audit"), [Observe, Observe, Forward]),
        (enforced("192.0.2.7"), [Forward; 3]),
    ] {
        let found = ["a.test", "b.test", "*.test"].map(|name| rules.lookup(&web(), name));
        assert_eq!(found, expected, "{rules:?}");
        assert_eq!(rules.lookup(&id("db"), "b.test"), Forward);
    }
}

#[test]
fn an_answer_grants_the_ports_of_its_rules_and_no_local_address() {
    let rules = enforced("a.test:443/tcp,*.test:8000-8001/udp,all.example,b.test:25");
    let mut maps = Maps::default();
    let closed =
        "10.0.1.7 127.0.0.1 169.254.7.7 0.0.0.0 224.0.0.1 ::1 :: fe80::1 ::ffff:169.254.7.7";
    for address in closed.split(' ').chain(["::ffff:192.0.2.1"]) {
        maps.resolve(&rules, "a.test", address, [0, 0]);
    }
    maps.resolve(&rules, "all.example", "10.0.2.7", [0, 0]);
    let mut found = granted(&maps.grants);
    found.sort();
    let expected = [
        "10.0.2.7 0:0 /160",
        "192.0.2.1 17:8000 /191",
        "192.0.2.1 6:443 /192",
    ];
    assert_eq!(found, expected);
}

#[test]
fn grants_follow_the_rules_for_earlier_lookups() {
    let mut maps = Maps::default();
    let audit = rules("none", "audit");
    maps.resolve(&audit, "a.example.org", "192.0.2.1", [0, 0]);
    maps.resolve(&audit, "b.example.org", "192.0.2.2", [0, 0]);
    assert_eq!(maps.grants, Grants::new());
    assert_eq!(maps.expired(&audit, 48 * HOUR_S), [""; 0]);
    assert_eq!(
        maps.answers.names(&web(), addr("192.0.2.2")),
        ["b.example.org"]
    );
    let under = |egress| granted(&maps.answers.grants(&enforced(egress), None, 0));
    let both = ["192.0.2.1 6:443 /192", "192.0.2.2 6:443 /192"];
    assert_eq!(under("*.example.org:443/tcp"), both);
    assert_eq!(under("a.example.org:443/tcp"), both[..1]);
    assert_eq!(maps.expired(&enforced("none"), 0).len(), 2);
}

#[test]
fn an_answer_lasts_for_its_ttl_and_an_hour_after_its_last_use() {
    let (rules, mut maps) = (enforced("a.test"), Maps::default());
    maps.resolve(&rules, "a.test", "192.0.2.1", [10, 0]);
    maps.resolve(&rules, "a.test", "192.0.2.2", [10, 0]);
    maps.resolve(&rules, "a.test", "192.0.2.3", [10, 3 * HOUR_S]);
    maps.send_to("192.0.2.2", HOUR_S);
    let all = ["192.0.2.1", "192.0.2.2", "192.0.2.3"];
    for (now_s, count) in [
        (HOUR_S + 10, 0),
        (HOUR_S + 11, 1),
        (2 * HOUR_S + 1, 2),
        (3 * HOUR_S + 11, 3),
    ] {
        assert_eq!(maps.expired(&rules, now_s), all[..count], "{now_s}");
    }
}

#[test]
fn a_full_service_loses_the_answers_that_are_unused_longest_and_have_no_connection() {
    let (rules, mut maps) = (enforced("a.test,outside:80"), Maps::default());
    let address = |it: usize| format!("198.18.{}.{}", it / 256, it % 256);
    for (number, now_s) in (0..MAX_ANSWERS - 1).zip(0..) {
        maps.resolve(&rules, "a.test", &address(number), [now_s, 0]);
    }
    maps.resolve(&rules, "b.test", "192.0.2.1", [5000, 0]);
    maps.send_to(&address(0), 5000);
    let policy = maps.grants.keys().next().unwrap().server.policy;
    let open = [(policy, addr(&address(1))), (policy + 1, addr(&address(2)))];
    let evicted = (maps.answers).evicted((&rules, &web()), &maps.grants, &open.into());
    let mut expected = vec![String::from("192.0.2.1")];
    expected.extend((2..=MAX_ANSWERS / 4).map(address));
    assert_eq!(addresses(evicted), expected);
}

#[test]
fn one_connection_keeps_only_the_early_names_of_its_address_and_one_for_each_rule() {
    let (rules, mut maps) = (enforced("*.big.test:9000,b.test:25"), Maps::default());
    let name = |number: usize| match number {
        100 => String::from("b.test"),
        _ => format!("n{number}.big.test"),
    };
    for (number, now_s) in (0..MAX_ANSWERS).zip(0..) {
        maps.resolve(&rules, &name(number), "192.0.2.1", [now_s, 0]);
    }
    let policy = maps.grants.keys().next().unwrap().server.policy;
    let open = [(policy, addr("192.0.2.1"))].into();

    for key in (maps.answers).evicted((&rules, &web()), &maps.grants, &open) {
        maps.answers.remove(&key);
    }

    let kept = (0..16)
        .chain([100])
        .chain(17 + MAX_ANSWERS / 4..MAX_ANSWERS);
    let mut expected: Vec<String> = kept.map(name).collect();
    expected.sort();
    assert_eq!(maps.answers.names(&web(), addr("192.0.2.1")), expected);
}

#[test]
fn a_target_counts_as_the_allowed_name_that_referred_to_it() {
    let (audit, mut maps) = (rules("none", "audit"), Maps::default());
    let target = |name| format!("{}", target_address(name));
    maps.resolve(&audit, "_db._tcp.a.test", &target("db.cdn.test"), [0, 60]);
    maps.resolve(&audit, "b.test", &target("other.cdn.test"), [0, 60]);
    let recorded = |rules: &DomainRules, name| {
        let all = maps.answers.recorded_as(rules, &web(), name).into_iter();
        Vec::from_iter(all.map(|(name, lookup)| format!("{name} {lookup:?}")))
    };

    assert_eq!(
        recorded(&audit, "db.cdn.test"),
        ["_db._tcp.a.test Observe", "db.cdn.test Observe"]
    );
    let rules = enforced("_db._tcp.a.test:27017");
    assert_eq!(recorded(&rules, "db.cdn.test"), ["_db._tcp.a.test Grant"]);
    assert_eq!(recorded(&rules, "a.test"), ["a.test Observe"]);
    for name in ["data.db.cdn.test", "other.cdn.test", "_tcp.a.test", "test"] {
        assert_eq!(recorded(&rules, name), [""; 0], "{name}");
    }
    assert_eq!(maps.answers.grants(&rules, None, 0), Grants::new());
    assert_eq!(maps.expired(&rules, HOUR_S).len(), 0);
    assert_eq!(maps.expired(&rules, HOUR_S + 1).len(), 2);
}

#[test]
fn an_idle_address_closes_only_when_its_name_has_lost_it_or_no_server_replies_for_a_day() {
    let (rules, mut maps) = (enforced("*.test"), Maps::default());
    maps.resolve(&rules, "a.test", "192.0.2.1", [0, 60]);
    maps.resolve(&rules, "a.test", "192.0.2.2", [0, 60]);
    maps.resolve(&rules, "silent.test", "192.0.2.3", [0, 60]);
    let mut renewals = Renewals::default();
    let sweep = |maps: &mut Maps, renewals: &mut Renewals, now_s| {
        let removed = renewals.defer(&maps.answers.expired(&rules, &maps.grants, now_s));
        for key in &removed {
            maps.answers.remove(key);
        }
        let due = renewals.due_names(&maps.answers, &web());
        [addresses(removed), Vec::from_iter(due)].map(|list| list.join(" "))
    };

    assert_eq!(sweep(&mut maps, &mut renewals, HOUR_S), ["", ""]);
    let both = "a.test silent.test";
    assert_eq!(sweep(&mut maps, &mut renewals, HOUR_S + 1), ["", both]);

    let present = ["192.0.2.1", "192.0.2.9"].map(|text| text.parse().unwrap());
    for (key, value) in renewals.settle(&maps.answers, &web(), ("a.test", &present), HOUR_S + 2) {
        maps.answers.insert(key, value);
    }
    for (now_s, expected) in [
        (2 * HOUR_S + 2, ["192.0.2.2", "silent.test"]),
        (2 * HOUR_S + 3, ["", both]),
        (25 * HOUR_S, ["192.0.2.3", "a.test"]),
    ] {
        assert_eq!(sweep(&mut maps, &mut renewals, now_s), expected, "{now_s}");
    }
}

#[test]
fn a_refused_name_is_a_denial_until_it_is_old_or_allowed() {
    let (rules, mut refused) = (enforced("a.test"), RefusedLookups::default());
    let at = Duration::from_secs;
    for number in 0..100 {
        refused.count(&web(), &format!("{number}.test"), at(number));
        refused.count(&web(), "b.test", at(number));
    }
    let rows = refused.rows(&rules);
    assert_eq!((rows.len(), rows[63].packets), (64, 100));
    let denied = |rules: &DomainRules| {
        let all = refused.denials(rules, at(99)).into_iter();
        all.map(|it| it.dns_name).collect::<Vec<_>>()
    };
    assert_eq!(denied(&rules), ["99.test", "b.test"]);
    assert_eq!(denied(&enforced("b.test")), ["99.test"]);
}
