//! The operators' changes with an author, and the restore of the mixed scenario.

use std::sync::Arc;

use swarm_manager_core::control;
use swarm_model::{
    error::ControlError,
    id::NodeId,
    labels::update,
    requests::find_service,
    store::{Change, Kind, Object, Store, Transaction},
    time::Timestamp,
    types::{Service, ServiceMode, ServiceSpec},
};

use crate::invariants::promises::RESTORE;

/// What an author changes in a service.
#[derive(Clone, Debug)]
pub(crate) enum Edit {
    /// The image, and these labels.
    Release(String, Vec<(&'static str, String)>),
    /// One more environment variable.
    AddVariable(String),
    Force,
    RollBack,
    Scale(u64),
    /// `service promote`.
    Promote,
    /// Returns to the last release that has worked.
    Restore,
}

impl Edit {
    pub(super) fn decide(
        &self,
        store: &Store,
        service: &str,
        author: &str,
        now: Timestamp,
    ) -> Result<Transaction, ControlError> {
        let service = find_service(store, service)?;
        let spec = self.edited(store, service, now);
        let (version, rollback) = (service.meta.version, matches!(self, Self::RollBack));
        control::update_service(store, &service.id, version, spec, rollback, author, now)
    }

    /// A command without a release names 0, which the leader refuses.
    fn edited(&self, store: &Store, service: &Service, now: Timestamp) -> ServiceSpec {
        let mut spec = service.spec.clone();
        let mut command = |label: &str, release: Option<u64>| {
            let labels = &mut spec.annotations.labels;
            labels.insert(label.to_owned(), release.unwrap_or(0).to_string());
        };
        match self {
            Self::Release(image, labels) => {
                image.clone_into(&mut spec.task.container.image);
                let labels = labels
                    .iter()
                    .map(|(name, it)| ((*name).to_owned(), it.clone()));
                spec.annotations.labels.extend(labels);
            }
            Self::AddVariable(text) => spec.task.container.env.push(text.clone()),
            Self::Force => spec.task.force_update += 1,
            Self::RollBack => {}
            Self::Scale(replicas) => {
                spec.mode = ServiceMode::Replicated {
                    replicas: *replicas,
                }
            }
            Self::Promote => command(update::PROMOTE, service.trial.map(|trial| trial.release)),
            Self::Restore => {
                let mut history = control::service_history(store, service, now).into_iter();
                let target = history.find(|release| release.is_target);
                command(update::RESTORE, target.map(|release| release.number));
            }
        }
        spec
    }
}

/// The state of the managers at some moment.
#[derive(Clone)]
pub(crate) struct Backup(pub(crate) Arc<Store>);

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the backup of index {}", self.0.index())
    }
}

impl Backup {
    /// Returns services, tasks, secrets and volumes to this state, as a restore on `manager` leaves
    /// them. The nodes and the log go on, so that the invariants of consensus still apply.
    pub(super) fn restore(
        &self,
        store: &Store,
        manager: &NodeId,
        now: Timestamp,
    ) -> Result<Transaction, ControlError> {
        let mut restored = (*self.0).clone();
        let status = store.node(manager).and_then(|node| node.manager.clone());
        let status = status.ok_or_else(ControlError::no_leader)?;
        let rebuilt = control::force_new_cluster(&restored, manager, status, now)?;
        restored.apply(restored.index() + 1, rebuilt)?;
        let returns = |it: &Object| {
            matches!(
                it.id().kind(),
                Kind::Service
                    | Kind::Task
                    | Kind::File(_)
                    | Kind::Volume
                    | Kind::Release
                    | Kind::Revision
            )
        };
        let later = store.objects().filter(returns).map(|it| it.id());
        let later = later.filter(|id| restored.version(id).is_none());
        let removals = later.map(|id| Change::Remove { id, expect: None });
        let mut objects: Vec<Object> = restored.objects().filter(returns).collect();
        // A retired version gives its name up first.
        objects.sort_by_key(|it| !matches!(it, Object::File(file) if file.retired));
        let puts = objects.into_iter().map(|object| Change::Put {
            object,
            expect: None,
        });
        let mut transaction = Transaction::new(now).by(RESTORE);
        transaction.changes.extend(removals.chain(puts));
        Ok(transaction)
    }
}
