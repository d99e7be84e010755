//! The main job: the web application on the manager and its PostgreSQL on the worker, through the
//! routing mesh of both machines, with each ingress hook.

use anyhow::ensure;

use super::hook::{self, Forwarded, XDP_MODE};
use crate::{
    machine::Machine,
    report::{Aborted, note},
    run::Run,
    swarm::{MANUAL_TASKS, Swarm, visit},
};

pub(super) fn run(run: &Run, swarm: &Swarm) -> Result<(), Aborted> {
    run.report.check(
        "the application and its database are on different machines",
        || {
            let nodes = "for service in drupal psql; do swarm-manager service ps \
            --filter desired-state=running --format '{{.Node}}' $service; done";
            let expected = format!("{}\n{}", swarm.manager.name, swarm.worker.name);
            swarm.manager.prints(nodes, &expected)
        },
    );
    // The default comes last, and stays for the other scenarios.
    for (hook, mode) in [("xdp", "xdp"), ("tc", "")] {
        run.report.step(
            &format!("{hook}: the agents restart with this hook"),
            || {
                swarm.both(|machine| hook::set(machine, hook))?;
                swarm.until_converged(run, MANUAL_TASKS)
            },
        )?;
        run.report
            .check(&format!("{hook}: the NIC has XDP mode {mode:?}"), || {
                run.until("the mode", || swarm.both_print(XDP_MODE, mode))
            });
        run.report.check(
            &format!("{hook}: visits through both reach the database"),
            || visits(run, swarm),
        );
        if hook == "xdp" {
            let name = "xdp: the driver forwards on the node without the task";
            run.report.check(name, || xdp_forwards(run, &swarm.worker));
        }
    }
    Ok(())
}

fn xdp_forwards(run: &Run, machine: &Machine) -> anyhow::Result<()> {
    let (forwarded, _) = Forwarded::during(machine, || visit(run, machine))?;
    let packets = forwarded.xdp_requests.packets + forwarded.xdp_replies.packets;
    note(&format!("{packets} packets of one visit"));
    ensure!(packets > 0, "XDP has forwarded nothing");
    Ok(())
}

/// Each visit adds exactly one row, through whichever machine it comes.
pub(super) fn visits(run: &Run, swarm: &Swarm) -> anyhow::Result<()> {
    let first = swarm.set_up_application(run)?;
    let machines = [&swarm.worker, &swarm.manager, &swarm.worker, &swarm.manager];
    for (expected, machine) in (first + 1..).zip(machines) {
        let count = visit(run, machine)?;
        ensure!(
            count == expected,
            "{count} visits through {}, not {expected}",
            machine.name
        );
    }
    Ok(())
}
