//! What a SYN with a new 5-tuple costs a node that only forwards it, in bursts.

use std::{
    ops::RangeFrom,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use swarm_common::{
    config::REMOTE_FLOWS_PER_SECOND,
    maps::{LruCounters, names},
    verdict::{Program, Verdict},
};
use swarm_tests_bpf::{
    cluster::mac_address,
    fixture::Fixture,
    live::{BURST, Bursts},
    packet::{Body, SYN, ip},
    world::{NODE_A, PUBLISHED},
};

use crate::datapath::forwarders::{Contender, Part};

/// Measured flows per turn. One more burst warms the caches.
const FLOWS: u32 = 8 * BURST;
/// The contenders that are node a, with the program that has to open their flows.
const OURS: [(&str, Program); 2] = [
    ("XDP", Program::XdpUnderlayIngress),
    ("tc", Program::UnderlayIngress),
];
/// The number of clients, whose addresses start at 192.0.2.100.
const CLIENTS: u32 = 100;

/// `node`: the programs and maps of node a. `numbers`: those of the flows that it has not seen.
pub(super) fn measure(
    all: &mut [Contender<'_>],
    node: &Fixture,
    turns: u32,
    numbers: &mut RangeFrom<u32>,
    senders: &mut Vec<(String, Bursts)>,
) -> Result<()> {
    // Beyond their rate limit, flows are forwarded without being tracked, which is cheaper.
    let period = Duration::from_secs(1) * 2 * (FLOWS + BURST) / (REMOTE_FLOWS_PER_SECOND * 3 / 4);
    for _ in 0..turns {
        let end = Instant::now() + period;
        for one in &mut *all {
            let (netns, wire) = one.wire;
            if senders.iter().all(|(known, _)| *known != wire) {
                senders.push((
                    wire.to_owned(),
                    Bursts::new(netns, wire, &mac_address(NODE_A))?,
                ));
            }
            let numbers = numbers.by_ref().take(usize::try_from(FLOWS + BURST)?);
            let frames = numbers.map(syn).collect::<Result<Vec<_>>>()?;
            for (_, sender) in senders.iter().filter(|(known, _)| *known == wire) {
                one.turn(|one| open(one, node, sender, &frames))?;
            }
        }
        while let Some(rest) = end.checked_duration_since(Instant::now()) {
            thread::park_timeout(rest);
        }
    }
    Ok(())
}

fn syn(number: u32) -> Result<Vec<u8>> {
    let client = [192, 0, 2, u8::try_from(100 + number % CLIENTS)?];
    let port = u16::try_from(10_000 + number / CLIENTS)?;
    Ok(ip(client, NODE_A, Body::Tcp(port, PUBLISHED, SYN)).sent())
}

fn open(one: &mut Contender<'_>, node: &Fixture, sender: &Bursts, syns: &[Vec<u8>]) -> Result<()> {
    let program = OURS.iter().find(|(name, _)| *name == one.name);
    let count = || program.map(|(_, program)| opened(node, *program));
    let before = count().transpose()?;
    let (first, rest) = syns.split_at(usize::try_from(BURST)?);
    // nftables translates no packet without a conntrack entry.
    one.check_forwarding(BURST, || sender.per_frame(first))?;
    one.record(Part::NewFlow, sender.per_frame(rest)?);
    if let Some((before, after)) = before.zip(count().transpose()?) {
        let [packets, entries] = [0, 1].map(|index| after[index] - before[index]);
        let sent = u64::from(FLOWS + BURST);
        ensure!(
            packets >= sent && entries >= 2 * sent,
            "of {sent} SYNs, the program forwarded {packets} and made {entries} conntrack entries"
        );
    }
    Ok(())
}

/// The packets that a program has forwarded, and the conntrack entries that were added: two a flow.
fn opened(node: &Fixture, program: Program) -> Result<[u64; 2]> {
    let verdicts = node.verdicts()?.into_iter();
    let forwarded = verdicts.filter(|(key, _)| *key == (program, Verdict::PublishedForward));
    let mut entries = 0;
    for (index, _) in (0..).zip(names::UNCONFIRMED) {
        let counters: Vec<LruCounters> = node.on_each_cpu(names::LRU_COUNTERS, index)?;
        entries += counters.iter().map(|cpu| cpu.added).sum::<u64>();
    }
    Ok([forwarded.map(|(_, packets)| packets).sum(), entries])
}
