//! Containers that containerd has forgotten while they ran, because its root directory was emptied or
//! is on a disk that is not mounted. Only their cgroups still have their processes. A cgroup's name
//! has the container's ID, so after a reboot no other process is taken for one of them.

use std::time::Duration;

use swarm_model::types::DEFAULT_STOP_GRACE_PERIOD;
use tokio::time::{Instant, sleep};

use crate::Error;
use crate::containerd::{Engine, cgroup, shims};
use crate::signal::SIGTERM;
use crate::spec::ContainerId;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Engine {
    /// Passes a result on. If it says that the container is unknown, its processes have ended by then.
    pub(super) async fn unless_forgotten<T>(
        &self,
        id: &ContainerId,
        result: Result<T, Error>,
    ) -> Result<T, Error> {
        if let Err(Error::NoSuchContainer { .. }) = result {
            self.end_forgotten(id).await?;
        }
        result
    }

    /// Stops what runs of a container that containerd does not have. Its own stop signal and grace
    /// period were in containerd's record, so the defaults apply.
    pub(crate) async fn end_forgotten(&self, id: &ContainerId) -> Result<(), Error> {
        let cgroups_path = self.cgroups_path(id);
        if cgroup::is_empty(&cgroups_path) {
            return Ok(());
        }
        tracing::warn!(container = %id, "stopping a container that containerd has forgotten");

        let processes = cgroup::processes(&cgroups_path);
        for process in shims::without_parent_among(&processes) {
            cgroup::signal(&cgroups_path, process, SIGTERM);
        }
        let deadline = Instant::now() + DEFAULT_STOP_GRACE_PERIOD;
        while !cgroup::is_empty(&cgroups_path) && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }

        cgroup::kill_processes(id, &cgroups_path).await?;
        shims::kill_stuck(&self.config.socket, &self.config.namespace, id.as_str());
        Ok(())
    }
}
