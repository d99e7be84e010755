//! The facts about a container's data that only its node knows.

use swarm_agent_executor::{Container, Error as ExecutorError, Executor};
use swarm_model::types::ContainerStatus;

/// Puts into a task's status what the leader needs in order to keep its next one with its data.
pub(super) async fn describe_data(
    executor: &dyn Executor,
    container: &Container,
    status: &mut ContainerStatus,
) -> Result<(), ExecutorError> {
    let image_volume = container.image_volume();
    status.image_volume = image_volume.is_some();
    status.image_volume_path = image_volume.cloned().unwrap_or_default();
    status.program_kind = container.program_kind();

    if status.program_kind.is_database() {
        status.anonymous_volumes = executor.anonymous_volumes(container).await?;
    }
    Ok(())
}
