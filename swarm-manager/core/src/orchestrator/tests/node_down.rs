//! Nodes that are down and return, and services whose tasks wait for them.

use swarm_model::{labels::node_wait, time::Timestamp, types::Task};

use super::*;

/// Tasks that run go on, and others never get ready.
fn stuck(task: &Task, _now: Timestamp) -> TaskState {
    if task.status.state == TaskState::Running {
        task.desired_state
    } else {
        TaskState::Preparing
    }
}

#[test]
fn a_node_that_returns_before_the_replacement_runs_keeps_its_task() {
    let (mut cluster, id) = started(&["n1", "n2"], 2);
    cluster.conduct = stuck;
    cluster.silent.push(self::id::<NodeId>("n2"));
    cluster.pass(3 * SECOND);
    assert_eq!(
        cluster.table(&id),
        [
            "1 n1 running/running v1",
            "2 n2 running/running v1",
            "2 n1 preparing/running v1"
        ]
    );
    cluster.register("n2");
    cluster.run();
    assert_eq!(
        cluster.table(&id),
        [
            "1 n1 running/running v1",
            "2 n2 running/running v1",
            "2 n1 shutdown/shutdown v1"
        ]
    );
}

#[test]
fn a_returning_node_goes_on_with_its_task_of_a_global_service() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut spec = service_spec("web", 1);
    spec.mode = ServiceMode::Global;
    let id = cluster.create(spec).unwrap();
    cluster.run();
    let before = cluster.table(&id);
    cluster.silent.push(self::id::<NodeId>("n2"));
    cluster.pass(3 * SECOND);
    cluster.register("n2");
    cluster.run();
    assert_eq!(cluster.table(&id), before);
}

/// Two nodes, and a task on the second that waits for it.
fn waiting(wait: &str) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut spec = service_spec("db", 1);
    spec.annotations.labels = [(node_wait::WAIT.into(), wait.into())].into();
    cluster.edit_node("n1", |node| node.spec.availability = Availability::Pause);
    let id = cluster.create(spec).unwrap();
    cluster.run();
    cluster.edit_node("n1", |node| node.spec.availability = Availability::Active);
    cluster.silent.push(self::id::<NodeId>("n2"));
    (cluster, id)
}

#[test]
fn a_task_waits_for_its_node_as_long_as_the_service_says() {
    let (mut cluster, id) = waiting("1m");
    cluster.pass(60 * SECOND);
    assert_eq!(cluster.table(&id), ["1 n2 running/running v1"]);
    cluster.pass(3 * SECOND);
    let moved = ["1 n2 running/shutdown v1", "1 n1 running/running v1"];
    assert_eq!(cluster.table(&id), moved);
}

/// After a power cut, the container is gone and its data is not.
#[test]
fn a_task_that_waits_for_its_node_is_restarted_there() {
    let (mut cluster, id) = waiting("always");
    cluster.pass(10 * SECOND);
    cluster.set_clock(30 * 3600);
    cluster.run();
    assert_eq!(cluster.table(&id), ["1 n2 running/running v1"]);
    cluster.register("n2");
    let lost = cluster.running(&id)[0].id.clone();
    cluster.report(&lost, TaskState::Failed, "the container is gone");
    cluster.pass(6 * SECOND);
    let again = ["1 n2 failed/shutdown v1", "1 n2 running/running v1"];
    assert_eq!(cluster.table(&id), again);
    cluster.update(&id, |spec| spec.task.force_update += 1);
    cluster.pass(SECOND);
    assert_eq!(cluster.running(&id)[0].node, self::id::<NodeId>("n2"));
    cluster.edit_node("n2", |node| node.spec.availability = Availability::Drain);
    cluster.pass(SECOND);
    assert_eq!(cluster.running(&id)[0].node, self::id::<NodeId>("n1"));
}

#[test]
fn a_wait_that_cannot_be_read_is_refused() {
    let mut cluster = Cluster::new(&["n1"]);
    let mut spec = service_spec("db", 1);
    spec.annotations.labels = [(node_wait::WAIT.into(), "soon".into())].into();
    let refused = cluster.create(spec).unwrap_err().message;
    assert!(refused.contains("swarm.node.wait"), "{refused}");
}

/// The counts of `service ls`, and the desired states that `service ps` shows for the node n2.
fn shown(cluster: &Cluster, id: &ServiceId) -> (u64, u64, Vec<TaskState>) {
    let (store, now) = (&cluster.store, cluster.now);
    let counts = control::task_counts(store, cluster.service(id), now);
    let tasks = store
        .tasks_of_service(id)
        .filter(|task| task.node == self::id::<NodeId>("n2"));
    let desired = tasks.map(|task| control::shown_task(store, task.clone(), now).desired_state);
    (counts.running, counts.desired, desired.collect())
}

#[test]
fn tasks_of_a_node_that_is_down_or_removed_do_not_count() {
    let (mut cluster, waits) = waiting("always");
    cluster.silent.clear();
    let (mut pinned, mut global) = (service_spec("pinned", 1), service_spec("global", 1));
    pinned.task.placement.constraints = ["node.hostname==n2".into()].into();
    global.mode = ServiceMode::Global;
    let [pinned, global] = [pinned, global].map(|spec| cluster.create(spec).unwrap());
    cluster.run();
    let n2 = id::<NodeId>("n2");
    cluster.silent.push(n2.clone());
    cluster.pass(3 * SECOND);
    assert_eq!(
        shown(&cluster, &pinned),
        (0, 1, [TaskState::Shutdown].into())
    );
    assert_eq!(
        shown(&cluster, &global),
        (1, 1, [TaskState::Shutdown].into())
    );
    assert_eq!(shown(&cluster, &waits), (0, 1, [TaskState::Running].into()));
    cluster.register("n2");
    cluster.run();
    assert_eq!(
        shown(&cluster, &global),
        (2, 2, [TaskState::Running].into())
    );
    cluster.commit(control::remove_node(&cluster.store, &n2, true, cluster.now).unwrap());
    cluster.run();
    assert_eq!(
        shown(&cluster, &pinned),
        (0, 1, [TaskState::Shutdown].into())
    );
    assert_eq!(shown(&cluster, &global), (1, 1, Vec::new()));
}
