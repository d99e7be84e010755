use alloc::string::ToString as _;

use swarm_model::{
    assignments::key_of,
    types::{Annotations, Attachment, NetworkAttachmentConfig, STACK_LABEL},
};

use super::*;
use crate::{
    fixtures::{attach, id, network_spec},
    notifications::withdraw,
};

/// The networks `proxy`, `shop` and `ingress` have the subnets 10.0.N.0/24 by their place here.
const NETWORKS: [&str; 3] = ["ingress", "proxy", "shop"];

fn address(network: &str, host: u8) -> Ipv4Addr {
    let subnet = NETWORKS.iter().position(|name| *name == network).unwrap();
    Ipv4Addr::new(10, 0, u8::try_from(subnet).unwrap(), host)
}

/// `STACK_NAME` with the alias `NAME`, and with a VIP unless its host part is 0.
fn service(name: &str, network: &str, vip: u8) -> Assignment {
    let (stack, alias) = name.split_once('_').unwrap();
    let mut info = ServiceInfo {
        id: id(&name.replace('_', "")),
        name: name.into(),
        stack: stack.into(),
        ..ServiceInfo::default()
    };
    let (aliases, on) = (alloc::vec![alias.to_string()], id(network));
    if vip == 0 {
        let config = attach(&on);
        let config = NetworkAttachmentConfig { aliases, ..config };
        info.dnsrr_networks.push(config);
    } else {
        info.virtual_ips.push(Attachment {
            network: on,
            address: address(network, vip),
            prefix_len: 24,
            aliases,
            ipv6: None,
        });
    }
    Assignment::Service(info)
}

/// The task `tHOST`.
fn task(service: &str, network: &str, host: u8, state: &str, hostname: &str) -> Assignment {
    Assignment::Endpoint(EndpointInfo {
        network: id(network),
        address: address(network, host),
        task: Some(id(&format!("t{host}"))),
        service: Some(id(&service.replace('_', ""))),
        names: [format!("{service}.1.t{host}"), hostname.into()].into(),
        serving: matches!(state, "serving" | "draining"),
        draining: state == "draining",
        discoverable: state == "started",
        ..EndpointInfo::default()
    })
}

fn assignments(items: impl IntoIterator<Item = Assignment>) -> Assignments {
    let networks = NETWORKS.map(|name| {
        let mut spec = network_spec(name);
        spec.ingress = name == "ingress";
        Assignment::Network(Network {
            id: id(name),
            spec,
            ..Network::default()
        })
    });
    let all = networks.into_iter().chain(items);
    all.map(|item| (key_of(&item), item)).collect()
}

/// A task of a service on all networks.
fn client(service: &str, task: &str) -> Task {
    let stack = service.split('_').next().unwrap();
    let attachments = NETWORKS.map(|name| Attachment {
        network: id(name),
        ..Attachment::default()
    });
    Task {
        id: id(task),
        service: id(&service.replace('_', "")),
        service_annotations: Annotations {
            name: service.into(),
            labels: [(STACK_LABEL.into(), stack.into())].into(),
        },
        attachments: attachments.into(),
        ..Task::default()
    }
}

/// The host parts of the addresses; `None` if the name is not the swarm's.
fn resolve(names: &TaskNames, name: &str) -> Option<Vec<u8>> {
    let networks = names.networks.iter().map(|network| &network.names);
    let mut all = core::iter::once(&names.preferred).chain(networks);
    let found = all.find_map(|records| records.get(name))?;
    Some(
        found
            .iter()
            .map(|address| swarm_abi::Addr::from(*address).v4_octets()[3])
            .collect(),
    )
}

#[test]
fn a_task_that_does_not_listen_yet_is_found_by_its_peers_and_while_none_serves() {
    // The states of the tasks 11 and 12, and whom a peer and another service's task find.
    let cases: [(_, &[u8], &[u8]); 8] = [
        (["serving", "serving"], &[11, 12], &[11, 12]),
        (["serving", "started"], &[11, 12], &[11]),
        (["started", "started"], &[11, 12], &[11, 12]),
        (["serving", "draining"], &[11], &[11]),
        (["draining", "started"], &[11, 12], &[11]),
        (["serving", "not healthy yet"], &[11], &[11]),
        (["started", "not healthy yet"], &[11], &[11]),
        (["not healthy yet", "not healthy yet"], &[], &[]),
    ];
    for ([first, second], of_peer, of_other) in cases {
        let set = assignments([
            service("shop_db", "shop", 0),
            task("shop_db", "shop", 11, first, "a"),
            task("shop_db", "shop", 12, second, "b"),
        ]);
        for (asks, expected) in [("shop_db", of_peer), ("shop_app", of_other)] {
            let found = names(&set, &client(asks, "t9"), false);
            for name in ["shop_db", "db", "tasks.shop_db", "tasks.db"] {
                let case = format!("{name} for {asks}, {first} and {second}");
                assert_eq!(resolve(&found, name).unwrap(), expected, "{case}");
            }
            assert_eq!(resolve(&found, "a").unwrap(), [11]);
            assert_eq!(resolve(&found, "b").unwrap(), [12]);
        }
    }
}

#[test]
fn a_task_finds_itself_before_the_managers_know_that_it_has_started() {
    let set = assignments([
        service("shop_db", "shop", 2),
        task("shop_db", "shop", 11, "prepared", "a"),
    ]);
    let own = |has_health_check| names(&set, &client("shop_db", "t11"), has_health_check);
    assert_eq!(resolve(&own(false), "tasks.db").unwrap(), [11]);
    assert_eq!(resolve(&own(true), "tasks.db").unwrap(), [0; 0]);
}

#[test]
fn a_task_that_has_died_is_withdrawn_from_its_peers() {
    let set = assignments([
        service("shop_db", "shop", 0),
        task("shop_db", "shop", 11, "started", "a"),
    ]);
    let found = names(
        &withdraw(&set, [id("t11")].iter()),
        &client("shop_db", "t9"),
        false,
    );
    assert_eq!(resolve(&found, "db").unwrap(), [0; 0]);
}

#[test]
fn a_shared_hostname_leads_to_the_task_that_runs() {
    let cases: [(_, _, &[u8]); 5] = [
        ("member", ["draining", "prepared"], &[11]),
        ("member", ["draining", "serving"], &[12]),
        ("member", ["prepared", "prepared"], &[11, 12]),
        // A hostname that is also the service's name adds its tasks to the VIP.
        ("db", ["serving", "prepared"], &[2, 11]),
        ("db", ["prepared", "prepared"], &[2, 11, 12]),
    ];
    for (hostname, [old, new], expected) in cases {
        let set = assignments([
            service("shop_db", "shop", 2),
            task("shop_db", "shop", 11, old, hostname),
            task("shop_db", "shop", 12, new, hostname),
        ]);
        let found = names(&set, &client("shop_app", "t9"), false);
        let found = resolve(&found, hostname).unwrap();
        assert_eq!(found, expected, "{hostname}, {old} and {new}");
    }
}

#[test]
fn a_short_name_stays_in_the_own_stack() {
    let set = assignments([
        service("blog_db", "proxy", 2),
        service("shop_db", "shop", 3),
        service("blog_cache", "proxy", 4),
        service("shop_cache", "proxy", 5),
        service("blog_queue", "proxy", 6),
        service("shop_queue", "shop", 0),
        service("blog_mail", "proxy", 7),
    ]);
    let of_shop = names(&set, &client("shop_app", "t9"), false);
    let of_wiki = names(&set, &client("wiki_app", "t9"), false);
    let cases: [(_, &[u8], &[u8]); 5] = [
        ("db", &[3], &[2]),
        ("cache", &[5], &[4, 5]),
        ("queue", &[], &[6]),
        ("mail", &[7], &[7]),
        ("blog_db", &[2], &[2]),
    ];
    for (name, shop, wiki) in cases {
        assert_eq!(resolve(&of_shop, name).unwrap(), shop, "{name}");
        assert_eq!(resolve(&of_wiki, name).unwrap(), wiki, "{name}");
    }
    let on_proxy = &of_shop.networks[0].names["db"];
    assert_eq!(
        *on_proxy,
        [address("proxy", 2).into()].into(),
        "for db.proxy"
    );
}

#[test]
fn the_ingress_network_has_no_names() {
    let set = assignments([
        service("blog_web", "ingress", 2),
        task("blog_web", "ingress", 11, "serving", "a"),
    ]);
    let found = names(&set, &client("shop_app", "t9"), false);
    for name in ["blog_web", "tasks.blog_web", "a"] {
        assert_eq!(resolve(&found, name), None, "{name}");
    }
}

#[test]
fn only_an_enforced_policy_that_allows_nothing_outside_confines_queries() {
    const EGRESS: &str = swarm_model::labels::policy::EGRESS;
    let mut task = client("shop_db", "t1");
    (task.service_annotations.labels).insert(EGRESS.into(), "none".into());
    assert!(names(&assignments([]), &task, false).is_confined);
    for (labels, expected) in [
        (&[][..], false),
        (&[(EGRESS, "none")], true),
        (&[(EGRESS, "outside:443")], false),
        (&[(EGRESS, "none"), ("swarm.policy.mode", "audit")], false),
    ] {
        let service = Assignment::Service(ServiceInfo {
            id: task.service.clone(),
            labels: labels.iter().map(|it| (it.0.into(), it.1.into())).collect(),
            ..ServiceInfo::default()
        });
        let found = names(&assignments([service]), &task, false);
        assert_eq!(found.is_confined, expected, "{labels:?}");
    }
}
