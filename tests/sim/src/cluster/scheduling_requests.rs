//! The requests that only the operators of the scheduling features send.

use swarm_manager_core::control;
use swarm_model::{
    error::ControlError,
    id::Random,
    store::{Store, Transaction},
    time::Timestamp,
    types::{FileData, FileKind, FileSpec},
};

use super::requests::OPERATOR;

/// A request. Objects are given by their names.
#[derive(Clone, Debug)]
pub(crate) enum SchedulingRequest {
    /// What `stack deploy` does with a secret or config, before it deploys the services.
    DeployFile(FileKind, Box<FileSpec>),
    /// `secret update` or `config update`.
    RotateFile(FileKind, &'static str, FileData),
    /// `service rollback`.
    RollBack(&'static str),
    /// `service update --force`. The counter gets a value that it has never had.
    Force(&'static str),
    /// `service rebalance`.
    Rebalance(&'static [&'static str]),
}

impl SchedulingRequest {
    pub(super) fn decide(
        &self,
        store: &Store,
        now: Timestamp,
        rng: &mut dyn Random,
    ) -> Result<Transaction, ControlError> {
        let update = |name, rollback| {
            let service = swarm_model::requests::find_service(store, name)?;
            let mut spec = service.spec.clone();
            spec.task.force_update = store.index();
            let version = service.meta.version;
            control::update_service(store, &service.id, version, spec, rollback, OPERATOR, now)
        };
        match self {
            Self::DeployFile(kind, spec) => {
                let made = match store.file_by_name(*kind, &spec.annotations.name) {
                    Some(file) => {
                        let version = file.meta.version;
                        control::deploy_file(store, *kind, &file.id, version, spec, now, rng)
                    }
                    None => control::create_file(store, *kind, (**spec).clone(), now, rng),
                };
                Ok(made?.1)
            }
            Self::RotateFile(kind, name, data) => {
                Ok(control::rotate_file(store, *kind, name, data, now, rng)?.1)
            }
            Self::RollBack(name) => update(name, true),
            Self::Force(name) => update(name, false),
            Self::Rebalance(names) => {
                let services = names.iter().filter_map(|name| store.service_by_name(name));
                let ids: Vec<_> = services.map(|service| service.id.clone()).collect();
                Ok(control::request_rebalance(store, &ids, now)?.1)
            }
        }
    }
}
