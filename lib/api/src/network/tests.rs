//! Networks as Docker's clients see them.

use super::*;

#[test]
fn subnets_are_parsed_and_host_bits_cleared() {
    assert_eq!(
        parse_subnet("10.1.2.3/16").map(|subnet| subnet.to_string()),
        Ok("10.1.0.0/16".to_owned())
    );
    assert_eq!(
        parse_subnet("0.0.0.0/0").map(|subnet| subnet.to_string()),
        Ok("0.0.0.0/0".to_owned())
    );
    for text in ["10.1.0.0", "10.1.0.0/33", "fd00::/64", "x/8", ""] {
        assert!(parse_subnet(text).is_err(), "{text}");
    }
}

/// The messages are those of Docker 28.5.
#[test]
fn invalid_networks_are_refused_with_dockers_messages() {
    let refusal = |subnet: &str, gateway: &str| {
        let body = format!(
            r#"{{"Name":"n","Driver":"overlay","IPAM":{{"Config":[{{"Subnet":"{subnet}","Gateway":"{gateway}"}}]}}}}"#
        );
        let request = NetworkCreate::from_json(body.as_bytes()).unwrap();
        let refusal = request.into_core().unwrap_err();
        assert_eq!(refusal.status(), 400);
        refusal.to_string()
    };
    for (subnet, gateway, text) in [
        (
            "foo",
            "",
            "invalid network config:\ninvalid subnet foo: invalid CIDR block notation",
        ),
        (
            "10.9.0.0",
            "",
            "invalid network config:\ninvalid subnet 10.9.0.0: invalid CIDR block notation",
        ),
        (
            "10.8.0.0/33",
            "",
            "invalid network config:\ninvalid subnet 10.8.0.0/33: invalid CIDR block notation",
        ),
        (
            "10.9.0.1/24",
            "",
            "invalid network config:\ninvalid subnet 10.9.0.1/24: it should be 10.9.0.0/24",
        ),
        (
            "10.9.0.0/24",
            "foo",
            "invalid network config:\ninvalid gateway foo: invalid address",
        ),
        (
            "10.9.0.0/24",
            "11.0.0.1",
            "invalid network config:\ninvalid gateway 11.0.0.1: parent subnet 10.9.0.0/24 doesn't contain this address",
        ),
        (
            "fd00::1/64",
            "",
            "invalid network config:\ninvalid subnet fd00::1/64: it should be fd00::/64",
        ),
    ] {
        assert_eq!(refusal(subnet, gateway), text);
    }
    for body in [
        r#"{"Driver":"overlay"}"#,
        r#"{"Name":" ","Driver":"overlay"}"#,
    ] {
        let refusal = NetworkCreate::from_json(body.as_bytes()).unwrap_err();
        assert_eq!(refusal.to_string(), "invalid name: name is empty");
    }
    assert_eq!(check_name("hosts"), Ok(()));
    let refusal = check_name("host").unwrap_err();
    assert_eq!(
        (refusal.status(), refusal.to_string().as_str()),
        (403, "operation is not permitted on predefined host network")
    );
}

#[test]
fn the_docker_clients_request_is_converted_to_a_specification() {
    let body = br#"{"Driver":"overlay","Scope":"","IPAM":{"Driver":"default","Options":{},"Config":[{"Subnet":"10.9.0.0/24"}]},
        "Internal":true,"Attachable":false,"Ingress":false,"ConfigOnly":false,"ConfigFrom":null,"Options":{},"Labels":{"a":"b"},"Name":"n"}"#;
    let spec = NetworkCreate::from_json(body).unwrap().into_core().unwrap();
    assert_eq!(spec.annotations.name, "n");
    assert!(spec.internal);
    assert_eq!(spec.ipam[0].subnet.prefix_len, 24);
    assert_eq!(spec.ipam[0].gateway, None);
    let local = NetworkCreate::from_json(br#"{"Name":"n","Driver":"overlay","Scope":"local"}"#);
    assert_eq!(local.unwrap_err().status(), 403);
}

#[test]
fn the_scope_decides_where_a_macvlan_network_is_and_a_configuration_is_always_local() {
    let parse = |fields: &str| {
        let body = format!(r#"{{"Name":"n","Driver":"macvlan",{fields}}}"#);
        let request = NetworkCreate::from_json(body.as_bytes()).map_err(|it| it.status())?;
        let (is_local, spec) = (request.is_local(), request.into_core().unwrap());
        Ok(format!("{is_local} {} {}", spec.driver, spec.config_from))
    };
    for (fields, expected) in [
        (r#""Options":{"parent":"eth0"}"#, Ok("true macvlan ")),
        (
            r#""Scope":"swarm","ConfigFrom":{"Network":"c"}"#,
            Ok("false macvlan c"),
        ),
        (
            r#""ConfigOnly":true,"ConfigFrom":{"Network":""}"#,
            Ok("true null "),
        ),
        (
            r#""ConfigOnly":true,"ConfigFrom":{"Network":"c"}"#,
            Err(403),
        ),
        (r#""ConfigOnly":true,"Scope":"swarm""#, Err(403)),
    ] {
        assert_eq!(parse(fields), expected.map(String::from), "{fields}");
    }
}

#[test]
fn an_ipvlan_network_has_either_scope_and_ignores_the_options_of_macvlan() {
    let options = r#"{"parent":"eth0","ipvlan_mode":"l3","ipvlan_flag":"vepa","macvlan_mode":""}"#;
    for (scope, is_local) in [("", true), ("swarm", false)] {
        let body =
            format!(r#"{{"Name":"n","Driver":"ipvlan","Scope":"{scope}","Options":{options}}}"#);
        let request = NetworkCreate::from_json(body.as_bytes()).unwrap();
        assert_eq!(request.is_local(), is_local);
        assert_eq!(
            warnings(&request.into_core().unwrap()),
            ["option macvlan_mode has no effect: the driver ipvlan has no such option"]
        );
    }
}

#[test]
fn other_drivers_are_plugins_whose_scope_decides_where_the_network_is() {
    let read =
        |fields: &str| NetworkCreate::from_json(format!(r#"{{"Name":"n",{fields}}}"#).as_bytes());
    assert_eq!(
        read(r#""Driver":"none""#).unwrap_err().to_string(),
        "Driver \"none\" is not supported: there are bridge, ipvlan, macvlan and overlay"
    );
    for (scope, is_in_swarm, is_local) in [
        ("", false, Ok(true)),
        ("", true, Ok(false)),
        ("swarm", false, Ok(false)),
        ("local", true, Err(403)),
    ] {
        let mut request = read(&format!(r#""Driver":"weave","Scope":"{scope}""#)).unwrap();
        assert_eq!(request.is_local(), scope != "swarm");
        let taken = request.take_global_scope(is_in_swarm);
        let taken = taken.map_err(|error| error.status());
        assert_eq!(taken.map(|()| request.is_local()), is_local, "{scope}");
    }
    for (name, plugin) in [("default", None), ("", None), ("dhcp", Some("dhcp"))] {
        let request = read(&format!(
            r#""IPAM":{{"Driver":"{name}","Options":{{"a":"b"}}}}"#
        ));
        let spec = request.unwrap().into_core().unwrap();
        assert_eq!(spec.ipam_plugin(), plugin);
        assert_eq!(warnings(&spec).is_empty(), plugin.is_some());
        assert_eq!(ipam::driver(&spec), plugin.unwrap_or("default"));
    }
}

#[test]
fn the_status_counts_used_and_available_addresses() {
    let subnet = parse_subnet("10.8.0.0/24").unwrap();
    let network = types::Network {
        allocation: Some(types::NetworkAllocation {
            vni: 4097,
            subnet,
            gateway: subnet.host(1),
            next_host: 2,
            ipv6: None,
        }),
        ..types::Network::default()
    };
    let task = types::Task {
        attachments: vec![types::Attachment {
            address: subnet.host(2),
            ..types::Attachment::default()
        }],
        ..types::Task::default()
    };
    let mut shown = NetworkResource::from_core(&network, &[]);
    shown.add_status(&network, &[], &[task], &[]);
    let expected = serde_json::json!({"IPsInUse": 4, "DynamicIPsAvailable": 252});
    assert_eq!(
        shown.status.unwrap()["IPAM"]["Subnets"]["10.8.0.0/24"],
        expected
    );
}

#[test]
fn settings_without_an_effect_are_kept_and_named() {
    let read = |fields: &str| {
        let body = format!(r#"{{"Name":"n",{fields}}}"#);
        let request = NetworkCreate::from_json(body.as_bytes()).unwrap();
        request.into_core().unwrap()
    };
    let subnet = r#""IPAM":{"Config":[{"Subnet":"fd00:5::/64"}]}"#;
    let idle = "subnet fd00:5::/64 has no effect: IPv6 is not enabled";
    for (fields, has_ipv6, expected) in [
        (format!(r#""EnableIPv6":false,{subnet}"#), false, idle),
        (subnet.to_owned(), true, ""),
        (format!(r#""EnableIPv6":true,{subnet}"#), true, ""),
        (format!(r#""Driver":"overlay",{subnet}"#), true, ""),
        (
            r#""Options":{"com.docker.network.bridge.name":"br0","note":"x"}"#.to_owned(),
            false,
            "option com.docker.network.bridge.name has no effect: there is no Linux bridge, so no rule of the host that names it applies",
        ),
        (
            r#""Driver":"overlay","Options":{"parent":"eth0","encrypted":""}"#.to_owned(),
            false,
            "option parent has no effect: the driver overlay has no such option",
        ),
    ] {
        let spec = read(&fields);
        let found = (spec.ipv6.is_some(), warnings(&spec).concat());
        assert_eq!(found, (has_ipv6, expected.to_owned()), "{fields}");
    }
    let own = parse_subnet("10.8.0.0/24").unwrap();
    let allocation = types::NetworkAllocation {
        vni: 4097,
        subnet: own,
        gateway: own.host(1),
        next_host: 2,
        ipv6: None,
    };
    let disabled = read(&format!(r#""EnableIPv6":false,{subnet}"#));
    let shown = ipam::pools(allocation, &disabled);
    let subnets: Vec<_> = shown.iter().map(|it| it.subnet.as_str()).collect();
    assert_eq!(subnets, ["10.8.0.0/24", "fd00:5::/64"]);
}

#[test]
fn options_of_the_ipam_driver_come_back_and_are_named_in_a_warning() {
    let warning = "IPAM.Options has no effect: the default IPAM driver has no options";
    for (sent, expected, warning) in [
        (r#"{"a":"b"}"#, serde_json::json!({"a": "b"}), warning),
        ("{}", serde_json::Value::Null, ""),
    ] {
        let body = format!(r#"{{"Name":"n","IPAM":{{"Options":{sent}}}}}"#);
        let request = NetworkCreate::from_json(body.as_bytes()).unwrap();
        let spec = request.into_core().unwrap();
        assert_eq!(warnings(&spec).concat(), warning);
        let local = NetworkRecord {
            spec: spec.clone(),
            ..NetworkRecord::default()
        };
        let of_swarm = types::Network {
            spec,
            ..types::Network::default()
        };
        for shown in [
            NetworkResource::from_local(&local, &[]),
            NetworkResource::from_core(&of_swarm, &[]),
        ] {
            assert_eq!(serde_json::json!(shown)["IPAM"]["Options"], expected);
        }
    }
}

#[test]
fn an_overlay_mtu_above_the_limit_gets_a_warning() {
    for (mtu, count) in [("1450", 0), ("8951", 1)] {
        let spec = types::NetworkSpec {
            driver: types::NetworkDriver::Overlay,
            options: [(swarm_model::network_options::MTU.into(), mtu.into())].into(),
            ..Default::default()
        };
        assert_eq!(warnings(&spec).len(), count, "{mtu}");
    }
}
