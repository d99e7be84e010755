//! The kernel and the host run the same programs: the same packets in the same order give the same
//! results, bytes, counters and flows.
#![expect(
    clippy::unwrap_used,
    reason = "helpers of tests: a failure ends the test"
)]

use nix::sched::{CloneFlags, unshare};
use swarm_abi::flow::FlowEntry;
use swarm_abi::maps::{FlowKey, FlowValue, LruCounters, names};
use swarm_tests_bpf::fixture::Fixture;
use swarm_tests_bpf::netns::ip;
use swarm_tests_bpf::packet::diff;
use swarm_tests_bpf::world;
use swarm_tests_packets::cluster::{self, Event};
use swarm_tests_packets::conversations::Conversations;

/// The MAC address of every interface on the host.
const RECEIVER: &str = "02:00:00:00:00:01";
const PACKETS: usize = 30_000;
/// Few enough to be over in a fraction of a second: some flows give their port away after two, and
/// the kernel has its own clock.
const STEPS: u32 = 2_000;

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
    let mut packets = 0;
    for (at, event) in events.iter().enumerate() {
        match event {
            Event::Table(service, backends) => {
                world::table(&mut kernel, *service, backends).unwrap();
            }
            Event::Packet(program, frame, expected) => {
                let passed = kernel.pass_on(program.text(), frame.ifindex, &frame.bytes);
                let (action, bytes) = passed.unwrap();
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
            flows(&mut kernel, map),
            timeless(host.flows(map)),
            "seed {seed}: {map}"
        );
    }
    // Nothing was evicted, so the maps hold what was added and not removed.
    for (index, map) in (0..).zip(names::UNCONFIRMED) {
        let held = flows(&mut kernel, map).len() as u64;
        let lru_counters: Vec<LruCounters> =
            kernel.on_each_cpu(names::LRU_COUNTERS, index).unwrap();
        let counted_there: u64 = lru_counters.iter().map(|one| one.added).sum::<u64>()
            - lru_counters.iter().map(|one| one.removed).sum::<u64>();
        let counted_here = counted.unconfirmed[index as usize];
        assert_eq!(
            [counted_there, counted_here],
            [held; 2],
            "seed {seed}: LRU counters of {map}"
        );
    }
    packets
}

fn flows(kernel: &mut Fixture, map: &str) -> Vec<FlowEntry> {
    let map = kernel.map_quietly::<FlowKey, FlowValue>(map).unwrap();
    let halves = map.iter().map(|entry| {
        let (key, value) = entry.unwrap();
        FlowEntry { key, value }
    });
    timeless(halves.collect())
}

/// In order, without the time of their last packet and of their decision.
fn timeless(mut flows: Vec<FlowEntry>) -> Vec<FlowEntry> {
    for half in &mut flows {
        half.value.seen_s = 0;
        if half.value.is_forwarded() {
            half.value.decide(0, half.value.service());
        }
    }
    flows.sort_unstable();
    flows
}
