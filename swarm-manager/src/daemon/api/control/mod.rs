//! The control service: requests of users. Every call runs on the leader (see `middleware`). Reads
//! wait until everything is applied that was committed before them. Writes are decided by core and
//! committed. Each kind of object has a module.

mod backups;
mod bans;
mod cluster;
mod events;
mod networks;
mod nodes;
mod secrets_configs;
mod services;
mod tasks;
mod users;
mod volumes;

use std::{pin::Pin, sync::Arc};

use futures::Stream;
use swarm_manager_replica::write;
use swarm_model::{
    author,
    error::{Code, ControlError},
    store::{Store, Transaction},
    time::Timestamp,
};
use swarm_proto::{
    Wire,
    client::AUTHOR_KEY,
    wire::{self, control_server::Control},
};
use tonic::{Request, Response, Status};

use super::{
    caller::{Caller, Principal},
    refuse,
};
use crate::daemon::{Manager, Running};

/// The control service.
#[derive(Clone, Debug)]
pub(crate) struct ControlApi {
    manager: Arc<Manager>,
    /// Of the transactions that it writes.
    author: String,
}

type Reply<T> = Result<Response<T>, Status>;
type Items<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl ControlApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        let author = author::UNKNOWN.to_owned();
        Self { manager, author }
    }

    /// The service for one change. Only managers and their agents can call, so the name that they
    /// give is trusted.
    fn for_author<T>(&self, request: &Request<T>) -> Self {
        let mut api = self.clone();
        let caller = request.extensions().get::<Caller>();
        if let (Ok(running), Some(caller)) = (self.manager.running(), caller) {
            let via = match &caller.principal {
                Principal::Node { id, .. } => id.clone(),
                Principal::Local | Principal::Anonymous => running.node_id(),
            };
            let name = request.metadata().get(AUTHOR_KEY);
            let name = name.and_then(|name| name.to_str().ok());
            api.author = author::of_request(name, running.raft.store().read().node(&via));
        }
        api
    }

    /// Reads a state that contains every write acknowledged before the call.
    async fn read<T>(
        &self,
        query: impl FnOnce(&Store, &Running) -> Result<T, ControlError>,
    ) -> Result<T, Status> {
        let running = self.manager.running().map_err(refuse)?;
        running.raft.linearize().await.map_err(refuse)?;
        let store = running.raft.store().read();
        query(&store, &running).map_err(refuse)
    }

    async fn list<T: Wire>(
        &self,
        pick: impl FnOnce(&Store, &Running) -> Vec<T>,
    ) -> Reply<Items<T::Message>>
    where
        T::Message: Send + 'static,
    {
        let objects = self.read(|store, running| Ok(pick(store, running))).await?;
        let messages: Vec<_> = objects.iter().map(|object| Ok(object.to_wire())).collect();
        Ok(Response::new(Box::pin(futures::stream::iter(messages))))
    }

    /// Decides and commits.
    async fn write<T: Send>(
        &self,
        decide: impl Fn(&Store, Timestamp) -> Result<(T, Transaction), ControlError> + Send + Sync,
    ) -> Result<T, Status> {
        let running = self.manager.running().map_err(refuse)?;
        let written = write(&running.raft, |store, now| {
            let (result, transaction) = decide(store, now)?;
            Ok((result, transaction.by(&self.author)))
        });
        let written = written.await;
        let written = written.inspect_err(|reason| tracing::info!(%reason, "a change is refused"));
        Ok(written.map_err(refuse)?.result)
    }

    fn stored<T: Wire>(&self, pick: impl FnOnce(&Store) -> Option<T>) -> Reply<T::Message> {
        let running = self.manager.running().map_err(refuse)?;
        let store = running.raft.store().read();
        let object = pick(&store).ok_or_else(|| {
            refuse(ControlError::new(
                Code::NotFound,
                "the object was removed right after it was written",
            ))
        })?;
        Ok(Response::new(object.to_wire()))
    }
}

#[tonic::async_trait]
impl Control for ControlApi {
    type ListNodesStream = Items<wire::Node>;
    type ListServicesStream = Items<wire::Service>;
    type ListServiceStatusesStream = Items<wire::ServiceStatus>;
    type ListNetworksStream = Items<wire::Network>;
    type ListFilesStream = Items<wire::StoredFile>;
    type ListTasksStream = Items<wire::Task>;
    type ListVolumesStream = Items<wire::Volume>;
    type ListBansStream = Items<wire::BanShard>;
    type ListUsersStream = Items<wire::User>;
    type GetBackupStream = Items<wire::BackupPart>;
    type WatchStream = Items<wire::ClusterEvent>;
    type ListPastEventsStream = Items<wire::ClusterEvent>;

    async fn get_cluster(&self, _: Request<wire::Empty>) -> Reply<wire::Cluster> {
        cluster::get(self).await
    }

    async fn update_cluster(
        &self,
        request: Request<wire::UpdateClusterRequest>,
    ) -> Reply<wire::Cluster> {
        cluster::update(&self.for_author(&request), request.into_inner()).await
    }

    async fn change_data_path_port(
        &self,
        request: Request<wire::DataPathPortRequest>,
    ) -> Reply<wire::Cluster> {
        cluster::change_data_path_port(&self.for_author(&request), request.into_inner()).await
    }

    async fn get_unlock_key(&self, _: Request<wire::Empty>) -> Reply<wire::UnlockKey> {
        cluster::unlock_key(self).await
    }

    async fn get_backup(
        &self,
        request: Request<wire::BackupRequest>,
    ) -> Reply<Items<wire::BackupPart>> {
        cluster::backup(self, request.into_inner()).await
    }

    async fn list_nodes(&self, _: Request<wire::Empty>) -> Reply<Items<wire::Node>> {
        nodes::list(self).await
    }

    async fn get_node(&self, request: Request<wire::Reference>) -> Reply<wire::Node> {
        nodes::get(self, request.into_inner()).await
    }

    async fn update_node(&self, request: Request<wire::UpdateNodeRequest>) -> Reply<wire::Node> {
        nodes::update(&self.for_author(&request), request.into_inner()).await
    }

    async fn remove_node(&self, request: Request<wire::RemoveNodeRequest>) -> Reply<wire::Empty> {
        nodes::remove(&self.for_author(&request), request.into_inner()).await
    }

    async fn list_services(&self, _: Request<wire::Empty>) -> Reply<Items<wire::Service>> {
        services::list(self).await
    }

    async fn list_service_statuses(
        &self,
        _: Request<wire::Empty>,
    ) -> Reply<Items<wire::ServiceStatus>> {
        services::list_statuses(self).await
    }

    async fn get_service(&self, request: Request<wire::Reference>) -> Reply<wire::Service> {
        services::get(self, request.into_inner()).await
    }

    async fn create_service(
        &self,
        request: Request<wire::CreateServiceRequest>,
    ) -> Reply<wire::Service> {
        services::create(&self.for_author(&request), request.into_inner()).await
    }

    async fn preview_service(
        &self,
        request: Request<wire::CreateServiceRequest>,
    ) -> Reply<wire::ServicePreview> {
        services::preview(self, request.into_inner()).await
    }

    async fn plan_deployment(
        &self,
        request: Request<wire::Deployment>,
    ) -> Reply<wire::DeploymentPlan> {
        services::plan(&self.for_author(&request), request.into_inner()).await
    }

    async fn update_service(
        &self,
        request: Request<wire::UpdateServiceRequest>,
    ) -> Reply<wire::Service> {
        services::update(&self.for_author(&request), request.into_inner()).await
    }

    async fn rebalance_services(
        &self,
        request: Request<wire::RebalanceRequest>,
    ) -> Reply<wire::RebalancePlan> {
        services::rebalance(&self.for_author(&request), request.into_inner()).await
    }

    async fn remove_service(&self, request: Request<wire::Reference>) -> Reply<wire::Empty> {
        services::remove(&self.for_author(&request), request.into_inner()).await
    }

    async fn wake_service(&self, request: Request<wire::Reference>) -> Reply<wire::Empty> {
        services::wake(&self.for_author(&request), request.into_inner()).await
    }

    async fn list_networks(&self, _: Request<wire::Empty>) -> Reply<Items<wire::Network>> {
        networks::list(self).await
    }

    async fn get_network(&self, request: Request<wire::Reference>) -> Reply<wire::Network> {
        networks::get(self, request.into_inner()).await
    }

    async fn create_network(
        &self,
        request: Request<wire::CreateNetworkRequest>,
    ) -> Reply<wire::Network> {
        networks::create(&self.for_author(&request), request.into_inner()).await
    }

    async fn remove_network(&self, request: Request<wire::Reference>) -> Reply<wire::Empty> {
        networks::remove(&self.for_author(&request), request.into_inner()).await
    }

    async fn release_leftover(&self, request: Request<wire::PluginLeftover>) -> Reply<wire::Empty> {
        networks::release_leftover(self, request.into_inner()).await
    }

    async fn list_files(
        &self,
        request: Request<wire::FileQuery>,
    ) -> Reply<Items<wire::StoredFile>> {
        secrets_configs::list(self, request.into_inner()).await
    }

    async fn get_file(&self, request: Request<wire::FileQuery>) -> Reply<wire::StoredFile> {
        secrets_configs::get(self, request.into_inner()).await
    }

    async fn create_file(
        &self,
        request: Request<wire::CreateFileRequest>,
    ) -> Reply<wire::StoredFile> {
        secrets_configs::create(&self.for_author(&request), request.into_inner()).await
    }

    async fn update_file(
        &self,
        request: Request<wire::UpdateFileRequest>,
    ) -> Reply<wire::StoredFile> {
        secrets_configs::update(&self.for_author(&request), request.into_inner()).await
    }

    async fn rotate_file(
        &self,
        request: Request<wire::RotateFileRequest>,
    ) -> Reply<wire::Rotation> {
        secrets_configs::rotate(&self.for_author(&request), request.into_inner()).await
    }

    async fn remove_file(&self, request: Request<wire::FileQuery>) -> Reply<wire::Empty> {
        secrets_configs::remove(&self.for_author(&request), request.into_inner()).await
    }

    async fn list_volumes(&self, _: Request<wire::Empty>) -> Reply<Items<wire::Volume>> {
        volumes::list(self).await
    }

    async fn change_volume(
        &self,
        request: Request<wire::ChangeVolumeRequest>,
    ) -> Reply<wire::Volume> {
        volumes::change(&self.for_author(&request), request.into_inner()).await
    }

    async fn get_backup_report(&self, _: Request<wire::Empty>) -> Reply<wire::BackupReport> {
        backups::report(self).await
    }

    async fn change_backups(
        &self,
        request: Request<wire::BackupChange>,
    ) -> Reply<wire::BackupChanged> {
        backups::change(&self.for_author(&request), request.into_inner()).await
    }

    async fn list_snapshots(&self, request: Request<wire::ListJob>) -> Reply<wire::BackupOutcome> {
        backups::snapshots(self, request.into_inner().volume).await
    }

    async fn list_bans(&self, _: Request<wire::Empty>) -> Reply<Items<wire::BanShard>> {
        bans::list(self).await
    }

    async fn change_bans(&self, request: Request<wire::BanChange>) -> Reply<wire::BanOutcome> {
        bans::change(self, request.into_inner()).await
    }

    async fn list_users(&self, _: Request<wire::Empty>) -> Reply<Items<wire::User>> {
        users::list(self).await
    }

    async fn create_user(
        &self,
        request: Request<wire::CreateUserRequest>,
    ) -> Reply<wire::ApiCertificate> {
        users::create(&self.for_author(&request), request.into_inner()).await
    }

    async fn renew_user(&self, request: Request<wire::RenewUserRequest>) -> Reply<wire::Empty> {
        users::renew(&self.for_author(&request), request.into_inner()).await
    }

    async fn update_user(&self, request: Request<wire::UpdateUserRequest>) -> Reply<wire::Empty> {
        users::update(&self.for_author(&request), request.into_inner()).await
    }

    async fn remove_user(&self, request: Request<wire::Reference>) -> Reply<wire::Empty> {
        users::remove(&self.for_author(&request), request.into_inner()).await
    }

    async fn get_grant(&self, request: Request<wire::GrantRequest>) -> Reply<wire::Grant> {
        users::grant(self, request.into_inner()).await
    }

    async fn get_server_certificate(
        &self,
        request: Request<wire::ServerCertificateRequest>,
    ) -> Reply<wire::ApiCertificate> {
        users::server_certificate(self, request.into_inner()).await
    }

    async fn list_tasks(
        &self,
        request: Request<wire::ListTasksRequest>,
    ) -> Reply<Items<wire::Task>> {
        tasks::list(self, request.into_inner()).await
    }

    async fn get_task(&self, request: Request<wire::Reference>) -> Reply<wire::Task> {
        tasks::get(self, request.into_inner()).await
    }

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Reply<Items<wire::ClusterEvent>> {
        events::watch(self, request.into_inner())
    }

    async fn list_past_events(&self, _: Request<wire::Empty>) -> Reply<Items<wire::ClusterEvent>> {
        events::list_past(self)
    }
}
