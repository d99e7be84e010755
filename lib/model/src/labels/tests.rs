//! The table of labels: its refusals, its warnings, and the reference.

use alloc::{format, string::String, vec, vec::Vec};

use proptest::prelude::*;

use super::{
    policy::unmatched::{self, Services},
    review::{
        check, check_added, check_added_to_service, container_warnings, form, network_warnings,
        service_warnings, warnings,
    },
    table::{Kind, LABELS, find},
};
use crate::{
    standalone::{Definition, networking::PortBinding},
    types::{Annotations, Labels, Protocol, STACK_LABEL, ServiceSpec},
};

/// `NAME=VALUE` with spaces between them.
fn labels(text: &str) -> Labels {
    let pairs = text.split_whitespace().filter_map(|it| it.split_once('='));
    pairs.map(|it| (it.0.into(), it.1.into())).collect()
}

fn named(name: &str, text: &str) -> Annotations {
    Annotations {
        name: name.into(),
        labels: labels(text),
    }
}

/// An empty `expected` stands for no message.
#[track_caller]
fn assert_says(found: &[String], expected: &str, input: &str) {
    let is_right = match found {
        [] => expected.is_empty(),
        [one] => !expected.is_empty() && one.contains(expected),
        _ => false,
    };
    assert!(is_right, "{input}: {found:?}");
}

#[test]
fn the_reference_has_the_table_of_labels() {
    let rows = LABELS.iter().map(|label| {
        let of: Vec<_> = label.of.iter().map(|kind| kind.name()).collect();
        let value = label.value.map_or("set by the product", |(text, _)| text);
        [
            &format!("| `{}`", form(label)),
            &of.join(", "),
            value,
            label.effect,
        ]
        .join(" | ")
            + " |\n"
    });
    let table = format!("|---|---|---|---|\n{}\n", rows.collect::<String>());
    let page = include_str!("../../../../docs/reference/labels.md");
    assert!(
        page.contains(&table),
        "docs/reference/labels.md needs:\n{table}"
    );
}

#[test]
fn a_near_miss_gets_the_right_name_and_other_tools_get_no_warning() {
    for (name, expected) in [
        ("swarm.node.wiat", "did you mean swarm.node.wait?"),
        ("swarm.nodes.wait", "did you mean swarm.node.wait?"),
        (
            "swarm.polcy.allow",
            "did you mean swarm.policy.allow[.NAME]?",
        ),
        ("swarm.policies.allow.db", "mean swarm.policy.allow["),
        ("Swarm.Policy.Allow", "mean swarm.policy.allow["),
        ("swarm_traffic_allow", "mean swarm.traffic.allow["),
        ("swram.trafic.allow.8080", "mean swarm.traffic.allow["),
        ("swarm.volumes.policy", "mean swarm.volume.policy?"),
        (
            "swarm.volume.maxDowntime",
            "mean swarm.volume.max-downtime?",
        ),
        (
            "swarm.policy",
            "a service takes swarm.policy.allow[.NAME], ",
        ),
        ("swarm.network.encrypt", "That has none on a service: use"),
        ("swarm.cronjob.enable", ""),
        ("swarm.autoscaler.maximum", ""),
        ("swarm.traefik.enable", ""),
        ("swarm.node.name", ""),
        ("swarm.node", ""),
        ("swarm", ""),
        ("com.docker.swarm.node.id", ""),
        ("swarm.import.parked", ""),
    ] {
        let labels = labels(&format!("{name}=x"));
        assert_eq!(check(Kind::Service, &labels), Ok(()));
        assert_says(&warnings(Kind::Service, &labels), expected, name);
    }
}

#[test]
fn a_label_on_the_wrong_object_is_refused_only_under_a_reserved_prefix() {
    use Kind::{Container, Network, Node, Service, Swarm, Task, Volume};
    for (kind, label, is_refused, expected) in [
        (Task, "node.wait=always", false, "deploy.labels"),
        (Task, "volume.policy=keep", false, "deploy.labels"),
        (Volume, "volume.policy=keep", false, "set it on a service"),
        (Network, "network.encrypted=true", false, "--opt encrypted"),
        (Network, "traffic.unknown=1", false, "other objects take"),
        (Node, "policy.unknown=1", false, "other objects take"),
        (Node, "node.wait=1m", false, "no effect on a node"),
        (Container, "traffic.prefer=x", false, "set it on a service"),
        (Container, "traffic.alow=::1", false, "did you mean"),
        (Container, "traffic.allow.53/udp=::1", false, ""),
        (Node, "import.data.db=true", false, ""),
        (Service, "cron.enable=true", false, "a service takes"),
        (Task, "cron.schedule=@daily", false, "deploy.labels"),
        (Task, "container.name=a", false, "is not known"),
        (Service, "start.order=1", false, "is not known"),
        (Service, "rebalance.at=night", false, "is not known"),
        (Service, "node.wait=", false, "is empty"),
        (Service, "traffic.allow=,", true, "not an IP address"),
        (Service, "policy.allow=", true, "swarm.policy.allow"),
        (Task, "traffic.allow=::1", true, "deploy.labels"),
        (Task, "policy.allow=web", true, "deploy.labels"),
        (Container, "policy.allow=web", true, "set it on a service"),
        (Service, "traffic.alow=::1", true, "did you mean"),
        (Service, "traffic.weight=2", true, "node update"),
        (Service, "policy.isolate=web", true, "network create"),
        (Network, "policy.allow=web", true, "set it on a service"),
        (Node, "traffic.wieght=2", true, "did you mean"),
        (Container, "traffic.allow=lan", true, "not an IP address"),
        (Container, "traffic.allow.http=::1", true, ".PORT"),
        (Swarm, "network.encrypted=maybe", true, "neither true"),
    ] {
        let labels = labels(&format!("swarm.{label}"));
        let refusal = check(kind, &labels).err();
        assert_eq!(refusal.is_some(), is_refused, "{label}: {refusal:?}");
        let found = refusal.map_or_else(|| warnings(kind, &labels), |text| vec![text]);
        assert_says(&found, expected, label);
    }
}

#[test]
fn a_request_adds_no_label_of_ours_that_would_have_no_effect() {
    use Kind::{Container, Network, Node, Secret, Service, Task, Volume};
    for (kind, label, expected) in [
        (Task, "cron.schedule", "deploy.labels"),
        (Service, "cron.schedulee", "did you mean"),
        (Service, "volume.replicate", "is not known"),
        (Service, "node.wiat", "did you mean"),
        (Service, "container.devices", "--container-label"),
        (Container, "traffic.alow", "did you mean"),
        (Network, "network.encrypted", "--opt encrypted"),
        (Network, "traffic.allow", "set it on a service"),
        (Volume, "volume.standby", "set it on a service"),
        (Secret, "backup.schedulee", "did you mean"),
        (Service, "cron.schedule", ""),
        (Service, "cronjob.schedule", ""),
        (Service, "import.id", ""),
        (Container, "cron.schedule", ""),
        (Container, "traffic.prefer", ""),
        (Node, "volume.db", ""),
    ] {
        let labels = labels(&format!("swarm.{label}=x"));
        let refusal = check_added(kind, &labels, |_| false).err();
        assert_says(&Vec::from_iter(refusal), expected, label);
    }
}

#[test]
fn a_service_keeps_its_stored_labels_and_may_repeat_its_own_on_its_containers() {
    let mut spec = ServiceSpec::default();
    spec.task.container.labels = labels("swarm.cron.schedule=@daily");
    assert!(check_added_to_service(&spec, None).is_err());
    assert_eq!(check_added_to_service(&spec, Some(&spec)), Ok(()));

    spec.annotations.labels = spec.task.container.labels.clone();
    assert_eq!(check_added_to_service(&spec, None), Ok(()));
}

#[test]
fn every_label_of_users_refuses_a_senseless_value_where_it_belongs() {
    for label in LABELS.iter().filter(|label| label.value.is_some()) {
        let labels = labels(&format!("{}=?", label.name));
        for kind in label.of {
            assert_says(
                &Vec::from_iter(check(*kind, &labels).err()),
                label.name,
                "?",
            );
            assert_says(&warnings(*kind, &labels), "", label.name);
        }
    }
}

#[test]
fn a_rule_that_selects_nothing_gets_a_warning_unless_its_service_may_follow() {
    let stack = format!("{STACK_LABEL}=shop");
    let existing = [named("api", "role=api"), named("shop_proxy", &stack)];
    // For a service by itself, for one of a stack, and for a network.
    for (rules, expected) in [
        (
            "api:80,outside,10.0.0.0/8,stack=shop,label=role=api",
            [""; 3],
        ),
        ("none", [""; 3]),
        ("OUTSIDE", ["did you mean outside?"; 3]),
        ("outisde", ["did you mean outside?"; 3]),
        ("api:80,443", ["PEER:80,PEER:443"; 3]),
        ("apii", ["did you mean api?", "", "did you mean api?"]),
        ("proxy", ["no service has this name", "", ""]),
        ("node", ["did you mean none?", "", ""]),
        ("stack=blog", ["no stack has", "", ""]),
        ("label=role=db", ["no service has this label", "", ""]),
        ("db", [""; 3]),
    ] {
        let of_service = |more: &str| {
            let spec = ServiceSpec {
                annotations: named("db", &format!("swarm.policy.allow={rules} {more}")),
                ..ServiceSpec::default()
            };
            service_warnings(&spec, &existing)
        };
        let network = named("net", &format!("swarm.policy.isolate={rules}"));
        assert_says(&of_service(""), expected[0], rules);
        assert_says(&of_service(&stack), expected[1], rules);
        assert_says(&network_warnings(&network, &existing), expected[2], rules);
    }
    for (labels, expected) in [
        ("swarm.policy.allow=proxy", ""),
        ("swarm.policy.allow=prxy", "did you mean proxy?"),
        ("swarm.policy.mode=enforce", "without rules"),
        ("swarm.policy.mode=enforce swarm.policy.egress=none", ""),
        ("swarm.policy.mode=audit", ""),
    ] {
        let owner = named("shop_db", &format!("{labels} {stack}"));
        let found = unmatched::warnings(&owner, Services::All(&existing));
        assert_says(&found, expected, labels);
    }
}

#[test]
fn an_allow_list_that_restricts_no_port_of_a_container_gets_a_warning() {
    let port = PortBinding {
        target: 80,
        protocol: Protocol::Tcp,
        host_address: None,
        host_ports: Some((8080, 8080)),
    };
    let macvlan = crate::types::NetworkDriver::Macvlan;
    for (suffix, ports, is_on_macvlan, expected) in [
        ("", &[port][..], false, ""),
        (".8080", &[port], false, ""),
        (".80", &[port], false, "a port of the host"),
        (".8080/udp", &[port], false, "a port of the host"),
        ("", &[], false, "without a published port"),
        ("", &[port], true, "macvlan"),
    ] {
        let mut container = Definition::default();
        container.spec.labels = labels(&format!("swarm.traffic.allow{suffix}=::1"));
        container.networking.ports = ports.to_vec();
        assert_says(
            &container_warnings(&container, is_on_macvlan.then_some(&macvlan)),
            expected,
            suffix,
        );
    }
}

proptest! {
    #[test]
    fn a_message_names_its_label_whatever_that_is(
        name in "[sS]warm[._](policy|traffic|nodé)?[._]?\\PC{0,12}",
    ) {
        let labels = Labels::from([(name.clone(), String::new())]);
        let refusal = check(Kind::Task, &labels).err();
        for text in warnings(Kind::Task, &labels).into_iter().chain(refusal) {
            prop_assert!(text.contains(&name), "{}", text);
        }
    }
}

#[test]
fn labels_share_their_spellings() {
    for (name, values) in [
        ("node.wait", &["90m", "1h30m", "always", ""][..]),
        ("volume.max-downtime", &["90s", "1.5m"]),
        ("traffic.drain-timeout", &["1s", "500ms"]),
        ("cron.timeout", &["1h30m", "1d"]),
        ("cron.deadline", &["1h", ""]),
        ("cron.suspend", &["true", "yes"]),
        ("cron.schedule", &["*/5 * * * *", "0/5 * * * *"]),
        ("cron.schedule", &["@daily", "@every 1h"]),
        ("container.privileged", &["false", "0"]),
        ("container.devices", &["", "/dev/fuse,"]),
        ("network.encrypted", &["true", "True"]),
        ("traffic.allow.80", &["::1, ::2", "::1,"]),
        ("policy.allow", &["a, b", "a,,b"]),
        ("start.after", &["db:healthy", ""]),
    ] {
        let name = format!("swarm.{name}");
        let kind = find(&name).unwrap().of[0];
        for value in values {
            let labels = Labels::from([(name.clone(), (*value).into())]);
            assert_eq!(check(kind, &labels), Ok(()), "{name}={value}");
        }
    }
}
