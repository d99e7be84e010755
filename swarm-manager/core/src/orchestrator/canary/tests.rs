//! Trials of a service with three replicas.

use alloc::{collections::BTreeSet, format, string::ToString as _, vec::Vec};
use core::time::Duration;

use swarm_model::{
    agent_call::ServiceTraffic,
    error::ControlError,
    id::{NodeId, ServiceId, TaskId},
    labels::{
        start,
        update::{CANARY, PROMOTE},
        volume::WRITERS,
    },
    types::{
        Availability, FailureAction, ServiceMode, ServiceSpec, Task, TaskState, TrialState,
        UpdateConfig, UpdateState,
    },
};

use super::TrialClock;
use crate::{
    fixtures::{SeededRandom, attach, id, port, publish, service_spec},
    testing::{Cluster, bad_images_fail, name_of},
    volumes::tests::mount,
};

const OLD: &str = "nginx:1";
const NEW: &str = "nginx:2";
const SECOND: Duration = Duration::from_secs(1);
/// Longer than a rollout takes.
const ROLLOUT: Duration = Duration::from_secs(30);

fn label(spec: &mut ServiceSpec, name: &str, value: &str) {
    spec.annotations.labels.insert(name.into(), value.into());
}

struct Web {
    cluster: Cluster,
    id: ServiceId,
}

impl Web {
    fn new(canaries: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Self {
        let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
        cluster.conduct = bad_images_fail;
        let mut spec = service_spec("web", 3);
        spec.task.networks = [attach(&cluster.create_network("front"))].into();
        label(&mut spec, CANARY, canaries);
        edit(&mut spec);
        let id = cluster.create(spec).unwrap();
        cluster.pass(ROLLOUT);
        Self { cluster, id }
    }

    fn on_trial(canaries: &str) -> Self {
        let mut web = Self::new(canaries, |_spec| {});
        web.release(NEW);
        web
    }

    fn update(&mut self, change: impl FnOnce(&mut ServiceSpec)) {
        self.cluster.update(&self.id, change);
        self.cluster.pass(ROLLOUT);
    }

    fn release(&mut self, image: &str) {
        self.update(|spec| spec.task.container.image = image.into());
    }

    fn scale(&mut self, replicas: u64) {
        self.update(|spec| spec.mode = ServiceMode::Replicated { replicas });
    }

    fn promote(&mut self, release: u64) -> Result<(), ControlError> {
        let command = |spec: &mut _| label(spec, PROMOTE, &release.to_string());
        self.cluster.try_update(&self.id, command)?;
        self.cluster.pass(ROLLOUT);
        Ok(())
    }

    fn images(&self) -> Vec<&str> {
        self.cluster.images(&self.id)
    }

    fn state(&self) -> Option<TrialState> {
        self.cluster
            .service(&self.id)
            .trial
            .map(|trial| trial.state)
    }

    fn update_state(&self) -> UpdateState {
        let service = self.cluster.service(&self.id);
        service.shown_update_status().unwrap().state
    }

    fn running(&self, is_canary: bool) -> Vec<Task> {
        let running = self.cluster.running(&self.id).into_iter();
        let chosen = running.filter(|task| task.is_canary == is_canary);
        chosen.cloned().collect()
    }

    fn ids(&self, is_canary: bool) -> BTreeSet<TaskId> {
        let tasks = self.running(is_canary).into_iter();
        tasks.map(|task| task.id).collect()
    }
}

#[test]
fn a_canary_waits_beside_the_old_tasks_and_keeps_its_place_when_it_is_promoted() {
    let mut web = Web::new("1", |_spec| {});
    assert_eq!(web.state(), None);
    let old = web.ids(false);
    web.release(NEW);
    web.cluster.pass(10 * ROLLOUT);
    assert_eq!(web.images(), [OLD, OLD, OLD, NEW]);
    assert_eq!(web.ids(false), old);
    assert_eq!(web.update_state(), UpdateState::Updating);

    let canary = web.ids(true);
    let stale = web.promote(1).unwrap_err().message;
    assert_eq!(stale, "the canaries of service web are of release 2, not 1");
    web.promote(2).unwrap();
    assert_eq!(web.images(), [NEW; 3]);
    assert!(web.ids(false).is_superset(&canary));
    assert_eq!(web.update_state(), UpdateState::Completed);
    assert_eq!(web.state(), None);

    let labels = &web.cluster.service(&web.id).spec.annotations.labels;
    assert!(!labels.contains_key(PROMOTE));
    let again = web.promote(2).unwrap_err().message;
    assert_eq!(again, "service web has no canaries to promote");
}

#[test]
fn a_rollback_ends_the_trial_and_replaces_no_old_task() {
    let mut web = Web::on_trial("2");
    let old = web.ids(false);
    assert_eq!(web.ids(true).len(), 2);
    web.cluster.author = "jo";
    web.update(|spec| label(spec, "team", "shop"));
    web.cluster.roll_back(&web.id);
    web.cluster.pass(ROLLOUT);
    assert_eq!(web.images(), [OLD; 3]);
    assert_eq!(web.ids(false), old);
    assert_eq!(web.state(), None);
}

#[test]
fn a_canary_that_fails_triggers_the_failure_action_and_costs_no_replica() {
    for (action, state) in [
        (FailureAction::Pause, UpdateState::Paused),
        (FailureAction::Rollback, UpdateState::RollbackCompleted),
    ] {
        for crashes_later in [false, true] {
            let mut web = Web::new("1", |spec| {
                spec.update = Some(UpdateConfig {
                    failure_action: action,
                    ..UpdateConfig::default()
                });
            });
            let old = web.ids(false);
            web.release(if crashes_later { NEW } else { "nginx:bad" });
            for canary in web.ids(true) {
                web.cluster.report(&canary, TaskState::Failed, "exit 1");
            }
            web.cluster.pass(ROLLOUT);

            assert_eq!(web.images(), [OLD; 3]);
            assert_eq!(web.ids(false), old);
            assert_eq!(web.update_state(), state);
            assert!(web.promote(2).is_err());
        }
    }
}

#[test]
fn scaling_revives_no_failed_canary_and_a_fix_gets_a_trial_of_its_own() {
    let mut web = Web::new("1", |_spec| {});
    web.release("nginx:bad");
    let made = web.cluster.tasks_made;
    web.scale(4);
    assert_eq!(web.images(), [OLD; 4]);
    assert_eq!(web.cluster.tasks_made, made + 1);
    assert_eq!(web.state(), Some(TrialState::Failed));
    let unlabelled = (web.cluster).try_update(&web.id, |spec| spec.annotations.labels.clear());
    assert!(
        unlabelled
            .unwrap_err()
            .message
            .contains("canary has failed")
    );

    web.release(NEW);
    web.release("nginx:3");
    assert_eq!(web.images(), [OLD, OLD, OLD, OLD, "nginx:3"]);
    web.cluster.roll_back(&web.id);
    web.cluster.pass(ROLLOUT);
    assert_eq!(web.images(), [OLD; 4]);
}

#[test]
fn a_canary_without_room_stops_no_old_task_and_cannot_be_promoted() {
    let mut web = Web::new("1", |spec| spec.task.placement.max_replicas = 1);
    let old = web.ids(false);
    web.release(NEW);
    web.cluster.pass(4 * ROLLOUT);
    assert_eq!(web.ids(false), old);
    let refusal = web.promote(2).unwrap_err().message;
    assert_eq!(refusal, "not all canaries of service web run yet");
}

#[test]
fn restarts_and_rollbacks_have_no_trial() {
    let mut web = Web::on_trial("1");
    web.promote(2).unwrap();
    let before = web.ids(false);
    web.cluster.roll_back(&web.id);
    web.cluster.pass(ROLLOUT);
    assert_eq!(web.images(), [OLD; 3]);
    assert!(web.ids(false).is_disjoint(&before));

    let before = web.ids(false);
    web.update(|spec| spec.task.force_update += 1);
    assert_eq!(web.images(), [OLD; 3]);
    assert!(web.ids(false).is_disjoint(&before));
}

#[test]
fn a_dependant_waits_for_the_promotion() {
    let mut web = Web::new("1", |_spec| {});
    let mut front = service_spec("front", 1);
    label(&mut front, start::AFTER, "web:healthy");
    let front = web.cluster.create(front).unwrap();
    web.cluster.pass(ROLLOUT);
    web.release(NEW);
    (web.cluster).update(&front, |spec| spec.task.container.image = NEW.into());
    web.cluster.pass(ROLLOUT);
    assert_eq!(web.cluster.images(&front), [OLD]);

    web.promote(2).unwrap();
    web.cluster.pass(ROLLOUT);
    assert_eq!(web.cluster.images(&front), [NEW]);
}

#[test]
fn drains_scaling_elections_and_two_authors_promote_nothing() {
    for seed in 0..20 {
        let mut rng = SeededRandom::new(seed);
        let mut web = Web::on_trial("2");
        let mut replicas = 3;
        for _step in 0..12 {
            web.cluster.author = ["ci", "jo"][usize::from(rng.next().is_multiple_of(2))];
            let running = web.running(rng.next().is_multiple_of(2));
            let old = web.ids(false);
            let choice = rng.next() % 5;
            match (choice, running.first()) {
                (0, _) => web.cluster.change_leader(),
                (1, _) => web.release(&format!("nginx:2.{}", rng.next())),
                (2, Some(task)) => drain(&mut web.cluster, &task.node),
                (3, Some(task)) if !task.is_canary => {
                    web.cluster.report(&task.id, TaskState::Failed, "");
                }
                _ => {
                    replicas = rng.next() % 5;
                    web.scale(replicas);
                }
            }
            web.cluster.pass(ROLLOUT);

            let own = web.running(false);
            assert_eq!(own.len() as u64, replicas, "seed {seed}");
            assert!(own.iter().all(|task| task.spec.container.image == OLD));
            assert_eq!(web.ids(true).len() as u64, replicas.min(2), "seed {seed}");
            assert!(choice > 1 || web.ids(false) == old, "seed {seed}");
        }
    }
}

fn drain(cluster: &mut Cluster, node: &NodeId) {
    for availability in [Availability::Drain, Availability::Active] {
        cluster.edit_node(&name_of(node), |node| node.spec.availability = availability);
        cluster.pass(10 * SECOND);
    }
}

#[test]
fn services_and_updates_that_cannot_have_canaries_are_refused() {
    type Edit = fn(&mut ServiceSpec);
    let refused: [(Edit, &str); 9] = [
        (|spec| label(spec, CANARY, "0"), CANARY),
        (|spec| label(spec, CANARY, "10%"), CANARY),
        (|spec| label(spec, CANARY, "1:soon"), CANARY),
        (|spec| label(spec, PROMOTE, "1"), "only to the update"),
        (|spec| spec.mode = ServiceMode::Global, "a global one"),
        (
            |spec| {
                spec.mode = ServiceMode::GlobalJob;
            },
            "not a job",
        ),
        (|spec| with_volume(spec, "data"), WRITERS),
        (|spec| with_volume(spec, "data-{{.Task.Slot}}"), "its slot"),
        (
            |spec| spec.update.get_or_insert_default().failure_action = FailureAction::Continue,
            "continue",
        ),
    ];
    for (edit, reason) in refused {
        let mut spec = service_spec("web", 3);
        label(&mut spec, CANARY, "1");
        edit(&mut spec);
        let refusal = Cluster::new(&["n1"]).create(spec).unwrap_err().message;
        assert!(refusal.contains(reason), "{refusal}");
    }

    let mut web = Web::new("1", |spec| {
        with_volume(spec, "data");
        label(spec, WRITERS, "many");
    });
    let changes: [Edit; 2] = [
        |spec| spec.endpoint = Some(publish(&[port(8080, 80)])),
        |spec| spec.task.networks.clear(),
    ];
    for change in changes {
        let refusal = web.cluster.try_update(&web.id, change).unwrap_err().message;
        assert!(refusal.contains("other ports or networks"), "{refusal}");
    }
}

fn with_volume(spec: &mut ServiceSpec, name: &str) {
    spec.task.container.mounts.push(mount(name));
}

/// Shows the clock that these tasks have had this many connections, and commits its verdict.
fn tick(web: &mut Web, clock: &mut TrialClock, used: &[Task], connections: u64) {
    let cluster = &mut web.cluster;
    if !clock.needs_traffic(&cluster.store, cluster.uptime) {
        return;
    }
    let rows = used.iter().map(|task| ServiceTraffic {
        service: "web".into(),
        address: task.attachments[0].address.to_string(),
        new: connections,
        ..ServiceTraffic::default()
    });
    let reports = [(id("n1"), Some(rows.collect()))];
    for verdict in clock.judge(&cluster.store, &reports, cluster.uptime) {
        cluster.commit(verdict.transaction(&cluster.store, cluster.now));
    }
    cluster.pass(ROLLOUT);
}

#[test]
fn a_timed_trial_of_a_service_without_traffic_ends_on_time_and_a_new_canary_begins_it_again() {
    let mut web = Web::on_trial("1:2m");
    let mut clock = TrialClock::default();
    tick(&mut web, &mut clock, &[], 0);
    web.cluster.pass(2 * ROLLOUT);
    let node = web.running(true)[0].node.clone();
    drain(&mut web.cluster, &node);
    web.cluster.pass(ROLLOUT);
    for _ in 0..2 {
        tick(&mut web, &mut clock, &[], 0);
        assert_eq!(web.images(), [OLD, OLD, OLD, NEW]);
        web.cluster.pass(2 * ROLLOUT);
    }
    tick(&mut web, &mut clock, &[], 0);
    assert_eq!(web.images(), [NEW; 3]);
}

#[test]
fn a_timed_trial_of_a_service_with_traffic_needs_a_connection_to_a_canary() {
    let mut web = Web::on_trial("1:10s");
    let mut clock = TrialClock::default();
    let old = web.running(false);
    for connections in [5, 50, 500] {
        tick(&mut web, &mut clock, &old, connections);
    }
    assert_eq!(web.images(), [OLD, OLD, OLD, NEW]);
    let decisions = &web.cluster.service(&web.id).decisions;
    assert!(
        decisions
            .iter()
            .any(|decision| decision.action == "untried")
    );

    let canaries = web.running(true);
    tick(&mut web, &mut clock, &canaries, 1);
    assert_eq!(web.images(), [NEW; 3]);
}
