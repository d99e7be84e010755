//! The cluster in memory, with the lookups and refusals of the real one as far as the tests need
//! them.

use std::sync::Arc;

use async_trait::async_trait;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use swarm_agent_engine_api::{ControlPlane, LogSelector, LogStream, ServerIdentity};
use swarm_api::{
    logs::LogQuery,
    swarm::cluster::{ClusterView, JoinTokens},
    system::events::Event,
};
use swarm_manager_core::control;
use swarm_model::{
    agent_call::{AgentRequest, Reply},
    autolock::SecretKey,
    error::{Code, ControlError, Reason},
    id::NetworkId,
    requests::{PlacedTasks, calls::prelude::*, find_file},
    types::{JobStatus, Role, ServiceMode},
};

use super::{
    fake_calls::FakeCalls,
    lookups::{Result, check, find},
    world::{MANAGER_TOKEN, OsRandom, State, WORKER_TOKEN, World, now, tls},
};

pub(crate) struct FakeControl(pub(crate) Arc<World>);

impl FakeControl {
    fn service_in(state: &State, reference: &str) -> Result<Service> {
        let name = |service: &Service| service.spec.annotations.name.clone();
        find(
            state.services.values(),
            "service",
            reference,
            |service| service.id.to_string(),
            name,
        )
        .cloned()
    }
}

#[async_trait]
impl FakeCalls for FakeControl {
    async fn cluster(&self) -> Result<Cluster> {
        Ok(self.0.lock().cluster.clone().unwrap())
    }

    async fn update_cluster(&self, change: &ClusterChange) -> Result<Cluster> {
        let mut state = self.0.lock();
        let root = change.root.as_ref().map_or("", |_| " with a root");
        let request = format!("update cluster {:?}{root}", change.rotation);
        state.asked.push(request);
        let earlier = state.cluster.as_ref().unwrap().meta;
        check(change.version, earlier.version)?;

        let meta = state.written(Some(earlier));
        let cluster = state.cluster.as_mut().unwrap();
        cluster.spec = change.spec.clone();
        cluster.meta = meta;
        Ok(cluster.clone())
    }

    async fn change_data_path_port(&self, port: u16) -> Result<Cluster> {
        self.0.lock().cluster.as_mut().unwrap().data_path_port = port;
        self.cluster().await
    }

    async fn nodes(&self) -> Result<Vec<Node>> {
        Ok(self.0.lock().nodes.values().cloned().collect())
    }

    async fn node(&self, reference: &str) -> Result<Node> {
        let state = self.0.lock();
        let name = |node: &Node| node.description.as_ref().unwrap().hostname.clone();
        find(
            state.nodes.values(),
            "node",
            reference,
            |node| node.id.to_string(),
            name,
        )
        .cloned()
    }

    async fn update_node(&self, id: &NodeId, version: Version, spec: &NodeSpec) -> Result<Node> {
        let mut state = self.0.lock();
        let current = state.nodes[id].clone();
        check(version, current.meta.version)?;
        if current.spec.role == Role::Manager && spec.role == Role::Worker {
            return Err(ControlError::new(
                Code::FailedPrecondition,
                "attempting to demote the last manager of the swarm",
            ));
        }
        let node = Node {
            spec: spec.clone(),
            meta: state.written(Some(current.meta)),
            ..current
        };
        state.nodes.insert(id.clone(), node.clone());
        Ok(node)
    }

    async fn remove_node(&self, id: &str, force: bool) -> Result<()> {
        if !force {
            return Err(ControlError::new(
                Code::FailedPrecondition,
                format!("node {id} is not down and can't be removed"),
            ));
        }
        self.0.lock().nodes.remove(&id.parse::<NodeId>().unwrap());
        Ok(())
    }

    /// Like a leader of 0.6.0, which ignores the selection.
    async fn services(&self, _: &ServiceSelection) -> Result<Vec<Service>> {
        Ok(self.0.lock().services.values().cloned().collect())
    }

    async fn service_counts(&self) -> Result<Vec<ServiceCounts>> {
        let state = self.0.lock();
        let count = |service: &Service| {
            let of_service = |task: &&Task| task.service == service.id;
            let running = state.tasks.values().filter(of_service).count();
            let desired = match service.spec.mode {
                ServiceMode::Replicated { replicas } => replicas,
                ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
                ServiceMode::Global | ServiceMode::GlobalJob => 1,
            };
            ServiceCounts {
                service: service.id.clone(),
                running: u64::try_from(running).unwrap(),
                desired,
                completed: 0,
            }
        };
        Ok(state.services.values().map(count).collect())
    }

    async fn service(&self, reference: &str) -> Result<Service> {
        Self::service_in(&self.0.lock(), reference)
    }

    async fn preview_service(&self, spec: &ServiceSpec) -> Result<Preview> {
        let state = self.0.lock();
        let nodes = state
            .nodes
            .values()
            .filter_map(|node| node.description.as_ref());
        let placed = nodes.take(1).map(|node| PlacedTasks {
            node: node.hostname.clone(),
            tasks: match spec.mode {
                ServiceMode::Replicated { replicas } => replicas,
                ServiceMode::Global
                | ServiceMode::ReplicatedJob { .. }
                | ServiceMode::GlobalJob => 1,
            },
        });
        Ok(Preview {
            placed: placed.collect(),
            ..Preview::default()
        })
    }

    async fn plan_deployment(&self, deployment: &Deployment) -> Result<DeploymentPlan> {
        let state = self.0.lock();
        let services = state.services.values().cloned();
        let objects = services.map(|it| swarm_model::store::Object::Service(Box::new(it)));
        let store = swarm_model::store::Store::from((u64::from(u32::MAX), objects.collect()));
        drop(state);
        let manager = swarm_manager_core::dry_run::Manager {
            author: "",
            now: swarm_model::time::Timestamp(1),
            check_write: &|_, _| Ok(()),
            is_late: &|| false,
        };
        let rng = &mut Counter(0);
        Ok(swarm_manager_core::dry_run::plan_deployment(
            &store, deployment, manager, rng,
        ))
    }

    async fn create_service(&self, spec: &ServiceSpec) -> Result<Service> {
        let mut state = self.0.lock();
        let name = &spec.annotations.name;
        if state
            .services
            .values()
            .any(|service| service.spec.annotations.name == *name)
        {
            return Err(ControlError::new(
                Code::AlreadyExists,
                format!("name conflicts with an existing object: service {name} already exists"),
            ));
        }
        let meta = state.written(None);
        let mut service = Service {
            id: state.new_id().parse().unwrap(),
            meta,
            job_status: spec.mode.is_job().then(JobStatus::default),
            spec: spec.clone(),
            spec_version: 1,
            ..Service::default()
        };
        service.endpoint = Some(State::endpoint(&service));
        let id = service.id.clone();
        state.services.insert(id.clone(), service);
        state.reconcile(&id);
        Ok(state.services[&id].clone())
    }

    async fn update_service(
        &self,
        id: &ServiceId,
        version: Version,
        spec: &ServiceSpec,
        rollback: bool,
    ) -> Result<Service> {
        let mut state = self.0.lock();
        let current = state.services[id].clone();
        check(version, current.meta.version)?;
        let spec = if rollback {
            current.previous_spec.clone().ok_or_else(|| {
                ControlError::new(
                    Code::FailedPrecondition,
                    format!("service {id} does not have a previous spec"),
                )
            })?
        } else {
            spec.clone()
        };
        let same_tasks = spec.task == current.spec.task && spec.endpoint == current.spec.endpoint;
        let mut service = Service {
            meta: state.written(Some(current.meta)),
            previous_spec: Some(current.spec.clone()),
            spec_version: current.spec_version + u64::from(!same_tasks),
            spec,
            ..current
        };
        service.endpoint = Some(State::endpoint(&service));
        state.services.insert(id.clone(), service);
        state.reconcile(id);
        Ok(state.services[id].clone())
    }

    /// No service of the fake sleeps.
    async fn wake_service(&self, _: &str) -> Result<()> {
        Ok(())
    }

    /// No task of the fake moves.
    async fn rebalance_services(&self, references: &[String], _: bool) -> Result<RebalancePlan> {
        let state = self.0.lock();
        for reference in references {
            Self::service_in(&state, reference)?;
        }
        Ok(RebalancePlan::default())
    }

    async fn remove_service(&self, id: &str) -> Result<()> {
        let id: &ServiceId = &id.parse().unwrap();
        let mut state = self.0.lock();
        state.services.remove(id);
        state.tasks.retain(|_, task| task.service != *id);
        Ok(())
    }

    async fn tasks(&self, scope: TaskScope) -> Result<Vec<Task>> {
        let wanted = |task: &&Task| match &scope {
            TaskScope::All => true,
            TaskScope::Service(service) => task.service == *service,
            TaskScope::Node(node) => task.node == *node,
        };
        Ok(self
            .0
            .lock()
            .tasks
            .values()
            .filter(wanted)
            .cloned()
            .collect())
    }

    async fn task(&self, reference: &str) -> Result<Task> {
        let state = self.0.lock();
        let id = |task: &Task| task.id.to_string();
        find(state.tasks.values(), "task", reference, id, id).cloned()
    }

    async fn networks(&self) -> Result<Vec<Network>> {
        Ok(self.0.lock().networks.values().cloned().collect())
    }

    async fn network(&self, reference: &str) -> Result<Network> {
        let state = self.0.lock();
        let name = |network: &Network| network.spec.annotations.name.clone();
        find(
            state.networks.values(),
            "network",
            reference,
            |network| network.id.to_string(),
            name,
        )
        .cloned()
    }

    async fn create_network(&self, spec: &NetworkSpec) -> Result<Network> {
        let mut state = self.0.lock();
        let name = &spec.annotations.name;
        if state
            .networks
            .values()
            .any(|network| network.spec.annotations.name == *name)
        {
            return Err(ControlError::new(
                Code::AlreadyExists,
                format!("network with name {name} already exists"),
            ));
        }
        let mut present = state.networks.values();
        if let Some(present) = present.find(|network| spec.ingress && network.spec.ingress) {
            let text = format!("ingress network ({}) is already present", present.id);
            let refusal = ControlError::new(Code::AlreadyExists, text);
            return Err(refusal.because(Reason::IngressPresent));
        }
        let id = state.new_id();
        let id = state.add_network(&id, spec.clone());
        Ok(state.networks[&id].clone())
    }

    async fn remove_network(&self, id: &str) -> Result<()> {
        let id: &NetworkId = &id.parse().unwrap();
        let mut state = self.0.lock();
        let user = state.services.values().find(|service| {
            service
                .spec
                .task
                .networks
                .iter()
                .any(|network| network.network == *id)
        });
        if let Some(service) = user {
            return Err(ControlError::new(
                Code::FailedPrecondition,
                format!("network {id} is in use by service {}", service.id),
            ));
        }
        state.networks.remove(id);
        Ok(())
    }

    async fn files(&self, kind: FileKind) -> Result<Vec<StoredFile>> {
        let state = self.0.lock();
        let files = state.files.current_files(kind);
        Ok(files.map(StoredFile::public).collect())
    }

    async fn file(&self, kind: FileKind, reference: &str) -> Result<StoredFile> {
        let state = self.0.lock();
        find_file(&state.files, kind, reference).map(StoredFile::public)
    }

    async fn create_file(&self, kind: FileKind, spec: &FileSpec) -> Result<StoredFile> {
        let mut state = self.0.lock();
        let (id, made) =
            control::create_file(&state.files, kind, spec.clone(), now(), &mut OsRandom)?;
        state.commit(made);
        Ok(state.files.file(kind, &id).unwrap().public())
    }

    async fn update_file(
        &self,
        kind: FileKind,
        id: &FileId,
        version: Version,
        spec: &FileSpec,
        keep_content: bool,
    ) -> Result<StoredFile> {
        let mut state = self.0.lock();
        let (current, changed) = if keep_content {
            let relabelled = control::update_file(&state.files, kind, id, version, spec, now())?;
            (id.clone(), relabelled)
        } else {
            control::deploy_file(&state.files, kind, id, version, spec, now(), &mut OsRandom)?
        };
        state.commit(changed);
        Ok(state.files.file(kind, &current).unwrap().public())
    }

    async fn rotate_file(
        &self,
        kind: FileKind,
        name: &str,
        content: &FileSpec,
    ) -> Result<Rotation> {
        let mut state = self.0.lock();
        let data = &content.data;
        let (rotation, changed) =
            control::rotate_file(&state.files, kind, name, data, now(), &mut OsRandom)?;
        state.commit(changed);
        Ok(rotation)
    }

    async fn remove_file(&self, kind: FileKind, reference: &str) -> Result<()> {
        let mut state = self.0.lock();
        let file = find_file(&state.files, kind, reference)?;
        let removed = control::remove_file(&state.files, kind, &file.id, now())?;
        state.commit(removed);
        Ok(())
    }

    async fn volumes(&self) -> Result<Vec<Volume>> {
        Ok(Vec::new())
    }

    async fn backup_report(&self) -> Result<BackupReport> {
        Ok(BackupReport::default())
    }

    async fn change_backups(&self, change: &BackupChange) -> Result<BackupChanged> {
        Err(ControlError::new(Code::NotFound, format!("{change:?}")))
    }

    async fn snapshots(&self, _volume: &str) -> Result<BackupOutcome> {
        Ok(BackupOutcome::default())
    }

    async fn change_volume(&self, name: &str, change: &VolumeChange) -> Result<Volume> {
        Err(ControlError::new(
            Code::NotFound,
            format!("{name}: {change:?}"),
        ))
    }

    async fn users(&self) -> Result<Vec<User>> {
        Ok(self.0.lock().users.clone())
    }

    async fn create_user(&self, spec: &UserSpec, csr_pem: &str) -> Result<ApiCertificate> {
        Ok(ApiCertificate {
            cert_pem: spec.name.clone(),
            ca_pem: csr_pem.to_owned(),
        })
    }

    async fn renew_user(&self, name: &str, _: Duration) -> Result<()> {
        Err(ControlError::new(Code::NotFound, name))
    }

    async fn update_user(&self, name: &str, _: bool) -> Result<()> {
        Err(ControlError::new(Code::NotFound, name))
    }

    async fn compare_secret(&self, _user: &str, id: &FileId, content: &FileSpec) -> Result<()> {
        let state = self.0.lock();
        if state.files.file(FileKind::Secret, id).unwrap().spec.data == content.data {
            return Ok(());
        }
        Err(ControlError::new(Code::PermissionDenied, "other content"))
    }

    async fn remove_user(&self, name: &str) -> Result<()> {
        Err(ControlError::new(Code::NotFound, name))
    }

    async fn grant(&self, name: &str, fingerprint: &str) -> Result<Grant> {
        let state = self.0.lock();
        if state.is_leaderless {
            return Err(ControlError::new(Code::Unavailable, "no leader"));
        }
        let text = format!("user {name} has been removed");
        let grant = state.grants.get(fingerprint).cloned();
        grant.ok_or_else(|| ControlError::new(Code::Unauthenticated, text))
    }
}

#[async_trait]
impl ControlPlane for FakeControl {
    async fn cluster_view(&self) -> Result<ClusterView> {
        Ok(ClusterView {
            cluster: self.cluster().await?,
            join_tokens: JoinTokens {
                worker: WORKER_TOKEN.to_owned(),
                manager: MANAGER_TOKEN.to_owned(),
            },
            tls: tls(),
        })
    }

    async fn unlock_key(&self) -> Result<Option<SecretKey>> {
        Ok(self.0.lock().unlock_key.clone())
    }

    async fn events(&self, tasks: bool) -> Result<BoxStream<'static, Event>> {
        let changes = self.0.lock().changes.clone();
        let wanted = changes
            .into_iter()
            .filter(move |event| tasks == (event.kind == "task"));
        Ok(stream::iter(wanted.collect::<Vec<_>>())
            .chain(stream::pending())
            .boxed())
    }

    async fn past_events(&self) -> Result<Vec<Event>> {
        Ok(Vec::new())
    }

    async fn findings(&self) -> Result<swarm_model::requests::Findings> {
        use swarm_model::requests::{Findings, Problem, ProblemKind};
        let state = self.0.lock();
        if state.is_leaderless {
            let lost = Problem::new(ProblemKind::Quorum, Problem::SWARM, "the quorum is lost");
            return Ok(Findings {
                problems: vec![lost.severe()],
                ..Findings::default()
            });
        }
        let problem = |task: &Task| Problem {
            id: task.service.to_string(),
            cause: task.status.err.clone(),
            public_cause: swarm_model::requests::public_error(task),
            ..Problem::default()
        };
        Ok(Findings {
            has_quorum: true,
            problems: state.tasks.values().map(problem).collect(),
            ..Findings::default()
        })
    }

    async fn logs(&self, selector: LogSelector, query: LogQuery) -> Result<LogStream> {
        let wanted = |line: &swarm_api::logs::LogLine| {
            let origin = line.origin.as_ref().unwrap();
            query.wants(line.source, line.timestamp)
                && match &selector {
                    LogSelector::Service(service) => origin.service == *service,
                    LogSelector::Task(task) => origin.task == *task,
                }
        };
        let mut lines: Vec<_> = self
            .0
            .lock()
            .log
            .iter()
            .filter(|line| wanted(line))
            .cloned()
            .collect();
        let keep = query
            .tail
            .map_or(lines.len(), |tail| usize::try_from(tail).unwrap());
        let skip = lines.len().saturating_sub(keep);
        lines.drain(..skip);
        Ok(stream::iter(lines).map(Ok).boxed())
    }

    async fn server_identity(&self) -> Result<ServerIdentity> {
        Ok(super::users::server_identity())
    }

    async fn open_agent(&self, node: &NodeId, request: &AgentRequest) -> super::fake_agents::Items {
        super::fake_agents::open(node, request)
    }

    async fn call_agent(&self, node: &NodeId, request: &AgentRequest) -> Reply {
        super::fake_agents::reply(node, request)
    }
}

/// The identifiers of a dry run need only differ.
struct Counter(u64);

impl swarm_model::id::Random for Counter {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0 += 1;
        for (to, from) in bytes
            .iter_mut()
            .zip(self.0.to_le_bytes().into_iter().cycle())
        {
            *to = from;
        }
    }
}
