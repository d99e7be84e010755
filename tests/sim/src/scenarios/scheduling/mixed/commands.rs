//! The operator of the mixed scenario. Each seed uses a part of the commands, so that those meet
//! often.

use std::sync::Arc;

use swarm_model::{
    requests::{BackupChange, VolumeChange},
    types::{Availability, FileKind, RestoreOrder, Role, Volume},
};

use super::{
    super::{operator::send, stacks::deployment::Deployment},
    optional::Optional,
    stack::{self, BACKUP, DATABASES, Database, MIGRATE, SECRET},
};
use crate::{
    cluster::{
        Cluster, Host,
        operator_requests::{Backup, Edit},
        requests::{OFF_SITE, OPERATOR, Request},
        scheduling_requests::SchedulingRequest,
    },
    env::{Sabotage, lock, sleep},
    invariants::promises::{
        changes::{APP, MISSING},
        opt_out::{CACHE, NONE},
    },
    scenarios::nemesis,
};

/// Time between two commands, milliseconds.
const THINK_TIME_MS: (u64, u64) = (50, 2500);
const MAX_MANAGERS: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Deploy,
    /// An image that does not exist, perhaps with a constraint for another node.
    DeployBadImage,
    RollBack,
    Scale,
    RenameAndPrune,
    /// `volume prune --all` on every host.
    PruneVolumes,
    Drain,
    Move,
    /// `volume rm` of the copies that moves have sealed.
    RemoveSealed,
    Adopt,
    SyncStandby,
    PromoteStandby,
    /// Turns off-site backups on, or requests a run.
    BackUp,
    RestoreVolume,
    RotateSecret,
    Release,
    ChangeEnvironment,
    RunJob,
    Promote,
    Restore,
    /// A new release of the ordinary stack, whose idle service is scaled up or down.
    DeployOrdinary,
    /// A new release of the optional services.
    DeployOptional,
}

const COMMANDS: [Command; 22] = [
    Command::Deploy,
    Command::DeployBadImage,
    Command::RollBack,
    Command::Scale,
    Command::RenameAndPrune,
    Command::PruneVolumes,
    Command::Drain,
    Command::Move,
    Command::RemoveSealed,
    Command::Adopt,
    Command::SyncStandby,
    Command::PromoteStandby,
    Command::BackUp,
    Command::RestoreVolume,
    Command::RotateSecret,
    Command::Release,
    Command::ChangeEnvironment,
    Command::RunJob,
    Command::Promote,
    Command::Restore,
    Command::DeployOrdinary,
    Command::DeployOptional,
];

struct Operator {
    cluster: Arc<Cluster>,
    ordinary: Deployment,
    backup: Backup,
    /// Counts the commands, and makes their values differ.
    number: u64,
    /// Whether a volume without a label has had no service. A prune may take it then.
    was_unused: bool,
}

/// Runs until the faults end.
pub(super) async fn run(cluster: Arc<Cluster>, ordinary: Deployment) {
    let env = Arc::clone(&cluster.env);
    let used: Vec<Command> = COMMANDS.into_iter().filter(|_| env.chance(500)).collect();
    let backup = take_backup(&cluster);
    let mut operator = Operator {
        cluster,
        ordinary,
        backup,
        number: 1,
        was_unused: false,
    };
    while operator.cluster.is_chaos() {
        sleep(env.millis(THINK_TIME_MS.0, THINK_TIME_MS.1)).await;
        let (database, host) = (
            &DATABASES[env.index(DATABASES.len())],
            env.index(operator.cluster.hosts.len()),
        );
        let (cluster, command) = (
            Arc::clone(&operator.cluster),
            *env.pick(&used).unwrap_or(&Command::Deploy),
        );
        operator.number += 1;
        for request in operator.requests(command, database, cluster.host(host)) {
            let is_restore = matches!(request, Request::Restore(_));
            let is_done = send(&cluster, request).await;
            // The agents open new sessions with the restored manager, and report everything.
            if let Some(leader) = cluster.leader().filter(|_| is_restore) {
                nemesis::kill(&cluster, leader.host);
            }
            if !is_done {
                break;
            }
        }
    }
}

fn take_backup(cluster: &Cluster) -> Backup {
    Backup(Arc::new(lock(&cluster.history.inner).store.clone()))
}

const fn edit(service: &'static str, edit: Edit) -> Request {
    Request::Edit {
        service,
        author: OPERATOR,
        edit,
    }
}

impl Operator {
    fn requests(&mut self, command: Command, database: &Database, host: &Host) -> Vec<Request> {
        let (env, number) = (Arc::clone(&self.cluster.env), self.number);
        let name = database.name(&self.cluster);
        let one_of = |names: &[&'static str]| names[env.index(names.len())];
        let request = match command {
            Command::Deploy => database.spec(&self.cluster, name).into(),
            Command::DeployBadImage => {
                let mut spec = database.spec(&self.cluster, name);
                spec.task.container.image = format!("postgres:{MISSING}");
                let constraint = format!("node.id=={}", host.node_id);
                spec.task
                    .placement
                    .constraints
                    .extend(env.chance(500).then_some(constraint));
                spec.into()
            }
            Command::DeployOrdinary => return self.deploy_ordinary(),
            Command::DeployOptional => return self.deploy_optional(),
            Command::RollBack => edit(one_of(&[name, APP]), Edit::RollBack),
            Command::Scale => {
                let replicas = env.below(database.max_replicas + 1);
                Request::Scale {
                    name: name.to_owned(),
                    replicas,
                }
            }
            Command::RenameAndPrune => {
                self.was_unused = true;
                let other = database.names[usize::from(name == database.names[0])];
                let prune = Request::RemoveService {
                    name: name.to_owned(),
                };
                return vec![prune, database.spec(&self.cluster, other).into()];
            }
            Command::PruneVolumes => {
                self.prune_volumes();
                return Vec::new();
            }
            Command::RemoveSealed => {
                self.remove_sealed(host);
                return Vec::new();
            }
            Command::Drain => self.drain_or_activate(host),
            Command::Move | Command::Adopt | Command::SyncStandby | Command::PromoteStandby => {
                return Vec::from_iter(self.change_volume(command, host));
            }
            Command::BackUp | Command::RestoreVolume => self.off_site(command),
            Command::RotateSecret => {
                let data = format!("content {number}.").into_bytes().into();
                SchedulingRequest::RotateFile(FileKind::Secret, SECRET, data).into()
            }
            Command::Release => return stack::release(number, one_of(&["", MISSING])).into(),
            Command::RunJob if number.is_multiple_of(4) => stack::failing_migration(number).into(),
            Command::ChangeEnvironment => edit(APP, Edit::AddVariable(format!("V{number}=1"))),
            Command::RunJob => edit(one_of(&[MIGRATE, BACKUP]), Edit::Force),
            Command::Promote if self.cluster.managers().len() >= MAX_MANAGERS => return Vec::new(),
            Command::Promote => Request::SetRole {
                node: host.node_id.clone(),
                role: Role::Manager,
            },
            Command::Restore if env.chance(400) => {
                self.backup = take_backup(&self.cluster);
                return Vec::new();
            }
            Command::Restore => Request::Restore(self.backup.clone()),
        };
        vec![request]
    }

    /// A restore needs a snapshot, so the command is a run until there is one.
    fn off_site(&self, command: Command) -> Request {
        let history = lock(&self.cluster.history.inner);
        if history
            .store
            .file_by_name(FileKind::Secret, OFF_SITE)
            .is_none()
        {
            return Request::TurnOnBackups;
        }
        let saved: Vec<&Volume> = history
            .store
            .volumes()
            .filter(|it| it.snapshot().is_some())
            .collect();
        let env = &self.cluster.env;
        Request::ChangeBackups(
            match env
                .pick(&saved)
                .filter(|_| command == Command::RestoreVolume)
            {
                Some(volume) => BackupChange::Restore(RestoreOrder {
                    volume: volume.name.clone(),
                    is_forced: true,
                    ..RestoreOrder::default()
                }),
                None => BackupChange::Run {
                    is_forced: env.chance(500),
                },
            },
        )
    }

    fn deploy_ordinary(&mut self) -> Vec<Request> {
        let ordinary = &mut self.ordinary;
        (ordinary.release, ordinary.idle_replicas) = (self.number, self.number % 2);
        ordinary.order.reverse();
        let specs = ordinary.order.iter().map(|it| ordinary.spec(it));
        specs.map(Request::from).collect()
    }

    fn deploy_optional(&self) -> Vec<Request> {
        let store = &lock(&self.cluster.history.inner).store;
        let all = Optional::ALL.into_iter();
        let deployed = all.filter(|service| store.service_by_name(service.name()).is_some());
        deployed
            .map(|service| service.spec(self.number).into())
            .collect()
    }

    fn prune_volumes(&self) {
        let env = &self.cluster.env;
        for host in self
            .cluster
            .hosts
            .iter()
            .filter(|host| host.has_agent() && !self.was_unused)
        {
            env.trace(format_args!("operator prunes host {}", host.id));
            let disk = &mut lock(&host.worker).volumes.disk;
            if env.sabotage == Some(Sabotage::IdleVolumePruned) {
                disk.remove(|stamp| stamp.is_none_or(|stamp| stamp.sealed == 0));
            } else {
                disk.prune();
            }
        }
    }

    /// `volume ls --all-nodes` shows these copies beside a home that is ready.
    fn remove_sealed(&self, host: &Host) {
        let disk = &mut lock(&host.worker).volumes.disk;
        let store = &lock(&self.cluster.history.inner).store;
        if store.volumes().any(|volume| volume.moving.is_some()) {
            return;
        }

        let env = &self.cluster.env;
        env.trace(format_args!(
            "operator removes the sealed copies of host {}",
            host.id
        ));
        let is_old = |epoch| {
            let mut copies = store.volumes().flat_map(|volume| &volume.old_copies);
            copies.any(|old| old.epoch == epoch && old.node == host.node_id)
        };
        disk.remove(|stamp| stamp.is_some_and(|stamp| stamp.sealed != 0 && is_old(stamp.sealed)));
    }

    /// One node at a time is drained or paused.
    fn drain_or_activate(&self, host: &Host) -> Request {
        let history = lock(&self.cluster.history.inner);
        let mut nodes = history.store.nodes();
        if let Some(drained) = nodes.find(|it| it.spec.availability != Availability::Active) {
            let (node, availability) = (drained.id.clone(), Availability::Active);
            return Request::SetAvailability { node, availability };
        }
        let is_pause = self.cluster.env.chance(200);
        Request::SetAvailability {
            node: host.node_id.clone(),
            availability: if is_pause {
                Availability::Pause
            } else {
                Availability::Drain
            },
        }
    }

    fn change_volume(&self, command: Command, host: &Host) -> Option<Request> {
        let name = {
            let history = lock(&self.cluster.history.inner);
            let mut volumes: Vec<&Volume> = history.store.volumes().collect();
            volumes.retain(|volume| ![NONE, CACHE].contains(&volume.name.as_str()));
            self.cluster.env.pick(&volumes)?.name.clone()
        };
        let node = host.node_id.to_string();
        let change = if command == Command::Move {
            VolumeChange::Move(node)
        } else if command == Command::SyncStandby {
            VolumeChange::Sync { is_forced: false }
        } else if command == Command::PromoteStandby {
            self.cluster
                .hosts
                .iter()
                .filter(|it| it.has_agent())
                .find_map(|host| {
                    let copy = lock(&host.worker).volumes.good_copy(&name)?;
                    let node = host.node_id.to_string();
                    Some(VolumeChange::Promote { node, copy })
                })?
        } else {
            lock(&host.worker).volumes.disk.copies.get(&name)?;
            VolumeChange::Adopt {
                node,
                is_empty: false,
                is_pinned: false,
            }
        };
        Some(Request::ChangeVolume { name, change })
    }
}
