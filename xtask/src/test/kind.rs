//! The kinds of tests: which crates have them, which of their tests are meant, and what they need.

use clap::ValueEnum;

use crate::setup::Need;

/// The crates that [`Kind::Main`] does not build.
const NOT_MAIN: [&str; 5] = [
    "swarm-tests-bench",
    "swarm-tests-fuzz",
    "swarm-tests-machines",
    "swarm-tests-packages",
    "swarm-tests-soak",
];
const NETNS: [&str; 2] = ["swarm-testkit", "swarm-tests-netns"];
const BPF: &str = "swarm-tests-bpf";
const SIM: &str = "swarm-tests-sim";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// unit, bpf, sim, and the walkthrough with the main paths on whole hosts
    Main,
    /// What CI adds to main: the rest of netns, third-party programs, the upgrade, packages, lints
    Full,
    /// The tests of the crates and of the web page, and packets through the programs on the host
    Unit,
    /// All tests on whole hosts in network namespaces
    Netns,
    /// Packets through the eBPF programs in the kernel
    Bpf,
    /// Whole clusters of managers on virtual time, with faults by seed
    Sim,
    /// The checks of `cargo xtask verify`
    Lint,
    /// The eBPF programs and encryption under other kernels, emulated; nightly
    Kernels,
    /// The package on emulated Debian machines, through reboots and power cuts; nightly
    Machines,
    /// The executor with the containerd of Debian's other suites; nightly
    Containerd,
}

impl Kind {
    /// Whether the test binaries of a crate are built for it.
    pub(super) fn builds(self, name: &str) -> bool {
        match self {
            Self::Main => !NOT_MAIN.contains(&name),
            Self::Full => true,
            Self::Unit => {
                Self::Main.builds(name) && !NETNS.contains(&name) && ![BPF, SIM].contains(&name)
            }
            Self::Netns => NETNS.contains(&name),
            Self::Bpf => name == BPF,
            Self::Sim => name == SIM,
            Self::Kernels => [BPF, "swarm-agent-encryption"].contains(&name),
            Self::Containerd => name == "swarm-agent-executor",
            Self::Lint | Self::Machines => false,
        }
    }

    /// nextest's filterset among those binaries. `full` is the complement of `main`, so every test
    /// is in one of them.
    pub(super) fn filter(self) -> String {
        let unbuilt = NOT_MAIN.map(|name| format!("package(={name})")).join(" | ");
        match self {
            Self::Main => "default()".to_owned(),
            Self::Full => format!("not default() | {unbuilt}"),
            Self::Containerd => "kind(test)".to_owned(),
            Self::Unit
            | Self::Netns
            | Self::Bpf
            | Self::Sim
            | Self::Lint
            | Self::Kernels
            | Self::Machines => "all()".to_owned(),
        }
    }

    pub(super) const fn needs(self) -> &'static [Need] {
        match self {
            Self::Sim => &[Need::Nextest],
            Self::Lint => &[Need::Lint, Need::Page],
            Self::Main | Self::Unit => &[Need::Nextest, Need::Lab, Need::Test, Need::Page],
            Self::Bpf | Self::Kernels | Self::Containerd => &[Need::Nextest, Need::Lab, Need::Test],
            Self::Netns | Self::Machines => &[
                Need::Nextest,
                Need::Lab,
                Need::Test,
                Need::ThirdParty,
                Need::Dist,
                Need::Page,
                Need::Browser,
            ],
            Self::Full => &[
                Need::Nextest,
                Need::Lab,
                Need::Test,
                Need::ThirdParty,
                Need::Dist,
                Need::Page,
                Need::Browser,
                Need::Lint,
            ],
        }
    }

    /// Whether it runs the previous release and the packages.
    pub(super) const fn has_releases(self) -> bool {
        matches!(self, Self::Full | Self::Netns)
    }
}
