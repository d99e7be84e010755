//! Accepts a task on this node: its container's identifier, its node-local address, its secrets and
//! configs, and the runner that drives it.

use std::{collections::BTreeMap, sync::Arc};

use swarm_agent_core::{
    datapath::Owner,
    worker::{adopt, needs_local_address},
};
use swarm_agent_executor::ContainerId;
use swarm_agent_net::dns::SharedNames;
use swarm_executor_base::sys::random::random;
use swarm_model::{
    assignments::{Assignment, AssignmentKey},
    id::NetworkId,
    spec_templates::secret_env,
    types::{Network, Task, TaskState},
};
use swarm_proto::client::AgentEvent;
use tokio::sync::watch;

use super::{
    Handle, Worker, names,
    runner::{Runner, Steps, rejected},
    spec,
};
use crate::state::LocalTask;

impl Worker {
    /// Makes the runner of a task. `None` if the node cannot take the task on, which is reported,
    /// or if its secrets are still to come from a manager.
    pub(super) fn runner(&mut self, mut task: Task) -> Option<Runner> {
        let secret_templates = secret_env::templates(&task.spec.container);
        let files = self.complete(&mut task);
        if files.is_err() && !self.has_files {
            return None;
        }
        let taken = files.and_then(|files| Ok((self.admit(&task)?, files)));
        let (local, files) = match taken {
            Ok(taken) => taken,
            Err(err) => {
                self.send_event(AgentEvent::TaskStatuses(vec![(
                    task.id.clone(),
                    rejected(err),
                )]));
                return None;
            }
        };
        let owner = Owner::Task(task.id.clone());
        self.host.network.pools().complete(&owner, &mut task);
        let (desired_state, inbox) = watch::channel(task.desired_state);
        let table = names::table(&self.assignments, &task, local.has_health_check());
        let names = Arc::new(SharedNames::new(table));
        self.running.insert(
            task.id.clone(),
            Handle {
                desired_state,
                names: Arc::clone(&names),
                named_as_checked: None,
            },
        );
        Some(Runner {
            may_run: self.unseen || local.status.state >= TaskState::Starting,
            networks: self.configured_networks(&task),
            files,
            secret_templates,
            task,
            local,
            names,
            desired_state: inbox,
            reports: self.reports.clone(),
            host: Arc::clone(&self.host),
            pull_warning: None,
            steps: Steps::default(),
        })
    }

    /// What this node knows of the task. A new one gets its container's identifier; it gets the
    /// addresses that the managers do not allocate.
    fn admit(&mut self, task: &Task) -> Result<LocalTask, String> {
        let mut local = match self.local.get(&task.id) {
            Some(known) => known.clone(),
            None => new_local_task(task)?,
        };
        let live = !local.status.state.is_terminal();
        if live && needs_local_address(task) && local.local_address.is_none() {
            let leased = self
                .host
                .network
                .addresses()
                .allocate(Owner::Task(task.id.clone()));
            local.local_address = Some(leased.map_err(|error| error.to_string())?);
        }
        if live {
            let (owner, networks) = (Owner::Task(task.id.clone()), self.networks(task));
            let leased = self.host.network.pools().allocate_task(&owner, networks);
            local.pool_leases = leased.map_err(|refusal| refusal.to_string())?;
        }
        let known = self.local.insert(task.id.clone(), local.clone());
        if known.as_ref() != Some(&local) {
            self.persister.tasks_changed();
        }
        if known.is_none() && !live {
            let status = (task.id.clone(), local.status.clone());
            self.send_event(AgentEvent::TaskStatuses(vec![status]));
        }
        Ok(local)
    }

    /// Fills in the templates of a task whose container is still to be made, and returns its
    /// secrets and configs. They are not on disk, so after a restart this node has them only when a
    /// manager has sent them again.
    fn complete(&self, task: &mut Task) -> Result<spec::Files, String> {
        let known = self.local.get(&task.id).map(|local| local.status.state);
        if known.unwrap_or(task.status.state) >= TaskState::Ready {
            return Ok(spec::Files::new());
        }
        spec::complete(task, &self.host.description, &self.assignments)
    }

    fn networks<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = &'a Network> {
        task.attachments.iter().filter_map(|attachment| {
            let key = AssignmentKey::Network(attachment.network.clone());
            match self.assignments.get(&key) {
                Some(Assignment::Network(network)) => Some(network),
                Some(_) | None => None,
            }
        })
    }

    /// The task's networks as they are on this node.
    fn configured_networks(&self, task: &Task) -> BTreeMap<NetworkId, Network> {
        let pools = self.host.network.pools();
        let networks = self
            .networks(task)
            .filter_map(|it| pools.configured(it).ok());
        networks.map(|it| (it.id.clone(), it)).collect()
    }
}

/// A task that nothing is known of here.
fn new_local_task(task: &Task) -> Result<LocalTask, String> {
    let bytes = random().map_err(|error| format!("no random numbers: {error}"))?;
    let mut local = LocalTask::new(ContainerId::from_random(bytes).to_string());
    if task.status.state > TaskState::Assigned {
        // The managers have seen the task run here, and its container is gone: it must not run
        // twice.
        local.status = task.status.clone();
        local.status.state = adopt(task.status.state, None);
    }
    Ok(local)
}
