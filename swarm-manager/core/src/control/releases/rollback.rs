//! Turns a release into the requests that bring it back. Replica counts, registry credentials and the
//! content of external secrets stay as they are, and no job runs: an old migration would meet a newer
//! schema.

use alloc::{collections::BTreeSet, format, string::String, vec::Vec};

use swarm_model::{
    error::{Code, ControlError},
    id::{NetworkId, Random},
    image_reference::ImageReference,
    labels::{
        cron,
        restrictions::{self, Sender},
    },
    requests::{DeployedFile, DeployedService, Deployment, NewNetwork, PlanStep, StackRollback},
    store::Store,
    time::Timestamp,
    types::{FileKind, Network, PortConfig, Service, ServiceMode, ServiceSpec, TrialState},
};

use super::history::{History, Released};
use crate::orchestrator::changes::is_same;

/// The return of a stack to a release.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rollback {
    /// Its requests.
    pub deployment: Deployment,
    /// The steps of its plan for the objects that differ from the release, and stay as they are.
    pub kept: Vec<PlanStep>,
}

/// The rollback that a user has asked for.
pub fn stack_rollback(
    store: &Store,
    request: &StackRollback,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<Rollback, ControlError> {
    let stack = &request.stack;
    let history = History::of_stack(store, stack, now)?;
    let release = match request.to {
        Some(number) => history.find(number)?,
        None => history.target().ok_or_else(|| {
            refusal(format!(
                "stack {stack} has no earlier release that has completed: choose one of `stack history` with --to"
            ))
        })?,
    };

    let mut builder = Builder {
        store,
        request,
        number: release.id.number,
        rng,
        rollback: Rollback::default(),
    };
    for (name, released) in history.after(release.id.number) {
        let added = builder.add(name, released);
        added.map_err(|error| {
            ControlError::new(error.code, format!("service {name}: {}", error.message))
        })?;
    }

    let mut rollback = builder.rollback;
    rollback.deployment.restores = Some(release.id.number);
    put_in_order(store, &mut rollback.deployment.services);
    Ok(rollback)
}

/// The specification with which one service returns to a release. Like a plain rollback, it takes the
/// release's versions of secrets and configs without making them current.
pub fn restored_spec(
    store: &Store,
    service: &Service,
    number: u64,
    now: Timestamp,
) -> Result<ServiceSpec, ControlError> {
    let history = History::of_service(store, service, now);
    history.find(number)?;
    let released = history
        .after(number)
        .next()
        .map(|(_name, released)| released);
    let Some((released, spec)) = released.and_then(|found| Some((found, found.spec?))) else {
        let name = &service.spec.annotations.name;
        return Err(refusal(format!(
            "release {number} does not have the service {name}"
        )));
    };

    let mut spec = with_present_state(spec, Some(service));
    for kind in [FileKind::Secret, FileKind::Config] {
        for reference in spec.task.container.files_mut(kind) {
            let own = store.file(kind, &reference.file);
            let file = own.or_else(|| store.file_by_name(kind, &reference.name));
            reference.file = file
                .ok_or_else(|| gone(kind.name(), &reference.name))?
                .id
                .clone();
        }
    }
    for attachment in &mut spec.task.networks {
        attachment.network = match find_network(store, released, &attachment.network) {
            Ok(id) => id,
            Err(removed) => return Err(gone_network(removed, &attachment.network)),
        };
    }
    Ok(spec)
}

struct Builder<'b> {
    store: &'b Store,
    request: &'b StackRollback,
    number: u64,
    rng: &'b mut dyn Random,
    rollback: Rollback,
}

impl Builder<'_> {
    fn add(&mut self, name: &str, released: Released<'_>) -> Result<(), ControlError> {
        let present = self.store.service_by_name(name);
        let is_member = |service: &&Service| service.spec.annotations.stack() == self.request.stack;
        let Some(spec) = released.spec else {
            if present.as_ref().is_some_and(is_member) {
                self.add_surplus(name);
            }
            return Ok(());
        };
        if present.is_some_and(|service| !is_member(&service)) {
            return Err(refusal("it exists outside this stack".into()));
        }

        let mut spec = with_present_state(spec, present);
        let differs = |spec: &ServiceSpec| present.is_none_or(|found| !is_same(&found.spec, spec));
        if runs_when_deployed(&spec) {
            if differs(&spec) {
                self.keep(name)
                    .details
                    .push("a rollback runs no job".into());
            }
            return Ok(());
        }

        self.restore_files(&mut spec)?;
        self.restore_networks(&mut spec, released)?;
        if differs(&spec) {
            let rollback = false;
            self.rollback
                .deployment
                .services
                .push(DeployedService { spec, rollback });
        }
        Ok(())
    }

    /// Removes or names a service that was created after the release.
    fn add_surplus(&mut self, name: &str) {
        if self.request.prune {
            self.rollback.deployment.removed.push(name.into());
            return;
        }
        let text = format!(
            "release {} does not have it, and it keeps running: --prune removes it",
            self.number
        );
        self.keep(name).warnings.push(text);
    }

    fn keep(&mut self, name: &str) -> &mut PlanStep {
        self.rollback.kept.push_mut(PlanStep {
            name: name.into(),
            ..PlanStep::default()
        })
    }

    /// Makes the release's versions of the stack's own secrets and configs current. Of the others, and
    /// of a version that a user has removed, the service gets the current one.
    fn restore_files(&mut self, spec: &mut ServiceSpec) -> Result<(), ControlError> {
        let files = &mut self.rollback.deployment.files;
        for kind in [FileKind::Secret, FileKind::Config] {
            for reference in spec.task.container.files_mut(kind) {
                let name = &reference.name;
                let current = self.store.file_by_name(kind, name);
                let current = current.ok_or_else(|| gone(kind.name(), name))?;
                let is_own = current.spec.annotations.stack() == self.request.stack;
                let Some(version) = self.store.file(kind, &reference.file).filter(|_| is_own)
                else {
                    let kept = &mut self.rollback.kept;
                    let is_named = |step: &PlanStep| step.kind == kind.into() && step.name == *name;
                    if is_own && !kept.iter().any(is_named) {
                        kept.push(removed_version(kind, name));
                    }
                    reference.file.clone_from(&current.id);
                    continue;
                };

                let is_listed =
                    |file: &DeployedFile| file.kind == kind && file.spec.annotations.name == *name;
                if version.retired && !files.iter().any(is_listed) {
                    let spec = version.spec.clone();
                    files.push(DeployedFile { kind, spec });
                }
            }
        }
        Ok(())
    }

    /// Creates the stack's own networks again that have been removed.
    fn restore_networks(
        &mut self,
        spec: &mut ServiceSpec,
        released: Released<'_>,
    ) -> Result<(), ControlError> {
        let networks = &mut self.rollback.deployment.networks;
        for attachment in &mut spec.task.networks {
            let removed = match find_network(self.store, released, &attachment.network) {
                Ok(id) => {
                    attachment.network = id;
                    continue;
                }
                Err(Some(network)) if network.spec.annotations.stack() == self.request.stack => {
                    &network.spec
                }
                Err(removed) => return Err(gone_network(removed, &attachment.network)),
            };

            let name = &removed.annotations.name;
            let listed = networks
                .iter()
                .find(|new| new.spec.annotations.name == *name);
            attachment.network = if let Some(new) = listed {
                new.id.clone()
            } else {
                let id = NetworkId::random(self.rng);
                let spec = removed.clone();
                networks.push_mut(NewNetwork { id, spec }).id.clone()
            };
        }
        Ok(())
    }
}

/// A release's specification with what a rollback leaves as it is.
fn with_present_state(released: &ServiceSpec, present: Option<&Service>) -> ServiceSpec {
    let mut spec = released.clone();
    let Some(present) = present.map(|service| &service.spec) else {
        return spec;
    };
    if let (ServiceMode::Replicated { .. }, ServiceMode::Replicated { .. }) =
        (spec.mode, present.mode)
    {
        spec.mode = present.mode;
    }
    spec.task.force_update = present.task.force_update;

    // The credentials of one registry must not reach another.
    let registry = |spec: &ServiceSpec| {
        let image = ImageReference::parse(&spec.task.container.image).ok()?;
        Some(String::from(image.domain()))
    };
    if registry(&spec) == registry(present) {
        let credentials = &present.task.container.registry_auth;
        spec.task.container.registry_auth.clone_from(credentials);
    }
    restrictions::carry_over(present, &mut spec, Sender::Deployment);
    spec
}

fn removed_version(kind: FileKind, name: &str) -> PlanStep {
    PlanStep {
        kind: kind.into(),
        name: name.into(),
        warnings: ["the release's version was removed, so the present content stays".into()].into(),
        ..PlanStep::default()
    }
}

fn runs_when_deployed(spec: &ServiceSpec) -> bool {
    spec.mode.is_job() && !spec.annotations.labels.contains_key(cron::SCHEDULE)
}

/// A release's network, or the one that has its name now. Fails with the record of the removed one.
fn find_network<'r>(
    store: &Store,
    released: Released<'r>,
    id: &NetworkId,
) -> Result<NetworkId, Option<&'r Network>> {
    let mut recorded = released.next.into_iter().flat_map(|next| &next.networks);
    let recorded = recorded.find(|network| network.id == *id);
    let by_name = || store.network_by_name(&recorded?.spec.annotations.name);
    let found = store.network(id).or_else(by_name);
    found.map(|network| network.id.clone()).ok_or(recorded)
}

/// Puts those services first that give up a published port, because another one may get it back. Next
/// come those whose rollout waits, which the rollback of their dependency would record as blocked.
fn put_in_order(store: &Store, services: &mut [DeployedService]) {
    let ports = |spec: &ServiceSpec| -> BTreeSet<_> {
        let ports = spec.endpoint.iter().flat_map(|endpoint| &endpoint.ports);
        ports.map(PortConfig::published).collect()
    };
    services.sort_by_cached_key(|DeployedService { spec, .. }| {
        let present = store.service_by_name(&spec.annotations.name);
        let keeps_ports =
            present.is_none_or(|present| ports(&present.spec).is_subset(&ports(spec)));
        let waits = present.is_some_and(|present| {
            let trial = present.open_trial();
            present.start_hold.is_some()
                && trial.is_none_or(|trial| trial.state == TrialState::Waiting)
        });
        (keeps_ports, !waits)
    });
}

fn gone_network(removed: Option<&Network>, id: &NetworkId) -> ControlError {
    let name = removed.map_or(id.as_str(), |network| &network.spec.annotations.name);
    gone("network", name)
}

fn gone(kind: &str, name: &str) -> ControlError {
    refusal(format!(
        "the release needs the {kind} {name}, which no longer exists: create it first"
    ))
}

fn refusal(text: String) -> ControlError {
    ControlError::new(Code::FailedPrecondition, text)
}
