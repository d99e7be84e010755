//! `swarm.traffic.allow` on the published ports of standalone containers.

use std::{
    net::{IpAddr, SocketAddr, TcpStream},
    time::Duration,
};

use swarm_testkit::{
    connection::DEADLINE,
    lab::{Lab, Plan, ipv6_of},
    netns::Netns,
};

use super::networks::{container, docker, refused};

/// How long a connection that must not succeed is tried.
const ATTEMPT: Duration = Duration::from_millis(200);

#[track_caller]
fn assert_reaches(from: &Netns, to: impl Into<IpAddr>, port: u16, expected: bool) {
    let to = SocketAddr::new(to.into(), port);
    let timeout = if expected { DEADLINE } else { ATTEMPT };
    let connected = from.run(|| Ok(TcpStream::connect_timeout(&to, timeout)?));
    assert_eq!(connected.is_ok(), expected, "{to}: {connected:?}");
}

#[test]
fn a_label_restricts_the_ports_of_a_container_also_with_the_next_agent_and_xdp() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.add_ipv6().unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let (ip, client) = (lab.host(1).ip(), lab.client_ip());
    let label = "--label=swarm.traffic.allow";
    let flags = format!(
        "-p 8081:81 -p 8082:81 -p 8083:81 -p {ip}:8084:81 {label}=192.0.2.7 \
         {label}.8082={client} {label}.8083/tcp={}",
        ipv6_of(client)
    );
    let _server = container(&lab, "server", &flags);
    refused(
        &lab,
        &format!("create {label}=lan IMAGE"),
        "not an IP address",
    );
    // Nothing has checked the labels of an image, as with those that 0.3.0 has stored.
    let commit = ["commit", "-c", "LABEL swarm.traffic.allow=lan", "server"];
    let image = lab.web_image();
    (lab.host(1).docker(&[&commit[..], &[&image]].concat())).unwrap();
    let closed = container(&lab, "closed", "-p 8085:81");
    let check = |lab: &Lab| {
        for port in 8081..=8085 {
            assert_reaches(&lab.client(), ip, port, port == 8082);
        }
        for port in 8081..=8083 {
            assert_reaches(&lab.client(), ipv6_of(ip), port, port == 8083);
        }
        assert_reaches(&closed.netns, ip, 8081, false);
        assert_reaches(lab.host(1).netns(), [127, 0, 0, 1], 8081, true);
    };
    check(&lab);
    lab.host_mut(1).kill_agent().unwrap();
    lab.host_mut(1).add_option("--ingress-hook=xdp");
    lab.host_mut(1).spawn_agent().unwrap();
    docker(&lab, "update --restart=always closed");
    check(&lab);
    let link = lab.host(1).exec("ip", &["link", "show", "eth0"]).unwrap();
    assert!(link.contains("xdp"), "{link}");
    let log = std::fs::read_to_string(lab.host(1).log()).unwrap();
    assert!(log.contains("published ports are closed"), "{log}");
}
