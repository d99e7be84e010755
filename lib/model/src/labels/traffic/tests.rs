use alloc::{format, string::ToString, vec};

use proptest::prelude::*;

use super::*;
use crate::{
    fixtures::port,
    types::{EndpointSpec, NetworkAttachmentConfig},
};

fn labels_of(pairs: &[(&str, &str)]) -> Labels {
    let pairs = pairs.iter();
    pairs
        .map(|(name, value)| ((*name).to_string(), (*value).to_string()))
        .collect()
}

fn shown(sources: Option<&[IpNet]>) -> String {
    match sources {
        None => String::from("any"),
        Some(all) => {
            let all: Vec<String> = all.iter().map(ToString::to_string).collect();
            all.join(" ")
        }
    }
}

#[test]
fn a_port_has_its_own_list_or_the_services() {
    let rules = Rules::read(&labels_of(&[
        ("swarm.traffic.allow", "10.0.0.0/8, 192.0.2.7"),
        ("swarm.traffic.allow.8080/tcp", "10.1.2.3/24"),
        ("swarm.cronjob.enable", "true"),
        ("com.example.owner", "me"),
    ]))
    .unwrap();
    assert!(!rules.by_client);
    assert_eq!(shown(rules.own_sources(&port(8080, 80))), "10.1.2.0/24");
    let udp = PortConfig {
        protocol: Protocol::Udp,
        ..port(8080, 80)
    };
    assert_eq!(rules.own_sources(&udp), None);
    assert_eq!(shown(rules.common_sources()), "10.0.0.0/8 192.0.2.7/32");
    let none = Rules::read(&Labels::new()).unwrap();
    assert_eq!(shown(none.common_sources()), "any");
}

#[test]
#[expect(clippy::too_many_lines, reason = "most of it is a table")]
fn what_cannot_be_carried_out_is_refused_with_the_reason() {
    let service = |label: &str, value: &str, ports: &[PortConfig]| {
        let mut spec = ServiceSpec::default();
        spec.annotations.labels = labels_of(&[(&format!("swarm.traffic.{label}"), value)]);
        spec.endpoint = Some(EndpointSpec {
            ports: ports.to_vec(),
            ..EndpointSpec::default()
        });
        spec
    };
    let web = [port(8080, 80)];
    let of_node = [PortConfig {
        publish_mode: PublishMode::Host,
        ..port(8080, 80)
    }];
    let on_host = |label, value| {
        let mut spec = service(label, value, &of_node);
        spec.task.node_network = Some(NodeNetwork::Host);
        spec
    };
    let mut dns = service("affinity", "client-ip", &web);
    dns.endpoint.as_mut().unwrap().mode = EndpointMode::DnsRoundRobin;
    let mut on_a_network = service("affinity", "client-ip", &[]);
    on_a_network.task.networks = vec![NetworkAttachmentConfig::default()];
    for (spec, expected) in vec![
        (service("affinity", "client-ip", &web), ""),
        (on_a_network, ""),
        (service("affinity", "cookie", &web), "only \"client-ip\""),
        (dns, "dnsrr"),
        (
            service("affinity", "client-ip", &of_node),
            "needs a network",
        ),
        (on_host("affinity", "client-ip"), "needs a network"),
        (service("prefer", "local", &web), ""),
        (service("prefer", "remote", &web), "only \"local\""),
        (service("prefer", "local", &of_node), "needs a network"),
        (service("allow", "10.0.0.0/8", &web), ""),
        (service("allow", "10.0.0.0/8", &of_node), ""),
        (
            service("allow", "10.0.0.0/8", &[]),
            "needs a published port",
        ),
        (
            on_host("allow", "10.0.0.0/8"),
            "has no effect on the network host",
        ),
        (
            on_host("allow.8080", "10.0.0.0/8"),
            "has no effect on the network host",
        ),
        (service("allow", "", &web), "\"\" is not an IP address"),
        (
            service("allow", "10.0.0.0/33", &web),
            "\"10.0.0.0/33\" is not",
        ),
        (service("allow", "::1,::/129", &web), "\"::/129\" is not"),
        (service("allow.8080", "10.0.0.1", &web), ""),
        (service("allow.8081", "10.0.0.1", &web), "does not publish"),
        (
            service("allow.8080/udp", "10.0.0.1", &web),
            "does not publish",
        ),
        (service("allow.8080/sctp", "10.0.0.1", &web), "is not known"),
        (service("allow.http", "10.0.0.1", &web), "is not known"),
        (service("allow.0", "10.0.0.1", &web), "is not known"),
        (service("alow", "10.0.0.1", &web), "is not known"),
        (service("deny.8080", "10.0.0.1", &web), "is not known"),
    ] {
        let labels = &spec.annotations.labels;
        let text = check(&spec).err().map(|error| error.to_string());
        match text {
            None => assert_eq!(expected, "", "{labels:?} was accepted"),
            Some(text) => {
                assert!(!expected.is_empty(), "{labels:?}: {text}");
                assert!(text.contains(expected), "{labels:?}: {text}");
            }
        }
    }
}

fn subnet() -> impl Strategy<Value = IpNet> {
    (0..4_u8, 0..4_u8, 22..=32_u8).prop_map(|(third, last, prefix_len)| {
        format!("10.0.{third}.{last}/{prefix_len}").parse().unwrap()
    })
}

proptest! {
    #[test]
    fn an_address_is_in_both_lists_if_it_is_in_each(
        one in prop::collection::vec(subnet(), 0..5),
        other in prop::collection::vec(subnet(), 0..5),
        third in 0..4_u8,
        last in 0..8_u8,
    ) {
        let address = IpAddr::from([10, 0, third, last]);
        let is_in = |list: &[IpNet]| list.iter().any(|subnet| subnet.contains(&address));
        prop_assert_eq!(is_in(&intersection(&one, &other)), is_in(&one) && is_in(&other));
    }
}

#[test]
fn a_node_says_how_much_its_tasks_get() {
    for (label, value, expected) in [
        ("com.example.zone", "a", Some(1)),
        ("swarm.traffic.weight", "3", Some(3)),
        ("swarm.traffic.weight", "0", None),
        ("swarm.traffic.weight", "101", None),
        ("swarm.traffic.weight", "much", None),
        ("swarm.traffic.wieght", "3", None),
    ] {
        let found = weight(&labels_of(&[(label, value)]));
        assert_eq!(found.ok(), expected, "{label}={value}");
    }
}

#[test]
fn only_our_labels_are_sent_to_nodes() {
    let all = labels_of(&[("swarm.traffic.allow", "10.0.0.1"), ("other", "x")]);
    assert_eq!(
        labels(&all).keys().collect::<Vec<_>>(),
        vec!["swarm.traffic.allow"]
    );
}
