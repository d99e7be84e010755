//! Forwards the Engine API's requests about the cluster to this host's manager.

use std::sync::Arc;

use async_trait::async_trait;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use swarm_agent_engine_api::{ControlCalls, ControlPlane, LogSelector, LogStream, ServerIdentity};
use swarm_api::{
    logs::{LogLine, LogOrigin, LogQuery},
    swarm::cluster::{ClusterView, JoinTokens},
    system::events::Event,
};
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, Reply, ReplyItem},
    autolock::SecretKey,
    ca::join_token,
    error::{Code, ControlError},
    requests::{Findings, calls::prelude::*},
    types::{CertificateIssuer, NodeTls, Role},
};
use swarm_proto::{
    client::{self, AgentsClient, ClusterEvent, LogMessage, LogReader},
    tls::{TlsError, new_csr, root_issuer},
};

use super::findings;
use crate::cluster::membership::Member;

/// The cluster behind this host's manager.
pub(super) struct LocalManager {
    member: Arc<Member>,
}

impl LocalManager {
    pub(super) fn new(member: Arc<Member>) -> Self {
        Self { member }
    }
}

/// Forwards each row of the table to the client's method of the same name.
macro_rules! forward {
    ($(
        $(#[$doc:meta])*
        $kind:ident $name:ident($($argument:ident: $type:ty),*) -> $reply:ty
            = $rpc:ident $message:tt $(in $stream:ident)? $(within $seconds:literal)?;
    )*) => {
        #[async_trait]
        impl ControlCalls for LocalManager {
            $(
                async fn $name(&self, $($argument: $type),*) -> Result<$reply, ControlError> {
                    self.member.control().$name($($argument),*).await
                }
            )*
        }
    };
}

swarm_model::control_calls!(forward);

#[async_trait]
impl ControlPlane for LocalManager {
    async fn cluster_view(&self) -> Result<ClusterView, ControlError> {
        let cluster = self.member.control().cluster().await?;
        let token = |role| join_token(&cluster.root_ca, role).map(|token| token.to_string());
        let join_tokens = JoinTokens {
            worker: token(Role::Worker).unwrap_or_default(),
            manager: token(Role::Manager).unwrap_or_default(),
        };
        // During a rotation SwarmKit shows the old root as trusted and the new one as the issuer.
        let mut issuer = swarm_model::ca::issuer(&cluster.root_ca).clone();
        if issuer == CertificateIssuer::default() {
            // The cluster was made by a version that did not store the issuer.
            let unreadable = |error: TlsError| ControlError::new(Code::Unknown, error.to_string());
            issuer = root_issuer(&cluster.root_ca.cert_pem).map_err(unreadable)?;
        }
        let tls = NodeTls {
            trust_root: cluster.root_ca.cert_pem.clone(),
            issuer_subject: issuer.subject,
            issuer_public_key: issuer.public_key,
        };
        Ok(ClusterView {
            cluster,
            join_tokens,
            tls,
        })
    }

    async fn unlock_key(&self) -> Result<Option<SecretKey>, ControlError> {
        self.member.control().unlock_key().await
    }

    async fn events(&self, tasks: bool) -> Result<BoxStream<'static, Event>, ControlError> {
        let changes = self.member.control().watch(tasks).await?;
        Ok(changes.map(event).boxed())
    }

    async fn past_events(&self) -> Result<Vec<Event>, ControlError> {
        let changes = self.member.control().past_events().await?;
        Ok(changes.into_iter().map(event).collect())
    }

    async fn findings(&self) -> Result<Findings, ControlError> {
        findings::of_swarm(&self.member).await
    }

    async fn logs(
        &self,
        selector: LogSelector,
        query: LogQuery,
    ) -> Result<LogStream, ControlError> {
        let selector = match selector {
            LogSelector::Service(service) => client::LogSelector {
                services: vec![service],
                ..client::LogSelector::default()
            },
            LogSelector::Task(task) => client::LogSelector {
                tasks: vec![task],
                ..client::LogSelector::default()
            },
        };
        Ok(lines(
            self.member.logs().subscribe(&selector, &query).await?,
        ))
    }

    async fn server_identity(&self) -> Result<ServerIdentity, ControlError> {
        let csr = new_csr().map_err(|error| ControlError::new(Code::Unknown, error.to_string()))?;
        let signed = self
            .member
            .control()
            .server_certificate(&csr.csr_pem)
            .await?;
        Ok(ServerIdentity {
            ca_pem: signed.ca_pem,
            cert_pem: signed.cert_pem,
            key_pem: csr.key_pem,
        })
    }

    async fn call_agent(&self, node: &NodeId, request: &AgentRequest) -> Reply {
        let agents = AgentsClient::new(self.member.parts().options.manager_channel());
        agents.call(node, request).await
    }

    async fn open_agent(
        &self,
        node: &NodeId,
        request: &AgentRequest,
    ) -> BoxStream<'static, Result<ReplyItem, CallFailure>> {
        let agents = AgentsClient::new(self.member.parts().options.manager_channel());
        let (input, inputs) = tokio::sync::mpsc::channel(1);
        let opened = agents.open(node, request, inputs).await;
        let items = opened.unwrap_or_else(|failure| stream::iter([Err(failure)]).boxed());
        let items = items.inspect(move |_| {
            let _open = &input; // the call ends with its input
        });
        items.boxed()
    }
}

fn event(change: ClusterEvent) -> Event {
    Event {
        kind: change.kind,
        action: change.action,
        id: change.id,
        attributes: change.attributes,
        swarm: true,
        at: change.at,
        ..Event::default()
    }
}

/// The lines of a subscription. If some are missing, the stream ends with an error that says so.
fn lines(reader: LogReader<client::LogBatch>) -> LogStream {
    let start = Some((reader, Vec::new()));
    let batches = stream::unfold(start, |state| async {
        let (mut reader, mut missing) = state?;
        match reader.next().await {
            Ok(Some(batch)) => {
                missing.extend(batch.warning);
                let lines: Vec<_> = batch.messages.into_iter().map(line).map(Ok).collect();
                Some((lines, Some((reader, missing))))
            }
            Ok(None) if missing.is_empty() => None,
            Ok(None) => Some((vec![Err(incomplete(&missing))], None)),
            Err(error) => Some((vec![Err(error)], None)),
        }
    });
    batches.flat_map(stream::iter).boxed()
}

/// SwarmKit's text for a log of which some nodes sent nothing, or not all.
fn incomplete(reasons: &[String]) -> ControlError {
    let text = format!(
        "warning: incomplete log stream. some logs could not be retrieved for the following reasons: {}",
        reasons.join(", ")
    );
    ControlError::new(Code::Unknown, text)
}

fn line(message: LogMessage) -> LogLine {
    LogLine {
        timestamp: message.timestamp,
        source: message.stream,
        data: message.data,
        origin: Some(LogOrigin {
            node: message.node,
            service: message.service,
            task: message.task,
        }),
        attributes: message.attributes,
    }
}
