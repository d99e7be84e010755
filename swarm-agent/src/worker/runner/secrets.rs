//! Asks the leader for the values of a task's secrets that have a driver.

use swarm_agent_core::secret_drivers::{Step, step};
use swarm_model::types::{Condition, FileData, FileReference};
use tokio::time::sleep;

use super::{Runner, StepError, lifecycle::RETRY};

impl Runner {
    /// Gets each value once, however often the task uses the secret.
    pub(super) async fn fetch_secrets(&mut self) -> Result<(), StepError> {
        for secret in self.task.spec.container.secrets.clone() {
            let file = self.files.get(&secret.file);
            if file.is_some_and(|it| it.has_driver && it.data.bytes().is_empty()) {
                let value = self.fetch_secret(&secret).await?;
                let file = self.files.entry(secret.file);
                file.and_modify(|file| file.data = value);
            }
        }
        Ok(())
    }

    async fn fetch_secret(&mut self, secret: &FileReference) -> Result<FileData, StepError> {
        let mut pauses = RETRY;
        loop {
            let reply = match self.host.leader.connect() {
                Ok(leader) => leader.get_secret(&self.task.id, &secret.file).await,
                Err(error) => Err(error),
            };
            match step(&secret.name, reply) {
                Step::Use(value) => return Ok(value),
                Step::Reject(error) => return Err(StepError::File(error)),
                Step::Wait(error) => self.report_error(Condition::other(error)),
            }
            sleep(pauses.pause()).await;
        }
    }
}
