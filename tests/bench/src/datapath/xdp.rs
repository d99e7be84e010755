//! What one packet of a client to a published port costs a node that only forwards it. All that
//! happens to a packet happens on one core, and what sending it and dropping it at once would cost
//! is taken off. No program can be faster than the one that only sends it back: that is the cost of
//! this machine's veth pair.

use std::{net::Ipv4Addr, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use aya::{
    programs::Xdp,
    sys::{Stats, enable_stats},
};
use aya_obj::programs::xdp::XdpAttachType;
use swarm_testkit::{
    connection::{Connection, at, listen},
    netns::{offload, run},
};
use swarm_tests_bpf::{
    cluster::{Cluster, mac_address},
    fixture::XDP,
    live::{Always, BURST, always, attach, per_frame, per_frame_in_bursts, receive},
    netns::{Netns, veth},
    packet::{ACK, Body, Ip, ip},
    world::{CLIENT, NODE_A, NODE_B, PUBLISHED, TARGET, publish},
};

use crate::table::{Peer, Row, Wanted, median};

/// Frames per turn. The figures are differences between contenders, and short turns let a change of
/// the machine's speed hit all of them alike.
const FRAMES: u32 = 4 * 64 * BURST;
/// Turns of each contender per round.
const TURNS: u32 = 10;
/// The contender that drops every frame at once.
const NOTHING: &str = "nothing";
/// The client's port.
const PORT: u16 = 40_000;
/// What a packet may cost, in nanoseconds.
const TARGET_NS: f64 = 150.0;

/// A host that forwards, and the program in its driver.
struct Contender<'a> {
    name: &'static str,
    host: &'a Netns,
    program: Xdp,
    /// The other end of the host's cable.
    wire: (&'a Netns, &'static str),
    /// Nanoseconds per packet, by [`Part`].
    samples: [Vec<f64>; 3],
}

#[derive(Debug, Clone, Copy)]
enum Part {
    /// All of a packet's path when the NIC is busy. This decides how many packets a core can
    /// forward.
    InBursts = 0,
    /// The same when each packet wakes the driver.
    Singly = 1,
    Program = 2,
}

pub(crate) fn measure(other: Option<&Path>, rounds: u32) -> Result<Vec<Row>> {
    let mut cluster = cluster()?;
    let listener = listen(&cluster.far, TARGET)?;
    let mut opened = Connection::open(&cluster.client, PORT, at(NODE_A, PUBLISHED), &listener)?;
    opened.check(1)?;
    let ours: &mut Xdp = cluster.node_a.program(XDP)?.try_into()?;
    let ours = Xdp::from_program_info(ours.info()?, XDP.into(), XdpAttachType::Interface)?;
    let (router, beyond) = translating()?;
    let wire = (&cluster.bridge, "to-a");
    let sinks = [
        receive(&cluster.bridge, "to-a", Always::Drop)?,
        receive(&beyond, "to-out", Always::Drop)?,
    ];
    let contender = |name, host, wire, program| Contender {
        name,
        host,
        program,
        wire,
        samples: [const { Vec::new() }; 3],
    };
    let kernel = (&beyond, "to-under");
    let mut all = vec![
        contender(NOTHING, &cluster.a, wire, always(Always::Drop)?),
        contender("XDP", &cluster.a, wire, ours),
        contender(
            "only sending back",
            &cluster.a,
            wire,
            always(Always::SendBack)?,
        ),
        contender("tc", &cluster.a, wire, always(Always::Pass)?),
        contender("nftables", &router, kernel, always(Always::Pass)?),
    ];
    if let Some(path) = other {
        let program = Xdp::from_pin(path, XdpAttachType::Interface)?;
        all.push(contender("other program", &cluster.a, wire, program));
    }
    let mut packet = ip(CLIENT, NODE_A, Body::Tcp(PORT, PUBLISHED, ACK));
    // GSO makes no shorter segments (`TCP_MIN_GSO_SIZE`).
    packet.payload = 8;
    for _ in 0..rounds * TURNS {
        for one in &mut all {
            one.measure(packet, &sinks).context(one.name)?;
        }
    }
    Ok(rows(&all))
}

impl Contender<'_> {
    /// `sinks` drop what comes back over a cable.
    fn measure(&mut self, packet: Ip, sinks: &[Xdp]) -> Result<()> {
        let (wire, end) = self.wire;
        let singly = || per_frame(wire, end, &[packet.sent()], FRAMES);
        let in_bursts = || per_frame_in_bursts(wire, end, packet, FRAMES);
        let link = attach(self.host, "under0", &mut self.program)?;
        self.samples[Part::InBursts as usize].push(nanoseconds(in_bursts()?));
        self.samples[Part::Singly as usize].push(nanoseconds(singly()?));
        // Apart, because reading the clock costs something as well.
        let clock = enable_stats(Stats::RunTime)?;
        let before = self.program.info()?;
        singly()?;
        let after = self.program.info()?;
        let runs = u32::try_from(after.run_count() - before.run_count())?;
        let time = after.run_time().saturating_sub(before.run_time()) / runs;
        self.samples[Part::Program as usize].push(nanoseconds(time));
        // Frames that were lost would make a contender look fast.
        let sunk = || {
            sinks
                .iter()
                .map(|sink| Ok(sink.info()?.run_count()))
                .sum::<Result<u64>>()
        };
        let before = sunk()?;
        in_bursts()?;
        let arrived = sunk()? - before;
        ensure!(
            self.name == NOTHING || arrived >= u64::from(FRAMES) * 99 / 100,
            "only {arrived} of {FRAMES} frames were forwarded"
        );
        drop(clock);
        self.program.detach(link)?;
        Ok(())
    }
}

fn nanoseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1e9
}

/// Ours is the second, after the one that does nothing.
fn rows(all: &[Contender<'_>]) -> Vec<Row> {
    let row = |name, targets: fn(&str) -> Option<f64>, part: Part| {
        let value = |one: &Contender<'_>| median(one.samples[part as usize].clone());
        let nothing = value(&all[0]);
        let peer = |one: &Contender<'_>| Peer {
            name: one.name,
            value: value(one) - nothing,
            target: targets(one.name).map(|ratio| (Wanted::AtMost, ratio)),
        };
        Row {
            name,
            unit: "ns",
            ours: value(&all[1]) - nothing,
            peers: all[2..].iter().map(peer).collect(),
        }
    };
    let whole = |name: &str| match name {
        "nftables" => Some(0.2),
        "other program" => Some(1.0),
        _ => None,
    };
    let mut inside = row("in the program", |_| None, Part::Program);
    inside.peers.retain(|peer| peer.name == "other program");
    inside.peers.push(Peer {
        name: "target",
        value: TARGET_NS,
        target: Some((Wanted::AtMost, 1.0)),
    });
    let time = row("a forwarded packet", whole, Part::InBursts);
    let single = row("the same, one at a time", |_| None, Part::Singly);
    let per_second = |peer: &Peer| Peer {
        name: peer.name,
        value: 1e3 / peer.value,
        target: None,
    };
    let rate = Row {
        name: "1 / that time",
        unit: "M/s",
        ours: 1e3 / time.ours,
        peers: time.peers.iter().map(per_second).collect(),
    };
    vec![time, rate, single, inside]
}

/// Two nodes and a client; all backends of the published port are on node b.
fn cluster() -> Result<Cluster> {
    let mut cluster = Cluster::new("p")?;
    for node in [&mut cluster.node_a, &mut cluster.node_b] {
        publish(node, 9, &[4])?;
    }
    for machine in [&cluster.a, &cluster.b, &cluster.client] {
        offload(machine, "under0", "tx off")?;
    }
    cluster.receive_early()?;
    // Nothing answers ARP during the benchmark, and the entry would expire.
    add_neighbour(&cluster.a, NODE_B, "under0")?;
    Ok(cluster)
}

fn add_neighbour(host: &Netns, address: [u8; 4], interface: &str) -> Result<()> {
    let (neighbour, mac) = (Ipv4Addr::from(address), mac_address(address));
    let words = format!("neighbour replace {neighbour} lladdr {mac} dev {interface}");
    host.ip(&words.split(' ').collect::<Vec<_>>())
}

/// A host with the address of node a that has nftables translate the same port for a machine behind
/// another interface, and that machine.
fn translating() -> Result<(Netns, Netns)> {
    let (router, beyond) = (Netns::new("nft")?, Netns::new("nft2")?);
    let server = [198, 51, 100, 2];
    let near = [198, 51, 100, 1];
    for (interface, end, address) in [("under0", "to-under", NODE_A), ("out0", "to-out", near)] {
        veth(&router, interface, &beyond, end)?;
        let address = format!("{}/24", Ipv4Addr::from(address));
        router.ip(&["address", "add", &address, "dev", interface])?;
        beyond.ip(&["link", "set", end, "up"])?;
        router.ip(&["link", "set", interface, "up"])?;
    }
    router.ip(&["link", "set", "under0", "address", &mac_address(NODE_A)])?;
    offload(&beyond, "to-under", "tx off")?;
    add_neighbour(&router, server, "out0")?;
    let neighbour = Ipv4Addr::from(server);
    let rules = format!(
        "add table ip nat; \
         add chain ip nat in {{ type nat hook prerouting priority -100; }}; \
         add rule ip nat in tcp dport {PUBLISHED} dnat to {neighbour}:{TARGET}"
    );
    run(router.command("nft").arg(rules))?;
    run(router
        .command("sysctl")
        .args(["-qw", "net.ipv4.ip_forward=1"])
        // A real NIC would have checked them.
        .arg("net.netfilter.nf_conntrack_checksum=0"))?;
    offload(&router, "under0", "gro off")?;
    Ok((router, beyond))
}
