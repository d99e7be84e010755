//! A leader that reconciles only dirty slots decides like one that reconciles all.

use alloc::vec::Vec;
use core::time::Duration;

use proptest::prelude::*;
use swarm_model::{
    id::ServiceId,
    store::{Capacity, Draft},
    types::{Availability, FailureAction, ServiceMode, Task, TaskState, UpdateConfig, UpdateOrder},
};

use crate::{
    fixtures::{id, port, publish, service_spec},
    testing::{Cluster, healthy},
};

const NODES: [&str; 4] = ["n1", "n2", "n3", "n4"];

fn settings(number: u8) -> UpdateConfig {
    let choice = |among: u8, from: u8| number / from % among;
    UpdateConfig {
        parallelism: choice(3, 1).into(),
        delay: Duration::from_secs(choice(2, 3).into()),
        order: [UpdateOrder::StopFirst, UpdateOrder::StartFirst][usize::from(choice(2, 6))],
        failure_action: [
            FailureAction::Pause,
            FailureAction::Continue,
            FailureAction::Rollback,
        ][usize::from(choice(3, 12))],
        max_failure_ratio_ppm: u32::from(choice(2, 36)) * 400_000,
        ..UpdateConfig::default()
    }
}

fn happen(cluster: &mut Cluster, service: &ServiceId, (kind, number): (u8, u8)) {
    let node = NODES[usize::from(number % 4)];
    match kind {
        0 => cluster.update(service, |spec| {
            if let ServiceMode::Replicated { replicas } = &mut spec.mode {
                *replicas = (number % 9).into();
            }
        }),
        1 => cluster.update(service, |spec| {
            spec.task.force_update += 1;
            spec.update = Some(settings(number));
        }),
        2 | 3 => {
            let tasks: Vec<&Task> = cluster
                .store
                .tasks_of_node(&id(node))
                .filter(|task| task.is_wanted())
                .collect();
            if let Some(task) = tasks.first().map(|task| task.id.clone()) {
                cluster.report(&task, TaskState::Failed, "exit");
            }
        }
        4 => cluster.silent.push(id(node)),
        5 => cluster.register(node),
        6 => cluster.edit_node(node, |node| {
            node.spec.availability = [
                Availability::Active,
                Availability::Drain,
                Availability::Pause,
            ][usize::from(number % 3)];
        }),
        8 => cluster.edit_node(node, |node| {
            node.spec
                .annotations
                .labels
                .extend([("closed".into(), alloc::format!("{}", number % 3))]);
        }),
        7 if number % 2 == 0 => cluster.conduct = healthy,
        7 => cluster.conduct = |task, _now| task.status.state,
        _ => cluster.pass(Duration::from_secs((number % 7).into())),
    }
    cluster.run();
}

proptest! {
    #[test]
    fn dirty_slots_lead_to_the_same_decisions_as_all_slots(
        is_global: bool,
        events in prop::collection::vec((0..12u8, any::<u8>()), 1..30),
    ) {
        let mut spec = service_spec("web", 6);
        spec.endpoint = Some(publish(&[port(80, 80)]));
        spec.task.placement.constraints = ["node.labels.closed!=1".into()].into();
        if is_global {
            spec.mode = ServiceMode::Global;
        }
        let [mut one, mut other] = [false, true].map(|is_forgetful| Cluster { is_forgetful, ..Cluster::new(&NODES) });
        let service = one.create(spec.clone()).unwrap();
        other.create(spec).unwrap();
        for event in events {
            happen(&mut one, &service, event);
            happen(&mut other, &service, event);
            prop_assert_eq!(one.table(&service), other.table(&service));
            prop_assert!(one.store == other.store);
        }
    }
}

#[test]
fn an_update_examines_few_slots_of_a_large_service() {
    let mut cluster = Cluster::new(&NODES);
    let service = cluster.create(service_spec("web", 200)).unwrap();
    cluster.run();
    cluster.update(&service, |spec| {
        spec.task.force_update += 1;
        spec.update = Some(UpdateConfig {
            delay: Duration::from_secs(1),
            ..UpdateConfig::default()
        });
    });
    cluster.pass(Duration::from_secs(20));
    let stored = cluster.store.service(&service).unwrap();
    let tracker = cluster.leader.tracker.get_mut(&service).unwrap();
    let part = tracker.part(stored);
    assert_eq!((part.keys.len(), tracker.stable().len()), (2, 198));
}

#[test]
fn a_large_service_grows_without_examining_its_stable_slots() {
    let mut cluster = Cluster::new(&NODES);
    let service = cluster.create(service_spec("web", 40)).unwrap();
    cluster.run();
    cluster.set_capacity(Capacity {
        objects: 5,
        ..Capacity::default()
    });
    let mut stored = cluster.service(&service).clone();
    stored.spec.mode = ServiceMode::Replicated { replicas: 60 };
    let mut draft = Draft::new(&cluster.store, cluster.now);
    draft.put_service(stored.clone());
    cluster.commit(draft.into_transaction());
    for _ in 0..2 {
        let transaction = cluster.propose().unwrap();
        cluster.commit(transaction);
        let tracker = cluster.leader.tracker.get_mut(&service).unwrap();
        assert!(tracker.part(&stored).keys.len() <= 10);
        assert_eq!(tracker.stable().len(), 40);
    }
    cluster.run();
    let tasks = cluster.store.tasks_of_service(&service);
    let mut slots: Vec<u64> = tasks.map(|task| task.slot).collect();
    slots.sort_unstable();
    assert_eq!(slots, (1..=60).collect::<Vec<_>>());
}
