//! The exclusive devices of a task. The scheduler gives each to one task, but it knows nothing of a
//! container whose task it has forgotten, as after a restore or a rejoin.

use swarm_agent_executor::{Container, ContainerId, Status};
use swarm_model::devices::exclusive;
use tokio::sync::OwnedMutexGuard;

use super::Runner;

impl Runner {
    /// Keeps other tasks with one of these devices from starting. Empty if the task has none.
    pub(super) async fn lock_devices(&self) -> Vec<OwnedMutexGuard<()>> {
        let mut names: Vec<&str> = exclusive(&self.task.generic_resources).collect();
        names.sort_unstable();
        names.dedup();
        let mut locks = Vec::new();
        for name in names {
            locks.push(self.host.starting_devices.lock(name).await);
        }
        locks
    }

    /// Whether another task's container runs with one of them.
    pub(super) fn is_device_held_by(&self, other: &Container, own: &ContainerId) -> bool {
        let held = &other.host_access.cdi_devices;
        other.id != *own
            && matches!(other.status, Status::Running { .. })
            && exclusive(&self.task.generic_resources).any(|name| held.iter().any(|it| it == name))
    }
}
