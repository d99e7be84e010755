//! The control service's calls for plans, bound deployments, histories and rollbacks.

use std::time::Duration;

use swarm_manager_core::{
    control::{self, Deployer, DeploymentStep},
    dry_run,
};
use swarm_manager_replica::check_compatibility;
use swarm_model::{
    error::{Code, ControlError, Reason},
    id::ServiceId,
    requests::{
        Deployment, DeploymentPlan, OpenedRelease, ReleaseRow, StackRollback, find_service,
    },
    store::Store,
    types::ServiceSpec,
};
use tokio::time::{Instant, timeout_at};

use super::{Reader, Writer};
use crate::clock::{SystemRandom, now};

/// How long a plan follows rollouts. Its caller waits for ten seconds.
const PLAN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a service waits for a port that another one of its deployment gives up.
const PORT_TIMEOUT: Duration = Duration::from_secs(30);

impl Reader {
    pub(super) async fn stack_history(
        &self,
        stack: String,
    ) -> Result<Vec<ReleaseRow>, ControlError> {
        self.read(|store| control::stack_history(store, &stack, now()))
            .await
    }

    pub(super) async fn service_history(
        &self,
        reference: String,
    ) -> Result<Vec<ReleaseRow>, ControlError> {
        self.read(|store| {
            let service = find_service(store, &reference)?;
            Ok(control::service_history(store, service, now()))
        })
        .await
    }

    pub(super) async fn restored_spec(
        &self,
        id: ServiceId,
        number: u64,
    ) -> Result<ServiceSpec, ControlError> {
        self.read(|store| {
            let service = find_service(store, id.as_str())?;
            control::restored_spec(store, service, number, now())
        })
        .await
    }
}

/// A deployment that has passed its dry run, and the state that it was tried on.
struct Checked {
    deployment: Deployment,
    planned: Store,
    plan: DeploymentPlan,
}

impl Writer {
    pub(super) async fn plan_deployment(
        &self,
        deployment: Deployment,
    ) -> Result<DeploymentPlan, ControlError> {
        self.dry_run(move |store, manager| {
            Ok(dry_run::plan_deployment(
                store,
                &deployment,
                manager,
                &mut SystemRandom,
            ))
        })
        .await
    }

    pub(super) async fn apply_deployment(
        self,
        mut deployment: Deployment,
        token: String,
    ) -> Result<DeploymentPlan, ControlError> {
        deployment.checks_only = true;
        let checked = self.dry_run(move |store, manager| {
            control::check_token(store, &deployment, &token)?;
            Ok(Checked {
                plan: dry_run::plan_deployment(store, &deployment, manager, &mut SystemRandom),
                planned: store.clone(),
                deployment,
            })
        });
        let checked = checked.await?;

        let stack = control::stack_of(&checked.deployment).map(str::to_owned);
        self.carry_out(checked, stack).await
    }

    pub(super) async fn roll_back_stack(
        self,
        request: StackRollback,
    ) -> Result<DeploymentPlan, ControlError> {
        let stack = request.stack.clone();
        let is_dry_run = request.dry_run;
        let checked = self.dry_run(move |store, manager| {
            let rollback =
                control::stack_rollback(store, &request, manager.now, &mut SystemRandom)?;
            if !request.token.is_empty() {
                control::check_token(store, &rollback.deployment, &request.token)?;
            }
            Ok(Checked {
                plan: dry_run::plan_rollback(store, &rollback, manager, &mut SystemRandom),
                planned: store.clone(),
                deployment: rollback.deployment,
            })
        });
        let checked = checked.await?;

        if is_dry_run {
            return Ok(checked.plan);
        }
        self.carry_out(checked, Some(stack)).await
    }

    pub(super) async fn open_release(&self, stack: String) -> Result<OpenedRelease, ControlError> {
        self.write(|store, now| {
            Ok(control::open_release(
                store,
                &stack,
                None,
                &self.author,
                now,
            ))
        })
        .await
    }

    pub(super) async fn close_release(
        &self,
        stack: String,
        number: u64,
        is_complete: bool,
    ) -> Result<(), ControlError> {
        self.commit(|store, now| {
            Ok(control::close_release(
                store,
                &stack,
                number,
                is_complete,
                &self.author,
                now,
            ))
        })
        .await
    }

    async fn dry_run<T: Send + 'static>(
        &self,
        plan: impl FnOnce(&Store, dry_run::Manager<'_>) -> Result<T, ControlError> + Send + 'static,
    ) -> Result<T, ControlError> {
        let author = self.author.clone();
        let began = Instant::now();

        let planned = self.reader.read_copy(move |store| {
            let manager = dry_run::Manager {
                author: &author,
                now: now(),
                check_write: &check_compatibility,
                is_late: &|| began.elapsed() > PLAN_TIMEOUT,
            };
            plan(store, manager)
        });
        planned.await
    }

    /// Makes the changes as one release, unless the plan has a refusal. They go on when the caller
    /// leaves, so that none is half done.
    async fn carry_out(
        self,
        checked: Checked,
        stack: Option<String>,
    ) -> Result<DeploymentPlan, ControlError> {
        if checked.plan.refusal.is_some() {
            return Ok(checked.plan);
        }
        let work = tokio::spawn(async move {
            match stack {
                Some(stack) => self.deploy_as_release(&checked, stack).await?,
                None => self.deploy(&checked).await?,
            }
            Ok(checked.plan)
        });
        work.await
            .map_err(|error| ControlError::new(Code::Unknown, error.to_string()))?
    }

    async fn deploy_as_release(
        &self,
        checked: &Checked,
        stack: String,
    ) -> Result<(), ControlError> {
        let restores = checked.deployment.restores;
        let opened = self.write(|store, now| {
            Ok(control::open_release(
                store,
                &stack,
                restores,
                &self.author,
                now,
            ))
        });
        let number = opened.await?.number;

        let deployed = self.deploy(checked).await;
        let closed = self.close_release(stack, number, deployed.is_ok()).await;
        deployed.and(closed)
    }

    async fn deploy(&self, checked: &Checked) -> Result<(), ControlError> {
        let deployer = Deployer {
            deployment: &checked.deployment,
            planned: &checked.planned,
            author: &self.author,
        };
        for step in DeploymentStep::all(&checked.deployment) {
            self.take_step(deployer, step).await.map_err(|error| {
                let (kind, name) = step.object();
                let message = format!(
                    "the deployment has stopped at {} {name}: {}",
                    kind.name(),
                    error.message
                );
                ControlError { message, ..error }
            })?;
        }
        Ok(())
    }

    /// A port of an earlier step's service is free once the leader has acted on that step.
    async fn take_step(
        &self,
        deployer: Deployer<'_>,
        step: DeploymentStep<'_>,
    ) -> Result<(), ControlError> {
        let mut applied = self.running().raft.store().watch();
        let deadline = Instant::now() + PORT_TIMEOUT;
        loop {
            applied.mark_unchanged();
            let done =
                self.commit(|store, now| deployer.decide(store, step, now, &mut SystemRandom));
            let done = done.await;

            let is_port_taken = done
                .as_ref()
                .is_err_and(|error| error.reason == Some(Reason::PortInUse));
            let is_over = !is_port_taken || Instant::now() >= deadline;
            if is_over || !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
                return done;
            }
        }
    }
}
