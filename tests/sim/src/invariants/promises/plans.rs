//! The plan of a deployment ends in every state of the swarm, refuses nothing that is accepted, and
//! announces every outdated task.

use std::cell::Cell;

use swarm_manager_core::dry_run::{Manager, plan_deployment};
use swarm_model::{
    id::Random,
    requests::{DeployedService, Deployment},
    store::Store,
    time::Timestamp,
    types::{ServiceMode, ServiceSpec, TaskState},
};

/// Far more steps of the leader than a rollout of these services has.
const MAX_STEPS: u32 = 2000;

/// Numbers of its own, so that a plan does not change the course of a seed.
struct Counter(u64);

impl Random for Counter {
    fn fill(&mut self, bytes: &mut [u8]) {
        for byte in bytes {
            self.0 = self
                .0
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            *byte = self.0.to_be_bytes()[0];
        }
    }
}

/// `spec` has been accepted in the state `store`.
pub(crate) fn check(store: &Store, spec: &ServiceSpec, now: Timestamp) -> Result<(), String> {
    let deployment = Deployment {
        services: vec![DeployedService {
            spec: spec.clone(),
            rollback: false,
        }],
        ..Deployment::default()
    };
    let steps = Cell::new(0);
    let manager = Manager {
        author: "",
        now,
        check_write: &|_, _| Ok(()),
        is_late: &|| steps.replace(steps.get() + 1) > MAX_STEPS,
    };
    let plan = plan_deployment(store, &deployment, manager, &mut Counter(store.index()));
    let name = &spec.annotations.name;
    let tasks =
        (store.service_by_name(name).into_iter()).flat_map(|it| store.tasks_of_service(&it.id));
    let mut running = tasks.filter(|it| it.is_wanted() && it.status.state == TaskState::Running);
    let is_outdated = matches!(spec.mode, ServiceMode::Replicated { .. })
        && running.any(|it| it.spec.container.image != spec.task.container.image);
    match plan.steps.first().filter(|_| !plan.omits_placement) {
        Some(step) if !is_outdated || step.replaced + step.stopped > 0 => Ok(()),
        Some(_) | None => Err(format!("the plan of {name} is {plan:?}")),
    }
}
