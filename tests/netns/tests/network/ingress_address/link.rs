//! The link of an ingress address: dead ports, new MAC addresses, and IPv6's own rules.

use std::{net::IpAddr, time::Duration};

use swarm_testkit::{
    lab::{Lab, ipv6_of},
    netns::{Netns, run},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, page, until_page};

use super::{WORKERS, set_address, until_status};

fn ip(netns: &Netns, words: &str) -> String {
    run(netns.command("ip").args(words.split(' '))).unwrap()
}

fn until_shown(netns: &Netns, words: &str, wanted: &str, limit: Duration) {
    wait::until_true(wanted, limit, || ip(netns, words).contains(wanted)).unwrap();
}

fn serving(hosts: usize) -> Swarm {
    let swarm = Swarm::up(hosts).unwrap();
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    swarm
}

/// Connects `eth1` of each host and of the client to a second switch.
fn add_public_network(lab: &Lab) {
    let (switch, client) = (lab.switch(), lab.client());
    ip(&switch, "link add public up type bridge");
    let hosts = (1..=lab.hosts().len()).map(|it| lab.host(it).netns());
    for (number, end) in (1..).zip(hosts.chain([&client])) {
        let peer = format!("peer name eth1 netns {}", end.path().display());
        ip(
            &switch,
            &format!("link add public{number} up master public type veth {peer}"),
        );
        ip(end, &format!("address add 192.0.2.{number}/24 dev eth1"));
        ip(
            end,
            &format!("address add 2001:db8:1::{number}/64 dev eth1 nodad"),
        );
        ip(end, "link set eth1 up");
    }
}

#[test]
fn both_addresses_serve_while_a_public_port_has_carrier_and_forwards_nothing() {
    let swarm = serving(2);
    let (switch, client) = (swarm.lab.switch(), swarm.lab.client());
    add_public_network(&swarm.lab);
    let servers = ["192.0.2.10", "2001:db8:1::a"].map(|address| {
        let server = set_address(&swarm, address.parse::<IpAddr>().unwrap(), WORKERS);
        until_page(&client, server).unwrap();
        server
    });
    swarm.run("swarm update --ingress-constraint=none").unwrap();
    let assignments = swarm.manager().state_dir().join("assignments.json");
    wait::until_true(
        "replies to the successor's probes",
        CONVERGE_TIMEOUT,
        || {
            let saved = std::fs::read_to_string(&assignments).unwrap();
            saved.matches(r#""has_replies":true"#).count() == servers.len()
        },
    )
    .unwrap();
    // The holder's port, and then the successor's.
    for port in ["public2", "public1"] {
        ip(&switch, &format!("link set {port} nomaster"));
        until_status(&swarm, "is also on host1");
        for server in servers {
            until_page(&client, server).unwrap();
        }
        ip(&switch, &format!("link set {port} master public"));
        until_status(&swarm, "No problems");
        for server in servers {
            until_status(&swarm, &format!("{} is on host2", server.ip()));
            client.run(|| page(server)).unwrap();
        }
    }
}

#[test]
fn clients_learn_a_new_mac_address_of_the_holder_at_once() {
    let swarm = serving(1);
    let (server, client) = (
        set_address(&swarm, swarm.lab.free_ip(), ""),
        swarm.lab.client(),
    );
    until_page(&client, server).unwrap();
    let entry = format!("neigh show {}", server.ip());
    // More changes than the first announcement's repeats and a periodic one could cover.
    for mac in (1..=5).map(|it| format!("02:00:00:00:77:0{it}")) {
        ip(
            swarm.manager().netns(),
            &format!("link set eth0 address {mac}"),
        );
        until_shown(&client, &entry, &mac, Duration::from_secs(4));
    }
    until_page(&client, server).unwrap();
}

#[test]
fn a_host_with_an_address_from_dhcpv6_holds_one_of_its_link_and_defends_it() {
    let mut swarm = serving(1);
    let (lab, host, client) = (&swarm.lab, swarm.manager().netns(), swarm.lab.client());
    let [own, router, address] =
        [swarm.manager().ip(), lab.client_ip(), lab.free_ip()].map(ipv6_of);
    ip(&client, &format!("address add {router}/64 dev eth0 nodad"));
    ip(host, &format!("address add {own}/128 dev eth0 nodad"));
    ip(host, &format!("route add {own}/64 dev eth0"));
    ip(host, &format!("route add 2001:db8:2::/64 via {router}"));
    let refusal = swarm
        .run("swarm update --ingress-address=2001:db8:2::a")
        .unwrap_err();
    assert!(
        format!("{refusal:#}").contains("in any node's subnet"),
        "{refusal:#}"
    );
    until_page(&client, set_address(&swarm, address, "")).unwrap();

    // Without an agent, no announcement can pass for the reply.
    swarm.lab.host_mut(1).kill_agent().unwrap();
    run(client
        .command("sysctl")
        .arg("net.ipv6.conf.eth0.accept_dad=1"))
    .unwrap();
    ip(&client, &format!("address add {address}/64 dev eth0"));
    until_shown(
        &client,
        "address show dev eth0",
        "dadfailed",
        CONVERGE_TIMEOUT,
    );
}
