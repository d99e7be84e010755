//! The only manager is lost, and its backup is restored on a new machine with another address.

use std::{mem, path::Path};

use anyhow::{Context as _, ensure};

use super::{application, host, install};
use crate::{
    machine::Machine,
    report::{Aborted, note},
    run::Run,
    swarm::{MANUAL_TASKS, Swarm, processes},
};

/// What must be the same after the restore.
const OBJECTS: &str = "swarm-manager service ls -q | sort; swarm-manager secret ls -q
    swarm-manager network ls -q --filter driver=overlay | sort";

pub(super) fn run(run: &Run, swarm: &mut Swarm) -> Result<(), Aborted> {
    let report = &run.report;
    let (backup, key) = (
        run.lab.directory().join("backup"),
        run.lab.directory().join("key"),
    );
    let (objects, token, tasks) = report.step("the running manager writes a backup", || {
        swarm
            .manager
            .sh("echo content | swarm-manager secret create kept -")?;
        take(&swarm.manager, &backup, &key)?;
        Ok((
            swarm.manager.sh(OBJECTS)?,
            swarm.worker_token()?,
            processes(&swarm.worker)?,
        ))
    })?;
    let lost = report.step("the manager is lost, and a new machine boots", || {
        swarm.manager.cut_power()?;
        let lost = mem::replace(
            &mut swarm.manager,
            Machine::create(run, 3, &[&backup, &key])?,
        );
        swarm.boot()?;
        Ok(lost.name)
    })?;
    restore(run, &swarm.manager)?;
    report.check("services, secrets and networks are back", || {
        swarm.manager.prints(OBJECTS, &objects)
    });
    host::check_manager(run, swarm);
    rejoin(run, swarm, &token, &lost)?;
    report.check("the worker's tasks went on", || {
        let now = processes(&swarm.worker)?;
        ensure!(now == tasks, "before:\n{tasks}\nnow:\n{now}");
        Ok(())
    });
    report.check("the application works", || application::visits(run, swarm));
    Ok(())
}

/// Makes a backup, and fetches it and the key that the command prints.
fn take(manager: &Machine, backup: &Path, key: &Path) -> anyhow::Result<()> {
    let output = manager.sh("swarm-manager backup --output backup 2>&1")?;
    let printed = output
        .split_whitespace()
        .find(|word| word.starts_with("SWMKEY-1-"));
    std::fs::write(
        key,
        format!(
            "{}\n",
            printed.with_context(|| format!("no key in {output:?}"))?
        ),
    )?;
    manager.download("backup", backup)
}

fn restore(run: &Run, manager: &Machine) -> Result<(), Aborted> {
    let report = &run.report;
    report.step("apt installs the package", || install::package(manager))?;
    let restore = format!(
        "swarm-manager restore --key-file key --advertise-addr {}",
        manager.address
    );
    report.check("a damaged backup is refused and changes nothing", || {
        note(&manager.sh(&format!(
            "head -c -100 backup >damaged; ! {restore} damaged 2>&1"
        ))?);
        manager.prints(
            "swarm-manager info --format '{{.Swarm.LocalNodeState}}'",
            "inactive",
        )
    });
    report.step("the backup is restored", || {
        note(&manager.sh(&format!("{restore} backup 2>&1"))?);
        Ok(())
    })
}

fn rejoin(run: &Run, swarm: &Swarm, token: &str, lost: &str) -> Result<(), Aborted> {
    run.report
        .step("the worker joins the new address, without leaving", || {
            swarm.join(run, token)
        })?;
    run.report
        .step("the lost node is removed, and all tasks run again", || {
            swarm.manager.sh(&format!(
                "if swarm-manager node inspect {lost} >/dev/null 2>&1; then
                swarm-manager node rm --force {lost}
            fi"
            ))?;
            swarm.until_converged(run, MANUAL_TASKS)
        })
}
