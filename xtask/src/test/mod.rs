//! `cargo xtask test`: every kind of test with the rights it needs, then the time of each kind, the
//! slowest tests and a closing count. A kind that cannot run is a failure, not a skip.

mod binaries;
mod containerd;
pub(crate) mod kernels;
mod lint;
mod machines;
mod report;

use std::thread;

use clap::{Args, ValueEnum};

use self::{
    binaries::{Concurrency, TestBinary},
    report::{Count, Report},
};
use crate::{
    build::{self, Binaries, Compiler, previous_release, rustc_wrapper},
    dist, ebpf,
    phase::phase,
    process, setup,
    verify::arm64,
};

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Kinds to run; all when none is named
    #[arg(value_enum)]
    kinds: Vec<Kind>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// Every test of the crates themselves
    Unit,
    /// Whole hosts in network namespaces with real packets
    Netns,
    /// Packets through the eBPF programs by BPF_PROG_TEST_RUN
    Bpf,
    /// Formatting, lints, documentation
    Lint,
    /// Whole clusters of managers on virtual time, with faults by seed
    Sim,
    /// The eBPF programs and encryption under other kernels, emulated; only when named
    Kernels,
    /// The package on emulated Debian machines, through reboots and power cuts; only when named
    Machines,
    /// The executor with the containerd of Debian's other suites; only when named
    Containerd,
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Unit => "unit",
            Self::Netns => "netns",
            Self::Bpf => "bpf",
            Self::Lint => "lint",
            Self::Sim => "sim",
            Self::Kernels => "kernels",
            Self::Machines => "machines",
            Self::Containerd => "containerd",
        }
    }

    /// The crates whose test binaries are of this kind, as arguments of cargo; none for a kind
    /// without binaries.
    const fn selection(self) -> &'static [&'static str] {
        match self {
            Self::Lint | Self::Machines => &[],
            Self::Unit => &[
                "--workspace",
                "--exclude=swarm-testkit",
                "--exclude=swarm-tests-bpf",
                "--exclude=swarm-tests-netns",
                "--exclude=swarm-tests-sim",
            ],
            Self::Netns => &["--package=swarm-testkit", "--package=swarm-tests-netns"],
            Self::Bpf => &["--package=swarm-tests-bpf"],
            Self::Sim => &["--package=swarm-tests-sim"],
            Self::Containerd => &["--package=swarm-agent-executor"],
            Self::Kernels => &[
                "--package=swarm-tests-bpf",
                "--package=swarm-agent-encryption",
            ],
        }
    }

    /// Whether it only computes, so that it makes no difference to it how much of the CPUs it gets.
    const fn is_cpu_bound(self) -> bool {
        matches!(self, Self::Lint | Self::Sim)
    }

    fn concurrency(self, in_background: bool) -> Concurrency {
        let cpus = thread::available_parallelism().map_or(1, usize::from);
        let (programs, tests) = match self {
            // These tests wait for other processes most of their time.
            Self::Unit | Self::Containerd => (cpus, 2 * cpus),
            Self::Netns => (1, 2 * cpus),
            // Each test fills a CPU: it loads all eBPF programs, which the kernel verifies.
            Self::Bpf => (cpus, 1),
            // It uses every CPU by itself.
            Self::Sim | Self::Lint | Self::Kernels | Self::Machines => (1, 1),
        };
        Concurrency {
            programs,
            tests,
            in_background,
        }
    }
}

pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    setup::require_root()?;
    let all = options.kinds.is_empty();
    let wanted = |kind: &&Kind| {
        let is_usual = !matches!(kind, Kind::Kernels | Kind::Machines | Kind::Containerd);
        (all && is_usual) || options.kinds.contains(kind)
    };
    let kinds: Vec<Kind> = Kind::value_variants()
        .iter()
        .filter(wanted)
        .copied()
        .collect();
    let mut report = Report::default();
    report.phase("set-up", setup::run)?;
    let built = report.phase("build", || build_for(&kinds, all))?;
    // The CPU-bound ones use the CPUs while the others wait.
    let (low_priority, others): (Vec<Kind>, Vec<Kind>) =
        kinds.iter().partition(|kind| kind.is_cpu_bound());
    let (built, in_background) = (&built, !others.is_empty());
    thread::scope(|scope| {
        let start = |kind: Kind| (kind, scope.spawn(move || built.test(kind, in_background)));
        let low_priority: Vec<_> = low_priority.into_iter().map(start).collect();
        for kind in others {
            report.kind(kind.name(), || built.test(kind, false))?;
        }
        for (kind, running) in low_priority {
            report.kind(kind.name(), || process::joined(running))?;
        }
        anyhow::Ok(())
    })?;
    report.close()
}

/// What a test run needs, built.
#[derive(Debug)]
struct Built {
    binaries: Binaries,
    /// The test binaries of each kind that has any.
    programs: Vec<(Kind, Vec<TestBinary>)>,
}

impl Built {
    /// Runs the tests of one kind; with `in_background`, they only get what others leave of the
    /// CPUs.
    fn test(&self, kind: Kind, in_background: bool) -> anyhow::Result<Count> {
        if kind == Kind::Lint {
            return lint::run();
        }
        if kind == Kind::Machines {
            return machines::run();
        }
        let mut total = Count::default();
        for (_, programs) in self.programs.iter().filter(|(of, _)| *of == kind) {
            total.add(if kind == Kind::Kernels {
                kernels::run(programs)?
            } else if kind == Kind::Containerd {
                containerd::run(programs, &kind.concurrency(in_background), &self.binaries)?
            } else {
                binaries::run(programs, &kind.concurrency(in_background), &self.binaries)?
            });
        }
        Ok(total)
    }
}

/// Builds the binaries and the tests.
fn build_for(kinds: &[Kind], all: bool) -> anyhow::Result<Built> {
    if kinds.contains(&Kind::Netns) || kinds.contains(&Kind::Machines) {
        // First: both builds leave their binaries in the same place.
        previous_release::build()?;
    }
    phase("eBPF object", ebpf::build)?;
    if all {
        // At once, which keeps every CPU busy; what follows only lists.
        let mut everything = rustc_wrapper::cargo()?;
        everything.args(["test", "--no-run", "--quiet", "--tests", "--workspace"]);
        phase("binaries and tests", || process::run(&mut everything))?;
    }
    let binaries = build::binaries(Compiler::OfTests, &[])?;
    if kinds.contains(&Kind::Unit) || kinds.contains(&Kind::Netns) {
        phase("packages", || dist::for_tests(&binaries))?;
    }
    if kinds.contains(&Kind::Lint) {
        // Now: the lints run beside tests, which must not see packages being installed.
        arm64::install()?;
    }
    let with_programs = kinds.iter().filter(|kind| !kind.selection().is_empty());
    let programs = with_programs.map(|kind| {
        let programs = binaries::build(kind.selection(), all)?;
        Ok((*kind, programs))
    });
    Ok(Built {
        binaries,
        programs: programs.collect::<anyhow::Result<_>>()?,
    })
}
