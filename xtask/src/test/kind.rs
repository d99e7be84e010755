//! The kinds of tests: which crates have them, which of their tests are meant, and what they need.
//!
//! `main`, `gate` and the parts of `full` are the tiers, and every test is in exactly one of them.
//! The other kinds select tests by subject, across the tiers.

use clap::ValueEnum;

use super::gate;
use crate::{crates, setup::Need};

/// The crates that [`Kind::Gate`] does not build, beside [`PACKAGES`].
const NOT_GATE: [&str; 4] = [
    "swarm-tests-bench",
    "swarm-tests-fuzz",
    "swarm-tests-machines",
    "swarm-tests-soak",
];
const PACKAGES: &str = "swarm-tests-packages";
const HOSTS: &str = "swarm-tests-netns";
const TESTKIT: &str = "swarm-testkit";
const BPF: &str = "swarm-tests-bpf";
const SIM: &str = "swarm-tests-sim";
/// The crates of which [`Kind::Main`] runs all tests. Each further one costs a first run its build.
const MAIN: [&str; 3] = ["swarm-agent-core", "swarm-manager-core", BPF];
/// The needs of the tests on whole hosts. Those of the packages do without the first.
const EVERYTHING: &[Need] = &[
    Need::Buildkitd,
    Need::Nextest,
    Need::Lab,
    Need::Test,
    Need::NewClient,
    Need::ThirdParty,
    Need::Backups,
    Need::Dist,
    Need::Page,
    Need::Browser,
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Kind {
    /// Both cores, bpf, and the walkthrough on three hosts
    Main,
    /// The rest of unit, 40 seeds of sim, a list of tests on whole hosts, and the gate's budget
    Gate,
    /// The release tier: the next six kinds
    Full,
    /// Part of full: the other tests on whole hosts, with third-party programs and the browser
    FullHosts,
    /// Part of full: the other seeds of sim, its planted bugs, the fuzz targets' seeds
    FullSim,
    /// Part of full: the property tests with a new seed
    FullProperties,
    /// Part of full: the packages in chroots
    FullPackages,
    /// Part of full: rustdoc, and clippy for arm64
    FullLint,
    /// Part of full: packets and a node on arm64, emulated
    Arm64,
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
    /// The kinds that run for it.
    pub(super) fn parts(self) -> Vec<Self> {
        if self != Self::Full {
            return vec![self];
        }
        vec![
            Self::FullHosts,
            Self::FullSim,
            Self::FullProperties,
            Self::FullPackages,
            Self::FullLint,
            Self::Arm64,
        ]
    }

    pub(super) fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_default(|it| it.get_name().to_owned())
    }

    /// Whether the test binaries of a crate are built for it.
    pub(super) fn builds(self, name: &str) -> bool {
        match self {
            Self::Main => MAIN.contains(&name) || name == HOSTS,
            // The gate's budget covers the tests of `main`, too.
            Self::Gate => !NOT_GATE.contains(&name) && name != PACKAGES,
            Self::FullHosts => name == HOSTS,
            Self::FullSim => name != HOSTS && name != PACKAGES,
            Self::FullPackages => name == PACKAGES,
            Self::Unit | Self::FullProperties => {
                Self::Gate.builds(name) && ![HOSTS, TESTKIT, BPF, SIM].contains(&name)
            }
            Self::Netns => [HOSTS, TESTKIT].contains(&name),
            Self::Bpf => name == BPF,
            Self::Sim => name == SIM,
            Self::Kernels => [BPF, "swarm-agent-encryption"].contains(&name),
            Self::Containerd => name == "swarm-agent-executor",
            Self::Full | Self::FullLint | Self::Arm64 | Self::Lint | Self::Machines => false,
        }
    }

    /// nextest's filterset among those binaries. `default()` is in `.config/nextest.toml`.
    pub(super) fn filter(self) -> anyhow::Result<String> {
        let unbuilt = NOT_GATE.map(|name| format!("package(={name})")).join(" | ");
        let main = MAIN.map(|name| format!("package(={name})")).join(" | ");
        let main =
            format!("({main}) & default() | package(={HOSTS}) & test(/^cli::walkthrough::/)");
        Ok(match self {
            Self::Main => main,
            Self::Gate => format!("default() & not ({main}) | {}", gate::filter()?),
            Self::FullHosts => format!("not default() & not ({})", gate::filter()?),
            Self::FullSim => format!("not default() | {unbuilt}"),
            Self::FullProperties => property_tests()?,
            Self::Containerd => "kind(test)".to_owned(),
            Self::Full
            | Self::FullPackages
            | Self::FullLint
            | Self::Arm64
            | Self::Unit
            | Self::Netns
            | Self::Bpf
            | Self::Sim
            | Self::Lint
            | Self::Kernels
            | Self::Machines => "all()".to_owned(),
        })
    }

    pub(super) const fn needs(self) -> &'static [Need] {
        match self {
            Self::Full => &[],
            Self::Sim => &[Need::Nextest],
            Self::Lint => &[Need::Lint, Need::Page],
            Self::FullLint => &[Need::Arm64],
            Self::Arm64 => &[Need::Arm64, Need::Lab, Need::Dist, Need::Page],
            Self::Gate => &[
                Need::Nextest,
                Need::Lab,
                Need::Test,
                Need::Page,
                Need::NewClient,
                Need::Backups,
            ],
            Self::Unit => &[Need::Nextest, Need::Lab, Need::Test, Need::Page],
            Self::Main
            | Self::FullSim
            | Self::FullProperties
            | Self::Bpf
            | Self::Kernels
            | Self::Containerd => &[Need::Nextest, Need::Lab, Need::Test],
            Self::FullHosts | Self::Netns => EVERYTHING,
            Self::FullPackages | Self::Machines => EVERYTHING.split_at(1).1,
        }
    }

    /// Whether it runs the agent and the manager.
    pub(super) fn has_binaries(self) -> bool {
        self.builds(HOSTS) || self.builds(PACKAGES)
    }

    /// Whether it runs the previous release.
    pub(super) const fn has_upgrade(self) -> bool {
        matches!(self, Self::Gate | Self::FullHosts | Self::Netns)
    }

    /// Whether it runs [`super::OLD_RELEASES`].
    pub(super) const fn has_old_releases(self) -> bool {
        matches!(self, Self::FullHosts | Self::Netns)
    }

    /// Whether it uses the packages or the agent's image.
    pub(super) const fn has_packages(self) -> bool {
        matches!(self, Self::FullHosts | Self::FullPackages | Self::Netns)
    }
}

/// The filterset of the crates that use proptest. A test's name does not show whether it does.
fn property_tests() -> anyhow::Result<String> {
    let metadata = crates::metadata(&["--no-deps"])?;
    let users = crates::items(&metadata["packages"]).filter(|package| {
        crates::items(&package["dependencies"]).any(|it| it["name"] == "proptest")
    });
    let users = users.map(|package| format!("package(={})", crates::text(&package["name"])));
    Ok(users.collect::<Vec<_>>().join(" | "))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `main` and `gate` take their tests from a crate, and this part takes the rest.
    #[test]
    fn exactly_one_part_of_the_release_tier_completes_each_crate() {
        let parts = [Kind::FullHosts, Kind::FullSim, Kind::FullPackages];
        for name in [HOSTS, TESTKIT, BPF, SIM, PACKAGES, NOT_GATE[0], "swarm-new"] {
            let building = parts.iter().filter(|part| part.builds(name));
            assert_eq!(building.count(), 1, "{name}");
        }
    }
}
