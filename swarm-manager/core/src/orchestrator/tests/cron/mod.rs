//! Cron jobs. The test's clock begins at a multiple of ten seconds, so the schedule's instants are
//! the seconds 10, 20, and so on.

mod clocks;
mod runs;

use alloc::format;

use swarm_model::{
    labels::cron::{PREFIX, SCHEDULE},
    store::{Object, Transaction},
    time::Timestamp,
    types::{CronStatus, RunState, ServiceSpec, Task},
};

use super::*;
use crate::fixtures::at;

const ONCE: ServiceMode = ServiceMode::ReplicatedJob {
    max_concurrent: 1,
    total_completions: 1,
};

/// `labels` are `NAME=VALUE` without their prefix.
fn set(spec: &mut ServiceSpec, labels: &[&str]) {
    for (name, value) in labels.iter().filter_map(|it| it.split_once('=')) {
        let name = format!("{PREFIX}{name}");
        spec.annotations.labels.insert(name, value.into());
    }
}

fn cron_job(mode: ServiceMode, labels: &[&str]) -> ServiceSpec {
    let mut spec = service_spec("job", 0);
    spec.mode = mode;
    set(&mut spec, &["schedule=*/10 * * * * *"]);
    set(&mut spec, labels);
    spec
}

/// A cron job whose tasks succeed at once.
fn scheduled(labels: &[&str]) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(&["n1"]);
    let id = cluster.create(cron_job(ONCE, labels)).unwrap();
    (cluster, id)
}

fn never_ends(task: &Task, _now: Timestamp) -> TaskState {
    task.desired_state.min(TaskState::Running)
}

fn status<'c>(cluster: &'c Cluster, id: &ServiceId) -> &'c CronStatus {
    cluster.service(id).cron.as_ref().unwrap()
}

fn iteration(cluster: &Cluster, id: &ServiceId) -> u64 {
    cluster.service(id).job_status.unwrap().iteration.0
}

fn last_state(cluster: &Cluster, id: &ServiceId) -> RunState {
    status(cluster, id).last_run.unwrap().state
}

fn actions(cluster: &Cluster, id: &ServiceId) -> String {
    let decisions = cluster.service(id).decisions.iter();
    let actions: Vec<&str> = decisions.map(|it| it.action.as_str()).collect();
    actions.join(" ")
}

/// Lets time pass, and returns the instants of the runs that begin, as seconds of the test's clock.
fn runs_in(cluster: &mut Cluster, id: &ServiceId, seconds: u64) -> Vec<u64> {
    let mut instants = Vec::new();
    for _ in 0..2 * seconds {
        let before = iteration(cluster, id);
        cluster.now = cluster.now + SECOND / 2;
        cluster.uptime += SECOND / 2;
        cluster.run();
        if iteration(cluster, id) != before {
            assert_eq!(iteration(cluster, id), before + 1);
            let instant = status(cluster, id).last_run.unwrap().scheduled_at.unwrap();
            instants.push(instant.since(at(0)).as_secs());
        }
    }
    instants
}

fn roll_back(cluster: &mut Cluster, id: &ServiceId) {
    let (version, spec) = (cluster.service(id).meta.version, ServiceSpec::default());
    let made = control::update_service(
        &cluster.store,
        id,
        version,
        spec,
        true,
        "admin",
        cluster.now,
    );
    cluster.commit(made.unwrap());
    cluster.run();
}

fn shown(cluster: &Cluster, id: &ServiceId) -> Option<UpdateState> {
    cluster.service(id).shown_update_status().map(|it| it.state)
}

#[test]
fn only_the_schedule_and_force_start_a_run() {
    let (mut cluster, id) = scheduled(&[]);
    cluster.conduct = never_ends;
    let seen = cluster.service(&id).meta.version;
    assert_eq!(status(&cluster, &id).next_run, Some(at(10)));
    assert_eq!(runs_in(&mut cluster, &id, 9), [0; 0]);
    assert_eq!(cluster.tasks_made, 0);
    assert_eq!(runs_in(&mut cluster, &id, 2), [10]);
    let service = cluster.service(&id);
    assert!(service.meta.has_spec_of(seen));
    let created = service.meta.created_at;
    assert_eq!(status(&cluster, &id).updated_at, Some(created));
    assert!(service.previous_spec.is_none() && service.update_status.is_none());

    cluster.update(&id, |spec| spec.task.container.image = "nginx:2".into());
    let updated = cluster.service(&id).meta.updated_at;
    assert!(updated > created && status(&cluster, &id).updated_at == Some(updated));
    roll_back(&mut cluster, &id);
    assert_eq!(cluster.table(&id), ["0 n1 running/complete v1"]);
    assert_eq!(shown(&cluster, &id), Some(UpdateState::Completed));

    cluster.update(&id, |spec| spec.task.force_update += 1);
    assert_eq!(cluster.table(&id), ["0 n1 running/shutdown v1"]);
    cluster.run();
    let forced = ["0 n1 shutdown/shutdown v1", "0 n1 running/complete v4"];
    assert_eq!(cluster.table(&id), forced);
    assert_eq!(shown(&cluster, &id), None);
    // The second rollback raises the counter again.
    roll_back(&mut cluster, &id);
    roll_back(&mut cluster, &id);
    cluster.update(&id, |spec| spec.task.force_update = 0);
    assert_eq!(cluster.table(&id), forced);
    assert_eq!(actions(&cluster, &id), "run replace run");
}

#[test]
fn neither_a_resumed_nor_a_changed_schedule_catches_up() {
    let (mut cluster, id) = scheduled(&["suspend=true"]);
    assert_eq!(runs_in(&mut cluster, &id, 12), [0; 0]);
    assert_eq!(status(&cluster, &id).next_run, None);
    cluster.update(&id, |spec| spec.task.force_update += 1);
    cluster.run();
    assert_eq!(last_state(&cluster, &id), RunState::Succeeded);
    cluster.update(&id, |spec| set(spec, &["suspend=false"]));
    assert_eq!(runs_in(&mut cluster, &id, 14), [20]);
    cluster.update(&id, |spec| set(spec, &["schedule=*/5 * * * * *"]));
    assert_eq!(runs_in(&mut cluster, &id, 10), [30, 35]);
    assert_eq!(cluster.tasks_made, 4);
}

#[test]
fn a_job_that_gets_a_schedule_keeps_its_run_and_one_that_loses_it_runs() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = never_ends;
    let mut spec = cron_job(ONCE, &[]);
    let labels = core::mem::take(&mut spec.annotations.labels);
    let id = cluster.create(spec).unwrap();
    cluster.run();
    cluster.update(&id, |spec| spec.annotations.labels = labels);
    cluster.run();
    assert_eq!(cluster.table(&id), ["0 n1 running/complete v1"]);
    assert_eq!(shown(&cluster, &id), Some(UpdateState::Completed));
    cluster.conduct = crate::testing::healthy;
    cluster.run();
    assert_eq!(last_state(&cluster, &id), RunState::Succeeded);
    cluster.update(&id, |spec| spec.annotations.labels.clear());
    cluster.run();
    assert_eq!(
        cluster.table(&id),
        ["0 n1 complete/complete v1", "0 n1 complete/complete v3"]
    );
    assert_eq!(cluster.service(&id).cron, None);
}

#[test]
fn a_schedule_needs_a_job_a_time_that_comes_and_a_known_zone() {
    let (mut cluster, id) = scheduled(&[]);
    let mut other = cron_job(ServiceMode::Global, &[]);
    other.annotations.name = "other".into();
    let plain = cluster.create(other).unwrap();
    assert_eq!(cluster.service(&plain).cron, None);
    for (label, expected) in [
        ("schedule=0 0 31 4 *", "never fires"),
        ("timezone=Mars", "is not a time zone"),
    ] {
        let (version, spec) = (cluster.service(&id).meta.version, cron_job(ONCE, &[label]));
        let made = control::update_service(
            &cluster.store,
            &id,
            version,
            spec,
            false,
            "admin",
            cluster.now,
        );
        assert!(
            format!("{}", made.unwrap_err()).contains(expected),
            "{label}"
        );
    }
}

#[test]
fn a_label_that_an_earlier_release_stored_unchecked_leaves_an_ordinary_job() {
    let (mut cluster, id) = scheduled(&[]);
    let mut service = cluster.service(&id).clone();
    service.cron = None;
    (service.spec.annotations.labels).insert(SCHEDULE.into(), "at noon".into());
    let version = service.meta.version;
    cluster.commit(Transaction::new(cluster.now).put(Object::Service(service.into()), version));
    cluster.pass(11 * SECOND);
    assert_eq!(cluster.table(&id), ["0 n1 complete/complete v1"]);
    cluster.update(&id, |spec| set(spec, &["schedule=*/10 * * * * *"]));
    assert_eq!(runs_in(&mut cluster, &id, 10), [20]);
    roll_back(&mut cluster, &id);
    let runs = [1, 2, 3].map(|version| format!("0 n1 complete/complete v{version}"));
    assert_eq!(cluster.table(&id), runs);
}

#[test]
fn a_forced_run_shows_its_failure_although_a_scheduled_one_follows_at_once() {
    for labels in [["timeout=15s"], ["overlap=replace"]] {
        let (mut cluster, id) = scheduled(&labels);
        cluster.conduct = never_ends;
        cluster.update(&id, |spec| spec.task.force_update += 1);
        assert_eq!(runs_in(&mut cluster, &id, 17), [10]);
        let shown = cluster.service(&id).shown_update_status().unwrap();
        assert_eq!(shown.state, UpdateState::Paused, "{labels:?}");
    }
}

#[test]
fn a_job_without_replicas_is_refused_because_its_runs_would_succeed() {
    let mode = ServiceMode::ReplicatedJob {
        max_concurrent: 0,
        total_completions: 0,
    };
    let refusal = Cluster::new(&["n1"])
        .create(cron_job(mode, &[]))
        .unwrap_err();
    assert!(refusal.message.contains("runs nothing"), "{refusal:?}");
}
