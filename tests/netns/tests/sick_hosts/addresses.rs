//! Another machine with a node's address.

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
