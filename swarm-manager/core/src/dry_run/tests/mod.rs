//! Plans of single changes. `edits` compares plans with what then happens.

mod edits;
mod omissions;

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    labels::{cron, start, update},
    requests::{
        DeployedFile, DeployedService, Deployment, DeploymentPlan, NewNetwork, RefusedField,
    },
    types::{
        FileKind, FileReference, STACK_LABEL, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
    },
};

use super::{Manager, plan_deployment};
use crate::{
    fixtures::{SeededRandom, attach, file_spec, id, network_spec, port, publish, service_spec},
    testing::Cluster,
    volumes::tests::{World, constrain, database, mount, scale},
};

const JOB: ServiceMode = ServiceMode::ReplicatedJob {
    max_concurrent: 1,
    total_completions: 2,
};

fn manager<'a>(cluster: &Cluster, is_late: &'a dyn Fn() -> bool) -> Manager<'a> {
    Manager {
        author: "admin",
        now: cluster.now,
        check_write: &swarm_model::feature_level::check_write,
        is_late,
    }
}

fn plan_until(
    cluster: &Cluster,
    deployment: &Deployment,
    is_late: &dyn Fn() -> bool,
) -> DeploymentPlan {
    let manager = manager(cluster, is_late);
    plan_deployment(
        &cluster.store,
        deployment,
        manager,
        &mut SeededRandom::new(99),
    )
}

fn of(specs: impl IntoIterator<Item = ServiceSpec>) -> Deployment {
    let rollback = false;
    let services = specs
        .into_iter()
        .map(|spec| DeployedService { spec, rollback });
    Deployment {
        services: services.collect(),
        ..Deployment::default()
    }
}

fn lines(cluster: &Cluster, deployment: &Deployment) -> Vec<String> {
    let plan = plan_until(cluster, deployment, &|| false);
    let refusal = plan
        .refusal
        .map(|it| format!("{}: {}", it.name, it.message));
    let steps = plan.steps.into_iter().flat_map(|it| {
        let head = format!("{:?} {}: {}", it.action, it.name, it.summary);
        let warnings = it.warnings.into_iter().map(|it| format!("! {it}"));
        [head].into_iter().chain(it.details).chain(warnings)
    });
    refusal.into_iter().chain(steps).collect()
}

fn edited(world: &World, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Vec<String> {
    let mut spec = world
        .cluster
        .store
        .service_by_name(name)
        .unwrap()
        .spec
        .clone();
    edit(&mut spec);
    lines(&world.cluster, &of([spec]))
}

fn new_image(spec: &mut ServiceSpec) {
    spec.task.container.image = "nginx:2".into();
}

const GAP: &str = "gap: no task serves until a new one has started";
const IMAGE: &str = "image: nginx:1 -> nginx:2";

#[test]
fn a_host_port_has_a_gap_while_another_replica_serves() {
    use swarm_model::types::{EndpointSpec, PortConfig, PublishMode};
    let (mut world, mut spec) = (World::new(), service_spec("web", 2));
    let port = PortConfig {
        target_port: 80,
        published_port: 8080,
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    };
    spec.endpoint = Some(EndpointSpec {
        ports: [port].into(),
        ..EndpointSpec::default()
    });
    world.create(spec);
    let plan = edited(&world, "web", new_image);
    let gap = "gap: a node's host ports are closed until its new task has started";
    assert_eq!(plan.last().unwrap(), gap, "{plan:?}");
}

#[test]
fn a_rollout_is_counted_whole_with_its_order_and_its_gap() {
    let mut world = World::new();
    world.create(service_spec("web", 3));
    let with = |parallelism, order| {
        edited(&world, "web", |spec| {
            new_image(spec);
            spec.update = Some(UpdateConfig {
                parallelism,
                order,
                delay: Duration::from_hours(1),
                ..UpdateConfig::default()
            });
        })
    };
    let order = |pace| format!("order: web.1, web.2, web.3; {pace}");
    assert_eq!(
        with(2, UpdateOrder::StartFirst),
        [
            "Update web: replaces 3 tasks, start-first",
            IMAGE,
            &order("2 at a time, 1h0m0s apart")
        ]
    );
    let at_once = with(0, UpdateOrder::StopFirst);
    assert_eq!(at_once[0], "Update web: replaces 3 tasks, stop-first");
    assert!(
        at_once[2].ends_with("; all at once") && at_once[3] == GAP,
        "{at_once:?}"
    );
    let smaller = edited(&world, "web", |spec| {
        new_image(spec);
        scale(spec, 1);
    });
    assert_eq!(
        smaller,
        [
            "Update web: replaces 1 task, stop-first, stops 2 tasks",
            IMAGE,
            "replicas: 3 -> 1",
            GAP
        ]
    );
    assert_eq!(edited(&world, "web", |_| {}), ["Keep web: "]);
}

#[test]
fn volumes_decide_order_moves_waits_and_starts_without_data() {
    let elsewhere = |policy| {
        let (world, _) = World::with(database("db", policy));
        edited(&world, "db", |spec| constrain(spec, "n3"))
    };
    let head = "Update db: replaces 1 task, stop-first";
    assert_eq!(
        elsewhere("none"),
        [
            head,
            GAP,
            "! db.1 would start without the data of volume data, which is on n2"
        ]
    );
    for policy in ["", "move"] {
        assert_eq!(
            elsewhere(policy),
            [head, GAP, "volume data moves from n2 to n3"]
        );
    }
    let kept = elsewhere("keep");
    let waits = |it: &String| it.starts_with("! 1 task would wait: volume data is on n2");
    assert!(kept.iter().any(waits), "{kept:?}");

    let (world, _) = World::with(database("db", "keep"));
    let renamed = edited(&world, "db", |spec| {
        spec.task.container.mounts = [mount("rows")].into();
    });
    assert_eq!(
        renamed,
        [
            head,
            "volume at /4: data -> rows",
            GAP,
            "! volume rows has no known data, and replaces volume data, whose data stays on n2"
        ]
    );
    let overlapping = edited(&world, "db", |spec| {
        new_image(spec);
        spec.update.get_or_insert_default().order = UpdateOrder::StartFirst;
    });
    assert_eq!(overlapping[..3], [head, IMAGE, GAP]);
    assert!(
        overlapping[3].starts_with("! updates are stop-first"),
        "{overlapping:?}"
    );
}

#[test]
fn a_path_that_loses_its_volume_and_a_move_without_a_target_get_a_warning_and_a_rename_none() {
    let (world, _) = World::with(database("db", "move"));
    let last = |edit: fn(&mut ServiceSpec)| edited(&world, "db", edit).pop().unwrap();
    let lost = "! /4 would no longer have the data of volume data, which";
    assert_eq!(
        last(|it| it.task.container.mounts.clear()),
        format!("{lost} stays on n2")
    );
    assert_eq!(
        last(|it| it.task.container.mounts[0].target = "/other".into()),
        format!("{lost} is at /other instead")
    );
    let stalled = last(|it| constrain(it, "n9"));
    assert!(stalled.contains("cannot move"), "{stalled}");
    let mut renamed = of([database("db2", "move")]);
    renamed.removed.push("db".into());
    assert_eq!(
        lines(&world.cluster, &renamed),
        [
            "Remove db: stops 1 task",
            "Create db2: starts 1 task",
            "image: nginx:1",
            "volume at /4: data"
        ]
    );
}

#[test]
fn a_plan_names_what_a_new_service_exposes_and_the_data_that_a_removed_one_leaves() {
    let (world, _) = World::with(database("db", "move"));
    let mut web = service_spec("web", 1);
    web.endpoint = Some(publish(&[port(8080, 80)]));
    web.task.container.mounts = [mount("uploads")].into();
    let mut replaced = of([web]);
    replaced.removed.push("db".into());
    assert_eq!(
        lines(&world.cluster, &replaced)[..6],
        [
            "Remove db: stops 1 task",
            "! volume data loses its last mount, and its data stays on n2",
            "Create web: starts 1 task",
            "image: nginx:1",
            "ports: 8080:80/tcp",
            "volume at /7: uploads",
        ]
    );
}

#[test]
fn a_plan_announces_a_trial_and_follows_the_rollout_beyond_it() {
    let mut world = World::new();
    let mut spec = service_spec("web", 3);
    (spec.annotations.labels).insert(update::CANARY.into(), "1:10m".into());
    world.create(spec);
    let plan = edited(&world, "web", new_image);
    assert!(
        plan[0].starts_with("Update web: replaces 3 tasks"),
        "{plan:?}"
    );
    let trial = "trial: 1 canary beside the old tasks, for 10m0s";
    assert!(plan.iter().any(|line| line == trial), "{plan:?}");
}

#[test]
fn jobs_run_again_unless_they_have_a_schedule_and_rollouts_wait_for_them() {
    let (mut migrate, mut backup) = (service_spec("migrate", 1), service_spec("backup", 1));
    (migrate.mode, backup.mode) = (JOB, JOB);
    (backup.annotations.labels).insert(cron::SCHEDULE.into(), "* * * * *".into());
    let mut app = service_spec("app", 1);
    (app.annotations.labels).insert(start::AFTER.into(), "migrate:completed".into());
    let mut world = World::new();
    let mut specs = [migrate, backup, app];
    let (run, image) = ("Run migrate: starts 2 tasks", "image: nginx:1");
    let after = "starts after: migrate:completed";
    assert_eq!(
        lines(&world.cluster, &of(specs.clone())),
        [
            run,
            image,
            "Create backup: runs only on its schedule",
            image,
            "Create app: starts 1 task",
            image,
            after
        ]
    );
    for spec in specs.clone() {
        world.create(spec);
    }
    assert_eq!(
        lines(&world.cluster, &of(specs.clone())),
        [run, "Keep backup: ", "Keep app: "]
    );
    constrain(&mut specs[0], "n9");
    new_image(&mut specs[2]);
    let blocked = lines(&world.cluster, &of(specs.clone()));
    for spec in specs {
        let id = world
            .cluster
            .store
            .service_by_name(&spec.annotations.name)
            .unwrap()
            .id
            .clone();
        world.update(&id, |stored| *stored = spec);
    }
    let scaled = edited(&world, "app", |spec| scale(spec, 2)).pop().unwrap();
    assert!(
        scaled.starts_with("! this change takes effect, but"),
        "{scaled}"
    );
    assert!(
        blocked[1].starts_with("! 1 task would wait: no suitable node"),
        "{blocked:?}"
    );
    assert_eq!(
        blocked[3..],
        [
            "Update app: replaces 1 task",
            IMAGE,
            after,
            "! its rollout would not begin: waiting for migrate to complete"
        ]
    );
}

#[test]
fn services_may_use_new_objects_and_ports_that_others_give_up_and_no_value_is_shown() {
    let mut world = World::new();
    let mut old = service_spec("old", 1);
    old.endpoint = Some(publish(&[port(8080, 80)]));
    world.create(old.clone());
    let mut web = service_spec("web", 1);
    web.task.container.env = ["KEPT=planted", "GONE=planted", "PASSWORD=planted"]
        .map(String::from)
        .into();
    world.create(web.clone());
    web.endpoint = old.endpoint;
    web.task.container.env = ["KEPT=planted", "NEW=planted", "PASSWORD=planted2"]
        .map(String::from)
        .into();
    web.task.networks.push(attach(&id("back")));
    web.task.container.secrets.push(FileReference {
        name: "key".into(),
        target: "key".into(),
        ..FileReference::default()
    });
    let labels = [("traefik.users", "planted"), ("swarm.policy.allow", "none")];
    web.annotations.labels = labels
        .map(|(name, value)| (name.into(), value.into()))
        .into();
    let mut deployment = of([web]);
    deployment.networks.push(NewNetwork {
        id: id("back"),
        spec: network_spec("back"),
    });
    deployment.files.push(DeployedFile {
        kind: FileKind::Secret,
        spec: file_spec("key"),
    });
    let refused = lines(&world.cluster, &deployment);
    assert!(
        refused[0].starts_with("web: port '8080' is already in use by service 'old'"),
        "{refused:?}"
    );
    deployment.removed.push("old".into());
    assert_eq!(
        lines(&world.cluster, &deployment),
        [
            "Remove old: stops 1 task",
            "gives up ports: 8080:80/tcp",
            "Create back: ",
            "Create key: ",
            "Update web: replaces 1 task, stop-first",
            "ports: (unset) -> 8080:80/tcp",
            "environment: +NEW ~PASSWORD -GONE",
            "secrets: +key",
            "networks: +back",
            "label swarm.policy.allow: (unset) -> none",
            "labels: +traefik.users",
            GAP,
        ]
    );
}

#[test]
fn only_a_stacks_own_secret_gets_new_content_which_replaces_its_tasks() {
    for stack in [Some("shop"), None] {
        let mut world = World::new();
        let mut spec = file_spec("key");
        (spec.annotations.labels).extend(stack.map(|it| (STACK_LABEL.into(), it.into())));
        let Cluster {
            store, now, rng, ..
        } = &mut world.cluster;
        let made = crate::control::create_file(store, FileKind::Secret, spec.clone(), *now, rng);
        let (file, transaction) = made.unwrap();
        world.cluster.commit(transaction);
        let mut web = service_spec("web", 1);
        web.task.container.secrets.push(FileReference {
            file,
            name: "key".into(),
            target: "key".into(),
            ..FileReference::default()
        });
        world.create(web.clone());
        let mut deployment = of([web]);
        let kind = FileKind::Secret;
        deployment.files.push(DeployedFile { kind, spec });
        assert_eq!(
            lines(&world.cluster, &deployment),
            ["Keep key: ", "Keep web: "]
        );
        let spec = &mut deployment.files[0].spec;
        spec.data = b"other".to_vec().into();
        (spec.annotations.labels).insert(STACK_LABEL.into(), "shop".into());
        let expected: &[&str] = match stack {
            Some(_) => &[
                "Update key: new content",
                "Update web: replaces 1 task, stop-first",
                "secrets: ~key",
                GAP,
            ],
            None => &[
                "key: secret key exists outside this stack with other content: declare it as external, or give it another name",
            ],
        };
        assert_eq!(lines(&world.cluster, &deployment), expected);
    }
}

#[test]
fn a_plan_names_what_it_undoes_and_the_rollback_that_it_replaces() {
    let mut world = World::new();
    let web = world.create(service_spec("web", 1));
    world.update(&web, |spec| scale(spec, 2));
    let undone = [
        "Update web: replaces no task, stops 1 task",
        "replicas: 2 -> 1",
        "undoes the service's last change, which has scaled it",
    ];
    assert_eq!(edited(&world, "web", |spec| scale(spec, 1)), undone);
    let mut rollback = of([service_spec("web", 7)]);
    rollback.services[0].rollback = true;
    assert_eq!(lines(&world.cluster, &rollback), undone);
    assert_eq!(
        edited(&world, "web", |_| {}),
        [
            "Keep web: ",
            "a rollback would no longer undo its last change"
        ]
    );
}

#[test]
fn a_refusal_names_the_field_of_a_port_in_use_and_of_another_mode() {
    let publishing = |name, published| {
        let mut spec = service_spec(name, 1);
        spec.endpoint = Some(publish(&[port(published, 80)]));
        spec
    };
    let mut world = World::new();
    world.create(publishing("fixed", 8080));
    world.create(publishing("chosen", 0));

    let mut global = service_spec("fixed", 1);
    global.mode = ServiceMode::Global;
    let mut without_image = service_spec("new", 1);
    without_image.task.container.image.clear();

    for (spec, field) in [
        (publishing("new", 8080), Some(RefusedField::Ports)),
        (publishing("new", 30000), Some(RefusedField::Ports)),
        (publishing("new", 2377), Some(RefusedField::Ports)),
        (global, Some(RefusedField::Mode)),
        (without_image, None),
    ] {
        let deployment = Deployment {
            checks_only: true,
            ..of([publishing("chosen", 0), spec])
        };
        let refusal = plan_until(&world.cluster, &deployment, &|| false)
            .refusal
            .unwrap();
        assert_eq!(refusal.field, field, "{refusal:?}");
    }
}
