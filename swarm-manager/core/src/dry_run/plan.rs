//! The plan of a deployment. Its requests are made with the functions of [`control`], in the order of
//! `stack deploy`.

use alloc::{borrow::ToOwned as _, format, string::String, vec::Vec};

use swarm_model::{
    error::{ControlError, Reason},
    id::{Random, ServiceId},
    labels::restrictions,
    requests::{
        DeployedFile, DeployedService, Deployment, DeploymentPlan, NewNetwork, Omission,
        PlanAction, PlanKind, PlanRefusal, PlanStep, RefusedField, find_service,
    },
    store::{Draft, Store, Transaction},
    time::Timestamp,
    types::Service,
};

use super::{MAX_TASKS, data, outcome, world::World};
use crate::{
    allocator::{allocate_network, allocate_service},
    control::{self, Deployer, DeploymentStep, Rollback, differences},
    orchestrator::trial,
};

/// What a plan needs of the manager that computes it.
#[derive(Clone, Copy, derive_more::Debug)]
pub struct Manager<'a> {
    /// The client's name as the author of changes.
    pub author: &'a str,
    /// The time.
    pub now: Timestamp,
    /// The check of every write: whether all managers can read it.
    #[debug(skip)]
    pub check_write: &'a dyn Fn(&Store, &Transaction) -> Result<(), ControlError>,
    /// Whether the time for following rollouts is up.
    #[debug(skip)]
    pub is_late: &'a dyn Fn() -> bool,
}

/// What `deployment` would do to `store`.
pub fn plan_deployment(
    store: &Store,
    deployment: &Deployment,
    manager: Manager<'_>,
    rng: &mut dyn Random,
) -> DeploymentPlan {
    let world = World::new(store, manager.now, rng, manager.is_late);
    plan_in(world, store, deployment, manager)
}

/// What a rollback would do to `store`, with the services that it leaves as they are.
pub fn plan_rollback(
    store: &Store,
    rollback: &Rollback,
    manager: Manager<'_>,
    rng: &mut dyn Random,
) -> DeploymentPlan {
    let deployment = &rollback.deployment;
    let mut plan = plan_deployment(store, deployment, manager, rng);
    plan.restores = deployment.restores;
    if plan.refusal.is_some() {
        return plan;
    }

    for step in plan.steps.iter_mut().filter(|step| step.new_content) {
        step.summary = "earlier content".into();
        if step.kind == PlanKind::Secret {
            let text = "a database or another system may know only the present value";
            step.warnings.push(text.into());
        }
    }
    for DeployedService { spec, .. } in &deployment.services {
        let restored = &spec.annotations;
        let Some(present) = store.service_by_name(&restored.name) else {
            continue;
        };
        let Some(step) = step_of(&mut plan, &restored.name) else {
            continue;
        };
        step.details
            .extend(differences::undescribed(&present.spec, spec));
        for label in restrictions::lost(&present.spec.annotations.labels, &restored.labels) {
            step.warnings.push(format!("loses the label {label}"));
        }
    }
    plan.steps.extend(rollback.kept.iter().cloned());
    plan
}

fn step_of<'p>(plan: &'p mut DeploymentPlan, service: &str) -> Option<&'p mut PlanStep> {
    let mut steps = plan.steps.iter_mut();
    steps.find(|step| step.kind == PlanKind::Service && step.name == service)
}

/// Plans `deployment` in `world`, which is a copy of `before`.
pub(super) fn plan_in<'a>(
    world: World<'a>,
    before: &Store,
    deployment: &'a Deployment,
    manager: Manager<'a>,
) -> DeploymentPlan {
    let is_too_large = count_tasks(before, deployment) > MAX_TASKS;
    let mut planner = Planner {
        world,
        manager,
        deployment,
        stopped_by: is_too_large.then_some(Omission::TooLarge),
    };

    planner
        .plan(before)
        .unwrap_or_else(|refusal| DeploymentPlan {
            refusal: Some(refusal),
            ..DeploymentPlan::default()
        })
}

/// Counts the tasks that the deployment's services run at once.
fn count_tasks(store: &Store, deployment: &Deployment) -> u64 {
    let nodes = store.nodes().count() as u64;
    let services = deployment.services.iter();
    let tasks = services.map(|service| service.spec.mode.concurrent_tasks().unwrap_or(nodes));
    tasks.fold(0, u64::saturating_add)
}

struct Planner<'a> {
    world: World<'a>,
    manager: Manager<'a>,
    deployment: &'a Deployment,
    /// The reason why the world's leader no longer runs. Requests are still checked.
    stopped_by: Option<Omission>,
}

/// A service as its request has left it.
struct RequestedService {
    service: Service,
    warnings: Vec<String>,
}

fn refused(kind: PlanKind, name: &str) -> impl FnOnce(ControlError) -> PlanRefusal {
    move |error| PlanRefusal {
        kind,
        name: name.to_owned(),
        field: refused_field(error.reason),
        message: error.message,
    }
}

const fn refused_field(reason: Option<Reason>) -> Option<RefusedField> {
    match reason {
        Some(Reason::PortInUse) => Some(RefusedField::Ports),
        Some(Reason::ModeChange) => Some(RefusedField::Mode),
        Some(_) | None => None,
    }
}

fn step(kind: PlanKind, name: &str, action: PlanAction) -> PlanStep {
    PlanStep {
        kind,
        name: name.to_owned(),
        action,
        ..PlanStep::default()
    }
}

impl<'a> Planner<'a> {
    fn plan(&mut self, before: &Store) -> Result<DeploymentPlan, PlanRefusal> {
        let mut plan = DeploymentPlan {
            steps: self.prepare(before)?,
            ..DeploymentPlan::default()
        };

        let mut requested = Vec::new();
        for service in &self.deployment.services {
            let warnings = self.warnings(service);
            let refused = refused(PlanKind::Service, &service.spec.annotations.name);
            let id = self.service_in_turn(service).map_err(refused)?;

            let stored = self.world.store.service(&id).cloned();
            requested.extend(stored.map(|service| RequestedService { service, warnings }));
            self.allocate(|draft| {
                skip_trial(draft, &id);
                drop(allocate_service(draft, &id));
            });
        }

        if !self.deployment.checks_only {
            self.add_rollouts(before, requested, &mut plan);
            for (service, warning) in data::unmounted(before, &self.world.store) {
                if let Some(step) = step_of(&mut plan, service) {
                    step.warnings.push(warning);
                }
            }
            plan.token = control::plan_token(before, self.deployment);
        }
        Ok(plan)
    }

    /// Makes the requests that come before those for the services, and returns their steps.
    fn prepare(&mut self, before: &Store) -> Result<Vec<PlanStep>, PlanRefusal> {
        let deployment = self.deployment;
        let mut steps = Vec::new();

        for name in &deployment.removed {
            let id = self
                .remove(name)
                .map_err(refused(PlanKind::Service, name))?;
            self.allocate(|_| ());
            let removal = step(PlanKind::Service, name, PlanAction::Remove);
            steps.push(outcome::of_removal(before, &id, removal));
        }

        for network in &deployment.networks {
            let name = &network.spec.annotations.name;
            self.network(network)
                .map_err(refused(PlanKind::Network, name))?;
            steps.push(step(PlanKind::Network, name, PlanAction::Create));
        }

        for file in &deployment.files {
            let name = &file.spec.annotations.name;
            steps.push(self.file(file).map_err(refused(file.kind.into(), name))?);
        }

        Ok(steps)
    }

    /// Follows the rollouts to their end, and adds a step for each service.
    fn add_rollouts(
        &mut self,
        before: &Store,
        requested: Vec<RequestedService>,
        plan: &mut DeploymentPlan,
    ) {
        self.simulate(World::run);
        let is_cut_short = self.stopped_by.is_some();
        plan.omission = self.stopped_by;

        for RequestedService { service, warnings } in requested {
            let step = outcome::of_service(before, &service, warnings, &self.world, is_cut_short);
            if step.action != PlanAction::Keep && outcome::needs_plugin(&service, &self.world.store)
            {
                plan.omission.get_or_insert(Omission::NeedsPlugin);
            }
            plan.steps.push(step);
        }

        plan.omits_placement = plan.omission.is_some();
    }

    /// Lets the world's leader act, unless it has been stopped.
    fn simulate(&mut self, act: impl FnOnce(&mut World<'a>) -> Result<(), Omission>) {
        if self.stopped_by.is_none() {
            self.stopped_by = act(&mut self.world).err();
        }
    }

    /// Requests a service as a client does, which waits for a port that another service gives up
    /// once its rollout may begin.
    fn service_in_turn(&mut self, service: &DeployedService) -> Result<ServiceId, ControlError> {
        self.service(service).or_else(|_| {
            self.simulate(World::run);
            if self.stopped_by.is_some() {
                self.begin_held_rollouts();
            }
            self.service(service)
        })
    }

    /// Ends the start orders of the services so far, which then give up their old ports. Otherwise
    /// a dry run that is cut short would refuse a deployment that the swarm accepts.
    fn begin_held_rollouts(&mut self) {
        let followed = self.world.rollouts.keys();
        let services = followed.filter_map(|id| self.world.store.service(id));
        let held = services.filter(|service| service.start_hold.is_some());
        let held: Vec<Service> = held.cloned().collect();

        for mut service in held {
            let id = service.id.clone();
            service.start_hold = None;
            self.allocate(|draft| {
                draft.put_service(service);
                drop(allocate_service(draft, &id));
            });
        }
    }

    fn warnings(&self, DeployedService { spec, rollback }: &DeployedService) -> Vec<String> {
        if self.deployment.checks_only {
            return Vec::new();
        }
        let store = &self.world.store;
        let known = store
            .service_by_name(&spec.annotations.name)
            .filter(|_| *rollback);
        let spec = known.and_then(|it| it.rollback_spec()).unwrap_or(spec);
        data::warnings(store, spec, self.stopped_by.is_none())
    }

    /// The leader acts between two requests. The next one's checks depend on its allocations alone.
    fn allocate(&mut self, allocate: impl FnOnce(&mut Draft<'_>)) {
        let mut draft = Draft::new(&self.world.store, self.world.now);
        allocate(&mut draft);
        let transaction = draft.into_transaction();

        if let Err(reason) = self.world.commit(transaction) {
            self.stopped_by.get_or_insert(reason);
        }
        if !self.deployment.checks_only {
            self.simulate(World::lead);
        }
    }

    /// Makes one request.
    fn request(&mut self, step: DeploymentStep<'_>) -> Result<(), ControlError> {
        let World {
            store, now, rng, ..
        } = &mut self.world;
        let deployer = Deployer {
            deployment: self.deployment,
            planned: store,
            author: self.manager.author,
        };
        let transaction = deployer.decide(store, step, *now, *rng)?;

        (self.manager.check_write)(&self.world.store, &transaction)?;
        Ok(self.world.apply(transaction)?)
    }

    fn remove(&mut self, name: &str) -> Result<ServiceId, ControlError> {
        let id = find_service(&self.world.store, name)?.id.clone();
        self.request(DeploymentStep::Remove(name))?;
        Ok(id)
    }

    fn network(&mut self, network: &NewNetwork) -> Result<(), ControlError> {
        self.request(DeploymentStep::Network(network))?;
        self.allocate(|draft| drop(allocate_network(draft, &network.id)));
        Ok(())
    }

    fn file(&mut self, file: &DeployedFile) -> Result<PlanStep, ControlError> {
        let wanted = &file.spec.annotations;
        let mut step = step(file.kind.into(), &wanted.name, PlanAction::Create);
        if let Some(known) = self.world.store.file_by_name(file.kind, &wanted.name) {
            step.new_content = !file.spec.has_content_of(&known.spec);
            let has_labels = known.spec.annotations.labels == wanted.labels;
            (step.action, step.summary) = match (step.new_content, has_labels) {
                (true, _) => (PlanAction::Update, "new content".into()),
                (false, false) => (PlanAction::Update, "new labels".into()),
                (false, true) => (PlanAction::Keep, String::new()),
            };
        }
        self.request(DeploymentStep::File(file)).map(|()| step)
    }

    fn service(&mut self, service: &DeployedService) -> Result<ServiceId, ControlError> {
        self.request(DeploymentStep::Service(service))?;
        let stored = find_service(&self.world.store, &service.spec.annotations.name)?;
        let id = stored.id.clone();
        self.world.follow(&id);
        Ok(id)
    }
}

/// Ends a service's trial, so that the plan follows its rollout.
fn skip_trial(draft: &mut Draft<'_>, id: &ServiceId) {
    let tried = draft
        .service(id)
        .filter(|service| service.open_trial().is_some());
    if let Some(mut service) = tried.cloned() {
        trial::end(&mut service, draft.now());
        draft.put_service(service);
    }
}
