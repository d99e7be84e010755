//! All features together, with default settings: an operator draws from all commands, under short
//! and long outages and slow links. The invariants are those of [`crate::invariants::promises`].

mod clones;
mod commands;
mod endings;
mod faults;
mod optional;
mod ordinary;
mod remedies;
mod sick_hosts;
mod sleeper;
mod stack;

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::select;
use swarm_model::{
    id::NodeId,
    local_images::{is_spared, needed_in},
    store::Store,
    types::Task,
};

use super::{
    operator::{poll, recovered},
    releases,
    stacks::deployment::Deployment,
};
use crate::{
    cluster::{Cluster, ingress, volumes},
    env::{lock, sleep, spawn, start},
    invariants::{
        history::History,
        promises::{drains, named, opt_out, placeable, writers},
        scheduling::Scheduling,
    },
    scenarios::{chaos, nemesis},
    storage::volumes::VolumeDisk,
};

/// How long faults go on, milliseconds.
const CHAOS_MS: (u64, u64) = (30_000, 40_000);
const TICK: Duration = Duration::from_millis(100);

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    spawn(volumes::run(Arc::clone(cluster), check_disks));
    spawn(watch_containers(Arc::clone(cluster)));
    spawn(ingress::run(Arc::clone(cluster)));
    spawn(volumes::backups::run(Arc::clone(cluster)));
    stack::set_ingress_address(cluster).await?;
    Box::pin(sleeper::deploy(cluster)).await?;
    Box::pin(stack::deploy(cluster)).await?;
    Box::pin(releases::deploy(cluster)).await?;
    recovered(cluster).await?;
    if cluster.managers().len() == 1 {
        faults::promote_behind_slow_link(cluster).await?;
    }
    let ordinary = ordinary::deploy(cluster).await?;

    cause_faults(cluster, ordinary.clone()).await?;
    Box::pin(releases::repair(cluster)).await?;
    check_prunes(cluster)?;
    check_problems(cluster).await?;
    let (recovery, choices) = (recover(cluster, ordinary), remedies::choose_copies(cluster));
    select(Box::pin(recovery), pin!(choices))
        .await
        .factor_first()
        .0?;

    Box::pin(endings::run(cluster)).await?;
    poll(cluster, "without faults", || check_holder(cluster)).await
}

async fn cause_faults(cluster: &Arc<Cluster>, ordinary: Deployment) -> Result<(), String> {
    cluster.chaos.store(true, Ordering::Relaxed);
    let faults = vec![
        start(faults::run(Arc::clone(cluster))),
        start(sick_hosts::run(Arc::clone(cluster))),
    ];
    let operator = vec![
        start(commands::run(Arc::clone(cluster), ordinary)),
        start(releases::operate(Arc::clone(cluster))),
    ];
    spawn(sleeper::run(Arc::clone(cluster)));

    let lasts = cluster.env.millis(CHAOS_MS.0, CHAOS_MS.1);
    chaos::endure(cluster, lasts, faults, operator).await?;
    for host in &cluster.hosts {
        lock(&host.worker).volumes.has_quiet_writes = false;
    }
    Ok(())
}

/// Before the operator repairs anything, `status` names each wait, and the writes that a failover lacks.
async fn check_problems(cluster: &Cluster) -> Result<(), String> {
    poll(cluster, "without faults", || {
        volumes::with_disks(cluster, |disks| {
            let history = lock(&cluster.history.inner);
            let (store, now) = (&history.store, cluster.host(0).now());
            named::check(store, now)?;
            (history.scheduling.promises.data).check_reported(store, disks, now)
        })
    })
    .await
}

/// Checks the drains and pauses that the operator has left, and then repairs the services.
async fn recover(cluster: &Arc<Cluster>, ordinary: Deployment) -> Result<(), String> {
    check_placements(cluster).await?;
    nemesis::activate_everything(cluster).await;
    stack::repair(cluster).await?;
    ordinary::finish(ordinary).await?;
    recovered(cluster).await?;
    sleeper::finish(cluster).await
}

async fn check_placements(cluster: &Cluster) -> Result<(), String> {
    observe(cluster, "without faults", |store, containers| {
        drains::check(store, containers)?;
        placeable::check(store, containers, &BTreeSet::new())
    })
    .await
}

/// Waits until a check of the committed state and of all running containers passes.
async fn observe(
    cluster: &Cluster,
    failure: &str,
    check: impl Fn(&Store, &[Task]) -> Result<(), String>,
) -> Result<(), String> {
    poll(cluster, failure, || {
        let containers = cluster.containers();
        check(&lock(&cluster.history.inner).store, &containers)
    })
    .await
}

/// One host replies for the ingress address: the recorded one, which has also announced it last.
fn check_holder(cluster: &Cluster) -> Result<(), String> {
    let record =
        (lock(&cluster.history.inner).store.cluster()).and_then(|it| it.holders.first().cloned());
    let holder = record
        .and_then(|it| cluster.host_of(&it.node))
        .ok_or("no holder")?;
    let announced = lock(&holder.worker).ingress.announced;
    for host in &cluster.hosts {
        let own = &lock(&host.worker).ingress;
        if own.replies() != (host.id == holder.id) || own.announced > announced {
            return Err(format!(
                "host {} holds the ingress address, and host {} has {own:?}",
                holder.id, host.id
            ));
        }
    }
    Ok(())
}

/// No host's prune takes the image of the cron job, wherever that has run.
fn check_prunes(cluster: &Cluster) -> Result<(), String> {
    for host in &cluster.hosts {
        let needed = needed_in(&lock(&host.worker).assignments);
        if !is_spared(Some(&needed), &[stack::BACKUP_IMAGE.to_owned()], false) {
            return Err(format!("a prune on host {} takes a job's image", host.id));
        }
    }
    Ok(())
}

fn check_disks(
    history: &mut History,
    disks: &BTreeMap<&NodeId, &VolumeDisk>,
) -> Result<(), String> {
    let Scheduling {
        promises,
        exercised,
        ..
    } = &mut history.scheduling;
    let mut count = |case| *exercised.entry(case).or_default() += 1;
    writers::check(disks)?;
    opt_out::check_disks(disks)?;
    promises.exclusion.check(disks)?;
    promises.backups.check(&history.store, &mut count)?;
    promises
        .standby
        .check(&history.volume_writes, disks, &mut count)?;
    promises.data.check(&history.store, disks, &mut count)
}

/// Checks the containers of jobs, and those with data outside of local volumes.
async fn watch_containers(cluster: Arc<Cluster>) {
    loop {
        sleep(TICK).await;
        let (mut jobs, mut writers): (Vec<Task>, Vec<Task>) = Default::default();
        for host in &cluster.hosts {
            for task in lock(&host.worker).running_tasks() {
                if task.job_iteration.is_some() {
                    jobs.push(task.clone());
                } else if writers::has_foreign_directory(task) {
                    writers.push(task.clone());
                }
            }
        }

        let history = &mut *lock(&cluster.history.inner);
        let Scheduling {
            promises,
            exercised,
            ..
        } = &mut history.scheduling;
        let mut count = |case| *exercised.entry(case).or_default() += 1;
        for host in cluster
            .hosts
            .iter()
            .filter(|host| cluster.is_isolated(host.id))
        {
            promises
                .writers
                .excuse(history.store.tasks_of_node(&host.node_id));
        }
        let verdict = promises.jobs.check(&history.store, &jobs, &mut count);
        let verdict = verdict.and_then(|()| promises.writers.check(&history.store, &writers));
        history.record_verdict(verdict);
    }
}
