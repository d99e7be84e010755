//! Another machine with a node's address, and hosts that lose their address or their route.

use anyhow::ensure;
use swarm_testkit::{
    netns::{Netns, run},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::{Site, site::problems};
use crate::network::underlay::ip;

#[test]
fn a_machine_that_claims_the_address_of_a_node_is_named_until_it_is_gone() {
    let site = Site::on(Swarm::up(2).unwrap());
    let (rival, host) = (site.swarm.lab.client(), site.swarm.lab.host(2));
    let announce = |from: &Netns| {
        let words = format!("arping -U -c1 -I eth0 -s {0} {0}", host.ip());
        run(from.command("busybox").args(words.split(' '))).unwrap();
    };

    ip(&rival, &format!("addr add {}/32 dev eth0", host.ip()));
    announce(&rival);
    wait::until("the conflict", CONVERGE_TIMEOUT, || {
        let all = format!("{:?}", problems(host)?);
        ensure!(all.contains("another machine, with the MAC address"), all);
        Ok(())
    })
    .unwrap();

    ip(&rival, &format!("addr del {}/32 dev eth0", host.ip()));
    announce(host.netns());
    site.until_healed();
}

#[test]
fn a_manager_whose_host_gets_another_address_is_named_until_it_has_the_old_one_again() {
    let site = Site::on(Swarm::up_with_defaults(3, 3).unwrap());
    let host = site.swarm.lab.host(3);
    let [a, b, c, _] = host.ip().octets();
    let old = host.ip().to_string();
    let new = format!("{a}.{b}.{c}.99");
    let replace = |from: &str, to: &str| {
        ip(host.netns(), &format!("addr del {from}/24 dev eth0"));
        ip(host.netns(), &format!("addr add {to}/24 dev eth0"));
        ip(
            host.netns(),
            &format!("route add default via {a}.{b}.{c}.1"),
        );
    };

    replace(&old, &new);
    wait::until("the lost address", CONVERGE_TIMEOUT, || {
        let all = format!("{:?}", problems(site.swarm.manager())?);
        ensure!(
            all.contains(&format!("address {old} is no longer on its host")),
            all
        );
        Ok(())
    })
    .unwrap();

    replace(&new, &old);
    site.until_healed();
}

#[test]
fn a_host_that_loses_its_default_route_is_named() {
    let site = Site::on(Swarm::up(1).unwrap());
    let host = site.swarm.manager();
    let route = host.exec("ip", &["route", "show", "default"]).unwrap();
    ip(host.netns(), "route delete default");
    site.diagnose(1, "node-warning", &["host1", "lost its default route"]);

    ip(host.netns(), &format!("route add {}", route.trim()));
    site.until_healed();
}
