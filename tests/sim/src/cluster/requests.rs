//! Requests of operators. Any manager forwards them to the leader, as `swarm-manager`'s
//! `api/middleware/` does.

use std::{sync::Arc, time::Duration};

use openraft::AsyncRuntime as _;
use swarm_manager_core::control;
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
    requests::{BackupChange, VolumeChange},
    store::{Store, Transaction},
    time::Timestamp,
    types::{
        Annotations, Availability, ClusterSpec, ContainerSpec, EndpointSpec, FileKind,
        FileReference, FileSpec, NetworkAttachmentConfig, NetworkSpec, PortConfig, PublishMode,
        Role, ServiceMode, ServiceSpec, TaskSpec,
    },
};

use crate::{
    cluster::{
        Cluster,
        manager::Process,
        operator_requests::{Backup, Edit},
        scheduling_requests::SchedulingRequest,
    },
    env::{Sabotage, within},
    network::HostId,
    runtime::SimRuntime,
};

/// How long a client waits.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(12);

/// The author of requests that name none.
pub(crate) const OPERATOR: &str = "admin";

/// The name of the secret for off-site backups.
pub(crate) const OFF_SITE: &str = "offsite";

/// A request.
#[derive(Clone, Debug)]
pub(crate) enum Request {
    Read,
    CreateService {
        name: String,
        mode: ServiceMode,
        network: Option<String>,
        port: Option<u16>,
    },
    /// Creates the service, or updates the one of its name.
    Deploy(Box<ServiceSpec>),
    Scheduling(SchedulingRequest),
    Edit {
        service: &'static str,
        author: &'static str,
        edit: Edit,
    },
    Restore(Backup),
    TurnOnBackups,
    ChangeBackups(BackupChange),
    ChangeVolume {
        name: String,
        change: VolumeChange,
    },
    Scale {
        name: String,
        replicas: u64,
    },
    SetImage {
        name: String,
        image: String,
    },
    RemoveService {
        name: String,
    },
    CreateNetwork {
        name: String,
    },
    RemoveNetwork {
        name: String,
    },
    SetRole {
        node: NodeId,
        role: Role,
    },
    SetAvailability {
        node: NodeId,
        availability: Availability,
    },
    RotateToken {
        role: Role,
    },
    SetSettings(Box<ClusterSpec>),
    SetDataPathPort(u16),
    RemoveNode {
        node: NodeId,
    },
}

/// The response to a request.
#[derive(Clone, Debug)]
pub(crate) enum Response {
    /// The state at this index was read.
    Read(u64),
    /// This was written at that index.
    Written(u64, Transaction),
}

fn service_spec(store: &Store, request: &Request) -> Result<ServiceSpec, ControlError> {
    let Request::CreateService {
        name,
        mode,
        network,
        port,
    } = request
    else {
        return Err(ControlError::new(Code::Unknown, "not a service"));
    };
    let secret = network
        .as_ref()
        .and_then(|name| store.file_by_name(FileKind::Secret, name));
    let secret = secret.map(|secret| FileReference {
        file: secret.id.clone(),
        name: secret.spec.annotations.name.clone(),
        target: "key".to_owned(),
        ..FileReference::default()
    });
    let network = network
        .as_ref()
        .and_then(|name| store.network_by_name(name));
    let attachment = |network: &swarm_model::types::Network| NetworkAttachmentConfig {
        network: network.id.clone(),
        ..NetworkAttachmentConfig::default()
    };
    let ports = port.map(|published_port| PortConfig {
        name: String::new(),
        protocol: swarm_model::types::Protocol::Tcp,
        target_port: 80,
        published_port,
        publish_mode: PublishMode::Ingress,
    });
    Ok(ServiceSpec {
        annotations: named(name),
        task: TaskSpec {
            container: ContainerSpec {
                image: "nginx:1".to_owned(),
                registry_auth: format!("credentials-of-{name}."),
                secrets: secret.into_iter().collect(),
                ..ContainerSpec::default()
            },
            networks: network.map(attachment).into_iter().collect(),
            ..TaskSpec::default()
        },
        mode: *mode,
        endpoint: Some(EndpointSpec {
            ports: ports.into_iter().collect(),
            ..EndpointSpec::default()
        }),
        ..ServiceSpec::default()
    })
}

fn named(name: &str) -> Annotations {
    Annotations {
        name: name.to_owned(),
        ..Annotations::default()
    }
}

impl Process {
    /// Does what is asked, on the leader.
    pub(crate) async fn execute(&self, request: &Request) -> Result<Response, ControlError> {
        if let Request::Read = request {
            let skips_read_index = self.cluster.env.sabotage == Some(Sabotage::StaleReads);
            if !skips_read_index {
                self.linearize().await?;
            }
            return Ok(Response::Read(self.store().read().index()));
        }
        let decide = |store: &Store, now: Timestamp| {
            let mut transaction = self.decide(store, now, request)?;
            if transaction.author.is_empty() {
                transaction = transaction.by(OPERATOR);
            }
            if let Request::Restore(_) = request {
                return Ok(transaction);
            }
            Ok(control::record_releases(store, transaction))
        };
        let (index, transaction) = self.write(decide).await?;
        Ok(Response::Written(index, transaction))
    }

    fn decide(
        &self,
        store: &Store,
        now: Timestamp,
        request: &Request,
    ) -> Result<Transaction, ControlError> {
        let mut rng = self.rng();
        match request {
            Request::Read => Ok(Transaction::new(now)),
            Request::CreateService { .. } => {
                let spec = service_spec(store, request)?;
                control::create_service(store, spec, now, &mut rng).map(|made| made.1)
            }
            Request::Deploy(spec) => self.deploy(store, spec, now),
            Request::Scheduling(request) => request.decide(store, now, &mut rng),
            Request::Edit {
                service,
                author,
                edit,
            } => edit.decide(store, service, author, now),
            Request::Restore(backup) => {
                backup.restore(store, &self.cluster.host(self.host).node_id, now)
            }
            Request::TurnOnBackups => {
                Ok(control::create_file(store, FileKind::Secret, off_site(), now, &mut rng)?.1)
            }
            Request::ChangeBackups(change) => Ok(control::change_backups(store, change, now)?.1),
            Request::ChangeVolume { name, change } => {
                control::change_volume(store, name, change, now, &mut rng)
            }
            Request::Scale { name, replicas } => update(store, name, now, |spec| {
                spec.mode = ServiceMode::Replicated {
                    replicas: *replicas,
                };
            }),
            Request::SetImage { name, image } => update(store, name, now, |spec| {
                image.clone_into(&mut spec.task.container.image);
            }),
            Request::RemoveService { name } => {
                let id = swarm_model::requests::find_service(store, name)?.id.clone();
                control::remove_service(store, &id, now)
            }
            Request::CreateNetwork { name } => {
                let spec = NetworkSpec {
                    annotations: named(name),
                    driver: "overlay".into(),
                    ..NetworkSpec::default()
                };
                let mut made = control::create_network(store, spec, now, &mut rng)?.1;
                // The services on the network use this secret.
                let secret = FileSpec {
                    annotations: named(name),
                    data: format!("secret-of-{name}.").into_bytes().into(),
                    is_template: false,
                    driver: None,
                };
                let kind = FileKind::Secret;
                let secret = control::create_file(store, kind, secret, now, &mut rng)?.1;
                made.changes.extend(secret.changes);
                Ok(made)
            }
            Request::RemoveNetwork { name } => {
                let id = swarm_model::requests::find_network(store, name)?.id.clone();
                let mut removed = control::remove_network(store, &id, now)?;
                let kind = FileKind::Secret;
                let secret = swarm_model::requests::find_file(store, kind, name)?;
                let secret = control::remove_file(store, kind, &secret.id, now)?;
                removed.changes.extend(secret.changes);
                Ok(removed)
            }
            Request::SetRole { node, role } => {
                self.update_node(store, node, now, |spec| spec.role = *role)
            }
            Request::SetAvailability { node, availability } => {
                self.update_node(store, node, now, |spec| spec.availability = *availability)
            }
            Request::RotateToken { role } => self.update_cluster(store, now, |update| {
                update.rotate.worker = *role == Role::Worker;
                update.rotate.manager = *role == Role::Manager;
            }),
            Request::SetSettings(spec) => {
                self.update_cluster(store, now, |update| update.spec.clone_from(spec))
            }
            Request::SetDataPathPort(port) => control::change_data_path_port(store, *port, now),
            Request::RemoveNode { node } => control::remove_node(store, node, true, now),
        }
    }
}

impl Process {
    fn deploy(
        &self,
        store: &Store,
        spec: &ServiceSpec,
        now: Timestamp,
    ) -> Result<Transaction, ControlError> {
        let name = &spec.annotations.name;
        let transaction = if store.service_by_name(name).is_some() {
            update(store, name, now, |stored| stored.clone_from(spec))?
        } else {
            control::create_service(store, spec.clone(), now, &mut self.rng())?.1
        };
        let verdict = crate::invariants::promises::plans::check(store, spec, now);
        crate::env::lock(&self.cluster.history.inner).record_verdict(verdict);
        Ok(transaction)
    }

    fn update_cluster(
        &self,
        store: &Store,
        now: Timestamp,
        change: impl FnOnce(&mut control::ClusterUpdate),
    ) -> Result<Transaction, ControlError> {
        let cluster = store.cluster().ok_or_else(ControlError::no_leader)?;
        let mut update = control::ClusterUpdate {
            version: cluster.meta.version,
            spec: cluster.spec.clone(),
            rotate: swarm_model::requests::TokenRotation::default(),
            root: control::RootChange::Keep,
        };
        change(&mut update);
        control::update_cluster(store, update, now, &mut self.rng())
    }

    fn update_node(
        &self,
        store: &Store,
        id: &NodeId,
        now: Timestamp,
        change: impl FnOnce(&mut swarm_model::types::NodeSpec),
    ) -> Result<Transaction, ControlError> {
        let node = swarm_model::requests::find_node(store, id.as_str())?;
        let (version, mut spec) = (node.meta.version, node.spec.clone());
        change(&mut spec);
        control::update_node(store, id, version, spec, &self.unreachable(), now)
    }
}

fn update(
    store: &Store,
    name: &str,
    now: Timestamp,
    change: impl FnOnce(&mut ServiceSpec),
) -> Result<Transaction, ControlError> {
    let service = swarm_model::requests::find_service(store, name)?;
    let mut spec = service.spec.clone();
    change(&mut spec);
    control::update_service(
        store,
        &service.id,
        service.meta.version,
        spec,
        false,
        OPERATOR,
        now,
    )
}

/// Asks from a host; `None` if it was refused or the outcome is not known.
pub(crate) async fn send_request(
    cluster: &Arc<Cluster>,
    from: HostId,
    request: Request,
) -> Option<Response> {
    let managers = cluster.managers();
    let first = *cluster.env.pick(&managers)?;
    let network = &cluster.network;
    let exchange = async {
        network.stream(from, first).await.ok()?;
        let to = cluster.process(first)?.leader_host().await?;
        network.stream(first, to).await.ok()?;
        let leader = cluster
            .process(to)
            .filter(|leader| leader.leads().is_some())?;
        // A manager completes a request even if its client has given up.
        let serving = SimRuntime::spawn(async move { leader.execute(&request).await });
        let response = serving.await.ok()?;
        if let Err(refusal) = &response {
            cluster.env.trace(format_args!("response: {refusal}"));
        }
        network.stream(to, first).await.ok()?;
        network.stream(first, from).await.ok()?;
        response.ok()
    };
    within(RESPONSE_TIMEOUT, exchange).await.flatten()
}

fn off_site() -> FileSpec {
    let schedule = (
        swarm_model::labels::backup::SCHEDULE.to_owned(),
        "@every 1m".to_owned(),
    );
    FileSpec {
        annotations: Annotations {
            name: OFF_SITE.to_owned(),
            labels: [schedule].into(),
        },
        data: b"RESTIC_REPOSITORY=/store\nRESTIC_PASSWORD=word"
            .to_vec()
            .into(),
        ..FileSpec::default()
    }
}
