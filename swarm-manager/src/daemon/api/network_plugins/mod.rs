//! Makes the calls that [`swarm_manager_core::network_plugins`] chooses. Each network has a task of
//! its own, so a plugin that hangs delays nothing else.

mod leftovers;
mod worker;

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::{Mutex, MutexGuard};
use swarm_manager_core::network_plugins;
use swarm_model::{
    assignments::AttachRequest,
    error::{Code, ControlError},
    id::{NetworkId, NodeId},
};

pub(super) use self::leftovers::take as take_leftover;
use self::worker::Worker;
use crate::daemon::Running;

/// The workers, by network. Only those of the leader make calls.
#[derive(Debug, Default)]
pub(crate) struct Workers(Mutex<BTreeMap<NetworkId, Arc<Worker>>>);

impl Workers {
    fn all(&self) -> MutexGuard<'_, BTreeMap<NetworkId, Arc<Worker>>> {
        self.0.lock()
    }
}

/// Starts a worker for each network with plugins, until the manager stops.
pub(crate) async fn run(running: Arc<Running>) {
    let mut applied = running.raft.store().watch();
    loop {
        let ids: Vec<NetworkId> = {
            let store = running.raft.store().read();
            let networks = network_plugins::networks(&store);
            networks.map(|it| it.id.clone()).collect()
        };
        for id in ids {
            worker(&running, id);
        }
        if applied.changed().await.is_err() {
            return;
        }
    }
}

/// The worker of a network, which is started if it does not run.
fn worker(running: &Arc<Running>, id: NetworkId) -> Arc<Worker> {
    let mut all = running.network_plugins.all();
    let worker = all.entry(id).or_insert_with_key(|id| {
        let worker = Arc::new(Worker::new(id.clone()));
        let (started, manager, id) = (Arc::clone(&worker), Arc::clone(running), id.clone());
        swarm_loops::spawn(
            "network-plugin",
            running.stop.clone().run_until_cancelled_owned(async move {
                started.run(&manager).await;
                manager.network_plugins.all().remove(&id);
            }),
        );
        worker
    });
    Arc::clone(worker)
}

/// Sets the networks of a standalone container, with addresses from their IPAM plugins.
pub(super) async fn attach(
    running: &Arc<Running>,
    node: NodeId,
    mut request: AttachRequest,
) -> Result<(), ControlError> {
    let all = network_plugins::wanted_by(&running.raft.store().read(), &node, &request);
    if all.is_empty() {
        return running.drive.attach(node, request).await;
    }
    let manager = Arc::clone(running);
    let attach = async move {
        let mut promises = Vec::new();
        for wanted in all {
            let worker = worker(&manager, wanted.network);
            let promise = worker.promise(&manager, wanted.address).await?;
            if let Some(network) = request.networks.get_mut(wanted.position) {
                network.address = Some(*promise);
            }
            promises.push(promise);
        }
        let attached = manager.drive.attach(node, request).await;
        drop(promises);
        attached
    };
    // A caller that hangs up must not cancel it, or a granted address would go unrecorded.
    let attached = tokio::spawn(running.stop.clone().run_until_cancelled_owned(attach)).await;
    let stopped = || {
        Err(ControlError::new(
            Code::Unavailable,
            "the manager is stopping",
        ))
    };
    attached.ok().flatten().unwrap_or_else(stopped)
}
