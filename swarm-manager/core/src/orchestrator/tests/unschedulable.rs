//! Updates for whose new tasks there is no room.

use swarm_model::types::{GenericResource, PublishMode, ServiceSpec};

use super::*;
use crate::fixtures::{port, publish};

/// Settings with which a node has room for one task.
pub(super) const EXCLUSIVE: [fn(&mut ServiceSpec); 4] = [
    |spec| {
        let mut host = port(80, 80);
        host.publish_mode = PublishMode::Host;
        spec.endpoint = Some(publish(&[host]));
    },
    |spec| spec.task.placement.max_replicas = 1,
    |spec| spec.task.resources.reservations.memory_bytes = 5 << 30,
    |spec| spec.task.resources.generic_reservations = [gpu()].into(),
];

fn gpu() -> GenericResource {
    GenericResource::Counted {
        kind: "gpu".into(),
        count: 1,
    }
}

pub(super) fn exclusive(
    nodes: &[&str],
    mode: ServiceMode,
    order: UpdateOrder,
    setting: fn(&mut ServiceSpec),
) -> (Cluster, ServiceId) {
    let mut cluster = Cluster::new(nodes);
    for name in nodes {
        cluster.edit_node(name, |node| {
            node.description.as_mut().unwrap().generic_resources = [gpu()].into();
        });
    }
    let mut spec = service_spec("web", 0);
    spec.mode = mode;
    spec.update = Some(UpdateConfig {
        order,
        ..UpdateConfig::default()
    });
    spec.endpoint = Some(publish(&[port(8080, 80)]));
    setting(&mut spec);
    let id = cluster.create(spec).unwrap();
    cluster.run();
    (cluster, id)
}

pub(super) fn replicas(replicas: u64) -> ServiceMode {
    ServiceMode::Replicated { replicas }
}

/// The state of the update, and the specifications of the tasks that run.
pub(super) fn outcome(cluster: &Cluster, id: &ServiceId) -> (UpdateState, Vec<u64>) {
    let state = cluster.service(id).update_status.as_ref().unwrap().state;
    let tasks = cluster.running(id).into_iter();
    (state, tasks.map(|task| task.spec_version).collect())
}

#[test]
fn an_update_ends_on_full_nodes_also_with_replicas_too_many() {
    for setting in EXCLUSIVE {
        for order in [UpdateOrder::StartFirst, UpdateOrder::StopFirst] {
            for mode in [replicas(2), replicas(4), ServiceMode::Global] {
                let (mut cluster, id) = exclusive(&["n1", "n2"], mode, order, setting);
                cluster.update(&id, |spec| spec.task.force_update += 1);
                assert!(!cluster.running(&id).is_empty(), "one slot at a time");
                cluster.pass(7 * SECOND);
                let expected = (UpdateState::Completed, [2, 2].into());
                assert_eq!(outcome(&cluster, &id), expected, "{:?}", cluster.table(&id));
            }
        }
    }
}

#[test]
fn start_first_keeps_the_old_task_if_its_end_would_not_help() {
    for setting in EXCLUSIVE {
        let order = UpdateOrder::StartFirst;
        let (mut cluster, id) = exclusive(&["n1", "n2"], replicas(2), order, setting);
        cluster.update(&id, |spec| {
            spec.task.resources.reservations.memory_bytes = 9 << 30;
        });
        cluster.pass(7 * SECOND);
        assert_eq!(
            outcome(&cluster, &id),
            (UpdateState::Updating, [1, 1].into())
        );
    }
}

#[test]
fn start_first_waits_for_the_place_that_the_slot_before_frees() {
    let (nodes, order) = (["n1", "n2", "n3"], UpdateOrder::StartFirst);
    let (mut cluster, id) = exclusive(&nodes, replicas(2), order, EXCLUSIVE[0]);
    cluster.silent.push(self::id("n1"));
    cluster.update(&id, |spec| spec.task.force_update += 1);
    cluster.run();
    let second = &cluster.table(&id)[2..];
    assert_eq!(
        second,
        ["2 n2 running/running v1", "2 - pending/running v2"]
    );
    cluster.silent.clear();
    cluster.pass(7 * SECOND);
    assert_eq!(
        outcome(&cluster, &id),
        (UpdateState::Completed, [2, 2].into())
    );
}

#[test]
fn stop_first_stops_no_task_for_a_specification_that_fits_nowhere() {
    let order = UpdateOrder::StopFirst;
    let (mut cluster, id) = exclusive(&["n1", "n2"], replicas(3), order, EXCLUSIVE[1]);
    let mut settings = cluster.store.cluster().unwrap().clone();
    settings.spec.task_history_retention_limit = 0;
    let (version, settings) = (
        settings.meta.version,
        swarm_model::store::Object::Cluster(settings),
    );
    cluster.commit(swarm_model::store::Transaction::new(cluster.now).put(settings, version));
    cluster.update(&id, |spec| {
        spec.task.resources.reservations.memory_bytes = 9 << 30;
    });
    cluster.pass(7 * SECOND);
    assert_eq!(
        outcome(&cluster, &id),
        (UpdateState::Updating, [1, 1].into())
    );
}
