//! The host's routes and rules for its containers: a network's own route and source address, a
//! route through a container, and the warnings about what is bypassed.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use swarm_testkit::{
    lab::{Lab, Plan, ipv6_of},
    netns::Netns,
    traffic::{Endpoint, bulk},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, until_page};

use super::shell;
use crate::network::ipv6::{connect, round_trip, socket};

fn start() -> Lab {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.add_ipv6().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    lab
}

fn swarm(lab: &Lab, line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    lab.host(1).swarm(&words).unwrap().trim().to_owned()
}

fn container(lab: &Lab, flags: &str) -> Netns {
    let id = swarm(lab, &format!("run -d {flags} {}", lab.web_image()));
    let pid = swarm(
        lab,
        &format!("container inspect -f {{{{.State.Pid}}}} {id}"),
    );
    Netns::of_process(pid.parse().unwrap())
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

/// Whether a datagram arrives. One that the programs forward has arrived when `send_to` returns,
/// or a moment later.
fn arrives(from: &UdpSocket, to: (IpAddr, u16), receiver: &UdpSocket) -> bool {
    from.send_to(b"x", to).is_ok() && receiver.recv(&mut [0; 8]).is_ok()
}

/// Gives host 1 a second address, and an uplink for the sources in 172.30.0.0/24 and fd00:30::/64.
fn add_uplink(lab: &Lab, second: Ipv4Addr) -> Netns {
    let outside = lab.client_ip();
    let (name, uplink) = lab.namespace("uplink").unwrap();
    shell(
        lab.host(1).netns(),
        &format!(
        "ip address add {second}/32 dev eth0; ip address add {}/128 dev eth0 nodad preferred_lft 0
        ip link add wan0 up type veth peer name wan0 netns {name}
        ip address add 10.98.0.1/24 dev wan0; ip address add fd98::1/64 dev wan0 nodad
        ip route add default via 10.98.0.2 table 100; ip route add default via fd98::2 table 100
        ip rule add from 172.30.0.0/24 table 100; ip -6 rule add from fd00:30::/64 table 100",
        ipv6_of(second)
    ),
    );
    // The same servers are behind the second uplink too.
    shell(&uplink, &format!(
        "ip link set wan0 up; ip address add 10.98.0.2/24 dev wan0; ip address add fd98::2/64 dev wan0 nodad
        ip address add {outside}/32 dev lo; ip address add {ipv6}/128 dev wan0 nodad
        ip route add 10.98.0.1 dev wan0 src {outside}; ip route add fd98::1 dev wan0 src {ipv6}",
        ipv6 = ipv6_of(outside)
    ));
    uplink
}

#[test]
fn a_network_leaves_by_its_own_rule_and_from_its_own_address() {
    let lab = start();
    let (host, client, outside) = (lab.host(1), lab.client(), lab.client_ip());
    let [a, b, c, _] = outside.octets();
    let second = Ipv4Addr::new(a, b, c, 100);
    let uplink = add_uplink(&lab, second);
    swarm(
        &lab,
        "network create --ipv6 --subnet=172.30.0.0/24 --subnet=fd00:30::/64 ruled",
    );
    let option = "--opt=com.docker.network.host_ip";
    swarm(
        &lab,
        &format!(
            "network create --ipv6 {option}v4={second} {option}v6={} named",
            ipv6_of(second)
        ),
    );
    swarm(&lab, &format!("network create {option}v4=192.0.2.99 lost"));
    let [ruled, named, lost] =
        ["ruled", "named", "lost"].map(|it| container(&lab, &format!("--network={it}")));
    let families: [[IpAddr; 3]; 2] = [
        [outside.into(), ip("10.98.0.1"), second.into()],
        [
            ipv6_of(outside).into(),
            ip("fd98::1"),
            ipv6_of(second).into(),
        ],
    ];
    for [server, by_rule, by_option] in families {
        assert_eq!(round_trip(&ruled, &uplink, (server, 7100), 3000), by_rule);
        assert_eq!(round_trip(&named, &client, (server, 7100), 100), by_option);
    }
    let far = Endpoint {
        netns: uplink.clone(),
        address: outside,
    };
    bulk(&ruled, &far, 1 << 20).unwrap();

    // A kill switch, also for a flow that exists.
    let (sender, receivers) = (
        socket(&ruled, 0),
        [&uplink, &client].map(|it| socket(it, 7100)),
    );
    for [server, ..] in families {
        wait::until_true("a datagram", CONVERGE_TIMEOUT, || {
            arrives(&sender, (server, 7100), &receivers[0])
        })
        .unwrap();
    }
    shell(
        host.netns(),
        "ip route replace blackhole default table 100; ip -6 route replace blackhole default table 100",
    );
    drop(receivers);
    let receivers = [&uplink, &client].map(|it| socket(it, 7100));
    for ([server, ..], receiver) in families
        .iter()
        .flat_map(|it| receivers.iter().map(move |r| (it, r)))
    {
        assert!(!arrives(&sender, (*server, 7100), receiver), "{server}");
    }
    assert!(!arrives(
        &socket(&lost, 0),
        (outside.into(), 7100),
        &receivers[1]
    ));
}

#[test]
fn the_host_and_a_neighbour_route_through_a_container() {
    let lab = start();
    let host = lab.host(1).netns();
    swarm(
        &lab,
        "network create --ipv6 --subnet=172.30.0.0/24 --subnet=fd00:30::/64 vpn",
    );
    swarm(&lab, "network create other");
    let router = container(
        &lab,
        "--network=vpn --ip=172.30.0.3 --cap-add=NET_ADMIN --sysctl=net.ipv6.conf.all.forwarding=1",
    );
    let [neighbour, outsider] =
        ["vpn", "other"].map(|it| container(&lab, &format!("--network={it}")));
    let (name, peer) = lab.namespace("peer").unwrap();
    shell(
        &router,
        &format!(
            "ip link add wg0 mtu 1420 up type veth peer name wg0 netns {name}
        ip address add 10.91.0.1/24 dev wg0; ip address add fd91::1/64 dev wg0 nodad"
        ),
    );
    shell(&peer, "ip link set wg0 up; ip address add 10.91.0.2/24 dev wg0; ip address add fd91::2/64 dev wg0 nodad
        ip address add 10.92.0.2/32 dev wg0; ip route add default via 10.91.0.1; ip route add default via fd91::1");
    shell(
        host,
        "ip route add 10.91.0.0/24 via 172.30.0.3; ip route add fd91::/64 via fd00:30::3",
    );
    for (far, gateway) in [("10.91.0.2", "172.30.0.1"), ("fd91::2", "fd00:30::1")] {
        for from in [host, &neighbour] {
            round_trip(from, &peer, (ip(far), 7100), 100);
        }
        assert_eq!(round_trip(&peer, host, (ip(gateway), 7100), 100), ip(far));
    }
    // Full-size segments do not fit the tunnel, whose router says so.
    let far = Endpoint {
        netns: peer.clone(),
        address: Ipv4Addr::new(10, 91, 0, 2),
    };
    for from in [host, &neighbour] {
        bulk(from, &far, 1 << 20).unwrap();
    }
    assert!(!arrives(
        &socket(&outsider, 0),
        (far.address.into(), 7100),
        &socket(&peer, 7100)
    ));
    let unrouted = peer.run(|| Ok(UdpSocket::bind("10.92.0.2:0")?)).unwrap();
    assert!(!arrives(
        &unrouted,
        (ip("172.30.0.1"), 7100),
        &socket(host, 7100)
    ));

    // No announcement is needed.
    shell(&router, "ip address add 172.30.0.99/24 dev eth0");
    for from in [host, &neighbour] {
        until_page(from, (ip("172.30.0.99"), 80)).unwrap();
    }
    shell(&router, "ip address del 172.30.0.99/24 dev eth0");
    assert!(connect(host, (ip("172.30.0.99"), 80)).is_err());
    multicast(host, &neighbour, &outsider);
}

fn multicast(host: &Netns, member: &Netns, outsider: &Netns) {
    const GROUP: Ipv4Addr = Ipv4Addr::new(239, 1, 2, 3);
    const GATEWAY: Ipv4Addr = Ipv4Addr::new(172, 30, 0, 1);
    let join = |netns, port, interface| {
        let socket = socket(netns, port);
        socket.join_multicast_v4(&GROUP, &interface).unwrap();
        socket
    };
    let sender = |netns: &Netns, from: Ipv4Addr| {
        let socket = netns.run(|| Ok(UdpSocket::bind((from, 0))?)).unwrap();
        socket.set_broadcast(true).unwrap();
        socket
    };
    let any = Ipv4Addr::UNSPECIFIED;
    let overheard = join(outsider, 7200, any);
    for to in [GROUP, Ipv4Addr::new(172, 30, 0, 255)] {
        for (from, receiver, port) in [
            (sender(host, GATEWAY), join(member, 7200, any), 7200),
            (sender(member, any), join(host, 7201, GATEWAY), 7201),
        ] {
            let what = format!("a datagram to {to}:{port}");
            wait::until_true(&what, CONVERGE_TIMEOUT, || {
                arrives(&from, (to.into(), port), &receiver)
            })
            .unwrap();
        }
    }
    assert!(overheard.recv(&mut [0; 8]).is_err());
}

#[test]
fn a_node_names_the_rules_that_it_bypasses() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    shell(host.netns(), "ip link add wan0 up type veth peer name wan1; ip address add 10.98.0.1/24 dev wan0
        sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.wan0.rp_filter=1
        tc qdisc replace dev wan0 clsact; tc filter add dev wan0 ingress prio 7 u32 match ip src 192.0.2.0/24
        ip rule add priority 90 from 172.30.0.0/24 table 100; ip rule add priority 91 fwmark 7 table 100");
    let expected = [
        "ip rule 91 (fwmark)",
        "rp_filter of",
        "tc ingress filters of wan0",
    ];
    wait::until("the warnings", CONVERGE_TIMEOUT, || {
        let text = swarm.run("node inspect -f {{.Status.Message}} self")?;
        anyhow::ensure!(expected.iter().all(|it| text.contains(it)), "{text}");
        Ok(())
    })
    .unwrap();
    let table = host.agent_command(&["check"]).output().unwrap().stdout;
    let table = String::from_utf8(table).unwrap();
    assert!(expected.iter().all(|it| table.contains(it)), "{table}");
}
