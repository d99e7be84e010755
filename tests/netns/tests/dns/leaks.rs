//! Queries that must not leave the host, and the name files of a VPN container and its sidecars.

use std::{fs, net::UdpSocket, thread};

use swarm_testkit::{lab::Host, netns::Netns, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, outside::name_server};

const NXDOMAIN: u8 = 3;

/// Makes the host's name server reply NXDOMAIN to every query.
fn serve(host: &Host) {
    let server = name_server(host, 2).unwrap();
    server.set_read_timeout(None).unwrap();
    thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((length, client)) = server.recv_from(&mut message) {
            message[2..4].copy_from_slice(&[0x81, 0x80 | NXDOMAIN]);
            server.send_to(&message[..length], client).unwrap();
        }
    });
}

/// Whether the reply to a query for an outside name is that of the host's server.
fn is_forwarded(container: &Netns) -> anyhow::Result<bool> {
    const QUERY: &[u8] = b"\0\x01\x01\0\0\x01\0\0\0\0\0\0\x06secret\x04test\0\0\x01\0\x01";
    container.run(|| {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
        socket.connect("127.0.0.11:53")?;
        socket.send(QUERY)?;
        let mut reply = [0; 512];
        socket.recv(&mut reply)?;
        Ok(reply[3] & 0x0f == NXDOMAIN)
    })
}

#[track_caller]
fn docker(swarm: &Swarm, line: &str) -> String {
    let line = line.replace("IMAGE", &swarm.lab.web_image());
    let words: Vec<&str> = line.split_whitespace().collect();
    swarm.manager().docker(&words).unwrap()
}

fn namespace(swarm: &Swarm, container: &str) -> Netns {
    let pid = docker(swarm, &format!("inspect -f {{{{.State.Pid}}}} {container}"));
    Netns::of_process(pid.trim().parse().unwrap())
}

/// Returns the namespace of a VPN container that has no route out.
fn sidecars_share_edits_that_last(swarm: &Swarm) -> Netns {
    let shell = |container, script| {
        let words = ["exec", container, "sh", "-c", script];
        swarm.manager().docker(&words)
    };
    let files = |container| shell(container, "cat /etc/resolv.conf /etc/hosts").unwrap();
    docker(swarm, "network create one");
    docker(swarm, "network create --internal --subnet 10.9.0.0/24 two");
    docker(
        swarm,
        "run -d --name vpn --network one --cap-add NET_ADMIN IMAGE",
    );
    docker(
        swarm,
        "run -d --name app --network container:vpn --read-only --entrypoint sleep IMAGE 999",
    );
    let generated = files("vpn");
    let edit = "echo nameserver 127.0.0.1 >/etc/resolv.conf && echo 192.0.2.7 peer >>/etc/hosts";
    shell("app", edit).unwrap_err();
    shell("vpn", edit).unwrap();
    let edited = files("app");
    assert!(edited.starts_with("nameserver 127.0.0.1\n") && edited.ends_with(" peer\n"));
    docker(swarm, "network connect two vpn");
    let added = files("app");
    let added = added.strip_prefix(&edited);
    assert!(
        added.is_some_and(|it| it.starts_with("10.9.0.2\t")),
        "{added:?}"
    );
    docker(swarm, "rename vpn tunnel");
    docker(swarm, "network disconnect two tunnel");
    docker(swarm, "restart -t 0 app");
    assert_eq!([files("app"), files("tunnel")], [edited.as_str(); 2]);
    let paths = docker(swarm, "inspect -f {{.ResolvConfPath}} app tunnel");
    assert_eq!(paths.lines().next(), paths.lines().last());
    docker(swarm, "restart -t 0 tunnel");
    assert_eq!(files("app"), generated);

    let vpn = namespace(swarm, "tunnel");
    assert!(is_forwarded(&vpn).unwrap());
    shell("tunnel", "ip route del default").unwrap();
    assert!(!is_forwarded(&vpn).unwrap());
    vpn
}

#[test]
fn no_query_leaves_a_container_without_a_route_out_or_a_task_without_egress() {
    let mut swarm = Swarm::up(1).unwrap();
    serve(swarm.manager());
    let task = swarm.create_web(1).unwrap().remove(0);
    assert!(is_forwarded(&task.netns()).unwrap());
    let confine = "service update --detach --label-add swarm.policy.egress=none web";
    swarm.run(confine).unwrap();
    let vpn = sidecars_share_edits_that_last(&swarm);

    let own = swarm.lab.directory().join("own-resolv.conf");
    fs::write(&own, "nameserver 192.0.2.53\n").unwrap();
    let mount = format!("-v {}:/etc/resolv.conf:ro", own.display());
    docker(
        &swarm,
        &format!("run -d --name open --network one {mount} IMAGE"),
    );
    let cat = "run --rm --network container:open --entrypoint cat IMAGE /etc/resolv.conf";
    assert_eq!(docker(&swarm, cat), "nameserver 192.0.2.53\n");
    let open = namespace(&swarm, "open");

    wait::until_true("the names to be saved", CONVERGE_TIMEOUT, || {
        (swarm.manager().standby_names()).contains("\"is_confined\":true")
    })
    .unwrap();
    assert!(!is_forwarded(&task.netns()).unwrap());
    assert_eq!(task.resolve("web.").unwrap().len(), 1);

    swarm.lab.host_mut(1).kill_agent().unwrap();
    for (container, expected) in [(open, true), (vpn, false), (task.netns(), false)] {
        let replied = wait::until("the standby", CONVERGE_TIMEOUT, || is_forwarded(&container));
        assert_eq!(replied.unwrap(), expected);
    }
}
