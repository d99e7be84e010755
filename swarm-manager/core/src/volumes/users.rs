//! Keeps the records of a service's volumes in step with the service: its policy, and the home of a
//! volume that existed before the swarm recorded it.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};

use swarm_model::{
    id::{NodeId, Random, ServiceId, VolumeId},
    labels::{self, node_wait, volume::POLICY},
    limits,
    store::Draft,
    time::Timestamp,
    types::{
        Node, NodeState, Service, ServiceMode, Task, TaskState, Volume, VolumeAccess, VolumePolicy,
        VolumeUser,
    },
    volumes::{Mounted, access_of, local_data, mounted, policy_for, policy_of, prototype},
};

use super::{
    failover, placement::is_displaced, raise_epoch, search, with_new_home, writers::is_stopping,
};

/// A record with so many users forgets those that were removed.
const REMEMBERED_WRITERS: usize = 4;

/// What a service does with a volume.
struct Use {
    mount: Mounted,
    /// The nodes on which its tasks run with it.
    running_on: BTreeSet<NodeId>,
    /// The nodes other than the home whose wanted tasks follow the volume and write to it.
    writing_on: BTreeSet<NodeId>,
    /// The slots of its wanted tasks.
    slots: BTreeSet<u64>,
    /// Whether one of its tasks has had it before.
    has_run: bool,
    /// When the last task was made that waits for a node.
    waiting_since: Timestamp,
}

/// Writes what follows from a service, or from its removal, for the volumes. Returns when to call it
/// again even if nothing happens.
pub(crate) fn follow_service(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    rng: &mut dyn Random,
) -> Option<Timestamp> {
    if !super::is_enabled(draft) {
        return None;
    }
    remember_slot_nodes(draft, id);
    let has_mounts = |it: &&Service| !it.serving_spec().task.container.mounts.is_empty();
    let service = draft.service(id).filter(has_mounts);
    let service = service.filter(|it| !it.spec.mode.is_per_node()).cloned();
    let uses = service
        .as_ref()
        .map(|it| uses(draft, it))
        .unwrap_or_default();
    review_records(draft, id, &uses);
    let service = service?;
    let mut has_other_copies = false;
    for found in uses.values() {
        if draft.is_full() {
            break;
        }
        if let Some(mut volume) = record(draft, &service, found, rng) {
            found.note_in(draft, &mut volume, &service);
            has_other_copies |= !volume.other_copies.is_empty();
            draft.put_volume(volume);
        }
    }
    has_other_copies.then(|| failover::follow_writers(draft, &service, rng))?
}

/// Notes which volumes a service no longer uses, and which other copies have data.
fn review_records(draft: &mut Draft<'_>, id: &ServiceId, uses: &BTreeMap<String, Use>) {
    let name = draft.service(id).map(|it| &it.spec.annotations.name);
    let has_left = |volume: &Volume, user: &VolumeUser| {
        user.is_active
            && name.map_or_else(
                || draft.service_by_name(&user.service).is_none(),
                |name| user.service == *name && !uses.contains_key(&volume.name),
            )
    };
    let mut reviewed = Vec::new();
    for stored in draft.volumes() {
        if !stored.other_copies.is_empty() || stored.users.iter().any(|it| has_left(stored, it)) {
            let mut volume = stored.clone();
            for user in volume.users.iter_mut().filter(|it| has_left(stored, it)) {
                user.is_active = false;
            }
            failover::review_other_copies(draft, &mut volume);
            reviewed.push(volume);
        }
    }
    for volume in reviewed {
        if !draft.is_full() {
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
    let is_followed = |mount: &Mounted| policy_for(draft, service, mount, None).is_some();
    let reads_tasks = first.iter().any(is_followed);
    let others = (2..=slots).flat_map(|slot| mounted(&prototype(service, slot)));
    for mount in first.into_iter().chain(others) {
        entry(&mut uses, mount);
    }
    let tasks = reads_tasks.then(|| draft.tasks_of_service(&service.id));
    for task in tasks.into_iter().flatten() {
        for mount in mounted(task) {
            if task.is_wanted() || uses.contains_key(&mount.name) {
                entry(&mut uses, mount).note(draft, service, task);
            }
        }
    }
    uses
}

fn entry(uses: &mut BTreeMap<String, Use>, mount: Mounted) -> &mut Use {
    uses.entry(mount.name.clone()).or_insert_with(|| Use {
        mount,
        running_on: BTreeSet::new(),
        writing_on: BTreeSet::new(),
        slots: BTreeSet::new(),
        has_run: false,
        waiting_since: Timestamp::default(),
    })
}

impl Use {
    fn note(&mut self, draft: &Draft<'_>, service: &Service, task: &Task) {
        self.has_run |= task.started.is_some() || task.status.container.is_some();
        if !task.is_wanted() || task.status.state.is_terminal() {
            return;
        }
        if task.status.state < TaskState::Assigned {
            self.waiting_since = self.waiting_since.max(task.meta.created_at);
        }
        self.slots.insert(task.slot);
        let volume = draft.volume(&self.mount.name);
        // Only the backup has such a task, and its data has been found on another node.
        let is_replaced = draft.node(&task.node).is_some_and(Node::is_replaced)
            && volume.is_some_and(|it| !it.node.is_empty());
        if self.mount.is_writable
            && !is_replaced
            && task.status.state >= TaskState::Assigned
            && !is_stopping(draft, task)
            && volume.is_some_and(|it| it.node != task.node && !is_displaced(task, it))
            && policy_for(draft, service, &self.mount, Some(task.slot)).is_some()
        {
            self.writing_on.insert(task.node.clone());
        }
        let is_up = (draft.node(&task.node)).is_some_and(|it| it.status.state != NodeState::Down);
        if is_up && task.status.state >= TaskState::Starting {
            self.running_on.insert(task.node.clone());
        }
    }

    fn note_in(&self, draft: &Draft<'_>, volume: &mut Volume, service: &Service) {
        // The replica that is left of several may run elsewhere.
        let has_home = !volume.hostname.is_empty();
        for node in self.writing_on.iter().filter(|_| has_home) {
            volume.add_other_copy(node, false);
        }
        let is_followed = policy_for(draft, service, &self.mount, None).is_some();
        let user = add_user(draft, volume, service, &self.mount);
        let has_tasks = match service.spec.mode {
            ServiceMode::Replicated { replicas } => replicas > 0,
            ServiceMode::ReplicatedJob { .. } | ServiceMode::Global | ServiceMode::GlobalJob => {
                service.cron.is_some() || !self.slots.is_empty()
            }
        };
        user.is_active = is_followed && has_tasks;
        if service.spec.mode == (ServiceMode::Replicated { replicas: 1 }) && self.slots.len() == 1 {
            user.slot = self
                .slots
                .first()
                .copied()
                .filter(|_| self.mount.is_writable);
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
    let Some(policy) = policy_for(draft, service, &found.mount, None) else {
        return stored;
    };
    if let Some(mut volume) = stored {
        if policy.is_strict() && search::is_older(&volume, found.waiting_since) {
            volume.search.clear();
            raise_epoch(&mut volume, draft.now().max(found.waiting_since));
        }
        return Some(volume);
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

/// Notes the service's policy and access. The policy of a removed service stays as long as it is the
/// strictest, so that the data is still kept after `stack rm`.
pub(super) fn add_user<'v>(
    draft: &Draft<'_>,
    volume: &'v mut Volume,
    service: &Service,
    mount: &Mounted,
) -> &'v mut VolumeUser {
    let (name, mut policy) = (&service.spec.annotations.name, policy_of(draft, service));
    // Only the service's own label makes a cache of what an import has pinned.
    if volume.is_pinned && !service.spec.annotations.labels.contains_key(POLICY) {
        policy = policy.max(VolumePolicy::Prefer);
    }
    let access = access_for(draft, volume, service, mount, policy);
    if volume.user(name).is_none() {
        let needed = policy.max(VolumePolicy::Prefer);
        // A stack that is deployed again may bring its earlier writer after this service.
        let has_room = volume.users.len() < REMEMBERED_WRITERS;
        let may_return = |it: &VolumeUser| {
            has_room
                && [it.policy, policy] == [VolumePolicy::Prefer; 2]
                && it.access == VolumeAccess::Exclusive
        };
        (volume.users).retain(|it| {
            it.policy > needed || may_return(it) || draft.service_by_name(&it.service).is_some()
        });
        volume.users.push(VolumeUser {
            service: name.clone(),
            ..VolumeUser::default()
        });
    }
    let position = volume.users.iter().position(|it| it.service == *name);
    let user = &mut volume.users[position.unwrap_or_default()];
    (user.policy, user.access) = (policy, access);
    user
}

/// The writers that 0.4.0 has brought together stay together: an upgrade stops none of them.
fn access_for(
    draft: &Draft<'_>,
    volume: &Volume,
    service: &Service,
    mount: &Mounted,
    own: VolumePolicy,
) -> VolumeAccess {
    let annotations = &service.spec.annotations;
    let access = access_of(&service.spec, Some(volume), mount);
    let is_strict = volume.policy().max(own).is_strict();
    if own == VolumePolicy::Cache && !is_strict && mount.is_writable {
        return VolumeAccess::Shared;
    }
    let is_old = volume
        .user(&annotations.name)
        .is_some_and(|it| it.access == VolumeAccess::Unknown);
    let has_label = labels::volume::has_many_writers(&annotations.labels).is_some();
    if !is_old || has_label || !mount.is_writable {
        return access;
    }
    let writes = |other: &Service| {
        let mounts = mounted(&prototype(other, 1));
        mounts
            .iter()
            .any(|it| it.is_writable && (it.name == volume.name || it.is_per_slot))
    };
    let earlier = volume
        .users
        .iter()
        .take_while(|it| it.service != annotations.name);
    let is_second = earlier
        .filter_map(|it| draft.service_by_name(&it.service))
        .any(writes);
    let has_replicas = service.spec.mode.concurrent_tasks() > Some(1) && !mount.is_per_slot;
    match (is_strict, is_second) {
        (true, _) if is_second || has_replicas => VolumeAccess::Inherited,
        (false, true) => VolumeAccess::Colocated,
        (_, _) => access,
    }
}

/// Stores where each slot of a service with [`node_wait::WAIT`], or with data that holds its tasks,
/// has last run. The history of tasks is too short for that.
fn remember_slot_nodes(draft: &mut Draft<'_>, id: &ServiceId) {
    let Some(service) = draft.service(id) else {
        return;
    };
    let mut nodes = BTreeMap::new();
    let is_held = local_data(&service.serving_spec().task.container)
        .next()
        .is_some()
        && policy_of(draft, service).is_strict();
    let waits = is_held
        || service
            .spec
            .annotations
            .labels
            .get(node_wait::WAIT)
            .is_some_and(|it| !it.trim().is_empty());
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
