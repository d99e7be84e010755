//! User requests to the cluster. The Engine API uses this client.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, stream::BoxStream};
use swarm_model::{
    agent_call::BackupOutcome,
    autolock::SecretKey,
    ca::SigningRoot,
    error::ControlError,
    id::{FileId, NetworkId, NodeId, ServiceId},
    requests::{
        BackupChange, BackupReport, Deployment, DeploymentPlan, Leftover, Preview, RebalancePlan,
        Rotation, TokenRotation, VolumeChange,
    },
    time::Timestamp,
    types::{
        BanChange, BanOutcome, BanShard, Cluster, ClusterSpec, FileData, FileKind, FileSpec,
        Network, NetworkSpec, Node, NodeSpec, Service, ServiceSpec, StoredFile, Task, Version,
        Volume,
    },
};
use tonic::{Request, metadata::AsciiMetadataValue, transport::Channel};
use zeroize::Zeroize as _;

use super::{CALL_TIMEOUT, collect, read, within};
use crate::{MAX_MESSAGE_BYTES, Wire, wire};

/// The metadata that names the client on whose behalf a change is requested.
pub const AUTHOR_KEY: &str = "swarm-author";
/// The longest wait for a list of snapshots. The agent gives up a silent store after a minute.
const LIST_TIMEOUT: Duration = Duration::from_mins(2);

/// Task counts of a service, as `service ls` shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct ServiceCounts {
    /// The service.
    pub service: ServiceId,
    /// Tasks that run and should run.
    pub running: u64,
    /// Tasks that should run.
    pub desired: u64,
    /// Tasks that ended with exit code 0.
    pub completed: u64,
}

/// An object was created, changed or removed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct ClusterEvent {
    /// Kind of the object: `service`, `node`, ...
    pub kind: String,
    /// `create`, `update` or `remove`.
    pub action: String,
    /// Identifier of the object.
    pub id: String,
    /// The object's name, and what has changed, by the names of Docker's events.
    pub attributes: BTreeMap<String, String>,
    /// When, by the clock of the manager that proposed the change.
    pub at: Timestamp,
}

/// Client of `swarm.v1.Control`. Cheap to clone.
///
/// A `reference` is an identifier, a name or an unambiguous prefix of an identifier.
#[derive(Clone, Debug)]
pub struct ControlClient {
    inner: wire::control_client::ControlClient<Channel>,
    author: Option<AsciiMetadataValue>,
}

impl ControlClient {
    /// Makes a client that uses a channel from [`crate::tls`].
    pub fn new(channel: Channel) -> Self {
        Self {
            inner: wire::control_client::ControlClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES),
            author: None,
        }
    }

    /// A client whose changes are those of `author`. Without one, their author is unknown.
    #[must_use]
    pub fn on_behalf_of(self, author: Option<&str>) -> Self {
        let author = author.and_then(|name| name.parse().ok());
        Self { author, ..self }
    }

    /// The request for a change.
    pub(super) fn signed<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(author) = &self.author {
            request.metadata_mut().insert(AUTHOR_KEY, author.clone());
        }
        request
    }

    pub(super) fn rpc(&self) -> wire::control_client::ControlClient<Channel> {
        self.inner.clone()
    }

    /// Gets the cluster object. It contains the secrets of the join tokens, but not the private key
    /// of the certificate authority.
    pub async fn cluster(&self) -> Result<Cluster, ControlError> {
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.get_cluster(wire::Empty {})).await?)
    }

    /// Changes the cluster's settings and rotates tokens. It also starts a rotation of the root if
    /// the settings or `root` request one.
    pub async fn update_cluster(
        &self,
        version: Version,
        spec: &ClusterSpec,
        rotation: TokenRotation,
        root: Option<SigningRoot>,
    ) -> Result<Cluster, ControlError> {
        let root = root.unwrap_or_default();
        let request = wire::UpdateClusterRequest {
            version: version.to_wire(),
            spec: Some(spec.to_wire()),
            rotate_worker_token: rotation.worker,
            rotate_manager_token: rotation.manager,
            rotate_manager_unlock_key: rotation.unlock_key,
            signing_ca_cert: root.cert_pem,
            signing_ca_key: root.key_pem,
        };
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.update_cluster(self.signed(request))).await?)
    }

    /// Moves the packets between nodes to another UDP port.
    pub async fn change_data_path_port(&self, port: u16) -> Result<Cluster, ControlError> {
        let (mut rpc, port) = (self.rpc(), port.to_wire());
        let change = rpc.change_data_path_port(self.signed(wire::DataPathPortRequest { port }));
        read(within(CALL_TIMEOUT, change).await?)
    }

    /// Gets the key that unlocks managers after a restart. `None` if managers are not locked.
    pub async fn unlock_key(&self) -> Result<Option<SecretKey>, ControlError> {
        let mut rpc = self.rpc();
        let mut response = within(CALL_TIMEOUT, rpc.get_unlock_key(wire::Empty {})).await?;
        let key = SecretKey::from_slice(&response.unlock_key);
        response.unlock_key.zeroize();
        Ok(key)
    }

    /// Gets a backup of the cluster, sealed with `key`. It is complete unless an item is an error.
    pub async fn backup(
        &self,
        key: &SecretKey,
    ) -> Result<BoxStream<'static, Result<Vec<u8>, ControlError>>, ControlError> {
        let mut rpc = self.rpc();
        let key = key.bytes().to_vec();
        let parts = within(CALL_TIMEOUT, rpc.get_backup(wire::BackupRequest { key })).await?;
        let data = |part: Result<wire::BackupPart, tonic::Status>| match part {
            Ok(part) => Ok(part.data),
            Err(refusal) => Err(crate::status::from_status(&refusal)),
        };
        Ok(parts.map(data).boxed())
    }

    /// Gets all nodes.
    pub async fn nodes(&self) -> Result<Vec<Node>, ControlError> {
        collect(self.rpc().list_nodes(wire::Empty {})).await
    }

    /// Gets a node. A node's name is its hostname.
    pub async fn node(&self, reference: &str) -> Result<Node, ControlError> {
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.get_node(by(reference))).await?)
    }

    /// Replaces a node's specification.
    pub async fn update_node(
        &self,
        id: &NodeId,
        version: Version,
        spec: &NodeSpec,
    ) -> Result<Node, ControlError> {
        let request = wire::UpdateNodeRequest {
            id: id.to_wire(),
            version: version.to_wire(),
            spec: Some(spec.to_wire()),
        };
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.update_node(self.signed(request))).await?)
    }

    /// Removes a node. Without `force` it must be down.
    pub async fn remove_node(&self, reference: &str, force: bool) -> Result<(), ControlError> {
        let request = wire::RemoveNodeRequest {
            reference: reference.to_owned(),
            force,
        };
        let mut rpc = self.rpc();
        within(CALL_TIMEOUT, rpc.remove_node(self.signed(request))).await?;
        Ok(())
    }

    /// Gets all services.
    pub async fn services(&self) -> Result<Vec<Service>, ControlError> {
        collect(self.rpc().list_services(wire::Empty {})).await
    }

    /// Gets the task counts of all services.
    pub async fn service_counts(&self) -> Result<Vec<ServiceCounts>, ControlError> {
        collect(self.rpc().list_service_statuses(wire::Empty {})).await
    }

    /// Gets a service.
    pub async fn service(&self, reference: &str) -> Result<Service, ControlError> {
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.get_service(by(reference))).await?)
    }

    /// Creates a service.
    pub async fn create_service(&self, spec: &ServiceSpec) -> Result<Service, ControlError> {
        let request = wire::CreateServiceRequest {
            spec: Some(spec.to_wire()),
        };
        let mut rpc = self.rpc();
        let call = Box::pin(rpc.create_service(self.signed(request)));
        read(within(CALL_TIMEOUT, call).await?)
    }

    /// Returns where the tasks of a service would run, without creating it.
    pub async fn preview_service(&self, spec: &ServiceSpec) -> Result<Preview, ControlError> {
        let request = wire::CreateServiceRequest {
            spec: Some(spec.to_wire()),
        };
        let mut rpc = self.rpc();
        let call = Box::pin(rpc.preview_service(request));
        read(within(CALL_TIMEOUT, call).await?)
    }

    /// Returns what a deployment would do, without changing anything.
    pub async fn plan_deployment(
        &self,
        deployment: &Deployment,
    ) -> Result<DeploymentPlan, ControlError> {
        let mut rpc = self.rpc();
        let call = Box::pin(rpc.plan_deployment(self.signed(deployment.to_wire())));
        read(within(CALL_TIMEOUT, call).await?)
    }

    /// Replaces a service's specification. With `rollback` the previous one is restored and `spec`
    /// is ignored.
    pub async fn update_service(
        &self,
        id: &ServiceId,
        version: Version,
        spec: &ServiceSpec,
        rollback: bool,
    ) -> Result<Service, ControlError> {
        let request = wire::UpdateServiceRequest {
            id: id.to_wire(),
            version: version.to_wire(),
            spec: Some(spec.to_wire()),
            rollback,
        };
        let mut rpc = self.rpc();
        let call = Box::pin(rpc.update_service(self.signed(request)));
        read(within(CALL_TIMEOUT, call).await?)
    }

    /// Removes a service and its tasks.
    pub async fn remove_service(&self, reference: &str) -> Result<(), ControlError> {
        let mut rpc = self.rpc();
        within(CALL_TIMEOUT, rpc.remove_service(self.signed(by(reference)))).await?;
        Ok(())
    }

    /// Starts the tasks of a service that sleeps.
    pub async fn wake_service(&self, reference: &str) -> Result<(), ControlError> {
        let mut rpc = self.rpc();
        within(CALL_TIMEOUT, rpc.wake_service(self.signed(by(reference)))).await?;
        Ok(())
    }

    /// Has the leader rebalance these services, or all if none is named, and returns the expected
    /// moves. With `dry_run` nothing moves.
    pub async fn rebalance_services(
        &self,
        references: &[String],
        dry_run: bool,
    ) -> Result<RebalancePlan, ControlError> {
        let request = wire::RebalanceRequest {
            services: references.to_vec(),
            dry_run,
        };
        let mut rpc = self.rpc();
        let call = Box::pin(rpc.rebalance_services(self.signed(request)));
        read(within(CALL_TIMEOUT, call).await?)
    }

    /// Gets all networks.
    pub async fn networks(&self) -> Result<Vec<Network>, ControlError> {
        collect(self.rpc().list_networks(wire::Empty {})).await
    }

    /// Gets a network.
    pub async fn network(&self, reference: &str) -> Result<Network, ControlError> {
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.get_network(by(reference))).await?)
    }

    /// Creates a network.
    pub async fn create_network(&self, spec: &NetworkSpec) -> Result<Network, ControlError> {
        let request = wire::CreateNetworkRequest {
            spec: Some(spec.to_wire()),
        };
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.create_network(self.signed(request))).await?)
    }

    /// Removes a network that no service uses.
    pub async fn remove_network(&self, id: &NetworkId) -> Result<(), ControlError> {
        let mut rpc = self.rpc();
        within(
            CALL_TIMEOUT,
            rpc.remove_network(self.signed(by(id.as_str()))),
        )
        .await?;
        Ok(())
    }

    /// Has the leader return an allocation to its plugin, unless a network has it.
    pub async fn release_leftover(&self, leftover: &Leftover) -> Result<(), ControlError> {
        let mut rpc = self.rpc();
        within(CALL_TIMEOUT, rpc.release_leftover(leftover.to_wire())).await?;
        Ok(())
    }

    /// Lists the homes of volumes.
    pub async fn volumes(&self) -> Result<Vec<Volume>, ControlError> {
        let mut rpc = self.rpc();
        collect(rpc.list_volumes(wire::Empty {})).await
    }

    /// Moves or adopts a volume, or cancels its move.
    pub async fn change_volume(
        &self,
        name: &str,
        change: &VolumeChange,
    ) -> Result<Volume, ControlError> {
        let request = wire::ChangeVolumeRequest {
            name: name.to_owned(),
            change: Some(change.to_wire()),
        };
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.change_volume(self.signed(request))).await?)
    }

    /// The state of the off-site backups and of the restores.
    pub async fn backup_report(&self) -> Result<BackupReport, ControlError> {
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.get_backup_report(wire::Empty {})).await?)
    }

    /// Returns the number of a new restore, or else that of the last run that has begun.
    pub async fn change_backups(&self, change: &BackupChange) -> Result<u64, ControlError> {
        let (mut rpc, request) = (self.rpc(), self.signed(change.to_wire()));
        Ok(within(CALL_TIMEOUT, rpc.change_backups(request))
            .await?
            .number)
    }

    /// Lists the snapshots of a volume in the off-site store.
    pub async fn snapshots(&self, volume: &str) -> Result<BackupOutcome, ControlError> {
        let (mut rpc, volume) = (self.rpc(), volume.to_owned());
        read(within(LIST_TIMEOUT, rpc.list_snapshots(wire::ListJob { volume })).await?)
    }

    /// Lists the swarm's bans.
    pub async fn bans(&self) -> Result<Vec<BanShard>, ControlError> {
        let mut rpc = self.rpc();
        collect(rpc.list_bans(wire::Empty {})).await
    }

    /// Adds or removes bans of the swarm.
    pub async fn change_bans(&self, change: &BanChange) -> Result<BanOutcome, ControlError> {
        let mut rpc = self.rpc();
        // A long list takes many commits.
        read(within(CALL_TIMEOUT * 6, rpc.change_bans(change.to_wire())).await?)
    }

    /// Gets all secrets, without their content, or all configs.
    pub async fn files(&self, kind: FileKind) -> Result<Vec<StoredFile>, ControlError> {
        collect(self.rpc().list_files(file(kind, ""))).await
    }

    /// Gets a secret, without its content, or a config.
    pub async fn file(&self, kind: FileKind, reference: &str) -> Result<StoredFile, ControlError> {
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.get_file(file(kind, reference))).await?)
    }

    /// Creates a secret or config.
    pub async fn create_file(
        &self,
        kind: FileKind,
        spec: &FileSpec,
    ) -> Result<StoredFile, ControlError> {
        let request = wire::CreateFileRequest {
            kind: kind.to_wire(),
            spec: Some(spec.to_wire()),
        };
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.create_file(self.signed(request))).await?)
    }

    /// Replaces the labels of a secret or config. Unless `keep_content` is set, a stack can also
    /// replace the content of its own.
    pub async fn update_file(
        &self,
        kind: FileKind,
        id: &FileId,
        version: Version,
        spec: &FileSpec,
        keep_content: bool,
    ) -> Result<StoredFile, ControlError> {
        let request = wire::UpdateFileRequest {
            kind: kind.to_wire(),
            id: id.to_wire(),
            version: version.to_wire(),
            spec: Some(spec.to_wire()),
            keep_content,
        };
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.update_file(self.signed(request))).await?)
    }

    /// Replaces the content of a secret or config, and updates the services that use it.
    pub async fn rotate_file(
        &self,
        kind: FileKind,
        reference: &str,
        data: FileData,
    ) -> Result<Rotation, ControlError> {
        let content = FileSpec {
            data,
            ..FileSpec::default()
        };
        let request = wire::RotateFileRequest {
            kind: kind.to_wire(),
            reference: reference.to_owned(),
            content: Some(content.to_wire()),
        };
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.rotate_file(self.signed(request))).await?)
    }

    /// Removes a secret or config that no service uses.
    pub async fn remove_file(&self, kind: FileKind, id: &FileId) -> Result<(), ControlError> {
        let mut rpc = self.rpc();
        within(
            CALL_TIMEOUT,
            rpc.remove_file(self.signed(file(kind, id.as_str()))),
        )
        .await?;
        Ok(())
    }

    /// Gets all tasks.
    pub async fn tasks(&self) -> Result<Vec<Task>, ControlError> {
        let everything = wire::ListTasksRequest::default();
        collect(self.rpc().list_tasks(everything)).await
    }

    /// Gets the tasks of a service.
    pub async fn tasks_of_service(&self, service: &ServiceId) -> Result<Vec<Task>, ControlError> {
        let request = wire::ListTasksRequest {
            service: service.to_wire(),
            node: String::new(),
        };
        collect(self.rpc().list_tasks(request)).await
    }

    /// Gets the tasks placed on a node.
    pub async fn tasks_of_node(&self, node: &NodeId) -> Result<Vec<Task>, ControlError> {
        let request = wire::ListTasksRequest {
            service: String::new(),
            node: node.to_wire(),
        };
        collect(self.rpc().list_tasks(request)).await
    }

    /// The events from now on: only tasks, or everything but tasks. The stream ends with the
    /// manager.
    pub async fn watch(
        &self,
        tasks: bool,
    ) -> Result<BoxStream<'static, ClusterEvent>, ControlError> {
        let mut rpc = self.rpc();
        let events = within(CALL_TIMEOUT, rpc.watch(wire::WatchRequest { tasks })).await?;
        let read = |event: Result<_, _>| {
            event
                .ok()
                .and_then(|event| ClusterEvent::from_wire(event).ok())
        };
        Ok(events
            .filter_map(move |event| std::future::ready(read(event)))
            .boxed())
    }

    /// Gets the latest notable events that this manager has applied, oldest first.
    pub async fn past_events(&self) -> Result<Vec<ClusterEvent>, ControlError> {
        collect(self.rpc().list_past_events(wire::Empty {})).await
    }

    /// Gets a task.
    pub async fn task(&self, reference: &str) -> Result<Task, ControlError> {
        let mut rpc = self.rpc();
        read(within(CALL_TIMEOUT, rpc.get_task(by(reference))).await?)
    }
}

fn file(kind: FileKind, reference: &str) -> wire::FileQuery {
    wire::FileQuery {
        kind: kind.to_wire(),
        reference: reference.to_owned(),
    }
}

fn by(reference: &str) -> wire::Reference {
    wire::Reference {
        text: reference.to_owned(),
    }
}
