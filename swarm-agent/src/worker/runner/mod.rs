//! Drives one task on this node: asks `worker::task_step` what to do, does it and reports the
//! outcome, until the task is to be forgotten. Every step can be repeated, because an agent may be
//! killed in the middle of any of them.

mod devices;
mod failure;
mod image;
mod lifecycle;
mod log_losses;
mod plugins;
mod readiness;
mod secrets;
mod sick_host;
mod steps;
mod stopping;

use std::{collections::BTreeMap, path::PathBuf, sync::Arc};

use swarm_agent_core::{
    datapath::Owner,
    worker::{Action, Outcome, conclude, has_resolver, task_step},
};
use swarm_agent_executor::{ContainerId, Error as ExecutorError};
use swarm_agent_net::dns::SharedNames;
use swarm_model::{
    devices::HostAccess,
    id::NetworkId,
    types::{Condition, ConditionKind, ContainerStatus, Network, Task, TaskState, TaskStatus},
};
use swarm_proto::now;
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep},
};
use tracing::{debug, warn};

use self::{
    failure::StepError,
    image::TaskImage,
    lifecycle::{PREPARE_TIMEOUT, RETRY},
    steps::Step,
};
pub(super) use self::{lifecycle::has_ended, steps::Steps};
use super::{
    Report, WorkerContext,
    data_status::describe_data,
    names,
    spec::{self, Files, container_spec},
};
use crate::{
    network::{Dns, Endpoint, NetworkError, names::HostNames},
    state::LocalTask,
};

/// One task's runner.
pub(super) struct Runner {
    /// The task as assigned.
    pub(super) task: Task,
    /// What this node knows of it.
    pub(super) local: LocalTask,
    /// Whether a process of its container may exist. False as long as no agent can have started the
    /// container.
    pub(super) may_run: bool,
    /// Its networks.
    pub(super) networks: BTreeMap<NetworkId, Network>,
    /// Its secrets and configs, until the container has them.
    pub(super) files: Files,
    /// The entries of the task's environment that read its secrets.
    pub(super) secret_templates: Vec<String>,
    /// Why its container was made from an image that may be outdated.
    pub(super) pull_warning: Option<String>,
    /// The current step of its start.
    pub(super) steps: Steps,
    /// The names that its resolver serves.
    pub(super) names: Arc<SharedNames>,
    /// The state that the managers want the task to reach.
    pub(super) desired_state: watch::Receiver<TaskState>,
    /// Takes the reports to the worker.
    pub(super) reports: mpsc::UnboundedSender<Report>,
    /// The host's services.
    pub(super) host: Arc<WorkerContext>,
}

impl Runner {
    /// Connects a task that an earlier agent started to the data path.
    pub(super) async fn adopt(&self) {
        let state = self.local.status.state;
        let is_left_to_start = state < TaskState::Running && self.lacks_endpoint();
        if state >= TaskState::Ready
            && !state.is_terminal()
            && !is_left_to_start
            && let Err(error) = self.connect().await
        {
            warn!(finding = "event", task = %self.task.name(), %error, "cannot reconnect a running task; replace it with `service update --force`");
        }
    }

    /// Runs until the task is forgotten, or until the worker has ended: the node then left the
    /// swarm.
    pub(super) async fn run(mut self) {
        let (worker, steps) = (self.reports.clone(), self.steps.clone());
        // The step of an earlier agent begins anew.
        if self.local.status.has(ConditionKind::SlowStep) {
            self.local.status.set_conditions([]);
        }
        tokio::select! {
            () = self.live() => {}
            () = worker.closed() => {}
            never = steps.report_slow(&worker) => match never {},
        }
    }

    async fn live(&mut self) {
        loop {
            let desired = *self.desired_state.borrow_and_update();
            let state = self.local.status.state;
            if state.is_terminal() && desired >= TaskState::Remove {
                self.forget().await;
                return;
            }
            let action = task_step(state, desired);
            // `None`: the managers changed their mind, so the next step is another one.
            let outcome = match action {
                Action::Rest => {
                    self.desired_state_changed().await;
                    None
                }
                Action::Advance(_) => Some(Outcome::Done),
                Action::Prepare => self.unless_stopped(Self::prepare).await,
                Action::Start => self.start().await,
                Action::Wait => self.unless_stopped(Self::wait_for_end).await,
                Action::Shutdown => Some(self.shutdown().await),
            };
            self.steps.leave();
            let Some(outcome) = outcome else { continue };
            if let Outcome::Failed(_) = outcome {
                self.end_container().await;
            }
            if let Outcome::Exited { code }
            | Outcome::OutOfMemory { code, .. }
            | Outcome::Unhealthy { code, .. } = outcome
            {
                self.container_status().exit_code = code;
            }
            if let Some((state, message, conditions)) = conclude(action, outcome) {
                self.report(state, message, conditions).await;
            }
        }
    }

    async fn desired_state_changed(&mut self) {
        if self.desired_state.changed().await.is_err() {
            std::future::pending::<()>().await; // the worker has ended, and `run` with it
        }
    }

    /// Resolves when the managers want the task to stop.
    pub(super) fn stop_requested(&self) -> impl Future<Output = ()> + use<> {
        let mut desired_state = self.desired_state.clone();
        async move {
            let stop = desired_state.wait_for(|desired| *desired >= TaskState::Shutdown);
            if stop.await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Does a step that may be dropped half-way; `None` if the managers want the task to stop
    /// meanwhile.
    pub(super) async fn unless_stopped(
        &mut self,
        step: impl AsyncFnOnce(&mut Self) -> Outcome,
    ) -> Option<Outcome> {
        let stop = self.stop_requested();
        tokio::select! {
            outcome = step(self) => Some(outcome),
            () = stop => None,
        }
    }

    /// Pulls the image and makes the network and the container. Nothing runs yet, so this waits
    /// only for a while for a containerd that is unreachable: after a rejection the managers may
    /// choose another node.
    async fn prepare(&mut self) -> Outcome {
        let deadline = Instant::now() + PREPARE_TIMEOUT;
        let mut pauses = RETRY;
        loop {
            match self.try_to_prepare().await {
                Err(StepError::Container(error @ ExecutorError::Unreachable { .. }))
                    if Instant::now() < deadline =>
                {
                    self.report_error(failure::condition(&error));
                }
                prepared => return done(prepared),
            }
            sleep(pauses.pause()).await;
        }
    }

    async fn try_to_prepare(&mut self) -> Result<(), StepError> {
        let (host, task) = (&*self.host, &self.task);
        let host_access = HostAccess::granted(task, &host.description);
        let host_access = host_access.map_err(StepError::Device)?;
        self.enter(Step::Image);
        let image = TaskImage { host, task }.obtain_as_step(&self.steps).await?;
        self.pull_warning = image.warning;
        self.enter(Step::Volumes);
        let admitted = host.volumes.admit(task).await;
        admitted.map_err(StepError::Volume)?;
        self.enter(Step::Secrets);
        // After the pull, because a value may expire soon.
        self.fetch_secrets().await?;
        let files = spec::files(&self.task, &self.host.description, &self.files);
        let files = files.map_err(StepError::File)?;
        let node = &self.host.description;
        let secret_env = spec::secret_env(&self.task, node, &self.secret_templates, &files);
        let secret_env = secret_env.map_err(StepError::File)?;
        self.enter(Step::Networks);
        Box::pin(self.join_plugins()).await?;
        let netns = self.connect().await?;
        let id = self.container_id()?;
        // Beside other networks it is only that of the gateway service.
        let local = (self.local.local_address).filter(|_| self.task.attachments.is_empty());
        let own = names::own_addresses(&self.task, &self.networks, local);
        let host = HostNames::read(&self.host.description.hostname, &self.host.resolv_conf);
        let name_files = names::files(host, &self.task, &id, &own);
        let mut setup = container_spec(&self.task, netns, name_files);
        setup.spec.image = image.reference;
        setup.files = files;
        setup.secret_env = secret_env;
        setup.host_access = host_access;
        self.enter(Step::Create);
        match self.host.executor.create(&id, &setup).await {
            // An earlier agent made it and was killed before it could report that.
            Ok(()) | Err(ExecutorError::ContainerExists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
        let container = self.host.executor.inspect(&id).await?;
        self.container_status().container_id = id.to_string();
        self.container_status().no_health_check = container.health_plan.is_none();
        let executor = Arc::clone(&self.host.executor);
        self.container_status().has_network_binds =
            executor.has_network_binds(&container.spec).await;
        Ok(describe_data(&*executor, &container, self.container_status()).await?)
    }

    /// Connects the task, and returns the path of its network namespace.
    async fn connect(&self) -> Result<PathBuf, NetworkError> {
        let dns = || Dns {
            names: Arc::clone(&self.names),
            nameservers: self.task.spec.container.dns.nameservers.clone(),
        };
        let endpoint = Endpoint {
            spec: self.endpoint_spec(),
            dns: has_resolver(&self.task).then(dns),
        };
        self.host.network.connect(endpoint).await
    }

    async fn disconnect(&self) -> Result<(), NetworkError> {
        self.host.network.disconnect(&self.owner()).await
    }

    fn owner(&self) -> Owner {
        Owner::Task(self.task.id.clone())
    }

    /// Records and reports a state. A task that has ended gives its network back at once.
    async fn report(&mut self, state: TaskState, message: &str, conditions: Vec<Condition>) {
        if state >= TaskState::Ready {
            self.files.clear();
        }
        if state.is_terminal() {
            self.container_status().pid = 0;
            self.local.status.host_ports.clear();
            if let Err(error) = self.disconnect().await {
                warn!(task = %self.task.id, %error, "cannot disconnect a task that has ended");
            }
        }
        let status = &mut self.local.status;
        status.state = state;
        status.timestamp = now();
        message.clone_into(&mut status.message);
        status.set_conditions(conditions);
        if matches!(state, TaskState::Running | TaskState::Complete) {
            self.add_warnings();
        }
        if state.is_terminal() {
            self.show_log_losses(false);
        }
        debug!(task = %self.task.id, name = self.task.name(), ?state, err = self.local.status.err, "task");
        self.send_status();
    }

    /// Adds to the status' error what the task runs without.
    pub(super) fn add_warnings(&mut self) {
        let of_container = self
            .container_id()
            .map(|id| self.host.executor.warnings(&id));
        let warnings = self
            .pull_warning
            .clone()
            .into_iter()
            .chain(of_container.unwrap_or_default());
        self.local
            .status
            .edit_conditions(|all| all.extend(warnings.map(Condition::other)));
    }

    /// Reports why the task does not get on, without a change of its state.
    pub(super) fn report_error(&mut self, error: Condition) {
        if self.local.status.err != error.text {
            warn!(task = %self.task.id, name = self.task.name(), err = error.text, "trying again");
            self.local.status.set_conditions([error]);
            self.send_status();
        }
    }

    fn enter(&self, step: Step) {
        if self.steps.enter(step, &self.task, &self.local) {
            self.send_status();
        }
    }

    fn send_status(&self) {
        self.send(self.steps.report(&self.task, &self.local));
    }

    /// Removes what is left of a task that has ended: its container with its log. What cannot be
    /// removed now is left to the worker's sweep.
    async fn forget(&mut self) {
        let result = async {
            self.disconnect().await?;
            let id = self.container_id()?;
            match self.host.executor.delete(&id, true).await {
                Ok(()) | Err(ExecutorError::NoSuchContainer { .. }) => Ok::<_, StepError>(()),
                Err(error) => Err(error.into()),
            }
        };
        if let Err(error) = result.await {
            warn!(task = %self.task.id, %error, "cannot remove all of a task; the next sweep retries");
        }
        self.send(Report::Forgotten(self.task.clone().into()));
    }

    pub(super) fn send(&self, report: Report) {
        if self.reports.send(report).is_err() {
            debug!(task = %self.task.id, "the worker is gone");
        }
    }

    pub(super) fn container_id(&self) -> Result<ContainerId, ExecutorError> {
        ContainerId::new(self.local.container_id.clone())
    }

    pub(super) fn container_status(&mut self) -> &mut ContainerStatus {
        let container_id = self.local.container_id.clone();
        let fresh = || ContainerStatus {
            container_id,
            ..ContainerStatus::default()
        };
        self.local.status.container.get_or_insert_with(fresh)
    }
}

/// Gets the image of a task that will come to this node.
pub(super) async fn pull_image(host: &WorkerContext, task: &Task) -> Result<(), StepError> {
    TaskImage { host, task }.obtain().await.map(drop)
}

/// The status of a task that this node cannot take on.
pub(super) fn rejected(err: String) -> TaskStatus {
    let mut status = TaskStatus {
        timestamp: now(),
        state: TaskState::Rejected,
        message: String::from("preparing"),
        ..TaskStatus::default()
    };
    status.set_conditions([Condition::other(err)]);
    status
}

fn done(result: Result<(), StepError>) -> Outcome {
    match result {
        Ok(()) => Outcome::Done,
        Err(error) => Outcome::Failed(error.condition()),
    }
}
