//! The control service: requests of users. Every call runs on the leader (see `middleware`). Reads
//! wait until everything is applied that was committed before them. Writes are decided by core and
//! committed.

use std::{pin::Pin, sync::Arc};

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use swarm_api::system::events::Event;
use swarm_core::{
    bans,
    control::{self, Code, ControlError},
    id::{FileId, NetworkId, NodeId, ServiceId},
    model::{
        BanChange, Cluster, ClusterSpec, FileKind, FileSpec, Network, NetworkSpec, Node, NodeSpec,
        Service, ServiceSpec, StoredFile, Task, Version,
    },
    store::{Store, Transaction},
    time::Timestamp,
};
use swarm_manager_replica::{Applied, write};
use swarm_proto::{
    Wire,
    client::{ClusterEvent, ServiceCounts},
    convert::required,
    wire::{self, control_server::Control},
};
use tokio_stream::wrappers::BroadcastStream;
use tonic::{Request, Response, Status};

use super::{malformed, refuse, users};
use crate::{
    backup,
    ca::{root_change, supplied_root},
    clock::{SystemRandom, now},
    daemon::{Manager, Running},
};

/// The control service.
#[derive(Clone, Debug)]
pub(crate) struct ControlApi {
    manager: Arc<Manager>,
}

type Items<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl ControlApi {
    pub(crate) fn new(manager: Arc<Manager>) -> Self {
        Self { manager }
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
    ) -> Result<Response<Items<T::Message>>, Status>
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
        let written = write(&running.raft, decide).await;
        let written = written.inspect_err(|reason| tracing::info!(%reason, "a change is refused"));
        Ok(written.map_err(refuse)?.result)
    }

    fn stored<T: Wire>(
        &self,
        pick: impl FnOnce(&Store) -> Option<T>,
    ) -> Result<Response<T::Message>, Status> {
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

    async fn get_cluster(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<wire::Cluster>, Status> {
        let cluster = self.read(|store, _| cluster(store)).await?;
        Ok(Response::new(cluster.to_wire()))
    }

    async fn update_cluster(
        &self,
        request: Request<wire::UpdateClusterRequest>,
    ) -> Result<Response<wire::Cluster>, Status> {
        let request = request.into_inner();
        let spec: ClusterSpec = required(request.spec, "spec").map_err(malformed)?;
        let rotate = control::TokenRotation {
            worker: request.rotate_worker_token,
            manager: request.rotate_manager_token,
            unlock_key: request.rotate_manager_unlock_key,
        };
        let version = Version(request.version);
        let given = supplied_root(&request.signing_ca_cert, &request.signing_ca_key, now())
            .map_err(|error| ControlError::new(Code::InvalidArgument, error.to_string()))
            .map_err(refuse)?;
        self.write(|store, now| {
            let present = cluster(store)?;
            let update = control::ClusterUpdate {
                version,
                spec: spec.clone(),
                rotate,
                root: root_change(&present, spec.ca_force_rotate, given.as_ref())?,
            };
            control::update_cluster(store, update, now, &mut SystemRandom).map(|txn| ((), txn))
        })
        .await?;
        self.stored(|store| store.cluster().cloned())
    }

    async fn change_data_path_port(
        &self,
        request: Request<wire::DataPathPortRequest>,
    ) -> Result<Response<wire::Cluster>, Status> {
        let port = u16::from_wire(request.into_inner().port).map_err(malformed)?;
        self.write(|store, now| Ok(((), control::change_data_path_port(store, port, now)?)))
            .await?;
        self.stored(|store| store.cluster().cloned())
    }

    async fn get_unlock_key(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<wire::UnlockKey>, Status> {
        let lock = self.read(|store, _| Ok(cluster(store)?.lock)).await?;
        let key = lock.key.map(|key| key.bytes().to_vec());
        Ok(Response::new(wire::UnlockKey {
            unlock_key: key.unwrap_or_default(),
        }))
    }

    async fn get_backup(
        &self,
        request: Request<wire::BackupRequest>,
    ) -> Result<Response<Items<wire::BackupPart>>, Status> {
        let key = backup::key_of(request.into_inner().key).map_err(refuse)?;
        let store = self.read(|store, _| Ok(store.clone())).await?; // the clone shares the objects
        tracing::info!(index = store.index(), "sending a backup");
        let parts = backup::stream(store, key).map_ok(|data| wire::BackupPart { data });
        Ok(Response::new(Box::pin(parts.map_err(refuse))))
    }

    async fn list_nodes(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<Items<wire::Node>>, Status> {
        self.list(|store, running| {
            let nodes = store.nodes().cloned();
            nodes.map(|node| shown(store, running, node)).collect()
        })
        .await
    }

    async fn get_node(
        &self,
        request: Request<wire::Reference>,
    ) -> Result<Response<wire::Node>, Status> {
        let reference = request.into_inner().text;
        let node: Node = self
            .read(|store, running| {
                control::find_node(store, &reference)
                    .map(|node| shown(store, running, node.clone()))
            })
            .await?;
        Ok(Response::new(node.to_wire()))
    }

    async fn update_node(
        &self,
        request: Request<wire::UpdateNodeRequest>,
    ) -> Result<Response<wire::Node>, Status> {
        let request = request.into_inner();
        let id = NodeId::from_wire(request.id).map_err(malformed)?;
        let spec: NodeSpec = required(request.spec, "spec").map_err(malformed)?;
        let version = Version(request.version);
        let running = self.manager.running().map_err(refuse)?;
        self.write(|store, now| {
            let unreachable = running.unreachable_managers(store);
            control::update_node(store, &id, version, spec.clone(), &unreachable, now)
                .map(|txn| ((), txn))
        })
        .await?;
        self.stored(|store| store.node(&id).cloned())
    }

    async fn remove_node(
        &self,
        request: Request<wire::RemoveNodeRequest>,
    ) -> Result<Response<wire::Empty>, Status> {
        let request = request.into_inner();
        self.write(|store, now| {
            let id = control::find_node(store, &request.reference)?.id.clone();
            control::remove_node(store, &id, request.force, now).map(|txn| ((), txn))
        })
        .await?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn list_services(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<Items<wire::Service>>, Status> {
        self.list(|store, _| store.services().cloned().collect::<Vec<Service>>())
            .await
    }

    async fn list_service_statuses(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<Items<wire::ServiceStatus>>, Status> {
        self.list(|store, _| {
            let services = store.services();
            services.map(|service| counts(store, service)).collect()
        })
        .await
    }

    async fn get_service(
        &self,
        request: Request<wire::Reference>,
    ) -> Result<Response<wire::Service>, Status> {
        let reference = request.into_inner().text;
        let service: Service = self
            .read(|store, _| control::find_service(store, &reference).cloned())
            .await?;
        Ok(Response::new(service.to_wire()))
    }

    async fn create_service(
        &self,
        request: Request<wire::CreateServiceRequest>,
    ) -> Result<Response<wire::Service>, Status> {
        let spec: ServiceSpec = required(request.into_inner().spec, "spec").map_err(malformed)?;
        let id = self
            .write(|store, now| {
                control::create_service(store, spec.clone(), now, &mut SystemRandom)
            })
            .await?;
        self.stored(|store| store.service(&id).cloned())
    }

    async fn preview_service(
        &self,
        request: Request<wire::CreateServiceRequest>,
    ) -> Result<Response<wire::ServicePreview>, Status> {
        let spec: ServiceSpec = required(request.into_inner().spec, "spec").map_err(malformed)?;
        let preview = self
            .read(|store, _| control::preview_service(store, spec, now(), &mut SystemRandom))
            .await?;
        Ok(Response::new(preview.to_wire()))
    }

    async fn update_service(
        &self,
        request: Request<wire::UpdateServiceRequest>,
    ) -> Result<Response<wire::Service>, Status> {
        let request = request.into_inner();
        let id = ServiceId::from_wire(request.id).map_err(malformed)?;
        let spec: ServiceSpec = required(request.spec, "spec").map_err(malformed)?;
        let (version, rollback) = (Version(request.version), request.rollback);
        self.write(|store, now| {
            control::update_service(store, &id, version, spec.clone(), rollback, now)
                .map(|txn| ((), txn))
        })
        .await?;
        self.stored(|store| store.service(&id).cloned())
    }

    async fn remove_service(
        &self,
        request: Request<wire::Reference>,
    ) -> Result<Response<wire::Empty>, Status> {
        let reference = request.into_inner().text;
        self.write(|store, now| {
            let id = control::find_service(store, &reference)?.id.clone();
            control::remove_service(store, &id, now).map(|txn| ((), txn))
        })
        .await?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn list_networks(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<Items<wire::Network>>, Status> {
        self.list(|store, _| store.networks().cloned().collect::<Vec<Network>>())
            .await
    }

    async fn get_network(
        &self,
        request: Request<wire::Reference>,
    ) -> Result<Response<wire::Network>, Status> {
        let reference = request.into_inner().text;
        let network: Network = self
            .read(|store, _| control::find_network(store, &reference).cloned())
            .await?;
        Ok(Response::new(network.to_wire()))
    }

    async fn create_network(
        &self,
        request: Request<wire::CreateNetworkRequest>,
    ) -> Result<Response<wire::Network>, Status> {
        let spec: NetworkSpec = required(request.into_inner().spec, "spec").map_err(malformed)?;
        let id: NetworkId = self
            .write(|store, now| {
                control::create_network(store, spec.clone(), now, &mut SystemRandom)
            })
            .await?;
        self.stored(|store| store.network(&id).cloned())
    }

    async fn remove_network(
        &self,
        request: Request<wire::Reference>,
    ) -> Result<Response<wire::Empty>, Status> {
        let reference = request.into_inner().text;
        self.write(|store, now| {
            let id = control::find_network(store, &reference)?.id.clone();
            control::remove_network(store, &id, now).map(|txn| ((), txn))
        })
        .await?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn list_files(
        &self,
        request: Request<wire::FileQuery>,
    ) -> Result<Response<Items<wire::StoredFile>>, Status> {
        let kind = FileKind::from_wire(request.into_inner().kind).map_err(malformed)?;
        self.list(|store, _| {
            let files = store.files().filter(|file| file.kind == kind);
            files.map(StoredFile::public).collect()
        })
        .await
    }

    async fn get_file(
        &self,
        request: Request<wire::FileQuery>,
    ) -> Result<Response<wire::StoredFile>, Status> {
        let wire::FileQuery { kind, reference } = request.into_inner();
        let kind = FileKind::from_wire(kind).map_err(malformed)?;
        let file = self
            .read(|store, _| control::find_file(store, kind, &reference).map(StoredFile::public))
            .await?;
        Ok(Response::new(file.to_wire()))
    }

    async fn create_file(
        &self,
        request: Request<wire::CreateFileRequest>,
    ) -> Result<Response<wire::StoredFile>, Status> {
        let request = request.into_inner();
        let kind = FileKind::from_wire(request.kind).map_err(malformed)?;
        let spec: FileSpec = required(request.spec, "spec").map_err(malformed)?;
        let id: FileId = self
            .write(|store, now| {
                control::create_file(store, kind, spec.clone(), now, &mut SystemRandom)
            })
            .await?;
        self.stored(|store| store.file(kind, &id).map(StoredFile::public))
    }

    async fn update_file(
        &self,
        request: Request<wire::UpdateFileRequest>,
    ) -> Result<Response<wire::StoredFile>, Status> {
        let request = request.into_inner();
        let kind = FileKind::from_wire(request.kind).map_err(malformed)?;
        let id = FileId::from_wire(request.id).map_err(malformed)?;
        let spec: FileSpec = required(request.spec, "spec").map_err(malformed)?;
        let version = Version(request.version);
        self.write(|store, now| {
            control::update_file(store, kind, &id, version, &spec, now).map(|txn| ((), txn))
        })
        .await?;
        self.stored(|store| store.file(kind, &id).map(StoredFile::public))
    }

    async fn remove_file(
        &self,
        request: Request<wire::FileQuery>,
    ) -> Result<Response<wire::Empty>, Status> {
        let wire::FileQuery { kind, reference } = request.into_inner();
        let kind = FileKind::from_wire(kind).map_err(malformed)?;
        self.write(|store, now| {
            let id = control::find_file(store, kind, &reference)?.id.clone();
            control::remove_file(store, kind, &id, now).map(|txn| ((), txn))
        })
        .await?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn list_volumes(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<Items<wire::Volume>>, Status> {
        self.list(|store, _| store.volumes().cloned().collect::<Vec<_>>())
            .await
    }

    async fn change_volume(
        &self,
        request: Request<wire::ChangeVolumeRequest>,
    ) -> Result<Response<wire::Volume>, Status> {
        let wire::ChangeVolumeRequest { name, change } = request.into_inner();
        let change = required(change, "change").map_err(malformed)?;
        self.write(|store, now| {
            control::change_volume(store, &name, &change, now, &mut SystemRandom)
                .map(|txn| ((), txn))
        })
        .await?;
        self.stored(|store| store.volume(&name).cloned())
    }

    async fn list_bans(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<Items<wire::BanShard>>, Status> {
        self.list(|store, _| store.bans().cloned().collect::<Vec<_>>())
            .await
    }

    async fn change_bans(
        &self,
        request: Request<wire::BanChange>,
    ) -> Result<Response<wire::BanOutcome>, Status> {
        let change = BanChange::from_wire(request.into_inner()).map_err(malformed)?;
        let (BanChange::Add { ranges, .. } | BanChange::Remove { ranges }) = &change;
        if ranges.len() == 1 {
            let written = self.write(|store, now| control::change_bans(store, &change, now));
            return Ok(Response::new(written.await?.to_wire()));
        }
        let store = self.read(|store, _| Ok(store.clone())).await?; // the clone shares the objects
        let checked = tokio::task::spawn_blocking(move || {
            let (outcome, _) = control::change_bans(&store, &change, now())?;
            Ok::<_, ControlError>((outcome.to_wire(), bans::split(&change)))
        });
        let checked = checked
            .await
            .map_err(|error| Status::internal(error.to_string()))?;
        let (outcome, parts) = checked.map_err(refuse)?;
        for part in parts {
            self.write(|store, now| control::change_bans(store, &part, now))
                .await?;
        }
        Ok(Response::new(outcome))
    }

    async fn list_users(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<Items<wire::User>>, Status> {
        self.list(|store, _| store.users().cloned().collect::<Vec<_>>())
            .await
    }

    async fn create_user(
        &self,
        request: Request<wire::CreateUserRequest>,
    ) -> Result<Response<wire::ApiCertificate>, Status> {
        let wire::CreateUserRequest { spec, csr_pem } = request.into_inner();
        let spec = required(spec, "spec").map_err(malformed)?;
        let written = self.write(|store, now| users::create(store, &spec, &csr_pem, now));
        Ok(Response::new(written.await?.to_wire()))
    }

    async fn remove_user(
        &self,
        request: Request<wire::Reference>,
    ) -> Result<Response<wire::Empty>, Status> {
        let name = request.into_inner().text;
        self.write(|store, now| Ok(((), control::remove_user(store, &name, now)?)))
            .await?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn get_grant(
        &self,
        request: Request<wire::GrantRequest>,
    ) -> Result<Response<wire::Grant>, Status> {
        let wire::GrantRequest { name, fingerprint } = request.into_inner();
        let grant = self.read(|store, _| control::authenticate(store, &name, &fingerprint, now()));
        Ok(Response::new(grant.await?.to_wire()))
    }

    async fn get_server_certificate(
        &self,
        request: Request<wire::ServerCertificateRequest>,
    ) -> Result<Response<wire::ApiCertificate>, Status> {
        let csr_pem = request.into_inner().csr_pem;
        let signed = self.read(|store, _| users::server_certificate(store, &csr_pem));
        Ok(Response::new(signed.await?.to_wire()))
    }

    async fn list_tasks(
        &self,
        request: Request<wire::ListTasksRequest>,
    ) -> Result<Response<Items<wire::Task>>, Status> {
        let request = request.into_inner();
        let service = ServiceId::from_wire(request.service).map_err(malformed)?;
        let node = NodeId::from_wire(request.node).map_err(malformed)?;
        self.list(|store, _| {
            let matching = |task: &&Task| node.is_empty() || task.node == node;
            let tasks: Vec<Task> = if service.is_empty() && node.is_empty() {
                store.tasks().cloned().collect()
            } else if service.is_empty() {
                store.tasks_of_node(&node).cloned().collect()
            } else {
                let tasks = store.tasks_of_service(&service);
                tasks.filter(matching).cloned().collect()
            };
            let held = control::PortConflicts::find(store);
            let (ejections, now) = (control::Ejections::find(store), now());
            let tasks = tasks.into_iter().map(|task| ejections.shown_in(task));
            let tasks = tasks.map(|task| control::shown_task(store, task, now));
            tasks.map(|task| held.shown_in(store, task)).collect()
        })
        .await
    }

    async fn get_task(
        &self,
        request: Request<wire::Reference>,
    ) -> Result<Response<wire::Task>, Status> {
        let reference = request.into_inner().text;
        let task: Task = self
            .read(|store, _| {
                let task = control::find_task(store, &reference)?.clone();
                let task = control::Ejections::find(store).shown_in(task);
                let task = control::shown_task(store, task, now());
                Ok(control::PortConflicts::find(store).shown_in(store, task))
            })
            .await?;
        Ok(Response::new(task.to_wire()))
    }

    async fn watch(
        &self,
        request: Request<wire::WatchRequest>,
    ) -> Result<Response<Items<wire::ClusterEvent>>, Status> {
        let tasks = request.into_inner().tasks;
        let running = self.manager.running().map_err(refuse)?;
        let applied = BroadcastStream::new(running.raft.store().changes());
        let stream = applied.flat_map(move |applied| {
            // A listener that is too slow misses some.
            let events =
                applied.map_or_else(|_| Vec::new(), |applied| cluster_events(&applied, tasks));
            futures::stream::iter(events)
        });
        let stopped = running.stop.clone().cancelled_owned();
        Ok(Response::new(Box::pin(stream.map(Ok).take_until(stopped))))
    }
}

/// What a transaction changed, as `docker events` shows it: only tasks, or everything else.
fn cluster_events(applied: &Applied, tasks: bool) -> Vec<wire::ClusterEvent> {
    let events = applied.events.iter().filter_map(|event| {
        let event = Event::of_cluster(event, applied.at)?;
        (tasks == (event.kind == "task")).then(|| {
            let event = ClusterEvent {
                kind: event.kind,
                action: event.action,
                id: event.id,
                attributes: event.attributes,
                at: event.at,
            };
            event.to_wire()
        })
    });
    events.collect()
}

fn cluster(store: &Store) -> Result<Cluster, ControlError> {
    store.cluster().cloned().ok_or_else(|| {
        ControlError::new(
            Code::Unavailable,
            "the cluster object is not replicated yet",
        )
    })
}

/// A node with everything that only this manager sees, or that follows from other objects.
fn shown(store: &Store, running: &Running, node: Node) -> Node {
    let node = running.with_live_status(node).with_warnings();
    let node = control::with_unenforced_bans(store, node, now());
    control::with_volume_moves(store, control::with_port_conflicts(store, node))
}

/// The task counts that `service ls` shows.
fn counts(store: &Store, service: &Service) -> ServiceCounts {
    let counts = control::task_counts(store, service, now());
    ServiceCounts {
        service: service.id.clone(),
        running: counts.running,
        desired: counts.desired,
        completed: counts.completed,
    }
}
