//! `cargo xtask bench NAME`: builds ours optimised, then executes the benchmark of that name in
//! `tests/bench`. `cargo xtask bench chart` builds nothing.

use std::{
    env, iter,
    path::{Path, PathBuf},
};

use clap::Args;

use super::{chart, instructions};
use crate::{
    build::{self, Compiler},
    process,
    setup::{self, Need, apt},
};

/// The benchmarks that load the eBPF object themselves, and so can compare it with other files.
const WITH_OBJECTS: [&str; 2] = ["programs", "xdp"];

/// The benchmarks that have dockerd as a peer.
const WITH_DOCKERD: [&str; 6] = [
    "datapath", "docker", "control", "commands", "no-loss", "import",
];

/// The options that mean nothing to `chart`.
const MEASURING: [&str; 10] = [
    "json",
    "rows",
    "rounds",
    "trials",
    "nodes",
    "heartbeat",
    "other",
    "against",
    "debug",
    "incremental",
];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Which benchmark: datapath (the next eight), overlay, families, addresses, programs, xdp, memory, docker, ipvs,
    /// bans, encrypted, loading, probes, failover, raft, control, commands, no-loss, import, volume, lost-host, conntrack,
    /// flows, small-volumes, update-gap, dry-run, secret-env, lookup, wake, backup, scale, cron, page; or chart, which draws docs/performance.svg
    name: String,
    /// The files of earlier runs with --json (chart)
    #[arg(value_name = "FILE", required_if_eq("name", "chart"), conflicts_with_all = MEASURING)]
    files: Vec<PathBuf>,
    /// Also write the rows as JSON, one object per line
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Only these rows: paths, modes or PATH/MODE (ipvs), or groups (commands)
    #[arg(long, value_delimiter = ',')]
    rows: Vec<String>,
    /// Interleaved rounds to take the median of
    #[arg(long, default_value_t = 7)]
    rounds: u32,
    /// Trials per fault (failover)
    #[arg(long, default_value_t = 50)]
    trials: u32,
    /// Numbers of nodes, in ascending order (scale)
    #[arg(long, default_value = "100,300,1000")]
    nodes: String,
    /// The swarm's --dispatcher-heartbeat, instead of the default (scale)
    #[arg(long, value_name = "SECONDS")]
    heartbeat: Option<u64>,
    /// Another XDP program, pinned, that balances packets to 192.0.2.1:8080 (xdp)
    #[arg(long, value_name = "PATH")]
    other: Option<PathBuf>,
    /// Compare with this git revision, or with the two binaries in this directory (overlay, scale,
    /// volume, dry-run); or with this eBPF object, which may be repeated (programs, xdp)
    #[arg(long, value_name = "COMMIT|DIRECTORY|FILE")]
    against: Vec<String>,
    /// Measure binaries built without optimisation, to try the benchmark itself
    #[arg(long)]
    debug: bool,
    /// Measure binaries that are optimised without LTO and rebuild quickly, for experiments
    #[arg(long, conflicts_with = "debug")]
    incremental: bool,
    #[command(flatten)]
    counting: instructions::Options,
}

impl Options {
    const fn compiler(&self) -> Compiler {
        if self.debug {
            Compiler::Plain
        } else if self.incremental {
            Compiler::Incremental
        } else {
            Compiler::Optimising
        }
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    anyhow::ensure!(
        options.name == "ipvs" || options.counting == instructions::Options::default(),
        "only ipvs takes --binaries, --ours and --profile"
    );
    anyhow::ensure!(
        options.rows.is_empty() || ["ipvs", "commands"].contains(&options.name.as_str()),
        "only ipvs and commands take --rows"
    );
    if options.name == "chart" {
        return chart::run(&options.files);
    }
    anyhow::ensure!(
        options.files.is_empty(),
        "only chart reads files: write one with --json FILE"
    );
    check_against(&options.name, &options.against)?;
    let json = options.json.as_deref();
    if options.name == "ipvs" {
        let binaries = counted_binaries(options)?;
        return instructions::run(&options.counting, &options.rows, &binaries, json, "");
    }
    setup::machine::check(build::SIZE_GIB)?;
    setup::run(&[Need::Lab, Need::Test])?;
    if options.name == "backup" {
        setup::run(&[Need::Backups])?;
    }
    // The clients and simulated agents share the CPUs with what they measure, so they are compiled
    // in the same way. `swarm-tests-netns` has the server of `no-loss`.
    let packages = ["swarm-tests-bench", "swarm-tests-netns"];
    let binaries = if options.name == "page" {
        setup::run(&[Need::Page, Need::Browser])?;
        build::with_page(options.compiler(), &packages)?
    } else {
        build::build(options.compiler(), &packages)?
    };
    let program = binaries.agent.with_file_name("swarm-bench");
    if ["datapath", "docker"].contains(&options.name.as_str()) {
        ensure_load_generators()?;
    }
    match options.name.as_str() {
        "datapath" => {
            // A missed target does not keep the other rows from being measured.
            let here = process::run(&mut command(&program, &binaries, options)?);
            let earlier = options.json.as_ref().map(std::fs::read_to_string);
            let earlier = earlier.transpose()?.unwrap_or_default();
            let counted = instructions::run(&options.counting, &[], &binaries, json, &earlier);
            return here.and(counted);
        }
        "commands" => {
            setup::run(&[Need::NewClient])?;
            apt::ensure("rsync", "rsync")?;
        }
        "encrypted" => {
            apt::ensure("wireguard-tools", "wg")?;
            apt::ensure("wireguard-go", "wireguard-go")?;
        }
        _ => {}
    }
    Err(process::exec(&mut command(&program, &binaries, options)?))
}

/// The public tools of `docker`.
fn ensure_load_generators() -> anyhow::Result<()> {
    for tool in ["sockperf", "iperf3", "wrk", "dnsperf"] {
        apt::ensure(tool, tool)?;
    }
    Ok(())
}

/// The binaries of `ipvs`.
fn counted_binaries(options: &Options) -> anyhow::Result<build::Binaries> {
    if let Some(directory) = &options.counting.binaries {
        return existing_binaries("--binaries", directory);
    }
    setup::run(&[])?;
    build::build(options.compiler(), &[])
}

fn command(
    program: &Path,
    binaries: &build::Binaries,
    options: &Options,
) -> anyhow::Result<std::process::Command> {
    let mut bench = process::command(program);
    bench.arg(&options.name).arg("--agent").arg(&binaries.agent);
    bench.arg("--manager").arg(&binaries.manager);
    bench.arg("--rounds").arg(options.rounds.to_string());
    bench.arg("--trials").arg(options.trials.to_string());
    bench.arg("--nodes").arg(&options.nodes);
    if let Some(seconds) = options.heartbeat {
        bench.arg("--heartbeat").arg(seconds.to_string());
    }
    if let Some(path) = &options.other {
        bench.arg("--other").arg(std::path::absolute(path)?);
    }
    if WITH_OBJECTS.contains(&options.name.as_str()) {
        for file in &options.against {
            bench
                .arg("--baseline-object")
                .arg(std::path::absolute(file)?);
        }
    } else if let Some(against) = options.against.first() {
        let baseline = baseline(against, options.compiler())?;
        bench.arg("--baseline-agent").arg(baseline.agent);
        bench.arg("--baseline-manager").arg(baseline.manager);
    }
    if WITH_DOCKERD.contains(&options.name.as_str()) {
        let peer = setup::peer::ensure()?;
        bench.arg("--dockerd").arg(peer.dockerd);
        let usual = process::search_path();
        let directories = iter::once(peer.containerd_directory).chain(env::split_paths(&usual));
        bench.env("PATH", env::join_paths(directories)?);
    }
    for row in &options.rows {
        bench.arg("--rows").arg(row);
    }
    if let Some(file) = &options.json {
        bench.arg("--json").arg(std::path::absolute(file)?);
    }
    Ok(bench)
}

fn check_against(name: &str, against: &[String]) -> anyhow::Result<()> {
    if WITH_OBJECTS.contains(&name) {
        for file in against {
            let is_file = Path::new(file).is_file();
            anyhow::ensure!(
                is_file,
                "--against: {name} takes an eBPF object, and {file} is not a file"
            );
        }
        return Ok(());
    }
    anyhow::ensure!(
        against.is_empty() || ["overlay", "scale", "volume", "dry-run"].contains(&name),
        "the benchmark {name} does not take --against: only overlay, scale, volume, dry-run, programs and xdp do"
    );
    anyhow::ensure!(against.len() <= 1, "{name} takes --against only once");
    Ok(())
}

/// The binaries that `--against` names. A directory takes precedence over a revision of its name.
fn baseline(against: &str, by: Compiler) -> anyhow::Result<build::Binaries> {
    if !Path::new(against).is_dir() {
        return build::commit::build(against, by);
    }
    existing_binaries("--against", Path::new(against))
}

fn existing_binaries(option: &str, directory: &Path) -> anyhow::Result<build::Binaries> {
    let binaries = build::Binaries::in_directory(&std::path::absolute(directory)?);
    for binary in [&binaries.agent, &binaries.manager] {
        let shown = binary.display();
        anyhow::ensure!(binary.is_file(), "{option}: {shown} does not exist");
    }
    Ok(binaries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_benchmark_takes_only_the_baselines_that_it_can_compare_with() {
        let file = concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml");
        for (name, against, refusal) in [
            ("overlay", &["main"][..], ""),
            ("scale", &["main"], ""),
            ("raft", &[], ""),
            ("xdp", &[file, file], ""),
            (
                "overlay",
                &["main", "main"],
                "overlay takes --against only once",
            ),
            (
                "programs",
                &["main"],
                "--against: programs takes an eBPF object, and main is not a file",
            ),
            (
                "datapath",
                &["main"],
                "the benchmark datapath does not take --against: only overlay, scale, volume, dry-run, programs and xdp do",
            ),
        ] {
            let against: Vec<_> = against.iter().copied().map(str::to_owned).collect();
            let error = check_against(name, &against).err();
            assert_eq!(error.map_or_default(|it| it.to_string()), refusal);
        }
    }

    #[test]
    fn a_baseline_that_does_not_exist_is_named() {
        let error = |against| baseline(against, Compiler::Plain).unwrap_err().to_string();
        let directory = env!("CARGO_MANIFEST_DIR");
        let missing = format!("--against: {directory}/swarm-agent does not exist");
        assert_eq!(error(directory), missing);
        assert_eq!(error("--no-such"), "cannot find the git revision --no-such");
    }
}
