//! `--advertise-addr` and `--listen-addr` on hosts with two network links: the swarm uses the link
//! whose interface or address is named.

use std::net::Ipv4Addr;

use swarm_testkit::{
    lab::{Host, Lab, Plan},
    traffic::exchange_tcp,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::{refusal, same_but_for_the_leader};

/// The hosts' addresses on the second link.
const SECOND: [&str; 2] = ["192.168.77.1", "192.168.77.2"];

/// Two hosts with agents and a second link, `eth1`, between them.
fn two_links() -> Lab {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let ip = |host: &Host, words: &str| {
        let words: Vec<_> = words.split_whitespace().collect();
        host.exec("ip", &words).unwrap();
    };
    let other = lab.host(2).netns().path().display().to_string();
    let link = format!("link add eth1 type veth peer name eth1 netns {other}");
    ip(lab.host(1), &link);
    for (host, address) in lab.hosts().iter().zip(SECOND) {
        ip(host, &format!("addr add {address}/24 dev eth1"));
        ip(host, "link set eth1 up");
    }
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    lab
}

/// A node's address and, for a manager, its manager address, from `node inspect`.
fn addresses(host: &Host, node: &str) -> String {
    let format = "{{.Status.Addr}}{{if .ManagerStatus}} {{.ManagerStatus.Addr}}{{end}}";
    let shown = host.swarm(&["node", "inspect", "--format", format, node]);
    shown.unwrap().trim().to_owned()
}

/// Runs the `join` command that `join-token` or `init` has printed.
fn join_as_printed(host: &Host, instructions: &str) {
    let command = instructions
        .lines()
        .find(|line| line.contains(" join --token "));
    let (_, arguments) = command.unwrap().split_once(" join ").unwrap();
    let mut words = vec!["swarm", "join"];
    words.extend(arguments.split_whitespace());
    host.swarm(&words).unwrap();
}

fn until_roles(host: &Host, wanted: &[&str]) {
    let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
    wait::until(&format!("{wanted:?}"), CONVERGE_TIMEOUT, || {
        let listed = host.swarm(&["node", "ls", "--format", format])?;
        let mut seen: Vec<_> = listed.lines().map(|line| line.trim().to_owned()).collect();
        seen.sort_unstable();
        anyhow::ensure!(same_but_for_the_leader(&seen, wanted), "nodes are {seen:?}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn init_refuses_an_ambiguous_or_absent_advertise_address() {
    let lab = two_links();
    let host = lab.host(1);
    let several = refusal(host, &["swarm", "init"]);
    let first = host.ip();
    let text = format!(
        "could not choose an IP address to advertise since this system has multiple addresses on different interfaces ({first} on eth0 and {} on eth1) - specify one with --advertise-addr",
        SECOND[0]
    );
    assert!(several.contains(&text), "{several}");
    let bad = "advertise address must be a non-zero IP address or network interface (with optional port number)";
    for given in ["eth9", "eth9:2377", "0.0.0.0", "eth1:port"] {
        let refused = refusal(host, &["swarm", "init", "--advertise-addr", given]);
        assert!(refused.contains(bad), "{given}: {refused}");
    }
    let elsewhere = refusal(host, &["swarm", "init", "--listen-addr", "9.9.9.9:2377"]);
    let text = "Error response from daemon: manager stopped: failed to listen on remote API address: listen tcp 9.9.9.9:2377: bind: cannot assign requested address";
    assert!(elsewhere.contains(text), "{elsewhere}");
    // The refused attempts left nothing behind.
    assert!(host.swarm(&["info"]).unwrap().contains("Swarm: inactive"));
    host.swarm(&["swarm", "init", "--advertise-addr", "eth1"])
        .unwrap();
    until_roles(host, &["host1 Ready Leader"]);
}

#[test]
fn a_swarm_uses_the_interface_that_advertise_addr_names() {
    let swarm = Swarm { lab: two_links() };
    let (one, two) = (swarm.lab.host(1), swarm.lab.host(2));
    let [own, peer] = SECOND.map(|address| format!("{address}:2377"));
    let instructions = one
        .swarm(&["swarm", "init", "--advertise-addr", "eth1"])
        .unwrap();
    assert!(instructions.contains(&own), "{instructions}");
    let worker = one.swarm(&["swarm", "join-token", "worker"]).unwrap();
    let manager = one.swarm(&["swarm", "join-token", "manager"]).unwrap();
    for printed in [&worker, &manager] {
        assert!(printed.contains(&own), "{printed}");
    }
    let info = one.swarm(&["info"]).unwrap();
    for line in [
        format!("Node Address: {}\n", SECOND[0]),
        format!("Manager Addresses:\n   {own}\n"),
    ] {
        assert!(info.contains(&line), "{line}{info}");
    }
    assert_eq!(addresses(one, "self"), format!("{} {own}", SECOND[0]));

    // The worker joins at the printed address and is listed with its own address on that link.
    join_as_printed(two, &instructions);
    until_roles(one, &["host1 Ready Leader", "host2 Ready"]);
    assert_eq!(addresses(one, "host2"), SECOND[1]);
    // The same holds after its promotion.
    one.swarm(&["node", "promote", "host2"]).unwrap();
    until_roles(two, &["host1 Ready Leader", "host2 Ready Reachable"]);
    assert_eq!(addresses(two, "host2"), format!("{} {peer}", SECOND[1]));

    // Tasks still reach each other when the first link is down.
    let tasks = swarm.create_web(2).unwrap();
    one.exec("ip", &["link", "set", "eth0", "down"]).unwrap();
    let there = tasks[1].on_app().unwrap().address.to_string();
    wait::until("the overlay to carry packets", CONVERGE_TIMEOUT, || {
        tasks[0].exec(&["ping", "-c", "1", "-W", "1", &there])
    })
    .unwrap();
}

#[test]
fn a_joining_manager_advertises_the_address_it_names() {
    let lab = two_links();
    let (one, two) = (lab.host(1), lab.host(2));
    let [own, peer] = SECOND.map(|address| format!("{address}:2400"));
    let first = one.ip().to_string();
    let words = ["swarm", "init", "--listen-addr", "0.0.0.0:2400"];
    one.swarm(&[&words[..], &["--advertise-addr", SECOND[0]]].concat())
        .unwrap();
    let token = one.swarm(&["swarm", "join-token", "-q", "manager"]);
    let token = token.unwrap().trim().to_owned();
    // The join request uses the first link; the advertised address is on the second.
    let remote = format!("{first}:2400");
    let join = ["swarm", "join", "--token", &token];
    let unknown = refusal(
        two,
        &[&join[..], &["--advertise-addr", "eth9", &remote]].concat(),
    );
    let bad = "advertise address must be a non-zero IP address or network interface (with optional port number)";
    assert!(unknown.contains(bad), "{unknown}");
    let listen = ["--listen-addr", "eth1:2400", "--advertise-addr", "eth1"];
    two.swarm(&[&join[..], &listen, &[&remote]].concat())
        .unwrap();
    until_roles(one, &["host1 Ready Leader", "host2 Ready Reachable"]);
    assert_eq!(addresses(one, "host1"), format!("{} {own}", SECOND[0]));
    assert_eq!(addresses(one, "host2"), format!("{} {peer}", SECOND[1]));
    let info = two.swarm(&["info"]).unwrap();
    let managers = format!("Manager Addresses:\n   {own}\n   {peer}\n");
    assert!(info.contains(&managers), "{info}");
}

/// As after a new DHCP lease.
#[test]
fn a_worker_is_reached_at_the_address_that_its_host_has_got() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    let [near, far] = [1, 2].map(|host| {
        let task = tasks.iter().find(|task| task.host == host);
        task.unwrap().on_app().unwrap()
    });
    let ip = |host: &Host, words: &str| {
        let words: Vec<_> = words.split_whitespace().collect();
        host.exec("ip", &words).unwrap();
    };
    let old = swarm.lab.host(2).ip();
    let [a, b, c, d] = old.octets();
    let give = |host: &Host, from: Ipv4Addr, to: Ipv4Addr| {
        ip(host, &format!("addr del {from}/24 dev eth0"));
        ip(host, &format!("addr add {to}/24 dev eth0"));
    };
    let next = Ipv4Addr::new(a, b, c, d + 50);
    give(swarm.lab.host(2), old, next);
    let until_at = |swarm: &Swarm, address: Ipv4Addr| {
        let what = format!("host2 to be reached at {address}");
        wait::until(&what, CONVERGE_TIMEOUT, || {
            let peers = swarm.manager().datapath(&["show"])?;
            anyhow::ensure!(peers.contains(&address.to_string()), "{peers}");
            exchange_tcp(&near.netns, &far, 10)?;
            exchange_tcp(&far.netns, &near, 10)
        })
        .unwrap();
        assert_eq!(addresses(swarm.manager(), "host2"), address.to_string());
    };
    until_at(&swarm, next);
    // Operators and service managers find it by its name.
    let pid = swarm.lab.host(2).agent_pid().unwrap();
    let name = std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap();
    assert_eq!(name.trim(), "swarm-agent");

    // The address changes while no agent runs, and comes only after the agent has started.
    swarm.lab.host_mut(2).kill_agent().unwrap();
    ip(swarm.lab.host(2), &format!("addr del {next}/24 dev eth0"));
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    let info = swarm.lab.host(2).swarm(&["info"]).unwrap();
    assert!(info.contains("Swarm: error"), "{info}");
    let last = Ipv4Addr::new(a, b, c, d + 60);
    ip(swarm.lab.host(2), &format!("addr add {last}/24 dev eth0"));
    until_at(&swarm, last);
}
