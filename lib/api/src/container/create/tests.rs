//! Tests of the requests. The messages and status codes are those of Docker 28.5.

use serde_json::json;
use swarm_model::{
    standalone::{
        VolumesFrom,
        networking::{self, EndpointConfig, Link},
        runtime::{Device, DeviceRule, Namespace, RuntimeOptions, Shm},
    },
    types::{BindMount, Mount, MountKind, Protocol, SeccompMode, VolumeMount},
};

use super::*;
use crate::json::parse;

/// What `docker create bb`, `docker update --cpus 1` and `docker compose create` have sent.
const STOCK_REQUESTS: &str = include_str!("stock_requests.json");

fn request(mut body: Value) -> Result<ContainerCreate, HttpError> {
    body["Image"] = json!("bb");
    parse(body.to_string().as_bytes())
}

fn read(body: Value) -> Definition {
    let request = request(body).unwrap();
    let stored = serde_json::to_string(&request).unwrap();
    assert_eq!(
        serde_json::from_str::<ContainerCreate>(&stored).unwrap(),
        request
    );
    request.definition().unwrap().0
}

fn of_host(host: &Value) -> Definition {
    read(json!({ "HostConfig": host }))
}

fn endpoint(network: &str) -> EndpointConfig {
    EndpointConfig {
        network: network.to_owned(),
        ..EndpointConfig::default()
    }
}

#[test]
fn what_stock_clients_always_send_is_unset() {
    let stock: Value = serde_json::from_str(STOCK_REQUESTS).unwrap();
    let mut plain = Definition::default();
    plain.spec.image = "bb".to_owned();
    plain.networking.endpoints = vec![endpoint("bridge")];
    let libraries = json!({
        "name": "c1", "platform": "linux", "Runtime": "runc", "NetworkDisabled": false, "Cmd": null,
        "HostConfig": {"KernelMemory": 0, "KernelMemoryTCP": 0, "Capabilities": null},
    });
    for body in [
        &stock["client 28"],
        &stock["client 29"],
        &libraries,
        &json!({}),
    ] {
        assert_eq!(read(body.clone()), plain);
    }
    let of_compose = EndpointConfig {
        aliases: vec!["p-a-1".to_owned(), "a".to_owned()],
        address: Some([172, 20, 0, 5].into()),
        ..endpoint("p_default")
    };
    assert_eq!(
        read(stock["compose 5"].clone()).networking.endpoints,
        [of_compose]
    );

    let mut created = request(stock["client 29"].clone()).unwrap();
    let update = parse(stock["update"].to_string().as_bytes()).unwrap();
    created.update(&update).unwrap();
    plain.resources.limits.nano_cpus = 1_000_000_000;
    assert_eq!(created.definition().unwrap(), (plain, Vec::new()));
}

#[test]
fn a_command_is_a_string_or_a_list_and_an_entrypoint_can_be_empty() {
    let read = |entrypoint: Value| {
        let Definition { spec, runtime, .. } =
            read(json!({"Entrypoint": entrypoint, "Cmd": "a b"}));
        assert_eq!(spec.args, ["a b"]);
        (spec.command, runtime.no_entrypoint)
    };
    assert_eq!(read(Value::Null), (vec![], false));
    assert_eq!(read(json!([])), (vec![], true));
    assert_eq!(read(json!([""])), (vec![String::new()], false));
    assert_eq!(read(json!("sh")), (vec!["sh".to_owned()], false));
}

#[test]
fn binds_are_directories_of_the_host_or_volumes() {
    let definition = read(json!({
        "Volumes": {"/own/": {}},
        "HostConfig": {
            "Binds": ["/srv/x/..:/a/:ro,Z,rslave", "data:/b:nocopy", "/c"],
            "Tmpfs": {"/d": "exec,size=1m"},
            "VolumesFrom": ["db:ro"],
        },
    }));
    let mount = |target: &str, read_only, kind| Mount {
        target: target.to_owned(),
        read_only,
        kind,
    };
    let bind = MountKind::Bind(BindMount {
        source: "/srv".to_owned(),
        propagation: "rslave".to_owned(),
        create_source: true,
        ..BindMount::default()
    });
    let volume = MountKind::Volume(VolumeMount {
        source: "data".to_owned(),
        no_copy: true,
        ..VolumeMount::default()
    });
    assert_eq!(
        definition.spec.mounts,
        [
            mount("/a", true, bind),
            mount("/b", false, volume),
            mount("/c", false, MountKind::default())
        ]
    );
    assert_eq!(definition.runtime.volumes, ["/own"]);
    assert_eq!(definition.runtime.tmpfs["/d"], ["exec", "size=1m"]);
    let container = "db".to_owned();
    assert_eq!(
        definition.volumes_from,
        [VolumesFrom {
            container,
            read_only: true
        }]
    );
}

#[test]
fn the_primary_network_comes_first_and_has_the_links_and_the_mac_address() {
    let definition = read(json!({
        "MacAddress": "02:00:00:00:00:0a",
        "HostConfig": {"NetworkMode": "z", "Links": ["/db:/web/sql"], "ExtraHosts": ["six:[::1]"]},
        "NetworkingConfig": {"EndpointsConfig": {"a": {"GwPriority": 5}, "z": null}},
    }));
    let primary = EndpointConfig {
        mac: Some([2, 0, 0, 0, 0, 10]),
        links: vec![Link {
            container: "db".to_owned(),
            alias: "sql".to_owned(),
        }],
        ..endpoint("z")
    };
    let second = EndpointConfig {
        gateway_priority: 5,
        ..endpoint("a")
    };
    assert_eq!(definition.networking.endpoints, [primary, second]);
    assert_eq!(definition.spec.hosts, ["::1 six"]);
    let disabled = read(json!({"NetworkDisabled": true})).networking;
    assert_eq!(disabled.endpoints, [endpoint("none")]);
    let shared = of_host(&json!({"NetworkMode": "container:db"})).networking;
    assert_eq!(
        (shared.shared_with.as_deref(), shared.endpoints.len()),
        (Some("db"), 0)
    );
}

#[test]
fn a_mac_address_that_the_node_has_made_is_not_taken_over_from_an_inspection() {
    let (of_ipv4, of_placeholder) = ("02:42:0a:09:00:03", "02:42:f0:00:00:03");
    for (mac, ipv4, ipv6, of_container, is_kept) in [
        (of_ipv4, "10.9.0.3", "", "", false),
        (of_ipv4, "10.9.0.4", "", "", true),
        (of_ipv4, "", "fd00::3", "", true),
        (of_placeholder, "", "fd00::3", "", false),
        (of_placeholder, "", "fd00::3", of_placeholder, true),
        (of_placeholder, "10.9.0.3", "fd00::3", "", true),
        (of_placeholder, "", "", "", true),
    ] {
        let shown = json!({"MacAddress": mac, "IPAddress": ipv4, "GlobalIPv6Address": ipv6});
        let definition = read(json!({
            "MacAddress": of_container, "NetworkingConfig": {"EndpointsConfig": {"n": shown}},
        }));
        let kept = definition.networking.endpoints[0].mac;
        assert_eq!(kept.is_some(), is_kept, "{shown} {of_container}");
    }
}

#[test]
fn ports_have_addresses_and_ranges_and_publish_all_adds_the_exposed_ones() {
    let mut definition = read(json!({
        "ExposedPorts": {"80/tcp": {}, "89-90": {}},
        "HostConfig": {"PublishAllPorts": true, "PortBindings": {
            "53/udp": [{"HostIp": "127.0.0.1", "HostPort": "5300-5309"}],
            "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}, {"HostPort": ""}],
        }},
    }));
    definition.publish_exposed(&["90/tcp".to_owned(), "91/udp".to_owned()]);
    let port = |target, protocol, host_address, host_ports| networking::PortBinding {
        target,
        protocol,
        host_address,
        host_ports,
    };
    let expected = [
        port(
            53,
            Protocol::Udp,
            Some([127, 0, 0, 1].into()),
            Some((5300, 5309)),
        ),
        port(80, Protocol::Tcp, Some([0; 4].into()), Some((8080, 8080))),
        port(80, Protocol::Tcp, None, None),
        port(89, Protocol::Tcp, None, None),
        port(90, Protocol::Tcp, None, None),
        port(91, Protocol::Udp, None, None),
    ];
    assert_eq!(definition.networking.ports, expected);

    let body = json!({"HostConfig": {"NetworkMode": "host", "PortBindings": {"80/tcp": [{}]}}});
    let (on_host, warnings) = request(body).unwrap().definition().unwrap();
    assert_eq!(on_host.networking.ports, []);
    assert_eq!(
        warnings,
        ["Published ports are discarded when using host network mode"]
    );
}

#[test]
fn namespaces_devices_and_security_options_reach_the_definition() {
    let definition = of_host(&json!({
        "PidMode": "container:db", "IpcMode": "shareable", "UTSMode": "host", "CgroupnsMode": "private",
        "CgroupParent": "a/../b", "ConsoleSize": [24, 80],
        "Devices": [{"PathOnHost": "/dev/fuse"}, {"PathOnHost": "example.com/card=0"}],
        "DeviceCgroupRules": ["c 7:* rw"],
        "DeviceRequests": [
            {"Driver": "cdi", "DeviceIDs": ["example.com/card=1"]},
            {"Count": 2, "Capabilities": [["gpu"]]},
            {"Driver": "amd", "Count": -1},
        ],
        "SecurityOpt": ["no-new-privileges", "seccomp:unconfined", "apparmor=own", "writable-cgroups=true"],
    }));
    let cdi =
        "example.com/card=0 example.com/card=1 nvidia.com/gpu=0 nvidia.com/gpu=1 amd.com/gpu=all";
    let expected = RuntimeOptions {
        pid: Namespace::Container("db".to_owned()),
        shm: Shm::Shareable,
        host_uts: true,
        cgroup_namespace: Some(true),
        cgroup_parent: "/b".to_owned(),
        console_size: Some([24, 80]),
        devices: vec![Device {
            source: "/dev/fuse".to_owned(),
            target: "/dev/fuse".to_owned(),
            access: "rwm".to_owned(),
        }],
        device_rules: vec![DeviceRule {
            kind: 'c',
            major: Some(7),
            minor: None,
            access: "rw".to_owned(),
        }],
        cdi_devices: cdi.split(' ').map(str::to_owned).collect(),
        apparmor_profile: "own".to_owned(),
        writable_cgroups: true,
        ..RuntimeOptions::default()
    };
    assert_eq!(definition.runtime, expected);
    let privileges = definition.spec.privileges;
    assert!(privileges.no_new_privileges && privileges.seccomp == SeccompMode::Unconfined);
}

/// The status, the members of a request, and the beginning of the message.
const REFUSALS: &str = r#"
400 | "WorkingDir": "a" | the working directory 'a' is invalid
400 | "Env": ["=a"] | invalid environment variable: =a
400 | "Cmd": 5 | invalid JSON: Cmd:
400 | "Healthcheck": {"Interval": 5} | Interval in Healthcheck cannot be less than 1ms
400 | "Hostname": "a\nb" | invalid hostname
400 | "Labels": {"com.docker.swarm.task.id": "x"} | the label com.docker.swarm.task.id is reserved
400 | "MacAddress": "01:00:00:00:00:01" | invalid config for network bridge: invalid MAC address
400 | "ExposedPorts": {"x": {}} | invalid port specification: "x"
400 | "Hostname": "a", "HostConfig": {"UTSMode": "host"} | conflicting options: hostname and the UTS mode
400 | "Hostname": "a", "HostConfig": {"NetworkMode": "container:b"} | conflicting options: hostname and the network mode
400 | "NetworkingConfig": {"EndpointsConfig": {"n": {"Aliases": ["a\nb"]}}} | invalid config for network n: invalid alias
400 | "NetworkingConfig": {"EndpointsConfig": {"n": {"IPAMConfig": {"IPv6Address": "10.0.0.1"}}}} | invalid config for network n
"#;

/// The same for members of `HostConfig`.
const HOST_REFUSALS: &str = r#"
500 | "Binds": ["/a:/b:ro,rw"] | invalid mode: ro,rw
500 | "Binds": ["/a:ro"] | invalid volume specification: '/a:ro'
500 | "Binds": ["/a:b"] | invalid volume specification: '/a:b': invalid mount config for type "bind": invalid mount path: 'b'
500 | "Binds": ["v1:/b:rshared"] | invalid volume specification: 'v1:/b:rshared': invalid mount config for type "volume": field BindOptions
400 | "Binds": ["/a:/b/"], "Tmpfs": {"/b": ""} | Duplicate mount point: /b
400 | "Tmpfs": {"/b": "bind"} | invalid tmpfs option "bind"
400 | "Mounts": [{"Target": "/a"}] | invalid mount config for type "": mount type unknown
400 | "Mounts": [{"Type": "volume", "Target": "/a", "BindOptions": {}}] | BindOptions must not be specified
400 | "Mounts": [{"Type": "volume", "Source": "v1", "Target": "/a", "VolumeOptions": {"Subpath": "../x"}}] | invalid mount config for type "volume": subpath must be
501 | "Mounts": [{"Type": "image", "Target": "/a"}] | HostConfig.Mounts.Type "image" is not supported
400 | "VolumesFrom": ["a:x"] | invalid mode: x
400 | "AutoRemove": true, "RestartPolicy": {"Name": "always"} | can't create 'AutoRemove' container
400 | "RestartPolicy": {"Name": "always", "MaximumRetryCount": 1} | invalid restart policy: maximum retry count can only
400 | "ExtraHosts": ["a:b"] | invalid IP address in add-host: "b"
400 | "Dns": ["x"] | invalid DNS server "x"
400 | "Memory": 5 | Minimum memory limit allowed is 6MB
400 | "MemorySwap": 10485760 | You should always set the Memory limit
400 | "MemorySwappiness": 101 | Invalid value: 101
400 | "NanoCpus": 1, "CpuQuota": 10000 | Conflicting options: Nano CPUs and CPU Quota
400 | "BlkioWeight": 5 | Range of blkio weight
400 | "ShmSize": -1 | SHM size can not be less than 0
400 | "PidMode": "container:" | invalid PID mode: container:
400 | "Devices": [{"PathOnHost": "/dev/a", "CgroupPermissions": "x"}] | invalid device mode: x
400 | "DeviceCgroupRules": ["c 7 r"] | invalid device cgroup rule format
400 | "DeviceRequests": [{"Driver": "x"}] | could not select device driver "x"
500 | "SecurityOpt": ["x=y"] | invalid --security-opt
400 | "LogConfig": {"Type": "as df"} | logger: no log driver named 'as df' is registered
400 | "NetworkMode": "container:a", "PublishAllPorts": true | conflicting options: port publishing
400 | "NetworkMode": "host", "Sysctls": {"net.core.somaxconn": "5"} | sysctl "net.core.somaxconn" not allowed
400 | "PortBindings": {"80/tcp": [{"HostPort": "90-80"}]} | invalid port specification: "90-80"
501 | "PortBindings": {"80/sctp": []} | HostConfig.PortBindings "80/sctp" is not supported
501 | "StorageOpt": {"size": "1G"} | HostConfig.StorageOpt is not supported
501 | "UsernsMode": "private" | HostConfig.UsernsMode "private" is not supported
"#;

#[test]
fn invalid_and_unsupported_settings_are_refused_by_name() {
    for (table, is_host) in [(REFUSALS, false), (HOST_REFUSALS, true)] {
        for row in table.trim().lines() {
            let cells: Vec<_> = row.split(" | ").collect();
            let members: Value = serde_json::from_str(&format!("{{{}}}", cells[1])).unwrap();
            let body = if is_host {
                json!({ "HostConfig": members })
            } else {
                members
            };
            let refusal = request(body).and_then(|it| it.definition()).expect_err(row);
            assert_eq!(refusal.status().to_string(), cells[0], "{row}: {refusal}");
            assert!(
                refusal.to_string().starts_with(cells[2]),
                "{row}: {refusal}"
            );
        }
    }
    assert_eq!(check_name("/a.b_c-1"), Ok("a.b_c-1"));
    for name in ["", "a", "-a", "a b", "a/b", "//ab", "ä1"] {
        assert_eq!(check_name(name).unwrap_err().status(), 400, "{name}");
    }
}

#[test]
fn an_update_changes_what_it_names_or_nothing() {
    let body = json!({"HostConfig": {"Memory": 400 << 20, "PidsLimit": 5, "CapAdd": ["BPF"]}});
    let mut created = request(body).unwrap();
    let mut update = |members: Value| {
        let before = created.clone();
        let updated = created.update(&parse(members.to_string().as_bytes()).unwrap());
        assert!(updated.is_ok() || created == before);
        updated.map(|_| created.definition().unwrap().0)
    };
    for (members, status) in [
        (json!({"Memory": 900 << 20}), 409),
        (json!({"Memory": 5}), 400),
    ] {
        assert_eq!(update(members).unwrap_err().status(), status);
    }
    let members = json!({
        "Memory": 300 << 20, "PidsLimit": 0, "CapAdd": ["BPF"], "RestartPolicy": {"Name": "always"},
    });
    let Definition {
        resources, restart, ..
    } = update(members).unwrap();
    assert_eq!(
        (resources.limits.memory_bytes, resources.pids_limit),
        (300 << 20, 0)
    );
    // The limit for memory and swap together stays.
    assert_eq!(resources.swap_bytes, Some(500 << 20));
    assert_eq!(restart, restart::RestartPolicy::Always);
    let mixed = parse(br#"{"CpuShares": 5, "Privileged": true}"#).unwrap();
    assert_eq!(
        created.update(&mixed).unwrap(),
        ["Privileged is not updated: create the container again"]
    );
    let host = created.host_config;
    assert_eq!((host.cpu_shares, host.privileged), (5, false));
}

#[test]
fn an_selinux_label_is_kept_with_a_warning() {
    let options = ["label=level:s0:c1,c2", "label:type:spc_t"];
    let created = request(json!({"HostConfig": {"SecurityOpt": options}})).unwrap();
    let (definition, warnings) = created.definition().unwrap();
    let privileges = definition.spec.privileges;
    assert!(privileges.needs_selinux());
    let label = privileges.selinux_label;
    assert_eq!([label.level, label.kind], ["s0:c1,c2", "spc_t"]);
    assert_eq!(warnings.len(), 2);
    assert!(warnings[1].starts_with("HostConfig.SecurityOpt \"label:type:spc_t\" has no effect"));
}

#[test]
fn a_gpu_gets_its_vendors_prefix_once() {
    let ids = ["0", "nvidia.com/gpu=1"];
    let gpus = json!([{"DeviceIDs": ids, "Capabilities": [["gpu"]]}]);
    let definition = read(json!({"HostConfig": {"DeviceRequests": gpus}}));
    assert_eq!(
        definition.runtime.cdi_devices,
        ["nvidia.com/gpu=0", "nvidia.com/gpu=1"]
    );
}

#[test]
fn the_volume_driver_is_that_of_binds_and_declared_volumes_but_not_of_mounts() {
    let body = json!({"HostConfig": {
        "VolumeDriver": "rclone",
        "Binds": ["a:/a"],
        "Mounts": [
            {"Type": "volume", "Source": "b", "Target": "/b"},
            {"Type": "volume", "Target": "/c", "VolumeOptions": {"DriverConfig": {"Name": "ebs"}}},
        ],
    }});
    let (definition, warnings) = request(body).unwrap().definition().unwrap();
    let plugins: Vec<_> = definition.spec.volume_plugins().collect();
    assert_eq!(plugins, ["rclone", "ebs"]);
    assert_eq!(definition.runtime.volume_driver.name(), "rclone");
    assert!(warnings[0].contains("ignored for volumes specified via 'mount'"));
}
