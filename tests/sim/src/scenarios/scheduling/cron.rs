//! Cron jobs in Berlin on a night on which its clocks change, at 01:00 UTC: in spring for even
//! seeds, in autumn for odd ones. The faults begin just before midnight UTC. The clocks then leap
//! to just before 01:00, and after the faults to just before 02:00, so a run sees the beginning and
//! the end of the repeated hour. An operator deploys, rolls back, forces and suspends the jobs.

use std::{sync::Arc, time::Duration};

use swarm_model::{
    labels::cron::{DEADLINE, OVERLAP, SCHEDULE, SUSPEND, TIMEOUT, TIMEZONE},
    store::Store,
    time::Timestamp,
    types::{ServiceMode, ServiceSpec},
};

use super::operator::{eventually, insist, job, label, recovered, send, service, under_faults};
use crate::{
    cluster::{
        Cluster,
        scheduling_requests::SchedulingRequest::{Force, RollBack},
        worker::ENDLESS,
    },
    env::{Env, lock, sleep, spawn},
    invariants::scheduling::runs_happen_once::{Instants, at},
    scenarios::nemesis,
};

const HOUR: u64 = 3600;
/// 00:00 UTC on 29 March and 25 October 2026.
const SPRING: u64 = 1_774_742_400;
const AUTUMN: u64 = 1_792_886_400;
/// The clocks leap to this many seconds before a full hour.
const LEAD: u64 = 10;
/// When they do so during the faults.
const LEAP_AFTER: Duration = Duration::from_secs(16);
/// The time without faults in which every instant must run, and how long a run may take to begin.
const CALM: Duration = Duration::from_secs(16);
const SLACK: Duration = Duration::from_secs(3);
/// Time between two commands, milliseconds.
const THINK_TIME_MS: (u64, u64) = (50, 1500);
/// How long the leader's clock is wrong, beside the steps of the nemesis, milliseconds.
const STEP_MS: (u64, u64) = (500, 4000);

/// The jobs that run all the time. The first forbids overlap; the second's runs never end by
/// themselves, and are replaced or time out.
const QUICK: &str = "c-quick";
const SLOW: &str = "c-slow";

#[derive(Clone, Copy)]
struct Job {
    name: &'static str,
    schedule: &'static str,
    instants: Instants,
    deadline: Duration,
}

/// In spring 02:00 CET is 03:00 CEST, and the skipped times run then. In autumn 03:00 CEST is 02:00
/// CET, and the repeated times run the first time.
fn jobs(midnight: u64) -> [Job; 6] {
    let daily = |name, schedule, spring, autumn| Job {
        name,
        schedule,
        instants: Instants::Once(if midnight == SPRING { spring } else { autumn }),
        deadline: Duration::from_hours(3),
    };
    let frequent = |name, schedule, period, deadline| Job {
        name,
        schedule,
        instants: Instants::Every(period),
        deadline: Duration::from_secs(deadline),
    };
    [
        frequent(QUICK, "0/5 * * * * *", 5, 4),
        frequent(SLOW, "*/6 * * * * *", 6, 60),
        daily("c-before", "55 59 1 * * *", SPRING + HOUR - 5, AUTUMN - 5),
        daily("c-early", "5 0 2 * * *", SPRING + HOUR, AUTUMN + 5),
        daily("c-late", "55 59 2 * * *", SPRING + HOUR, AUTUMN + HOUR - 5),
        daily(
            "c-after",
            "5 0 3 * * *",
            SPRING + HOUR + 5,
            AUTUMN + 2 * HOUR + 5,
        ),
    ]
}

impl Job {
    fn spec(&self, env: &Env, is_suspended: bool) -> ServiceSpec {
        let mut spec = service(env, self.name, env.below(1000), job(1));
        let deadline = format!("{}s", self.deadline.as_secs());
        label(&mut spec, SCHEDULE, self.schedule);
        label(&mut spec, TIMEZONE, "Europe/Berlin");
        label(&mut spec, DEADLINE, &deadline);
        label(&mut spec, SUSPEND, &is_suspended.to_string());
        if self.name == SLOW {
            spec.mode = ServiceMode::GlobalJob;
            spec.task.container.command = ENDLESS.map(str::to_owned).into();
            label(&mut spec, OVERLAP, "replace");
            label(&mut spec, TIMEOUT, "8s");
        }
        spec
    }
}

pub(super) async fn run(cluster: &Arc<Cluster>, seed: u64) -> Result<(), String> {
    let midnight = if seed.is_multiple_of(2) {
        SPRING
    } else {
        AUTUMN
    };
    let (env, jobs) = (&cluster.env, jobs(midnight));
    cluster.leap_to(at(midnight - LEAD));
    for job in jobs {
        (lock(&cluster.history.inner).scheduling.runs).expect(job.name, job.instants, job.deadline);
        insist(cluster, job.spec(env, false).into()).await?;
    }
    let leaping = Arc::clone(cluster);
    spawn(async move {
        sleep(LEAP_AFTER).await;
        leaping.leap_to(at(midnight + HOUR - LEAD));
    });
    under_faults(cluster, operate(Arc::clone(cluster), midnight)).await?;
    let [quick, slow, ..] = jobs;
    insist(cluster, quick.spec(env, false).into()).await?;
    check_calm(cluster).await?;
    for job in [quick, slow] {
        insist(cluster, job.spec(env, true).into()).await?;
    }
    cluster.leap_to(at(midnight + 2 * HOUR - LEAD));
    sleep(Duration::from_secs(2 * LEAD)).await;
    let night = (at(midnight - LEAD), at(midnight + 2 * HOUR + LEAD));
    for job in jobs.iter().skip(2) {
        let runs = &lock(&cluster.history.inner).scheduling.runs;
        runs.check_none_lost(job.name, night.0, night.1)?;
    }
    eventually(cluster, "a run does not end", |history| {
        (jobs.iter()).try_for_each(|job| check_idle(&history.store, job.name))
    })
    .await
}

/// Once the cluster has recovered, every instant runs, whatever the clocks have shown before.
async fn check_calm(cluster: &Arc<Cluster>) -> Result<(), String> {
    recovered(cluster).await?;
    let failure = "a run does not end";
    eventually(cluster, failure, |it| check_idle(&it.store, QUICK)).await?;
    let from = leader_time(cluster)?;
    sleep(CALM + SLACK).await;
    let runs = &lock(&cluster.history.inner).scheduling.runs;
    runs.check_none_lost(QUICK, from, from + CALM)?;
    runs.check_none_lost(SLOW, from, from + CALM)
}

fn leader_time(cluster: &Cluster) -> Result<Timestamp, String> {
    let leader = cluster.leader().ok_or("no leader")?;
    Ok(cluster.host(leader.host).now())
}

fn check_idle(store: &Store, name: &str) -> Result<(), String> {
    let job = store.service_by_name(name).ok_or("no such job")?;
    let mut tasks = store.tasks_of_service(&job.id);
    match tasks.find(|task| !task.status.state.is_terminal()) {
        Some(task) => Err(format!("task {} is {:?}", task.name(), task.status.state)),
        None => Ok(()),
    }
}

async fn operate(cluster: Arc<Cluster>, midnight: u64) {
    let (env, jobs) = (&cluster.env, jobs(midnight));
    let mut steps = Vec::new();
    while cluster.is_chaos() {
        sleep(env.millis(THINK_TIME_MS.0, THINK_TIME_MS.1)).await;
        let job = jobs[env.index(jobs.len())];
        let request = match (env.below(10), cluster.leader()) {
            (0..2, Some(leader)) => {
                let lasts = env.millis(STEP_MS.0, STEP_MS.1);
                steps.extend(nemesis::set_clock(&cluster, leader.host, lasts));
                continue;
            }
            (2, _) => Force(job.name).into(),
            (3, _) => RollBack(job.name).into(),
            (4, _) => jobs[0].spec(env, env.chance(500)).into(),
            (_, _) => job.spec(env, false).into(),
        };
        send(&cluster, request).await;
    }
    for step in steps {
        drop(step.await);
    }
}
