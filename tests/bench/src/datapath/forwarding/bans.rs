//! What 100,000 bans cost the packets of other clients, on a node that only forwards them. The same
//! programs and flows are measured in turn with the bans and with their switch off, as it is on a
//! host that has none.

use std::net::IpAddr;

use anyhow::Result;
use aya::maps::{Array, Map, MapData};
use swarm_abi::{
    Addr,
    bans::{BanFilterPage, PAGE_WORDS, SWITCH, bit},
    maps::names,
};
use swarm_model::types::Ban;
use swarm_tests_bpf::{fixture::Fixture, world::CLIENT};

use super::{
    contender::{Case, Part, Traffic, establish, take_turns},
    hosts::{Driver, Mesh},
};
use crate::table::{Peer, Row, Wanted};

const BANS: usize = 100_000;
/// How many places after a contender comes the same one without bans.
const PLAIN: usize = 2;
/// The name of each row, its contender and its case.
const ROWS: [(&str, usize, Case); 4] = [
    ("a forwarded packet, XDP", 2, Case::Flows(1)),
    ("a forwarded packet, tc", 1, Case::Flows(1)),
    ("a new flow, XDP", 2, Case::Syn),
    ("a new flow, tc", 1, Case::Syn),
];

pub(crate) fn measure(rounds: u32) -> Result<Vec<Row>> {
    let (nothing, mut meshes) = (Driver::nothing()?, Mesh::pair("p", None)?);
    let (bans, mut switches) = (scattered(), Vec::new());
    for mesh in &mut meshes {
        mesh.cluster.node_a.ban(&bans)?;
        switches.push(filter(&mesh.cluster.node_a)?);
    }
    let mut all = vec![nothing.contender()];
    all.extend(meshes.iter().chain(&meshes).map(Mesh::contender));
    establish(&all[1..=PLAIN], 1)?;
    for case in [Case::Flows(1), Case::Syn] {
        take_turns(&mut all, &mut Traffic::of(case), rounds, |index| {
            let words = [(index <= PLAIN).into(); PAGE_WORDS];
            let mut all = switches.iter_mut();
            Ok(all.try_for_each(|switch| switch.set(SWITCH, &BanFilterPage { words }, 0))?)
        })?;
    }
    let rows = ROWS.map(|(name, ours, case)| {
        let cost = |index: usize| all[index].cost((case, Part::Whole), &all[0]);
        Row {
            name,
            unit: "ns",
            ours: cost(ours),
            peers: vec![Peer {
                name: "no bans",
                value: cost(ours + PLAIN),
                target: Some((Wanted::AtMost, 1.03)),
            }],
        }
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
