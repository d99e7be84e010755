//! `cargo xtask bench NAME`, after the build: ours beside its peers in one run, interleaved.

#![expect(clippy::print_stdout, reason = "the table is what a benchmark is for")]

mod commands;
mod control_plane;
mod datapath;
mod page;
mod services;
mod table;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context as _;
use clap::{Parser, ValueEnum};
use nix::{
    sched::{CpuSet, sched_setaffinity},
    unistd::Pid,
};
use swarm_testkit::supervise;

use crate::{
    control_plane::{cron, failover, raft, scale},
    datapath::{
        baseline, docker, encrypted, families,
        forwarding::{bans, xdp},
        load_balancing, loading, memory, million_flows,
        objects::Object,
        overlay, probes, programs,
    },
    services::{
        backup, conntrack, convergence, dry_run, import, lookup, lost_host, no_loss, plan,
        secret_env, small_volumes, update_gap, volume_baseline, volume_move, wake,
    },
};

#[derive(Debug, Parser)]
#[command(name = "swarm-bench", about = "Ours beside its peers in one run")]
struct Options {
    name: Name,
    /// The agent's binary
    #[arg(long)]
    agent: PathBuf,
    /// The manager's binary
    #[arg(long)]
    manager: PathBuf,
    /// The agent to compare with, instead of the usual peers (overlay, scale, volume, dry-run)
    #[arg(long, requires = "baseline_manager")]
    baseline_agent: Option<PathBuf>,
    /// The manager that belongs to it
    #[arg(long, requires = "baseline_agent")]
    baseline_manager: Option<PathBuf>,
    /// An eBPF object with the same maps to compare with, instead of the usual peers; may be
    /// repeated (programs, xdp)
    #[arg(long, value_name = "FILE", conflicts_with = "baseline_agent")]
    baseline_object: Vec<PathBuf>,
    /// dockerd's binary (datapath, docker, control, commands, no-loss, import)
    #[arg(long)]
    dockerd: Option<PathBuf>,
    /// Another XDP program, pinned, that balances packets to 192.0.2.1:8080 (xdp)
    #[arg(long, value_name = "PATH")]
    other: Option<PathBuf>,
    /// Only these groups of rows (commands)
    #[arg(long, value_delimiter = ',')]
    rows: Vec<commands::Group>,
    /// Interleaved rounds to take the median of
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Trials per fault
    #[arg(long, default_value_t = 50)]
    trials: u32,
    /// Numbers of nodes, in ascending order
    #[arg(long, value_delimiter = ',', default_values_t = [100, 300, 1000])]
    nodes: Vec<usize>,
    /// The swarm's --dispatcher-heartbeat, instead of the default (scale)
    #[arg(long, value_name = "SECONDS")]
    heartbeat: Option<u64>,
    /// Also write the rows as JSON, one object per line
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Measure in this process
    #[arg(long, hide = true)]
    supervised: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Name {
    /// Task to task, across two hosts and on one
    Overlay,
    /// All of overlay, families, addresses, programs, xdp, memory and docker
    Datapath,
    /// IPv6, and a policy with 1,000 rules, beside IPv4 without one
    Families,
    /// VIPs and published ports beside a task's own address and the kernel's NAT
    Addresses,
    /// A packet in each program, with many services, and with the log
    Programs,
    /// A forwarded packet among 1 to 100,000 flows, and a SYN, on one core, beside nftables
    Xdp,
    /// The same with 100,000 bans of other clients, beside none
    Bans,
    /// sockperf, iperf3, wrk and dnsperf, beside a swarm of dockerd
    Docker,
    /// The idle maps of a host with 1.5 GB
    Memory,
    /// An agent's CPU time at its first start and at a restart
    Loading,
    /// The CPU time of an idle agent with and without background probes, and of its health checks
    Probes,
    /// An encrypted network beside plain WireGuard
    Encrypted,
    /// A write after the leader was killed, frozen or cut off
    Failover,
    /// Committed writes beside a bare loop of syncs
    Raft,
    /// Services and containers of one node beside dockerd's
    Control,
    /// The everyday commands of both clients on small and large inputs, beside dockerd's
    Commands,
    /// Requests while a service is updated, scaled and drained
    NoLoss,
    /// The time without service of a move from Docker
    Import,
    /// The time without service of a move of a volume, and its memory
    Volume,
    /// The move of an ingress address, and the freeze and promotion of a standby copy
    LostHost,
    /// The failover of a proxy with its files, and the cost of watching 100 small volumes
    SmallVolumes,
    /// The gap of a stop-first update, with a slow pull and without
    UpdateGap,
    /// The plan of a stack of 100 services, beside its deployment
    DryRun,
    /// A task's start with a secret in a variable, beside one without
    SecretEnv,
    /// A lookup under a rule by DNS name, beside one without
    Lookup,
    /// The first page of a sleeping server
    Wake,
    /// A later off-site backup and a restore, beside restic alone
    Backup,
    /// One endpoint's change on an agent with 10,000 services, beside one with 10
    Plan,
    /// The agents' CPU time for a change after a flood of flows, beside none
    Conntrack,
    /// Lost and refused connections while a host holds a million
    Flows,
    /// What swarms of different sizes cost their managers
    Scale,
    /// An idle leader with 1,000 cron jobs, beside one with finished jobs and one with none
    Cron,
    /// The web page with 200 services and 5,000 tasks
    Page,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    if !options.supervised {
        return supervise::run_self();
    }
    if matches!(
        options.name,
        Name::Overlay
            | Name::Datapath
            | Name::Families
            | Name::Addresses
            | Name::Programs
            | Name::Docker
            | Name::Xdp
            | Name::Bans
    ) {
        stay_on_one_core()?;
    }
    let (text, json, met) = measure(&options)?;
    print!("{text}");
    if let Some(file) = options.json {
        std::fs::write(file, json)?;
    }
    Ok(if met {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(3)
    })
}

/// The results as a table and as JSON, and whether all targets are met.
fn measure(options: &Options) -> anyhow::Result<(String, String, bool)> {
    let (agent, manager) = (options.agent.clone(), options.manager.clone());
    let rounds = options.rounds;
    if let (Some(agent), Some(manager)) = (&options.baseline_agent, &options.baseline_manager) {
        return against_binaries(options, agent, manager);
    }
    if !options.baseline_object.is_empty() {
        return against_objects(options);
    }
    let dockerd = options.dockerd.as_ref().context("--dockerd is missing");
    Ok(match options.name {
        Name::Overlay => report("overlay", &overlay::measure(agent, manager, rounds)?),
        Name::Datapath => report("datapath", &whole_data_path(options, dockerd?)?),
        Name::Addresses => report(
            "addresses",
            &load_balancing::measure(agent, manager, rounds)?,
        ),
        Name::Families => report("families", &families::measure(agent, manager, rounds)?),
        Name::Programs => report("programs", &programs::measure(rounds)?),
        Name::Xdp => report("xdp", &xdp::measure(options.other.as_deref(), rounds)?),
        Name::Bans => report("bans", &bans::measure(rounds)?),
        Name::Docker => report(
            "docker",
            &docker::measure(agent, manager, dockerd?, rounds)?,
        ),
        Name::Memory => report("memory", &memory::measure(agent, manager)?),
        Name::Probes => report("probes", &probes::measure(agent, manager, rounds)?),
        Name::Loading => report("loading", &loading::measure(agent, manager, rounds)?),
        Name::Encrypted => report("encrypted", &encrypted::measure(agent, manager, rounds)?),
        Name::Raft => report("raft", &raft::measure(&manager, rounds)?),
        Name::Control => report(
            "control",
            &convergence::measure(agent, manager, dockerd?, rounds)?,
        ),
        Name::Commands => report(
            "commands",
            &commands::measure((agent, manager), dockerd?, &options.rows, rounds)?,
        ),
        Name::Import => report(
            "import",
            &import::measure(agent, manager, dockerd?, rounds)?,
        ),
        Name::LostHost => report("lost-host", &lost_host::measure(agent, manager, rounds)?),
        Name::SmallVolumes => report(
            "small-volumes",
            &small_volumes::measure(agent, manager, rounds)?,
        ),
        Name::UpdateGap => report("update-gap", &update_gap::measure(agent, manager, rounds)?),
        Name::Backup => report("backup", &backup::measure(agent, manager, rounds)?),
        Name::DryRun => report("dry-run", &dry_run::measure(agent, manager, rounds)?),
        Name::Lookup => report("lookup", &lookup::measure(agent, manager, rounds)?),
        Name::Wake => report("wake", &wake::measure(agent, manager, rounds)?),
        Name::SecretEnv => report("secret-env", &secret_env::measure(agent, manager, rounds)?),
        Name::Volume => report("volume", &volume_move::measure(agent, manager, rounds)?),
        Name::Plan => report("plan", &plan::measure(agent, manager, rounds)?),
        Name::Conntrack => report("conntrack", &conntrack::measure(agent, manager, rounds)?),
        Name::Flows => million_flows::measure(agent, manager)?,
        Name::Cron => report("cron", &cron::measure(&manager, rounds)?),
        Name::Page => report("page", &page::measure(agent, manager, rounds)?),
        Name::Failover => {
            let all = failover::measure(&manager, options.trials)?;
            let met = all.iter().all(failover::Series::is_met);
            (failover::text(&all), failover::json(&all), met)
        }
        Name::NoLoss => {
            let rows = no_loss::measure(agent, manager, dockerd?, rounds)?;
            let met = rows.iter().all(no_loss::Row::is_met);
            (no_loss::text(&rows), no_loss::json(&rows), met)
        }
        Name::Scale => {
            let heartbeat = options.heartbeat.map(std::time::Duration::from_secs);
            let all = scale::measure(&manager, &options.nodes, heartbeat)?;
            let met = all.iter().all(scale::Figure::is_met);
            (scale::text(&all), scale::json(&all), met)
        }
    })
}

fn against_binaries(
    options: &Options,
    agent: &Path,
    manager: &Path,
) -> anyhow::Result<(String, String, bool)> {
    if matches!(options.name, Name::Scale) {
        let heartbeat = options.heartbeat.map(std::time::Duration::from_secs);
        let managers = [&options.manager, manager];
        let rows = scale::compare(managers, &options.nodes, heartbeat, options.rounds)?;
        return Ok(report("scale-against", &rows));
    }

    let ours = (options.agent.clone(), options.manager.clone());
    let builds = [ours, (agent.into(), manager.into())];
    if matches!(options.name, Name::Volume) {
        let rows = volume_baseline::compare(&builds, options.rounds)?;
        return Ok(report("volume-against", &rows));
    }

    if matches!(options.name, Name::DryRun) {
        let rows = dry_run::compare(builds, options.rounds)?;
        return Ok(report("dry-run-against", &rows));
    }

    let is_overlay = matches!(options.name, Name::Overlay);
    anyhow::ensure!(
        is_overlay,
        "only overlay, scale, volume and dry-run take --baseline-agent"
    );
    let rows = baseline::measure(&builds, options.rounds)?;
    Ok(report("overlay-against", &rows))
}

fn against_objects(options: &Options) -> anyhow::Result<(String, String, bool)> {
    let objects = options
        .baseline_object
        .iter()
        .map(|file| Object::read(file));
    let objects = objects.collect::<anyhow::Result<Vec<_>>>()?;
    let (other, rounds) = (options.other.as_deref(), options.rounds);
    if matches!(options.name, Name::Xdp) {
        return Ok(report(
            "xdp-against",
            &xdp::compare(&objects, other, rounds)?,
        ));
    }
    let is_programs = matches!(options.name, Name::Programs);
    anyhow::ensure!(is_programs, "only programs and xdp take --baseline-object");
    Ok(report(
        "programs-against",
        &programs::compare(&objects, rounds)?,
    ))
}

fn whole_data_path(options: &Options, dockerd: &Path) -> anyhow::Result<Vec<table::Row>> {
    let (agent, manager, rounds) = (&options.agent, &options.manager, options.rounds);
    let mut rows = overlay::measure(agent.clone(), manager.clone(), rounds)?;
    rows.extend(load_balancing::measure(
        agent.clone(),
        manager.clone(),
        rounds,
    )?);
    rows.extend(families::measure(agent.clone(), manager.clone(), rounds)?);
    rows.extend(programs::measure(rounds)?);
    rows.extend(xdp::measure(options.other.as_deref(), rounds)?);
    rows.extend(memory::measure(agent.clone(), manager.clone())?);
    rows.extend(docker::measure(
        agent.clone(),
        manager.clone(),
        dockerd,
        rounds,
    )?);
    Ok(rows)
}

/// Rows as a table and as JSON, and whether all targets are met.
fn report(bench: &str, rows: &[table::Row]) -> (String, String, bool) {
    let met = rows.iter().all(table::Row::is_met);
    (table::text(rows), table::json(bench, rows), met)
}

/// Everything measured, and what it starts, shares one core: between idle cores of a virtual
/// machine the wake-up of a sleeping core costs five times what any of the paths does, and hides
/// their difference.
fn stay_on_one_core() -> anyhow::Result<()> {
    let mut cores = CpuSet::new();
    cores.set(0)?;
    sched_setaffinity(Pid::this(), &cores)?;
    Ok(())
}
