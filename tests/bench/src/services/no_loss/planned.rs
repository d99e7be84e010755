//! Planned changes, and killed agents and managers, none of which may lose a request. Each round
//! has another server, until all have had one.

use anyhow::{bail, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{lab::Plan, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

use super::{
    rows::{Row, Target},
    series::{HOSTS, Series, create, remove},
};

/// The servers, and the flags that make them.
const SERVERS: [(&str, &[&str]); 3] = [
    ("after 1 s", &["--env=DELAY_MS=1000"]),
    ("listens at once", &[]),
    (
        "after 1 s, checked",
        &[
            "--env=DELAY_MS=1000",
            "--health-cmd=wget -q -O /dev/null http://127.0.0.1/",
            "--health-interval=500ms",
            "--health-retries=10",
        ],
    ),
];

/// Changes that one command makes, which returns when they are done.
const CHANGES: [(&str, &[&str]); 5] = [
    (
        "update, stop first",
        &["service", "update", "--quiet", "--force", "web"],
    ),
    (
        "update, start first",
        &[
            "service",
            "update",
            "--quiet",
            "--force",
            "--update-order=start-first",
            "web",
        ],
    ),
    ("scale 3 to 8", &["service", "scale", "web=8"]),
    ("scale 8 to 3", &["service", "scale", "web=3"]),
    (
        "back to stop first",
        &[
            "service",
            "update",
            "--quiet",
            "--update-order=stop-first",
            "web",
        ],
    ),
];

pub(super) fn measure(
    swarm: &mut Swarm,
    plan: &Plan,
    client: &Task,
    rounds: u32,
) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for ((server, flags), _) in SERVERS.into_iter().zip(0..rounds) {
        let routes = create(swarm, client, &[&["--replicas=3"], flags].concat())?;
        let mut series = Series::start(server, Some(Target::NO_LOSS), &routes);
        phases(swarm, plan, &mut series)?;
        rows.extend(series.finish()?);
        remove(swarm, "web")?;
    }
    Ok(rows)
}

fn phases(swarm: &mut Swarm, plan: &Plan, series: &mut Series) -> anyhow::Result<()> {
    for (phase, words) in CHANGES {
        swarm.manager().swarm(words)?;
        series.end_phase(phase);
    }
    drain(swarm)?;
    series.end_phase("drain a node");
    rebalance(swarm)?;
    series.end_phase("rebalance");
    kill_agent(swarm)?;
    series.end_phase("agent killed");
    kill_manager(swarm)?;
    series.end_phase("manager killed");
    upgrade(swarm, plan, series.server)?;
    series.end_phase("binaries replaced");
    Ok(())
}

fn drain(swarm: &Swarm) -> anyhow::Result<()> {
    let words = ["node", "update", "--availability=drain", "host3"];
    swarm.manager().swarm(&words)?;
    wait::until("the node to be empty", CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        if tasks.iter().any(|task| task.host == HOSTS) {
            bail!("running are {tasks:?}");
        }
        Ok(())
    })
}

/// As with Docker, a forced update spreads the tasks over a node that is active again.
fn rebalance(swarm: &Swarm) -> anyhow::Result<()> {
    let words = ["node", "update", "--availability=active", "host3"];
    swarm.manager().swarm(&words)?;
    swarm.manager().swarm(CHANGES[0].1)?;
    ensure!(
        swarm.tasks()?.iter().any(|task| task.host == HOSTS),
        "the node has got no task"
    );
    Ok(())
}

fn kill_agent(swarm: &mut Swarm) -> anyhow::Result<()> {
    let host = swarm.lab.host_mut(2);
    host.kill_agent()?;
    host.spawn_agent()
}

/// The manager's agent starts it again.
fn kill_manager(swarm: &Swarm) -> anyhow::Result<()> {
    let before = swarm.manager().manager_pid()?;
    kill(Pid::from_raw(before), Signal::SIGKILL)?;
    wait::until("the manager to respond again", CONVERGE_TIMEOUT, || {
        swarm.nodes()
    })?;
    Ok(())
}

/// Replaces the binaries of one host, as an upgrade does: the new agent takes over tasks and
/// packets, and starts the new manager.
fn upgrade(swarm: &mut Swarm, plan: &Plan, name: &str) -> anyhow::Result<()> {
    let directory = swarm.lab.directory().join("programs").join(name);
    std::fs::create_dir_all(&directory)?;
    let [agent, manager] = [&plan.agent, &plan.manager].map(|program| {
        let copy = directory.join(program.file_name().unwrap_or_default());
        std::fs::copy(program, &copy).map(|_bytes| copy)
    });
    let new = Plan {
        agent: agent?,
        manager: manager?,
        ..plan.clone()
    };
    let before = swarm.lab.host(2).manager_pid()?;
    let host = swarm.lab.host_mut(2);
    host.kill_agent()?;
    host.install(&new);
    host.spawn_agent()?;
    wait::until("the new manager to be a member", CONVERGE_TIMEOUT, || {
        ensure!(
            swarm.lab.host(2).manager_pid()? != before,
            "the old one runs"
        );
        let nodes = swarm.nodes()?;
        let managers = nodes.matches("Reachable").count() + nodes.matches("Leader").count();
        ensure!(managers == HOSTS, "{nodes}");
        Ok(())
    })
}
