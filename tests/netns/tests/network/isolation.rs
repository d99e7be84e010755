//! What a hostile task tries: to get into networks that it is not on, and to the nodes' own
//! services.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    time::Duration,
};

use swarm_testkit::{lab::Host, netns::Netns};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};
use swarm_tests_packets::packet::{Body, ip};

/// Port on which nodes accept VXLAN.
pub(crate) const DATA_PATH: u16 = 4789;
/// The port of every listener.
const PORT: u16 = 7000;
/// Prefix of the addresses on the second network that a user creates.
const SECRET: &str = "10.0.1.";
/// How long a connection is tried that must not open.
pub(crate) const REFUSED_AFTER: Duration = Duration::from_millis(500);

pub(crate) fn datagrams(netns: &Netns, port: u16) -> UdpSocket {
    let socket = netns.run(|| Ok(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port))?));
    let socket = socket.unwrap();
    socket.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    socket
}

/// The number of a network on the wire.
pub(crate) fn vni(swarm: &Swarm, network: &str) -> u32 {
    let option = r#"{{index .Options "com.docker.network.driver.overlay.vxlanid_list"}}"#;
    let words = ["network", "inspect", "--format", option, network];
    let text = swarm.manager().swarm(&words).unwrap();
    text.trim().parse().unwrap()
}

#[test]
fn a_task_gets_neither_into_other_networks_nor_to_the_nodes() {
    let swarm = Swarm::up(2).unwrap();
    let create = ["network", "create", "--driver", "overlay"];
    let public = swarm.create_web(2).unwrap();
    let words = [&create[..], &["secret"]].concat();
    swarm.manager().swarm(&words).unwrap();
    let flags = ["--network", "secret"];
    let mut secret = swarm.create("secret", 2, &flags).unwrap();
    secret.retain(|task| !public.contains(task));
    swarm.until_served().unwrap();
    let attacker = public.iter().find(|task| task.host == 1).unwrap();
    forges_vxlan(&swarm, attacker, &secret);
    connects_to_nodes(&swarm, attacker);
}

/// A node would take these packets for another node's, if they arrived.
fn forges_vxlan(swarm: &Swarm, attacker: &Task, secret: &[Task]) {
    let on = |host: usize| secret.iter().find(|task| task.host == host).unwrap();
    let (friend, target) = (on(1), on(2));
    let [from, to] = [friend, target].map(|task| task.address(SECRET).unwrap());
    let received = datagrams(&target.netns(), PORT);
    let forged = ip(from.octets(), to.octets(), Body::Udp(1234, PORT));
    let attack = datagrams(&attacker.netns(), 0);
    let node = (swarm.lab.host(2).ip(), DATA_PATH);
    attack
        .send_to(&forged.in_vxlan(vni(swarm, "secret")), node)
        .unwrap();
    // It comes later and takes the same path, but is allowed to.
    let honest = datagrams(&friend.netns(), 0);
    honest.send_to(b"honest", (to, PORT)).unwrap();
    let mut buffer = [0; 64];
    let (length, _) = received.recv_from(&mut buffer).unwrap();
    assert_eq!(&buffer[..length], b"honest");
    let counters = swarm.lab.host(1).datapath(&["counters"]).unwrap();
    let reason = "udp from a task to the data path port";
    assert!(counters.contains(reason), "{counters}");
}

/// The node's address on the ingress network, which the task shares because it has a published
/// port.
fn ingress_address(host: &Host) -> Ipv4Addr {
    let words = ["-4", "-oneline", "address", "show", "dev", "swhost0"];
    let text = host.exec("ip", &words).unwrap();
    let (_, after) = text.split_once("inet ").unwrap();
    let (address, _) = after.split_once('/').unwrap();
    address.parse().unwrap()
}

fn connects_to_nodes(swarm: &Swarm, attacker: &Task) {
    for host in swarm.lab.hosts() {
        let any = (Ipv4Addr::UNSPECIFIED, PORT);
        let listener = host.netns().run(|| Ok(TcpListener::bind(any)?)).unwrap();
        let to = SocketAddr::from((ingress_address(host), PORT));
        let open = |timeout| Ok(TcpStream::connect_timeout(&to, timeout)?);
        host.netns().run(|| open(CONVERGE_TIMEOUT)).unwrap();
        let opened = attacker.netns().run(|| open(REFUSED_AFTER));
        assert!(opened.is_err(), "the task reached {} at {to}", host.name());
        drop(listener);
    }
}
