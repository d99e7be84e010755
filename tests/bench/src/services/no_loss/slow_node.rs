//! Updates while the agent of the clients' node is suspended, so that its maps still have the old
//! task. Only the drain barrier keeps that task running: the node knows no other one to fail over
//! to. The same without the barrier shows that the benchmark can tell.

use std::{panic::resume_unwind, thread, time::Duration};

use anyhow::{Context as _, Result};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_tests_netns::{Swarm, Task};

use super::{
    rows::{Row, Target},
    series::{Series, create, pause, remove},
};

/// Long enough for the new task to start and the old one to stop.
const SUSPENDED: Duration = Duration::from_secs(2);
/// A node is down after half of this period.
const HEARTBEAT: &str = "10s";

pub(super) fn measure(swarm: &Swarm, client: &Task, rounds: u32) -> Result<Vec<Row>> {
    swarm.run(&format!("swarm update --dispatcher-heartbeat={HEARTBEAT}"))?;
    let host = swarm.lab.host(client.host);
    let agent = Pid::from_raw(host.agent_pid().context("no agent runs")?.cast_signed());
    let elsewhere = format!("--constraint=node.hostname!={}", host.name());
    let flags = [elsewhere.as_str(), "--update-order=start-first"];
    let strict = Target {
        may_delay: false,
        ..Target::NO_LOSS
    };
    let mut rows = Vec::new();
    for (server, label, target) in [
        ("slow node", &[][..], Some(strict)),
        (
            "the same, no barrier",
            &["--label=swarm.traffic.drain-timeout=0s"],
            None,
        ),
    ] {
        let routes = create(swarm, client, &[&flags, label].concat())?;
        swarm.until_serving("web", 1)?;
        let mut series = Series::start(server, target, &routes);
        for _ in 0..rounds {
            while_suspended(agent, || swarm.run("service update --quiet --force web"))?;
            swarm.until_serving("web", 1)?;
        }
        series.end_phase("update, start first");
        rows.extend(series.finish()?);
        remove(swarm, "web")?;
    }
    Ok(rows)
}

/// Begins a change while a process is suspended, and returns when both are over.
fn while_suspended(process: Pid, change: impl FnOnce() -> Result<String> + Send) -> Result<()> {
    kill(process, Signal::SIGSTOP)?;
    thread::scope(|scope| {
        let change = scope.spawn(change);
        pause(SUSPENDED);
        kill(process, Signal::SIGCONT)?;
        change
            .join()
            .unwrap_or_else(|panic| resume_unwind(panic))
            .map(drop)
    })
}
