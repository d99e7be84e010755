//! Keeps the records of a service's volumes in step with the service: its policy, and the home of a
//! volume that existed before the swarm recorded it.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use swarm_model::{
    id::{NodeId, Random, ServiceId, VolumeId},
    labels::{node_wait, volume::POLICY},
    limits,
    store::Draft,
    time::Timestamp,
    types::{NodeState, Service, ServiceMode, Task, TaskState, Volume, VolumePolicy, VolumeUser},
    volumes::{Mounted, mounted, policy_for, policy_of, prototype},
};

use super::{raise_epoch, search, with_new_home};

/// What a service does with a volume.
struct Use {
    mount: Mounted,
    /// The nodes on which its tasks run with it.
    running_on: BTreeSet<NodeId>,
    /// The nodes of its wanted tasks.
    wanted_on: BTreeSet<NodeId>,
    /// Whether one of its tasks has had it before.
    has_run: bool,
    /// When the last task was made that waits for a node.
    waiting_since: Timestamp,
}

/// Writes what follows from a service for its volumes.
pub(crate) fn follow_service(draft: &mut Draft<'_>, id: &ServiceId, rng: &mut dyn Random) {
    remember_slot_nodes(draft, id);
    let has_mounts = |it: &&Service| !it.serving_spec().task.container.mounts.is_empty();
    let Some(service) = draft.service(id).filter(has_mounts).cloned() else {
        return;
    };
    if service.spec.mode.is_per_node() || !super::is_enabled(draft) {
        return;
    }
    for found in uses(draft, &service).into_values() {
        if draft.is_full() {
            break;
        }
        if let Some(mut volume) = record(draft, &service, &found, rng) {
            add_user(draft, &mut volume, &service);
            draft.put_volume(volume);
        }
    }
}

fn uses(draft: &Draft<'_>, service: &Service) -> BTreeMap<String, Use> {
    let mut uses = BTreeMap::new();
    let first = mounted(&prototype(service, 1));
    let slots = match service.spec.mode {
        ServiceMode::Replicated { replicas } if first.iter().any(|it| it.is_per_slot) => {
            replicas.min(limits::max_tasks(&service.spec))
        }
        ServiceMode::Replicated { .. }
        | ServiceMode::ReplicatedJob { .. }
        | ServiceMode::Global
        | ServiceMode::GlobalJob => 1,
    };
    // The tasks of a large service with a cache are not read at every step.
    let is_followed = |mount: &Mounted| policy_for(draft, service, mount).is_some();
    let reads_tasks = first.iter().any(is_followed);
    let others = (2..=slots).flat_map(|slot| mounted(&prototype(service, slot)));
    for mount in first.into_iter().chain(others) {
        entry(&mut uses, mount);
    }
    let tasks = reads_tasks.then(|| draft.tasks_of_service(&service.id));
    for task in tasks.into_iter().flatten() {
        for mount in mounted(task) {
            if task.is_wanted() || uses.contains_key(&mount.name) {
                entry(&mut uses, mount).note(draft, task);
            }
        }
    }
    uses
}

fn entry(uses: &mut BTreeMap<String, Use>, mount: Mounted) -> &mut Use {
    uses.entry(mount.name.clone()).or_insert_with(|| Use {
        mount,
        running_on: BTreeSet::new(),
        wanted_on: BTreeSet::new(),
        has_run: false,
        waiting_since: Timestamp::default(),
    })
}

impl Use {
    fn note(&mut self, draft: &Draft<'_>, task: &Task) {
        self.has_run |= task.started.is_some() || task.status.container.is_some();
        if !task.is_wanted() || task.status.state.is_terminal() {
            return;
        }
        if task.status.state < TaskState::Assigned {
            self.waiting_since = self.waiting_since.max(task.meta.created_at);
        }
        self.wanted_on.insert(task.node.clone());
        let is_up = (draft.node(&task.node)).is_some_and(|it| it.status.state != NodeState::Down);
        if is_up && task.status.state >= TaskState::Starting {
            self.running_on.insert(task.node.clone());
        }
    }

    fn only_node(&self) -> Option<&NodeId> {
        (self.running_on.first()).filter(|_| self.running_on.len() == 1)
    }
}

/// The record that the volume should have. `None` if the first placement of a task makes it.
fn record(
    draft: &Draft<'_>,
    service: &Service,
    found: &Use,
    rng: &mut dyn Random,
) -> Option<Volume> {
    let stored = draft.volume(&found.mount.name).cloned();
    let Some(policy) = policy_for(draft, service, &found.mount) else {
        return stored;
    };
    if let Some(mut volume) = stored {
        if policy.is_strict() && search::is_older(&volume, found.waiting_since) {
            volume.search.clear();
            raise_epoch(&mut volume, draft.now().max(found.waiting_since));
        }
        // The replica that was left of several, or a task whose node returned in time.
        let runs_elsewhere = !policy.is_strict()
            && volume.moving.is_none()
            && volume.adopted_at == 0
            && !volume.is_lost()
            && !found.wanted_on.contains(&volume.node)
            && is_owner(draft, &volume, service);
        return Some(match found.only_node().filter(|_| runs_elsewhere) {
            Some(node) => with_new_home(draft, volume, node, rng),
            None => volume,
        });
    }
    let mut volume = Volume {
        name: found.mount.name.clone(),
        ..Volume::default()
    };
    if let Some(node) = found.only_node() {
        return Some(with_new_home(draft, volume, node, rng));
    }
    let is_idle = service.spec.mode == ServiceMode::Replicated { replicas: 0 } || found.has_run;
    (policy.is_strict() || is_idle).then(|| {
        volume.id = VolumeId::random(rng);
        raise_epoch(&mut volume, draft.now());
        volume
    })
}

/// Whether the home follows this service's tasks: it is the first user that still exists.
pub(super) fn is_owner(draft: &Draft<'_>, volume: &Volume, service: &Service) -> bool {
    let mut users = volume.users.iter();
    let first = users.find_map(|user| draft.service_by_name(&user.service));
    first.is_none_or(|first| first.id == service.id)
}

/// Notes the service's policy. That of a removed service stays as long as it is the strictest, so
/// that the data is still kept after `stack rm`.
pub(super) fn add_user(draft: &Draft<'_>, volume: &mut Volume, service: &Service) {
    let (name, mut policy) = (&service.spec.annotations.name, policy_of(draft, service));
    // Only the service's own label makes a cache of what an import has pinned.
    if volume.is_pinned && !service.spec.annotations.labels.contains_key(POLICY) {
        policy = policy.max(VolumePolicy::Prefer);
    }
    if let Some(user) = volume.users.iter_mut().find(|user| user.service == *name) {
        user.policy = policy;
        return;
    }
    let needed = policy.max(VolumePolicy::Prefer);
    volume
        .users
        .retain(|user| user.policy > needed || draft.service_by_name(&user.service).is_some());
    volume.users.push(VolumeUser {
        service: name.clone(),
        policy,
    });
}

/// Stores where each slot of a service with [`node_wait::WAIT`] has last run. The history of tasks
/// is too short for that.
fn remember_slot_nodes(draft: &mut Draft<'_>, id: &ServiceId) {
    let Some(service) = draft.service(id).filter(|_| super::is_enabled(draft)) else {
        return;
    };
    let mut nodes = BTreeMap::new();
    let waits = service
        .spec
        .annotations
        .labels
        .contains_key(node_wait::WAIT);
    if waits && !service.spec.mode.is_per_node() {
        nodes = service.slot_nodes.clone();
        let ran = draft.tasks_of_service(id);
        let mut ran: Vec<&Task> = ran.filter(|task| task.started.is_some()).collect();
        ran.sort_by_key(|task| task.meta.age());
        // The reaper takes the tasks of a removed slot in any order.
        let kept = ran
            .iter()
            .filter(|it| it.desired_state != TaskState::Remove);
        nodes.extend(kept.map(|task| (task.slot, task.node.clone())));
    }
    if nodes != service.slot_nodes && !draft.is_full() {
        let service = Service {
            slot_nodes: nodes,
            ..service.clone()
        };
        draft.put_service(service);
    }
}
