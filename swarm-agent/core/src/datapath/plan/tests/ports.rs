//! Host-mode ports, port ranges and allow-lists.

use swarm_abi::allow_list::{AllowedKey, SUB_INTERFACES};

use super::*;

#[test]
fn other_tasks_do_not_get_around_the_list_of_a_host_mode_port() {
    let on_ingress = endpoint_key(INGRESS_VNI, [10, 0, 0, 5]);
    let on_node = endpoint_key(LOCAL_VNI, [172, 17, 0, 2]);
    for (facts, endpoint) in [(facts(), on_ingress), (without_networks(), on_node)] {
        let is_guarded = |labels: &[(&str, &str)]| {
            let maps = plan(&labelled(labels), &facts);
            maps.endpoints[&endpoint].flags & ENDPOINT_RESTRICTED != 0
        };
        assert!(!is_guarded(&[]));
        assert!(is_guarded(&[("swarm.traffic.allow.32767", "192.0.2.0/24")]));
    }
}

#[test]
fn the_addresses_of_sub_interfaces_are_listed_one_by_one() {
    let addresses = ["192.0.2.9", "2001:db8::9"].map(|it| it.parse::<IpAddr>().unwrap());
    let mut facts = facts();
    facts.sub_interfaces = addresses.into();
    let maps = plan(&labelled(&[]), &facts);
    for (address, bits) in addresses.into_iter().zip([32, 128]) {
        let key = AllowedKey::subnet(SUB_INTERFACES, address.into(), bits);
        assert!(maps.allowed.contains_key(&key), "{address}");
    }
}

#[test]
fn a_host_mode_port_leads_to_its_task_alone() {
    let maps = plan(&labelled(&[]), &facts());
    let on_ingress = maps.published[&port(32_767)];
    assert_eq!(on_ingress.backend_count, 1);
    let expected = (INGRESS_VNI, Addr::v4([10, 0, 0, 5]));
    assert_eq!(backend(&maps, on_ingress), expected);

    let maps = plan(&labelled(&[]), &without_networks());
    let local = maps.published[&port(32_767)];
    let expected = (LOCAL_VNI, Addr::v4([172, 17, 0, 2]));
    assert_eq!(backend(&maps, local), expected);
}

#[test]
fn an_internal_network_has_no_egress() {
    let mut assignments = labelled(&[]);
    let mut network = assignments.network(&id('n')).unwrap().clone();
    network.spec.internal = true;
    assignments.insert(
        AssignmentKey::Network(id('n')),
        Assignment::Network(network),
    );
    let maps = plan(&assignments, &facts());
    let flags = |ifindex| maps.interfaces[&InterfaceKey::v4(ifindex)].flags;
    assert_eq!((flags(11), flags(12)), (0, INTERNAL));
    let endpoint = maps.endpoints[&endpoint_key(4097, [10, 0, 1, 5])];
    assert_eq!(endpoint.flags, 0);

    let mut only_internal = facts();
    let is_left = |interface: &LocalInterface| {
        interface.owner == Owner::Host || interface.network == Some(id('n'))
    };
    only_internal.interfaces.retain(is_left);
    let maps = plan(&assignments, &only_internal);
    assert_eq!(maps.published.get(&port(32_767)), None);
}

#[test]
fn a_port_is_restricted_by_the_service_and_by_the_node() {
    let here = |sources: Option<&str>| LocalFacts {
        allowed_sources: sources.map(|text| alloc::vec![text.parse().unwrap()]),
        ..facts()
    };
    let all = "swarm.traffic.allow";
    for (labels, node, expected) in [
        (&[][..], None, [None, None]),
        (
            &[(all, "10.0.0.0/8")],
            None,
            [Some("10.0.0.0/8"), Some("10.0.0.0/8")],
        ),
        (
            &[],
            Some("10.1.0.0/16"),
            [Some("10.1.0.0/16"), Some("10.1.0.0/16")],
        ),
        (
            &[
                (all, "10.0.0.0/8"),
                ("swarm.traffic.allow.8080", "192.0.2.7"),
            ],
            Some("10.1.0.0/16"),
            [Some(""), Some("10.1.0.0/16")],
        ),
        (
            &[("swarm.traffic.allow", "nonsense")],
            None,
            [Some(""), Some("")],
        ),
    ] {
        let maps = plan(&labelled(labels), &here(node));
        for (number, expected) in [8080, 32_767].into_iter().zip(expected) {
            let list = maps.published[&port(number)].allow_list;
            let keys = maps.allowed.keys();
            let sources: Vec<String> = keys
                .filter(|key| key.client.list == list)
                .map(|key| alloc::format!("{}/{}", key.client.addr, key.subnet_prefix_len()))
                .collect();
            let found = (list != 0).then(|| sources.join(" "));
            assert_eq!(found.as_deref(), expected, "{labels:?} {node:?} {number}");
        }
        for last in [5, 6] {
            let on = |vni, third| maps.endpoints[&endpoint_key(vni, [10, 0, third, last])].flags;
            let guarded = expected[0].map_or(0, |_| ENDPOINT_RESTRICTED);
            assert_eq!(
                on(4096, 0) & ENDPOINT_RESTRICTED,
                guarded,
                "{labels:?} {node:?}"
            );
            assert_eq!(on(4097, 1) & ENDPOINT_RESTRICTED, 0);
        }
    }
}

#[test]
fn the_ports_of_a_range_share_one_table_and_one_allow_list() {
    let mut assignments = labelled(&[("swarm.traffic.allow", "10.0.0.0/8,192.0.2.7")]);
    let with_one_port = plan(&assignments, &facts());
    let mut info = assignments.service(&id('s')).unwrap().clone();
    let range = (49_152..=65_535).map(|number| crate::fixtures::port(number, number));
    info.ports.extend(range);
    assignments.insert(service().0, Assignment::Service(info));
    let maps = plan(&assignments, &facts());
    assert_eq!(maps.published.len(), with_one_port.published.len() + 16_384);
    let published = with_one_port.published.clone();
    assert_eq!(DesiredMaps { published, ..maps }, with_one_port);
}

#[test]
fn a_tasks_interfaces_name_the_ports_that_lead_to_it() {
    let maps = plan(&labelled(&[]), &facts());
    let tables = [8080, 32_767].map(|number| maps.published[&port(number)].service);
    for (ifindex, expected) in [(11, tables), (12, tables), (13, [0, 0])] {
        let interface = maps.interfaces[&InterfaceKey::v4(ifindex)];
        assert_eq!([interface.ingress_ports, interface.host_ports], expected);
    }
}

#[test]
fn a_prepared_replacement_gets_a_host_mode_port_only_when_the_old_task_has_ended() {
    for name in ['b', 'z'] {
        let (mut assignments, mut facts) = (labelled(&[]), without_networks());
        let mut tasks = swarm_model::assignments::tasks(&assignments);
        let old = tasks.find(|it| it.id == id('t')).unwrap().clone();
        drop(tasks);
        let new = Task {
            id: id(name),
            spec_version: 1,
            ..old
        };
        assignments.insert(AssignmentKey::Task(id(name)), Assignment::Task(new));
        let is_old = |it: &LocalInterface| it.owner == Owner::Task(id('t'));
        let of_old = facts
            .interfaces
            .iter()
            .find(|it| is_old(it))
            .unwrap()
            .clone();
        let leads_to = |facts: &LocalFacts, ifindex| {
            let maps = plan(&assignments, facts);
            maps.published[&port(32_767)].service
                == maps.interfaces[&InterfaceKey::v4(ifindex)].host_ports
        };
        facts.interfaces.push(LocalInterface {
            owner: Owner::Task(id(name)),
            address: Ipv4Addr::new(172, 17, 0, 9),
            ifindex: 99,
            ..of_old.clone()
        });
        assert!(leads_to(&facts, of_old.ifindex) && !leads_to(&facts, 99));
        facts.interfaces.retain(|it| !is_old(it));
        assert!(leads_to(&facts, 99));
    }
}

#[test]
fn the_hosts_firewall_restricts_the_port_that_it_names_unless_that_has_a_list() {
    let mut here = facts();
    here.network.firewall = crate::host_firewall::Firewall::new(&swarm_model::netfilter::Dump {
        iptables:
            "*raw\n:PREROUTING ACCEPT\n-A PREROUTING ! -s 192.0.2.0/24 -p tcp --dport 8080 -j DROP"
                .into(),
        ..Default::default()
    });
    for (labels, expected, flag) in [
        (&[][..], "192.0.2.0/24", swarm_abi::maps::FIREWALLED),
        (&[("swarm.traffic.allow.8080", "0.0.0.0/0")], "0.0.0.0/0", 0),
    ] {
        let maps = plan(&labelled(labels), &here);
        let keys = maps.allowed.keys();
        let closed = maps.published[&port(8080)];
        let sources: Vec<String> = keys
            .filter(|key| key.client.list == closed.allow_list)
            .map(|key| alloc::format!("{}/{}", key.client.addr, key.subnet_prefix_len()))
            .collect();
        assert_eq!(sources, [expected]);
        assert_eq!(closed.flags & swarm_abi::maps::FIREWALLED, flag);
        assert_eq!(maps.published[&port(32_767)].allow_list, 0);
    }
}
