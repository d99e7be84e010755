//! `cargo xtask bench NAME`: builds ours optimised, then executes the benchmark of that name in
//! `tests/bench`.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::{
    build::{self, Compiler},
    process,
    setup::{self, Need, apt},
    test::kernels,
};

/// The parts of `datapath` that run under an emulated kernel, because not every machine's own has
/// what they compare with.
const EMULATED: [&str; 3] = ["ipvs", "flowtable", "netkit"];

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Which benchmark: datapath (the next nine), overlay, families, addresses, programs, xdp, docker, ipvs,
    /// flowtable, netkit, bans, encrypted, failover, raft, control, no-loss, import, scale
    name: String,
    /// Also write the rows as JSON, one object per line
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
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
    /// Compare with this git revision, or with the two binaries in this directory (overlay)
    #[arg(long, value_name = "COMMIT|DIRECTORY")]
    against: Option<String>,
    /// Measure binaries built without optimisation, to try the benchmark itself
    #[arg(long)]
    debug: bool,
}

impl Options {
    const fn compiler(&self) -> Compiler {
        if self.debug {
            Compiler::Plain
        } else {
            Compiler::Optimising
        }
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    refuse_against(&options.name, options.against.as_deref())?;
    setup::machine::check(build::SIZE_GIB)?;
    setup::run(&[Need::Lab, Need::Test])?;
    // The clients and simulated agents share the CPUs with what they measure, so they are compiled
    // in the same way. `swarm-tests-netns` has the server of `no-loss`.
    let binaries = build::build(
        options.compiler(),
        &["swarm-tests-bench", "swarm-tests-netns"],
    )?;
    let program = binaries.agent.with_file_name("swarm-bench");
    if ["datapath", "docker"].contains(&options.name.as_str()) {
        ensure_load_generators()?;
    }
    match options.name.as_str() {
        part if EMULATED.contains(&part) => return emulate(&program, &[part], options, ""),
        "datapath" => {
            // A missed target does not keep the other rows from being measured.
            let here = process::run(&mut command(&program, binaries, options)?);
            let earlier = options.json.as_ref().map(std::fs::read_to_string);
            let earlier = earlier.transpose()?.unwrap_or_default();
            let emulated = emulate(&program, &EMULATED, options, &earlier);
            return here.and(emulated);
        }
        "encrypted" => {
            apt::ensure("wireguard-tools", "wg")?;
            apt::ensure("wireguard-go", "wireguard-go")?;
        }
        _ => {}
    }
    Err(process::exec(&mut command(&program, binaries, options)?))
}

/// The public tools of `docker`.
fn ensure_load_generators() -> anyhow::Result<()> {
    for tool in ["sockperf", "iperf3", "wrk", "dnsperf"] {
        apt::ensure(tool, tool)?;
    }
    Ok(())
}

/// Measures these of [`EMULATED`] in one boot. `earlier` are the rows of JSON that come before
/// theirs.
fn emulate(program: &Path, parts: &[&str], options: &Options, earlier: &str) -> anyhow::Result<()> {
    const START: &str = "under an emulated kernel";
    let ipvsadm = apt::ensure("ipvsadm", "ipvsadm")?;
    let nft = apt::ensure("nftables", "nft")?;
    let tools = format!("{} {}", ipvsadm.display(), nft.display());
    let (program, names, rounds) = (program.display(), parts.join(" "), options.rounds);
    let script = format!(
        "modprobe -a vxlan ip_vs_rr nft_chain_nat nft_nat nft_flow_offload nf_flow_table_inet
        ln -s {tools} /bin/; echo {START}
        for part in {names}; do
            {program} $part --supervised --agent - --manager - --rounds {rounds} --json /dev/console
        done"
    );
    let mut machine = kernels::machine("bookworm-backports")?;
    let text = process::output(
        machine
            .env("HELPERS", format!("{program} {tools}"))
            .env("COMMAND", script),
    )?;
    let (json, rest): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.starts_with('{'));
    // The kernel's messages start with their time in brackets.
    let shown = rest.iter().skip_while(|line| !line.contains(START));
    for line in shown.filter(|line| !line.starts_with('[')) {
        println!("{line}");
    }
    if let Some(file) = &options.json {
        std::fs::write(file, format!("{earlier}{}\n", json.join("\n")))?;
    }
    for part in parts {
        let has_rows = text.contains(&format!(r#""bench":"{part}""#));
        anyhow::ensure!(has_rows, "{part} has measured nothing:\n{text}");
    }
    anyhow::ensure!(!text.contains("MISSED"), "a target was missed");
    Ok(())
}

fn command(
    program: &Path,
    binaries: build::Binaries,
    options: &Options,
) -> anyhow::Result<std::process::Command> {
    let mut bench = process::command(program);
    bench.arg(&options.name).arg("--agent").arg(binaries.agent);
    bench.arg("--manager").arg(binaries.manager);
    bench.arg("--rounds").arg(options.rounds.to_string());
    bench.arg("--trials").arg(options.trials.to_string());
    bench.arg("--nodes").arg(&options.nodes);
    if let Some(seconds) = options.heartbeat {
        bench.arg("--heartbeat").arg(seconds.to_string());
    }
    if let Some(path) = &options.other {
        bench.arg("--other").arg(std::path::absolute(path)?);
    }
    if let Some(against) = &options.against {
        let baseline = baseline(against, options.compiler())?;
        bench.arg("--baseline-agent").arg(baseline.agent);
        bench.arg("--baseline-manager").arg(baseline.manager);
    }
    if ["datapath", "docker", "control", "no-loss", "import"].contains(&options.name.as_str()) {
        bench
            .arg("--dockerd")
            .arg(setup::third_party::ensure_dockerd()?);
    }
    if let Some(file) = &options.json {
        bench.arg("--json").arg(std::path::absolute(file)?);
    }
    Ok(bench)
}

fn refuse_against(name: &str, against: Option<&str>) -> anyhow::Result<()> {
    anyhow::ensure!(
        against.is_none() || name == "overlay",
        "the benchmark {name} does not take --against: only overlay does"
    );
    Ok(())
}

/// The binaries that `--against` names. A directory takes precedence over a revision of its name.
fn baseline(against: &str, by: Compiler) -> anyhow::Result<build::Binaries> {
    if !Path::new(against).is_dir() {
        return build::commit::build(against, by);
    }
    let binaries = build::Binaries::in_directory(&std::path::absolute(against)?);
    for binary in [&binaries.agent, &binaries.manager] {
        let shown = binary.display();
        anyhow::ensure!(binary.is_file(), "--against: {shown} does not exist");
    }
    Ok(binaries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_overlay_benchmark_takes_a_baseline() {
        assert!(refuse_against("overlay", Some("main")).is_ok());
        assert!(refuse_against("raft", None).is_ok());
        assert_eq!(
            refuse_against("datapath", Some("main"))
                .unwrap_err()
                .to_string(),
            "the benchmark datapath does not take --against: only overlay does"
        );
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
