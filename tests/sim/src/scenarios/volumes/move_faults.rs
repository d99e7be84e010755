//! Faults at the moments at which a move enters a phase or ends. These are too short for the
//! nemesis to hit often.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use swarm_model::{id::NodeId, requests::VolumeChange, types::Volume};

use super::operator;
use crate::{
    cluster::{Cluster, requests::Request},
    env::{lock, sleep, start},
    runtime::SimJoinError,
    scenarios::nemesis::{self, Rest},
};

const POLL: Duration = Duration::from_millis(50);
/// Chance, in thousandths, that a change of the phase is followed by a fault. Each run has one of
/// these: with few faults, many moves follow each other.
const FAULTS: [u64; 3] = [30, 100, 250];
/// How long a fault lasts, milliseconds. The long ones get a node marked down.
const SHORT_MS: (u64, u64) = (200, 2000);
const LONG_MS: (u64, u64) = (15_000, 22_000);

/// Causes faults until the scenario stops them, then waits for the last to end.
pub(crate) async fn run(cluster: Arc<Cluster>) -> Result<(), SimJoinError> {
    let mut known: BTreeMap<String, Volume> = BTreeMap::new();
    let mut in_progress = Rest::new();
    let chance = cluster.env.pick(&FAULTS).copied().unwrap_or_default();
    while cluster.is_chaos() {
        sleep(POLL).await;
        for (old, new) in changed(&cluster, &mut known) {
            if let Some(moving) = new.moving.as_ref().or(old.moving.as_ref())
                && cluster.env.chance(chance)
            {
                let ends = [&old.node, &moving.target];
                in_progress.extend(one_fault(&cluster, new.name.clone(), ends));
            }
        }
    }
    for rest in in_progress {
        rest.await?;
    }
    Ok(())
}

/// The volumes whose phase has changed, before and after.
fn changed(cluster: &Cluster, known: &mut BTreeMap<String, Volume>) -> Vec<(Volume, Volume)> {
    let history = lock(&cluster.history.inner);
    let changed = history.store.volumes().filter_map(|new| {
        let old = known.insert(new.name.clone(), new.clone())?;
        (old.phase() != new.phase()).then(|| (old, new.clone()))
    });
    changed.collect()
}

fn one_fault(cluster: &Arc<Cluster>, name: String, ends: [&NodeId; 2]) -> Rest {
    let env = &cluster.env;
    let Some(host) = env.pick(&ends).and_then(|node| cluster.host_of(node)) else {
        return Rest::new();
    };
    let (low, high) = if env.chance(80) { LONG_MS } else { SHORT_MS };
    let lasts = env.millis(low, high);
    match (env.below(10), cluster.leader()) {
        (0..4, _) => nemesis::power_off(cluster, host.id, lasts),
        (4, _) => nemesis::kill_agent(cluster, host.id, lasts),
        (5, _) => nemesis::isolate(cluster, host.id, lasts),
        (6, Some(leader)) => nemesis::kill(cluster, leader.host),
        _ => {
            let (cluster, change) = (Arc::clone(cluster), VolumeChange::Cancel);
            let cancel = Request::ChangeVolume { name, change };
            vec![start(async move { operator::send(&cluster, cancel).await })]
        }
    }
}
