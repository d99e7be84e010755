//! Whatever netfilter delivers, we deliver, with 90 % of the flows that it would give the host.

use swarm_testkit::{
    lab::{Lab, Plan},
    netns::offload,
};
use swarm_tests_netns::{
    Swarm,
    ordinary_traffic::{self, Clients, Fault, Load, PUSHES, Report, SLOW_UDP_REPLY, Site},
};

use super::small_hosts;

/// The default of a host with 1 to 4 GiB (`nf_conntrack_init_start`).
const NF_CONNTRACK_MAX: usize = 65_536;

#[expect(clippy::print_stderr, reason = "what a failed test has to go on")]
fn compare(swarm: &Swarm, clients: Clients, is_enough: impl Fn(&Report) -> bool) -> Report {
    let load = Load {
        seed: std::env::var("SWARM_TEST_SEED").map_or(1, |seed| seed.parse().unwrap()),
        clients,
        held: 45_500,
        // With the held ones, more flows than the table has slots.
        churn: 100_000,
        per_tick: 128,
    };
    let (ours, netfilter) = (
        Site::ours(swarm).unwrap(),
        Site::netfilter(&swarm.lab).unwrap(),
    );
    let report = ordinary_traffic::run(load, ours, Some(netfilter), is_enough).unwrap();
    eprintln!("{load:?}\n{report}");
    report
}

fn assert_parity(lab: Lab, clients: Clients) {
    let swarm = Swarm::on(lab).unwrap();
    let report = compare(&swarm, clients, |_| false);
    let counters = |host| swarm.lab.host(host).datapath(&["counters"]).unwrap();
    assert!(report.is_faultless(), "{}\n{}", counters(1), counters(2));
    assert!((89..=90).contains(&(report.peak * 100 / NF_CONNTRACK_MAX)));
    for (name, tally) in &report.patterns {
        assert!(
            tally.completed > 9 * tally.excused,
            "netfilter has lost too much of {name:?}: is this machine's nf_conntrack_max 262,144?"
        );
    }
}

fn lab() -> Lab {
    small_hosts(&Plan::from_environment(2).unwrap())
}

#[test]
fn outbound_traffic_arrives_as_through_netfilter() {
    assert_parity(lab(), Clients::Containers);
}

#[test]
fn traffic_of_many_clients_at_published_ports_arrives_as_through_netfilter() {
    assert_parity(lab(), Clients::Crowd);
}

#[test]
fn traffic_of_one_proxy_through_xdp_arrives_as_through_netfilter() {
    let mut lab = lab();
    // As a real wire does, the switch gives the driver short frames with complete checksums.
    lab.shorten_frames().unwrap();
    offload(lab.host(2).netns(), "eth0", "tx off").unwrap();
    lab.host_mut(1).add_option("--ingress-hook=xdp");
    assert_parity(lab, Clients::Proxy);
}

#[test]
fn the_comparison_finds_the_lost_pushes_and_misdelivered_replies_of_0_5_0() {
    let has_both = |report: &Report| {
        let has = |name, fault| {
            let tally = report.patterns.get(name);
            tally.is_some_and(|it| it.faults.contains_key(&fault))
        };
        has(PUSHES, Fault::Lost) && has(SLOW_UDP_REPLY, Fault::Misdelivered)
    };
    let plan = Plan::of_old_release("0.5.0", 2).unwrap();
    let swarm = Swarm::on(small_hosts(&plan)).unwrap();
    assert!(has_both(&compare(&swarm, Clients::Containers, has_both)));
}
