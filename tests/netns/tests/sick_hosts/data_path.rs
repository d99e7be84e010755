//! Pins, links and interfaces that another process has removed or changed, and packets that are dropped.

use std::fs;

use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, api, until_page};

use super::Site;
use crate::network::underlay::ip;

#[test]
fn removed_pins_and_an_interface_that_was_set_down_are_repaired() {
    let site = Site::on(Swarm::up(2).unwrap());
    let (swarm, host) = (&site.swarm, site.swarm.lab.host(2));
    let only = swarm.start("only", 2, "--publish=8090:80").unwrap();
    let is_served = || {
        for through in swarm.lab.hosts() {
            until_page(&swarm.lab.client(), (through.ip(), 8090)).unwrap();
        }
    };
    is_served();

    for entry in fs::read_dir(host.bpffs()).unwrap().flatten() {
        if entry.path().is_dir() {
            fs::remove_dir_all(entry.path()).unwrap();
        }
    }
    swarm.run("verify").unwrap();
    is_served();
    swarm.start("later", 2, "--publish=8091:80").unwrap();
    until_page(&swarm.lab.client(), (host.ip(), 8091)).unwrap();

    let peer = only.exec(&["cat", "/sys/class/net/eth0/iflink"]).unwrap();
    let links = host.exec("ip", &["-o", "link"]).unwrap();
    let prefix = format!("{}: ", peer.trim());
    let line = links.lines().find_map(|line| line.strip_prefix(&prefix));
    let (veth, _) = line.unwrap().split_once('@').unwrap();
    host.exec("ip", &["link", "set", veth, "down"]).unwrap();
    is_served();
    site.until_healed();
}

#[test]
fn an_mtu_black_hole_on_the_overlay_is_named_without_a_test() {
    let site = Site::on(Swarm::up(2).unwrap());
    let lab = &site.swarm.lab;
    lab.drop_matching(2, 1, "udp dport 4789 meta length > 1300")
        .unwrap();
    site.diagnose(
        1,
        "path",
        &["host2", "do not reach node host1", "MTU black hole"],
    );

    lab.heal().unwrap();
    site.swarm.run("network test").unwrap();
    site.until_healed();
}

#[test]
fn a_rule_of_the_host_that_closes_a_published_port_for_every_client_is_named() {
    let site = Site::on(Swarm::up(2).unwrap());
    let host = site.swarm.lab.host(2);
    let rules = format!(
        "table inet slip {{ chain early {{ type filter hook prerouting priority -150; tcp dport {PUBLISHED} drop; }}; }}"
    );
    host.exec("nft", &[&rules]).unwrap();
    let closed = format!("closes published port {PUBLISHED}/tcp for every client");
    site.diagnose(1, "node-warning", &["host2", &closed]);

    host.exec("nft", &["delete table inet slip"]).unwrap();
    site.until_healed();
}

#[test]
fn a_deleted_veth_is_named_and_a_restart_of_the_agent_restores_it() {
    let mut site = Site::on(Swarm::up(1).unwrap());
    let only = site.swarm.start("only", 1, "--publish=8090:80").unwrap();
    ip(&only.netns(), "link delete eth0");
    site.diagnose(
        1,
        "node-warning",
        &["interface of task only.1", "restart of the agent"],
    );

    let host = site.swarm.lab.host_mut(1);
    host.kill_agent().unwrap();
    host.spawn_agent().unwrap();
    until_page(&site.swarm.lab.client(), (site.swarm.manager().ip(), 8090)).unwrap();
    site.until_healed();
}

#[test]
fn tasks_keep_their_network_through_an_mtu_too_low_for_ipv6_and_back() -> anyhow::Result<()> {
    let mut swarm = Swarm::up(1)?;
    swarm.run("network create --driver=overlay --ipv6 app")?;
    let web = swarm.start("web", 1, &format!("--network=app --publish={PUBLISHED}:80"))?;
    for (mtu, has_ipv6) in [("1300", false), ("1500", true)] {
        let host = swarm.lab.host_mut(1);
        host.exec("ip", &["link", "set", "eth0", "mtu", mtu])?;
        host.kill_agent()?;
        host.spawn_agent()?;

        wait::until("the task to follow the MTU", CONVERGE_TIMEOUT, || {
            let addresses = web.exec(&["ip", "-6", "address", "show", "scope", "global"])?;
            anyhow::ensure!(addresses.contains("inet6") == has_ipv6, "{addresses}");
            let problems = api::get(swarm.manager(), "/swarm.v1/problems")?.to_string();
            let is_reported = problems.contains("no IPv6 on the network app");
            anyhow::ensure!(is_reported != has_ipv6, "{problems}");
            web.resolve("web")
        })?;
        swarm.until_served()?;
    }
    Ok(())
}
