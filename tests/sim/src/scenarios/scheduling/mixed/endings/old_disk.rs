//! A database's home boots with an image of its volumes from before the last task. The ledger of
//! writes checks that no task starts with that data until the operator has run a command of `status`.

use std::{sync::Arc, time::Duration};

use futures::future::select;
use swarm_model::volumes::mounted;

use super::super::{
    super::operator::{count, insist, poll, recovered},
    observe, remedies,
    stack::DATABASES,
};
use crate::{
    cluster::{
        Cluster,
        operator_requests::Edit,
        requests::{OPERATOR, Request},
    },
    env::{lock, sleep},
    scenarios::nemesis,
};

/// The time for which the last task writes.
const WORK: Duration = Duration::from_secs(2);
const OUTAGE_MS: (u64, u64) = (500, 5000);
/// Longer than the delay of a restart.
const RESTART_TIME: Duration = Duration::from_secs(8);

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    let env = &cluster.env;
    let service = DATABASES[env.index(DATABASES.len())].name(cluster);
    let running = || {
        let mut containers = cluster.containers().into_iter();
        let task = containers.find(|task| task.service_annotations.name == service);
        task.ok_or_else(|| format!("{service} does not run"))
    };
    // The last update may be between its two tasks.
    poll(cluster, "before a boot from an old image", || {
        running().map(drop)
    })
    .await?;
    let task = running()?;
    let host = cluster.host_of(&task.node).ok_or("no host")?;

    let names: Vec<String> = mounted(&task).into_iter().map(|mount| mount.name).collect();
    let mut image = lock(&host.worker).volumes.disk.copies.clone();
    image.retain(|name, _| names.contains(name));

    let (author, edit) = (OPERATOR, Edit::Force);
    insist(
        cluster,
        Request::Edit {
            service,
            author,
            edit,
        },
    )
    .await?;
    observe(cluster, "a forced update", |_, containers| {
        let mut own = containers
            .iter()
            .filter(|other| other.service == task.service);
        (own.any(|other| other.id != task.id)).ok_or_else(|| format!("{service} has no new task"))
    })
    .await?;
    sleep(WORK).await;

    let outage = nemesis::power_off(cluster, host.id, env.millis(OUTAGE_MS.0, OUTAGE_MS.1));
    env.trace(format_args!("FAULT {names:?} return to an old image"));
    (lock(&cluster.history.inner)
        .scheduling
        .promises
        .data
        .destroyed)
        .extend(names.clone());
    lock(&host.worker).volumes.disk.copies.extend(image);
    for rest in outage {
        rest.await.map_err(|error| error.to_string())?;
    }
    sleep(RESTART_TIME).await;
    end_wait(cluster, &names).await
}

async fn end_wait(cluster: &Arc<Cluster>, names: &[String]) -> Result<(), String> {
    poll(cluster, "after a boot from an old image", || {
        let is_named = |name: &String| remedies::advised(cluster, "volume", name).is_some();
        (names.iter().all(is_named)).ok_or_else(|| format!("{names:?} are no problem"))
    })
    .await?;
    for name in names {
        remedies::end_wait(cluster, name).await?;
    }
    count(cluster, "boots from an old image");

    // The advised copies of one task's volumes may be on two nodes.
    let recovery = recovered(cluster);
    let choices = remedies::choose_copies(cluster);
    let ended = select(Box::pin(recovery), Box::pin(choices)).await;
    ended.factor_first().0
}
