//! The kernel and the host run the same programs: the same packets in the same order give the same
//! results, bytes, counters and flows. What the underlay delivers to a task also keeps a right
//! `CHECKSUM_COMPLETE`.

use aya::util::KernelVersion;
use nix::sched::{CloneFlags, unshare};

use swarm_abi::hdr::ipproto;
use swarm_abi::maps::{Evictions, Flow, names};
use swarm_abi::verdict::Program;
use swarm_tests_bpf::fixture::Fixture;
use swarm_tests_bpf::netns::ip;
use swarm_tests_bpf::packet::diff;
use swarm_tests_bpf::world;
use swarm_tests_packets::cluster::{self, Event};
use swarm_tests_packets::conversations::Conversations;

/// The MAC address of every interface on the host.
const RECEIVER: &str = "02:00:00:00:00:01";
const PACKETS: usize = 30_000;
/// Few enough to be over in a fraction of a second: UDP flows become streams after two, and
/// the kernel has its own clock.
const STEPS: u32 = 2_000;
/// The first kernel whose test runs check `CHECKSUM_COMPLETE`.
const CHECKS_SUMS: KernelVersion = KernelVersion::new(6, 11, 0);

#[test]
fn the_same_packets_have_the_same_fate_in_the_kernel_and_on_the_host() {
    unshare(CloneFlags::CLONE_NEWNET).unwrap();
    for ifindex in cluster::interfaces(0) {
        let index = ifindex.to_string();
        let name = format!("port{index}");
        ip(&[
            "link", "add", "name", &name, "index", &index, "address", RECEIVER, "type", "bridge",
        ])
        .unwrap();
    }
    let mut packets = 0;
    // Each fourth seed has few ports for connections to the outside, and random numbers decide.
    for seed in (0..).filter(|seed| seed % 4 != 3) {
        packets += compare(seed);
        if packets >= PACKETS {
            break;
        }
    }
}

/// Returns how many packets were compared.
fn compare(seed: u64) -> usize {
    let (events, mut host, setup) = Conversations::record(seed, STEPS);
    let mut kernel = Fixture::load(&host.config()).unwrap();
    cluster::fill(0, &mut kernel).unwrap();
    setup.fill(0, &mut kernel).unwrap();
    let checks_sums = KernelVersion::current().unwrap() >= CHECKS_SUMS;
    let mut packets = 0;
    let mut summed = 0;
    for (at, event) in events.iter().enumerate() {
        match event {
            Event::Table(service, backends) => {
                world::table(&mut kernel, *service, backends).unwrap();
            }
            Event::Packet(program, frame, expected) => {
                let is_delivered = *program == Program::UnderlayIngress
                    && matches!(expected.redirect, Some(cluster::Redirect::Peer(_)));
                let passed = if checks_sums && is_delivered {
                    summed += 1;
                    kernel.pass_summed(program.text(), frame.ifindex, &frame.bytes)
                } else {
                    kernel.pass_on(program.text(), frame.ifindex, &frame.bytes)
                };
                let (action, bytes) = passed.unwrap_or_else(|error| {
                    panic!("seed {seed}, event {at}: {error}: {:02x?}", frame.bytes)
                });
                assert!(
                    action == expected.action && bytes == expected.bytes,
                    "seed {seed}, event {at}, {program}: {action} in the kernel, {} on the host: kernel | host\n{}",
                    expected.action,
                    diff(&bytes, &expected.bytes)
                );
                packets += 1;
            }
        }
    }
    assert!(summed > 0 || !checks_sums, "seed {seed} delivers nothing");

    let counted = host.counted();
    let packets_of = |(_, packets): (_, u64)| packets;
    let verdicts: Vec<_> = kernel
        .verdicts()
        .unwrap()
        .into_iter()
        .map(packets_of)
        .collect();
    assert_eq!(verdicts, counted.verdicts, "seed {seed}: counters");
    for map in names::FLOWS {
        assert_eq!(
            timeless(kernel.flows(map).unwrap()),
            timeless(host.flows(map)),
            "seed {seed}: {map}"
        );
    }
    for kind in 0..3 {
        let evictions: Vec<Evictions> = kernel.on_each_cpu(names::EVICTIONS, kind).unwrap();
        let evicted: u64 = evictions.iter().map(|one| one.flows).sum();
        assert_eq!(
            [evicted, counted.evicted[kind as usize]],
            [0, 0],
            "seed {seed}"
        );
    }
    packets
}

/// In order, without what depends on the clock: their times and their places in the table.
fn timeless(mut flows: Vec<Flow>) -> Vec<Flow> {
    for flow in &mut flows {
        (flow.seen_s, flow.stamp, flow.serial, flow.reply_way) = (0, 0, 0, 0);
        if flow.proto != ipproto::TCP {
            flow.reply_acked = 0;
        }
        if !flow.is_forwarded() {
            flow.outer_sport_be = 0;
        }
    }
    flows.sort_unstable();
    flows
}
