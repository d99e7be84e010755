//! Forwards the Engine API's requests about the cluster to this host's manager.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use swarm_agent_engine_api::{
    ControlPlane, LogSelector, LogStream, ServerIdentity, TaskScope, TokenRotation, current_author,
};
use swarm_api::{
    logs::{LogLine, LogOrigin, LogQuery},
    swarm::{
        cluster::{ClusterView, JoinTokens, SigningRoot},
        service::ServiceStatus,
    },
    system::events::Event,
};
use swarm_model::{
    agent_call::{AgentRequest, BackupOutcome, CallFailure, Reply, ReplyItem},
    autolock::SecretKey,
    ca::join_token,
    error::{Code, ControlError},
    id::{FileId, NetworkId, NodeId, ServiceId},
    requests::{
        BackupChange, BackupReport, Deployment, DeploymentPlan, Findings, Grant, Preview,
        RebalancePlan, Rotation, VolumeChange,
    },
    types::{
        CertificateIssuer, ClusterSpec, FileData, FileKind, FileSpec, Network, NetworkSpec, Node,
        NodeSpec, NodeTls, Role, Service, ServiceSpec, StoredFile, Task, User, UserSpec, Version,
        Volume,
    },
};
use swarm_proto::{
    client::{self, AgentsClient, ClusterEvent, ControlClient, LogMessage, LogReader},
    tls::{TlsError, new_csr, root_issuer},
};

use super::findings;
use crate::cluster::membership::Member;

/// The cluster behind this host's manager.
pub(super) struct Cluster {
    member: Arc<Member>,
}

impl Cluster {
    pub(super) fn new(member: Arc<Member>) -> Self {
        Self { member }
    }

    /// The client for a change, which names the caller of the present request.
    fn writer(&self) -> ControlClient {
        let author = current_author();
        self.member.control().on_behalf_of(author.as_deref())
    }
}

#[async_trait]
impl ControlPlane for Cluster {
    async fn cluster(&self) -> Result<ClusterView, ControlError> {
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

    async fn update_cluster(
        &self,
        version: Version,
        spec: ClusterSpec,
        rotation: TokenRotation,
        root: Option<SigningRoot>,
    ) -> Result<(), ControlError> {
        self.writer()
            .update_cluster(version, &spec, rotation, root)
            .await
            .map(drop)
    }

    async fn change_data_path_port(&self, port: u16) -> Result<(), ControlError> {
        self.writer().change_data_path_port(port).await.map(drop)
    }

    async fn unlock_key(&self) -> Result<Option<SecretKey>, ControlError> {
        self.member.control().unlock_key().await
    }

    async fn nodes(&self) -> Result<Vec<Node>, ControlError> {
        self.member.control().nodes().await
    }

    async fn node(&self, reference: &str) -> Result<Node, ControlError> {
        self.member.control().node(reference).await
    }

    async fn update_node(
        &self,
        id: &NodeId,
        version: Version,
        spec: NodeSpec,
    ) -> Result<(), ControlError> {
        self.writer()
            .update_node(id, version, &spec)
            .await
            .map(drop)
    }

    async fn remove_node(&self, id: &NodeId, force: bool) -> Result<(), ControlError> {
        self.writer().remove_node(id.as_str(), force).await
    }

    async fn services(&self) -> Result<Vec<Service>, ControlError> {
        self.member.control().services().await
    }

    async fn service_counts(&self) -> Result<BTreeMap<ServiceId, ServiceStatus>, ControlError> {
        let counts = self.member.control().service_counts().await?.into_iter();
        Ok(counts
            .map(|counts| {
                let status = ServiceStatus {
                    running_tasks: counts.running,
                    desired_tasks: counts.desired,
                    completed_tasks: counts.completed,
                };
                (counts.service, status)
            })
            .collect())
    }

    async fn service(&self, reference: &str) -> Result<Service, ControlError> {
        self.member.control().service(reference).await
    }

    async fn create_service(&self, spec: ServiceSpec) -> Result<ServiceId, ControlError> {
        Ok(self.writer().create_service(&spec).await?.id)
    }

    async fn preview_service(&self, spec: ServiceSpec) -> Result<Preview, ControlError> {
        self.member.control().preview_service(&spec).await
    }

    async fn plan_deployment(
        &self,
        deployment: &Deployment,
    ) -> Result<DeploymentPlan, ControlError> {
        self.writer().plan_deployment(deployment).await
    }

    async fn update_service(
        &self,
        id: &ServiceId,
        version: Version,
        spec: ServiceSpec,
        rollback: bool,
    ) -> Result<(), ControlError> {
        self.writer()
            .update_service(id, version, &spec, rollback)
            .await
            .map(drop)
    }

    async fn rebalance_services(
        &self,
        references: &[String],
        dry_run: bool,
    ) -> Result<RebalancePlan, ControlError> {
        self.writer().rebalance_services(references, dry_run).await
    }

    async fn wake_service(&self, id: &ServiceId) -> Result<(), ControlError> {
        self.writer().wake_service(id.as_str()).await
    }

    async fn remove_service(&self, id: &ServiceId) -> Result<(), ControlError> {
        self.writer().remove_service(id.as_str()).await
    }

    async fn tasks(&self, scope: TaskScope) -> Result<Vec<Task>, ControlError> {
        let control = self.member.control();
        match scope {
            TaskScope::All => control.tasks().await,
            TaskScope::Service(service) => control.tasks_of_service(&service).await,
            TaskScope::Node(node) => control.tasks_of_node(&node).await,
        }
    }

    async fn task(&self, reference: &str) -> Result<Task, ControlError> {
        self.member.control().task(reference).await
    }

    async fn networks(&self) -> Result<Vec<Network>, ControlError> {
        self.member.control().networks().await
    }

    async fn network(&self, reference: &str) -> Result<Network, ControlError> {
        self.member.control().network(reference).await
    }

    async fn create_network(&self, spec: NetworkSpec) -> Result<NetworkId, ControlError> {
        Ok(self.writer().create_network(&spec).await?.id)
    }

    async fn remove_network(&self, id: &NetworkId) -> Result<(), ControlError> {
        self.writer().remove_network(id).await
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

    async fn files(&self, kind: FileKind) -> Result<Vec<StoredFile>, ControlError> {
        self.member.control().files(kind).await
    }

    async fn file(&self, kind: FileKind, reference: &str) -> Result<StoredFile, ControlError> {
        self.member.control().file(kind, reference).await
    }

    async fn create_file(&self, kind: FileKind, spec: FileSpec) -> Result<FileId, ControlError> {
        Ok(self.writer().create_file(kind, &spec).await?.id)
    }

    async fn update_file(
        &self,
        kind: FileKind,
        id: &FileId,
        version: Version,
        spec: FileSpec,
        keep_content: bool,
    ) -> Result<(), ControlError> {
        let writer = self.writer();
        let updated = writer.update_file(kind, id, version, &spec, keep_content);
        updated.await.map(drop)
    }

    async fn rotate_file(
        &self,
        kind: FileKind,
        reference: &str,
        data: FileData,
    ) -> Result<Rotation, ControlError> {
        self.writer().rotate_file(kind, reference, data).await
    }

    async fn remove_file(&self, kind: FileKind, id: &FileId) -> Result<(), ControlError> {
        self.writer().remove_file(kind, id).await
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

    async fn volumes(&self) -> Result<Vec<Volume>, ControlError> {
        self.member.control().volumes().await
    }

    async fn change_volume(
        &self,
        name: &str,
        change: VolumeChange,
    ) -> Result<Volume, ControlError> {
        self.writer().change_volume(name, &change).await
    }

    async fn backup_report(&self) -> Result<BackupReport, ControlError> {
        self.member.control().backup_report().await
    }

    async fn change_backups(&self, change: BackupChange) -> Result<u64, ControlError> {
        self.writer().change_backups(&change).await
    }

    async fn snapshots(&self, volume: &str) -> Result<BackupOutcome, ControlError> {
        self.member.control().snapshots(volume).await
    }

    async fn users(&self) -> Result<Vec<User>, ControlError> {
        self.member.control().users().await
    }

    async fn create_user(
        &self,
        spec: UserSpec,
        csr_pem: String,
    ) -> Result<(String, String), ControlError> {
        let signed = self.writer().create_user(&spec, csr_pem).await?;
        Ok((signed.cert_pem, signed.ca_pem))
    }

    async fn renew_user(&self, name: &str, lifetime: Duration) -> Result<(), ControlError> {
        self.writer().renew_user(name, lifetime).await
    }

    async fn update_user(&self, name: &str, allows_host_root: bool) -> Result<(), ControlError> {
        self.writer().update_user(name, allows_host_root).await
    }

    async fn remove_user(&self, name: &str) -> Result<(), ControlError> {
        self.writer().remove_user(name).await
    }

    async fn grant(&self, name: &str, fingerprint: &str) -> Result<Grant, ControlError> {
        self.member.control().grant(name, fingerprint).await
    }

    async fn server_identity(&self) -> Result<ServerIdentity, ControlError> {
        let csr = new_csr().map_err(|error| ControlError::new(Code::Unknown, error.to_string()))?;
        let signed = self
            .member
            .control()
            .server_certificate(csr.csr_pem)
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
