//! Keeps the records of a service's volumes in step with the service: its policy, and the home of a
//! volume that existed before the swarm recorded it.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    string::String,
    vec::Vec,
};

use swarm_model::{
    id::{Random, ServiceId, VolumeId},
    limits,
    store::Draft,
    time::Timestamp,
    types::{
        Node, ProgramKind, ReplicaCopy, Service, ServiceMode, Task, TaskState, Volume,
        VolumePolicy, VolumeUser,
    },
    volumes::{
        MAX_TRACKED_REPLICAS, Mounted, has_mounts, kind_of_task, mounted, policy_for, prototype,
        replaced_by, user_of,
    },
};

use super::{
    failover,
    inherited::{parent_of, pass_on_volumes},
    is_up,
    local_data::remember_slot_nodes,
    placement::is_displaced,
    raise_epoch, search, with_new_home,
    writers::{holder, is_stopping, seat},
};

/// A record with so many users forgets those that were removed.
const REMEMBERED_USERS: usize = 16;

/// A service's use of a volume.
struct Use<'d> {
    /// A task that has the mount.
    sample: Rc<Task>,
    mount: Mounted,
    /// The wanted tasks with the volume, by slot.
    tasks: Vec<&'d Task>,
    /// Whether one of its tasks has had it before.
    has_run: bool,
}

/// Writes what follows from a service, or from its removal, for the volumes. Returns when to call it
/// again even if nothing happens.
pub(crate) fn follow_service(
    draft: &mut Draft<'_>,
    id: &ServiceId,
    rng: &mut dyn Random,
) -> Option<Timestamp> {
    remember_slot_nodes(draft, id);
    pass_on_volumes(draft, id);
    let service = draft.service(id).filter(|service| has_mounts(service));
    let service = service.filter(|it| !it.spec.mode.is_per_node()).cloned();
    let (mut names, mut records) = (BTreeSet::new(), Vec::new());
    if let Some(service) = &service {
        for (name, found) in uses(draft, service) {
            names.insert(name);
            let volume = found.record(draft, service, rng);
            records.extend(volume.map(|it| found.noted_in(draft, it, service)));
        }
    }
    let has_other_copies = records.iter().any(|it| !it.other_copies.is_empty());
    put_all(draft, records);
    review_records(draft, id, &names);
    failover::follow_writers(draft, &service.filter(|_| has_other_copies)?, rng)
}

fn put_all(draft: &mut Draft<'_>, volumes: Vec<Volume>) {
    for volume in volumes {
        if !draft.is_full() {
            draft.put_volume(volume);
        }
    }
}

/// Notes which volumes a service no longer uses, and which other copies have data.
fn review_records(draft: &mut Draft<'_>, id: &ServiceId, uses: &BTreeSet<String>) {
    let name = draft.service(id).map(|it| &it.spec.annotations.name);
    let has_left = |volume: &Volume, user: &VolumeUser| {
        (user.is_active || user.is_deployed)
            && name.map_or_else(
                || draft.service_by_name(&user.service).is_none(),
                |name| user.service == *name && !uses.contains(&volume.name),
            )
    };
    let mut reviewed = Vec::new();
    for stored in draft.volumes() {
        if !stored.other_copies.is_empty() || stored.users.iter().any(|it| has_left(stored, it)) {
            let mut volume = stored.clone();
            for user in volume.users.iter_mut().filter(|it| has_left(stored, it)) {
                user.is_active = false;
                user.is_deployed = false;
            }
            failover::review_other_copies(draft, &mut volume);
            reviewed.push(volume);
        }
    }
    put_all(draft, reviewed);
}

fn uses<'d>(draft: &'d Draft<'_>, service: &'d Service) -> BTreeMap<String, Use<'d>> {
    let new = |sample, mount| Use {
        sample,
        mount,
        tasks: Vec::new(),
        has_run: false,
    };
    let (mode, mounts) = (service.spec.mode, mounted(&prototype(service, 1)));
    let inherits = !service.inherited_volumes.is_empty();
    let is_per_slot = !mode.is_job() && (inherits || mounts.iter().any(|it| it.is_per_slot));
    let slots = mode.concurrent_tasks().filter(|_| is_per_slot);
    let slots = slots.map_or(1, |it| it.min(limits::max_tasks(&service.spec)));
    // The tasks of a large service with a cache are not read at every step.
    let reads_tasks =
        inherits || (mounts.iter()).any(|it| policy_for(draft, service, it, None).is_some());
    let mut uses = BTreeMap::new();
    // An inherited volume also outlasts the scaling down of its slot.
    let further = (2..=slots).chain(service.inherited_volumes.keys().copied());
    for slot in core::iter::once(1).chain(further) {
        let sample = Rc::new(prototype(service, slot));
        for mount in mounted(&sample) {
            let name = mount.name.clone();
            uses.entry(name)
                .or_insert_with(|| new(Rc::clone(&sample), mount));
        }
    }
    let tasks = reads_tasks.then(|| draft.tasks_of_service(&service.id));
    let mut tasks: Vec<&Task> = tasks.into_iter().flatten().collect();
    tasks.sort_by_key(|it| it.slot);
    for task in tasks {
        let is_wanted = task.is_wanted() && !(mode.is_job() && task.status.state.is_terminal());
        for mount in mounted(task) {
            if task.is_wanted() || uses.contains_key(&mount.name) {
                let found = uses
                    .entry(mount.name.clone())
                    .or_insert_with(|| new(Rc::new(task.clone()), mount));
                found.has_run |= task.started.is_some() || task.status.container.is_some();
                found.tasks.extend(is_wanted.then_some(task));
            }
        }
    }
    uses
}

impl Use<'_> {
    /// The record that the volume should have. `None` if the first placement of a task makes it.
    fn record(&self, draft: &Draft<'_>, service: &Service, rng: &mut dyn Random) -> Option<Volume> {
        let stored = draft.volume(&self.mount.name).cloned();
        let Some(policy) = policy_for(draft, service, &self.mount, None) else {
            return stored;
        };
        if let Some(mut volume) = stored {
            let waiting = self
                .tasks
                .iter()
                .filter(|it| it.status.state < TaskState::Assigned);
            let since = waiting
                .map(|it| it.meta.created_at)
                .max()
                .unwrap_or_default();
            if policy.searches_first() && search::is_older(&volume, since) {
                volume.search.clear();
                raise_epoch(&mut volume, draft.now().max(since));
            }
            return Some(volume);
        }
        let mut volume = Volume {
            name: self.mount.name.clone(),
            ..Volume::default()
        };
        let mut running = self.tasks.iter().filter(|it| {
            matches!(it.status.state, TaskState::Starting | TaskState::Running)
                && is_up(draft, &it.node)
        });
        if let Some(first) = running.next()
            && (!policy.searches_first() || running.all(|it| it.node == first.node))
        {
            return Some(with_new_home(draft, volume, &first.node, rng));
        }
        let is_idle = service.spec.mode == ServiceMode::Replicated { replicas: 0 } || self.has_run;
        (policy.searches_first() || is_idle).then(|| {
            volume.id = VolumeId::random(rng);
            raise_epoch(&mut volume, draft.now());
            volume
        })
    }

    fn noted_in(&self, draft: &Draft<'_>, mut volume: Volume, service: &Service) -> Volume {
        let follows = |slot| policy_for(draft, service, &self.mount, slot).is_some();
        let index = add_user(draft, &mut volume, service, &self.sample, &self.mount);
        let (mut user, mode) = (volume.users[index].clone(), service.spec.mode);
        let is_idle_job = mode.is_job() && service.cron.is_none() && self.tasks.is_empty();
        user.is_active = follows(None) && mode.concurrent_tasks() > Some(0) && !is_idle_job;
        // The slot of an inherited volume may have been scaled away.
        user.is_active &=
            volume.owner.is_empty() || Some(self.sample.slot) <= mode.concurrent_tasks();
        if user.program.is_some() && user.program_kind.is_other() {
            user.program_kind = self.reported_kind();
        }
        if user.is_active && self.mount.is_writable && !self.mount.is_per_slot {
            self.note_slots(&volume, &mut user, mode);
        }
        volume.users[index] = user.clone();
        let placed = self.tasks.iter().filter(|it| {
            let is_live = (TaskState::Assigned..=TaskState::Running).contains(&it.status.state);
            is_live && self.mount.is_writable && !is_stopping(draft, it) && follows(Some(it.slot))
        });
        for task in placed {
            // Only the backup has such a task, and its data has been found on another node.
            let is_replaced = draft.node(&task.node).is_some_and(Node::is_replaced);
            if !is_displaced(task, &volume) && (!is_replaced || volume.node.is_empty()) {
                failover::note_copy(draft, &mut volume, task);
            }
            let is_drawn = !user.is_newcomer || holder(draft, &volume, &user).is_none();
            if task.node == volume.node && task.started.is_some() && is_drawn {
                seat(&mut volume, &user.service, None);
            }
        }
        volume
    }

    /// The kind of the program, by the nodes of the tasks that run the same command as the sample.
    fn reported_kind(&self) -> ProgramKind {
        let wanted = &self.sample.spec.container;
        let same = self.tasks.iter().filter(|task| {
            let own = &task.spec.container;
            (&own.image, &own.command, &own.args) == (&wanted.image, &wanted.command, &wanted.args)
        });
        let mut kinds = same.map(|task| kind_of_task(task));
        kinds.find(|kind| !kind.is_other()).unwrap_or_default()
    }

    /// Chooses the slot that follows the volume, and notes where the others write.
    fn note_slots(&self, volume: &Volume, user: &mut VolumeUser, mode: ServiceMode) {
        let copy = volume.node_of(&user.service);
        let slots: BTreeSet<u64> = self.tasks.iter().map(|it| it.slot).collect();
        // While slots are added or removed, the one that is missing may come back.
        let is_whole = mode.is_job() || mode.concurrent_tasks() == Some(slots.len() as u64);
        if slots.is_empty() {
            let lowest = u64::from(!mode.is_job());
            let returns = |it: &u64| !mode.is_job() && Some(*it) <= mode.concurrent_tasks();
            user.slot = user.slot.filter(returns).or(Some(lowest));
        } else if user.slot.is_none_or(|it| is_whole && !slots.contains(&it)) {
            let tasks =
                (self.tasks.iter()).filter(|it| it.node == *copy || !is_displaced(it, volume));
            user.slot = tasks.min_by_key(|it| it.node != *copy).map(|it| it.slot);
        }
        let tracked = self
            .tasks
            .iter()
            .filter(|it| it.slot <= MAX_TRACKED_REPLICAS && !mode.is_job());
        for task in tracked.filter(|it| it.status.state == TaskState::Running && !it.draining) {
            let (slot, node) = (task.slot, task.node.clone());
            let is_taken = |it: &ReplicaCopy| it.node == node && slots.contains(&it.slot);
            let is_newest =
                !(self.tasks.iter()).any(|it| it.slot == slot && it.meta.age() > task.meta.age());
            if user.slot != Some(slot)
                && node != *copy
                && is_newest
                && !user.replicas.iter().any(is_taken)
            {
                user.replicas
                    .retain(|it| it.slot != slot && it.node != node);
                user.replicas.push(ReplicaCopy { slot, node });
            }
        }
    }
}

/// Notes a service's mount, and returns its position among the users. The policy of a removed service
/// stays as long as it is the strictest, so that the data is still kept after `stack rm`.
pub(super) fn add_user(
    draft: &Draft<'_>,
    volume: &mut Volume,
    service: &Service,
    task: &Task,
    mount: &Mounted,
) -> usize {
    let mut user = user_of((&service.spec, task), draft.cluster(), volume, mount);
    user.is_deployed = true;
    if mount.index >= task.spec.container.mounts.len() {
        volume.owner = service.id.clone();
        volume.parent = parent_of(draft, service, task, &user.target).unwrap_or_default();
    }
    if let Some(index) = volume
        .users
        .iter()
        .position(|it| it.service == user.service)
    {
        volume.users[index] = user;
        return index;
    }
    let is_removed = |it: &VolumeUser| draft.service_by_name(&it.service).is_none();
    // A renamed service has the copies that it had.
    if let Some(old) = volume
        .users
        .iter()
        .rfind(|it| is_removed(it) && it.is_instance_of(&user))
    {
        (user.slot, user.replicas) = (old.slot, old.replicas.clone());
        let copy = volume.node_of(&old.service).clone();
        volume.bind(&user.service, &copy);
    }
    let is_first = mounted(&prototype(service, 1)).contains(mount);
    let old = is_first.then(|| replaced_by(&service.spec, (volume, &user), draft.volumes()));
    if let Some(old) = old.flatten() {
        volume.replaces.clone_from(&old.name);
    }
    let has_room = volume.users.len() < REMEMBERED_USERS;
    volume.users.retain(|it| {
        let is_default = |policy| matches!(policy, VolumePolicy::Prefer | VolumePolicy::Auto);
        let may_return = has_room
            && is_default(it.policy)
            && is_default(user.policy)
            && it.policy <= user.policy;
        it.policy > user.policy.max(VolumePolicy::Auto) || may_return || !is_removed(it)
    });
    volume.users.push(user);
    volume.users.len() - 1
}
