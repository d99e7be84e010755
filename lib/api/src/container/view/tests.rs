//! Tests of how containers are shown.

use swarm_model::{
    standalone::networking::{BoundPort, Connected, ConnectedEndpoint},
    types::{NodeNetwork, Protocol},
};

use super::*;
use crate::{
    container::{ContainerNetwork, Standalone, create::ContainerCreate},
    version::V1_52,
};

#[test]
fn a_container_shows_the_network_of_its_node_that_it_uses() {
    for (network, name) in [
        (NodeNetwork::Bridge, "bridge"),
        (NodeNetwork::Host, "host"),
        (NodeNetwork::None, "none"),
    ] {
        let container = Container {
            node_network: network,
            ..Container::default()
        };
        let shown = inspect(&container, V1_52);
        assert_eq!(shown["HostConfig"]["NetworkMode"], name);
        assert!(
            shown["NetworkSettings"]["Networks"][name].is_object(),
            "{shown}"
        );
        let listed = ContainerSummary::from_container(&container, Timestamp(1));
        assert_eq!(listed.host_config.network_mode, name);
    }
}

#[test]
fn the_settings_of_a_service_are_those_of_its_container() {
    let mut container = Container::default();
    container.spec.capability_add = vec![String::from("CAP_NET_ADMIN")];
    container.spec.hosts = vec![String::from("1.2.3.4 db database")];
    container.resources.limits.memory_bytes = 5 << 20;
    let shown = &inspect(&container, V1_52)["HostConfig"];
    assert_eq!(shown["CapAdd"], json!(["CAP_NET_ADMIN"]));
    assert_eq!(shown["CapDrop"], Value::Null);
    assert_eq!(shown["ExtraHosts"], json!(["db:1.2.3.4"]));
    assert_eq!(shown["Memory"], 5 << 20);
}

#[test]
fn version_1_52_has_no_legacy_fields() {
    let container = Container::default();
    for (version, has_them) in [(crate::version::DEFAULT, true), (V1_52, false)] {
        let shown = inspect(&container, version);
        let found = ["/NetworkSettings/IPAddress", "/Config/OnBuild"]
            .map(|path| shown.pointer(path).is_some());
        assert_eq!(found, [has_them; 2], "{version}");
    }
}

/// A container that was created with this request.
fn created(request: &Value) -> Container {
    let request: ContainerCreate = crate::json::parse(request.to_string().as_bytes()).unwrap();
    let (definition, _) = request.definition().unwrap();
    Container {
        id: "0123456789abcdef".to_owned(),
        name: "web".to_owned(),
        spec: definition.spec,
        resources: definition.resources,
        standalone: Some(Box::new(Standalone {
            request,
            networking: definition.networking,
            ..Standalone::default()
        })),
        ..Container::default()
    }
}

#[test]
fn a_standalone_container_shows_its_request_with_dockers_defaults() {
    let container = created(&json!({
        "Image": "bb", "StopTimeout": -1, "StdinOnce": true,
        "HostConfig": {"Memory": 8 << 20, "MemorySwappiness": -1, "Privileged": true, "Links": ["db:sql"]},
    }));
    let shown = inspect(&container, V1_52);
    for (pointer, expected) in [
        ("/Config/Hostname", json!("0123456789ab")),
        ("/Config/StopTimeout", json!(-1)),
        ("/Config/StdinOnce", json!(true)),
        ("/HostConfig/NetworkMode", json!("bridge")),
        (
            "/HostConfig/LogConfig",
            json!({"Type": "json-file", "Config": {}}),
        ),
        ("/HostConfig/RestartPolicy/Name", json!("no")),
        ("/HostConfig/ShmSize", json!(64 << 20)),
        ("/HostConfig/MemorySwap", json!(16 << 20)),
        ("/HostConfig/MemorySwappiness", Value::Null),
        ("/HostConfig/MaskedPaths", Value::Null),
        ("/HostConfig/Binds", Value::Null),
        ("/HostConfig/Links", json!(["/db:/web/sql"])),
        ("/NetworkSettings/Networks/bridge/IPAddress", json!("")),
        ("/NetworkSettings/Ports", json!({})),
    ] {
        assert_eq!(shown.pointer(pointer), Some(&expected), "{pointer}");
    }
    serde_json::from_value::<bollard_stubs::models::ContainerInspectResponse>(shown.clone())
        .unwrap();

    // Tools recreate a container from what they were shown.
    let mut again = shown["Config"].clone();
    again["HostConfig"] = shown["HostConfig"].clone();
    again["NetworkingConfig"] = json!({"EndpointsConfig": shown["NetworkSettings"]["Networks"]});
    assert_eq!(inspect(&created(&again), V1_52), shown);
}

#[test]
fn a_running_standalone_container_shows_its_endpoints_and_ports() {
    let mut container = created(&json!({
        "Image": "bb", "ExposedPorts": {"90/tcp": {}},
        "NetworkingConfig": {"EndpointsConfig": {"front": {"Aliases": ["www"]}}},
    }));
    container.standalone.as_mut().unwrap().connected = Some(Connected {
        endpoints: vec![ConnectedEndpoint {
            swarm_network: None,
            network_id: "n1".to_owned(),
            network_name: "front".to_owned(),
            interface: None,
        }],
        ports: vec![BoundPort {
            target: 80,
            protocol: Protocol::Tcp,
            host_address: None,
            host_port: 8080,
        }],
    });
    container.networks.push(ContainerNetwork {
        network: "front".to_owned(),
        network_id: "n1".to_owned(),
        address: [172, 18, 0, 2].into(),
        prefix_len: 16,
        gateway: None,
        mac_address: String::new(),
        aliases: Vec::new(),
        ipv6: None,
        plugin_endpoint: None,
    });
    let settings =
        |minor| inspect(&container, ApiVersion { major: 1, minor })["NetworkSettings"].take();
    let ports = json!({"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}], "90/tcp": null});
    assert_eq!(settings(52)["Ports"], ports);
    let front = &settings(52)["Networks"]["front"];
    assert_eq!(front["IPAddress"], "172.18.0.2");
    assert_eq!(front["Aliases"], json!(["www"]));
    assert_eq!(front["DNSNames"], json!(["web", "www", "0123456789ab"]));
    assert_eq!(
        settings(44)["Networks"]["front"]["Aliases"],
        json!(["www", "0123456789ab"])
    );
    let listed = json!(ContainerSummary::from_container(&container, Timestamp(1)).ports);
    let published = json!({"IP": "0.0.0.0", "PrivatePort": 80, "PublicPort": 8080, "Type": "tcp"});
    assert_eq!(
        listed,
        json!([published, {"PrivatePort": 90, "Type": "tcp"}])
    );
}

#[test]
fn a_container_that_has_run_shows_the_identifiers_of_its_networks() {
    let id = |container: &Container| {
        inspect(container, V1_52)["NetworkSettings"]["Networks"]["bridge"]["NetworkID"].take()
    };
    for mut container in [Container::default(), created(&json!({"Image": "bb"}))] {
        assert_eq!(id(&container), "");
        container.network_ids = [("bridge".to_owned(), "n1".to_owned())].into();
        assert_eq!(id(&container), "n1");
    }
}

#[test]
fn the_state_of_a_standalone_container_includes_its_phase_and_a_failed_start() {
    let (started_at, finished_at) = (Timestamp(1), Timestamp(1));
    let running = ContainerState::Running { pid: 1, started_at };
    let exited = ContainerState::Exited {
        code: 3,
        started_at,
        finished_at,
    };
    for (state, phase, failure, expected) in [
        (
            &running,
            Phase::Paused,
            None,
            ("paused", true, 0, "Up 5 seconds (Paused)"),
        ),
        (
            &exited,
            Phase::Restarting,
            None,
            ("restarting", true, 3, "Restarting (3) 5 seconds ago"),
        ),
        (
            &exited,
            Phase::Removing,
            None,
            ("removing", false, 3, "Removal In Progress"),
        ),
        (&exited, Phase::Dead, None, ("dead", false, 3, "Dead")),
        (
            &exited,
            Phase::Normal,
            Some(128),
            ("exited", false, 128, "Exited (128) 5 seconds ago"),
        ),
        (
            &ContainerState::Created,
            Phase::Normal,
            Some(127),
            ("created", false, 127, "Created"),
        ),
    ] {
        let mut container = created(&json!({"Image": "bb"}));
        container.state = state.clone();
        let standalone = container.standalone.as_mut().unwrap();
        standalone.phase = phase;
        standalone.failure = failure.map(|code| (code, "failed".to_owned()));
        let shown = &inspect(&container, V1_52)["State"];
        let text = container.status_text(Timestamp(5_500_000_000));
        let found = json!([shown["Status"], shown["Running"], shown["ExitCode"], text]);
        assert_eq!(found, json!(expected));
        assert_eq!(shown["Error"] == "failed", failure.is_some());
    }
}
