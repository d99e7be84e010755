//! A release that never runs costs no more working replicas than its first batch.

use swarm_model::types::Task;

use super::*;
use crate::{
    fixtures::{port, publish},
    testing::bad_images_fail,
};

const GOOD: &str = "nginx:1";

fn release(cluster: &mut Cluster, id: &ServiceId, image: &str) {
    cluster.update(id, |spec| spec.task.container.image = image.into());
}

/// Three replicas, of which the update has cost one.
fn paused() -> (Cluster, ServiceId) {
    let (mut cluster, id) = started(&["n1", "n2", "n3"], 3);
    cluster.conduct = bad_images_fail;
    cluster.pass(20 * SECOND);
    release(&mut cluster, &id, "nginx:bad");
    cluster.pass(10 * SECOND);
    assert_paused(&cluster, &id, 2);
    (cluster, id)
}

#[track_caller]
fn assert_paused(cluster: &Cluster, id: &ServiceId, working: usize) {
    assert_eq!(state(cluster, id).unwrap().0, UpdateState::Paused);
    assert_eq!(cluster.images(id), [GOOD].repeat(working));
}

fn working<'c>(cluster: &'c Cluster, id: &ServiceId) -> &'c Task {
    cluster.running(id).pop().unwrap()
}

#[test]
fn crashes_drains_and_lost_nodes_during_a_pause_bring_the_working_release_back() {
    let faults: [fn(&mut Cluster, Task); 3] = [
        |cluster, task| cluster.report(&task.id, TaskState::Failed, ""),
        |cluster, task| {
            let name = crate::testing::name_of(&task.node);
            cluster.edit_node(&name, |node| node.spec.availability = Availability::Drain);
        },
        |cluster, task| cluster.silent.push(task.node),
    ];
    for fault in faults {
        let (mut cluster, id) = paused();
        let task = working(&cluster, &id).clone();
        cluster.change_leader();
        fault(&mut cluster, task);
        cluster.pass(30 * SECOND);

        assert_paused(&cluster, &id, 2);
        let reached = cluster.store.tasks_of_service(&id);
        let mut reached = reached.filter(|task| task.slot == 1 && task.is_wanted());
        assert_eq!(reached.next().unwrap().spec.container.image, "nginx:bad");
    }
}

#[test]
fn scaling_neither_resumes_a_paused_update_nor_spoils_its_rollback() {
    let (mut cluster, id) = paused();
    for (replicas, working) in [(5, 4), (3, 3), (0, 0), (2, 2)] {
        set_replicas(&mut cluster, &id, replicas);
        cluster.pass(20 * SECOND);
        assert_paused(&cluster, &id, working);
    }

    cluster.roll_back(&id);
    cluster.pass(20 * SECOND);
    let spec = &cluster.service(&id).spec;
    assert_eq!(spec.mode, ServiceMode::Replicated { replicas: 2 });
    assert_eq!(spec.task.container.image, GOOD);
}

#[test]
fn replicas_with_data_do_not_return_to_a_release_of_which_no_task_runs() {
    let (mut cluster, id) = started(&["n1"], 1);
    cluster.conduct = bad_images_fail;
    cluster.update(&id, |spec| {
        spec.task.container.mounts = [scaling::bind_mount()].into();
    });
    cluster.pass(20 * SECOND);
    release(&mut cluster, &id, "nginx:bad");
    for replicas in [0, 1] {
        cluster.pass(10 * SECOND);
        set_replicas(&mut cluster, &id, replicas);
    }
    cluster.pass(10 * SECOND);
    assert_paused(&cluster, &id, 0);
}

#[test]
fn further_attempts_and_further_bad_releases_cost_no_further_replica() {
    let attempts: [fn(&mut swarm_model::types::ServiceSpec); 3] = [
        |_spec| {},
        |spec| spec.task.force_update += 1,
        |spec| spec.task.container.image.push('2'),
    ];
    for attempt in attempts {
        let (mut cluster, id) = paused();
        for _ in 0..3 {
            cluster.update(&id, attempt);
            cluster.pass(70 * SECOND);
            assert_paused(&cluster, &id, 2);
        }

        cluster.roll_back(&id);
        cluster.pass(20 * SECOND);
        assert_eq!(cluster.images(&id), [GOOD; 3]);
    }
}

#[test]
fn an_update_that_is_sent_again_completes_once_the_cause_of_its_failure_is_gone() {
    let (mut cluster, id) = paused();
    cluster.conduct = crate::testing::healthy;
    cluster.update(&id, |_spec| {});
    cluster.pass(30 * SECOND);
    assert_eq!(state(&cluster, &id).unwrap().0, UpdateState::Completed);
    assert_eq!(cluster.images(&id), ["nginx:bad"; 3]);
}

#[test]
fn a_crash_and_scaling_before_the_first_batch_has_failed_cost_nothing_either() {
    let (mut cluster, id) = started(&["n1"], 3);
    cluster.conduct = |task, _now| match task.spec.container.image.as_str() {
        GOOD => task.desired_state,
        _ => task.desired_state.min(TaskState::Starting),
    };
    release(&mut cluster, &id, "nginx:bad");
    cluster.pass(SECOND);
    let task = working(&cluster, &id).id.clone();
    cluster.report(&task, TaskState::Failed, "");
    set_replicas(&mut cluster, &id, 4);
    cluster.pass(20 * SECOND);
    assert_eq!(cluster.images(&id), [GOOD; 2]);

    cluster.conduct = bad_images_fail;
    cluster.pass(20 * SECOND);
    assert_paused(&cluster, &id, 2);
}

#[test]
fn a_request_that_replaces_no_task_does_not_take_the_update_past_its_first_batch() {
    let requests: [fn(&mut swarm_model::types::ServiceSpec); 2] = [
        |_spec| {},
        |spec| spec.annotations.labels = [("team".into(), "shop".into())].into(),
    ];
    for request in requests {
        let (mut cluster, id) = started(&["n1"], 3);
        cluster.conduct = |task, _now| match task.spec.container.image.as_str() {
            GOOD => task.desired_state,
            _ => task.desired_state.min(TaskState::Starting),
        };
        release(&mut cluster, &id, "nginx:bad");
        cluster.pass(SECOND);
        cluster.update(&id, request);
        cluster.pass(10 * SECOND);
        assert_eq!(cluster.images(&id), [GOOD; 2]);

        cluster.conduct = bad_images_fail;
        cluster.pass(20 * SECOND);
        assert_paused(&cluster, &id, 2);
    }
}

#[test]
fn a_release_that_runs_everywhere_is_the_target_of_a_rollback_before_its_monitor_ends() {
    let (mut cluster, id) = started(&["n1"], 1);
    for image in ["nginx:2", "nginx:3"] {
        release(&mut cluster, &id, image);
        cluster.pass(2 * SECOND);
    }
    cluster.roll_back(&id);
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.images(&id), ["nginx:2"]);
}

#[test]
fn a_crashed_task_gets_a_release_that_has_worked_before_its_turn() {
    let (mut cluster, id) = started(&["n1"], 3);
    let config = UpdateConfig {
        delay: 600 * SECOND,
        ..UpdateConfig::default()
    };
    update_with(&mut cluster, &id, config);
    cluster.pass(10 * SECOND);
    let task = working(&cluster, &id).id.clone();
    cluster.report(&task, TaskState::Failed, "");
    cluster.pass(10 * SECOND);
    assert_eq!(cluster.images(&id), [GOOD, "nginx:2", "nginx:2"]);
}

#[test]
fn a_replacement_has_the_target_port_of_its_release() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = bad_images_fail;
    let mut spec = service_spec("web", 2);
    spec.endpoint = Some(publish(&[port(8080, 80)]));
    let id = cluster.create(spec).unwrap();
    cluster.run();
    cluster.update(&id, |spec| {
        spec.task.container.image = "nginx:bad".into();
        spec.endpoint = Some(publish(&[port(8080, 81)]));
    });
    cluster.pass(10 * SECOND);
    let task = working(&cluster, &id).id.clone();
    cluster.report(&task, TaskState::Failed, "");
    cluster.pass(10 * SECOND);

    let endpoint = working(&cluster, &id).endpoint.as_ref().unwrap();
    assert_eq!(endpoint.ports, [port(8080, 80)]);
}

#[test]
fn a_node_that_joins_during_a_pause_gets_the_working_release_of_a_global_service() {
    let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
    cluster.conduct = bad_images_fail;
    cluster.edit_node("n3", |node| node.spec.availability = Availability::Drain);
    let mut spec = service_spec("agent", 1);
    spec.mode = ServiceMode::Global;
    let id = cluster.create(spec).unwrap();
    cluster.run();
    release(&mut cluster, &id, "nginx:bad");
    cluster.pass(10 * SECOND);

    cluster.edit_node("n3", |node| node.spec.availability = Availability::Active);
    cluster.pass(10 * SECOND);
    assert_paused(&cluster, &id, 2);
}
