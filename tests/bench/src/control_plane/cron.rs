//! What 1,000 cron jobs cost a leader while none is due. One swarm is measured three times: without
//! services, with jobs that have finished, and when these have a schedule and have run once more.

use std::{path::Path, time::Duration};

use anyhow::Context as _;
use swarm_model::{
    labels::cron::{SCHEDULE, TIMEZONE},
    requests::{ServiceSelection, TaskScope},
    types::{Role, RunState, Service, ServiceMode, ServiceSpec, TaskState},
};
use swarm_proto::client::ControlClient;
use tokio::time::{sleep, timeout};

use super::{managers::Managers, scale::Crowd};
use crate::table::{Median, Peer, Row, Wanted};

const JOBS: usize = 1000;
const NODES: usize = 10;
/// The length of a round. The kernel counts CPU time in steps of 10 ms.
const ROUND: Duration = Duration::from_secs(4);
/// The target: 1 % of a core, in ms/s.
const ALLOWED: f64 = 10.0;
const TIMEOUT: Duration = Duration::from_mins(2);

pub(crate) fn measure(binary: &Path, rounds: u32) -> anyhow::Result<Vec<Row>> {
    let managers = Managers::start(binary)?;
    // The runtime's threads begin here, and so in the namespace outside of the managers.
    managers.outside().run(|| {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build()?;
        runtime.block_on(Box::pin(compare(&managers, rounds)))
    })
}

async fn compare(managers: &Managers, rounds: u32) -> anyhow::Result<Vec<Row>> {
    managers.form().await?;
    let token = managers.token(Role::Worker).await?;
    let _crowd = Crowd::join(managers.all[0].addr, &token, NODES).await?;
    let control = managers.all[0].control();
    let none = idle(managers, rounds).await?;
    for number in 0..JOBS {
        let mut spec = ServiceSpec::replicated(&format!("job-{number}"), "none", 0);
        spec.mode = ServiceMode::ReplicatedJob {
            max_concurrent: 1,
            total_completions: 1,
        };
        Box::pin(control.create_service(&spec)).await?;
    }
    until_complete(&control, JOBS).await?;
    let finished = idle(managers, rounds).await?;
    Box::pin(schedule(&control)).await?;
    until_complete(&control, 2 * JOBS).await?;
    let scheduled = idle(managers, rounds).await?;
    let waiting = control
        .services(ServiceSelection::ALL)
        .await?
        .into_iter()
        .filter(waits)
        .count();
    anyhow::ensure!(
        waiting == JOBS,
        "only {waiting} jobs wait for their next run"
    );
    let peer = |name, value, target| Peer {
        name,
        value,
        target,
    };
    let (target, more) = (Some((Wanted::AtMost, 1.0)), |used| used + ALLOWED);
    Ok(vec![Row {
        name: "idle leader, 1,000 cron jobs",
        unit: "ms/s",
        ours: scheduled,
        peers: vec![
            peer("finished jobs", finished.clone(), None),
            peer("finished jobs + 1 %", finished.map(more), target),
            peer("no services", none.clone(), None),
            peer("no services + 1 %", none.map(more), target),
        ],
    }])
}

/// Gives every job a time of its own on the next leap day, and forces a run.
async fn schedule(control: &ControlClient) -> anyhow::Result<()> {
    for (number, mut service) in control
        .services(ServiceSelection::ALL)
        .await?
        .into_iter()
        .enumerate()
    {
        let labels = &mut service.spec.annotations.labels;
        let (minute, hour) = (number % 60, number / 60);
        labels.insert(SCHEDULE.to_owned(), format!("{minute} {hour} 29 2 *"));
        labels.insert(TIMEZONE.to_owned(), "Europe/Berlin".to_owned());
        service.spec.task.force_update += 1;
        let (id, version) = (&service.id, service.meta.version);
        (control.update_service(id, version, &service.spec, false)).await?;
    }
    Ok(())
}

fn waits(service: &Service) -> bool {
    service.cron.as_ref().is_some_and(|status| {
        let last = status.last_run.map(|run| run.state);
        last == Some(RunState::Succeeded) && status.next_run.is_some()
    })
}

async fn until_complete(control: &ControlClient, wanted: usize) -> anyhow::Result<()> {
    let complete = async {
        loop {
            let tasks = control.tasks(TaskScope::All).await?;
            let states = tasks.into_iter().map(|task| task.status.state);
            if states.filter(|it| *it == TaskState::Complete).count() == wanted {
                return anyhow::Ok(());
            }
            sleep(Duration::from_millis(200)).await;
        }
    };
    let complete = timeout(TIMEOUT, Box::pin(complete)).await;
    complete.with_context(|| format!("{wanted} tasks have not completed within {TIMEOUT:?}"))?
}

/// The leader's CPU time at rest, in ms/s.
async fn idle(managers: &Managers, rounds: u32) -> anyhow::Result<Median> {
    sleep(ROUND).await; // the last writes reach all managers
    let leader = &managers.all[managers.leader().await?];
    let mut samples = Vec::new();
    for _ in 0..rounds {
        let before = leader.cpu_time()?;
        sleep(ROUND).await;
        let used = leader.cpu_time()?.saturating_sub(before);
        samples.push(1000.0 * used.div_duration_f64(ROUND));
    }
    Ok(Median::of(&samples))
}
