//! The scenarios and their order. All but the upgrade and the import share two machines, to save
//! boots.

mod apparmor;
mod application;
mod backup;
mod cgroups;
mod drivers;
mod hook;
mod host;
mod import;
mod install;
mod ipsec;
mod ipvlan;
mod power;
mod removal;
mod upgrade;
mod uplink;

use anyhow::Context as _;
use clap::ValueEnum;

use crate::{report::Aborted, run::Run, swarm::Swarm};

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// The commands of the manual; also runs before the other scenarios on its machines
    Install,
    /// The web application and its database through both machines, with tc and with XDP
    Application,
    /// Users, sockets, confinement, cgroups, networkd, journal, and a restart of the agents
    Host,
    /// The application under IPsec policies between the machines, with real ESP
    Ipsec,
    /// Tasks and containers on ipvlan networks, in the modes l2, l3 and l3s
    Ipvlan,
    /// A reboot of the worker under load
    Reboot,
    /// A power-off and boot of the only manager under load
    PowerOff,
    /// A power cut of both machines just after a task's start
    PowerCut,
    /// tc and XDP on the drivers igb, vmxnet3 and `virtio_net`; a bond and a VLAN
    Drivers,
    /// A backup, restored on a new machine with another address
    Backup,
    /// Removal of the package, then of everything
    Removal,
    /// From the last release's package under load, with one downgrade, on new machines
    Upgrade,
    /// From a swarm of Docker to ours and back, on new machines
    Import,
}

impl Scenario {
    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    const fn has_own_machines(self) -> bool {
        matches!(self, Self::Upgrade | Self::Import)
    }

    fn is_selected(self, selected: &[Self]) -> bool {
        let is_needed = self == Self::Install && selected.iter().any(|one| !one.has_own_machines());
        selected.is_empty() || selected.contains(&self) || is_needed
    }
}

/// What one scenario leaves to the next.
#[derive(Debug, Default)]
struct State {
    swarm: Option<Swarm>,
    /// The swarm did not converge; waiting for it again would only cost time.
    is_broken: bool,
}

pub(crate) fn run_selected(run: &Run) {
    let mut state = State::default();
    let all = Scenario::value_variants().iter();
    for scenario in all.filter(|scenario| scenario.is_selected(&run.options.scenarios)) {
        let name = scenario.name();
        let was_broken = state.is_broken && !scenario.has_own_machines();
        let passed = run.report.scenario(&name, || state.play(run, *scenario));
        if let Some(swarm) = state.swarm.as_ref().filter(|_| !passed && !was_broken) {
            swarm.dump(run, &name);
        }
        if run.options.fail_fast && run.report.has_failures() {
            return;
        }
    }
}

impl State {
    fn play(&mut self, run: &Run, scenario: Scenario) -> Result<(), Aborted> {
        match scenario {
            Scenario::Install => {
                let swarm = self.replace(run, || Swarm::create(run, 1, &[]))?;
                install::run(run, swarm)
            }
            Scenario::Application => application::run(run, self.converged(run)?),
            Scenario::Host => host::run(run, self.converged(run)?),
            Scenario::Ipsec => ipsec::run(run, self.converged(run)?),
            Scenario::Ipvlan => ipvlan::run(run, self.converged(run)?),
            Scenario::Reboot => power::reboot_worker(run, self.converged(run)?),
            Scenario::PowerOff => power::power_off_manager(run, self.converged(run)?),
            Scenario::PowerCut => power::cut(run, self.converged(run)?),
            Scenario::Drivers => drivers::run(run, self.converged(run)?),
            Scenario::Backup => backup::run(run, self.converged(run)?),
            Scenario::Removal => removal::run(run, self.booted(run)?),
            Scenario::Upgrade => {
                let create = || Swarm::create(run, 4, &[&run.options.previous_deb]);
                upgrade::from_package(run, self.replace(run, create)?)
            }
            Scenario::Import => import::run(run, self.replace(run, || Swarm::create(run, 6, &[]))?),
        }
    }

    /// Boots new machines in the place of the present ones.
    fn replace(
        &mut self,
        run: &Run,
        create: impl FnOnce() -> anyhow::Result<Swarm>,
    ) -> Result<&mut Swarm, Aborted> {
        run.report.step("two new machines boot", || {
            if let Some(mut old) = self.swarm.take() {
                old.cut_power()?;
            }
            let swarm = self.swarm.insert(create()?);
            swarm.boot()?;
            Ok(swarm)
        })
    }

    fn booted(&mut self, run: &Run) -> Result<&mut Swarm, Aborted> {
        run.report.step("the machines are up", || {
            let swarm = self.swarm.as_mut().context("there are none")?;
            swarm.boot()?;
            Ok(swarm)
        })
    }

    fn converged(&mut self, run: &Run) -> Result<&mut Swarm, Aborted> {
        run.report
            .step("the manual's services run, and no others", || {
                let swarm = self.swarm.as_mut().filter(|_| !self.is_broken);
                let swarm = swarm.context("an earlier scenario has left no working swarm")?;
                swarm.reset(run).inspect_err(|_| self.is_broken = true)?;
                Ok(swarm)
            })
    }
}
