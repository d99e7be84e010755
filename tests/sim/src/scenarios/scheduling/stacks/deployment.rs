//! A stack of the table in a cluster: its specifications, and what its user expects to see.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use swarm_model::{
    id::NodeId,
    labels::{cron, start, volume::POLICY},
    store::Store,
    types::{
        RestartCondition, RestartPolicy, ServiceSpec, Task, TaskState, UpdateConfig, UpdateOrder,
    },
    volumes::mounted,
};

use super::{
    super::operator::{job, label, mount, replicas},
    table::{Member, Mode, Setting, Stack},
};
use crate::{
    cluster::{Cluster, worker::ONE_SHOT},
    invariants::promises::writers::ORDINARY,
};

/// The node of each slot of each service.
pub(super) type Places = BTreeMap<(String, u64), NodeId>;

#[derive(Clone)]
pub(crate) struct Deployment {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) stack: &'static Stack,
    /// The services in the order of their creation.
    pub(crate) order: Vec<&'static Member>,
    /// Whether the stack's first service has the policy `move`.
    pub(crate) moves: bool,
    /// The tag of all images.
    pub(crate) release: u64,
    /// The replicas of a service in [`Mode::Idle`].
    pub(crate) idle_replicas: u64,
}

pub(crate) fn name(member: &Member) -> String {
    format!("{ORDINARY}{}", member.name)
}

impl Deployment {
    /// `permutation` numbers the orders of creation.
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        stack: &'static Stack,
        mut permutation: usize,
        moves: bool,
    ) -> Self {
        let (mut rest, mut order) = (Vec::from_iter(stack.members), Vec::new());
        for count in (1..=rest.len()).rev() {
            order.push(rest.remove(permutation % count));
            permutation /= count;
        }
        Self {
            cluster: Arc::clone(cluster),
            stack,
            order,
            moves,
            release: 1,
            idle_replicas: 0,
        }
    }

    pub(crate) fn spec(&self, member: &Member) -> ServiceSpec {
        let mut spec = ServiceSpec::replicated(&name(member), &self.image(), 1);
        let container = &mut spec.task.container;
        container.args = vec![member.name.to_owned()];
        for text in member.mounts {
            let mut next = mount(text.trim_end_matches(":ro"), text.ends_with(":ro"));
            next.target = format!("/data{}", container.mounts.len());
            container.mounts.push(next);
        }
        match member.mode {
            Mode::Replicas(count) => spec.mode = replicas(count),
            Mode::Idle => spec.mode = replicas(self.idle_replicas),
            Mode::OneShot => {
                container.command = vec![ONE_SHOT.to_owned()];
                spec.task.restart = Some(RestartPolicy {
                    condition: RestartCondition::None,
                    ..RestartPolicy::default()
                });
            }
            Mode::Job | Mode::Cron => spec.mode = job(1),
        }
        if member.mode == Mode::Cron {
            label(&mut spec, cron::SCHEDULE, "@every 15s");
        }
        if self.moves && member.name == self.stack.members[0].name {
            label(&mut spec, POLICY, "move");
        }
        if let Some(setting) = member.setting {
            self.apply(setting, &mut spec);
        }
        spec
    }

    fn image(&self) -> String {
        format!("site:{}", self.release)
    }

    fn apply(&self, setting: Setting, spec: &mut ServiceSpec) {
        match setting {
            Setting::StartFirst => {
                spec.update = Some(UpdateConfig {
                    order: UpdateOrder::StartFirst,
                    ..UpdateConfig::default()
                });
            }
            // Docker would not run the others on one node either.
            Setting::OnePerNode if self.cluster.hosts.len() == 1 => spec.mode = replicas(1),
            Setting::OnePerNode => spec.task.placement.max_replicas = 1,
            Setting::Host(number) => {
                let node = &self.cluster.host(number % self.cluster.hosts.len()).node_id;
                spec.task.placement.constraints = vec![format!("node.id=={node}")];
            }
            Setting::After(job) => label(spec, start::AFTER, &format!("{ORDINARY}{job}:completed")),
            Setting::Like(other) => spec.task.container.args = vec![other.to_owned()],
        }
    }

    /// The tasks of the present release that run, or have done their work.
    pub(super) fn tasks<'s>(&self, store: &'s Store, member: &Member) -> Vec<&'s Task> {
        let service = store.service_by_name(&name(member));
        let tasks = service
            .into_iter()
            .flat_map(|it| store.tasks_of_service(&it.id));
        let current = tasks.filter(|it| it.spec.container.image == self.image());
        let counts = |task: &&Task| match member.mode {
            Mode::Replicas(_) | Mode::Idle => {
                task.is_wanted() && task.status.state == TaskState::Running
            }
            Mode::OneShot | Mode::Job | Mode::Cron => task.status.state == TaskState::Complete,
        };
        current.filter(counts).collect()
    }

    /// Every task that Docker would run does run, but for those that the label keeps waiting.
    pub(crate) fn check_runs(&self, store: &Store) -> Result<(), String> {
        let mut may_wait = self.moves && self.stack.may_be_apart;
        for member in self.stack.members {
            let mut wanted = self.spec(member).mode.concurrent_tasks().unwrap_or(0);
            if self.moves && member.further_writers() > 0 {
                wanted = 1;
            }
            if self.tasks(store, member).len() as u64 >= wanted {
                continue;
            }
            let tasks = store.tasks().filter(|it| it.is_wanted());
            let own = tasks.filter(|it| it.service_annotations.name == name(member));
            let errors: Vec<&String> = own.map(|it| &it.status.err).collect();
            let is_named = |it: &&String| it.contains("one writer") || it.contains(" is on ");
            if !(errors.iter().any(is_named) && std::mem::take(&mut may_wait)) {
                return Err(format!("{} lacks tasks: {errors:?}", member.name));
            }
        }
        Ok(())
    }

    /// Each volume has a node on which all of its services have a task.
    pub(super) fn check_shared(&self, store: &Store) -> Result<(), String> {
        let mut common: BTreeMap<String, BTreeSet<&NodeId>> = BTreeMap::new();
        for member in self.stack.members {
            let mut nodes: BTreeMap<String, BTreeSet<&NodeId>> = BTreeMap::new();
            for task in self.tasks(store, member) {
                for mount in mounted(task) {
                    nodes.entry(mount.name).or_default().insert(&task.node);
                }
            }
            for (volume, own) in nodes {
                let all = common.entry(volume.clone()).or_insert_with(|| own.clone());
                all.retain(|node| own.contains(node));
                if all.is_empty() && !self.stack.may_be_apart {
                    return Err(format!("{} has another copy of {volume}", member.name));
                }
            }
        }
        Ok(())
    }

    /// The nodes of the slots that write.
    pub(super) fn places(&self, store: &Store) -> Places {
        let writers = self
            .stack
            .members
            .iter()
            .filter(|member| member.mounts.iter().any(|it| !it.ends_with(":ro")));
        let tasks = writers.flat_map(|member| self.tasks(store, member));
        let place = |it: &Task| {
            (
                (it.service_annotations.name.clone(), it.slot),
                it.node.clone(),
            )
        };
        tasks.map(place).collect()
    }
}
