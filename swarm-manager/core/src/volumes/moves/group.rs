//! The volumes and tasks that mounts connect. They move together.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    id::NodeId,
    labels,
    store::Draft,
    types::{
        Availability, Labels, Node, NodeState, Protection, Service, Task, Volume, VolumeData,
        VolumeMove,
    },
    volumes::{followed, follows_at_rest, has_mounts, mounted, prototype},
};

use super::Scheduler;
use crate::volumes::homes::{hostname, immovable_data, meets_constraints, raise_epoch};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Move,
    Copy,
    Restore,
}

/// What moves together.
#[derive(Debug, Default)]
pub(crate) struct Group {
    home: NodeId,
    /// Ordered by name.
    pub(crate) volumes: Vec<Volume>,
    /// The tasks that the target will get.
    pub(crate) tasks: Vec<Task>,
}

/// The next task of each slot of a service. A service without tasks has one, because its volumes
/// should be where it can run; a job that has ended has none, unless it has a schedule.
pub(crate) fn slots(draft: &Draft<'_>, service: &Service) -> Vec<Task> {
    let tasks = draft.tasks_of_service(&service.id);
    let live = tasks.filter(|task| task.is_wanted() && !task.status.state.is_terminal());
    let mut slots: BTreeSet<u64> = live.map(|task| task.slot).collect();
    if slots.is_empty() && !service.spec.mode.is_job() {
        slots.insert(1);
    } else if slots.is_empty() && service.cron.is_some() {
        slots.insert(0);
    }
    let tasks = slots.into_iter().map(|slot| prototype(service, slot));
    tasks.collect()
}

/// Whether the task uses the home's copy of a volume.
pub(super) fn mounts(task: &Task, volume: &Volume) -> bool {
    volume.own_copy(&task.service_annotations.name).is_none()
        && mounted(task).iter().any(|mount| mount.name == volume.name)
}

/// The node to which a slot's volume is taking it, until its task is placed there.
fn destination(draft: &Draft<'_>, slot: &Task) -> Option<NodeId> {
    let mut mounts = followed(draft, slot).into_iter();
    let volume = mounts.find_map(|(it, _)| draft.volume(&it.name))?;
    if let Some(moving) = &volume.moving {
        return Some(moving.target.clone());
    }
    let mut tasks = draft.tasks_of_service(&slot.service);
    let is_placed = tasks.any(|it| it.slot == slot.slot && it.is_wanted() && !it.node.is_empty());
    (!is_placed).then(|| volume.node.clone())
}

impl Group {
    /// The group of a volume, or why it cannot move.
    pub(crate) fn of(draft: &Draft<'_>, first: &Volume) -> Result<Self, String> {
        Self::gather(draft, first, Purpose::Move)
    }

    /// The group of a volume for a standby copy or a backup, which data that cannot move does not prevent.
    pub(crate) fn of_standby(draft: &Draft<'_>, first: &Volume) -> Result<Self, String> {
        Self::gather(draft, first, Purpose::Copy)
    }

    /// The group of a volume for a restore, wherever its volumes are or were.
    pub(crate) fn of_restore(draft: &Draft<'_>, first: &Volume) -> Self {
        let group = Self::gather(draft, first, Purpose::Restore);
        Self {
            home: NodeId::default(),
            ..group.unwrap_or_default()
        }
    }

    fn gather(draft: &Draft<'_>, first: &Volume, purpose: Purpose) -> Result<Self, String> {
        let (is_move, is_restore) = (purpose == Purpose::Move, purpose == Purpose::Restore);
        let services = draft.services().filter(|service| has_mounts(service));
        let services = services.filter(|it| is_move || !it.spec.mode.is_per_node());
        let mut others: Vec<Task> = services.flat_map(|it| slots(draft, it)).collect();
        let (mut volumes, mut tasks) = (BTreeMap::new(), Vec::new());
        let mut open = Vec::from([first]);
        while let Some(volume) = open.pop() {
            if volumes.insert(&volume.name, volume).is_some() {
                continue;
            }
            if !is_restore {
                check_volume(volume)?;
            }
            for task in others.extract_if(.., |task| mounts(task, volume)) {
                if is_left_behind(draft, &task, volume) {
                    continue;
                }
                if is_move {
                    check_user(draft, &task, volume)?;
                }
                let beside = followed(draft, &task).into_iter();
                let beside = beside.filter_map(|(mount, _)| draft.volume(&mount.name));
                open.extend(beside.filter(|it| is_restore || it.node == first.node));
                tasks.push(task);
            }
        }
        Ok(Self {
            home: first.node.clone(),
            volumes: volumes.into_values().cloned().collect(),
            tasks,
        })
    }

    /// The lowest limit among its services. A move under `auto` has none without a label, because its
    /// tasks must stop in any case.
    pub(super) fn max_downtime(&self, draft: &Draft<'_>) -> Option<Duration> {
        let is_unprompted = self.volumes.iter().all(Volume::moves_unprompted);
        let default = (!is_unprompted).then_some(labels::volume::DEFAULT_MAX_DOWNTIME);

        let limits = self.tasks.iter().filter_map(|task| {
            let labels = &task.service_annotations.labels;
            labels::volume::max_downtime(labels, draft.cluster()).or(default)
        });
        limits.min().or(default)
    }

    /// The lowest limit among its services that have one of their own, or else the swarm's.
    pub(crate) fn max_freeze(&self, draft: &Draft<'_>) -> Duration {
        let limit = |labels: &Labels| labels::volume::max_freeze(labels, draft.cluster());
        let labels = self.tasks.iter().map(|it| &it.service_annotations.labels);
        let own = labels.filter(|it| it.contains_key(labels::volume::MAX_FREEZE));
        own.map(limit)
            .min()
            .unwrap_or_else(|| limit(&Labels::new()))
    }

    /// Why the group cannot go to a node.
    pub(crate) fn check_target(
        &self,
        draft: &Draft<'_>,
        scheduler: &dyn Scheduler,
        target: &Node,
    ) -> Result<(), String> {
        let name = hostname(draft, &target.id);
        let home = draft.node(&self.home);
        if let Some(home) = home.and_then(|node| node.description.as_ref())
            && let Some(described) = &target.description
            && home.platform != described.platform
        {
            return Err(format!("{name} has another CPU architecture"));
        }
        let has_other_data = |it: &&Volume| it.other_copy(&target.id).is_some();
        if let Some(Volume { name: volume, .. }) = self.volumes.iter().find(has_other_data) {
            return Err(format!(
                "{name} has other data of volume {volume}: choose a copy with `volume adopt {volume} NODE` first"
            ));
        }
        let mut owners = (self.volumes.iter()).flat_map(|volume| slot_owners(draft, volume));
        if owners.any(|service| !meets_constraints(&service.serving_spec().task, target)) {
            return Err(format!("{name} does not meet the constraints"));
        }
        let room = scheduler.room_for(draft, &self.tasks, target);
        room.map_err(|why| format!("{name} {why}"))
    }

    /// The other nodes that can take the group, or their reasons if all refuse it.
    pub(crate) fn targets<'d>(
        &self,
        draft: &'d Draft<'_>,
        scheduler: &dyn Scheduler,
    ) -> Result<Vec<&'d Node>, String> {
        const NAMED: usize = 3;
        let (mut fitting, mut refusals) = (Vec::new(), Vec::new());
        let others = draft.nodes().filter(|it| it.id != self.home);
        for node in others.filter(|it| !it.is_replaced()) {
            match self.check_target(draft, scheduler, node) {
                Ok(()) => fitting.push(node),
                Err(reason) => refusals.push(reason),
            }
        }
        refusals.truncate(NAMED);
        if fitting.is_empty() && !refusals.is_empty() {
            return Err(format!("no suitable node ({})", refusals.join("; ")));
        }
        Ok(fitting)
    }

    /// The best node that can take the group. The nodes in `failed` come last, in their order.
    pub(crate) fn best_target(
        &self,
        draft: &Draft<'_>,
        scheduler: &dyn Scheduler,
        failed: &[NodeId],
    ) -> Result<NodeId, String> {
        let mut nodes = self.targets(draft, scheduler)?;
        let turn = |node: &&Node| failed.iter().position(|id| *id == node.id);
        let first = nodes.iter().map(turn).min();
        nodes.retain(|node| Some(turn(node)) == first);
        let best = self.best_of(draft, scheduler, &nodes);
        best.ok_or_else(|| String::from("there is no other node"))
    }

    /// The scheduler's choice among `nodes`, for the service with the most replicas outside the
    /// group. A replica that another move takes to a node counts there already.
    pub(crate) fn best_of(
        &self,
        draft: &Draft<'_>,
        scheduler: &dyn Scheduler,
        nodes: &[&Node],
    ) -> Option<NodeId> {
        let own: BTreeSet<_> = self.tasks.iter().map(|it| (&it.service, it.slot)).collect();
        let services: BTreeMap<_, _> = self.tasks.iter().map(|it| (&it.service, it)).collect();
        let with_peers = services.into_iter().filter_map(|(id, task)| {
            let mut peers = slots(draft, draft.service(id)?);
            peers.retain(|it| !own.contains(&(id, it.slot)));
            Some((task.clone(), peers))
        });
        let (task, peers) = with_peers.max_by_key(|it| it.1.len()).unwrap_or_default();
        let arriving = peers.iter().filter_map(|peer| destination(draft, peer));
        let arriving: Vec<NodeId> = arriving.collect();
        scheduler.best_node(&task, nodes, &arriving, draft.now())
    }

    /// Writes the first phase.
    pub(crate) fn begin(self, draft: &mut Draft<'_>, target: &NodeId, is_automatic: bool) {
        for mut volume in self.volumes {
            raise_epoch(&mut volume, draft.now());
            volume.message.clear();
            volume.retry.is_cancelled = false;
            volume.retry.is_blocked = false;
            volume.moving = Some(VolumeMove {
                target: target.clone(),
                is_automatic,
                ..VolumeMove::default()
            });
            draft.put_volume(volume);
        }
    }

    /// Whether the home can send the data.
    pub(crate) fn is_reachable(&self, draft: &Draft<'_>) -> bool {
        let home = draft.node(&self.home);
        home.is_some_and(|node| node.status.state != NodeState::Down)
    }
}

/// The services that have the volume for one of their slots. The group has no task of a slot that is
/// scaled down or between two tasks, and its next one needs the data too.
fn slot_owners<'d>(draft: &'d Draft<'_>, volume: &'d Volume) -> impl Iterator<Item = &'d Service> {
    let residents = volume.residents();
    let per_slot = residents.filter(|user| user.source.contains("{{") || !volume.owner.is_empty());
    per_slot
        .filter_map(|user| draft.service_by_name(&user.service))
        .filter(|service| !service.spec.mode.is_job())
}

/// Whether a volume under `auto` goes without this task, which spreads as in Docker. A drain stops
/// the task of a global service, and nothing else would let the move begin its last pass.
fn is_left_behind(draft: &Draft<'_>, task: &Task, volume: &Volume) -> bool {
    let Some(service) = draft.service(&task.service) else {
        return false;
    };
    if volume.protection() == Protection::Absent {
        return false;
    }
    if service.spec.mode.is_per_node() {
        let home = draft.node(&volume.node);
        return home.is_some_and(|home| home.spec.availability == Availability::Drain);
    }

    let mut mounts = mounted(task)
        .into_iter()
        .filter(|mount| mount.name == volume.name);
    !mounts.any(|mount| follows_at_rest(draft, service, &mount, Some(task.slot)))
}

fn check_volume(volume: &Volume) -> Result<(), String> {
    let (name, home) = (&volume.name, &volume.hostname);
    match volume.data {
        _ if volume.is_unconfirmed() => Err(format!(
            "the nodes are asked for a later copy of volume {name}"
        )),
        VolumeData::Present if !volume.node.is_empty() => Ok(()),
        VolumeData::Shared => Err(format!(
            "volume {name} has driver options, or belongs to a plugin"
        )),
        _ if volume.node.is_empty() => Err(format!("no node is known to have volume {name}")),
        VolumeData::Expected
        | VolumeData::Chosen
        | VolumeData::Empty
        | VolumeData::Arriving
        | VolumeData::Present
        | VolumeData::Missing => Err(format!(
            "{home} has not confirmed that it has volume {name}"
        )),
    }
}

/// Refuses a service whose tasks would not follow the volume, and would find it sealed.
fn check_user(draft: &Draft<'_>, task: &Task, volume: &Volume) -> Result<(), String> {
    let (name, service) = (&volume.name, &task.service_annotations.name);
    let spec = draft.service(&task.service).map(|it| &it.spec);
    if spec.is_some_and(|spec| spec.mode.is_per_node()) {
        return Err(format!("the global service {service} mounts volume {name}"));
    }
    let live = draft
        .tasks_of_service(&task.service)
        .filter(|it| it.slot == task.slot);
    let live = live
        .filter(|it| it.node == volume.node && it.is_wanted() && !it.status.state.is_terminal());
    if let Some(data) = live.chain([task]).find_map(|it| immovable_data(draft, it)) {
        return Err(format!(
            "{service} also has data in {data}, which no move takes along"
        ));
    }
    let is_followed = followed(draft, task).iter().any(|(it, _)| it.name == *name);
    if is_followed {
        return Ok(());
    }
    let label = labels::volume::POLICY;
    Err(format!(
        "the tasks of {service} do not follow volume {name}: give it the label {label}=keep"
    ))
}
