//! Subnets and addresses of local networks. The messages are those of dockerd 28.5.

use alloc::{string::ToString as _, vec};

use super::*;

fn subnets(texts: &[&str]) -> Vec<Subnet> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn predefined() -> Vec<NetworkRecord> {
    NetworkRecord::predefined(|name| format!("{name}-id"), Timestamp::default()).into()
}

fn spec(name: &str, ipam: Option<IpamConfig>) -> NetworkSpec {
    let mut spec = NetworkSpec {
        driver: NetworkDriver::Bridge,
        ipam: Vec::from_iter(ipam),
        ..NetworkSpec::default()
    };
    spec.annotations.name = name.to_owned();
    spec
}

fn pool(subnet: &str) -> IpamConfig {
    IpamConfig {
        subnet: subnet.parse().unwrap(),
        ..IpamConfig::default()
    }
}

fn record(spec: NetworkSpec, existing: &[NetworkRecord]) -> Result<NetworkRecord, Refusal> {
    Ok(NetworkRecord {
        id: format!("{}-id", spec.annotations.name),
        allocation: Some(allocate("id", &spec, existing, &HostSubnets::default())?),
        spec,
        ..NetworkRecord::default()
    })
}

#[test]
fn a_new_network_gets_the_first_subnet_that_the_host_does_not_use() {
    for (attached, routed, expected) in [
        (&[][..], &[][..], Some("172.18.0.0/16")),
        (
            &["172.18.5.0/24"],
            &["172.19.0.0/16"],
            Some("172.20.0.0/16"),
        ),
        (
            &["192.168.1.0/24"],
            &["172.16.0.0/12"],
            Some("192.168.16.0/20"),
        ),
        (
            &[],
            &["172.16.0.0/12", "192.168.0.0/16"],
            Some("172.18.0.0/16"),
        ),
        (&["172.16.0.0/12", "192.168.0.0/16"], &[], None),
    ] {
        let host = HostSubnets {
            attached: subnets(attached),
            routed: subnets(routed),
        };
        let found = allocate("id", &spec("n", None), &predefined(), &host).ok();
        let found = found.map(|found| found.subnet.to_string());
        assert_eq!(found.as_deref(), expected, "{host:?}");
    }
}

#[test]
fn networks_share_neither_name_nor_subnet_nor_number() {
    let mut all = predefined();
    for name in ["a", "b"] {
        all.push(record(spec(name, None), &all).unwrap());
    }
    let shown = |it: NetworkAllocation| format!("{} {} {}", it.vni, it.subnet, it.gateway);
    let shown: Vec<_> = all
        .iter()
        .filter_map(|it| it.allocation)
        .map(shown)
        .collect();
    let expected = [
        "0 172.17.0.0/16 172.17.0.1",
        "1 172.18.0.0/16 172.18.0.1",
        "2 172.19.0.0/16 172.19.0.1",
    ];
    assert_eq!(shown, expected);
    let taken = record(spec("a", None), &all);
    assert_eq!(taken, Err(Refusal::NameTaken("a".to_owned())));
    let overlapping = record(spec("c", Some(pool("172.19.3.0/24"))), &all);
    assert!(matches!(overlapping, Err(Refusal::Forbidden(_))));
    let name = |reference| find(&all, reference).map(NetworkRecord::name);
    let found = ["a-id", "b", "brid", "br", "", "x"].map(name);
    assert_eq!(
        found,
        [Some("a"), Some("b"), Some("bridge"), None, None, None]
    );
}

#[test]
fn a_pool_or_an_option_that_cannot_work_is_refused_by_name() {
    let option = |name: &str, value: &str| {
        let mut spec = spec("n", None);
        let name = format!("com.docker.network.{name}");
        spec.options.insert(name, value.to_owned());
        spec
    };
    let pool = |change: fn(&mut IpamConfig)| {
        let mut wanted = pool("10.9.0.0/24");
        change(&mut wanted);
        spec("n", Some(wanted))
    };
    for (spec, expected) in [
        (
            option("bridge.gateway_mode_ipv4", "routed"),
            "=routed is not",
        ),
        (option("bridge.enable_ip_masquerade", "0"), "masquerade=0"),
        (option("bridge.enable_icc", "maybe"), "invalid value"),
        (option("driver.mtu", "67"), "invalid value"),
        (
            pool(|it| it.subnet = subnet([127, 1, 0, 0], 16)),
            "reserved",
        ),
        (pool(|it| it.subnet.prefix_len = 32), "no address"),
        (
            pool(|it| it.range = Some(subnet([10, 9, 0, 0], 16))),
            "ip-range",
        ),
        (
            pool(|it| it.gateway = Some([10, 9, 0, 255].into())),
            "gateway",
        ),
        (
            pool(|it| it.reserved = [("a".into(), [10, 8, 0, 1].into())].into()),
            "auxiliary",
        ),
    ] {
        let text = record(spec, &[]).unwrap_err().to_string();
        assert!(text.contains(expected), "{text}");
    }
    record(option("bridge.enable_ip_masquerade", "1"), &[]).unwrap();
    let isolated = record(option("bridge.enable_icc", "false"), &[]).unwrap();
    assert!(isolated.is_isolated());
}

#[test]
fn a_container_gets_its_own_address_or_the_lowest_free_one_of_the_range() {
    let ip = |last| Ipv4Addr::new(10, 9, 0, last);
    let wanted = IpamConfig {
        range: Some("10.9.0.8/30".parse().unwrap()),
        reserved: [("printer".to_owned(), ip(9))].into(),
        ..pool("10.9.0.0/24")
    };
    let network = record(spec("n", Some(wanted)), &[]).unwrap();
    assert_eq!(network.allocation.unwrap().gateway, ip(8));
    for (wanted, taken, expected) in [
        (None, vec![], Some(10)),
        (None, vec![10], Some(11)),
        (None, vec![10, 11], None),
        (Some(200), vec![10], Some(200)),
        (Some(10), vec![10], None),
        (Some(8), vec![], None),
        (Some(9), vec![], None),
    ] {
        let leased = network.lease(
            (wanted.map(ip), None),
            &taken.into_iter().map(|it| ip(it).into()).collect(),
        );
        assert_eq!(leased.ok(), expected.map(ip), "{wanted:?}");
    }
}

#[test]
fn what_a_network_cannot_give_a_container_is_refused() {
    let mut all = predefined();
    all.push(record(spec("n", Some(pool("10.9.0.0/24"))), &all).unwrap());
    let config = |change: fn(&mut EndpointConfig)| {
        let mut config = EndpointConfig::default();
        change(&mut config);
        config
    };
    let inside = config(|it| it.address = Some([10, 9, 0, 7].into()));
    for (network, config, is_alone, expected) in [
        ("n", inside.clone(), false, ""),
        (
            "n",
            config(|it| it.address = Some([10, 9, 0, 255].into())),
            true,
            "no configured subnet",
        ),
        ("n", config(|it| it.mac = Some([1; 6])), true, "unicast"),
        (
            "n",
            config(|it| it.link_local = vec![[10, 0, 0, 1].into()]),
            true,
            "link-local",
        ),
        ("bridge", inside, true, "user defined networks only"),
        (
            "bridge",
            config(|it| it.aliases = vec!["a".into()]),
            true,
            "aliases",
        ),
        ("host", EndpointConfig::default(), true, ""),
        (
            "host",
            EndpointConfig::default(),
            false,
            "any other network",
        ),
        (
            "none",
            EndpointConfig::default(),
            false,
            "private (none) mode",
        ),
    ] {
        let checked = find(&all, network).unwrap().check(&config, is_alone);
        let text = checked.err().map_or_default(|it| it.to_string());
        assert!(text.contains(expected), "{network}: {text}");
        assert_eq!(text.is_empty(), expected.is_empty(), "{network}: {text}");
    }
}

#[test]
fn an_ipvlan_container_cannot_choose_its_mac_address() {
    let config = EndpointConfig {
        mac: Some([2; 6]),
        ..EndpointConfig::default()
    };
    for (driver, is_allowed) in [
        (NetworkDriver::Macvlan, true),
        (NetworkDriver::Ipvlan, false),
    ] {
        let mut network = NetworkRecord {
            spec: NetworkSpec {
                driver,
                ..spec("lan", None)
            },
            ..NetworkRecord::default()
        };
        network.allocation = allocate("id", &network.spec, &[], &HostSubnets::default()).ok();
        assert_eq!(network.check(&config, true).is_ok(), is_allowed);
    }
}
