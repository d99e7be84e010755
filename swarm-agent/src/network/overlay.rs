//! The state that a swarm adds to the host's network: the VXLAN device, the peers, and the maps
//! that follow from the node's assignments.

use std::sync::{Arc, atomic::Ordering};

use swarm_agent_core::datapath::Owner;
use swarm_agent_net::netlink::addr::Underlay;
use swarm_model::assignments::Assignments;

use super::{Network, NetworkError, datapath::DataPlaneError, load::Loaded};
use crate::state::NodeState;

impl Network {
    /// Makes the host a node of the overlay. Maps that an earlier agent has filled stay as they are
    /// until the first [`Self::assign`].
    pub(crate) async fn join(
        &self,
        node: &NodeState,
        underlay: &Underlay,
    ) -> Result<(), NetworkError> {
        (self.plugins).set_node(Some((node.data_path_addr, underlay.address)));
        let mut slot = self.loaded.lock().await;
        self.load(&mut slot, underlay, Some(node)).await.map(drop)
    }

    /// Plans with these assignments from now on. Returns when the maps hold the plan.
    pub(crate) async fn assign(&self, assignments: Arc<Assignments>) -> Result<(), DataPlaneError> {
        let mut slot = self.loaded.lock().await;
        let joined = slot.as_mut().filter(|loaded| loaded.is_in_swarm);
        let loaded = joined.ok_or(DataPlaneError::Down)?;
        loaded.assignments = Some(Arc::clone(&assignments));
        self.has_unknown_tasks.store(false, Ordering::Relaxed);
        self.update_host_endpoint(loaded).await;
        drop(slot); // containers that connect meanwhile share the plan
        let planned = self.plane.assign(Arc::clone(&assignments)).await;
        self.assignments.send_replace(assignments);
        planned
    }

    /// Removes the overlay state and the tasks' endpoints, also those of an earlier agent. Other
    /// containers stay connected. Can be repeated, and returns what could not be removed.
    pub(crate) async fn leave(&self) -> Vec<String> {
        self.plugins.set_node(None);
        let mut problems = self.leave_overlay().await;
        problems.extend(self.bans.leave().await.err().map(|error| error.message));
        problems
    }

    async fn leave_overlay(&self) -> Vec<String> {
        let mut slot = self.loaded.lock().await;
        if self.has_unknown_tasks.swap(false, Ordering::Relaxed) {
            self.standby.dismiss_earlier().await;
        }
        self.assignments.send_replace(Arc::default());
        let tasks = self.forget_endpoints(|owner| matches!(owner, Owner::Task(_)));
        if self.endpoints.lock().is_empty() {
            return self.unload(&mut slot).await;
        }
        let mut problems = Vec::from_iter(self.remove_tunnels().await);
        // Without programs of this agent, those of a node that could not start are still there.
        if slot.as_ref().is_none_or(|loaded| loaded.is_in_swarm)
            && let Err(error) = self.remove_overlay(&mut slot, tasks).await
        {
            problems.push(format!("data path: {error}"));
        }
        problems.extend(self.remove_decapsulator().await);
        problems.extend(self.remove_unused_namespaces(|_| false).await);
        problems
    }

    async fn remove_overlay(
        &self,
        slot: &mut Option<Loaded>,
        tasks: Vec<Owner>,
    ) -> Result<(), NetworkError> {
        for task in tasks {
            self.plane.detach(task).await?;
        }
        // Before the programs are replaced, so that the overlay's conntrack entries are swept.
        if slot.is_some() {
            self.plane.assign(Arc::default()).await?;
        }
        self.load_standalone(slot).await.map(drop)
    }
}
