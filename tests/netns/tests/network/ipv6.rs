//! IPv6 on networks, on published ports and between nodes.

use std::{
    net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    time::Duration,
};

use swarm_testkit::{
    http,
    lab::{Lab, Plan, ipv6_of},
    netns::{Netns, run},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, until_page};

use super::isolation::REFUSED_AFTER;

const NGINX: [(&str, &str); 2] = [
    (
        "start",
        "#!/bin/sh\nexec nginx -e stderr -c /etc/nginx.conf\n",
    ),
    (
        "etc/nginx.conf",
        r#"daemon off; master_process off; user root root; pid /tmp/pid; events {}
        http {
            access_log off;
            client_body_temp_path /tmp; proxy_temp_path /tmp; fastcgi_temp_path /tmp;
            uwsgi_temp_path /tmp; scgi_temp_path /tmp;
            server { listen 80; listen [::]:80; return 200 "task $hostname saw client $remote_addr"; }
        }"#,
    ),
];

fn push_nginx(swarm: &Swarm) {
    let group = ("etc/group", "root:x:0:\n");
    swarm
        .push_program("nginx", &[NGINX[0], NGINX[1], group])
        .unwrap();
}

/// A socket for both families.
pub(crate) fn socket(netns: &Netns, port: u16) -> UdpSocket {
    let socket = netns
        .run(|| Ok(UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port))?))
        .unwrap();
    socket
        .set_read_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    socket
}

/// Sends a datagram to a socket in `server`, and one back. Returns the source that the server saw.
pub(crate) fn round_trip(
    client: &Netns,
    server: &Netns,
    to: impl Into<SocketAddr>,
    bytes: usize,
) -> IpAddr {
    let to = to.into();
    let (near, far) = (socket(client, 0), socket(server, to.port()));
    let mut buffer = vec![0; bytes + 1];
    wait::until(&format!("a reply from {to}"), CONVERGE_TIMEOUT, || {
        near.send_to(&buffer[..bytes], to)?;
        let (length, seen) = far.recv_from(&mut buffer)?;
        far.send_to(&buffer[..length], seen)?;
        let (length, from) = near.recv_from(&mut buffer)?;
        assert_eq!((length, from.ip().to_canonical()), (bytes, to.ip()));
        Ok(seen.ip().to_canonical())
    })
    .unwrap()
}

pub(crate) fn connect(from: &Netns, to: impl Into<SocketAddr>) -> anyhow::Result<TcpStream> {
    let to = to.into();
    from.run(|| Ok(TcpStream::connect_timeout(&to, REFUSED_AFTER)?))
}

/// Sends 8 MB to a listener in `server`.
fn bulk(client: &Netns, server: &Netns, listen: &str, to: impl Into<SocketAddr>) {
    const BYTES: u64 = 8 << 20;
    let listener = server.run(|| Ok(TcpListener::bind(listen)?)).unwrap();
    let to = to.into();
    let near = wait::until("a connection", CONVERGE_TIMEOUT, || connect(client, to)).unwrap();
    let (far, _) = listener.accept().unwrap();
    for (mut sender, receiver) in [(&near, &far), (&far, &near)] {
        receiver.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
        sender.set_write_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(move || {
                std::io::copy(
                    &mut std::io::Read::take(std::io::repeat(7), BYTES),
                    &mut sender,
                )
                .unwrap()
            });
            let received = std::io::copy(
                &mut std::io::Read::take(receiver, BYTES),
                &mut std::io::sink(),
            );
            assert_eq!(received.unwrap(), BYTES, "to {to}");
        });
    }
}

#[test]
fn published_ports_serve_ipv6_clients() {
    let swarm = Swarm::up(2).unwrap();
    swarm.lab.add_ipv6().unwrap();
    push_nginx(&swarm);
    let nginx = swarm
        .start(
            "nginx",
            2,
            "--publish=8080:80 --publish=7000:7000/udp --publish=7001:7001 nginx",
        )
        .unwrap();
    let old = swarm
        .start("old", 2, "--publish=8081:80 --publish=7002:7002")
        .unwrap();
    let (client, own) = (swarm.lab.client(), ipv6_of(swarm.lab.client_ip()));
    for host in swarm.lab.hosts() {
        let at = ipv6_of(host.ip());
        assert_eq!(
            until_page(&client, (at, PUBLISHED)).unwrap().client,
            own.to_string()
        );
        assert_eq!(round_trip(&client, &nginx.netns(), (at, 7000), 4000), own);
        bulk(&client, &nginx.netns(), "[::]:7001", (at, 7001));
        // It listens on 0.0.0.0 only.
        let seen: IpAddr = until_page(&client, (at, 8081))
            .unwrap()
            .client
            .parse()
            .unwrap();
        assert!(seen.is_ipv4());
        bulk(&client, &old.netns(), "0.0.0.0:7002", (at, 7002));
        for from in [host.netns(), &nginx.netns()] {
            until_page(from, (at, 8081)).unwrap();
        }
        until_page(host.netns(), (Ipv6Addr::LOCALHOST, PUBLISHED)).unwrap();
    }

    let at = (ipv6_of(swarm.manager().ip()), PUBLISHED);
    swarm
        .run("service update --quiet --label-add=swarm.traffic.allow=0.0.0.0/0 nginx")
        .unwrap();
    wait::until_true("the port to close", CONVERGE_TIMEOUT, || {
        connect(&client, at).is_err()
    })
    .unwrap();
    swarm
        .run(&format!(
            "service update --quiet --label-add=swarm.traffic.allow={own} nginx"
        ))
        .unwrap();
    until_page(&client, at).unwrap();
}

/// What works between two tasks of a network with IPv6. The second one is that of `server`.
fn check_network(swarm: &Swarm, [client, server]: [&Task; 2], name: &str) {
    let (vip, task) = (
        client.resolve_ipv6(name).unwrap(),
        client.resolve_ipv6(&format!("tasks.{name}")).unwrap(),
    );
    let reverse = client.exec(&["nslookup", &task.to_string()]).unwrap();
    assert!(reverse.contains(&format!("{name}.1.")), "{reverse}");
    let (near, far) = (client.netns(), server.netns());
    for address in [task, vip] {
        let seen = round_trip(&near, &far, (address, 7000), 4000);
        assert_eq!(
            until_page(&near, (address, 80)).unwrap().client,
            seen.to_string()
        );
        client
            .exec(&["ping", "-c1", "-W5", &address.to_string()])
            .unwrap();
        bulk(&near, &far, "[::]:7001", (address, 7001));
    }
    let (outside, node) = (ipv6_of(swarm.lab.client_ip()), swarm.lab.host(client.host));
    assert_eq!(
        round_trip(&near, &swarm.lab.client(), (outside, 7000), 4000),
        ipv6_of(node.ip())
    );
    client
        .exec(&["ping", "-c1", "-W5", &outside.to_string()])
        .unwrap();
    bulk(&near, node.netns(), "[::]:7003", (ipv6_of(node.ip()), 7003));
}

#[test]
fn overlay_networks_carry_ipv6_with_and_without_ipv4() {
    let swarm = Swarm::up(2).unwrap();
    swarm.lab.add_ipv6().unwrap();
    push_nginx(&swarm);
    let mut all = Vec::new();
    for (name, flags) in [("dual", "--subnet=fd00:1::/64"), ("only", "--ipv4=false")] {
        swarm
            .run(&format!("network create -d overlay --ipv6 {flags} {name}"))
            .unwrap();
        let client = swarm
            .start(
                &format!("{name}-client"),
                1,
                &format!("--network={name} nginx"),
            )
            .unwrap();
        let server = swarm
            .start(name, 2, &format!("--network={name} nginx"))
            .unwrap();
        check_network(&swarm, [&client, &server], name);
        let has_ipv4 = client
            .exec(&["ip", "-4", "address", "show", "dev", "eth0"])
            .unwrap()
            .contains("inet");
        assert_eq!(has_ipv4, name == "dual");
        all.push((
            client.resolve_ipv6(&format!("tasks.{name}")).unwrap(),
            client,
            server,
        ));
    }
    let [(dual, client, server), (only, ..)] = &all[..] else {
        panic!("two networks")
    };
    assert!(dual.to_string().starts_with("fd00:1::"));
    assert!(
        connect(&client.netns(), (*only, 80)).is_err(),
        "another network"
    );

    // The first datagram has an address that the task has not got from the agent.
    let received = socket(&server.netns(), 7000);
    run(client.netns().command("ip").args([
        "address",
        "add",
        "fd00:1::bad/128",
        "dev",
        "eth0",
        "nodad",
    ]))
    .unwrap();
    for source in [
        "fd00:1::bad".parse().unwrap(),
        client.resolve_ipv6("tasks.dual-client").unwrap(),
    ] {
        let sender = client
            .netns()
            .run(|| Ok(UdpSocket::bind((source, 0))?))
            .unwrap();
        sender.send_to(b"x", (*dual, 7000)).unwrap();
    }
    let (_, first) = wait::until("a datagram", CONVERGE_TIMEOUT, || {
        Ok(received.recv_from(&mut [0])?)
    })
    .unwrap();
    assert_ne!(first.ip().to_string(), "fd00:1::bad");
}

#[test]
fn local_networks_and_containers_have_ipv6() {
    let swarm = Swarm::up(2).unwrap();
    swarm.lab.add_ipv6().unwrap();
    push_nginx(&swarm);
    let (host, client) = (swarm.manager(), swarm.lab.client());
    for (port, flags) in [
        (9001, ""),
        (9002, "--ipv4=false"),
        (9003, "-d overlay --attachable"),
    ] {
        let (name, fixed) = (format!("net{port}"), format!("fd00:{port}::99"));
        swarm
            .run(&format!(
                "network create --ipv6 --subnet=fd00:{port}::/64 {flags} {name}"
            ))
            .unwrap();
        let start = format!("run --detach --network={name} --ip6={fixed}");
        swarm
            .run(&format!(
                "{start} --name=web{port} --publish={port}:80 nginx"
            ))
            .unwrap();
        let refused = swarm.run(&format!("{start} nginx")).unwrap_err();
        assert!(
            format!("{refused:#}").contains("already in use"),
            "{refused:#}"
        );
        let shown = format!(
            "inspect --format={{{{.NetworkSettings.Networks.{name}.GlobalIPv6Address}}}} web{port}"
        );
        assert_eq!(swarm.run(&shown).unwrap().trim(), fixed);

        let own = ipv6_of(swarm.lab.client_ip()).to_string();
        assert_eq!(
            until_page(&client, (ipv6_of(host.ip()), port))
                .unwrap()
                .client,
            own
        );
        until_page(&client, (host.ip(), port)).unwrap();
        until_page(host.netns(), (Ipv6Addr::LOCALHOST, port)).unwrap();
        if port != 9003 {
            until_page(host.netns(), (fixed.parse::<IpAddr>().unwrap(), 80)).unwrap();
        }
        let script = format!(
            "nslookup -type=AAAA web{port} && wget -qO- http://[{fixed}]/ && ping -c1 -W5 {own}"
        );
        let words = [
            "run",
            "--rm",
            "--network",
            &name,
            "nginx",
            "sh",
            "-c",
            &script,
        ];
        let text = host.swarm(&words).unwrap();
        assert!(
            text.contains(&fixed) && text.contains(&format!("client fd00:{port}::")),
            "{text}"
        );
    }
}

#[test]
fn a_swarm_runs_on_hosts_without_ipv4() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.add_ipv6().unwrap();
    lab.hosts_mut()
        .iter_mut()
        .for_each(|host| host.spawn_agent().unwrap());
    let swarm = Swarm { lab };
    push_nginx(&swarm);
    for host in swarm.lab.hosts() {
        host.swarm(&["pull", "nginx"]).unwrap();
        host.exec("ip", &["-4", "address", "flush", "dev", "eth0"])
            .unwrap();
    }
    swarm
        .run("swarm init --trusted-subnets=2001:db8::/32")
        .unwrap();
    let manager = SocketAddr::from((ipv6_of(swarm.manager().ip()), 2377)).to_string();
    let token = swarm.run("swarm join-token --quiet manager").unwrap();
    swarm
        .lab
        .host(2)
        .swarm(&["swarm", "join", "--token", token.trim(), &manager])
        .unwrap();

    for (name, flags, port) in [
        ("plain", "", 8080),
        ("secret", "--opt=encrypted", 8081),
        ("public", "", 8082),
    ] {
        if name == "public" {
            swarm.run("swarm update --trusted-subnets=").unwrap();
        }
        swarm
            .run(&format!("network create -d overlay --ipv6 {flags} {name}"))
            .unwrap();
        let flags = format!("--no-resolve-image --network={name}");
        let client = swarm
            .start(&format!("{name}-client"), 1, &format!("{flags} nginx"))
            .unwrap();
        let server = swarm
            .start(name, 2, &format!("{flags} --publish={port}:80 nginx"))
            .unwrap();
        check_network(&swarm, [&client, &server], name);
        let vip = client.resolve(name).unwrap()[0];
        bulk(
            &client.netns(),
            &server.netns(),
            "0.0.0.0:7001",
            (vip, 7001),
        );
        for host in swarm.lab.hosts() {
            let at = (ipv6_of(host.ip()), port);
            let page = until_page(&swarm.lab.client(), at).unwrap();
            assert_eq!(page.client, ipv6_of(swarm.lab.client_ip()).to_string());
            host.netns().run(|| http::get(at.into(), "/")).unwrap();
        }
    }
}

#[test]
fn a_silent_ipv6_neighbour_of_the_node_gives_no_route_to_host() {
    let swarm = Swarm::up(1).unwrap();
    swarm.lab.add_ipv6().unwrap();
    swarm
        .run("network create --driver=overlay --ipv6 both")
        .unwrap();
    let task = swarm.start("client", 1, "--network=both").unwrap();
    let off = Ipv6Addr::from_bits(ipv6_of(swarm.lab.client_ip()).to_bits() + 1);
    let connect = || {
        Ok(TcpStream::connect_timeout(
            &(off, 80).into(),
            CONVERGE_TIMEOUT,
        ))
    };
    let error = task.netns().run(connect).unwrap().unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::HostUnreachable);
}
