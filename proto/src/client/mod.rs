//! Clients with core types as arguments and results, for the Engine API and the agent. Every call
//! has a time limit, and every failure is a [`ControlError`].

mod agents;
mod ca;
mod control;
mod local;
pub mod logs;
pub mod session;

use std::time::Duration;

pub use swarm_model::ca::SigningRoot;
use swarm_model::error::{Code, ControlError};
use tonic::{Response, Status, Streaming};

pub use self::{
    logs::{
        LogBatch, LogMessage, LogPublisher, LogReader, LogSelector, LogSubscription, LogsClient,
    },
    session::{
        AgentEvent, DispatcherClient, Hello, ManagerEvent, ManagerInfo, SessionReceiver,
        SessionSender, Trust, Welcome,
    },
};
use crate::{ConvertError, Wire, status};
pub use agents::{
    AGENT_CALL_TIMEOUT, AgentsClient, IncomingCall, IncomingCalls, ReplySender, ReplyStream,
};
pub use ca::{CaClient, NodeCertificate};
pub use control::{AUTHOR_KEY, ClusterEvent, ControlClient};
pub use local::{InitRequest, Initialized, LocalClient, ManagerState, Phase, RestoreRequest};

/// Time limit for a call that waits for a Raft commit at most.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for a call that waits for other managers (init, join).
pub const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits for the result of a call, at most for `limit`.
pub async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, ControlError> {
    match tokio::time::timeout(limit, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(refusal)) => Err(status::from_status(&refusal)),
        Err(_elapsed) => Err(timed_out(limit)),
    }
}

/// Collects a list that is streamed item by item.
pub(crate) async fn collect<T: Wire>(
    limit: Duration,
    call: impl Future<Output = Result<Response<Streaming<T::Message>>, Status>>,
) -> Result<Vec<T>, ControlError> {
    let all = async {
        let mut stream = call.await?.into_inner();
        let mut items = Vec::new();
        while let Some(message) = stream.message().await? {
            items.push(message);
        }
        Ok(Response::new(items))
    };
    within(limit, all)
        .await?
        .into_iter()
        .map(T::from_wire)
        .collect::<Result<_, _>>()
        .map_err(|error| unreadable(&error))
}

fn timed_out(limit: Duration) -> ControlError {
    ControlError::new(
        Code::DeadlineExceeded,
        format!("the manager did not respond within {} s", limit.as_secs()),
    )
}

/// The error for a response that cannot be converted. The other side has a different version.
pub(crate) fn unreadable(error: &ConvertError) -> ControlError {
    ControlError::new(
        Code::Unknown,
        format!("the manager's response cannot be read: {error}"),
    )
}

/// Converts a response.
pub(crate) fn read<T: Wire>(message: T::Message) -> Result<T, ControlError> {
    T::from_wire(message).map_err(|error| unreadable(&error))
}
