//! `swarm-agent check`, and the checks of `swarm init` and `swarm join`.

use std::net::{Ipv4Addr, UdpSocket};

use swarm_testkit::lab::{Host, Lab, Plan};

/// Whether the host is fit, and the row about a subject with single spaces.
fn check(host: &Host, subject: &str) -> (bool, String) {
    let output = host.agent_command(&["check"]).output().unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    let row = table.lines().find(|line| line.starts_with(subject));
    let words: Vec<&str> = row.expect(&table).split_whitespace().collect();
    (output.status.success(), words.join(" "))
}

fn take_port(host: &Host) -> UdpSocket {
    let bind = || Ok(UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 4789))?);
    host.netns().run(bind).unwrap()
}

#[test]
fn a_data_path_port_that_is_in_use_fails_check_init_and_join() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let taken = take_port(lab.host(1));
    let failed = (false, String::from("ports FAIL in use: 4789/udp"));
    assert_eq!(check(lab.host(1), "ports"), failed);
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    let (first, second) = (lab.host(1), lab.host(2));
    let address = first.ip().to_string();
    let init = ["swarm", "init", "--advertise-addr", &address];
    assert!(crate::refusal(first, &init).contains("port 4789/udp is in use"));
    drop(taken);
    first.swarm(&init).unwrap();
    let (is_fit, row) = check(first, "ports");
    assert!(
        is_fit && row.starts_with("ports ok"),
        "its own ports: {row}"
    );
    assert!(check(first, "containerd").1.starts_with("containerd ok"));

    let taken = take_port(second);
    let token = first
        .swarm(&["swarm", "join-token", "-q", "manager"])
        .unwrap();
    let join = ["swarm", "join", "--token", token.trim(), &address];
    assert!(crate::refusal(second, &join).contains("port 4789/udp is in use"));
    drop(taken);
    second.swarm(&join).unwrap();

    second
        .exec("ip", &["route", "add", "10.255.7.0/24", "dev", "lo"])
        .unwrap();
    let overlap = "subnets warn 10.255.7.0/24 on lo overlaps 10.255.0.0/16";
    let is_found = || check(second, "subnets") == (true, overlap.to_owned());
    let deadline = swarm_tests_netns::CONVERGE_TIMEOUT;
    swarm_testkit::wait::until_true("the node's networks to be stored", deadline, is_found)
        .unwrap();
}

#[test]
fn check_and_the_nodes_status_name_the_firewalls_that_published_ports_bypass() {
    let lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let host = lab.host(1);
    assert!(check(host, "firewall").1.starts_with("firewall ok"));
    for rule in [
        "-N DOCKER-USER",
        "-A DOCKER-USER -j DROP",
        "-N ufw-user-input",
    ] {
        host.exec("iptables", &rule.split(' ').collect::<Vec<_>>())
            .unwrap();
    }
    host.exec("nft", &["add table inet firewalld"]).unwrap();
    let found = "published ports bypass the rules in DOCKER-USER and ufw and firewalld";
    assert_eq!(
        check(host, "firewall"),
        (true, format!("firewall warn {found}"))
    );
    let swarm = swarm_tests_netns::Swarm::on(lab).unwrap();
    let is_shown = || {
        swarm
            .run("node inspect host1")
            .is_ok_and(|it| it.contains(found))
    };
    let deadline = swarm_tests_netns::CONVERGE_TIMEOUT;
    swarm_testkit::wait::until_true("the warning", deadline, is_shown).unwrap();
}

#[test]
fn a_kernel_is_judged_by_a_trial_load_and_not_by_its_number() {
    let lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let (host, agent) = (lab.host(1), std::env::var("SWARM_AGENT").unwrap());
    let without_btf = "mount -t tmpfs none /sys/kernel/btf; exec $0 $@";
    for (wrapper, expected) in [
        (&["env"][..], ["ok", "loads the eBPF programs"]),
        (&["setarch", "--uname-2.6"], ["warn", "is untested"]),
        (&["unshare", "-Urn"], ["FAIL", "unprivileged LXC"]),
        (
            &["unshare", "-m", "sh", "-c", without_btf],
            ["FAIL", "Raspberry Pi"],
        ),
    ] {
        let (mut command, plain) = (
            host.netns().command(wrapper[0]),
            host.agent_command(&["check"]),
        );
        let words = plain.get_args().skip_while(|it| *it != "check");
        let output = command
            .args(&wrapper[1..])
            .arg(&agent)
            .args(words)
            .output()
            .unwrap();
        let table = String::from_utf8_lossy(&output.stdout);
        let row = table.split("\nBTF").next().unwrap();
        assert!(expected.iter().all(|it| row.contains(it)), "{output:?}");
        assert_eq!(output.status.success(), expected[0] != "FAIL", "{table}");
    }
    let pins = std::fs::read_dir(host.bpffs()).unwrap().flatten();
    assert_eq!(pins.filter(|it| it.path().is_dir()).count(), 0);
}
