//! What users type, beside dockerd. Each engine is a swarm of one node, with default settings and the
//! same release of containerd. Every command is timed on a small input, and on one of ten times that.

mod containers;
mod engine;
mod files;
mod images;
mod inputs;
mod moves;
mod samples;
mod services;
mod starts;

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::ValueEnum;
use swarm_testkit::wait;

use self::{
    engine::{Engines, Setup},
    samples::{Samples, Size},
};
use crate::table::Row;

/// Rows that share their inputs.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Group {
    /// An idle node's memory, and commands about one container
    Idle,
    /// Memory and commands among many tasks
    Tasks,
    /// load, save, push and pull
    Images,
    /// export and commit
    Layers,
    /// cp, and the streams of exec
    Files,
    /// A container's and a service's log
    Logs,
    /// Deployments, their histories and rollbacks
    Stacks,
    /// Lists among many services
    Lists,
    /// The first reply of a sleeping service
    Wake,
    /// A new host's first commands
    Starts,
    /// A volume's move
    Moves,
}

/// Without `groups`, measures all of them.
pub(crate) fn measure(
    (agent, manager): (PathBuf, PathBuf),
    dockerd: &Path,
    groups: &[Group],
    rounds: u32,
) -> Result<Vec<Row>> {
    wait::end_on_time();
    let setup = Setup {
        agent,
        manager,
        dockerd: dockerd.to_owned(),
    };
    let mut samples = Samples::new(rounds);
    let all = Group::value_variants();
    for group in if groups.is_empty() { all } else { groups } {
        println!("{group:?}");
        measure_group(*group, &setup, &mut samples)?;
    }
    Ok(samples.rows())
}

type Measure = fn(&Engines, &mut Samples) -> Result<()>;

/// Each group has a lab of its own, so that none inherits another one's objects or memory.
fn measure_group(group: Group, setup: &Setup, samples: &mut Samples) -> Result<()> {
    const BOTH: &[Size] = &[Size::Small, Size::Large];
    samples.size = Size::Only;
    let (sizes, measure): (&[Size], Measure) = match group {
        Group::Starts => return starts::measure(setup, samples),
        Group::Moves => return moves::measure(setup, samples),
        Group::Idle => (&[Size::Only], containers::idle),
        Group::Wake => (&[Size::Only], services::wake),
        Group::Tasks => (BOTH, containers::among_tasks),
        Group::Images => (BOTH, images::transfers),
        Group::Layers => (BOTH, images::layers),
        Group::Files => (BOTH, files::copies),
        Group::Logs => (BOTH, files::logs),
        Group::Stacks => (BOTH, services::stacks),
        Group::Lists => (BOTH, services::lists),
    };

    for size in sizes {
        samples.size = *size;
        measure(&Engines::start(setup)?, samples)?;
    }
    Ok(())
}
