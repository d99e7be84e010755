//! Hosts that forward a client's packets to a published port, ours and nftables', and how their time
//! for a packet is measured.

use std::{net::Ipv4Addr, time::Duration};

use anyhow::{Context as _, Result, ensure};
use aya::{
    programs::Xdp,
    sys::{Stats, enable_stats},
};
use swarm_testkit::{
    connection::{Connection, DEADLINE, at, listen},
    netns::{offload, run},
    wait,
};
use swarm_tests_bpf::{
    cluster::{Cluster, mac_address},
    live::{Always, BURST, always, attach, per_frame, per_frame_in_bursts, receive},
    netns::{Netns, veth},
    packet::{ACK, Body, Ip, ip},
    world::{CLIENT, NODE_A, NODE_B, PUBLISHED, TARGET, publish},
};

use crate::table::{Median, Peer, Row, Wanted};

/// Frames per turn. The figures are differences between contenders, and short turns let a change of
/// the machine's speed hit all of them alike.
const FRAMES: u32 = 4 * 64 * BURST;
/// The contender that drops every frame at once.
pub(super) const NOTHING: &str = "nothing";
/// The client's port.
pub(super) const PORT: u16 = 40_000;
/// The machine behind a [`Router`].
pub(super) const SERVER: [u8; 4] = [198, 51, 100, 2];
/// The router's address towards it.
pub(super) const NEAR: [u8; 4] = [198, 51, 100, 1];

/// A host that forwards, and the program in its driver.
pub(super) struct Contender<'a> {
    pub(super) name: &'static str,
    host: &'a Netns,
    program: Xdp,
    /// The other end of the host's cable.
    pub(super) wire: (&'a Netns, &'static str),
    /// Drops what the host has forwarded.
    sink: &'a Xdp,
    /// Nanoseconds per packet, by [`Part`].
    samples: [Vec<f64>; 4],
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Part {
    /// All of a packet's path when the NIC is busy. This decides how many packets a core can
    /// forward.
    InBursts = 0,
    /// The same when each packet wakes the driver.
    Singly = 1,
    Program = 2,
    /// As the first, but each packet opens a flow.
    NewFlow = 3,
}

/// A segment of the client's connection.
fn segment() -> Ip {
    let mut packet = ip(CLIENT, NODE_A, Body::Tcp(PORT, PUBLISHED, ACK));
    // GSO makes no shorter segments (`TCP_MIN_GSO_SIZE`).
    packet.payload = 8;
    packet
}

impl Contender<'_> {
    /// Does something while the program is attached.
    pub(super) fn turn(&mut self, work: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let link = attach(self.host, "under0", &mut self.program)?;
        work(self).context(self.name)?;
        Ok(self.program.detach(link)?)
    }

    pub(super) fn record(&mut self, part: Part, time: Duration) {
        self.samples[part as usize].push(time.as_secs_f64() * 1e9);
    }

    pub(super) fn in_bursts(&self, frames: u32) -> Result<Duration> {
        per_frame_in_bursts(self.wire.0, self.wire.1, segment(), frames)
    }

    fn singly(&self) -> Result<Duration> {
        per_frame(self.wire.0, self.wire.1, &[segment().sent()], FRAMES)
    }

    /// Measures all parts but new flows.
    pub(super) fn measure(&mut self) -> Result<()> {
        self.record(Part::InBursts, self.in_bursts(FRAMES)?);
        self.record(Part::Singly, self.singly()?);
        // Apart, because reading the clock costs something as well.
        let _clock = enable_stats(Stats::RunTime)?;
        let before = self.program.info()?;
        self.singly()?;
        let after = self.program.info()?;
        let runs = u32::try_from(after.run_count() - before.run_count())?;
        let time = after.run_time().saturating_sub(before.run_time()) / runs;
        self.record(Part::Program, time);
        self.check_forwarding(FRAMES, || self.in_bursts(FRAMES))
    }

    /// Fails unless the frames that `send` sends are forwarded: lost ones would make a contender
    /// look fast. The kernel counts them only with statistics, so this is no time to measure.
    pub(super) fn check_forwarding(
        &self,
        frames: u32,
        send: impl FnOnce() -> Result<Duration>,
    ) -> Result<()> {
        let _clock = enable_stats(Stats::RunTime)?;
        let before = self.sink.info()?.run_count();
        send()?;
        wait::until("the frames", DEADLINE, || {
            let arrived = self.sink.info()?.run_count() - before;
            ensure!(
                self.name == NOTHING || arrived >= u64::from(frames) * 99 / 100,
                "only {arrived} of {frames} frames were forwarded"
            );
            Ok(())
        })
    }
}

/// A row for the contender `ours` beside those after it. The first of `all` does nothing.
pub(super) fn row(
    name: &'static str,
    all: &[Contender<'_>],
    (ours, part): (usize, Part),
    targets: &[(&str, f64)],
) -> Row {
    let value = |one: &Contender<'_>| Median::of(&one.samples[part as usize]);
    let nothing = value(&all[0]);
    let peer = |one: &Contender<'_>| {
        let target = targets.iter().find(|(peer, _)| *peer == one.name);
        Peer {
            name: one.name,
            value: value(one).minus(&nothing),
            target: target.map(|(_, ratio)| (Wanted::AtMost, *ratio)),
        }
    };
    Row {
        name,
        unit: "ns",
        ours: value(&all[ours]).minus(&nothing),
        peers: all[ours + 1..].iter().map(peer).collect(),
    }
}

/// Two nodes, and a client with an open connection through node a. All backends of the published
/// port are on node b.
pub(super) struct Mesh {
    sink: Xdp,
    _connection: Connection,
    pub(super) cluster: Cluster,
}

impl Mesh {
    pub(super) fn new() -> Result<Self> {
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
        let listener = listen(&cluster.far, TARGET)?;
        let port = at(NODE_A, PUBLISHED);
        let mut connection = Connection::open(&cluster.client, PORT, port, &listener)?;
        connection.check(1)?;
        Ok(Self {
            sink: receive(&cluster.bridge, "to-a", Always::Drop)?,
            _connection: connection,
            cluster,
        })
    }

    /// Node a with a program in its driver.
    pub(super) fn contender(&self, name: &'static str, program: Xdp) -> Contender<'_> {
        Contender {
            name,
            host: &self.cluster.a,
            program,
            wire: (&self.cluster.bridge, "to-a"),
            sink: &self.sink,
            samples: Default::default(),
        }
    }
}

pub(super) fn add_neighbour(host: &Netns, address: [u8; 4], interface: &str) -> Result<()> {
    let (neighbour, mac) = (Ipv4Addr::from(address), mac_address(address));
    let words = format!("neighbour replace {neighbour} lladdr {mac} dev {interface}");
    host.ip(&words.split(' ').collect::<Vec<_>>())
}

/// A host with the address of node a that has nftables translate the same port for a machine behind
/// another interface.
pub(super) struct Router {
    sink: Xdp,
    pub(super) host: Netns,
    /// Has the other ends of both cables: `to-under` and `to-out`.
    pub(super) beyond: Netns,
}

impl Router {
    pub(super) fn new(label: &str) -> Result<Self> {
        let (host, beyond) = (Netns::new(label)?, Netns::new(&format!("{label}2"))?);
        for (interface, end, address) in [("under0", "to-under", NODE_A), ("out0", "to-out", NEAR)]
        {
            veth(&host, interface, &beyond, end)?;
            let (subnet, mac) = (
                format!("{}/24", Ipv4Addr::from(address)),
                mac_address(address),
            );
            host.ip(&["address", "add", &subnet, "dev", interface])?;
            beyond.ip(&["link", "set", end, "up"])?;
            host.ip(&["link", "set", interface, "address", &mac, "up"])?;
        }
        offload(&beyond, "to-under", "tx off")?;
        add_neighbour(&host, SERVER, "out0")?;
        let server = Ipv4Addr::from(SERVER);
        let rules = format!(
            "add table ip nat; \
             add chain ip nat in {{ type nat hook prerouting priority -100; }}; \
             add rule ip nat in tcp dport {PUBLISHED} dnat to {server}:{TARGET}"
        );
        run(host.command("nft").arg(rules))?;
        run(host
            .command("sysctl")
            .args(["-qw", "net.ipv4.ip_forward=1"])
            // A real NIC would have checked them.
            .arg("net.netfilter.nf_conntrack_checksum=0"))?;
        offload(&host, "under0", "gro off")?;
        let sink = receive(&beyond, "to-out", Always::Drop)?;
        Ok(Self { sink, host, beyond })
    }

    pub(super) fn contender(&self, name: &'static str) -> Result<Contender<'_>> {
        Ok(Contender {
            name,
            host: &self.host,
            program: always(Always::Pass)?,
            wire: (&self.beyond, "to-under"),
            sink: &self.sink,
            samples: Default::default(),
        })
    }
}
