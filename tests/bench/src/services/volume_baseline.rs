//! The downtime of a move and the freeze of a standby copy for two builds, which take turns:
//! `volume --against`.

use std::path::PathBuf;

use swarm_testkit::lab::{Lab, Plan, Underlay};
use swarm_tests_netns::Swarm;

use super::{lost_host, volume_move};
use crate::table::{Median, Peer, Row};

/// The cycles in each round.
const CYCLES: u32 = 3;

/// The samples of one build, in seconds.
#[derive(Default)]
struct Samples {
    downtimes: Vec<f64>,
    freezes: Vec<f64>,
}

/// `builds` are the agent and the manager: ours, then those of the baseline. Each round has new
/// swarms of each, in alternating order.
pub(crate) fn compare(builds: &[(PathBuf, PathBuf); 2], rounds: u32) -> anyhow::Result<Vec<Row>> {
    let mut samples = [Samples::default(), Samples::default()];
    let mut order = [0, 1];
    for round in 1..=rounds {
        println!("round {round} of {rounds}");
        for build in order {
            let downtimes = there_and_back(&swarm(&builds[build], 3)?)?;
            let (freezes, _growth) = lost_host::cycles(&swarm(&builds[build], 2)?, 1, CYCLES)?;
            println!("  build {build}: down for {downtimes:.2?} s, frozen for {freezes:.2?} s");

            samples[build].downtimes.extend(downtimes);
            samples[build].freezes.extend(freezes);
        }
        order.reverse();
    }

    let [ours, baseline] = samples;
    Ok(vec![
        row(volume_move::DOWNTIME, &ours.downtimes, &baseline.downtimes),
        row(lost_host::FREEZE, &ours.freezes, &baseline.freezes),
    ])
}

fn swarm((agent, manager): &(PathBuf, PathBuf), hosts: usize) -> anyhow::Result<Swarm> {
    let plan = Plan {
        hosts,
        underlay: Underlay::Switch,
        agent: agent.clone(),
        manager: manager.clone(),
    };
    Swarm::with_defaults(Lab::start(&plan)?, 1)
}

fn there_and_back(swarm: &Swarm) -> anyhow::Result<[f64; 2]> {
    volume_move::create_changing(swarm)?;
    let there = volume_move::move_changing(swarm, 2, 3)?;
    let back = volume_move::move_changing(swarm, 3, 2)?;
    Ok([there, back])
}

fn row(name: &'static str, ours: &[f64], baseline: &[f64]) -> Row {
    let baseline = Peer {
        name: "baseline",
        value: Median::of(baseline),
        target: None,
    };
    Row {
        name,
        unit: "s",
        ours: Median::of(ours),
        peers: vec![baseline],
    }
}
