//! What tasks take from their host: name servers, search domains, options and its address.

use std::net::UdpSocket;

use swarm_tests_netns::{Swarm, Task, outside::name_server};

use crate::refusal;

/// Has the task look up a short name, and returns the name that the server is asked for.
fn forwarded(task: &Task, server: &UdpSocket) -> String {
    std::thread::scope(|scope| {
        scope.spawn(|| task.exec(&["nslookup", "-type=a", "ldap"]).unwrap_err());
        let mut message = [0; 512];
        let (length, client) = server.recv_from(&mut message).unwrap();
        // The query becomes the reply NXDOMAIN.
        message[2..4].copy_from_slice(&[0x81, 0x83]);
        server.send_to(&message[..length], client).unwrap();
        let name = String::from_utf8_lossy(&message[13..length - 5]);
        name.replace(char::is_control, ".")
    })
}

#[test]
fn tasks_follow_the_hosts_resolv_conf_and_keep_their_files_sound() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    let first = name_server(host, 2).unwrap();
    let old = swarm.create_web(1).unwrap().remove(0);
    assert_eq!(
        old.exec(&["cat", "/etc/resolv.conf"]).unwrap(),
        "nameserver 127.0.0.11\nsearch zone2.test\noptions timeout:2 ndots:0\n"
    );
    assert_eq!(forwarded(&old, &first), "ldap.zone2.test");

    let second = name_server(host, 3).unwrap();
    let flags = ["--network=app", "--host=host.docker.internal:host-gateway"];
    let both = swarm.create("new", 1, &flags).unwrap();
    let new = both.iter().find(|task| **task != old).unwrap();
    assert_eq!(forwarded(new, &second), "ldap.zone3.test");
    assert_eq!(forwarded(&old, &second), "ldap.zone2.test");
    let hosts = new.exec(&["cat", "/etc/hosts"]).unwrap();
    assert!(hosts.contains("\n172.17.0.1\thost.docker.internal\n"));

    for flag in [
        "--host-add=db\n192.0.2.8 other:192.0.2.7",
        "--dns-option-add=rotate\nnameserver 192.0.2.8",
        "--hostname=db\n192.0.2.8 other",
    ] {
        let error = refusal(host, &["service", "update", "--detach", flag, "new"]);
        assert!(error.contains("contains a control character"), "{error}");
    }
}
