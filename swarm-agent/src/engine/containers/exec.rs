//! Commands in containers of this host.

use futures::FutureExt as _;
use swarm_agent_engine_api::{ExecSession, HostError};
use swarm_agent_executor::{self as executor, ContainerId, ExecSpec, Executor};
use swarm_api::container::exec::ExecCreate;

use super::container_error;

/// Runs a command in a running container.
pub(super) async fn run(
    executor: &dyn Executor,
    id: &ContainerId,
    request: ExecCreate,
) -> Result<ExecSession, HostError> {
    let given = |text: String| Some(text).filter(|text| !text.is_empty());
    let spec = ExecSpec {
        command: request.cmd,
        env: request.env,
        workdir: given(request.working_dir),
        user: given(request.user),
        tty: request.tty,
        stdin: request.attach_stdin,
        console_size: request.console_size,
        privileged: request.privileged,
    };
    let stream = executor.exec_stream(id, &spec).await.map_err(|error| {
        if let executor::Error::Exec { exit_code, message } = &error {
            HostError::CannotExecute {
                code: *exit_code,
                reason: message.clone(),
            }
        } else {
            container_error(error)
        }
    })?;
    let exit_code = stream.exit_code;
    Ok(ExecSession {
        pid: stream.pid,
        detach: None,
        output: stream.output,
        exit: async move { exit_code.await.ok()?.ok().map(i64::from) }.boxed(),
        input: stream.stdin,
        resize: stream.resize,
    })
}
