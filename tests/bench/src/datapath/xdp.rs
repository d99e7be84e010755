//! What one packet of a client to a published port costs a node that only forwards it. All that
//! happens to a packet happens on one core, and what sending it and dropping it at once would cost
//! is taken off. No program can be faster than the one that only sends it back: that is the cost of
//! this machine's veth pair.

use std::path::Path;

use anyhow::Result;
use aya::programs::Xdp;
use aya_obj::programs::xdp::XdpAttachType;
use swarm_tests_bpf::{
    fixture::XDP,
    live::{Always, always},
};

use crate::{
    datapath::{
        forwarders::{Contender, Mesh, NOTHING, Part, Router, row},
        new_flows,
    },
    table::{Median, Peer, Row, Wanted},
};

/// Turns of each contender per round.
const TURNS: u32 = 10;
/// What a packet may cost, in nanoseconds.
const TARGET_NS: f64 = 150.0;

pub(crate) fn measure(other: Option<&Path>, rounds: u32) -> Result<Vec<Row>> {
    let mut mesh = Mesh::new()?;
    let ours: &mut Xdp = mesh.cluster.node_a.program(XDP)?.try_into()?;
    let ours = Xdp::from_program_info(ours.info()?, XDP.into(), XdpAttachType::Interface)?;
    let router = Router::new("nft")?;
    let mut all = vec![
        mesh.contender(NOTHING, always(Always::Drop)?),
        mesh.contender("XDP", ours),
        mesh.contender("only sending back", always(Always::SendBack)?),
        mesh.contender("tc", always(Always::Pass)?),
        router.contender("nftables")?,
    ];
    if let Some(path) = other {
        let program = Xdp::from_pin(path, XdpAttachType::Interface)?;
        all.push(mesh.contender("other program", program));
    }
    for _ in 0..rounds * TURNS {
        for one in &mut all {
            one.turn(Contender::measure)?;
        }
    }
    // Afterwards, so that the rows above find the conntrack tables empty.
    new_flows::measure(
        &mut all,
        &mesh.cluster.node_a,
        rounds * TURNS,
        &mut (0..),
        &mut Vec::new(),
    )?;
    Ok(rows(&all))
}

fn rows(all: &[Contender<'_>]) -> Vec<Row> {
    let (xdp, tc) = (1, 3);
    let mut inside = row("in the program", all, (xdp, Part::Program), &[]);
    inside.peers.retain(|peer| peer.name == "other program");
    inside.peers.push(Peer {
        name: "target",
        value: Median::fixed(TARGET_NS),
        target: Some((Wanted::AtMost, 1.0)),
    });
    let targets = [("nftables", 0.2), ("other program", 1.0)];
    let time = row("a forwarded packet", all, (xdp, Part::InBursts), &targets);
    let per_second = |peer: &Peer| Peer {
        name: peer.name,
        value: peer.value.map(|ns| 1e3 / ns),
        target: None,
    };
    let rate = Row {
        name: "1 / that time",
        unit: "M/s",
        ours: time.ours.map(|ns| 1e3 / ns),
        peers: time.peers.iter().map(per_second).collect(),
    };
    let of_tc = [("nftables", 0.7)];
    vec![
        time,
        rate,
        row("the same, one at a time", all, (xdp, Part::Singly), &[]),
        inside,
        row("a new flow", all, (xdp, Part::NewFlow), &targets[..1]),
        row("a forwarded packet, tc", all, (tc, Part::InBursts), &of_tc),
        row("a new flow, tc", all, (tc, Part::NewFlow), &[]),
    ]
}
