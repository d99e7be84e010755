//! Banned clients reach no published port.

use swarm_abi::maps::INGRESS_FORWARD_VNI;
use swarm_abi::verdict::{DropReason, Program};
use swarm_model::time::Timestamp;
use swarm_model::types::Ban;
use swarm_tests_bpf::golden::Bench;
use swarm_tests_bpf::packet::{ACK, Body, SYN, ip};
use swarm_tests_bpf::world::{CLIENT, NODE_A, NODE_B, PUBLISHED, TWO_INGRESS, publish};

/// Bans of these ranges. Those with `ended:` before them have ended.
pub(crate) fn bans(ranges: &str) -> Vec<Ban> {
    let ban = |text: &str| {
        let ended = text.strip_prefix("ended:");
        Ban {
            range: ended.unwrap_or(text).parse().unwrap(),
            until: ended.map_or(Ban::FOREVER, |_| Timestamp(1)),
        }
    };
    ranges.split_whitespace().map(ban).collect()
}

#[test]
fn a_ban_counts_at_once_on_the_ingress_node_and_the_backend_node() {
    let mut bench = Bench::on_one_cpu(Program::UnderlayIngress);
    publish(&mut bench.fixture, 9, &[3]).unwrap();
    bench.fixture.add_node_address(NODE_B).unwrap();
    for (ranges, from, is_banned) in [
        ("", CLIENT, false),
        ("192.0.2.3", CLIENT, true),
        ("192.0.2.4 ::/0", CLIENT, false),
        ("128.0.0.0/1", CLIENT, true),
        ("ended:192.0.2.3 198.51.100.1", CLIENT, false),
        ("ended:192.0.2.3 192.0.2.0/24", CLIENT, true),
        ("192.0.2.0/24", NODE_B, false),
        ("", CLIENT, false),
    ] {
        bench.fixture.ban(&bans(ranges)).unwrap();
        for body in [
            Body::Tcp(4000, PUBLISHED, ACK),
            Body::Tcp(4001, PUBLISHED, SYN),
            Body::Udp(4000, PUBLISHED),
        ] {
            let packet = ip(from, NODE_A, body);
            let forwarded = packet
                .to(NODE_B)
                .tunnelled(INGRESS_FORWARD_VNI, TWO_INGRESS);
            for arrives in [packet.sent(), forwarded] {
                if is_banned {
                    bench.drops(ranges, &arrives, DropReason::Banned);
                } else {
                    let outcome = bench.run(&arrives);
                    assert_eq!((outcome.action, outcome.drops), (7, vec![]), "{ranges}");
                }
            }
        }
        let to_the_host = ip(from, NODE_A, Body::Tcp(4000, 22, SYN));
        bench.passes(ranges, &to_the_host.sent());
    }
}
