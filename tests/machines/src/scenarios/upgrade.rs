//! The package takes over a swarm of the last release under load.

use super::{host, install};
use crate::{load::Load, machine::Machine, report::Aborted, run::Run, swarm::Swarm};

/// An option that the operator has set before the upgrade.
const OPTION: &str = "SWARM_IMAGE_KEEP_DAYS=30";

/// Upgrades the worker, takes it back, and then upgrades both machines.
pub(super) fn from_package(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    let name = run.options.previous_deb.file_name().unwrap_or_default();
    let previous = |machine: &Machine| {
        machine
            .sh(&format!(
                "apt install --allow-downgrades ./{}",
                name.display()
            ))
            .map(drop)
    };
    run.report
        .step("the last release is installed, and gets an option", || {
            swarm.both(previous)?;
            // dpkg stops for a question if a file that the operator has edited changes in the package.
            swarm.both(|machine| machine.sh(&format!("echo {OPTION} >>/etc/default/swarm-agent")))
        })?;
    install::form_swarm(run, swarm)?;
    under_load(
        run,
        swarm,
        &[
            ("the package", &swarm.worker, &install::package),
            ("the last release", &swarm.worker, &previous),
            ("the package", &swarm.manager, &install::package),
            ("the package", &swarm.worker, &install::package),
        ],
    )
}

/// A package's name in the report, its machine, and the function that installs it.
type Installation<'a> = (
    &'a str,
    &'a Machine,
    &'a dyn Fn(&Machine) -> anyhow::Result<()>,
);

fn under_load(run: &Run, swarm: &Swarm, steps: &[Installation<'_>]) -> Result<(), Aborted> {
    let report = &run.report;
    let tasks = report.step("the tasks run", || swarm.processes())?;
    let loads = [&swarm.manager, &swarm.worker].map(|machine| Load::start(run, machine));
    let upgraded = steps.iter().try_for_each(|(what, machine, install)| {
        report.step(&format!("apt installs {what} on {}", machine.name), || {
            install(machine)?;
            swarm.until_converged(run, 2)
        })
    });
    for load in loads {
        load.check(run);
    }
    upgraded?;
    report.check("no task was touched", || swarm.has_processes(&tasks));
    check_takeover(run, swarm);
    install::update(run, swarm);
    Ok(())
}

fn check_takeover(run: &Run, swarm: &Swarm) {
    const AGENT: &str = "/proc/$(systemctl show --value -p MainPID swarm-agent)";
    let report = &run.report;
    report.check("the package's agent runs, from the package's unit", || {
        let script = format!("readlink {AGENT}/exe; systemctl show --value -p Type swarm-agent");
        swarm.both_print(&script, "/usr/bin/swarm-agent\nnotify")
    });
    report.check("the shell finds the package's command", || {
        swarm.both_print(
            "realpath $(command -v swarm-manager)",
            "/usr/bin/swarm-manager",
        )
    });
    report.check("the package's manager runs", || {
        let script = "readlink /proc/$(pgrep -ox swarm-manager)/exe";
        swarm.manager.prints(script, "/usr/bin/swarm-manager")
    });
    report.check("the operator's options still apply", || {
        swarm.both_print(
            &format!("tr '\\0' '\\n' <{AGENT}/environ | grep -x {OPTION}"),
            OPTION,
        )
    });
    host::check_manager(run, swarm);
}
