use core::time::Duration;

use swarm_model::{
    requests::VolumeChange,
    store::Draft,
    types::{Availability, ManagerStatus, MovePhase, NodeState, ServiceMode, VolumeData},
    volumes::{VolumeFact, VolumeReport},
};

use crate::{
    control,
    fixtures::{id, service_spec},
    leader::Report,
    scheduler::Placements,
    volumes::tests::{World, consenting, constrain, database, mount, scale},
};

const PHASES: [MovePhase; 4] = [
    MovePhase::Checking,
    MovePhase::Copying,
    MovePhase::Sealing,
    MovePhase::Final,
];

fn to(node: &str) -> VolumeChange {
    VolumeChange::Move(node.into())
}

fn seal(world: &mut World, node: &str) -> Option<u64> {
    Some(world.disk(node).copy.as_ref()?.stamp.as_ref()?.sealed)
}

#[test]
fn a_drain_copies_while_the_task_runs_and_the_old_copy_goes_after_a_day() {
    let (mut world, db) = World::with(database("db", "move"));
    world.stalls_in = Some(MovePhase::Copying);
    world.set("n2", Availability::Drain);
    assert_eq!(world.places(&db), ["n2"]);
    assert_eq!(world.errors(&db), ["volume data is moving to n1"]);
    world.stalls_in = None;
    world.run();
    assert_eq!(world.places(&db), ["n1"]);
    assert_eq!(world.errors(&db), [""]);
    assert_eq!(seal(&mut world, "n2"), Some(world.volume().arrived));

    world.lose("n1");
    world.cluster.set_clock(25 * 3600);
    world.run();
    assert!(seal(&mut world, "n2").is_some(), "it may be the only copy");
    world.cluster.register("n1");
    world.run();
    assert_eq!(world.disk("n2").copy, None);
    assert_eq!(world.volume().old_copies, []);
}

#[test]
fn an_old_copy_that_the_operator_has_removed_is_not_advised_for_a_lost_home() {
    let (mut world, _) = World::with(database("db", "move"));
    world.change(&to("n1")).unwrap();
    world.disk("n2").copy = None;
    world.run();

    world.lose("n1");
    let remedy = world.problem().unwrap().remedy;
    assert!(remedy.contains("adopt --empty data"), "{remedy}");
}

#[test]
fn volumes_and_services_that_mounts_connect_move_together_under_any_policy() {
    for policy in ["", "keep", "move"] {
        let mut spec = database("db", policy);
        spec.task.container.mounts.push(mount("wal"));
        let (mut world, db) = World::with(spec);
        let mut spec = service_spec("archiver", 1);
        spec.task.container.mounts = [mount("wal"), mount("archive")].into();
        let archiver = world.create(consenting(spec));
        for node in ["n3", "n2"] {
            world.change(&to(node)).unwrap();
            assert_eq!([world.places(&db), world.places(&archiver)], [[node]; 2]);
            for volume in world.cluster.store.volumes() {
                assert_eq!(
                    (volume.hostname.as_str(), volume.data),
                    (node, VolumeData::Present)
                );
            }
        }
    }
}

#[test]
fn a_new_constraint_moves_the_data_before_the_task_is_updated() {
    let (mut world, db) = World::with(database("db", "move"));
    world.stalls_in = Some(MovePhase::Copying);
    world.update(&db, |spec| constrain(spec, "n3"));
    assert_eq!(world.places(&db), ["n2"]);
    world.stalls_in = None;
    world.run();
    assert_eq!(world.places(&db), ["n3"]);
}

#[test]
fn a_cancelled_move_leaves_the_service_running_on_the_drained_node() {
    for phase in PHASES {
        let (mut world, db) = World::with(database("db", "move"));
        world.stalls_in = Some(phase);
        world.set("n2", Availability::Drain);
        assert_eq!(world.volume().phase(), Some(phase));
        world.change(&VolumeChange::Cancel).unwrap();
        world.stalls_in = None;
        world.wait(30);
        assert_eq!(world.places(&db), ["n2"], "{phase:?}");
        assert_eq!(seal(&mut world, "n2"), Some(0));
        let reason = "volume data: the move to n1 was aborted: it was cancelled";
        assert_eq!(world.errors(&db), [reason]);
    }
}

#[test]
fn a_drain_goes_on_after_the_loss_of_the_source_the_target_or_the_leader() {
    for phase in PHASES {
        for (lost, home) in [("n2", "n3"), ("n1", "n3"), ("", "n1")] {
            let (mut world, db) = World::with(database("db", "move"));
            world.stalls_in = Some(phase);
            world.set("n2", Availability::Drain);
            if lost.is_empty() {
                world.cluster.change_leader();
            } else {
                world.lose(lost);
                assert_eq!(world.volume().hostname, "n2");
                world.cluster.register(lost);
            }
            world.stalls_in = None;
            world.wait(30);
            assert_eq!(world.places(&db), [home], "{phase:?} {lost}");
        }
    }
}

#[test]
fn a_synced_move_waits_for_its_target_past_the_deadline_without_a_timer_that_is_due() {
    let (mut world, _) = World::with(database("db", "keep"));
    world.stalls_in = Some(MovePhase::Final);
    world.change(&to("n3")).unwrap();
    world
        .cluster
        .edit_node("n3", |node| node.status.state = NodeState::Disconnected);
    let synced = VolumeReport::of(world.volume(), VolumeFact::Synced);
    world
        .cluster
        .send_report(&id("n3"), &Report::Volume(synced));

    let later = world.cluster.now + Duration::from_mins(2);
    let mut draft = Draft::new(&world.cluster.store, later);
    let wake = super::drive(&mut draft, &Placements::default(), core::iter::empty());
    assert_eq!(wake, None);
    assert_eq!(
        draft.volume("data").unwrap().phase(),
        Some(MovePhase::Final)
    );
}

#[test]
fn a_full_disk_or_a_long_downtime_aborts_with_the_reason() {
    let full = VolumeFact::Failed("no space left".into());
    let slow = VolumeFact::Copied(Duration::from_secs(90));
    let cases = [
        (Some(full), None, "n3: no space left"),
        (
            Some(slow),
            None,
            "the last pass would take 90.0s, and swarm.volume.max-downtime allows 60s",
        ),
        (
            None,
            Some(MovePhase::Final),
            "the last pass took longer than swarm.volume.max-downtime allows",
        ),
    ];
    for (pass, stalls_in, reason) in cases {
        let (mut world, db) = World::with(database("db", "keep"));
        (world.pass, world.stalls_in) = (pass, stalls_in);
        world.change(&to("n3")).unwrap();
        world.wait(62);
        let message = alloc::format!("the move to n3 was aborted: {reason}");
        assert_eq!(world.volume().message, message);
        assert_eq!(world.places(&db), ["n2"]);
    }
}

#[test]
fn a_move_is_refused_where_the_tasks_could_not_follow() {
    let (mut world, db) = World::with(database("db", "move"));
    world.set("n1", Availability::Pause);
    world.update(&db, |spec| {
        spec.task.placement.constraints = ["node.hostname!=n3".into()].into();
    });
    let refusal = |world: &mut World, node| world.change(&to(node)).unwrap_err().message;
    assert_eq!(
        refusal(&mut world, "n1"),
        "cannot move volume data: n1 is paused"
    );
    world.set("n2", Availability::Drain);
    let stuck = "volume data: cannot move: no suitable node (n1 is paused; n3 does not meet the constraints)";
    assert_eq!(world.errors(&db), [stuck]);
    let mut spec = database("agent", "");
    spec.mode = ServiceMode::Global;
    world.create(spec);
    let global = "cannot move volume data: the global service agent mounts volume data";
    assert_eq!(refusal(&mut world, "n3"), global);
}

#[test]
fn only_the_target_reads_the_volume_and_the_last_pass_needs_the_seal() {
    let (mut world, _) = World::with(database("db", "keep"));
    world.stalls_in = Some(MovePhase::Copying);
    world.change(&to("n3")).unwrap();
    let epoch = world.volume().epoch;
    let source = |caller, epoch, is_last| {
        control::volume_source(&world.cluster.store, &id(caller), "data", epoch, is_last).ok()
    };
    assert_eq!(source("n3", epoch, false), Some(id("n2")));
    let refused = [
        ("n1", epoch, false),
        ("n3", epoch - 1, false),
        ("n3", epoch, true),
    ];
    assert_eq!(
        refused.map(|it| source(it.0, it.1, it.2)),
        [None, None, None]
    );
}

#[test]
fn a_seal_that_a_rebuilt_swarm_does_not_know_blocks_until_a_copy_is_adopted() {
    let (mut world, db) = World::with(database("db", "keep"));
    world.stalls_in = Some(MovePhase::Final);
    world.change(&to("n3")).unwrap();
    let manager = ManagerStatus::new(1, "10.0.0.1:2377".parse().unwrap());
    let (store, now) = (&world.cluster.store, world.cluster.now);
    let rebuilt = control::force_new_cluster(store, &id("n1"), manager, now).unwrap();
    world.cluster.commit(rebuilt);
    world.run();
    let volume = world.volume().clone();
    assert!(volume.message.contains("choose the current copy"));
    assert!(swarm_agent_core::volumes::admit(&volume, &id("n2"), world.disk("n2")).is_err());
    world.adopt("n2", false).unwrap();
    assert_eq!(world.places(&db), ["n2"]);
}

#[test]
fn the_volume_of_a_slot_without_a_task_goes_to_no_node_that_the_constraints_exclude() {
    let mut world = World::new();
    let mut spec = database("db", "move");
    spec.task.container.mounts = [mount("data-{{.Task.Slot}}")].into();
    spec.task.placement.constraints = ["node.hostname!=n3".into()].into();
    scale(&mut spec, 2);
    let db = world.create(spec);
    world.update(&db, |spec| scale(spec, 1));

    let cluster = &mut world.cluster;
    let (store, now, rng) = (&cluster.store, cluster.now, &mut cluster.rng);
    let refusal = control::change_volume(store, "data-2", &to("n3"), now, rng).unwrap_err();
    assert_eq!(
        refusal.message,
        "cannot move volume data-2: n3 does not meet the constraints"
    );
}
