//! A packet that the tc program forwards, beside an nftables flowtable, by the method of `xdp`.
//! `cargo xtask bench flowtable` runs this under an emulated kernel that has flowtables, so only the
//! ratios say something.

use anyhow::Result;
use swarm_common::mac;
use swarm_testkit::{connection::DEADLINE, netns::run, wait};
use swarm_tests_bpf::{
    live::{Always, BURST, always},
    packet::{ACK, Body, Ip, SYN, ethernet, ip},
    raw::send_frame,
    world::{CLIENT, NODE_A, PUBLISHED, TARGET},
};

use crate::{
    datapath::forwarders::{
        Contender, Mesh, NEAR, NOTHING, PORT, Part, Router, SERVER, add_neighbour, row,
    },
    table::Row,
};

/// Frames per turn: the fewest that are sent at once.
const FRAMES: u32 = 64 * BURST;
/// Turns of each contender per round.
const TURNS: u32 = 3;

pub(crate) fn measure(rounds: u32) -> Result<Vec<Row>> {
    let mesh = Mesh::new()?;
    let (plain, offloading) = (Router::new("nft")?, Router::new("flow")?);
    offload_connection(&offloading)?;
    let mut all = [
        mesh.contender(NOTHING, always(Always::Drop)?),
        mesh.contender("tc", always(Always::Pass)?),
        offloading.contender("nftables flowtable")?,
        plain.contender("nftables")?,
    ];
    for _ in 0..rounds * TURNS {
        for one in &mut all {
            one.turn(turn)?;
        }
    }
    let (name, targets) = ("a forwarded packet, tc", [("nftables flowtable", 1.0)]);
    Ok(vec![row(name, &all, (1, Part::InBursts), &targets)])
}

fn turn(one: &mut Contender<'_>) -> Result<()> {
    let check = |one: &Contender<'_>| one.check_forwarding(FRAMES, || one.in_bursts(FRAMES));
    // The kernel may remove a flow from its flowtable; a later packet then adds it again.
    wait::until("the fast path", 4 * DEADLINE, || check(one))?;
    one.record(Part::InBursts, one.in_bursts(FRAMES)?);
    check(one)
}

/// Plays the handshake of the client's connection, so that its packets put it into a flowtable. Then
/// the forward chain drops them all, so whatever arrives has taken the flowtable.
fn offload_connection(router: &Router) -> Result<()> {
    const RULES: &str = "add table ip filter; \
        add flowtable ip filter fast { hook ingress priority 0; devices = { under0, out0 }; }; \
        add chain ip filter through { type filter hook forward priority 0; }; \
        add rule ip filter through flow add @fast";
    let nft = |rules| run(router.host.command("nft").arg(rules));
    nft(RULES)?;
    add_neighbour(&router.host, CLIENT, "under0")?;
    let request = |flags| ip(CLIENT, NODE_A, Body::Tcp(PORT, PUBLISHED, flags));
    let reply = ip(SERVER, CLIENT, Body::Tcp(TARGET, PORT, SYN | ACK));
    for (wire, next_hop, packet, seq) in [
        ("to-under", NODE_A, request(SYN), 1),
        ("to-out", NEAR, reply, 1),
        ("to-under", NODE_A, request(ACK), 2),
    ] {
        let (from, payload) = (mac::of(packet.src), 0);
        let bytes = Ip {
            payload,
            seq,
            ..packet
        }
        .bytes();
        let frame = ethernet(mac::of(next_hop), from, 0x0800, &bytes);
        send_frame(&router.beyond, wire, &frame)?;
    }
    nft("add rule ip filter through drop").map(drop)
}
