//! The ingress address: one node replies for it, and another one when that is lost.

mod link;
mod manual;

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
};

use anyhow::ensure;
use swarm_testkit::{
    http,
    lab::{Host, Lab, Plan, ipv6_of, write_script},
    netns::run,
    wait,
};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm,
    load::{Load, SERVER, push_server},
    page, until_page,
};

const WORKERS: &str = "--ingress-constraint=node.role==worker";

fn set_address(swarm: &Swarm, address: impl Into<IpAddr>, flags: &str) -> SocketAddr {
    let address = address.into();
    swarm
        .run(&format!("swarm update --ingress-address={address} {flags}"))
        .unwrap();
    (address, PUBLISHED).into()
}

fn until_status(swarm: &Swarm, wanted: &str) {
    wait::until(wanted, CONVERGE_TIMEOUT, || {
        let status = swarm.manager().swarm_command().arg("status").output()?;
        let status = String::from_utf8(status.stdout)?;
        ensure!(status.contains(wanted), "{status}");
        Ok(())
    })
    .unwrap();
}

/// Waits until exactly one machine replies to the client's ARP request.
fn until_one_reply(swarm: &Swarm, address: IpAddr) {
    wait::until("one holder", CONVERGE_TIMEOUT, || {
        let words = format!("arping -b -c1 -I eth0 {address}");
        let said = run(swarm.lab.client().command("busybox").args(words.split(' ')))?;
        ensure!(said.matches("reply from").count() == 1, "{said}");
        Ok(())
    })
    .unwrap();
}

fn assert_serves(mut open: TcpStream) {
    open.set_read_timeout(Some(CONVERGE_TIMEOUT)).unwrap();
    open.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    open.read_exact(&mut [0; 9]).unwrap();
}

fn check_mesh(host: &Host) -> bool {
    run(&mut host.agent_command(&["check-mesh"])).is_ok()
}

#[test]
fn both_addresses_leave_a_host_without_carrier_and_open_connections_go_on() {
    let swarm = Swarm::up(3).unwrap();
    let (lab, client) = (&swarm.lab, swarm.lab.client());
    lab.add_ipv6().unwrap();
    let task = swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    for address in [lab.free_ip().into(), IpAddr::from(ipv6_of(lab.free_ip()))] {
        let server = set_address(&swarm, address, WORKERS);
        let first = swarm.holder(address, 0).unwrap();
        until_page(&client, server).unwrap();
        let closed = client
            .run(|| Ok(TcpStream::connect((address, 22))?))
            .unwrap_err();
        assert!(format!("{closed:#}").contains("refused"), "{closed:#}");
        until_status(&swarm, "No problems");
        let open = client.run(|| Ok(TcpStream::connect(server)?)).unwrap();
        lab.set_carrier(first, false).unwrap();
        let second = swarm.holder(address, first).unwrap();
        assert_serves(open);
        until_status(&swarm, &format!("{address} is on host{second}"));
        lab.set_carrier(first, true).unwrap();
        until_page(&client, (lab.host(first).ip(), PUBLISHED)).unwrap();
        let events = swarm
            .run("events --since=10m --until=0s --filter=type=swarm")
            .unwrap();
        assert!(
            events.contains(&format!("{address} on host{second}")),
            "{events}"
        );
    }
    for inside in [&task.netns(), lab.host(1).netns(), lab.host(2).netns()] {
        until_page(inside, (lab.free_ip(), PUBLISHED)).unwrap();
    }
    until_one_reply(&swarm, lab.free_ip().into());
}

#[test]
fn the_address_moves_without_a_quorum_and_two_holders_agree_after_a_partition() {
    let mut swarm = Swarm::up(3).unwrap();
    swarm.create_web(3).unwrap();
    let server = set_address(&swarm, swarm.lab.free_ip(), WORKERS);
    let first = swarm.holder(server.ip(), 0).unwrap();
    until_status(&swarm, "No problems");
    swarm.lab.set_connected(1, false).unwrap();
    swarm.lab.set_connected(first, false).unwrap();
    let second = swarm.holder(server.ip(), first).unwrap();
    until_page(&swarm.lab.client(), server).unwrap();
    let host = swarm.lab.host_mut(second);
    host.kill_agent().unwrap();
    assert!(!check_mesh(host));
    host.spawn_agent().unwrap();
    wait::until_true("the check", CONVERGE_TIMEOUT, || check_mesh(host)).unwrap();
    swarm.lab.set_connected(first, true).unwrap();
    until_one_reply(&swarm, server.ip());
    until_page(&swarm.lab.client(), server).unwrap();
}

#[test]
fn a_connection_whose_hash_names_the_lost_holder_finds_its_task() {
    let swarm = Swarm::up(3).unwrap();
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    let server = set_address(&swarm, swarm.lab.free_ip(), WORKERS);
    let first = swarm.holder(server.ip(), 0).unwrap();
    let connect = |_| {
        swarm
            .lab
            .client()
            .run(|| Ok(TcpStream::connect(server)?))
            .unwrap()
    };
    let open: Vec<_> = (0..20).map(connect).collect();
    swarm
        .run("service update --quiet --constraint-rm=node.hostname==host1 --replicas=3 web")
        .unwrap();
    // No manager takes the lost node's task out of service.
    for host in [2, 3] {
        swarm.lab.drop_matching(host, 1, "tcp dport 2377").unwrap();
    }
    swarm.lab.set_connected(first, false).unwrap();
    swarm.holder(server.ip(), first).unwrap();
    open.into_iter().for_each(assert_serves);
}

#[test]
fn a_restart_moves_nothing_and_a_holder_without_an_agent_falls_silent_once_it_is_down() {
    let mut swarm = Swarm::up_with_defaults(3, 1).unwrap();
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    let server = set_address(&swarm, swarm.lab.free_ip(), WORKERS);
    let first = swarm.holder(server.ip(), 0).unwrap();
    swarm.lab.host_mut(first).end_agent().unwrap();
    until_one_reply(&swarm, server.ip());
    swarm.lab.host_mut(first).spawn_agent().unwrap();
    until_status(&swarm, "No problems");
    assert_eq!(swarm.holder(server.ip(), 0).unwrap(), first);
    swarm.lab.host_mut(first).kill_agent().unwrap();
    let second = swarm.holder(server.ip(), first).unwrap();
    until_one_reply(&swarm, server.ip());
    until_page(&swarm.lab.client(), server).unwrap();
    swarm.lab.host_mut(first).spawn_agent().unwrap();
    until_status(&swarm, "No problems");
    assert_eq!(swarm.holder(server.ip(), 0).unwrap(), second);
}

#[test]
fn a_drain_and_a_shutdown_of_the_holder_cost_no_request() {
    let swarm = Swarm::up(3).unwrap();
    push_server(
        &swarm.lab,
        std::path::Path::new(env!("CARGO_BIN_EXE_swarm-test-server")),
    )
    .unwrap();
    let flags = format!("--publish={PUBLISHED}:80 --constraint=node.role==manager");
    swarm
        .run(&format!(
            "service create --quiet --name=web {flags} {SERVER}"
        ))
        .unwrap();
    let server = set_address(&swarm, swarm.lab.free_ip(), WORKERS);
    let first = swarm.holder(server.ip(), 0).unwrap();
    let load = Load::open_loop("client", &swarm.lab.client(), server, 50);
    swarm
        .run(&format!("node update --availability=drain host{first}"))
        .unwrap();
    let second = swarm.holder(server.ip(), first).unwrap();
    until_status(&swarm, &format!("cannot leave host{second}"));
    swarm
        .run(&format!("node update --availability=active host{first}"))
        .unwrap();
    until_status(&swarm, "No problems");
    run(&mut swarm.lab.host(second).agent_command(&["shutdown"])).unwrap();
    assert!(!check_mesh(swarm.lab.host(second)));
    swarm.lab.set_carrier(second, false).unwrap();
    let sent = load.sent();
    wait::until_true("more requests", CONVERGE_TIMEOUT, || {
        load.sent() > sent + 50
    })
    .unwrap();
    let tally = load.stop().unwrap();
    assert_eq!(tally.failed, 0, "{tally}");
}

#[test]
fn an_address_that_cannot_work_is_refused_and_rules_hold_at_one_that_can() {
    let swarm = Swarm::up(2).unwrap();
    let (lab, client) = (&swarm.lab, swarm.lab.client());
    for (words, reason) in [
        (lab.client_ip().to_string(), "is in use"),
        (lab.host(1).ip().to_string(), "is in use"),
        ("203.0.113.9".to_owned(), "in any node's subnet"),
        (
            format!("{} --ingress-constraint=node.labels.a==b", lab.free_ip()),
            "meets the",
        ),
    ] {
        let refusal = swarm
            .run(&format!("swarm update --ingress-address={words}"))
            .unwrap_err();
        assert!(format!("{refusal:#}").contains(reason), "{refusal:#}");
    }
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    let server = set_address(&swarm, lab.free_ip(), WORKERS);
    until_status(&swarm, "is on host2");
    swarm
        .run(&format!("policy check outside {server}"))
        .unwrap();
    let ban = |verb| format!("ban {verb} {}", lab.client_ip());
    let update = |flag| format!("service update --detach --label-{flag} web");
    for (close, open) in [
        (ban("add"), ban("rm")),
        (
            update("add=swarm.traffic.allow=192.0.2.1"),
            update("rm=swarm.traffic.allow"),
        ),
    ] {
        until_page(&client, server).unwrap();
        swarm.run(&close).unwrap();
        wait::until_true(&close, CONVERGE_TIMEOUT, || {
            client.run(|| page(server)).is_err()
        })
        .unwrap();
        swarm.run(&open).unwrap();
    }
    run(client
        .command("ip")
        .args(["addr", "add", &server.ip().to_string(), "dev", "eth0"]))
    .unwrap();
    until_status(&swarm, "is in use elsewhere");
    swarm
        .run("swarm update --ingress-address=none --ingress-constraint=none")
        .unwrap();
    until_status(&swarm, "No problems");
}

#[test]
fn a_policy_holds_at_the_address_for_the_tasks_of_a_node_of_the_previous_release() {
    let mut swarm = Swarm::up(2).unwrap();
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    let tasks = [1, 2].map(|host| swarm.start(&format!("client{host}"), host, "").unwrap());
    let server = set_address(
        &swarm,
        swarm.lab.free_ip(),
        "--ingress-constraint=node.role==manager",
    );
    let worker = swarm.lab.host_mut(2);
    worker.end_agent().unwrap();
    worker.install(&Plan::of_previous_release(2).unwrap());
    worker.spawn_agent().unwrap();
    // The first plan of that agent, which replaces the programs.
    swarm.start("later", 2, "").unwrap();
    for task in &tasks {
        until_page(&task.netns(), server).unwrap();
    }
    swarm
        .run("service update --detach --label-add=swarm.policy.allow=outside web")
        .unwrap();
    for task in &tasks {
        let is_denied = || task.netns().run(|| page(server)).is_err();
        wait::until_true("the policy", CONVERGE_TIMEOUT, is_denied).unwrap();
    }
    until_page(&swarm.lab.client(), server).unwrap();
}

#[test]
fn a_hook_routes_an_address_outside_the_subnet_and_its_failure_is_a_problem() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let (directory, client) = (lab.directory().to_owned(), lab.client());
    let token = directory.join("token");
    for host in lab.hosts_mut() {
        let (name, ip) = (format!("hooks/{}", host.name()), host.ip());
        let (token, provider) = (token.display(), client.path().display());
        let script = format!(
            "#!/bin/sh\ncat {token} && nsenter --net={provider} ip route replace $1 via {ip}\n"
        );
        write_script(&directory, &name, &script).unwrap();
        host.add_option(&format!(
            "--ingress-address-hook={}",
            directory.join(name).display()
        ));
        host.add_option(&format!("--metrics-addr={ip}:9323"));
    }
    let swarm = Swarm::on(lab).unwrap();
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    let server = set_address(&swarm, [203, 0, 113, 9], WORKERS);
    until_status(&swarm, "its hook fails: cat: ");
    fs::write(token, "").unwrap();
    until_page(&client, server).unwrap();
    swarm.run("swarm update --ingress-constraint=none").unwrap();
    until_status(&swarm, "No problems");
    let holder = swarm.lab.host(2);
    assert_eq!(
        client
            .run(|| http::get((holder.ip(), 9323).into(), "/mesh"))
            .unwrap(),
        "OK\n"
    );
    run(&mut holder.agent_command(&["shutdown"])).unwrap();
    client.run(|| page(server)).unwrap();
}

#[test]
fn a_host_port_gets_a_warning_whether_it_or_the_address_comes_first() {
    let swarm = Swarm::up(1).unwrap();
    let warns = |line: &str| {
        let output = swarm
            .manager()
            .swarm_command()
            .args(line.split(' '))
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("port 8025 of mail has mode=host")
    };
    swarm.run("network create --driver=overlay app").unwrap();
    let (image, address) = (swarm.lab.web_image(), swarm.lab.free_ip());
    let flags = "--name=mail --network=app --publish=mode=host,published=8025,target=80";
    assert!(!warns(&format!("service create --detach {flags} {image}")));
    assert!(warns(&format!("swarm update --ingress-address={address}")));
    assert!(warns("service update --detach --label-add=a=b mail"));
    assert!(!warns("swarm update --ingress-address=none"));
}
