//! Marks objects as dirty after changes of the store. A changed task makes its service dirty; a
//! changed node makes the services with tasks on it dirty, and all global services.

use swarm_model::{
    id::{NodeId, ServiceId, TaskId},
    store::{ObjectId, Store, Touched},
    types::{ServiceMode, TaskState, VolumeData},
    volumes::has_mounts,
};

use super::{Leader, waiting::Waiting};

impl Leader {
    /// Reads everything that was applied since the last step.
    pub(super) fn sync(&mut self, store: &Store) {
        let proposed = core::mem::take(&mut self.proposed);
        for id in &proposed.nodes {
            self.note_node(store, id);
        }
        for (id, service) in &proposed.tasks {
            self.note_task(store, id, service);
        }
        let changes = self.seen.and_then(|seen| store.changes_since(seen));
        match changes {
            Some(changes) => {
                for touched in changes {
                    self.note(store, touched);
                }
            }
            None => self.note_everything(store),
        }
        self.seen = Some(store.index());
    }

    fn note(&mut self, store: &Store, touched: &Touched) {
        match &touched.id {
            ObjectId::Cluster(_) => {
                self.dirty.networks = true;
                self.dirty.addresses = true;
                self.tracker.clear();
                // The swarm's labels are defaults for volumes.
                // A recovery holds tasks and cron jobs.
                self.dirty.room = true;
                let affected = store.services().filter(|it| {
                    !it.spec.task.container.mounts.is_empty() || has_mounts(it) || it.cron.is_some()
                });
                self.dirty.services.extend(affected.map(|it| it.id.clone()));
            }
            ObjectId::Volume(name) => self.note_volume(store, name),
            ObjectId::Network(id) => {
                self.dirty.networks = true;
                self.dirty.addresses = true;
                // A service without tasks also waits for its virtual IP from a plugin.
                if (store.network(id)).is_some_and(|it| it.spec.ipam_plugin().is_some()) {
                    let users = store.services_of_network(id).map(|it| it.id.clone());
                    self.dirty.retries.extend(users);
                }
            }
            ObjectId::File(..) => self.retired.is_dirty = true,
            // No controller reads them.
            ObjectId::Bans(_)
            | ObjectId::User(_)
            | ObjectId::Release(_)
            | ObjectId::Revision(_) => {}
            ObjectId::Service(id) => {
                self.tracker.remove(id);
                self.dirty.addresses = true;
                // It may be new, and the one that a name in a start order means.
                self.dirty.services.extend(self.held.keys().cloned());
                if store.service(id).is_none() {
                    self.dirty.room = true;
                    self.placements.forget_service(id);
                }
                self.dirty.services.insert(id.clone());
            }
            ObjectId::Node(id) => self.note_node(store, id),
            ObjectId::Task(id) => {
                let Some(service) = &touched.service else {
                    return;
                };
                if let Some(tracker) = self.tracker.get_mut(service) {
                    let node = touched.node.clone().unwrap_or_default();
                    tracker.note_task(id, (touched.slot, &node), store.task(id).is_some());
                }
                self.note_task(store, id, service);
            }
        }
    }

    fn note_volume(&mut self, store: &Store, name: &str) {
        let Some(volume) = store.volume(name) else {
            // The tasks that waited for it need a new record.
            self.dirty.services.extend(self.unplaced.services());
            return;
        };
        for user in &volume.users {
            if let Some(service) = store.service_by_name(&user.service) {
                self.tracker.remove(&service.id);
                self.dirty.services.insert(service.id.clone());
            }
        }
        self.dirty.room = true;
        if volume.moving.is_some() || volume.data == VolumeData::Arriving {
            self.note_node(store, &volume.node);
        }
    }

    pub(super) fn note_node(&mut self, store: &Store, id: &NodeId) {
        self.dirty.nodes.insert(id.clone());
        self.dirty.room = true;
        // A service that falls asleep awaits the reports of the nodes that are up.
        let sleepers = self.sleepers.services().cloned();
        self.dirty.services.extend(sleepers);
        // Any node may have ejected a canary.
        let has_trial =
            |id: &&ServiceId| store.service(id).is_some_and(|held| held.trial.is_some());
        let trials = self.held.keys().filter(has_trial);
        self.dirty.services.extend(trials.cloned());
        for task in store.tasks_of_node(id) {
            self.dirty.services.insert(task.service.clone());
            if let Some(tracker) = self.tracker.get_mut(&task.service) {
                tracker.note_task(&task.id, (task.slot, id), true);
            }
        }
        for service in store.services() {
            match service.spec.mode {
                ServiceMode::Global | ServiceMode::GlobalJob => {
                    self.dirty.services.insert(service.id.clone());
                    if let Some(tracker) = self.tracker.get_mut(&service.id) {
                        tracker.note_node(id);
                    }
                }
                ServiceMode::Replicated { .. } | ServiceMode::ReplicatedJob { .. } => {}
            }
        }
        if store.node(id).is_none() {
            self.dirty.addresses = true;
            self.sessions.forget(id);
            self.programmed.forget(id);
        }
    }

    fn note_task(&mut self, store: &Store, id: &TaskId, service: &ServiceId) {
        let task = store.task(id);
        self.dirty.services.insert(service.clone());
        self.programmed.note_task(id, task);
        let wanted = task.filter(|task| task.is_wanted());
        let is = |state| wanted.is_some_and(|task| task.status.state == state);
        self.unallocated.note(service, id, is(TaskState::New));
        self.unplaced.note(service, id, is(TaskState::Pending));
        self.dirty.addresses |= task.is_none_or(|task| task.status.state.is_terminal());
        self.dirty.room |= match task {
            Some(task) => self.placements.account(task),
            None => self.placements.forget(id),
        };
        if store.service(service).is_none() {
            self.placements.forget_service(service);
        }
    }

    /// Marks everything as dirty: at the first step of a leader, and when the store no longer
    /// remembers all changes since the last step.
    fn note_everything(&mut self, store: &Store) {
        self.tracker.clear();
        self.retired.is_dirty = true;
        self.programmed.forget_deleted_tasks(store);
        self.placements = crate::scheduler::Placements::default();
        self.unallocated = Waiting::default();
        self.unplaced = Waiting::default();
        self.dirty.networks = true;
        self.dirty
            .nodes
            .extend(store.nodes().map(|node| node.id.clone()));
        let services = store.services().map(|service| service.id.clone());
        self.dirty.services.extend(services);
        self.dirty
            .services
            .extend(store.services_with_tasks().cloned());
        for task in store.tasks() {
            self.note_task(store, &task.id, &task.service);
        }
    }
}
