//! The requests of a deployment, and the token that binds them to a plan. A dry run makes them on a
//! copy of the store, and the leader makes the same ones for a bound deployment or a rollback.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use serde::Serialize;
use swarm_model::{
    error::{Code, ControlError},
    id::{NetworkId, Random},
    requests::{
        DeployedFile, DeployedService, Deployment, NewNetwork, PlanKind, find_service, foreign_file,
    },
    store::{Change, Object, Store, Transaction},
    time::Timestamp,
    types::{STACK_LABEL, Service, ServiceSpec},
};

use super::{
    check_version, create_file, create_network, create_service, deploy_file, remove_service,
    service::restore_service, update_service,
};
use crate::orchestrator::changes::{comparable, is_same};

/// The hexadecimal digits of a token.
const TOKEN_DIGITS: usize = 32;
/// Separates the key of the tokens from every other use of the root's key.
const KEY_CONTEXT: &str = "swarm 2027-01-09 tokens of plans";

/// One request of a deployment.
#[derive(Clone, Copy, Debug)]
pub enum DeploymentStep<'d> {
    /// Removes the service with this name.
    Remove(&'d str),
    /// Creates a network.
    Network(&'d NewNetwork),
    /// Creates or updates a secret or config.
    File(&'d DeployedFile),
    /// Creates or updates a service.
    Service(&'d DeployedService),
}

impl<'d> DeploymentStep<'d> {
    /// The steps of a deployment, in their order.
    pub fn all(deployment: &'d Deployment) -> impl Iterator<Item = Self> {
        let removals = deployment.removed.iter().map(|name| Self::Remove(name));
        removals
            .chain(deployment.networks.iter().map(Self::Network))
            .chain(deployment.files.iter().map(Self::File))
            .chain(deployment.services.iter().map(Self::Service))
    }

    /// The kind and the name of its object.
    pub fn object(self) -> (PlanKind, &'d str) {
        match self {
            Self::Remove(name) => (PlanKind::Service, name),
            Self::Network(network) => (PlanKind::Network, &network.spec.annotations.name),
            Self::File(file) => (file.kind.into(), &file.spec.annotations.name),
            Self::Service(service) => (PlanKind::Service, &service.spec.annotations.name),
        }
    }
}

/// Decides the steps of a deployment.
#[derive(Clone, Copy, Debug)]
pub struct Deployer<'d> {
    /// The deployment.
    pub deployment: &'d Deployment,
    /// The state that was planned. A step is refused if another client has changed its object since.
    pub planned: &'d Store,
    /// The client's name as the author of changes.
    pub author: &'d str,
}

impl Deployer<'_> {
    /// The transaction of a step.
    pub fn decide(
        self,
        store: &Store,
        step: DeploymentStep<'_>,
        now: Timestamp,
        rng: &mut dyn Random,
    ) -> Result<Transaction, ControlError> {
        match step {
            DeploymentStep::Remove(name) => {
                let planned = find_service(self.planned, name)?;
                let stored = find_service(store, planned.id.as_str())?;
                check_version(planned.meta.version, stored.meta)?;
                remove_service(store, &stored.id, now)
            }
            DeploymentStep::Network(network) => network_with_id(store, network, now, rng),
            DeploymentStep::File(file) => self.file(store, file, now, rng),
            DeploymentStep::Service(service) => self.service(store, service, now, rng),
        }
    }

    fn file(
        self,
        store: &Store,
        DeployedFile { kind, spec }: &DeployedFile,
        now: Timestamp,
        rng: &mut dyn Random,
    ) -> Result<Transaction, ControlError> {
        let wanted = &spec.annotations;
        let Some(known) = self.planned.file_by_name(*kind, &wanted.name) else {
            return Ok(create_file(store, *kind, spec.clone(), now, rng)?.1);
        };

        let labels = &known.spec.annotations.labels;
        let has_content = spec.has_content_of(&known.spec);
        if !has_content && labels.get(STACK_LABEL) != wanted.labels.get(STACK_LABEL) {
            return Err(foreign_file(*kind, &wanted.name));
        }
        if has_content && *labels == wanted.labels {
            return Ok(Transaction::new(now));
        }
        Ok(deploy_file(store, *kind, &known.id, known.meta.version, spec, now, rng)?.1)
    }

    fn service(
        self,
        store: &Store,
        service: &DeployedService,
        now: Timestamp,
        rng: &mut dyn Random,
    ) -> Result<Transaction, ControlError> {
        let spec = self.with_files(store, service.spec.clone())?;
        let name = &spec.annotations.name;
        let known = self.planned.service_by_name(name);
        let Some(known) = known.filter(|_| !self.deployment.removed.contains(name)) else {
            let (_, mut created) = create_service(store, spec, now, rng)?;
            if self.deployment.restores.is_some() {
                lift_start_order(&mut created);
            }
            return Ok(created);
        };

        let version = known.meta.version;
        if let Some(release) = self.deployment.restores {
            return restore_service(store, &known.id, version, spec, release, now);
        }
        if !service.rollback && stays_asleep(known, &spec) {
            return Ok(Transaction::new(now));
        }
        update_service(
            store,
            &known.id,
            version,
            spec,
            service.rollback,
            self.author,
            now,
        )
    }

    /// Gives a service the versions that the deployment's secrets and configs have now.
    fn with_files(self, store: &Store, mut spec: ServiceSpec) -> Result<ServiceSpec, ControlError> {
        for DeployedFile { kind, spec: file } in &self.deployment.files {
            let name = &file.annotations.name;
            let references = spec.task.container.files_mut(*kind).iter_mut();
            for reference in references.filter(|reference| reference.name == *name) {
                let stored = store.file_by_name(*kind, name);
                // A request without content changes only labels.
                let is_planned =
                    |content| file.data.bytes().is_empty() || file.has_content_of(content);
                let Some(stored) = stored.filter(|stored| is_planned(&stored.spec)) else {
                    let text = format!("{} {name} has changed since the plan", kind.name());
                    return Err(ControlError::new(Code::Aborted, text));
                };
                reference.file.clone_from(&stored.id);
            }
        }
        Ok(spec)
    }
}

/// Every update wakes a service, so one that changes nothing is left out.
fn stays_asleep(service: &Service, spec: &ServiceSpec) -> bool {
    service.is_asleep()
        && service.spec.task.container.registry_auth == spec.task.container.registry_auth
        && is_same(&service.spec, spec)
}

/// Creates a network under the identifier by which the deployment's services refer to it.
fn network_with_id(
    store: &Store,
    NewNetwork { id, spec }: &NewNetwork,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<Transaction, ControlError> {
    let (_, mut created) = create_network(store, spec.clone(), now, rng)?;
    for change in &mut created.changes {
        if let Change::Put {
            object: Object::Network(network),
            ..
        } = change
        {
            network.id.clone_from(id);
        }
    }
    Ok(created)
}

fn lift_start_order(created: &mut Transaction) {
    for change in &mut created.changes {
        if let Change::Put {
            object: Object::Service(service),
            ..
        } = change
        {
            service.start_hold = None;
        }
    }
}

/// The stack that a deployment changes, if its services have one.
pub fn stack_of(deployment: &Deployment) -> Option<&str> {
    let services = deployment.services.iter();
    let mut stacks = services.map(|service| service.spec.annotations.stack());
    stacks.find(|stack| !stack.is_empty())
}

/// A keyed hash of a deployment, and of the specifications and versions of files that it would meet.
///
/// The states of tasks are left out, or a crash loop would refuse its own fix. The key keeps the log of
/// a pipeline from confirming a guessed password.
pub fn plan_token(store: &Store, deployment: &Deployment) -> String {
    let root_key = store
        .cluster()
        .map_or("", |cluster| &cluster.root_ca.key_pem);
    let key = blake3::derive_key(KEY_CONTEXT, root_key.as_bytes());
    let mut hasher = blake3::Hasher::new_keyed(&key);

    add(&mut hasher, &(&deployment.removed, deployment.restores));
    for network in &deployment.networks {
        add(&mut hasher, &network.spec);
    }
    for DeployedFile { kind, spec } in &deployment.files {
        let stored = store.file_by_name(*kind, &spec.annotations.name);
        let stored = stored.map(|file| (&file.id, &file.spec.annotations));
        add(&mut hasher, &(kind, spec, stored));
    }
    for DeployedService { spec, rollback } in &deployment.services {
        add(&mut hasher, &(requested(deployment, spec), rollback));
    }

    let deployed = deployment.services.iter();
    let names = deployed.map(|service| &service.spec.annotations.name);
    let names: BTreeSet<&String> = names.chain(&deployment.removed).collect();
    let stack = stack_of(deployment);
    for service in store.services() {
        let own = &service.spec.annotations;
        if names.contains(&own.name) || stack == Some(own.stack()) {
            add(&mut hasher, &(&service.id, comparable(&service.spec)));
        }
    }
    hasher.finalize().to_hex()[..TOKEN_DIGITS].into()
}

/// Refuses a deployment whose plan no longer has this token.
pub fn check_token(
    store: &Store,
    deployment: &Deployment,
    token: &str,
) -> Result<(), ControlError> {
    if token.len() != TOKEN_DIGITS {
        let text = format!("the token of a plan has {TOKEN_DIGITS} digits: a dry run prints one");
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    // The comparison of hashes takes the same time wherever they differ.
    let [expected, given] =
        [&plan_token(store, deployment), token].map(|text| blake3::hash(text.as_bytes()));
    if expected == given {
        return Ok(());
    }
    let text = "the plan is out of date: the files, their images or the stack have changed since it was made. Nothing was changed; make a new plan";
    Err(ControlError::new(Code::FailedPrecondition, text))
}

/// A service without the identifiers of new networks, which differ in each request, and with the
/// positions of those networks.
fn requested(deployment: &Deployment, spec: &ServiceSpec) -> (ServiceSpec, Vec<Option<usize>>) {
    let mut spec = comparable(spec);
    let mut positions = Vec::new();
    for attachment in &mut spec.task.networks {
        let mut new = deployment.networks.iter();
        let position = new.position(|network| network.id == attachment.network);
        if position.is_some() {
            attachment.network = NetworkId::default();
        }
        positions.push(position);
    }
    (spec, positions)
}

fn add(hasher: &mut blake3::Hasher, value: &impl Serialize) {
    // The model has no type that JSON cannot express.
    let encoded = serde_json::to_vec(value).unwrap_or_default();
    hasher.update(&(encoded.len() as u64).to_le_bytes());
    hasher.update(&encoded);
}
