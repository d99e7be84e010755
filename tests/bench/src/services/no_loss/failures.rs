//! One of three tasks fails, once a round in each way, while new connections arrive at a steady
//! rate: through the mesh, through the default VIP, and through a VIP that translates each packet.

use std::{
    panic::resume_unwind,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, api, load::stop_listening};

use super::{
    rows::{Row, Target},
    series::{HOSTS, Route, clients, create, create_named, linger, pause, remove, stop, tasks_of},
};

/// New connections per second on each route.
const RATE: u32 = 100;
/// How many connections of a route may be at the task in the moment of its failure.
const AT_THE_TASK: u64 = 2;
/// How long the clients go on after a task has stopped listening, which no manager notices.
const DEAF: Duration = Duration::from_secs(3);
const SERVICES: [&str; 2] = ["web", "packets"];
const ROUTES: [&str; 3] = ["mesh", "VIP", "VIP, per packet"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    HostLost,
    Killed,
    StopsListening,
}

pub(super) fn measure(swarm: &Swarm, client: &Task, rounds: u32) -> Result<Vec<Row>> {
    let flags = [
        "--mode=global",
        "--restart-delay=1s",
        "--stop-grace-period=0s",
    ];
    let [mesh, vip] = create(swarm, client, &flags)?;
    let flags = [&flags[..], &["--label=swarm.traffic.translate=packet"]].concat();
    let routes = [mesh, vip, create_named(swarm, client, SERVICES[1], &flags)?];
    let mut all = Vec::new();
    for failure in [Failure::Killed, Failure::StopsListening, Failure::HostLost] {
        let target = Some(failure.target(rounds));
        let mut rows = ROUTES.map(|route| Row::new(failure.name(), route, target));
        for _ in 0..rounds {
            trial(swarm, failure, &routes, &mut rows)?;
        }
        rows.iter().for_each(Row::print_progress);
        all.extend(rows);
    }
    SERVICES.iter().try_for_each(|name| remove(swarm, name))?;
    Ok(all)
}

/// Adds one failure of the last host's tasks to the rows, and returns when the host is back.
fn trial(swarm: &Swarm, failure: Failure, routes: &[Route; 3], rows: &mut [Row; 3]) -> Result<()> {
    let victims = until_all_serve(swarm, &[])?;
    let began = Instant::now();
    let loads = routes.each_ref().map(|route| clients(route, RATE));
    linger();
    failure.happen(swarm, &victims)?;
    linger();
    let took = began.elapsed();
    // Side by side: some wait for their timeout, and the others must not go on meanwhile.
    thread::scope(|scope| {
        let ending = loads.map(|both| both.map(|load| scope.spawn(|| stop([load]))));
        for (row, both) in rows.iter_mut().zip(ending) {
            row.took += took;
            for thread in both {
                row.tally += thread.join().unwrap_or_else(|panic| resume_unwind(panic))?;
            }
        }
        anyhow::Ok(())
    })?;
    match failure {
        Failure::HostLost => {
            swarm.lab.heal()?;
            // A node that returns keeps the tasks of global services.
            return until_last_node_is(swarm, "ready");
        }
        Failure::StopsListening => kill_all(&victims)?,
        Failure::Killed => {}
    }
    until_all_serve(swarm, &victims).map(drop)
}

impl Failure {
    const fn name(self) -> &'static str {
        match self {
            Self::HostLost => "host lost",
            Self::Killed => "task killed",
            Self::StopsListening => "task stops listening",
        }
    }

    /// An open connection ends with its task, but not with its listener. Only silence may take a
    /// retransmission to notice.
    fn target(self, rounds: u32) -> Target {
        let is_gone = self != Self::StopsListening;
        Target {
            accepted: if is_gone {
                AT_THE_TASK * u64::from(rounds)
            } else {
                0
            },
            may_lose_open: is_gone,
            may_delay: self != Self::Killed,
            least_rate: RATE,
        }
    }

    /// Returns when the managers have done all that they can about it.
    fn happen(self, swarm: &Swarm, victims: &[Task]) -> Result<()> {
        match self {
            Self::HostLost => {
                swarm.lab.partition(&[1, 2], &[HOSTS])?;
                until_last_node_is(swarm, "down")
            }
            Self::Killed => {
                kill_all(victims)?;
                until_all_serve(swarm, victims).map(drop)
            }
            Self::StopsListening => {
                victims
                    .iter()
                    .try_for_each(|task| stop_listening(&task.netns()))?;
                pause(DEAF);
                Ok(())
            }
        }
    }
}

fn until_last_node_is(swarm: &Swarm, state: &str) -> Result<()> {
    wait::until(&format!("the node to be {state}"), CONVERGE_TIMEOUT, || {
        let nodes = api::node_states(swarm.manager())?;
        ensure!(nodes.contains(&format!("host{HOSTS} {state}")), "{nodes:?}");
        Ok(())
    })
}

fn kill_all(tasks: &[Task]) -> Result<()> {
    let pids = tasks
        .iter()
        .map(|task| Pid::from_raw(task.pid.cast_signed()));
    for pid in pids {
        kill(pid, Signal::SIGKILL)?;
    }
    Ok(())
}

/// Waits until every node sends to a task of each service on each host, none of them a `former` one.
/// Returns those of the last host.
fn until_all_serve(swarm: &Swarm, former: &[Task]) -> Result<Vec<Task>> {
    let last = |name: &&str| {
        let mut tasks = wait::until("new tasks", CONVERGE_TIMEOUT, || {
            let tasks = tasks_of(swarm, name)?;
            let are_new = !tasks.iter().any(|task| former.contains(task));
            ensure!(are_new && tasks.len() == HOSTS, "running are {tasks:?}");
            Ok(tasks)
        })?;
        swarm.until_serving(name, HOSTS)?;
        tasks.pop().context("no task")
    };
    SERVICES.iter().map(last).collect()
}
