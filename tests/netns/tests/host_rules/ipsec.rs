//! IPsec policies without security associations, which every kernel with XFRM has: a required one
//! stops its packets, and an optional one shows their way through the stack. `tests/machines` has
//! real ESP.

use std::net::{IpAddr, TcpListener};

use swarm_testkit::{
    lab::{Host, Lab, Plan, ipv6_of},
    netns::Netns,
    traffic::{Endpoint, bulk},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, until_page};

use super::shell;
use crate::network::ipv6::{connect, round_trip, socket};

/// Replaces a host's policies, and waits until its programs have them. Each is for one pair of
/// addresses.
fn set_policies(host: &Host, policies: &[String]) {
    let until_entries = |count: usize| {
        wait::until_true("the policies", CONVERGE_TIMEOUT, || {
            (host.datapath(&["show"])).is_ok_and(|it| it.contains(&format!("ipsec ({count})")))
        })
        .unwrap();
    };
    shell(host.netns(), "ip xfrm policy flush");
    until_entries(0);
    for policy in policies {
        shell(host.netns(), &format!("ip xfrm policy add {policy}"));
    }
    until_entries(policies.len());
}

fn policy(direction: &str, from: IpAddr, to: IpAddr, selector: &str, level: &str) -> String {
    format!(
        "src {from} dst {to} {selector} dir {direction} tmpl proto esp mode transport level {level}"
    )
}

/// The number that a script prints last.
fn counter(netns: &Netns, script: &str) -> u64 {
    shell(netns, script)
        .split_whitespace()
        .last()
        .unwrap()
        .parse()
        .unwrap()
}

/// Sends datagrams until the host has held one back for lack of a security association. From then
/// on none arrives.
fn assert_held(host: &Host, from: &Netns, server: &Netns, to: IpAddr) {
    let held = || counter(host.netns(), "grep XfrmOutNoStates /proc/net/xfrm_stat");
    let sender = socket(from, 0);
    let until_held = || {
        let before = held();
        wait::until_true("a packet to be held", CONVERGE_TIMEOUT, || {
            sender.send_to(b"secret", (to, 7100)).is_ok() && held() > before
        })
        .unwrap();
    };
    until_held();
    let receiver = socket(server, 7100);
    until_held();
    assert!(
        receiver.recv(&mut [0; 16]).is_err(),
        "clear text has reached {to}"
    );
}

fn start() -> (Swarm, [Task; 2]) {
    let lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.add_ipv6().unwrap();
    // Before Linux 6.17 the kernel forwards IPv6 only so.
    shell(
        lab.host(1).netns(),
        "test -e /proc/sys/net/ipv6/conf/lo/force_forwarding || sysctl -qw net.ipv6.conf.all.forwarding=1",
    );
    let swarm = Swarm::on(lab).unwrap();
    swarm.run("network create -d overlay --ipv6 app").unwrap();
    let one = swarm.start("one", 1, &format!("--network=app --publish={PUBLISHED}:80"));
    let two = swarm.start("two", 2, "--network=app");
    (swarm, [one.unwrap(), two.unwrap()])
}

#[test]
fn what_a_policy_selects_goes_through_the_stack_and_never_in_clear_text() {
    let (swarm, [one, two]) = start();
    with_the_outside(&swarm, &one);
    between_nodes(&swarm, &one, &two);
}

fn with_the_outside(swarm: &Swarm, task: &Task) {
    let (host, client, outside) = (swarm.lab.host(1), swarm.lab.client(), swarm.lab.client_ip());
    let forwarded = || {
        counter(
            host.netns(),
            "nstat -asz IpForwDatagrams Ip6OutForwDatagrams | awk '{ sum += $2 } END { print sum }'",
        )
    };
    let families: [[IpAddr; 2]; 2] = [
        [host.ip().into(), outside.into()],
        [ipv6_of(host.ip()).into(), ipv6_of(outside).into()],
    ];
    let _listener = client.run(|| Ok(TcpListener::bind("[::]:7101")?)).unwrap();
    for [own, peer] in families {
        set_policies(host, &[policy("out", own, peer, "", "use")]);
        let before = forwarded();
        assert_eq!(round_trip(&task.netns(), &client, (peer, 7100), 100), own);
        assert!(forwarded() > before, "{peer} was reached past the stack");
        until_page(&client, (own, PUBLISHED)).unwrap();
        if peer.is_ipv4() {
            let to = Endpoint {
                netns: client.clone(),
                address: outside,
            };
            bulk(&task.netns(), &to, 1 << 20).unwrap();
        }

        set_policies(host, &[policy("out", own, peer, "", "required")]);
        assert_held(host, &task.netns(), &client, peer);
        assert!(
            connect(&client, (own, PUBLISHED)).is_err(),
            "a reply has left"
        );

        let selector = format!("proto tcp dport {PUBLISHED}");
        set_policies(host, &[policy("in", peer, own, &selector, "required")]);
        assert!(
            connect(&client, (own, PUBLISHED)).is_err(),
            "clear text was taken"
        );
        round_trip(&task.netns(), &client, (peer, 7100), 100);
        until_page(&client, (swarm.lab.host(2).ip(), PUBLISHED)).unwrap();
    }
}

fn between_nodes(swarm: &Swarm, one: &Task, two: &Task) {
    const VXLAN: &str = "proto udp dport 4789";
    let [first, second] = [1, 2].map(|number| swarm.lab.host(number));
    let [own, peer] = [first, second].map(|it| IpAddr::from(it.ip()));
    let [near, far] = [one, two].map(|it| it.on_app().unwrap());
    set_policies(first, &[policy("out", own, peer, VXLAN, "required")]);
    assert_held(first, &near.netns, &far.netns, far.address.into());

    set_policies(first, &[policy("in", peer, own, VXLAN, "required")]);
    assert!(
        connect(&far.netns, (near.address, 80)).is_err(),
        "clear VXLAN was taken"
    );

    // With this setting the kernel takes clear text as if it had decrypted it in transport mode.
    shell(
        first.netns(),
        "sysctl -qw net.ipv4.conf.eth0.disable_policy=1",
    );
    let both = [
        policy("in", peer, own, VXLAN, "required"),
        policy("out", own, peer, VXLAN, "use"),
    ];
    set_policies(first, &both);
    bulk(&far.netns, &near, 1 << 20).unwrap();
    bulk(&near.netns, &far, 1 << 20).unwrap();
    round_trip(
        &far.netns,
        &near.netns,
        (two.resolve_ipv6("one").unwrap(), 7100),
        100,
    );
    until_page(&swarm.lab.client(), (second.ip(), PUBLISHED)).unwrap();
    for field in [3, 11] {
        let script = format!("awk '/swtunnel/ {{ print ${field} }}' /proc/net/dev");
        assert!(
            counter(first.netns(), &script) > 10,
            "the VXLAN device was passed"
        );
    }
}
