//! How a worker continues with the containers and tasks of an earlier agent.

use std::collections::BTreeMap;

use swarm_agent_core::{
    datapath::Owner,
    worker::{ContainerState, adopt},
};
use swarm_agent_executor::{Container, Status};
use swarm_model::{
    assignments::{self, AssignmentKey},
    id::TaskId,
    types::{Condition, ConditionKind, Task, TaskState},
};
use tracing::{error, info};

use super::{Worker, data_status::describe_data, runner::Runner, spec};
use crate::{
    network::Network,
    state::{LocalTask, LocalTasks},
};

impl Worker {
    /// Takes over the tasks of an earlier agent. The data path learns every interface before it
    /// gets its first plan; otherwise entries would vanish and come back while packets use them.
    /// Returns whether the kernel's maps are programmed.
    pub(super) async fn adopt_tasks(&mut self) -> bool {
        self.host.volumes.follow(&self.assignments);
        self.host.volumes.keeper.find_leftovers();
        let tasks: Vec<Task> = assignments::tasks(&self.assignments).cloned().collect();
        let runners: Vec<Runner> = tasks
            .into_iter()
            .filter_map(|task| self.runner(task))
            .collect();
        for runner in &runners {
            runner.adopt().await;
        }
        let programmed = self.follow().await;
        for runner in runners {
            swarm_loops::spawn("task", runner.run());
        }
        programmed
    }

    /// Finds out what became of the tasks' containers while no agent ran.
    pub(super) async fn adopt_containers(&mut self) {
        let containers = match self.host.executor.list().await {
            Ok(containers) => containers,
            Err(problem) => {
                error!(error = %problem, "cannot list the containers; tasks keep their last known state");
                self.unseen = true;
                return;
            }
        };
        let mut found = BTreeMap::new();
        for container in containers {
            let state = match container.status {
                Status::Created => ContainerState::Created,
                Status::Running { .. } => ContainerState::Running,
                // Waiting for the container returns its exit code, or that this is not known.
                Status::Exited { .. } | Status::Lost { .. } => ContainerState::Exited { code: 0 },
            };
            self.adopt_by_label(&container);
            found.insert(container.id.to_string(), (state, container));
        }
        for local in self.local.values_mut() {
            let found = found.get(&local.container_id);
            // The stored states of earlier releases lack these.
            if let Some(status) = &mut local.status.container
                && let Some((_, container)) = found
                && !local.status.state.is_terminal()
                && let Err(problem) = describe_data(&*self.host.executor, container, status).await
            {
                error!(error = %problem, name = container.name, "cannot list a task's anonymous volumes; its next task starts without them");
            }
            let state = adopt(local.status.state, found.map(|(state, _)| *state));
            if state == TaskState::Failed && local.status.state != TaskState::Failed {
                let text = "container vanished while the agent was away";
                local
                    .status
                    .set_conditions([Condition::new(ConditionKind::Vanished, text)]);
            }
            local.status.state = state;
        }
    }

    /// Takes a container as its task's if nothing else is known of the task, because the file with
    /// the tasks' states was lost.
    fn adopt_by_label(&mut self, container: &Container) {
        let label = container.spec.labels.get(spec::TASK_LABEL);
        let Some(task) = label.and_then(|id| id.parse::<TaskId>().ok()) else {
            return;
        };
        if self.assigned
            && !self
                .assignments
                .contains_key(&AssignmentKey::Task(task.clone()))
        {
            return; // the sweep ends it
        }
        self.local.entry(task).or_insert_with_key(|task| {
            info!(%task, container = %container.id, "container adopted by its label");
            LocalTask::new(container.id.to_string())
        });
    }
}

/// Leases their saved node-local addresses to the live tasks, and to no others.
pub(crate) fn restore_leases(tasks: &LocalTasks, network: &Network) {
    let mut addresses = network.addresses();
    for (id, task) in tasks {
        let owner = Owner::Task(id.clone());
        if !task.status.state.is_terminal() {
            for lease in &task.pool_leases {
                network.pools().restore(&owner, lease.clone());
            }
        }
        match task.local_address {
            Some(address) if !task.status.state.is_terminal() => addresses.restore(owner, address),
            Some(_) | None => addresses.release(&owner),
        }
    }
}
