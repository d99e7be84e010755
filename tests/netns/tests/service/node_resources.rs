//! What a service needs of its nodes: their generic resources, and their own networks.

use std::{net::SocketAddr, path::Path};

use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Page, Swarm, Task, page};

/// Where the task on its node's network listens.
const PORT: u16 = 8088;

fn environment(task: &Task) -> String {
    let bytes = std::fs::read(
        Path::new("/proc")
            .join(task.pid.to_string())
            .join("environ"),
    );
    String::from_utf8_lossy(&bytes.unwrap()).replace('\0', "\n")
}

/// Only the second node has GPUs. The service wants one, and listens on a port of its node.
#[test]
fn tasks_get_resources_and_networks_of_their_node() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.host_mut(2)
        .add_option("--node-generic-resource=GPU=first,GPU=second");
    let swarm = Swarm::on(lab).unwrap();
    let host = swarm.manager();
    let node = host.docker(&["node", "inspect", "host2"]).unwrap();
    assert!(node.contains("\"Value\": \"second\""), "{node}");
    let networks = host
        .swarm(&["network", "ls", "--format", "{{.Name}}"])
        .unwrap();
    for name in ["bridge", "host", "none"] {
        assert!(networks.lines().any(|line| line == name), "{networks}");
    }
    let before = swarm.create_web(2).unwrap();

    let publish = format!("--publish=mode=host,published={PORT},target={PORT}");
    let listen = format!("--env=PORT={PORT}");
    let flags = [
        "--generic-resource=GPU=1",
        "--network=host",
        &publish,
        &listen,
    ];
    let (dry_run, image) = (
        ["service", "create", "--dry-run", "--replicas=2"],
        swarm.lab.web_image(),
    );
    let words: Vec<&str> = dry_run
        .into_iter()
        .chain(flags)
        .chain([image.as_str()])
        .collect();
    let why = "no suitable node (insufficient resources on 1 node; host-mode port already in use on 1 node)";
    assert_eq!(
        host.swarm(&words).unwrap(),
        format!(
            "The service would run 1 of 2 tasks
  host2   1 task
1 task would wait: {why}
Nodes that cannot take a further task:
  insufficient resources on 1 node: host1
  host-mode port already in use on 1 node: host2
"
        )
    );
    assert_eq!(swarm.tasks().unwrap(), before, "nothing was created");

    let tasks = swarm.create("near", 1, &flags).unwrap();
    let near = tasks.iter().find(|task| !before.contains(task)).unwrap();
    assert_eq!(near.host, 2);
    assert!(environment(near).contains("\nDOCKER_RESOURCE_GPU=first\n"));
    // It responds at the node's address, under the node's name, and sees its clients.
    let server = SocketAddr::from((swarm.lab.host(2).ip(), PORT));
    let client = swarm.lab.client();
    let response = wait::until("the task to respond", CONVERGE_TIMEOUT, || {
        client.run(|| page(server))
    });
    let expected = Page {
        hostname: "host2".to_owned(),
        client: swarm.lab.client_ip().to_string(),
    };
    assert_eq!(response.unwrap(), expected);
    host.swarm(&["service", "scale", "--detach", "near=2"])
        .unwrap();
    wait::until(
        "the second task to say why it waits",
        CONVERGE_TIMEOUT,
        || {
            let shown = host.docker(&["service", "ps", "--no-trunc", "near"])?;
            anyhow::ensure!(shown.contains(why), "{shown}");
            Ok(())
        },
    )
    .unwrap();

    // Its node keeps its own interfaces and those of other tasks.
    host.swarm(&["service", "rm", "near"]).unwrap();
    swarm.until_tasks(2).unwrap();
    swarm.until_served().unwrap();

    swarm.create("alone", 1, &["--network=none"]).unwrap();
    let alone = swarm.until_tasks(3).unwrap();
    let alone = alone.iter().find(|task| !before.contains(task)).unwrap();
    let links = alone.exec(&["ip", "-o", "link"]).unwrap();
    assert!(!links.contains("eth") && links.contains("lo:"), "{links}");
    an_interface_is_as_the_user_wants_it(&swarm);
}

/// The network has a range of addresses, of which one is reserved, and shorter packets than the
/// others.
fn an_interface_is_as_the_user_wants_it(swarm: &Swarm) {
    let network = [
        "--driver=overlay",
        "--subnet=10.9.0.0/24",
        "--ip-range=10.9.0.128/28",
        "--aux-address=printer=10.9.0.130",
        "--opt=com.docker.network.driver.mtu=1280",
        "lan",
    ];
    let words: Vec<&str> = ["network", "create"].into_iter().chain(network).collect();
    swarm.manager().swarm(&words).unwrap();
    let options = [
        "com.docker.network.endpoint.ifname=lan0",
        "com.docker.network.endpoint.sysctls=net.ipv4.conf.IFNAME.log_martians=1",
    ];
    let attached = format!(
        "--network=name=lan,driver-opt={},driver-opt={}",
        options[0], options[1]
    );
    let before = swarm.tasks().unwrap();
    let tasks = swarm.create("named", 1, &[&attached]).unwrap();
    let named = tasks.iter().find(|task| !before.contains(task)).unwrap();
    let shown = named.exec(&["ip", "address", "show", "lan0"]).unwrap();
    // The gateway and the service have the first two addresses of the range.
    for part in ["10.9.0.131/24", "mtu 1280"] {
        assert!(shown.contains(part), "{shown}");
    }
    let setting = "/proc/sys/net/ipv4/conf/lan0/log_martians";
    assert_eq!(named.exec(&["cat", setting]).unwrap().trim(), "1");
}
