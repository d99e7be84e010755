//! `swarm-manager network test`, and the test at the end of `swarm join`.

use std::{
    fs,
    process::{Child, Output, Stdio},
};

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

const VXLAN: &str = "udp dport 4789";

fn start(host: &Host) -> Child {
    let mut command = host.swarm_command();
    command.args(["network", "test", "--format=json"]);
    command.stdout(Stdio::piped()).spawn().unwrap()
}

/// The report of a test that has ended with this exit code.
fn finish(test: Child, code: i32) -> Value {
    let output = test.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(code), "{text}");
    serde_json::from_str(&text).unwrap()
}

/// Checks how the messages of a report begin, and how many of its results have failed.
fn check_problems(report: &Value, expected: &[&str], failures: usize) {
    let problems = report["Problems"].as_array().unwrap();
    assert_eq!(problems.len(), expected.len(), "{report}");
    for (problem, start) in problems.iter().zip(expected) {
        let message = problem["Message"].as_str().unwrap();
        assert!(message.starts_with(start), "{report}");
    }
    let results = report["Results"].as_array().unwrap();
    let failed = results.iter().filter(|it| !it["Cause"].is_null());
    assert_eq!(failed.count(), failures, "{report}");
}

/// What a test may have on a host: interfaces, routes, map entries, flows and keys.
fn traces(host: &Host) -> anyhow::Result<Vec<String>> {
    let mut text = host.exec("ip", &["-brief", "link"])? + &host.exec("ip", &["route"])?;
    text += &(host.datapath(&["show"])? + &host.datapath(&["flows"])?);
    for file in fs::read_dir(host.socket().with_file_name(""))? {
        text = format!("{text}\n{}", file?.file_name().display());
    }
    let is_of_test = |word: &str| {
        let is_veth =
            word.starts_with("sw") && word.contains("@if") && !word.starts_with("swdecap");
        let starts = ["0.24", "swcrypt", "encryption-key"];
        is_veth || starts.iter().any(|start| word.starts_with(start))
    };
    let lines = text.lines();
    let lines = lines.filter(|line| line.split_whitespace().any(is_of_test));
    Ok(lines.map(str::to_owned).collect())
}

fn until_clean(swarm: &Swarm) {
    for host in swarm.lab.hosts() {
        wait::until("the test to be gone", CONVERGE_TIMEOUT, || {
            let traces = traces(host)?;
            ensure!(traces.is_empty(), "{}: {traces:?}", host.name());
            Ok(())
        })
        .unwrap();
    }
}

fn until_probing(host: &Host) {
    wait::until("the test's tunnel and entries", CONVERGE_TIMEOUT, || {
        let traces = traces(host)?.join("\n");
        ensure!(traces.contains("swcrypt") && traces.contains("0.240."));
        Ok(())
    })
    .unwrap();
}

#[test]
fn two_network_tests_pass_at_once_and_none_leaves_anything_behind() {
    let mut swarm = Swarm::up_with(3, 2).unwrap();
    until_clean(&swarm);
    let through_follower = start(swarm.lab.host(2));
    let table = swarm.run("network test").unwrap();
    assert!(
        table
            .trim()
            .ends_with("All 18 tests between 3 nodes passed."),
        "{table}"
    );
    let report = finish(through_follower, 0);
    let results = report["Results"].as_array().unwrap();
    assert_eq!(results.len(), 18, "{report}");
    for result in results {
        let size = if result["Path"] == "encrypted" {
            1370
        } else {
            1450
        };
        assert!(
            result["Longest"] == size && result["RttMicros"].is_u64(),
            "{result}"
        );
    }
    let refusal = swarm.lab.host(3).swarm(&["network", "test"]).unwrap_err();
    assert!(
        refusal.to_string().contains("not a swarm manager"),
        "{refusal}"
    );
    until_clean(&swarm);

    // This test would go on for seconds. One of its agents is killed, and then its client.
    swarm.lab.drop_matching(1, 3, "meta l4proto udp").unwrap();
    swarm.lab.drop_matching(3, 1, "meta l4proto udp").unwrap();
    let mut interrupted = start(swarm.lab.host(2));
    until_probing(swarm.lab.host(3));
    swarm.lab.host_mut(3).kill_agent().unwrap();
    interrupted.kill().unwrap();
    interrupted.wait().unwrap();
    let report = finish(start(swarm.manager()), 0);
    assert_eq!(report["Untested"][0]["Node"], "host3", "{report}");
    assert_eq!(report["Results"].as_array().unwrap().len(), 6, "{report}");
    swarm.lab.host_mut(3).spawn_agent().unwrap();
    until_clean(&swarm);
}

#[test]
fn a_network_test_names_a_blocked_port_blocked_wireguard_and_an_mtu_black_hole() {
    let swarm = Swarm::up(3).unwrap();
    swarm.lab.drop_matching(1, 2, VXLAN).unwrap();
    for (from, to) in [(2, 3), (3, 2)] {
        let wireguard = "udp dport 7946";
        swarm.lab.drop_matching(from, to, wireguard).unwrap();
    }
    let long = "meta l4proto udp ip length > 1400";
    swarm.lab.drop_matching(3, 1, long).unwrap();
    let expected = [
        "UDP port 4789 (VXLAN) is blocked from host1 to host2. ",
        "MTU black hole from host3 to host1: packets longer than 1400 bytes ",
        "WireGuard is blocked between host2 and host3, ",
    ];
    check_problems(&finish(start(swarm.manager()), 1), &expected, 4 + 6 + 2);
}

/// The switch drops what has an offloaded checksum: the inner protocol is byte 39 of VXLAN's datagram.
#[test]
fn a_network_test_tells_a_broken_checksum_offload_from_a_firewall() {
    let swarm = Swarm::up(2).unwrap();
    let offloaded = format!("{VXLAN} @th,312,8 {{ 6, 17 }}");
    swarm.lab.drop_matching(2, 1, &offloaded).unwrap();

    let report = finish(start(swarm.manager()), 1);
    let expected = "UDP and TCP on the overlay are lost from host2 to host1, although ping passes";
    check_problems(&report, &[expected], 4);
}

/// A veth passes a GSO packet whole, so the switch can drop what a NIC would have to segment.
#[test]
fn a_network_test_names_a_nic_that_cannot_segment_vxlan_and_its_advice_helps() {
    let swarm = Swarm::up(2).unwrap();
    swarm
        .lab
        .drop_matching(2, 1, &format!("{VXLAN} meta length > 1600"))
        .unwrap();
    let report = finish(start(swarm.manager()), 1);
    check_problems(
        &report,
        &[
            "Bursts of TCP through the routing mesh are lost from host2 to host1, although",
            "Bursts of UDP, as QUIC sends them, are lost from host2 to host1",
        ],
        3,
    );
    let message = report["Problems"][0]["Message"].as_str().unwrap();
    assert!(message.ends_with("` on host2."), "{message}");
    let command = message.split('`').nth(1).unwrap();
    swarm.lab.host(2).exec("sh", &["-c", command]).unwrap();
    finish(start(swarm.manager()), 0);
}

#[test]
fn a_wrong_advertised_address_is_named_by_the_join_and_by_a_network_test() {
    let mut lab = Lab::start(&Plan::from_environment(3).unwrap()).unwrap();
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    let swarm = Swarm { lab };
    let init = format!("swarm init --advertise-addr {}", swarm.manager().ip());
    swarm.run(&init).unwrap();
    let join = |host: usize, flags: &[&str]| {
        let (token, manager) = (swarm.worker_token().unwrap(), swarm.manager_address());
        let mut command = swarm.lab.host(host).swarm_command();
        command
            .args(["swarm", "join", "--token", &token])
            .args(flags);
        let Output {
            status,
            stdout,
            stderr,
        } = command.arg(manager).output().unwrap();
        let errors = String::from_utf8(stderr).unwrap();
        assert!(status.success(), "{errors}");
        assert_eq!(stdout, b"This node joined a swarm as a worker.\n");
        errors
    };
    assert_eq!(join(2, &[]), "");
    // An address of the lab's subnet that no host has.
    let [a, b, c, _] = swarm.lab.client_ip().octets();
    let (wrong, real) = (format!("{a}.{b}.{c}.99"), swarm.lab.host(3).ip());
    let expected = format!(
        "host3 advertises the data path address {wrong}, which does not work, and connects from {real}. "
    );
    let warning = join(3, &["--advertise-addr", &wrong]);
    assert!(
        warning.starts_with(&format!("WARNING: {expected}")),
        "{warning}"
    );
    let report = finish(start(swarm.manager()), 1);
    let problems = report["Problems"].as_array().unwrap();
    assert_eq!(problems.len(), 1, "{report}");
    assert!(
        problems[0]["Message"]
            .as_str()
            .unwrap()
            .starts_with(&expected),
        "{report}"
    );
}
