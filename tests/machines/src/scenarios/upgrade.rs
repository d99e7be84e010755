//! The package takes over a swarm under load: from the last release, and from the tarball of 0.2.0.

use std::{fs, path::Path, process::Command};

use swarm_testkit::netns;

use super::{host, install};
use crate::{load::Load, machine::Machine, report::Aborted, run::Run, swarm::Swarm};

/// The git tree of the release.
const SOURCE: &str = include_str!("../../../releases/0.2.0/source");
/// An option that the operator has set before the upgrade.
const OPTION: &str = "SWARM_IMAGE_KEEP_DAYS=30";
/// The installation of 0.2.0, whose unit does not wait for the API.
const INSTALL: &str = "install swarm-agent swarm-manager /usr/local/bin/
    install -m 644 swarm-agent.service /etc/systemd/system/
    systemctl daemon-reload
    systemctl enable --now swarm-agent";

/// Two machines with the files of the tarball.
pub(super) fn with_tarball(run: &Run) -> anyhow::Result<Swarm> {
    let mut git = Command::new("git");
    git.args(["-C", env!("CARGO_MANIFEST_DIR"), "show"]);
    git.arg(format!("{}:xtask/dist/swarm-agent.service", SOURCE.trim()));
    let unit = run.lab.directory().join("swarm-agent.service");
    fs::write(&unit, netns::run(&mut git)?)?;
    let files: [&Path; 3] = [
        &run.options.tarball_agent,
        &run.options.tarball_manager,
        &unit,
    ];
    Swarm::create(run, 8, &files)
}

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

pub(super) fn from_tarball(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    let report = &run.report;
    report.step("0.2.0 is installed as its tarball says", || {
        let install = format!("echo {OPTION} >/etc/default/swarm-agent\n{INSTALL}");
        swarm.both(|machine| machine.sh(&install))?;
        run.until("the API", || {
            swarm.both(|machine| machine.sh("swarm-manager info"))
        })
    })?;
    install::form_swarm(run, swarm)?;
    report.step("the manager's state belongs to nobody", || {
        swarm
            .manager
            .prints("stat -c %U /var/lib/swarm/manager", "nobody")
    })?;
    under_load(
        run,
        swarm,
        &[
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
