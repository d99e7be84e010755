//! Which slots scaling removes, and how long a task waits for the one that had its slot.

use swarm_model::{
    labels::traffic::STOP_DELAY,
    types::{BindMount, DEFAULT_STOP_GRACE_PERIOD, MountKind, ReleaseOutcome, ServiceSpec},
};

use super::*;
use crate::fixtures::{port, publish};

pub(super) fn bind_mount() -> Mount {
    Mount {
        target: "/data".into(),
        read_only: false,
        kind: MountKind::Bind(BindMount {
            source: "/srv/data".into(),
            ..BindMount::default()
        }),
    }
}

/// One replica with a grace period of three minutes, whose tasks end only when a test says so.
fn slow_to_stop(mounts: &[Mount]) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(&["n1"]);
    let mut spec = service_spec("db", 1);
    spec.task.container.mounts = mounts.into();
    spec.task.container.stop_grace_period = Some(180 * SECOND);
    let id = cluster.create(spec).unwrap();
    cluster.run();
    cluster.ignores_stops = true;
    (cluster, id)
}

#[test]
fn a_new_task_waits_for_the_whole_grace_period_of_the_old_writer() {
    let changes: [fn(&mut Cluster, &ServiceId); 2] = [
        |cluster, id| cluster.update(id, |spec| spec.task.force_update += 1),
        |cluster, id| {
            set_replicas(cluster, id, 0);
            set_replicas(cluster, id, 1);
        },
    ];
    for change in changes {
        let (mut cluster, id) = slow_to_stop(&[bind_mount()]);
        change(&mut cluster, &id);
        cluster.pass(179 * SECOND);
        assert!(cluster.running(&id).is_empty());

        cluster.ignores_stops = false;
        cluster.run();
        assert_eq!(cluster.running(&id).len(), 1);
    }
}

#[test]
fn a_slot_without_files_is_used_again_at_once() {
    let (mut cluster, id) = slow_to_stop(&[]);
    set_replicas(&mut cluster, &id, 0);
    set_replicas(&mut cluster, &id, 1);
    cluster.run();
    assert_eq!(cluster.running(&id).len(), 1);
}

#[test]
fn defaults_that_are_spelled_out_replace_no_task() {
    let (mut cluster, id) = started(&["n1"], 1);
    let before = cluster.table(&id);
    cluster.update(&id, ServiceSpec::insert_defaults);
    cluster.run();
    let grace = cluster.service(&id).spec.task.container.stop_grace_period;
    assert_eq!(grace, Some(DEFAULT_STOP_GRACE_PERIOD));
    assert_eq!(cluster.table(&id), before);
}

#[test]
fn scaling_down_keeps_the_tasks_spread_over_the_zones() {
    let mut cluster = Cluster::new(&["a1", "a2", "b1"]);
    for name in ["a1", "a2", "b1"] {
        cluster.edit_node(name, |node| {
            let labels = &mut node.spec.annotations.labels;
            labels.insert("zone".into(), name[..1].into());
        });
    }
    let mut spec = service_spec("web", 8);
    spec.task.placement.spread = ["node.labels.zone".into()].into();
    let id = cluster.create(spec).unwrap();
    cluster.run();

    for (replicas, expected) in [(6, [3, 3]), (4, [2, 2]), (2, [1, 1])] {
        set_replicas(&mut cluster, &id, replicas);
        cluster.run();
        let counts = ["a", "b"].map(|zone| {
            let running = cluster.running(&id).into_iter();
            running
                .filter(|task| task.node.as_str().starts_with(zone))
                .count()
        });
        assert_eq!(counts, expected);
    }
}

fn with_stop_delay(replicas: u64, is_published: bool) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(&["n1"]);
    let mut spec = service_spec("web", replicas);
    spec.endpoint = is_published.then(|| publish(&[port(8080, 80)]));
    spec.annotations.labels = [(STOP_DELAY.into(), "10s".into())].into();
    spec.update.get_or_insert_default().order = UpdateOrder::StartFirst;
    let id = cluster.create(spec).unwrap();
    cluster.run();
    (cluster, id)
}

#[test]
fn a_stop_delay_passes_between_a_tasks_removal_from_the_list_and_its_signal() {
    for is_published in [true, false] {
        let (mut cluster, id) = with_stop_delay(1, is_published);
        set_replicas(&mut cluster, &id, 0);
        cluster.pass(9 * SECOND);
        assert_eq!(cluster.table(&id), ["1 n1 running/running v1 draining"]);
        let task = cluster.running(&id)[0].clone();
        let shown = control::shown_task(&cluster.store, task, cluster.now);
        assert_eq!(shown.desired_state, TaskState::Remove);

        cluster.pass(2 * SECOND);
        assert!(cluster.table(&id).is_empty());
    }
}

#[test]
fn the_nodes_are_asked_for_their_progress_during_a_stop_delay() {
    let (mut cluster, id) = with_stop_delay(1, true);
    set_replicas(&mut cluster, &id, 0);
    let draining = cluster.running(&id)[0].meta.version;
    assert_eq!(cluster.leader.awaited(), draining.0);
}

#[test]
fn a_release_has_completed_while_its_last_old_task_is_in_its_stop_delay() {
    let (mut cluster, id) = with_stop_delay(1, true);
    cluster.update(&id, |spec| spec.task.container.image = "nginx:2".into());
    cluster.pass(7 * SECOND);
    assert_eq!(cluster.images(&id), ["nginx:1", "nginx:2"]);
    let history = control::service_history(&cluster.store, cluster.service(&id), cluster.now);
    assert_eq!(history[0].outcome, ReleaseOutcome::Completed);
}
