//! What else lives on a node's host: machines that it routes for, its own servers, and daemons that
//! manage its network.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr, TcpStream},
};

use swarm_testkit::{
    netns::Netns,
    traffic::{Endpoint, UdpEcho, seen_source},
    tunnel, wait,
};
use swarm_tests_bpf::raw::send_frame;
use swarm_tests_netns::{APP, CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, page, run_with_stdin};
use swarm_tests_packets::packet::{self, Body};

use crate::network::{
    isolation::{DATA_PATH, REFUSED_AFTER, datagrams, vni},
    underlay::{ip, until_page},
};

const INGRESS_GATEWAY: Ipv4Addr = Ipv4Addr::new(10, 255, 0, 1);
/// The port of every server for datagrams.
const PORT: u16 = 7000;

fn two_hosts() -> (Swarm, Vec<Task>) {
    let swarm = Swarm::up(2).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    (swarm, tasks)
}

/// A machine whose router is host 1, behind an interface with an MTU of 1400 that has Ethernet or
/// none.
fn behind_first_host(swarm: &Swarm, has_ethernet: bool) -> Endpoint {
    let (name, subnet) = if has_ethernet {
        ("box", 30)
    } else {
        ("vpn", 31)
    };
    let (host, (_, netns)) = (
        swarm.lab.host(1).netns(),
        swarm.lab.namespace(name).unwrap(),
    );
    if has_ethernet {
        let other = netns.path().display();
        ip(
            host,
            &format!("link add {name} type veth peer name {name} netns {other}"),
        );
    } else {
        tunnel::connect(name, host, &netns).unwrap();
    }
    let [router, address] = [1, 2].map(|last| Ipv4Addr::new(172, subnet, 0, last));
    for (end, address) in [(host, router), (&netns, address)] {
        ip(end, &format!("addr add {address}/24 dev {name}"));
        ip(end, &format!("link set {name} up mtu 1400"));
    }
    ip(&netns, &format!("route add default via {router}"));
    until_page(&netns, router);
    Endpoint { netns, address }
}

/// Waits until an echo returns a datagram of this length. The first one may be lost while its
/// sender learns the MTU.
fn until_echo(from: &Netns, server: SocketAddr, length: usize) {
    let socket = datagrams(from, 0);
    socket.set_read_timeout(Some(REFUSED_AFTER)).unwrap();
    socket.connect(server).unwrap();
    let echoed = wait::until(&format!("an echo from {server}"), CONVERGE_TIMEOUT, || {
        socket.send(&vec![7; length])?;
        Ok(socket.recv(&mut [0])?)
    });
    echoed.unwrap();
}

#[test]
fn machines_that_a_host_masquerades_do_not_get_the_rights_of_its_node() {
    let (swarm, tasks) = two_hosts();
    let (host, other) = (swarm.lab.host(1), swarm.lab.host(2));
    let rules = "add table t; add chain t out { type nat hook postrouting priority 100; }; \
                 add rule t out ip saddr 172.30.0.0/15 masquerade";
    host.exec("nft", &[rules]).unwrap();
    host.exec("sysctl", &["-w", "net.ipv4.ip_forward=1"])
        .unwrap();
    // The host's own packets take another path than those that it forwards.
    ip(host.netns(), "route add default dev eth0 table 8");
    ip(host.netns(), "rule add iif lo to 10.255.0.0/16 table 8");
    let [from, to] = [&tasks[0], &tasks[1]].map(|task| task.address(APP).unwrap());
    let forged = packet::ip(from.octets(), to.octets(), Body::Udp(1234, PORT));
    let forged = forged.in_vxlan(vni(&swarm, "app"));
    let received = datagrams(&tasks[1].netns(), PORT);
    for has_ethernet in [true, false] {
        let machine = behind_first_host(&swarm, has_ethernet).netns;
        datagrams(&machine, 0)
            .send_to(&forged, (other.ip(), DATA_PATH))
            .unwrap();
        until_page(&machine, other.ip());
        for server in [
            (tasks[1].address("10.255.").unwrap(), 80),
            (INGRESS_GATEWAY, PUBLISHED),
        ] {
            let open = || Ok(TcpStream::connect_timeout(&server.into(), REFUSED_AFTER)?);
            assert!(machine.run(open).is_err(), "{server:?} was reached");
        }
    }
    datagrams(&tasks[0].netns(), 0)
        .send_to(b"honest", (to, PORT))
        .unwrap();
    let mut first = [0; 6];
    received.recv(&mut first).unwrap();
    assert_eq!(&first, b"honest");
}

/// With raw sockets, which containers have by default.
#[test]
fn tags_and_forged_sources_get_no_vxlan_forwarded() {
    const PRIORITY: [u8; 4] = [0x81, 0, 0, 0];
    const ROUTER: [u8; 6] = [2, 0, 0, 0, 0, 1];
    let (swarm, _tasks) = two_hosts();
    let (host, other) = (swarm.lab.host(1), swarm.lab.host(2).ip().octets());
    let machine = behind_first_host(&swarm, true);
    ip(host.netns(), "link set box address 02:00:00:00:00:01");
    let rules = "add table t; add chain t in { type filter hook prerouting priority 0; }; add rule t in iifname box meta l4proto udp counter";
    host.exec("nft", &[rules]).unwrap();
    let own = machine.address.octets();
    let to_port = |src| packet::ip(src, other, Body::Udp(1234, DATA_PATH));
    // A NAT of the host would send the response to this one as the node's own.
    let from_port = packet::ip(other, host.ip().octets(), Body::Udp(DATA_PATH, PORT));
    let harmless = packet::ip(own, other, Body::Udp(1234, PORT));
    for (sent, tags, passed) in [
        (to_port(own), 1, 0),
        (to_port(own), 2, 0),
        (to_port(other), 0, 0),
        (from_port, 0, 0),
        (harmless, 1, 1),
    ] {
        let mut frame = packet::ethernet(ROUTER, [2; 6], 0x0800, &sent.bytes());
        frame.splice(12..12, PRIORITY.repeat(tags));
        send_frame(&machine.netns, "box", &frame).unwrap();
        let counted = host.exec("nft", &["list table t"]).unwrap();
        assert!(
            counted.contains(&format!("packets {passed} ")),
            "{sent:?}, {tags} tags: {counted}"
        );
    }
}

#[test]
fn a_task_reaches_a_machine_to_which_its_host_passes_a_port_on() {
    let (swarm, tasks) = two_hosts();
    let host = swarm.lab.host(1);
    let echo = UdpEcho::start(&behind_first_host(&swarm, true), PORT).unwrap();
    let rules = format!(
        "add table t; add chain t in {{ type nat hook prerouting priority -100; }}; add rule t in udp dport {PORT} dnat to {}",
        echo.address
    );
    host.exec("nft", &[rules]).unwrap();
    host.exec("sysctl", &["-w", "net.ipv4.ip_forward=1"])
        .unwrap();
    until_echo(&tasks[0].netns(), (host.ip(), PORT).into(), 8);
}

#[test]
fn a_network_of_the_host_that_overlaps_with_the_ingress_network_is_still_reached() {
    let (swarm, tasks) = two_hosts();
    let host = swarm.lab.host(1);
    host.exec("sysctl", &["-w", "net.ipv4.ip_forward=1"])
        .unwrap();
    let [client, server] =
        [true, false].map(|has_ethernet| behind_first_host(&swarm, has_ethernet).netns);
    let address = tasks[1].address("10.255.").unwrap();
    ip(&server, &format!("addr add {address}/32 dev lo"));
    ip(host.netns(), &format!("route add {address} dev vpn"));
    seen_source(
        &client,
        &Endpoint {
            netns: server,
            address,
        },
    )
    .unwrap();
}

#[test]
fn long_datagrams_leave_through_an_interface_that_is_narrower_than_the_tasks() {
    let (swarm, tasks) = two_hosts();
    let echo = UdpEcho::start(&behind_first_host(&swarm, true), PORT).unwrap();
    until_echo(&tasks[0].netns(), echo.address, 4000);
    // Fragments of the host itself are not taken for forwarded ones.
    let (netns, address) = (tasks[1].netns(), tasks[1].address("10.255.").unwrap());
    let echo = UdpEcho::start(&Endpoint { netns, address }, PORT).unwrap();
    until_echo(swarm.lab.host(1).netns(), echo.address, 4000);
}

#[test]
fn a_host_and_its_tasks_reach_each_other_whatever_is_done_to_its_interface() {
    let (swarm, tasks) = two_hosts();
    let host = swarm.lab.host(1);
    let (netns, address) = (host.netns().clone(), host.ip());
    let echo = UdpEcho::start(&Endpoint { netns, address }, PORT).unwrap();
    ip(host.netns(), "link add bridge0 type bridge");
    for damage in [
        "link set swhost0 master bridge0",
        "link set swhost0 address 02:00:00:00:00:01",
        "link set swhost0 down",
        "addr flush dev swhost0",
        "link delete swhost0",
        "route flush dev swhost0",
    ] {
        ip(host.netns(), damage);
        until_echo(&tasks[0].netns(), echo.address, 8);
        until_page(host.netns(), Ipv4Addr::LOCALHOST);
    }
    until_page(host.netns(), Ipv4Addr::UNSPECIFIED);
    host.swarm(&["service", "rm", "web"]).unwrap();
    let remove = || {
        run_with_stdin(host.swarm_command(), &["network", "rm", "ingress"], "y\n")
            .unwrap()
            .status
            .success()
    };
    wait::until_true("the network to be unused", CONVERGE_TIMEOUT, remove).unwrap();
    let is_gone = || host.exec("ip", &["link", "show", "swhost0"]).is_err();
    wait::until_true(
        "the interface to go with its network",
        CONVERGE_TIMEOUT,
        is_gone,
    )
    .unwrap();
}

#[test]
fn a_host_and_its_tasks_reach_each_other_in_a_swarm_without_ingress_network() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    let removed = run_with_stdin(host.swarm_command(), &["network", "rm", "ingress"], "y\n");
    assert!(removed.unwrap().status.success());
    let publish = format!("--publish=mode=host,published={PUBLISHED},target=80");
    let task = swarm.create("web", 1, &[&publish]).unwrap()[0].netns();
    let (netns, address) = (host.netns().clone(), host.ip());
    let echo = UdpEcho::start(&Endpoint { netns, address }, PORT).unwrap();
    let check = || {
        until_page(host.netns(), Ipv4Addr::LOCALHOST);
        until_page(&task, address);
        until_echo(&task, echo.address, 8);
    };
    check();
    let create = [
        "network",
        "create",
        "--driver=overlay",
        "--ingress",
        "--subnet=10.9.0.0/24",
        "ingress",
    ];
    host.swarm(&create).unwrap();
    let is_member = || {
        host.exec("ip", &["addr", "show", "swhost0"])
            .is_ok_and(|text| text.contains("10.9.0."))
    };
    wait::until_true("the host to join the network", CONVERGE_TIMEOUT, is_member).unwrap();
    check();
}

#[test]
fn with_affinity_a_host_and_its_tasks_reach_one_task_through_every_node() {
    let swarm = Swarm::up(2).unwrap();
    let publish = format!("--publish={PUBLISHED}:80");
    let flags = [&publish, "--label=swarm.traffic.affinity=client-ip"];
    for task in swarm.create("web", 4, &flags).unwrap() {
        let mut reached = BTreeSet::new();
        for client in [&task.netns(), swarm.lab.host(task.host).netns()] {
            for host in swarm.lab.hosts() {
                let page = client.run(|| page((host.ip(), PUBLISHED).into()));
                reached.insert(page.unwrap().hostname);
            }
        }
        assert_eq!(reached.len(), 1, "{task:?}: {reached:?}");
    }
}

#[test]
fn the_task_of_a_node_with_more_weight_gets_more_connections() {
    let swarm = Swarm::up(2).unwrap();
    let weight = "--label-add=swarm.traffic.weight=9";
    let update = ["node", "update", weight, "host2"];
    swarm.manager().swarm(&update).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    let heavy = tasks.iter().find(|task| task.host == 2).unwrap();
    let name = heavy.exec(&["busybox", "hostname"]).unwrap();
    wait::until("nine tenths of the connections", CONVERGE_TIMEOUT, || {
        let pages = (0..200).map(|_| swarm.page_from_outside(1));
        let pages = pages.collect::<anyhow::Result<Vec<_>>>()?;
        let of_heavy = pages.iter().filter(|page| page.hostname == name.trim());
        let count = of_heavy.count();
        anyhow::ensure!((160..200).contains(&count), "{count} of 200");
        Ok(())
    })
    .unwrap();
}
