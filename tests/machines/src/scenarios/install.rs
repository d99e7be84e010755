//! From two bare machines to a served application, by the commands of the manual.

use std::net::SocketAddr;

use anyhow::ensure;

use crate::{
    load::{self, Load, WEB},
    machine::Machine,
    manual,
    report::{Aborted, note},
    run::Run,
    swarm::{MANUAL_TASKS, Swarm},
};

/// A node is down after half a period of silence, 2.5 s by default. An emulated machine that
/// unpacks an image is silent for longer.
pub(super) const HEARTBEAT: &str = "swarm-manager swarm update --dispatcher-heartbeat 20s";

pub(super) fn run(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    let report = &run.report;
    report.step("apt installs the package and starts it", || {
        swarm.both(package)
    })?;
    report.check("swarm-agent check finds nothing fatal", || {
        let [table, _] = swarm.both_follow("check")?;
        note(&table);
        ensure!(
            table.contains("containerd"),
            "the table does not name containerd"
        );
        Ok(())
    });
    form_swarm(run, swarm)?;
    report.step("the application and its database are created", || {
        swarm.follow("application")?;
        // The later scenarios need the application and its database on different machines.
        let worker = &swarm.worker.name;
        swarm
            .manager
            .sh(&format!("swarm-manager volume move psql {worker}"))?;
        swarm.until_converged(run, MANUAL_TASKS)
    })?;
    report.check("the application reaches its database", || {
        swarm.set_up_application(run).map(drop)
    });
    update(run, swarm);
    Ok(())
}

/// Installs the package. When apt returns, the agent is ready.
pub(super) fn package(machine: &Machine) -> anyhow::Result<()> {
    const UNITS: &str = "swarm-agent.socket swarm-agent.service";
    let install = manual::block("deb")?;
    machine.sh(&format!(
        "{install}
        for unit in {UNITS}; do systemctl is-active $unit; systemctl is-enabled $unit; done
        swarm-manager info"
    ))?;
    Ok(())
}

/// The getting-started page up to the service `web`.
pub(super) fn form_swarm(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    run.report.step("swarm init", || {
        swarm.follow("init")?;
        swarm.manager.sh(HEARTBEAT)
    })?;
    run.report.step("swarm join", || {
        swarm.join(run, &swarm.worker_token()?)?;
        note(&swarm.follow("nodes")?);
        Ok(())
    })?;
    run.report.step("the service is created and served", || {
        swarm.follow("service")?;
        swarm.until_converged(run, 2)
    })?;
    run.report
        .check("the manual's requests get their pages", || {
            let pages = swarm.follow("request")?;
            ensure!(pages.matches("version 1.28").count() == 2, "{pages}");
            Ok(())
        });
    Ok(())
}

/// The rolling update of the getting-started page, under load.
pub(super) fn update(run: &Run, swarm: &Swarm) {
    let load = Load::start(run, &swarm.worker);
    run.report.check("the service is updated", || {
        swarm.follow("update")?;
        let server = SocketAddr::from((swarm.manager.address, WEB));
        for _ in 0..10 {
            let page = run.lab.client().run(|| load::page(server))?;
            ensure!(page.starts_with("version 1.29"), "{page}");
        }
        Ok(())
    });
    load.check(run);
}
