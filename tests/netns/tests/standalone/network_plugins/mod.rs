//! Network and IPAM plugins on one host. The plugin that works is `plugins/network.py`.

mod faults;

use std::path::Path;

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{
    lab::{Dockerd, Host, Lab, Plan},
    plugin::Call,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, network_plugin::NetworkPlugin, until_page};

use super::overlay::{address, assert_refused, docker, ping};

fn lab(hosts: usize) -> Lab {
    let mut lab = Lab::start(&Plan::from_environment(hosts).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    lab
}

#[track_caller]
fn run(host: &Host, line: &str) -> String {
    match docker(host, line) {
        Ok(text) => text,
        Err(error) => panic!("{line}: {error:#}\n{}", host.log_tail()),
    }
}

#[track_caller]
fn prints(host: &Host, line: &str, parts: &[&str]) {
    let text = run(host, line);
    assert!(parts.iter().all(|it| text.contains(it)), "{line}: {text}");
}

/// Waits until the plugin has removed its veths and bridges.
#[track_caller]
fn until_no_links(host: &Host) {
    let gone = wait::until("the plugin's links to go", CONVERGE_TIMEOUT, || {
        let links = host.exec("ip", &["link"])?;
        ensure!(
            !links.contains(": vh") && !links.contains(": br"),
            "{links}"
        );
        Ok(())
    });
    gone.unwrap();
}

/// The calls as text, with numbers in place of random identifiers. Releases of dockerd differ in how
/// often they send the queries, so those count once.
fn comparable(calls: Vec<Call>) -> Vec<String> {
    let (mut random, mut lines) = (Vec::new(), Vec::new());
    for Call { method, mut body } in calls {
        let mac = "/Options/com.docker.network.endpoint.macaddress";
        for member in [
            "/NetworkID",
            "/EndpointID",
            "/SandboxKey",
            "/Interface/MacAddress",
            mac,
        ] {
            if let Some(value) = body.pointer_mut(member).filter(|it| **it != "") {
                if !random.contains(value) {
                    random.push(value.clone());
                }
                *value = random.iter().position(|it| it == value).into();
            }
        }
        // It is new in Docker 28.
        if let Some(Value::Object(options)) = body.get_mut("Options") {
            options.remove("com.docker.network.enable_ipv4");
        }
        // dockerd lists them in the order of a Go map.
        let exposed = body.pointer_mut("/Options/com.docker.network.endpoint.exposedports");
        if let Some(Value::Array(ports)) = exposed {
            ports.sort_by_key(|it| it["Port"].as_u64());
        }
        body.sort_all_objects();
        let is_query = method.contains(".Get") || method.ends_with("OperInfo");
        let line = format!("{method} {body}");
        if !is_query || !lines.contains(&line) {
            lines.push(line);
        }
    }
    lines
}

#[test]
fn a_plugin_gets_the_same_calls_as_from_dockerd() {
    let lab = lab(2);
    let (ours, theirs, image) = (lab.host(1), lab.host(2), lab.web_image());
    let dockerd = Dockerd::start(theirs, Path::new("dockerd-new"), lab.registry()).unwrap();
    let plugins = [ours, theirs].map(|host| NetworkPlugin::start(host, "veth", &[]).unwrap());
    dockerd.add_plugin(plugins[1].socket()).unwrap();
    let on_both = |line: &str| {
        std::thread::scope(|scope| {
            scope.spawn(|| run(theirs, line));
            run(ours, line);
        });
        // A release that is slow goes on after its command.
        let compared = wait::until(line, CONVERGE_TIMEOUT, || {
            let [got, expected] = plugins
                .each_ref()
                .map(|it| comparable(it.calls()).join("\n"));
            ensure!(got == expected, "ours:\n{got}\ndockerd's:\n{expected}");
            Ok(())
        });
        compared.unwrap();
    };
    let pools = "--subnet 10.8.0.0/24 --ip-range 10.8.0.64/26 --aux-address nas=10.8.0.9 --ipv6 --subnet fd08::/64";
    on_both(&format!(
        "network create -d veth --ipam-driver veth --ipam-opt a=b -o c=d {pools} both"
    ));
    on_both("network create -d veth --subnet 10.9.0.0/24 --internal inner");
    on_both(&format!(
        "run -d --name one --network both -p 8081:80 --expose 53/udp {image}"
    ));
    on_both(&format!(
        "run -d --name two --network both --ip 10.8.0.99 --mac-address 02:00:00:00:00:99 --dns 10.8.0.9 {image}"
    ));
    on_both("network connect --driver-opt e=f inner two");
    for to in ["two", "10.8.0.99", "fd08::3", "10.8.0.65"] {
        ping(ours, "one", to).unwrap();
    }
    let routes = ["default via 10.8.0.65 dev net0", "198.51.100.0/24 dev net"];
    prints(ours, "exec one ip route", &routes);
    prints(ours, "exec two ip link show net0", &["02:00:00:00:00:99"]);
    prints(ours, "exec two ip address show net1", &["10.9.0.2/24"]);
    let created = |it: &Call| it.method.ends_with("CreateEndpoint");
    let endpoint = plugins[0].calls().into_iter().find(created).unwrap();
    let endpoint = endpoint.body["EndpointID"].as_str().unwrap();
    prints(ours, "network inspect both", &[endpoint, "10.8.0.66/24"]);
    assert_refused(ours, "network rm both", "active endpoints");
    on_both("network disconnect inner two");
    assert!(!run(ours, "exec two ip link").contains("net1"));
    on_both("rm -f one");
    on_both("rm -f two");
    on_both("network rm both");
    on_both("network rm inner");
    until_no_links(ours);
}

#[test]
fn plugins_combine_with_built_in_drivers_and_get_a_replay_after_a_restart() {
    let mut lab = lab(1);
    let (host, image) = (lab.host(1), lab.web_image());
    let plugin = NetworkPlugin::start(host, "veth", &[]).unwrap();
    for flags in [
        "--ipam-driver veth --ipv6 pooled",
        "-d macvlan -o parent=eth0 --ipam-driver veth lan",
        "-d veth -o gateway=no --subnet 10.9.0.0/24 plain",
        "-d veth --ipam-driver null bare",
    ] {
        run(host, &format!("network create {flags}"));
    }
    for (flags, reason) in [
        ("-d nonesuch", "plugin \"nonesuch\" not found"),
        ("--ipam-driver nonesuch", "plugin \"nonesuch\" not found"),
        ("--ipam-driver null", "needs a network plugin"),
        ("--ipam-driver veth --subnet 10.9.0.0/25", "overlaps"),
        ("-d veth --label swarm.policy.isolate=true", "overlays"),
    ] {
        assert_refused(host, &format!("network create {flags} bad"), reason);
    }
    run(host, &format!("run -d --name one --network pooled {image}"));
    run(host, "network connect lan one");
    run(
        host,
        &format!("run -d --name two --network plain -p 8081:80 {image}"),
    );
    prints(
        host,
        "exec two ip route",
        &["default via 172.17.0.1 dev gw0"],
    );
    until_page(&lab.client(), (host.ip(), 8081)).unwrap();
    run(
        host,
        "network connect --driver-opt address=10.6.0.7/24 bare two",
    );
    assert_eq!(address(host, "two", "bare"), "10.6.0.7");

    drop(plugin);
    lab.host_mut(1).kill_agent().unwrap();
    let _plugin = NetworkPlugin::start(lab.host(1), "veth", &[]).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let host = lab.host(1);
    run(host, "network connect pooled two");
    run(host, "network connect lan two");
    assert_eq!(address(host, "two", "pooled"), "10.66.0.3");
    for to in ["one.pooled", "fd66::2", "10.66.1.2", "10.9.0.1"] {
        ping(host, "two", to).unwrap();
    }
    assert!(!run(host, "exec two ip link").contains("gw0"));
    until_page(&lab.client(), (host.ip(), 8081)).unwrap();
    run(host, "restart -t0 one");
    ping(host, "one", "two.pooled").unwrap();
    run(host, "rm -f one two");
    run(host, "network rm pooled lan plain bare");
    until_no_links(host);
}

#[test]
fn a_task_on_a_configured_network_has_a_gateway_and_outlives_the_agent() {
    let mut swarm = Swarm::up(1).unwrap();
    let (host, image) = (swarm.manager(), swarm.lab.web_image());
    let plugin = NetworkPlugin::start(host, "veth", &[]).unwrap();
    run(
        host,
        "network create --config-only --subnet 10.9.0.0/24 -o gateway=no config",
    );
    run(
        host,
        "network create -d veth --scope swarm --attachable --config-from config lan",
    );
    let flags = ["--network=lan", "-pmode=host,published=8081,target=80"];
    let task = swarm.create("web", 1, &flags).unwrap().remove(0);
    let routes = task.exec(&["ip", "route"]).unwrap();
    assert!(
        routes.contains("default via 172.17.0.1 dev gw0"),
        "{routes}"
    );
    run(host, &format!("run -d --name box --network lan {image}"));
    run(host, &format!("run -d --name other {image}"));
    ping(host, "box", "172.17.0.1").unwrap();
    for gateway_service in ["172.17.0.2", "172.17.0.3"] {
        docker(host, &format!("exec other ping -c1 -W1 {gateway_service}")).unwrap_err();
    }
    let connect = ["busybox", "nc", "-w1", "172.17.0.4", "80"];
    until_page(host.netns(), ([172, 17, 0, 4], 80)).unwrap();
    for refused in [
        docker(host, &format!("exec box {}", connect.join(" "))),
        task.exec(&connect),
    ] {
        let error = format!("{:#}", refused.unwrap_err());
        assert!(error.contains("timed out"), "{error}");
    }

    swarm.lab.host_mut(1).kill_agent().unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    let host = swarm.manager();
    until_page(&swarm.lab.client(), (host.ip(), 8081)).unwrap();
    ping(host, "box", "10.9.0.2").unwrap();
    run(host, "swarm leave --force");
    until_no_links(host);
    let count = |method| {
        (plugin
            .calls()
            .iter()
            .filter(|it| it.method.ends_with(method)))
        .count()
    };
    let methods = [
        "CreateNetwork",
        "Join",
        "Leave",
        "DeleteEndpoint",
        "DeleteNetwork",
    ];
    assert_eq!(methods.map(count), [1, 2, 2, 2, 1]);
}
