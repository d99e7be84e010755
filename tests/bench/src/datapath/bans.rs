//! What 100,000 bans cost the packets of other clients, on a node that only forwards them. The same
//! programs and flows are measured in turn with the bans and with their switch off, as it is on a
//! host that has none.

use std::net::IpAddr;

use anyhow::{Context as _, Result};
use aya::{
    maps::{Array, Map, MapData},
    programs::Xdp,
};
use aya_obj::programs::xdp::XdpAttachType;
use swarm_common::{
    Addr,
    bans::{BanFilterPage, PAGE_WORDS, SWITCH, bit},
    maps::names,
};
use swarm_core::model::Ban;
use swarm_tests_bpf::{
    fixture::{Fixture, XDP},
    live::{Always, always},
    world::CLIENT,
};

use crate::{
    datapath::{
        forwarders::{Contender, Mesh, NOTHING, Part, row},
        new_flows,
    },
    table::{Peer, Row, Wanted},
};

const BANS: usize = 100_000;
/// Turns of each contender per round.
const TURNS: u32 = 10;
/// The name of each row, its contender and its part.
const ROWS: [(&str, usize, Part); 4] = [
    ("a forwarded packet, XDP", 1, Part::InBursts),
    ("a forwarded packet, tc", 2, Part::InBursts),
    ("a new flow, XDP", 1, Part::NewFlow),
    ("a new flow, tc", 2, Part::NewFlow),
];

pub(crate) fn measure(rounds: u32) -> Result<Vec<Row>> {
    let mut mesh = Mesh::new()?;
    mesh.cluster.node_a.ban(&scattered())?;
    let mut switch = filter(&mesh.cluster.node_a)?;
    mesh.cluster.node_a.program(XDP)?;
    let (mut with, mut without) = (contenders(&mesh)?, contenders(&mesh)?);
    let (mut numbers, mut senders) = (0.., Vec::new());
    // New flows come last, so that the other rows find the conntrack tables empty.
    for has_new_flows in [false, true] {
        for _ in 0..rounds * TURNS {
            for (word, all) in [(1, &mut with), (0, &mut without)] {
                let words = [word; PAGE_WORDS];
                switch.set(SWITCH, BanFilterPage { words }, 0)?;
                if has_new_flows {
                    new_flows::measure(all, &mesh.cluster.node_a, 1, &mut numbers, &mut senders)?;
                } else {
                    let mut all = all.iter_mut();
                    all.try_for_each(|one| one.turn(Contender::measure))?;
                }
            }
        }
    }
    let rows = ROWS.map(|(name, ours, part)| Row {
        peers: vec![Peer {
            name: "no bans",
            value: row(name, &without, (ours, part), &[]).ours,
            target: Some((Wanted::AtMost, 1.03)),
        }],
        ..row(name, &with, (ours, part), &[])
    });
    Ok(rows.into())
}

/// Single addresses all over IPv4, as in a block list. The clients are among the 97.6 % of all
/// addresses that the filter admits by itself.
fn scattered() -> Vec<Ban> {
    let all = (1_u32..).map(|number| number.wrapping_mul(0x9e37_79b9).to_be_bytes());
    let others = all.filter(|address| bit(&Addr::v4(*address)) != bit(&Addr::v4(CLIENT)));
    let ban = |address: [u8; 4]| Ban {
        range: IpAddr::from(address).into(),
        until: Ban::FOREVER,
    };
    others.take(BANS).map(ban).collect()
}

fn filter(node: &Fixture) -> Result<Array<MapData, BanFilterPage>> {
    let Some(Map::Array(filter)) = node.ebpf.map(names::BAN_FILTER) else {
        anyhow::bail!("no array {}", names::BAN_FILTER);
    };
    let same = MapData::from_id(filter.info()?.id())?;
    Ok(Array::try_from(Map::Array(same))?)
}

fn contenders(mesh: &Mesh) -> Result<[Contender<'_>; 3]> {
    let info = mesh.cluster.node_a.ebpf.program(XDP).context(XDP)?.info()?;
    let ours = Xdp::from_program_info(info, XDP.into(), XdpAttachType::Interface)?;
    Ok([
        mesh.contender(NOTHING, always(Always::Drop)?),
        mesh.contender("XDP", ours),
        mesh.contender("tc", always(Always::Pass)?),
    ])
}
