//! All features together, with default settings: an operator draws from all commands, under short
//! and long outages and slow links. The invariants are those of [`crate::invariants::promises`].

mod clones;
mod commands;
mod faults;
mod ordinary;
mod sick_hosts;
mod sleeper;
mod stack;

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use swarm_model::{
    id::NodeId,
    local_images::{is_spared, needed_in},
    requests::VolumeChange,
    types::{Task, VolumeData},
};

use super::operator::{eventually, poll, recovered, send};
use crate::{
    cluster::{Cluster, ingress, requests::Request, volumes},
    env::{lock, sleep, spawn, start},
    invariants::{
        history::History,
        promises::{drains, named, writers},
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
    spawn(watch_jobs(Arc::clone(cluster)));
    spawn(ingress::run(Arc::clone(cluster)));
    spawn(volumes::backups::run(Arc::clone(cluster)));
    stack::set_ingress_address(cluster).await?;
    Box::pin(sleeper::deploy(cluster)).await?;
    Box::pin(stack::deploy(cluster)).await?;
    recovered(cluster).await?;
    if cluster.managers().len() == 1 {
        faults::promote_behind_slow_link(cluster).await?;
    }
    let ordinary = ordinary::deploy(cluster).await?;
    cluster.chaos.store(true, Ordering::Relaxed);
    let faults = vec![
        start(faults::run(Arc::clone(cluster))),
        start(sick_hosts::run(Arc::clone(cluster))),
    ];
    let operator = vec![start(commands::run(Arc::clone(cluster), ordinary.clone()))];
    spawn(sleeper::run(Arc::clone(cluster)));
    let lasts = cluster.env.millis(CHAOS_MS.0, CHAOS_MS.1);
    chaos::endure(cluster, lasts, faults, operator).await?;
    check_prunes(cluster)?;
    let now = || cluster.host(0).now();
    eventually(cluster, "without faults", |it| {
        named::check(&it.store, now())?;
        drains::check(&it.store)
    })
    .await?;
    nemesis::activate_everything(cluster).await;
    spawn(choose_copies(Arc::clone(cluster)));
    stack::repair(cluster).await?;
    ordinary::finish(ordinary).await?;
    recovered(cluster).await?;
    sleeper::finish(cluster).await?;
    poll(cluster, "without faults", || check_holder(cluster)).await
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
    promises.backups.check(&history.store, &mut count)?;
    promises
        .standby
        .check(&history.volume_writes, disks, &mut count)?;
    promises.data.check(&history.store, disks, &mut count)
}

async fn watch_jobs(cluster: Arc<Cluster>) {
    loop {
        sleep(TICK).await;
        let mut running: Vec<Task> = Vec::new();
        for host in &cluster.hosts {
            running.extend(lock(&host.worker).running_jobs().cloned());
        }
        let history = &mut *lock(&cluster.history.inner);
        let Scheduling {
            promises,
            exercised,
            ..
        } = &mut history.scheduling;
        let mut count = |case| *exercised.entry(case).or_default() += 1;
        let verdict = promises.jobs.check(&history.store, &running, &mut count);
        history.record_verdict(verdict);
    }
}

/// Adopts a copy of each volume whose tasks ask for that.
async fn choose_copies(cluster: Arc<Cluster>) {
    loop {
        sleep(10 * TICK).await;
        let missing = {
            let history = lock(&cluster.history.inner);
            let store = &history.store;
            let asks = |name: &str| {
                let hint = format!("`volume adopt {name} ");
                let mut pending = store.tasks().filter(|task| task.is_wanted());
                pending.any(|task| task.node.is_empty() && task.status.err.contains(&hint))
            };
            let mut volumes = store.volumes();
            let found = volumes.find(|it| {
                it.data == VolumeData::Missing
                    || ((it.node.is_empty() || it.is_unconfirmed()) && asks(&it.name))
            });
            found.map(|it| it.name.clone())
        };
        let Some(name) = missing else {
            continue;
        };
        let largest = volumes::with_disks(&cluster, |disks| {
            let size = |disk: &VolumeDisk| Some(disk.copies.get(&name)?.content.visible.len());
            let (node, disk) = disks.iter().max_by_key(|(_, disk)| size(disk))?;
            Some((node.to_string(), size(disk).is_none()))
        });
        if let Some((node, is_empty)) = largest {
            let change = VolumeChange::Adopt {
                node,
                is_empty,
                is_pinned: false,
            };
            send(&cluster, Request::ChangeVolume { name, change }).await;
        }
    }
}
