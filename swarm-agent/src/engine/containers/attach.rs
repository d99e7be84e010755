//! The streams of containers of this host: attached clients and logs.
//!
//! Clients inspect a container as soon as its output has ended. So the output of a standalone one
//! ends only when its supervisor has handled the exit.

use futures::{
    FutureExt as _, Stream, StreamExt as _,
    future::BoxFuture,
    stream::{self, BoxStream},
};
use swarm_agent_engine_api::{AttachSession, HostError, LogStream, WaitCondition};
use swarm_agent_executor::{AttachSpec, ContainerId};
use swarm_api::{
    container::{WaitResponse, attach::AttachOptions},
    logs::{LogLine, LogQuery},
};
use swarm_model::error::{Code, ControlError};

use super::container_error;
use crate::{engine::LocalHost, standalone::containers::Phase};

pub(super) async fn attach(
    host: &LocalHost,
    id: &ContainerId,
    options: &AttachOptions,
) -> Result<AttachSession, HostError> {
    let spec = AttachSpec {
        logs: options.logs,
        stream: options.stream,
        stdin: options.stdin,
    };
    let entry = host.containers.get(id).filter(|_| options.stream);
    let exit = entry.map(|entry| entry.wait(WaitCondition::NextExit));
    let attachment = host
        .executor()
        .attach(id, spec)
        .await
        .map_err(container_error)?;
    Ok(AttachSession {
        output: ending_after(attachment.output, exit),
        input: attachment.stdin,
        closes_stdin: attachment.closes_stdin,
    })
}

pub(super) async fn logs(
    host: &LocalHost,
    id: &ContainerId,
    query: &LogQuery,
) -> Result<LogStream, HostError> {
    let entry = host
        .containers
        .get(id)
        .filter(|_| query.follow && query.until.is_zero());
    let exit = entry.and_then(|entry| {
        // In this order, an exit in between is not waited for.
        let exit = entry.clone().wait(WaitCondition::NextExit);
        entry
            .read(|state| matches!(state.phase, Phase::Running { .. }))
            .then_some(exit)
    });
    let lines = host
        .executor()
        .logs(id, query)
        .await
        .map_err(container_error)?;
    let lines = lines.map(|line| match line {
        Ok(line) => Ok(LogLine {
            timestamp: line.time,
            source: line.source,
            data: line.text.into_bytes(),
            origin: None,
            attributes: line.attributes,
        }),
        Err(error) => Err(ControlError::new(Code::Unknown, error.to_string())),
    });
    Ok(ending_after(lines, exit))
}

fn ending_after<T: Send + 'static>(
    items: impl Stream<Item = T> + Send + 'static,
    exit: Option<BoxFuture<'static, WaitResponse>>,
) -> BoxStream<'static, T> {
    match exit {
        Some(exit) => items
            .chain(exit.map(|_| stream::empty()).flatten_stream())
            .boxed(),
        None => items.boxed(),
    }
}
