//! The streams of containers of this host.

use swarm_agent_engine_api::{AttachSession, HostError};
use swarm_agent_executor::{AttachSpec, ContainerId, Executor};
use swarm_api::container::attach::AttachOptions;

use super::container_error;

pub(super) async fn attach(
    executor: &dyn Executor,
    id: &ContainerId,
    options: &AttachOptions,
) -> Result<AttachSession, HostError> {
    let spec = AttachSpec {
        logs: options.logs,
        stream: options.stream,
        stdin: options.stdin,
    };
    let attachment = executor.attach(id, spec).await.map_err(container_error)?;
    Ok(AttachSession {
        output: attachment.output,
        input: attachment.stdin,
        closes_stdin: attachment.closes_stdin,
    })
}
