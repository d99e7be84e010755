//! Freezes and thaws the processes of a container. Only containerd records whether it is paused.

use containerd_client::services::v1::{PauseTaskRequest, ResumeTaskRequest};
use containerd_client::types::v1::{Process, Status as TaskStatus};

use crate::Error;
use crate::containerd::Engine;
use crate::executor::Event;
use crate::signal::SIGKILL;
use crate::spec::ContainerId;

pub(crate) fn is_paused(task: &Process) -> bool {
    matches!(task.status(), TaskStatus::Paused | TaskStatus::Pausing)
}

impl Engine {
    pub(crate) async fn pause(&self, id: &ContainerId) -> Result<(), Error> {
        let _pausing = self.containers.lock(id).await;
        if self.is_paused(id).await? {
            return Err(Error::AlreadyPaused { id: id.clone() });
        }
        let container_id = id.to_string();
        let request = self.api.request(PauseTaskRequest { container_id });
        let pause = async { self.api.tasks().pause(request).await };
        let paused = self.containers.change_task(id, pause).await;
        paused.map_err(self.api.failed("pause task"))?;
        self.events.publish(Event::Paused { id: id.clone() });
        Ok(())
    }

    pub(crate) async fn resume(&self, id: &ContainerId) -> Result<(), Error> {
        let _resuming = self.containers.lock(id).await;
        if !self.is_paused(id).await? {
            return Err(Error::NotPaused { id: id.clone() });
        }
        self.resume_task(id).await
    }

    /// Resumes a paused container that has been sent a signal to end it, which a frozen process
    /// cannot act on.
    pub(super) async fn resume_for_signal(
        &self,
        id: &ContainerId,
        signal: u32,
    ) -> Result<(), Error> {
        if !matches!(self.is_paused(id).await, Ok(true))
            || (signal != SIGKILL && signal != self.containers.record(id).await?.stop_signal)
        {
            return Ok(());
        }
        match self.resume_task(id).await {
            // SIGKILL may have ended it already.
            Err(error @ Error::Containerd { .. }) => {
                tracing::debug!(container = %id, %error, "cannot resume a container after a signal");
                Ok(())
            }
            resumed => resumed,
        }
    }

    /// Fails if the container does not run.
    async fn is_paused(&self, id: &ContainerId) -> Result<bool, Error> {
        match self.containers.known_task(id).await? {
            Some(task) if is_paused(&task) => Ok(true),
            Some(task) if task.status() == TaskStatus::Running => Ok(false),
            Some(_) | None => Err(self.containers.not_running(id).await),
        }
    }

    async fn resume_task(&self, id: &ContainerId) -> Result<(), Error> {
        let container_id = id.to_string();
        let request = self.api.request(ResumeTaskRequest { container_id });
        let resume = async { self.api.tasks().resume(request).await };
        let resumed = self.containers.change_task(id, resume).await;
        resumed.map_err(self.api.failed("resume task"))?;
        self.events.publish(Event::Resumed { id: id.clone() });
        Ok(())
    }
}
