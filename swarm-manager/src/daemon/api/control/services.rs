//! The control service's calls for services.

use swarm_manager_core::{control, dry_run};
use swarm_model::{
    error::ControlError,
    id::ServiceId,
    requests::{Preview, RebalancePlan, ServiceCounts, ServiceSelection, find_service},
    store::Store,
    types::{Service, ServiceSpec, Version},
};

use super::{Reader, Writer};
use crate::clock::{SystemRandom, now};

impl Reader {
    pub(super) async fn services(
        &self,
        selection: ServiceSelection,
    ) -> Result<Vec<Service>, ControlError> {
        self.read(|store| {
            let selected = store.services().filter(|it| selection.matches(it));
            Ok(selected.cloned().collect())
        })
        .await
    }

    pub(super) async fn service_counts(&self) -> Result<Vec<ServiceCounts>, ControlError> {
        self.read(|store| {
            let services = store.services();
            Ok(services.map(|service| counts(store, service)).collect())
        })
        .await
    }

    pub(super) async fn service(&self, reference: String) -> Result<Service, ControlError> {
        self.read(|store| find_service(store, &reference).cloned())
            .await
    }

    pub(super) async fn preview_service(&self, spec: ServiceSpec) -> Result<Preview, ControlError> {
        self.read_copy(|store| dry_run::preview_service(store, spec, now(), &mut SystemRandom))
            .await
    }
}

impl Writer {
    pub(super) async fn create_service(&self, spec: ServiceSpec) -> Result<Service, ControlError> {
        let id = self
            .write(|store, now| {
                control::create_service(store, spec.clone(), now, &mut SystemRandom)
            })
            .await?;
        self.stored(|store| store.service(&id).cloned())
    }

    pub(super) async fn update_service(
        &self,
        id: ServiceId,
        version: Version,
        spec: ServiceSpec,
        rollback: bool,
    ) -> Result<Service, ControlError> {
        let author = &self.author;
        self.commit(|store, now| {
            control::update_service(store, &id, version, spec.clone(), rollback, author, now)
        })
        .await?;
        self.stored(|store| store.service(&id).cloned())
    }

    pub(super) async fn wake_service(&self, reference: String) -> Result<(), ControlError> {
        self.commit(|store, now| {
            let service = find_service(store, &reference)?;
            Ok(control::wake_service(service, now))
        })
        .await
    }

    pub(super) async fn remove_service(&self, reference: String) -> Result<(), ControlError> {
        self.commit(|store, now| {
            let service = find_service(store, &reference)?;
            control::remove_service(store, &service.id, now)
        })
        .await
    }

    pub(super) async fn rebalance_services(
        &self,
        references: Vec<String>,
        dry_run: bool,
    ) -> Result<RebalancePlan, ControlError> {
        let preview = |store: &Store| control::preview_rebalance(store, &references, now());
        let plan = self.reader.read(preview).await?;
        if dry_run {
            return Ok(plan);
        }

        let mut ids = plan.requested();
        while !ids.is_empty() {
            let taken = self
                .write(|store, now| control::request_rebalance(store, &ids, now))
                .await?;
            ids.drain(..taken);
        }
        Ok(plan)
    }
}

/// The task counts that `service ls` shows.
fn counts(store: &Store, service: &Service) -> ServiceCounts {
    let counts = control::task_counts(store, service, now());
    ServiceCounts {
        service: service.id.clone(),
        running: counts.running,
        desired: counts.desired,
        completed: counts.completed,
    }
}
