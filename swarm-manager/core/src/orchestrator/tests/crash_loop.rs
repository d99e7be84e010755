//! Services that cannot run: how often they are tried, and how much that writes to Raft.

use swarm_model::{
    time::Timestamp,
    types::{EndpointMode, EndpointSpec, IpamConfig, PublishMode, ServiceSpec, Task},
};

use super::*;
use crate::control::{Observations, findings};
use crate::{
    control::create_network,
    fixtures::{network_spec, port, publish},
    testing::{Conduct, healthy},
};

/// The image does not exist, or a mount is refused.
fn is_rejected(_task: &Task, _now: Timestamp) -> TaskState {
    TaskState::Rejected
}

/// The binary is not in the image.
fn does_not_start(task: &Task, _now: Timestamp) -> TaskState {
    if task.desired_state == TaskState::Running {
        TaskState::Failed
    } else {
        task.desired_state
    }
}

fn ends_at_once(task: &Task, end: TaskState) -> TaskState {
    if task.status.state == TaskState::Running {
        end
    } else {
        task.desired_state
    }
}

fn crashes(task: &Task, _now: Timestamp) -> TaskState {
    ends_at_once(task, TaskState::Failed)
}

fn completes(task: &Task, _now: Timestamp) -> TaskState {
    ends_at_once(task, TaskState::Complete)
}

/// How a task fares, and how many are made in 18 s with a restart delay of zero.
const HOPELESS: [(Conduct, u64); 4] = [
    (is_rejected, 7),
    (does_not_start, 7),
    (crashes, 7),
    (completes, 8),
];

fn restarting_after(delay: Duration) -> ServiceSpec {
    let mut spec = service_spec("web", 1);
    spec.task.restart = Some(RestartPolicy {
        delay,
        ..RestartPolicy::default()
    });
    spec
}

/// Docker makes five tasks in twenty seconds.
#[test]
fn a_service_that_cannot_run_is_tried_at_the_pace_of_its_restart_delay() {
    for mode in [ServiceMode::Replicated { replicas: 1 }, ServiceMode::Global] {
        for (number, (conduct, without_delay)) in HOPELESS.into_iter().enumerate() {
            for (delay, expected) in [(5, 5), (0, without_delay), (15, 3)] {
                let mut cluster = Cluster::new(&["n1"]);
                cluster.conduct = conduct;
                let mut spec = restarting_after(Duration::from_secs(delay));
                spec.mode = mode;
                cluster.create(spec).unwrap();
                cluster.run();
                cluster.pass(18 * SECOND);
                let case = (mode, number, delay);
                assert_eq!(cluster.tasks_made, expected, "{case:?}");
            }
        }
    }
}

fn writes_per_minute(cluster: &mut Cluster) -> u64 {
    let before = cluster.commits;
    cluster.pass(60 * SECOND);
    cluster.commits - before
}

#[test]
fn what_a_service_that_cannot_run_writes_to_raft_is_bounded() {
    let kinds: [(Conduct, u64, u64); 4] = [
        (is_rejected, 60, 8),
        (does_not_start, 60, 8),
        (crashes, 60, 8),
        (completes, 100, 100),
    ];
    for (number, (conduct, first, later)) in kinds.into_iter().enumerate() {
        for history in [0, 1, 5] {
            let mut cluster = Cluster::new(&["n1"]);
            keep_dead_tasks(&mut cluster, history);
            cluster.conduct = conduct;
            cluster.create(restarting_after(Duration::ZERO)).unwrap();
            cluster.run();
            let minutes: Vec<u64> = (0..5).map(|_| writes_per_minute(&mut cluster)).collect();
            assert!(minutes[0] <= first, "{number} {history}: {minutes:?}");
            assert!(minutes[4] <= later, "{number} {history}: {minutes:?}");
        }
    }
}

fn keep_dead_tasks(cluster: &mut Cluster, limit: i64) {
    let mut changed = cluster.store.cluster().unwrap().clone();
    changed.spec.task_history_retention_limit = limit;
    let version = changed.meta.version;
    let object = swarm_model::store::Object::Cluster(changed);
    cluster.commit(swarm_model::store::Transaction::new(cluster.now).put(object, version));
    cluster.settle();
}

/// Draining moves the task at once; that it fails on the next node as well must not move it back
/// and forth.
#[test]
fn a_task_that_left_a_drained_node_and_fails_elsewhere_is_paced_too() {
    let (mut cluster, id) = started(&["n1", "n2"], 1);
    let node = String::from(&cluster.running(&id)[0].node.short()[..2]);
    cluster.conduct = is_rejected;
    let before = cluster.tasks_made;
    cluster.edit_node(&node, |node| node.spec.availability = Availability::Drain);
    cluster.pass(19 * SECOND);
    assert_eq!(cluster.tasks_made - before, 5);
}

/// The operator corrects the image while the next try is a minute away.
#[test]
fn a_new_specification_is_tried_without_the_pause_of_the_old_one() {
    for replicas in [1, 3] {
        let mut cluster = Cluster::new(&["n1"]);
        cluster.conduct = is_rejected;
        let id = cluster.create(service_spec("web", replicas)).unwrap();
        cluster.pass(300 * SECOND);
        cluster.conduct = healthy;
        cluster.pass(SECOND);
        assert_eq!(cluster.running(&id).len(), 0);
        cluster.update(&id, |spec| spec.task.container.image = "nginx:2".into());
        cluster.pass(SECOND);
        assert_eq!(
            cluster.running(&id).len(),
            usize::try_from(replicas).unwrap()
        );
        cluster.pass(10 * SECOND);
        assert_eq!(state(&cluster, &id).unwrap().0, UpdateState::Completed);
    }
}

#[test]
fn scaling_does_not_hurry_tasks_that_fail() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = is_rejected;
    let id = cluster.create(service_spec("web", 1)).unwrap();
    cluster.pass(300 * SECOND);
    let before = cluster.tasks_made;
    for replicas in [2, 3, 4] {
        set_replicas(&mut cluster, &id, replicas);
        cluster.run();
    }
    // Two for each new slot: the first and its replacement, which is prepared at once.
    assert_eq!(cluster.tasks_made - before, 6);
}

/// The next leader may have a slower clock; what waits must not wait for the difference.
#[test]
fn a_restart_and_an_update_go_on_when_the_clock_is_set_back() {
    let (mut cluster, id) = started(&["n1"], 2);
    cluster.pass(3600 * SECOND);
    let failed = cluster.running(&id)[0].id.clone();
    cluster.report(&failed, TaskState::Failed, "");
    cluster.run();
    assert_eq!(cluster.running(&id).len(), 1);
    cluster.set_clock(-1200);
    cluster.change_leader();
    cluster.pass(6 * SECOND);
    assert_eq!(cluster.running(&id).len(), 2);
    let config = UpdateConfig {
        delay: 2 * SECOND,
        ..UpdateConfig::default()
    };
    update_with(&mut cluster, &id, config);
    cluster.run();
    cluster.set_clock(-1200);
    cluster.change_leader();
    cluster.pass(20 * SECOND);
    assert_eq!(state(&cluster, &id).unwrap().0, UpdateState::Completed);
}

/// A network with room for a VIP and four tasks, which another service uses up.
fn full_network(cluster: &mut Cluster) -> swarm_model::id::NetworkId {
    let mut spec = network_spec("small");
    spec.ipam = [IpamConfig {
        subnet: "192.168.0.0/29".parse().unwrap(),
        ..IpamConfig::default()
    }]
    .into();
    let (network, transaction) =
        create_network(&cluster.store, spec, cluster.now, &mut cluster.rng).unwrap();
    cluster.commit(transaction);
    let mut spec = service_spec("first", 4);
    spec.task.networks = [attach(&network)].into();
    cluster.create(spec).unwrap();
    cluster.run();
    network
}

/// Specifications whose tasks find no node, no address or no port.
fn unplaceable(cluster: &mut Cluster) -> Vec<(&'static str, ServiceSpec)> {
    let (app, small) = (cluster.create_network("app"), full_network(cluster));
    let with = |edit: &dyn Fn(&mut ServiceSpec)| {
        let mut spec = service_spec("web", 2);
        edit(&mut spec);
        spec
    };
    let on_host = || {
        let mut ports = [port(8080, 80)];
        ports[0].publish_mode = PublishMode::Host;
        publish(&ports)
    };
    Vec::from([
        (
            "constraints",
            with(&|spec| {
                spec.task.placement.constraints = ["node.labels.disk==ssd".into()].into();
            }),
        ),
        (
            "resources",
            with(&|spec| spec.task.resources.reservations.memory_bytes = 1 << 50),
        ),
        (
            "a port of the host",
            with(&|spec| spec.endpoint = Some(on_host())),
        ),
        (
            "a VIP, after a port and another address were found",
            with(&|spec| {
                spec.endpoint = Some(publish(&[port(0, 80)]));
                spec.task.networks = [attach(&app), attach(&small)].into();
            }),
        ),
        (
            "a task's address, after another address was found",
            with(&|spec| {
                spec.endpoint = Some(EndpointSpec {
                    mode: EndpointMode::DnsRoundRobin,
                    ports: Vec::new(),
                });
                spec.task.networks = [attach(&app), attach(&small)].into();
            }),
        ),
    ])
}

#[test]
fn nothing_is_written_while_tasks_wait_for_what_they_need() {
    let cases = unplaceable(&mut Cluster::new(&["n1"])).len();
    for case in 0..cases {
        let mut cluster = Cluster::new(&["n1"]);
        let (missing, spec) = unplaceable(&mut cluster).swap_remove(case);
        let id = cluster.create(spec).unwrap();
        cluster.run();
        let waiting = cluster.store.tasks_of_service(&id);
        let waiting = waiting.filter(|task| !task.status.err.is_empty());
        assert!(waiting.count() > 0, "{missing}");
        assert_eq!(writes_per_minute(&mut cluster), 0, "{missing}");
    }
}

#[test]
fn a_slow_crash_loop_is_reported_without_a_gap_and_with_a_true_count() {
    let mut cluster = Cluster::new(&["n1"]);
    cluster.conduct = |task, now| {
        let runs = task.status.state == TaskState::Running;
        if runs && now.since(task.status.timestamp) >= 12 * SECOND {
            TaskState::Failed
        } else {
            task.desired_state
        }
    };
    cluster.create(service_spec("web", 1)).unwrap();
    cluster.pass(35 * SECOND);

    let mut summaries = Vec::new();
    for _ in 0..120 {
        let found = findings(&cluster.store, &Observations::default(), cluster.now);
        let mut problems = found.problems.into_iter();
        let crash_loop = problems.find(|problem| problem.kind == "crash-loop");
        summaries.push(crash_loop.unwrap_or_default().summary);
        cluster.pass(SECOND);
    }

    summaries.dedup();
    let expected = ["2", "3", "at least 4"];
    assert_eq!(
        summaries,
        expected.map(|count| alloc::format!("web.1 has ended {count} times in a row"))
    );
}
