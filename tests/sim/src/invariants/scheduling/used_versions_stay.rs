//! A version of a secret or config keeps its content, and stays while a specification, the one
//! before it, a release or a task that has not ended refers to it. So a rollback gives the old content.
//! A name has one current version, and at rest there is no other that nothing uses.

use std::collections::{BTreeMap, BTreeSet};

use swarm_model::{
    assignments::{self, Assignment, AssignmentKey, Assignments},
    id::FileId,
    store::{Object, Store},
    types::{ContainerSpec, FileData, FileKind, FileReference, Service},
};

use super::{
    Count,
    commit::{Commit, sides},
};

/// The content with which each version was first stored.
#[derive(Debug, Default)]
pub(crate) struct Versions(BTreeMap<FileId, FileData>);

impl Versions {
    pub(super) fn check(&mut self, commit: Commit<'_>, count: Count<'_>) -> Result<(), String> {
        for event in commit.events {
            match sides(event) {
                (None, Some(Object::File(new))) => {
                    self.0.insert(new.id.clone(), new.spec.data.clone());
                    count("new versions");
                }
                (Some(Object::File(_)), None) => count("removed versions"),
                (_, _) => {}
            }
        }
        let mut current = BTreeSet::new();
        for file in commit.store.files() {
            let name = &file.spec.annotations.name;
            if self.0.get(&file.id) != Some(&file.spec.data) {
                return Err(format!("version {} of {name} has another content", file.id));
            }
            if !file.retired && !current.insert((file.kind, name)) {
                return Err(format!("{name} has two current versions"));
            }
        }
        for (user, kind, used) in references(commit.store) {
            if commit.store.file(kind, &used.file).is_none() {
                let (id, name) = (&used.file, &used.name);
                return Err(format!(
                    "version {id} of {name} is gone while {user} needs it"
                ));
            }
        }
        for (old, new) in commit.services() {
            if old.is_some_and(|old| is_rollback_of_files(old, new)) {
                count("rollbacks to other versions");
            }
        }
        Ok(())
    }

    /// Checks that a node has the right content for each task that it is to run.
    pub(crate) fn check_node(
        &self,
        store: &Store,
        assignments: &Assignments,
    ) -> Result<(), String> {
        // A node is not sent the states that it has reported.
        let tasks = assignments::tasks(assignments).filter_map(|task| store.task(&task.id));
        for task in tasks.filter(|task| task.is_wanted() && !task.status.state.is_terminal()) {
            for (_kind, used) in task.spec.container.files() {
                let Some(content) = self.0.get(&used.file) else {
                    continue;
                };
                let sent = assignments.get(&AssignmentKey::File(used.file.clone()));
                if !matches!(sent, Some(Assignment::File(file)) if file.data == *content) {
                    return Err(format!(
                        "task {} lacks its version of {}",
                        task.id, used.name
                    ));
                }
            }
        }
        Ok(())
    }

    /// Checks that all running tasks of a service have this content in one of their files.
    pub(crate) fn check_runs_with(
        &self,
        store: &Store,
        name: &str,
        content: &FileData,
    ) -> Result<(), String> {
        let has_it = |container: &ContainerSpec| {
            let mut files = container.files();
            files.any(|(_kind, used)| self.0.get(&used.file) == Some(content))
        };
        let service = store.service_by_name(name).ok_or("no service")?;
        let tasks = store.tasks_of_service(&service.id);
        let mut live = tasks.filter(|task| !task.status.state.is_terminal());
        match live.find(|task| !has_it(&task.spec.container)) {
            Some(task) => Err(format!("task {} has another content", task.name())),
            None => Ok(()),
        }
    }
}

/// Checks a state at rest.
pub(crate) fn check_unused_are_gone(store: &Store) -> Result<(), String> {
    let used: BTreeSet<_> = references(store).map(|(_, _, used)| &used.file).collect();
    let mut retired = store.files().filter(|file| file.retired);
    match retired.find(|file| !used.contains(&file.id)) {
        Some(file) => Err(format!("nothing uses version {}, and it stays", file.id)),
        None => Ok(()),
    }
}

/// Every use of a version, with the kind of its user.
fn references(store: &Store) -> impl Iterator<Item = (&'static str, FileKind, &FileReference)> {
    let specs = store.services().map(|it| ("a service", &it.spec.task));
    let previous = store.services().filter_map(|it| it.previous_spec.as_ref());
    let tasks = store.tasks().filter(|it| !it.status.state.is_terminal());
    let released = store
        .restorable_revisions()
        .filter_map(|revision| revision.before.as_ref());
    let users = specs
        .chain(previous.map(|spec| ("a rollback", &spec.task)))
        .chain(released.map(|spec| ("a release", &spec.task)))
        .chain(tasks.map(|task| ("a task", &task.spec)));
    users.flat_map(|(user, spec)| {
        let files = spec.container.files();
        files.map(move |(kind, used)| (user, kind, used))
    })
}

fn is_rollback_of_files(old: &Service, new: &Service) -> bool {
    let (before, after) = (&old.spec.task.container, &new.spec.task.container);
    old.previous_spec.as_ref() == Some(&new.spec) && !before.files().eq(after.files())
}
