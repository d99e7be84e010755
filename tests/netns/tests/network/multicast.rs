//! Multicast and broadcast within a network, on one node and across nodes.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

use super::ipv6::socket;

const AVAHI: [(&str, &str); 2] = [
    (
        "start",
        "#!/bin/sh\nbusybox mkdir -p /run\nexec avahi-daemon --no-drop-root --no-chroot --no-rlimits -f /etc/avahi.conf\n",
    ),
    (
        "etc/avahi.conf",
        "[server]\nhost-name=printer\nenable-dbus=no\n",
    ),
];
/// A query of multicast DNS for the A record of `printer.local` (RFC 6762 section 5.1).
const QUERY: &[u8] = b"\0\x07\0\0\0\x01\0\0\0\0\0\0\x07printer\x05local\0\0\x01\0\x01";
const GROUP: Ipv4Addr = Ipv4Addr::new(239, 1, 2, 3);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff05, 0, 0, 0, 0, 0, 0, 0x123);

fn member(task: &Task) -> UdpSocket {
    let socket = socket(&task.netns(), 7000);
    socket
        .join_multicast_v4(&GROUP, &Ipv4Addr::UNSPECIFIED)
        .unwrap();
    socket.join_multicast_v6(&GROUP_V6, 0).unwrap();
    socket
}

/// Sends until every member has got the destination's name as a datagram.
fn until_received(sender: &UdpSocket, to: SocketAddr, members: &[UdpSocket]) {
    let text = format!("{:<2000}", to.to_string());
    for member in members {
        wait::until(&format!("a datagram to {to}"), CONVERGE_TIMEOUT, || {
            sender.send_to(text.as_bytes(), to)?;
            let mut buffer = [0; 2000];
            while member
                .recv(&mut buffer)
                .map(|_| buffer != text.as_bytes())?
            {}
            Ok(())
        })
        .unwrap();
    }
}

/// The nodes to which a host sends the packets of [`GROUP`].
fn nodes(swarm: &Swarm, host: usize) -> usize {
    let maps = swarm.lab.host(host).datapath(&["show"]).unwrap();
    maps.matches(&format!("{GROUP} on ")).count()
}

#[test]
fn multicast_reaches_the_members_on_every_node() {
    let swarm = Swarm::up(3).unwrap();
    swarm.run("network create -d overlay other").unwrap();
    let outsider = swarm.start("outsider", 2, "--network=other").unwrap();
    let overheard = socket(&outsider.netns(), 7000);
    overheard
        .join_multicast_v4(&GROUP, &Ipv4Addr::UNSPECIFIED)
        .unwrap();
    for (name, flags) in [("plain", ""), ("secret", "--opt=encrypted")] {
        swarm
            .run(&format!("network create -d overlay --ipv6 {flags} {name}"))
            .unwrap();
        let start = |(number, host)| {
            swarm
                .start(
                    &format!("{name}{number}"),
                    host,
                    &format!("--network={name}"),
                )
                .unwrap()
        };
        let tasks = [(0, 1), (1, 1), (2, 2), (3, 3)].map(start);
        let sender = socket(&tasks[0].netns(), 0);
        sender.set_broadcast(true).unwrap();
        let mut members = vec![member(&tasks[1]), member(&tasks[2])];
        until_received(&sender, (GROUP, 7000).into(), &members);
        assert_eq!(nodes(&swarm, 1), 1, "the third node has no member");
        members.push(member(&tasks[3]));
        for to in [
            (GROUP, 7000).into(),
            (GROUP_V6, 7000).into(),
            (Ipv4Addr::BROADCAST, 7000).into(),
        ] {
            until_received(&sender, to, &members);
        }
        drop(members);
        wait::until_true("the members to leave", CONVERGE_TIMEOUT, || {
            nodes(&swarm, 1) == 0
        })
        .unwrap();
    }
    overheard.recv(&mut [0]).unwrap_err();
}

#[test]
fn avahi_is_discovered_from_another_node() {
    let swarm = Swarm::up(2).unwrap();
    let users = [
        (
            "etc/passwd",
            "root:x:0:0::/:/bin/sh\navahi:x:0:0::/:/bin/sh\n",
        ),
        ("etc/group", "avahi:x:0:\n"),
    ];
    swarm
        .push_program("avahi-daemon", &[AVAHI, users].concat())
        .unwrap();
    swarm.run("network create -d overlay app").unwrap();
    let printer = swarm
        .start("printer", 2, "--network=app avahi-daemon")
        .unwrap();
    let client = socket(
        &swarm.start("client", 1, "--network=app").unwrap().netns(),
        0,
    );
    let reply = wait::until("a reply", CONVERGE_TIMEOUT, || {
        client.send_to(QUERY, "224.0.0.251:5353")?;
        let mut buffer = [0; 512];
        let length = client.recv(&mut buffer)?;
        Ok(buffer[..length].to_vec())
    });
    assert!(
        reply
            .unwrap()
            .ends_with(&printer.on_app().unwrap().address.octets())
    );
}
