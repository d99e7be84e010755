//! A cluster whose nodes have disks.

mod auto;
mod checkpoints;
mod failover;
mod homes;
mod inherited;
mod sharing;
mod strict;
mod unattended;

use alloc::{
    collections::BTreeMap,
    string::{String, ToString as _},
    vec::Vec,
};
use core::time::Duration;

use swarm_agent_core::volumes::{Incoming, LocalCopy, NodeStep, OnDisk, node_step};
use swarm_model::{
    assignments,
    error::ControlError,
    id::{NodeId, ServiceId},
    labels::volume::{POLICY, WRITERS},
    requests::{Problem, VolumeChange},
    store::{Object, Transaction},
    types::{
        Availability, BindMount, ContainerStatus, Labels, Mount, MountKind, MovePhase, ServiceMode,
        ServiceSpec, Task, TaskState, UpdateConfig, UpdateOrder, Volume, VolumeMount,
    },
    volumes::{VolumeFact, VolumeReport, mounted},
};

use crate::{
    control,
    dispatch::assignments_for,
    fixtures::{id, service_spec},
    leader::Report,
    testing::Cluster,
};

const NOWHERE: [&str; 0] = [];

pub(crate) fn mount(source: &str) -> Mount {
    Mount {
        target: alloc::format!("/{}", source.len()),
        read_only: false,
        kind: MountKind::Volume(VolumeMount {
            source: source.into(),
            ..VolumeMount::default()
        }),
    }
}

/// A service of one replica with the volume `data`. An empty policy is no label.
pub(crate) fn database(name: &str, policy: &str) -> ServiceSpec {
    let mut spec = service_spec(name, 1);
    spec.task.container.mounts.push(mount("data"));
    if !policy.is_empty() {
        spec.annotations.labels.insert(POLICY.into(), policy.into());
    }
    spec
}

/// A service without a label that runs this program with the volume `data`.
pub(crate) fn program(name: &str, program: &str) -> ServiceSpec {
    let mut spec = database(name, "");
    spec.task.container.args = [program.into()].into();
    spec
}

fn postgres(name: &str) -> ServiceSpec {
    program(name, "postgres")
}

fn on(node: &str, mut spec: ServiceSpec) -> ServiceSpec {
    constrain(&mut spec, node);
    spec
}

fn with_bind(mut spec: ServiceSpec, source: &str) -> ServiceSpec {
    let bind = BindMount {
        source: source.into(),
        ..BindMount::default()
    };
    spec.task.container.mounts[0].kind = MountKind::Bind(bind);
    spec
}

fn start_first(mut spec: ServiceSpec) -> ServiceSpec {
    spec.update = Some(UpdateConfig {
        order: UpdateOrder::StartFirst,
        ..UpdateConfig::default()
    });
    spec
}

/// A service whose volume is an NFS share.
pub(crate) fn on_share(mut spec: ServiceSpec) -> ServiceSpec {
    if let MountKind::Volume(volume) = &mut spec.task.container.mounts[0].kind {
        let options = [("type", "nfs"), ("device", ":/rows")];
        volume.options = options
            .map(|(key, value)| (key.into(), value.into()))
            .into();
    }
    spec
}

pub(crate) fn consenting(mut spec: ServiceSpec) -> ServiceSpec {
    spec.annotations
        .labels
        .insert(WRITERS.into(), "many".into());
    spec
}

pub(crate) fn constrain(spec: &mut ServiceSpec, node: &str) {
    spec.task.placement.constraints = [alloc::format!("node.hostname=={node}")].into();
}

pub(crate) fn scale(spec: &mut ServiceSpec, replicas: u64) {
    spec.mode = ServiceMode::Replicated { replicas };
}

pub(crate) struct World {
    pub(crate) cluster: Cluster,
    pub(crate) disks: BTreeMap<(NodeId, String), OnDisk>,
    /// The phase in which the nodes do nothing.
    pub(crate) stalls_in: Option<MovePhase>,
    /// What a target reports instead of a quick pass.
    pub(crate) pass: Option<VolumeFact>,
}

impl World {
    pub(crate) fn new() -> Self {
        Self {
            cluster: Cluster::new(&["n1", "n2", "n3"]),
            disks: BTreeMap::new(),
            stalls_in: None,
            pass: None,
        }
    }

    /// A service that runs on n2, which has more tasks than the other nodes.
    pub(crate) fn with(spec: ServiceSpec) -> (Self, ServiceId) {
        Self::new().deploy_on_busiest(spec)
    }

    /// The same in a swarm whose default policy is `none`.
    pub(crate) fn under_none(spec: ServiceSpec) -> (Self, ServiceId) {
        let mut world = Self::new();
        world.set_default_policy("none");
        world.deploy_on_busiest(spec)
    }

    pub(crate) fn set_default_policy(&mut self, policy: &str) {
        let mut cluster = self.cluster.store.cluster().unwrap().clone();
        let labels = &mut cluster.spec.annotations.labels;
        labels.insert(POLICY.into(), policy.into());

        let version = cluster.meta.version;
        let change = Transaction::new(self.cluster.now).put(Object::Cluster(cluster), version);
        self.cluster.commit(change);
        self.run();
    }

    fn deploy_on_busiest(self, mut spec: ServiceSpec) -> (Self, ServiceId) {
        let mut world = self;
        let mut load = service_spec("load", 3);
        constrain(&mut load, "n2");
        world.create(load);
        constrain(&mut spec, "n2");
        let db = world.create(spec);
        world.update(&db, |spec| spec.task.placement.constraints.clear());
        assert_eq!(world.places(&db), ["n2"]);
        (world, db)
    }

    pub(crate) fn create(&mut self, spec: ServiceSpec) -> ServiceId {
        let id = self.cluster.create(spec).unwrap();
        self.run();
        id
    }

    pub(crate) fn update(&mut self, id: &ServiceId, change: impl FnOnce(&mut ServiceSpec)) {
        self.cluster.update(id, change);
        self.wait(10);
    }

    pub(crate) fn remove(&mut self, id: &ServiceId) {
        let removal = control::remove_service(&self.cluster.store, id, self.cluster.now);
        self.cluster.commit(removal.unwrap());
        self.run();
    }

    pub(crate) fn set(&mut self, node: &str, availability: Availability) {
        (self.cluster).edit_node(node, |node| node.spec.availability = availability);
        self.run();
    }

    pub(crate) fn lose(&mut self, node: &str) {
        self.cluster.silent.push(id(node));
        self.wait(30);
    }

    pub(crate) fn change(&mut self, change: &VolumeChange) -> Result<(), ControlError> {
        let Cluster {
            store, now, rng, ..
        } = &mut self.cluster;
        let transaction = control::change_volume(store, "data", change, *now, rng)?;
        self.cluster.commit(transaction);
        self.run();
        Ok(())
    }

    pub(crate) fn adopt(&mut self, node: &str, is_empty: bool) -> Result<(), ControlError> {
        self.change(&VolumeChange::Adopt {
            node: node.into(),
            is_empty,
            is_pinned: false,
        })
    }

    pub(crate) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.cluster.pass(Duration::from_secs(1));
            self.run();
        }
    }

    pub(crate) fn run(&mut self) {
        for round in 0..100 {
            let before = self.cluster.commits;
            let nodes = self.cluster.store.nodes().map(|node| node.id.clone());
            let nodes: Vec<NodeId> = nodes.collect();
            for node in nodes {
                if !self.cluster.silent.contains(&node) {
                    self.run_agent(&node);
                }
            }
            self.cluster.run();
            if self.cluster.commits == before && round > 0 {
                return;
            }
        }
        panic!("the volumes never come to rest");
    }

    fn run_agent(&mut self, node: &NodeId) {
        let assigned = assignments_for(&self.cluster.store, node);
        for info in assignments::volumes(&assigned) {
            let volume = &info.volume;
            if volume.moving.is_some() && volume.phase() == self.stalls_in {
                continue;
            }
            if let Some(fact) = self.settle(node, volume) {
                let report = Report::Volume(VolumeReport::of(volume, fact));
                self.cluster.send_report(node, &report);
            }
        }
        let tasks =
            assignments::tasks(&assigned).filter(|it| it.is_wanted() && it.started.is_some());
        for mount in tasks.flat_map(mounted) {
            let disk = self.disks.entry((node.clone(), mount.name)).or_default();
            if disk.copy.is_none() {
                disk.copy = Some(LocalCopy::default());
                self.run_agent(node);
            }
        }
    }

    fn settle(&mut self, node: &NodeId, volume: &Volume) -> Option<VolumeFact> {
        let disk = self.disks.entry((node.clone(), volume.name.clone()));
        let disk = disk.or_default();
        loop {
            match node_step(volume, node, disk) {
                NodeStep::Rest => return None,
                NodeStep::Report(fact) => return Some(fact),
                NodeStep::Measure => {
                    let labels = Labels::new();
                    return Some(VolumeFact::Measured { bytes: 1, labels });
                }
                NodeStep::Copy { is_last } => {
                    disk.incoming = Some(Incoming {
                        id: volume.id.clone(),
                        epoch: volume.epoch,
                        is_complete: is_last,
                    });
                    if !is_last {
                        return self
                            .pass
                            .clone()
                            .or(Some(VolumeFact::Copied(Duration::ZERO)));
                    }
                }
                NodeStep::Write(stamp) | NodeStep::Create(stamp) => {
                    disk.copy.get_or_insert_default().stamp = Some(stamp);
                    disk.removed = None;
                }
                NodeStep::Install(stamp)
                | NodeStep::Promote(_, stamp)
                | NodeStep::InstallRestored(stamp) => {
                    disk.copy.get_or_insert_default().stamp = Some(stamp);
                    disk.incoming = None;
                }
                NodeStep::SetAside
                | NodeStep::SetAsideUnused
                | NodeStep::DeleteUnused
                | NodeStep::Compare(_)
                | NodeStep::Delete => {
                    disk.copy = None;
                }
                NodeStep::SetAsideIncoming | NodeStep::DeleteIncoming => disk.incoming = None,
            }
        }
    }

    /// Has a task's node report facts about its container.
    pub(crate) fn report_container(&mut self, task: &Task, container: ContainerStatus) {
        let mut status = task.status.clone();
        status.timestamp = self.cluster.now;
        status.container = Some(container);

        let report = Report::Tasks([(task.id.clone(), status)].into());
        self.cluster.send_report(&task.node, &report);
        self.run();
    }

    /// The command that `status` advises for its first problem with this kind of object.
    fn advice(&self, object: &str) -> String {
        let Cluster { store, now, .. } = &self.cluster;
        let seen = control::Observations {
            nodes: store.nodes().cloned().collect(),
            ..control::Observations::default()
        };
        let mut problems = control::findings(store, &seen, *now).problems.into_iter();
        let problem = problems.find(|problem| problem.object == object).unwrap();
        problem.remedy.split("   #").next().unwrap().into()
    }

    pub(crate) fn crash(&mut self, service: &ServiceId) {
        let task = self.cluster.running(service)[0].id.clone();
        self.cluster.report(&task, TaskState::Failed, "killed");
        self.wait(10);
    }

    pub(crate) fn remove_node(&mut self, node: &str) {
        let Cluster { store, now, .. } = &self.cluster;
        let removal = control::remove_node(store, &id(node), false, *now);
        self.cluster.commit(removal.unwrap());
        self.run();
    }

    /// The problem that `status` lists for a volume.
    pub(crate) fn problem(&self) -> Option<Problem> {
        let Cluster { store, now, .. } = &self.cluster;
        let found = control::findings(store, &control::Observations::default(), *now);
        found
            .problems
            .into_iter()
            .find(|problem| problem.object == "volume")
    }

    pub(crate) fn disk(&mut self, node: &str) -> &mut OnDisk {
        self.disks.entry((id(node), "data".into())).or_default()
    }

    pub(crate) fn volume(&self) -> &Volume {
        self.cluster.store.volume("data").unwrap()
    }

    /// The nodes of the running tasks, by slot.
    pub(crate) fn places(&self, service: &ServiceId) -> Vec<String> {
        let running = self.shown(service).into_iter();
        let running = running.filter(|task| task.started.is_some());
        let name = |task: Task| task.node.as_str().trim_end_matches('0').to_string();
        running.map(name).collect()
    }

    /// The errors of the wanted tasks, as `service ps` shows them.
    pub(crate) fn errors(&self, service: &ServiceId) -> Vec<String> {
        let tasks = self.shown(service).into_iter();
        tasks.map(|task| task.status.err).collect()
    }

    fn shown(&self, service: &ServiceId) -> Vec<Task> {
        let (store, now) = (&self.cluster.store, self.cluster.now);
        let tasks = store.tasks_of_service(service).cloned();
        let tasks = tasks.map(|task| control::shown_task(store, task, now));
        let mut tasks: Vec<Task> = tasks.filter(Task::is_wanted).collect();
        tasks.sort_by_key(|task| task.slot);
        tasks
    }
}
