//! Rebalancing through the leader: requests, the label, and the dry run.

mod interruptions;
mod potential;

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    devices::DEVICES,
    id::ServiceId,
    labels::{node_wait::WAIT, rebalance::LABEL, review},
    requests::RebalancePlan,
    time::Timestamp,
    types::{
        Availability, BindMount, GenericResource, Mount, MountKind, NodeNetwork, PortConfig,
        PublishMode, ServiceMode, ServiceSpec, Task, TaskState,
    },
};

use super::{REBALANCE_AFTER, Rebalancer};
use crate::{
    control,
    fixtures::{id, port, publish, service_spec},
    testing::Cluster,
};

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_mins(1);

fn set_availability(cluster: &mut Cluster, name: &str, availability: Availability) {
    cluster.edit_node(name, |node| node.spec.availability = availability);
}

fn label(spec: &mut ServiceSpec, name: &str, value: &str) {
    spec.annotations.labels.insert(name.into(), value.into());
}

/// A service with a published port and all its replicas on n1, beside the empty n2.
fn crowded(replicas: u64, change: impl FnOnce(&mut ServiceSpec)) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    set_availability(&mut cluster, "n2", Availability::Pause);
    let mut spec = service_spec("web", replicas);
    spec.endpoint = Some(publish(&[port(8080, 80)]));
    change(&mut spec);
    let service = cluster.create(spec).unwrap();
    cluster.run();
    set_availability(&mut cluster, "n2", Availability::Active);
    cluster.run();
    (cluster, service)
}

fn plan(cluster: &Cluster) -> RebalancePlan {
    control::preview_rebalance(&cluster.store, &[], cluster.now).unwrap()
}

fn planned(cluster: &Cluster) -> Vec<String> {
    let moves = plan(cluster).moves.into_iter();
    moves
        .map(|it| format!("{} {} {}", it.task, it.from, it.to))
        .collect()
}

/// `service rebalance`.
fn request(cluster: &mut Cluster) {
    let ids = plan(cluster).requested();
    let (taken, transaction) =
        control::request_rebalance(&cluster.store, &ids, cluster.now).unwrap();
    assert_eq!(taken, ids.len());
    cluster.commit(transaction);
    cluster.run();
}

fn actions(cluster: &Cluster, service: &ServiceId) -> Vec<String> {
    let decisions = cluster.service(service).decisions.iter();
    decisions.map(|it| it.action.clone()).collect()
}

/// The nodes of the running tasks, by slot.
fn nodes(cluster: &Cluster, service: &ServiceId) -> String {
    let running = cluster.running(service);
    let names: Vec<&str> = running
        .iter()
        .map(|task| &task.node.as_str()[..2])
        .collect();
    names.join(" ")
}

/// New tasks never become ready.
fn slow(task: &Task, _now: Timestamp) -> TaskState {
    task.status.state.max(TaskState::Starting)
}

#[test]
fn a_request_moves_one_task_at_a_time_through_the_barrier_and_survives_an_election() {
    let (mut cluster, web) = crowded(4, |_| {});
    let before = cluster.service(&web).clone();
    assert_eq!(planned(&cluster), ["web.4 n1 n2", "web.3 n1 n2"]);
    request(&mut cluster);
    assert_eq!(nodes(&cluster, &web), "n1 n1 n1 n1 n2");
    assert_eq!(planned(&cluster), ["web.3 n1 n2"]);
    cluster.change_leader();
    cluster.stuck.push(id("n1"));
    cluster.pass(4 * SECOND);
    assert_eq!(cluster.table(&web)[3], "4 n1 running/running v1");
    cluster.pass(3 * SECOND);
    let draining = [
        "4 n1 running/running v1 draining",
        "4 n2 running/running v1",
    ];
    assert_eq!(cluster.table(&web)[3..], draining);
    cluster.stuck.clear();
    cluster.pass(10 * SECOND);
    assert_eq!(nodes(&cluster, &web), "n1 n1 n2 n2");
    assert_eq!(
        actions(&cluster, &web),
        ["move", "moved", "move", "moved", "end"]
    );
    let after = cluster.service(&web);
    assert_eq!(after.decisions[1].message, "moved replica 4 from n1 to n2");
    assert_eq!(after.rebalance, None);
    let kept = (
        &after.previous_spec,
        after.spec_version,
        &after.update_status,
    );
    assert_eq!(kept, (&None, 1, &None));
    assert!(after.meta.has_spec_of(before.meta.version));
}

#[test]
fn the_label_waits_for_five_minutes_of_one_leader_and_of_one_readiness() {
    let almost = REBALANCE_AFTER.saturating_sub(10 * SECOND);
    let (mut cluster, web) = crowded(2, |spec| label(spec, LABEL, "auto"));
    cluster.pass(almost);
    cluster.change_leader();
    cluster.pass(MINUTE);
    set_availability(&mut cluster, "n2", Availability::Drain);
    set_availability(&mut cluster, "n2", Availability::Active);
    cluster.set_clock(3600);
    cluster.pass(almost);
    assert_eq!(cluster.table(&web).len(), 2);
    cluster.pass(25 * SECOND);
    assert_eq!(nodes(&cluster, &web), "n1 n2");
    assert_eq!(actions(&cluster, &web), ["move", "moved"]);
    assert_eq!(cluster.service(&web).rebalance, None);
}

#[test]
fn nothing_is_searched_without_the_label_or_without_a_change() {
    for (value, due) in [(None, None), (Some("auto"), Some(Duration::ZERO))] {
        let (mut cluster, _) = crowded(1, |spec| {
            spec.annotations
                .labels
                .extend(value.map(|it| (LABEL.into(), it.into())));
        });
        let (mut rebalancer, store) = (Rebalancer::default(), &cluster.store);
        rebalancer.observe(store, None, MINUTE);
        assert_eq!(rebalancer.until_search(MINUTE), due);
        let draft = swarm_model::store::Draft::new(store, cluster.now);
        let placements = crate::scheduler::Placements::default();
        assert_eq!(
            rebalancer.search(draft, &placements, MINUTE, &mut cluster.rng),
            None
        );
        rebalancer.observe(store, Some(store.index()), MINUTE);
        assert_eq!(rebalancer.until_search(MINUTE), None);
    }
}

#[test]
fn single_replicas_move_by_the_totals_of_the_nodes_in_which_jobs_do_not_count() {
    let (mut cluster, web) = crowded(1, |_| {});
    let only_n1 = |spec: &mut ServiceSpec| {
        spec.task
            .placement
            .constraints
            .push("node.hostname==n1".into());
    };
    let mut job = service_spec("job", 1);
    job.mode = ServiceMode::GlobalJob;
    only_n1(&mut job);
    cluster.conduct = |task, _| task.desired_state.min(TaskState::Running);
    let job = cluster.create(job).unwrap();
    cluster.run();
    assert_eq!(nodes(&cluster, &job), "n1");
    assert!(planned(&cluster).is_empty());
    let mut db = service_spec("db", 1);
    only_n1(&mut db);
    cluster.create(db).unwrap();
    cluster.run();
    assert_eq!(planned(&cluster), ["web.1 n1 n2"]);
    request(&mut cluster);
    cluster.pass(10 * SECOND);
    assert_eq!(nodes(&cluster, &web), "n2");
}

fn mount(spec: &mut ServiceSpec, kind: MountKind) {
    spec.task.container.mounts.push(Mount {
        target: "/data".into(),
        read_only: true,
        kind,
    });
}

type Change = fn(&mut ServiceSpec);

/// What keeps a service's tasks on their nodes, and the reason that users get.
fn obstacles() -> [(Change, &'static str); 8] {
    [
        (
            |it| it.task.container.labels = [(DEVICES.into(), "/dev/sdb".into())].into(),
            "its tasks have access to devices of their nodes",
        ),
        (|it| it.mode = ServiceMode::Global, "it is a global service"),
        (
            |it| (it.mode, it.endpoint) = (ServiceMode::GlobalJob, None),
            "it is a job",
        ),
        (
            |it| {
                mount(it, MountKind::default());
                it.task.container.mounts[0].read_only = false;
            },
            "its tasks mount a volume",
        ),
        (
            |it| {
                let source = "/srv".into();
                mount(
                    it,
                    MountKind::Bind(BindMount {
                        source,
                        ..BindMount::default()
                    }),
                );
            },
            "its tasks have a bind mount",
        ),
        (
            |it| label(it, WAIT, "1m"),
            "its tasks wait for their nodes (swarm.node.wait)",
        ),
        (
            |it| {
                let publish_mode = PublishMode::Host;
                it.endpoint = Some(publish(&[PortConfig {
                    publish_mode,
                    ..port(0, 80)
                }]));
            },
            "its tasks publish a port in host mode",
        ),
        (
            |it| (it.task.node_network, it.endpoint) = (Some(NodeNetwork::Host), None),
            "its tasks use the host's network",
        ),
    ]
}

#[test]
fn the_plan_says_why_a_service_stays_and_the_label_warns_of_it() {
    for (change, reason) in obstacles() {
        let (cluster, web) = crowded(2, |spec| {
            label(spec, LABEL, "auto");
            change(spec);
        });
        let plan = plan(&cluster);
        assert_eq!(
            (plan.requested(), plan.stays[0].reason.as_str()),
            (Vec::new(), reason)
        );
        let warning = format!("label {LABEL} has no effect on this service: {reason}");
        assert_eq!(
            review::service_warnings(&cluster.service(&web).spec, &[]),
            [warning]
        );
    }
}

#[test]
fn a_task_gets_a_free_generic_resource_of_its_target_or_stays() {
    let gpu = |count| GenericResource::Counted {
        kind: "GPU".into(),
        count,
    };
    let offer = |cluster: &mut Cluster, name, count| {
        cluster.edit_node(name, |node| {
            node.description.as_mut().unwrap().generic_resources = [gpu(count)].into();
        });
    };
    let mut cluster = Cluster::new(&["n1", "n2"]);
    offer(&mut cluster, "n1", 4);
    let mut spec = service_spec("web", 4);
    spec.task.resources.generic_reservations.push(gpu(1));
    let web = cluster.create(spec).unwrap();
    cluster.run();
    let reason = "n2 should get a task, but has insufficient resources";
    assert_eq!(plan(&cluster).stays[0].reason, reason);
    offer(&mut cluster, "n2", 1);
    assert_eq!(planned(&cluster), ["web.4 n1 n2"]);
    request(&mut cluster);
    cluster.pass(20 * SECOND);
    assert_eq!(nodes(&cluster, &web), "n1 n1 n1 n2");
    let last = cluster.service(&web).decisions.last().unwrap();
    assert_eq!(last.message, format!("rebalancing has ended: {reason}"));
}

#[test]
fn a_request_ignores_earlier_failures_on_the_target() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let web = cluster.create(service_spec("web", 10)).unwrap();
    cluster.run();
    let node = id("n2");
    let lost = cluster.store.tasks_of_node(&node);
    for task in lost.map(|it| it.id.clone()).collect::<Vec<_>>() {
        cluster.report(&task, TaskState::Failed, "");
    }
    cluster.pass(10 * SECOND);
    assert_eq!(planned(&cluster).len(), 5);
    request(&mut cluster);
    cluster.pass(30 * SECOND);
    assert_eq!(nodes(&cluster, &web).matches("n2").count(), 5);
}
