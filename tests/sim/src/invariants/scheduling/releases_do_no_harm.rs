//! A release that never becomes healthy costs no more working replicas than its first batch, and only
//! canaries run a release before its promotion.

use std::collections::{BTreeMap, BTreeSet};

use swarm_model::{
    labels::update::CANARY,
    store::Store,
    types::{Service, Task, TaskState, TrialState},
};

use super::Count;

/// The service whose updates pause when they fail.
pub(crate) const PLAIN: &str = "r-plain";
/// The service whose updates begin with [`CANARIES`].
pub(crate) const TRIED: &str = "r-tried";
pub(crate) const CANARIES: usize = 1;
/// The tag of an image whose tasks fail at their start.
pub(crate) const BROKEN: &str = "broken";

/// What the invariant remembers.
#[derive(Debug, Default)]
pub(crate) struct Releases {
    /// The slots of [`PLAIN`] in which a task has run, and that still have a task that can.
    working: BTreeSet<u64>,
    /// The broken image to which each other slot was lost.
    lost: BTreeMap<u64, String>,
    /// The images that every task of [`TRIED`] may have.
    promoted: BTreeSet<String>,
}

fn image(task: &Task) -> &String {
    &task.spec.container.image
}

fn wanted<'s>(store: &'s Store, service: &'s Service) -> impl Iterator<Item = &'s Task> {
    let tasks = store.tasks_of_service(&service.id);
    tasks.filter(|task| task.is_wanted() && !task.draining)
}

impl Releases {
    /// Checks the state after an entry.
    pub(crate) fn check(&mut self, store: &Store, count: Count<'_>) -> Result<(), String> {
        if let Some(service) = store.service_by_name(PLAIN) {
            self.check_cost(store, service, count)?;
        }
        let tried = store.service_by_name(TRIED);
        tried.map_or(Ok(()), |service| self.check_trial(store, service, count))
    }

    /// A restore replaces all tasks at once.
    pub(crate) fn forget_slots(&mut self) {
        self.working.clear();
        self.lost.clear();
    }

    fn check_cost(
        &mut self,
        store: &Store,
        service: &Service,
        count: Count<'_>,
    ) -> Result<(), String> {
        let mut slots: BTreeMap<u64, Vec<&Task>> = BTreeMap::new();
        for task in wanted(store, service) {
            slots.entry(task.slot).or_default().push(task);
        }
        self.working.retain(|slot| slots.contains_key(slot));
        self.lost.retain(|slot, _image| slots.contains_key(slot));

        for (slot, tasks) in slots {
            if tasks.iter().any(|task| !image(task).contains(BROKEN)) {
                self.lost.remove(&slot);
                let runs = |task: &&Task| task.status.state == TaskState::Running;
                self.working.extend(tasks.iter().any(runs).then_some(slot));
            } else if self.working.remove(&slot) {
                count("replicas lost to a first batch");
                self.lost.insert(slot, image(tasks[0]).clone());
            }
        }

        let release = &service.spec.task.container.image;
        let cost = self.lost.values().filter(|image| *image == release).count();
        let batch = service.spec.update.clone().unwrap_or_default().parallelism;
        if cost as u64 > batch {
            return Err(format!("{release} has cost the replicas {:?}", self.lost));
        }
        Ok(())
    }

    fn check_trial(
        &mut self,
        store: &Store,
        service: &Service,
        count: Count<'_>,
    ) -> Result<(), String> {
        let release = &service.spec.task.container.image;
        let is_promoted = service
            .trial
            .is_some_and(|trial| trial.state == TrialState::Promoted);
        let needs_no_trial =
            self.promoted.is_empty() || !service.spec.annotations.labels.contains_key(CANARY);
        if is_promoted && !self.promoted.contains(release) {
            count("promotions");
        }
        if is_promoted || needs_no_trial {
            self.promoted.insert(release.clone());
        }

        let untried = wanted(store, service).filter(|task| !self.promoted.contains(image(task)));
        let untried = Vec::from_iter(untried);
        if let Some(task) = untried.iter().find(|task| !task.is_canary) {
            let name = task.name();
            return Err(format!("{name} has {} before its promotion", image(task)));
        }
        if untried.len() > CANARIES {
            return Err(format!("{TRIED} has {} canaries", untried.len()));
        }
        Ok(())
    }
}
