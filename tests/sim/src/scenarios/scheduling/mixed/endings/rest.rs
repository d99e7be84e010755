//! A swarm without schedules comes to rest: it commits no entry and copies no volume, although its
//! databases go on writing.

use std::{sync::Arc, time::Duration};

use swarm_model::{labels::volume::STANDBY, types::ServiceSpec};

use super::super::super::operator::{count, insist};
use crate::{
    cluster::Cluster,
    env::{elapsed, lock, sleep},
};

const TICK: Duration = Duration::from_secs(1);
/// Longer than the minute between two surveys of a volume.
const WINDOW: Duration = Duration::from_secs(70);
/// A volume that was busy gets its copy after two surveys, and a failed cycle pauses for three minutes.
const TIMEOUT: Duration = Duration::from_mins(5);

pub(super) async fn run(cluster: &Arc<Cluster>) -> Result<(), String> {
    for spec in without_schedules(cluster) {
        insist(cluster, spec.into()).await?;
    }

    let give_up = elapsed() + TIMEOUT;
    let (mut seen, mut since) = (activity(cluster), elapsed());
    while elapsed() < since + WINDOW && cluster.history.violation().is_none() {
        sleep(TICK).await;
        let now = activity(cluster);
        if now != seen {
            (seen, since) = (now, elapsed());
        }
        if since > give_up {
            return Err("the swarm keeps writing or copying at rest".to_owned());
        }
    }
    count(cluster, "minutes at rest");
    Ok(())
}

/// The services that have a schedule for standby copies, without it.
fn without_schedules(cluster: &Cluster) -> Vec<ServiceSpec> {
    let store = &lock(&cluster.history.inner).store;
    let specs = store.services().filter_map(|service| {
        let mut spec = service.spec.clone();
        spec.annotations.labels.remove(STANDBY).map(|_| spec)
    });
    specs.collect()
}

/// The committed entries, and the requests for passes and mounts on all hosts.
fn activity(cluster: &Cluster) -> (usize, u64) {
    let hosts = cluster.hosts.iter();
    let requests = hosts.map(|host| lock(&host.worker).volumes.requests).sum();
    (lock(&cluster.history.inner).entries.len(), requests)
}
