use alloc::{string::ToString as _, vec};

use super::{
    check::{End, Host, Member, Segment, Swarm},
    *,
};
use crate::types::{PortConfig, Protocol, STACK_LABEL};

fn named(name: &str, labels: &[(&str, &str)]) -> Annotations {
    let labels = labels
        .iter()
        .map(|(key, value)| ((*key).into(), (*value).into()));
    Annotations {
        name: name.into(),
        labels: labels.collect(),
    }
}

fn segment(labels: &[(&str, &str)]) -> Segment {
    Segment {
        network: named("app", labels),
        is_internal: false,
    }
}

fn published() -> PortConfig {
    PortConfig {
        target_port: 80,
        published_port: 8080,
        ..PortConfig::default()
    }
}

/// Two nodes and a published service; the service and the second node have an allow-list.
fn swarm_with_allow_lists() -> Swarm {
    const LIST: (&str, &str) = ("swarm.traffic.allow", "192.0.2.0/25");
    let ip = |text: &str| text.parse().unwrap();
    let host = |address, list: Option<&str>| Host {
        addresses: vec![ip(address)],
        allow_list: list.map(|it| vec![it.parse().unwrap()]),
    };
    let web = Member {
        service: named("web", &[LIST]),
        ports: vec![published()],
        ..Member::default()
    };
    Swarm {
        hosts: vec![
            host("192.0.2.1", None),
            host("192.0.2.200", Some("192.0.2.64/26")),
        ],
        services: vec![web],
        bans: vec!["192.0.2.72/31".parse().unwrap()],
    }
}

#[test]
fn a_way_through_a_published_port_depends_on_both_ends_and_on_the_allow_lists() {
    let ip = |text: &str| text.parse().unwrap();
    let swarm = swarm_with_allow_lists();
    let web = &swarm.services[0];
    let task = |labels, is_internal| {
        End::Service(Member {
            service: named("cli", labels),
            networks: vec![Segment {
                is_internal,
                ..segment(&[])
            }],
            ..Member::default()
        })
    };
    let (open, some) = (
        "allowed: there is no policy",
        ", but not at every address of the nodes",
    );
    let outside = |address| End::Outside(Some(ip(address)));
    for (from, expected) in [
        (outside("192.0.2.70"), open.into()),
        (outside("192.0.2.73"), "denied: 192.0.2.73 is banned".into()),
        (outside("192.0.2.7"), format!("{open}{some}")),
        (
            outside("192.0.2.130"),
            "denied: 192.0.2.130 is not in swarm.traffic.allow".into(),
        ),
        (
            End::Outside(None),
            format!("{open}, for the clients on its allow-lists"),
        ),
        (End::Node(None), open.into()),
        (task(&[], false), format!("{open}{some}")),
        (
            task(&[(EGRESS, "outside")], false),
            "denied: no rule allows it (outbound)".into(),
        ),
        (
            task(&[], true),
            "denied: the source has no network that leads outside (outbound)".into(),
        ),
    ] {
        let found = swarm.ways(
            &from,
            &End::Service(web.clone()),
            Ports::single(Protocol::Tcp, 80),
        );
        assert_eq!(found[0].verdict, expected, "{from:?}");
    }
    let (second, port) = (
        End::Node(Some(ip("192.0.2.200"))),
        Ports::single(Protocol::Tcp, 8080),
    );
    let found = swarm.ways(&outside("192.0.2.7"), &second, port);
    assert_eq!(
        (found[0].name.as_str(), found[0].is_open),
        ("published port of web", false)
    );
}

#[test]
fn a_name_without_a_rule_may_be_the_target_of_an_allowed_one_on_that_rules_ports() {
    let client = End::Service(Member {
        service: named("cli", &[(EGRESS, "www.example.org:443")]),
        ..Member::default()
    });
    let verdicts = [443, 80].map(|port| {
        let server = End::Named("edge.example.net".into());
        let ports = Ports::single(Protocol::Tcp, port);
        Swarm::default()
            .ways(&client, &server, ports)
            .remove(0)
            .verdict
    });

    assert_eq!(
        verdicts,
        [
            "denied: no rule allows it, unless it is a CNAME, SRV or MX target of an allowed name",
            "denied: no rule allows it"
        ]
    );
}

#[test]
fn a_rule_that_cannot_be_read_is_refused() {
    for (label, value, expected) in [
        (
            ALLOW,
            "web, stack=shop:80-90, label=a=b:53/udp, [fd00::/8]:443, fd00::1, any:icmp",
            "",
        ),
        ("swarm.policy.allow.more", "none", ""),
        (EGRESS, "outside:443,nodes,10.0.0.0/8", ""),
        (ALLOW, "", "expected a service"),
        (ALLOW, ",", "expected a service"),
        (ALLOW, "web,none", "none stands alone"),
        (ALLOW, "10.0.0.0/33", "a subnet like 10.0.0.0/8"),
        (ALLOW, "web:0", "expected ports"),
        (ALLOW, "web:90-80", "expected ports"),
        (ALLOW, "web:80/sctp", "expected ports"),
        (ALLOW, "label=a", "expected label=KEY=VALUE"),
        (ALLOW, "nodes", "always admitted"),
        (EGRESS, "db", "its own label"),
        (MODE, "warn", "only \"audit\""),
        (ISOLATE, "web", "not known here"),
        ("swarm.policy.allowed", "web", "not known here"),
    ] {
        let spec = ServiceSpec {
            annotations: named("a", &[(label, value)]),
            ..ServiceSpec::default()
        };
        let text = check_service(&spec)
            .err()
            .map_or_default(|it| it.to_string());
        assert!(
            text.contains(expected) && text.is_empty() == expected.is_empty(),
            "{value}: {text}"
        );
    }
}

#[test]
fn labels_that_nothing_would_enforce_are_refused() {
    let annotations = named("a", &[(ISOLATE, "none")]);
    for (driver, ingress, is_valid) in [
        ("overlay", false, true),
        ("overlay", true, false),
        ("bridge", false, false),
        ("ipvlan", false, false),
    ] {
        let spec = NetworkSpec {
            annotations: annotations.clone(),
            driver: driver.into(),
            ingress,
            ..NetworkSpec::default()
        };
        assert_eq!(check_network(&spec).is_ok(), is_valid, "{driver}");
    }
    let mut spec = ServiceSpec {
        annotations: named("a", &[(ALLOW, "none")]),
        ..ServiceSpec::default()
    };
    spec.task.node_network = Some(NodeNetwork::Host);
    assert!(check_service(&spec).is_err());
}

#[test]
fn the_rules_of_a_service_and_of_its_network_add_up() {
    const AUDIT: (&str, &str) = (MODE, "audit");
    let isolated: &[_] = &[(ISOLATE, "proxy:80")];
    let none: &[(&str, &str)] = &[];
    for (own, shared, from, expected) in [
        (none, none, "web", "allowed: there is no policy"),
        (none, isolated, "web", "denied"),
        (
            none,
            isolated,
            "proxy",
            "allowed by swarm.policy.isolate=proxy:80",
        ),
        (none, isolated, "db", "allowed by same service"),
        (none, isolated, "outside", "allowed: there is no policy"),
        (
            &[(ALLOW, "web")],
            isolated,
            "web",
            "allowed by swarm.policy.allow=web",
        ),
        (&[(ALLOW, "web")], none, "outside", "denied"),
        (&[(ALLOW, "web:81")], none, "web", "denied"),
        (
            &[(ALLOW, "web"), (STACK_LABEL, "shop")],
            none,
            "shop_web",
            "allowed",
        ),
        (&[(ALLOW, "web")], none, "shop_web", "denied"),
        (&[AUDIT], none, "web", "audited"),
        (&[AUDIT], isolated, "web", "denied"),
        (none, &[isolated[0], AUDIT], "web", "audited"),
        (&[(ALLOW, "web:http")], none, "web", "denied"),
    ] {
        let http = Ports::single(Protocol::Tcp, 80);
        let member = |service| {
            End::Service(Member {
                service,
                networks: vec![segment(shared)],
                ports: vec![published()],
                node_network: None,
            })
        };
        let source = if from == "outside" {
            End::Outside(None)
        } else {
            member(named(from, &[]))
        };
        let found = Swarm::default().ways(&source, &member(named("db", own)), http);
        assert!(
            found[0].verdict.starts_with(expected),
            "{own:?} {shared:?} {from}: {found:?}"
        );
    }
}
