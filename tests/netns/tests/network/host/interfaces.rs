//! Hosts whose interfaces are stacked, recreated or crowded with addresses, and hosts that admit
//! only some clients.

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::ensure;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    traffic::seen_source,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, run_with_stdin};

use crate::network::underlay::{ip, until_page};

const UPPER: &str = "02:00:00:00:02:01";
const LOWER: &str = "02:00:00:00:02:02";

fn add_macvlan(host: &Host) {
    let words = format!("link add upper0 link eth0 address {UPPER} up type macvlan mode bridge");
    ip(host.netns(), &words);
}

/// Two hosts with a task each. The second host has a macvlan, and its address on `interface`.
fn with_address_on(interface: &str) -> (Swarm, Vec<Task>) {
    let lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let host = lab.host(2);
    ip(host.netns(), "addr flush dev eth0");
    ip(host.netns(), &format!("link set eth0 address {LOWER}"));
    add_macvlan(host);
    ip(
        host.netns(),
        &format!("addr add {}/24 dev {interface}", host.ip()),
    );
    let swarm = Swarm::on(lab).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    (swarm, tasks)
}

fn until_tasks_meet(tasks: &[Task]) {
    let reach = || seen_source(&tasks[0].netns(), &tasks[1].on_app()?);
    wait::until("the other task", CONVERGE_TIMEOUT, reach).unwrap();
}

/// Linux answers ARP through both interfaces, so a neighbour may have either MAC address.
fn pin_second_host(swarm: &Swarm, mac: &str) {
    let words = format!(
        "neigh replace {} lladdr {mac} dev eth0",
        swarm.lab.host(2).ip()
    );
    ip(swarm.lab.host(1).netns(), &words);
}

#[test]
fn a_node_with_its_address_on_a_macvlan_receives_vxlan_through_the_parent() {
    let (swarm, tasks) = with_address_on("upper0");
    pin_second_host(&swarm, LOWER);
    until_tasks_meet(&tasks);
}

#[test]
fn a_node_receives_vxlan_through_a_macvlan_of_another_subnet() {
    let (swarm, tasks) = with_address_on("eth0");
    let (host, client) = (swarm.lab.host(2), swarm.lab.client());
    ip(host.netns(), "addr add 198.51.100.1/24 dev upper0");
    ip(&client, "addr add 198.51.100.9/24 dev eth0");
    let is_known = || (host.datapath(&["show"])).is_ok_and(|maps| maps.contains("198.51.100.1"));
    wait::until_true("the new address", CONVERGE_TIMEOUT, is_known).unwrap();
    pin_second_host(&swarm, UPPER);
    until_tasks_meet(&tasks);
    until_page(&client, Ipv4Addr::new(198, 51, 100, 1));
}

/// `netplan apply` does this to a bond.
#[test]
fn the_interface_with_the_nodes_address_can_be_recreated() {
    let (swarm, tasks) = with_address_on("upper0");
    let host = swarm.lab.host(2);
    pin_second_host(&swarm, UPPER);
    until_tasks_meet(&tasks);
    for _ in 0..2 {
        ip(host.netns(), "link delete upper0");
        add_macvlan(host);
        ip(
            host.netns(),
            &format!("addr add {}/24 dev upper0", host.ip()),
        );
        until_tasks_meet(&tasks);
        until_page(&swarm.lab.client(), host.ip());
    }
}

#[test]
fn a_full_map_is_named_by_node_inspect_and_nothing_else_suffers() {
    let swarm = Swarm::up(2).unwrap();
    let host = swarm.lab.host(2);
    let until_warned = |wanted: bool| {
        wait::until("the warning to come or go", CONVERGE_TIMEOUT, || {
            let node = swarm.manager().swarm(&["node", "inspect", host.name()])?;
            let is_warned = node.contains("map local_addresses has room for 1024 entries");
            ensure!(is_warned == wanted, "{node}");
            Ok(())
        })
        .unwrap();
    };
    // These sort before the node's own address.
    let addresses = (0..1100).map(|number| Ipv4Addr::from(0x0a01_0000 + number));
    let lines: Vec<_> = addresses
        .map(|ip| format!("addr add {ip}/32 dev lo\n"))
        .collect();
    let added = run_with_stdin(
        host.netns().command("ip"),
        &["-batch", "-"],
        &lines.concat(),
    );
    assert!(added.unwrap().status.success());
    until_warned(true);
    until_tasks_meet(&swarm.create_web(2).unwrap());
    swarm.until_served().unwrap();
    ip(host.netns(), "addr flush dev lo to 10.1.0.0/16");
    until_warned(false);
}

#[test]
fn a_node_with_a_list_of_clients_drops_and_counts_the_others() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let allowed = lab.host(1).ip();
    lab.host_mut(2)
        .add_option(&format!("--allow-published-from={allowed}"));
    let swarm = Swarm::on(lab).unwrap();
    let (open, closed) = (swarm.lab.host(1), swarm.lab.host(2));
    let publish = format!("--publish={PUBLISHED}:80");
    let place = format!("--constraint=node.hostname=={}", open.name());
    swarm.create("web", 1, &[&publish, &place]).unwrap();
    until_page(&swarm.lab.client(), open.ip());
    until_page(open.netns(), closed.ip());
    let server = SocketAddr::from((closed.ip(), PUBLISHED));
    let connect = || {
        Ok(TcpStream::connect_timeout(
            &server,
            Duration::from_millis(500),
        )?)
    };
    swarm.lab.client().run(connect).unwrap_err();
    let drops = closed.datapath(&["drops"]).unwrap();
    assert!(drops.contains("client is not allowed"), "{drops}");
}

/// GCP's guest agent adds the addresses of load balancers and alias ranges in this way.
#[test]
fn an_address_by_a_local_route_serves_the_host_and_its_tasks() {
    let lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let add = |lab: &Lab, prefix: &str| {
        let words = format!("route add to local {prefix} scope host dev eth0 proto 66");
        ip(lab.host(1).netns(), &words);
    };
    add(&lab, "192.0.2.7/32");
    let swarm = Swarm::on(lab).unwrap();
    swarm.create_web(1).unwrap();
    let caller = swarm.start("caller", 1, "--env=ROLE=client").unwrap();
    add(&swarm.lab, "198.51.100.16/28");

    for address in [[192, 0, 2, 7], [198, 51, 100, 31]] {
        for client in [swarm.manager().netns().clone(), caller.netns()] {
            swarm_tests_netns::until_page(&client, (address, PUBLISHED)).unwrap();
        }
    }
    let node = swarm.run("node inspect self").unwrap();
    assert!(!node.contains("192.0.2.7"), "{node}");
}
