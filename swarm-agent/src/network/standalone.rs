//! What standalone containers need of the host's network beside `connect`: the host as the gateway
//! of their networks, and a start of the agent that drops none of them from the maps.
//!
//! ```text
//!   adopt, for each running container ─► the node starts, if there is one ─► resume
//! ```

use std::sync::{Arc, atomic::Ordering};

use ipnet::IpNet;
use swarm_agent_net::{NetError, Sandboxes};
use swarm_model::{
    assignments::Assignment,
    id::TaskId,
    local_networks::{HostSubnets, LocalNetwork},
};
use tracing::{error, warn};

use super::{Network, NetworkError, gateway, load::Loaded};

impl Network {
    /// Makes the host the gateway of these networks, from the first standalone container on.
    pub(crate) async fn set_local_networks(&self, networks: Vec<LocalNetwork>) {
        self.gateway.set_networks(networks).await;
    }

    /// The subnets that a new local network should avoid.
    pub(crate) async fn host_subnets(&self) -> Result<HostSubnets, NetError> {
        let foreign = gateway::foreign_subnets(&self.netlink).await?.into_iter();
        let ipv4 = foreign.filter_map(|it| match it {
            IpNet::V4(it) => Some(gateway::subnet(it.addr(), it.prefix_len())),
            IpNet::V6(_) => None,
        });
        let mut attached: Vec<_> = ipv4.collect();
        let assignments = Arc::clone(&self.assignments.borrow());
        for item in assignments.values() {
            if let Assignment::Network(network) = item {
                attached.extend(network.allocation.map(|found| found.subnet));
            }
        }
        // A VPN replaces the default route by its two halves.
        let routes = self.netlink.destinations().await?.into_iter();
        let routes = routes.filter(|it| it.prefix_len > 1);
        let routed = routes.map(|it| gateway::subnet(it.address, it.prefix_len));
        Ok(HostSubnets {
            attached,
            routed: routed.collect(),
        })
    }

    /// Takes over the gateway that an earlier agent has left, before the first plan.
    pub(crate) async fn adopt_gateway(&self) -> Result<(), NetworkError> {
        if !self.endpoints.lock().is_empty() || self.gateway.exists().await? {
            self.gateway.ensure().await?;
        }
        Ok(())
    }

    /// Completes the start of the agent. `is_member`: the host is in a swarm. If its node could not
    /// start, the programs of the earlier agent go on with their maps.
    pub(crate) async fn resume(&self, is_member: bool) {
        // An agent of 0.3.0 leaves a swarm without removing its bans.
        if !is_member && let Err(error) = self.bans.leave().await {
            warn!(%error, "cannot remove the bans of an earlier swarm");
        }
        let is_task = |name: &str| is_member && name.parse::<TaskId>().is_ok();
        let mut slot = self.loaded.lock().await;
        if is_member && slot.as_ref().is_none_or(|it| it.assignments.is_none()) {
            let names = self.sandboxes().and_then(Sandboxes::list);
            let has_tasks = names.is_ok_and(|names| names.iter().any(|name| is_task(name)));
            self.has_unknown_tasks.store(has_tasks, Ordering::Relaxed);
        }
        if !self.gateway.is_present() {
            return;
        }
        let mut problems = self.remove_unused_namespaces(is_task).await;
        if !is_member {
            if self.endpoints.lock().is_empty() {
                problems.extend(self.unload(&mut slot).await);
            } else if let Err(error) = self.load_standalone(&mut slot).await {
                error!(finding = "restart", %error, "cannot load the data path; running containers keep that of the last agent");
            }
        }
        // It is the only resolver of tasks that this agent does not know.
        if !self.has_unknown_tasks.load(Ordering::Relaxed) {
            self.standby.dismiss_earlier().await;
        }
        for problem in problems {
            warn!(
                problem,
                "cannot remove the network of a container that has ended"
            );
        }
    }

    /// Makes sure that the maps follow the next container, also on a node without assignments.
    pub(super) async fn serve_standalone(&self, loaded: &mut Loaded) -> Result<(), NetworkError> {
        self.gateway.ensure().await?;
        if loaded.assignments.is_none() {
            self.plan_without_assignments(loaded).await?;
        }
        Ok(())
    }
}
