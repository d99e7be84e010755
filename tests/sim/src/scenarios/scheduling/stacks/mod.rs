//! Ordinary stacks with shared volumes, without any fault of a host. After each step of the operator:
//!
//! 1. Every task that Docker would run does run.
//! 2. Creating or scaling one service has stopped no task of another.
//! 3. Services that name one volume have one copy of it, and each slot has the copy that it had.

pub(super) mod deployment;
pub(super) mod table;

use std::{sync::Arc, time::Duration};

use openraft::AsyncRuntime as _;
use swarm_model::{
    store::Store,
    types::{ServiceSpec, Task, TaskState},
};

use self::{
    deployment::{Deployment, Places, name},
    table::{Member, Mode, STACKS},
};
use super::{
    await_feature_level,
    operator::{eventually, insist},
};
use crate::{
    cluster::{Cluster, requests::Request, volumes},
    env::{Env, lock, sleep, spawn},
    invariants::promises::writers,
    runtime::SimRuntime,
    scenarios::chaos,
};

/// The time in which the leader acts on a change, and its tasks start.
const SETTLE: Duration = Duration::from_secs(2);

/// Takes every stack through its life in every order of creation. Returns the failures.
pub fn ordinary_stacks(hosts: usize, moves: bool) -> Vec<String> {
    let orders = STACKS.iter().flat_map(|stack| {
        (0..(1..=stack.members.len()).product()).map(move |order: usize| (stack, order))
    });
    let failures = orders.zip(0..).filter_map(|((stack, order), seed)| {
        let cluster = Cluster::new(Env::new(seed, None, false), hosts);
        let deployment = Deployment::new(&cluster, stack, order, moves);
        let outcome = SimRuntime::with_seed(seed).block_on(deployment.whole_life());
        let failure = cluster.history.violation().or_else(|| outcome.err());
        cluster.break_cycles();
        Some(format!("{}, order {order}: {}", stack.name, failure?))
    });
    failures.collect()
}

impl Deployment {
    async fn whole_life(mut self) -> Result<(), String> {
        let cluster = Arc::clone(&self.cluster);
        chaos::form_with(&cluster, |_| 0).await?;
        await_feature_level(&cluster).await?;
        spawn(volumes::run(Arc::clone(&cluster), |_, disks| {
            writers::check(disks)
        }));
        let places = self.create().await?;
        self.crowd(&places).await?;
        for member in self.stack.members {
            self.crash(member, &places).await?;
        }
        self.release += 1;
        for member in &self.order {
            insist(&cluster, self.spec(member).into()).await?;
            sleep(SETTLE).await;
        }
        self.check("an update", &places).await?;
        self.release += 1;
        self.deploy().await?;
        self.check("a redeployment", &places).await?;
        for member in &self.order {
            insist(&cluster, Request::RemoveService { name: name(member) }).await?;
        }
        self.order.reverse();
        self.deploy().await?;
        self.check("stack rm and deploy", &places).await.map(drop)
    }

    /// Creates the services one by one, and then scales the idle ones up.
    pub(super) async fn create(&mut self) -> Result<Places, String> {
        for member in &self.order {
            self.change_alone(member).await?;
        }
        let places = self.check("the creation", &Places::new()).await?;
        self.idle_replicas = 1;
        for member in self.order.iter().filter(|it| it.mode == Mode::Idle) {
            self.change_alone(member).await?;
        }
        self.check("scaling", &places).await
    }

    /// Sends all services at once, as `stack deploy` does.
    pub(super) async fn deploy(&self) -> Result<(), String> {
        for member in &self.order {
            insist(&self.cluster, self.spec(member).into()).await?;
        }
        Ok(())
    }

    /// Creates or scales a service, which must stop no task of another.
    async fn change_alone(&self, member: &Member) -> Result<(), String> {
        let others = self.order.iter().filter(|it| it.name != member.name);
        let running: Vec<Task> = others.flat_map(|it| self.running(it)).collect();
        insist(&self.cluster, self.spec(member).into()).await?;
        sleep(SETTLE).await;
        let is_stopped =
            |task: &&Task| self.read(|store| store.task(&task.id).is_none_or(|it| !it.is_wanted()));
        match running.iter().find(is_stopped) {
            Some(task) => Err(format!("{} has stopped {}", member.name, task.name())),
            None => Ok(()),
        }
    }

    /// Kills the tasks of a service.
    pub(super) async fn crash(&self, member: &Member, places: &Places) -> Result<(), String> {
        for task in self.running(member) {
            let host = self.cluster.host_of(&task.node).ok_or("no host")?;
            lock(&host.worker).crash(task.id, host.now());
        }
        sleep(SETTLE).await;
        self.check("a crash", places).await.map(drop)
    }

    /// Makes a node with data the scheduler's last choice, so that no task returns to it by chance.
    async fn crowd(&self, places: &Places) -> Result<(), String> {
        let node = places.values().next().ok_or("no task")?;
        let mut spec = ServiceSpec::replicated("other-work", "other:1", 2);
        spec.task.placement.constraints = vec![format!("node.id=={node}")];
        insist(&self.cluster, spec.into()).await
    }

    async fn check(&self, step: &str, before: &Places) -> Result<Places, String> {
        let step = format!("after {step}");
        eventually(&self.cluster, &step, |it| self.check_runs(&it.store)).await?;
        (self.read(|store| self.check_shared(store))).map_err(|it| format!("{step}: {it}"))?;
        let places = self.read(|store| self.places(store));
        let has_left = |slot: &&_| places.get(*slot).is_some_and(|it| *it != before[*slot]);
        match before.keys().find(has_left) {
            Some((service, slot)) => Err(format!("{step}: {service}.{slot} has left its copy")),
            None => Ok(places),
        }
    }

    fn running(&self, member: &Member) -> Vec<Task> {
        self.read(|store| {
            let tasks = self.tasks(store, member).into_iter();
            let running = tasks.filter(|it| it.status.state == TaskState::Running);
            running.cloned().collect()
        })
    }

    fn read<T>(&self, read: impl FnOnce(&Store) -> T) -> T {
        read(&lock(&self.cluster.history.inner).store)
    }
}
