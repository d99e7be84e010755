//! Plans that end early: each says why, still counts the tasks, and refuses nothing for that reason.

use alloc::vec::Vec;
use core::{cell::Cell, time::Duration};

use swarm_model::{
    labels::start,
    requests::{Deployment, DeploymentPlan, NewNetwork, Omission, PlanKind},
    store::{Object, Store},
    types::{Network, ServiceSpec},
};

use super::{JOB, manager, new_image, of, plan_until};
use crate::{
    dry_run::{plan::plan_in, world::World},
    fixtures::{SeededRandom, attach, id, network_spec, port, publish, service_spec},
    testing::Cluster,
    volumes::tests::constrain,
};

/// A cluster in which the service `web` runs.
fn with_web(replicas: u64) -> Cluster {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    cluster.create(service_spec("web", replicas)).unwrap();
    cluster.settle();
    cluster
}

fn updated_web(replicas: u64) -> ServiceSpec {
    let mut spec = service_spec("web", replicas);
    new_image(&mut spec);
    spec
}

/// Asserts that the plan has ended for `reason`, with these numbers of replaced, started and
/// stopped tasks in its only step.
#[track_caller]
fn assert_counted(plan: &DeploymentPlan, reason: Omission, counts: [u64; 3]) {
    assert_eq!(plan.omission, Some(reason), "{plan:?}");
    assert!(plan.omits_placement && plan.refusal.is_none(), "{plan:?}");

    let [step] = plan.steps.as_slice() else {
        panic!("{plan:?}");
    };
    assert_eq!([step.replaced, step.started, step.stopped], counts);
    assert!(step.warnings.is_empty(), "{plan:?}");
}

#[test]
fn a_rollout_that_is_too_large_or_too_slow_is_counted_without_placement() {
    let cluster = with_web(30);

    let large = plan_until(&cluster, &of([updated_web(10_001)]), &|| false);
    assert_counted(&large, Omission::TooLarge, [30, 9971, 0]);

    let steps = Cell::new(0);
    let is_late = || steps.replace(steps.get() + 1) > 20;
    let slow = plan_until(&cluster, &of([updated_web(30)]), &is_late);
    assert_counted(&slow, Omission::Deadline, [30, 0, 0]);
}

#[test]
fn a_plan_whose_timers_do_not_end_says_so() {
    let cluster = with_web(5);
    let mut spec = updated_web(5);
    spec.update.get_or_insert_default().parallelism = 1;
    spec.update.get_or_insert_default().delay = Duration::from_mins(1);
    let deployment = of([spec]);

    let whole = plan_until(&cluster, &deployment, &|| false);
    assert_eq!(whole.note(), None);

    let mut rng = SeededRandom::new(99);
    let mut world = World::new(&cluster.store, cluster.now, &mut rng, &|| false);
    world.max_timers = 2;
    let plan = plan_in(
        world,
        &cluster.store,
        &deployment,
        manager(&cluster, &|| false),
    );
    assert_counted(&plan, Omission::NoRest, [5, 0, 0]);
}

#[test]
fn a_plan_whose_leader_is_refused_by_the_store_says_so() {
    // The store is damaged: two networks have one name, so the allocator cannot write them.
    let mut cluster = with_web(3);
    let twins = ["one", "other"].map(|twin| {
        Object::Network(Network {
            id: id(twin),
            spec: network_spec("twin"),
            ..Network::default()
        })
    });
    let objects = cluster.store.objects().chain(twins).collect();
    cluster.store = Store::from((cluster.store.index(), objects));

    // A new network makes the leader look at all of them.
    let mut deployment = of([updated_web(6)]);
    deployment.networks.push(NewNetwork {
        id: id("back"),
        spec: network_spec("back"),
    });
    let mut plan = plan_until(&cluster, &deployment, &|| false);

    plan.steps.retain(|step| step.kind == PlanKind::Service);
    assert_counted(&plan, Omission::Refused, [3, 3, 0]);
}

#[test]
fn only_the_services_on_a_plugins_network_are_planned_without_placement() {
    let mut spec = network_spec("lan");
    spec.ipam_driver = "pools".into();
    let mut attached = service_spec("attached", 1);
    attached.task.networks.push(attach(&id("lan")));
    let mut homeless = service_spec("homeless", 1);
    constrain(&mut homeless, "n9");
    let mut deployment = of([attached, homeless]);
    deployment.networks.push(NewNetwork {
        id: id("lan"),
        spec,
    });

    let plan = plan_until(&with_web(1), &deployment, &|| false);

    assert_eq!(plan.omission, Some(Omission::NeedsPlugin), "{plan:?}");
    let warnings: Vec<usize> = plan.steps.iter().map(|step| step.warnings.len()).collect();
    assert_eq!(warnings, [0, 0, 1], "{plan:?}");
    assert_eq!(
        plan.note().unwrap(),
        "a dry run calls no network plugin, so the plan omits placement for services that need one: \
         order, gaps, waiting tasks and moves of volumes"
    );
}

#[test]
fn a_plan_that_ends_early_refuses_a_port_only_if_its_holder_keeps_it() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut holder = service_spec("holder", 1);
    holder.endpoint = Some(publish(&[port(8080, 80)]));
    cluster.create(holder.clone()).unwrap();
    cluster.settle();

    // The holder's rollout waits for a job, and until then it has its old ports.
    let mut job = service_spec("job", 1);
    job.mode = JOB;
    new_image(&mut holder);
    (holder.annotations.labels).insert(start::AFTER.into(), "job:completed".into());
    let mut taker = service_spec("taker", 1);
    taker.endpoint = holder.endpoint.clone();

    for (checks_only, omission) in [(true, None), (false, Some(Omission::Deadline))] {
        let late_plan = |holder: &ServiceSpec| {
            let deployment = Deployment {
                checks_only,
                ..of([job.clone(), holder.clone(), taker.clone()])
            };
            plan_until(&cluster, &deployment, &|| true)
        };

        let mut giver = holder.clone();
        giver.endpoint = None;
        let given = late_plan(&giver);
        assert_eq!(given.refusal, None);
        assert_eq!(given.omission, omission);

        assert_eq!(late_plan(&holder).refusal.unwrap().name, "taker");
    }
}

#[test]
fn the_plan_of_a_leader_that_names_no_reason_has_a_note() {
    let plan = DeploymentPlan {
        omits_placement: true,
        ..DeploymentPlan::default()
    };

    assert_eq!(
        plan.note().unwrap(),
        "the rollouts are too large to be followed, so the plan omits placement: \
         order, gaps, waiting tasks and moves of volumes"
    );
}
