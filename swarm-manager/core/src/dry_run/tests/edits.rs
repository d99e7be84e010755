//! Random edits of stacks: each is planned, and then made with a whole leader and the agents' own steps
//! for volumes.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    error::ControlError,
    id::{Random as _, TaskId},
    labels::{start, volume::POLICY},
    requests::{DeployedService, Deployment, PlanAction, PlanStep},
    rollout::is_task_dirty,
    store::Store,
    types::{ServiceMode, ServiceSpec, Task, TaskState, UpdateConfig, UpdateOrder},
};

use super::{JOB, plan_until};
use crate::{
    control,
    fixtures::{SeededRandom, port, publish, service_spec},
    testing::Cluster,
    volumes::tests::{World, constrain, mount, scale},
};

const NAMES: [&str; 5] = ["job", "db", "api", "web", "agent"];

struct Editor(SeededRandom);

impl Editor {
    fn below(&mut self, bound: u8) -> u8 {
        let mut byte = [0];
        self.0.fill(&mut byte);
        byte[0] % bound
    }

    fn deployment(&mut self, store: &Store) -> Deployment {
        let mut deployment = Deployment::default();
        for name in NAMES {
            let known = store.service_by_name(name);
            let (mut spec, choice) = (
                known.map_or_else(|| first(name), |it| it.spec.clone()),
                self.below(24),
            );
            if choice == 0 && known.is_some() {
                deployment.removed.push(name.into());
                continue;
            }
            for _ in 0..self.below(3) {
                self.edit(&mut spec);
            }
            let rollback = choice == 1 && known.is_some();
            deployment.services.push(DeployedService { spec, rollback });
        }
        deployment
    }

    fn edit(&mut self, spec: &mut ServiceSpec) {
        let (value, name) = (self.below(4), spec.annotations.name.clone());
        let (container, labels) = (&mut spec.task.container, &mut spec.annotations.labels);
        match self.below(12) {
            0 => container.image = format!("{name}:{value}"),
            1 => container.env = [format!("LEVEL={value}")].into(),
            2 => drop(labels.insert("team".into(), format!("{value}"))),
            3 if matches!(spec.mode, ServiceMode::Replicated { .. }) => scale(spec, value.into()),
            4 => constrain(spec, &format!("n{}", value + 1)),
            5 | 6 => spec.task.placement.constraints.clear(),
            7 if value == 0 => spec.endpoint = Some(publish(&[port(8080, 80)])),
            7 => spec.endpoint = None,
            8 if name == "db" => {
                let policy = ["keep", "move", "cache", "move"][usize::from(value)];
                labels.insert(POLICY.into(), policy.into());
            }
            8 if name == "api" && value > 1 => drop(labels.remove(start::AFTER)),
            8 if name == "api" => drop(labels.insert(start::AFTER.into(), "job:completed".into())),
            9 if name == "db" => container.mounts = [mount(&format!("data{}", value % 2))].into(),
            10 if !spec.mode.is_job() => {
                let update = spec.update.get_or_insert_default();
                update.order =
                    [UpdateOrder::StartFirst, UpdateOrder::StopFirst][usize::from(value % 2)];
                update.parallelism = self.below(3).into();
            }
            11 if value == 0 && name == "web" => spec.mode = ServiceMode::Global,
            _ => spec.task.force_update += 1,
        }
    }
}

fn first(name: &str) -> ServiceSpec {
    let mut spec = service_spec(name, 3);
    let quick = UpdateConfig {
        monitor: Duration::from_millis(1),
        ..UpdateConfig::default()
    };
    (spec.update, spec.rollback) = (Some(quick.clone()), Some(quick));
    match name {
        "job" => (spec.mode, spec.update, spec.rollback) = (JOB, None, None),
        "agent" => spec.mode = ServiceMode::Global,
        "db" => {
            scale(&mut spec, 1);
            spec.task.container.mounts.push(mount("data0"));
        }
        _ => {}
    }
    spec
}

/// Makes the requests, until one is refused.
fn deploy(cluster: &mut Cluster, deployment: &Deployment) -> Result<(), (String, ControlError)> {
    for name in &deployment.removed {
        let id = &cluster.store.service_by_name(name).unwrap().id;
        cluster.commit(control::remove_service(&cluster.store, id, cluster.now).unwrap());
    }
    for DeployedService { spec, rollback } in &deployment.services {
        let request = |cluster: &mut Cluster| {
            let Cluster {
                store, now, rng, ..
            } = cluster;
            match store.service_by_name(&spec.annotations.name) {
                None => control::create_service(store, spec.clone(), *now, rng).map(|it| it.1),
                Some(it) => control::update_service(
                    store,
                    &it.id,
                    it.meta.version,
                    spec.clone(),
                    *rollback,
                    "admin",
                    *now,
                ),
            }
        };
        let transaction = request(cluster).or_else(|_| {
            cluster.pass(Duration::from_secs(3));
            request(cluster)
        });
        cluster.commit(transaction.map_err(|error| (spec.annotations.name.clone(), error))?);
        cluster.settle();
    }
    Ok(())
}

/// The tasks that have a slot of a service, by their names.
fn holders<'s>(store: &'s Store, service: &str) -> BTreeMap<String, Vec<&'s Task>> {
    let mut holders = BTreeMap::<_, Vec<_>>::new();
    let tasks = store
        .tasks()
        .filter(|it| it.service_annotations.name == service);
    for task in tasks.filter(|it| it.is_wanted() && !it.status.state.is_terminal()) {
        holders.entry(task.name()).or_default().push(task);
    }
    holders
}

/// Returns the number of tasks that were replaced.
fn compare(step: &PlanStep, before: &Store, after: &Store) -> usize {
    let (old, new) = (holders(before, &step.name), holders(after, &step.name));
    let Some(service) = after.service_by_name(&step.name) else {
        assert_eq!(
            (step.action, step.stopped),
            (PlanAction::Remove, old.len() as u64)
        );
        return 0;
    };
    let is_new = |id: &TaskId| before.task(id).is_none();
    let warns = |text: &str| step.warnings.iter().any(|it| it.contains(text));
    if service.spec.mode.is_job() {
        let runs = after.tasks_of_service(&service.id).any(|it| is_new(&it.id));
        assert_eq!(step.action == PlanAction::Run, runs, "{step:?}");
        return 0;
    }
    let kept: Vec<_> = new
        .iter()
        .filter(|it| old.contains_key(it.0))
        .map(|it| it.1)
        .collect();
    let (replaced, same): (Vec<_>, Vec<_>) = kept
        .iter()
        .copied()
        .partition(|it| it.iter().any(|it| is_new(&it.id)));
    let is_outdated = |it: &&Task| is_task_dirty(service, it, after.node(&it.node));
    let stalled = same.iter().filter(|it| it.iter().any(is_outdated)).count();
    // The successor of a start-first update may be older than this edit.
    let has_handed_over = |tasks: &&&Vec<&Task>| {
        let former = &old[&tasks[0].name()];
        former.len() > tasks.len()
            && former.iter().any(is_outdated)
            && !tasks.iter().any(is_outdated)
    };
    let count = replaced.len() + stalled + same.iter().filter(has_handed_over).count();
    assert_eq!(step.replaced, count as u64, "{step:?}");
    if step.action != PlanAction::Keep {
        assert!(
            stalled == 0 || warns("would stall") || warns("would not begin"),
            "{step:?}"
        );
        let counts = [new.len(), old.len()].map(|it| (it - kept.len()) as u64);
        assert_eq!([step.started, step.stopped], counts, "{step:?}");
        let waits = new
            .values()
            .flatten()
            .any(|it| it.status.state < TaskState::Assigned);
        assert_eq!(
            warns("would wait") || (waits && warns("would not begin")),
            waits,
            "{step:?}"
        );
    }
    replaced.len()
}

/// Returns the numbers of refusals and of replaced tasks.
fn edit_a_stack(seed: u64, edits: usize) -> [usize; 2] {
    let (mut world, mut editor) = (World::new(), Editor(SeededRandom::new(seed)));
    let (mut refusals, mut replaced) = (0, 0);
    for edit in 0..edits {
        let before = world.cluster.store.clone();
        let deployment = editor.deployment(&before);
        let plan = plan_until(&world.cluster, &deployment, &|| false);
        let refused = deploy(&mut world.cluster, &deployment).err();
        loop {
            let commits = world.cluster.commits;
            world.wait(2);
            if world.cluster.commits == commits {
                break;
            }
        }
        // The message about a port has the identifier of its holder, which may be new.
        let without_id = |text: &str| String::from(text.split(" (").next().unwrap());
        assert_eq!(
            plan.refusal
                .as_ref()
                .map(|it| (it.name.clone(), without_id(&it.message))),
            refused.map(|(name, error)| (name, without_id(&error.message))),
            "seed {seed}, edit {edit}"
        );
        refusals += usize::from(plan.refusal.is_some());
        for step in &plan.steps {
            replaced += compare(step, &before, &world.cluster.store);
        }
    }
    [refusals, replaced]
}

#[test]
fn the_plans_of_a_stacks_edits_have_their_replacements_and_refusals() {
    let [refusals, replaced] = edit_a_stack(40, 15);
    assert!(
        refusals > 0 && replaced > 0,
        "{refusals} refusals, {replaced} replaced tasks"
    );
}

#[test]
fn the_plans_of_1000_edits_have_their_replacements_and_refusals() {
    let counts = (0..40).map(|seed| edit_a_stack(seed, 25));
    let [refusals, replaced] = counts.fold([0; 2], |sum, it| [sum[0] + it[0], sum[1] + it[1]]);
    assert!(
        refusals > 50 && replaced > 1000,
        "{refusals} refusals, {replaced} replaced tasks"
    );
}
