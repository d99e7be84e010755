//! The cluster as the API sees it. The agent implements these traits with its connection to a
//! manager, and forwards the cluster's errors.

use async_trait::async_trait;
use futures::stream::BoxStream;
use swarm_api::{
    logs::{LogLine, LogQuery},
    swarm::cluster::ClusterView,
    system::events::Event,
};
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, Reply, ReplyItem},
    autolock::SecretKey,
    error::ControlError,
    id::TaskId,
    requests::{Findings, calls::prelude::*},
};

/// The lines of a log. The stream ends after an error.
pub type LogStream = BoxStream<'static, Result<LogLine, ControlError>>;

/// The tasks whose log is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogSelector {
    /// All tasks of a service.
    Service(ServiceId),
    /// One task.
    Task(TaskId),
}

/// What the TLS port needs for a handshake. All three are PEM.
#[derive(Clone, derive_more::Debug)]
pub struct ServerIdentity {
    /// The users' root.
    pub ca_pem: String,
    /// The port's certificate.
    pub cert_pem: String,
    /// Its private key.
    #[debug(skip)]
    pub key_pem: String,
}

/// Declares a trait with a method for each row of the table.
macro_rules! declare_trait {
    ($(
        $(#[$doc:meta])*
        $kind:ident $name:ident($($argument:ident: $type:ty),*) -> $reply:ty
            = $rpc:ident $message:tt $(in $stream:ident)? $(within $seconds:literal)?;
    )*) => {
        /// The calls of [`swarm_model::requests::calls`], which the agent passes to its manager as
        /// they are. The author of a change is [`crate::current_author`].
        #[async_trait]
        pub trait ControlCalls: Send + Sync + 'static {
            $(
                $(#[$doc])*
                async fn $name(&self, $($argument: $type),*) -> Result<$reply, ControlError>;
            )*
        }
    };
}

swarm_model::control_calls!(declare_trait);

/// The cluster: the calls of the table, and those that have logic in the agent.
#[async_trait]
pub trait ControlPlane: ControlCalls {
    /// The cluster, its join tokens and the root it trusts.
    async fn cluster_view(&self) -> Result<ClusterView, ControlError>;

    /// The key that unlocks a restarted manager; `None` while managers are not locked.
    async fn unlock_key(&self) -> Result<Option<SecretKey>, ControlError>;

    /// What changes in the cluster from now on: only tasks, or everything but tasks. The stream
    /// ends when this node's manager stops.
    async fn events(&self, tasks: bool) -> Result<BoxStream<'static, Event>, ControlError>;

    /// The latest notable changes that this node's manager has applied, oldest first.
    async fn past_events(&self) -> Result<Vec<Event>, ControlError>;

    /// The state of the cluster and its problems. Any node has them, also without a leader.
    async fn findings(&self) -> Result<Findings, ControlError>;

    /// The output of tasks on any node. The implementation applies the query, because only the
    /// nodes have the lines.
    async fn logs(&self, selector: LogSelector, query: LogQuery)
    -> Result<LogStream, ControlError>;

    /// A new key and certificate for this manager's TLS port.
    async fn server_identity(&self) -> Result<ServerIdentity, ControlError>;

    /// Calls the agent of any node, and waits for its whole reply.
    async fn call_agent(&self, node: &NodeId, request: &AgentRequest) -> Reply;

    /// Calls the agent of any node without a time limit, until the stream is dropped. An incomplete
    /// reply ends with a failure.
    async fn open_agent(
        &self,
        node: &NodeId,
        request: &AgentRequest,
    ) -> BoxStream<'static, Result<ReplyItem, CallFailure>>;
}
