//! Machines that go down: in order, under load through the other one, and by a power cut.

use std::time::{Duration, Instant};

use anyhow::ensure;

use super::application;
use crate::{
    load::Load,
    machine::Machine,
    report::{Aborted, note},
    run::Run,
    swarm::{MANUAL_TASKS, Swarm},
};

/// The grace period of the task that ignores SIGTERM.
const GRACE: Duration = Duration::from_secs(12);
/// What a shutdown may take besides: well below the 90 s after which systemd kills what is left.
const OVERHEAD: Duration = Duration::from_secs(50);
/// Prints the file of the service `keeper`.
const STARTS: &str = "find /var/lib/swarm/containers/volumes -name starts -exec cat {} +";

pub(super) fn reboot_worker(run: &Run, swarm: &mut Swarm) -> Result<(), Aborted> {
    start_witnesses(run, swarm, "worker")?;
    let load = Load::start(run, &swarm.manager);
    shut_down_and_boot(run, &mut swarm.worker, "reboot")?;
    check_return(run, swarm, load)
}

pub(super) fn power_off_manager(run: &Run, swarm: &mut Swarm) -> Result<(), Aborted> {
    start_witnesses(run, swarm, "manager")?;
    let load = Load::start(run, &swarm.worker);
    shut_down_and_boot(run, &mut swarm.manager, "poweroff")?;
    check_return(run, swarm, load)
}

/// Starts the tasks that show how a machine stops them.
fn start_witnesses(run: &Run, swarm: &Swarm, role: &str) -> Result<(), Aborted> {
    run.report.step(
        "one task with SIGQUIT and one that ignores SIGTERM start",
        || {
            let place = format!("--constraint node.role=={role}");
            let flags = format!(
                "--name graceful {place} --stop-signal SIGQUIT --stop-grace-period 30s \
             --mount type=bind,source=/var/tmp,target=/out"
            );
            let command = format!("/bin/graceful http://{}/v2/", run.lab.registry());
            swarm.create_service(&flags, &command)?;
            let flags = format!(
                "--name stubborn {place} --stop-grace-period {}s",
                GRACE.as_secs()
            );
            swarm.create_service(&flags, "sleep 100000")?;
            swarm.until_converged(run, MANUAL_TASKS + 2)
        },
    )
}

fn shut_down_and_boot(run: &Run, machine: &mut Machine, verb: &str) -> Result<(), Aborted> {
    run.report.check(
        &format!("{verb} waits for the grace period, and no longer"),
        || {
            let start = Instant::now();
            machine.shut_down(verb)?;
            let took = start.elapsed();
            note(&format!(
                "{verb} took {took:.1?}, with a grace period of {GRACE:?}"
            ));
            ensure!(
                (GRACE..GRACE + OVERHEAD).contains(&took),
                "it took {took:.1?}"
            );
            Ok(())
        },
    );
    run.report.step(&format!("{} boots", machine.name), || {
        machine.power_on()?;
        machine.until_up()
    })?;
    run.report.check(
        "the task got its own signal, and cleaned up over the network",
        || machine.prints("cat /var/tmp/graceful", "QUIT\ncleaned up"),
    );
    Ok(())
}

fn check_return(run: &Run, swarm: &Swarm, load: Load) -> Result<(), Aborted> {
    let returned = run.report.step("all tasks run again", || {
        swarm.until_converged(run, MANUAL_TASKS + 2)
    });
    load.check(run);
    returned?;
    run.report.check("the stopped tasks were reported", || {
        let tasks = swarm
            .manager
            .sh("swarm-manager service ps --no-trunc graceful stubborn")?;
        note(&tasks);
        ensure!(!tasks.contains("vanished"), "a task has vanished");
        Ok(())
    });
    run.report
        .check("the application works", || application::visits(run, swarm));
    Ok(())
}

pub(super) fn cut(run: &Run, swarm: &mut Swarm) -> Result<(), Aborted> {
    let report = &run.report;
    let (starts, visits) = report.step("volumes and the database get data", || {
        let flags = "--name keeper --mode global --mount type=volume,source=kept,target=/data";
        swarm.create_service(flags, "/bin/keeper")?;
        swarm.until_tasks(run, MANUAL_TASKS + 2)?;
        let written = format!("{STARTS} | grep .; sync");
        let starts = run.until("the files", || swarm.both(|machine| machine.sh(&written)))?;
        // After the sync: only PostgreSQL's own fsync keeps this visit.
        Ok((starts, swarm.set_up_application(run)?))
    })?;
    report.step(
        "a task starts on each machine, and the power is cut",
        || {
            swarm.create_service(
                "--name fresh --mode global --stop-grace-period 1s",
                "sleep 100000",
            )?;
            swarm.until_tasks(run, MANUAL_TASKS + 4)?;
            swarm.both(|machine| machine.sh("echo written >unsynced"))?;
            swarm.cut_power()
        },
    )?;
    report.step("both machines boot", || swarm.boot())?;
    report.check("the cut has lost the page cache", || {
        swarm.both_print("if [ -e unsynced ]; then cat unsynced; fi", "")
    });
    report.step("all tasks run again", || {
        swarm.until_converged(run, MANUAL_TASKS + 4)
    })?;
    report.check("the agents came up at their first start", || {
        swarm.both_print("systemctl show --value -p NRestarts swarm-agent", "0")
    });
    check_data(run, swarm, &starts, visits);
    Ok(())
}

fn check_data(run: &Run, swarm: &Swarm, starts: &[String; 2], visits: u32) {
    let report = &run.report;
    report.check("the volumes have kept their data", || {
        run.until("a line of the new tasks", || {
            let now = swarm.both(|machine| machine.sh(STARTS))?;
            let has_grown = |(now, old): (&String, &String)| now.starts_with(&format!("{old}\n"));
            ensure!(
                now.iter().zip(starts).all(has_grown),
                "{starts:?} became {now:?}"
            );
            Ok(())
        })
    });
    report.check("the database has kept every visit", || {
        let now = swarm.set_up_application(run)?;
        ensure!(
            now > visits,
            "it had {visits}, and with one more it has {now}"
        );
        Ok(())
    });
}
