//! The plan of a deployment. Its requests are made with the functions of [`control`], in the order of
//! `stack deploy`.

use alloc::{borrow::ToOwned as _, string::String, vec::Vec};

use swarm_model::{
    error::{ControlError, Reason},
    id::{Random, ServiceId},
    requests::{
        DeployedFile, DeployedService, Deployment, DeploymentPlan, NewNetwork, Omission,
        PlanAction, PlanKind, PlanRefusal, PlanStep, RefusedField, find_service, foreign_file,
    },
    store::{Change, Draft, Object, Store, Transaction},
    time::Timestamp,
    types::{FileKind, STACK_LABEL, Service, ServiceSpec},
};

use super::{MAX_TASKS, data, outcome, world::World};
use crate::{
    allocator::{allocate_network, allocate_service},
    control,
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
            self.allocate(|draft| drop(allocate_service(draft, &id)));
        }

        if !self.deployment.checks_only {
            self.add_rollouts(before, requested, &mut plan);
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

    fn write(&mut self, transaction: Transaction) -> Result<(), ControlError> {
        (self.manager.check_write)(&self.world.store, &transaction)?;
        Ok(self.world.apply(transaction)?)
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

    fn remove(&mut self, name: &str) -> Result<ServiceId, ControlError> {
        let id = find_service(&self.world.store, name)?.id.clone();
        self.write(control::remove_service(
            &self.world.store,
            &id,
            self.world.now,
        )?)?;
        Ok(id)
    }

    fn network(&mut self, NewNetwork { id, spec }: &NewNetwork) -> Result<(), ControlError> {
        let World {
            store, now, rng, ..
        } = &mut self.world;
        let (_, mut created) = control::create_network(store, spec.clone(), *now, *rng)?;
        for change in &mut created.changes {
            if let Change::Put {
                object: Object::Network(network),
                ..
            } = change
            {
                network.id.clone_from(id);
            }
        }
        self.write(created)?;
        self.allocate(|draft| drop(allocate_network(draft, id)));
        Ok(())
    }

    fn file(&mut self, file: &DeployedFile) -> Result<PlanStep, ControlError> {
        let World {
            store, now, rng, ..
        } = &mut self.world;
        let (kind, spec, wanted) = (file.kind, &file.spec, &file.spec.annotations);
        let mut step = step(kind.into(), &wanted.name, PlanAction::Create);
        let Some(known) = store.file_by_name(kind, &wanted.name) else {
            let (_, created) = control::create_file(store, kind, spec.clone(), *now, *rng)?;
            return self.write(created).map(|()| step);
        };
        let labels = &known.spec.annotations.labels;
        step.new_content = !spec.has_content_of(&known.spec);
        if step.new_content && labels.get(STACK_LABEL) != wanted.labels.get(STACK_LABEL) {
            return Err(foreign_file(kind, &wanted.name));
        }
        (step.action, step.summary) = match (step.new_content, *labels == wanted.labels) {
            (true, _) => (PlanAction::Update, "new content".into()),
            (false, false) => (PlanAction::Update, "new labels".into()),
            (false, true) => (PlanAction::Keep, String::new()),
        };
        let (id, version) = (&known.id, known.meta.version);
        let (_, updated) = control::deploy_file(store, kind, id, version, spec, *now, *rng)?;
        self.write(updated).map(|()| step)
    }

    fn service(&mut self, service: &DeployedService) -> Result<ServiceId, ControlError> {
        let spec = self.with_files(service.spec.clone());
        let World {
            store, now, rng, ..
        } = &mut self.world;
        let (id, transaction) = match store.service_by_name(&spec.annotations.name) {
            None => control::create_service(store, spec, *now, *rng)?,
            Some(known) => {
                let (id, version, author) = (&known.id, known.meta.version, self.manager.author);
                let rollback = service.rollback;
                let updated =
                    control::update_service(store, id, version, spec, rollback, author, *now);
                (id.clone(), updated?)
            }
        };
        self.write(transaction)?;
        self.world.follow(&id);
        Ok(id)
    }

    /// Gives a service the versions that the deployment's secrets and configs have now.
    fn with_files(&self, mut spec: ServiceSpec) -> ServiceSpec {
        for DeployedFile { kind, spec: file } in &self.deployment.files {
            let (name, container) = (&file.annotations.name, &mut spec.task.container);
            let references = match kind {
                FileKind::Secret => &mut container.secrets,
                FileKind::Config => &mut container.configs,
            };
            for reference in references.iter_mut().filter(|it| it.name == *name) {
                let stored = self.world.store.file_by_name(*kind, name);
                reference.file = stored.map_or_default(|it| it.id.clone());
            }
        }
        spec
    }
}
