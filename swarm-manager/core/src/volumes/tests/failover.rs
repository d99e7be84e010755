//! The automatic standby copies of small, quiet volumes, and their promotion.

use swarm_agent_core::volumes::standby::{self, Cleanup, Slot, SlotState};
use swarm_model::{
    labels::volume::STANDBY,
    types::{CycleFault, Generation, NodeState, Watch, WatchState},
};

use super::*;

const FINGERPRINT: u64 = 7;

impl World {
    /// A program on n2, whose volume has a current copy on n1.
    fn with_copy(name: &str) -> (Self, ServiceId) {
        let (mut world, service) = Self::with(program(name, name));
        world.report_watch(WatchState::Quiet, 0);
        assert_eq!(world.complete_cycle(), id("n1"));
        (world, service)
    }

    fn report_fact(&mut self, node: &NodeId, fact: VolumeFact) {
        let report = Report::Volume(VolumeReport::of(self.volume(), fact));
        self.cluster.send_report(node, &report);
    }

    fn report_watch(&mut self, state: WatchState, unchanged_since: u64) {
        let watch = Watch {
            state,
            fingerprint: FINGERPRINT,
            unchanged_since,
        };
        self.report_fact(&self.volume().node.clone(), VolumeFact::Watched(watch));
        self.run();
    }

    /// Returns the target.
    fn complete_cycle(&mut self) -> NodeId {
        let standby = self.volume().standby.clone().unwrap();
        let cycle = standby.running().unwrap();
        self.report_watch(WatchState::Quiet, cycle);

        let generation = Generation {
            id: self.volume().id.clone(),
            cycle,
            group: standby.group,
            frozen_at: self.cluster.now,
            ..Generation::default()
        };
        let disk = self.disks.entry((standby.node.clone(), "data".into()));
        disk.or_default().standby[0] = Some(Slot {
            state: SlotState::Complete,
            generation: generation.clone(),
            ..Slot::default()
        });

        let ended = VolumeFact::CycleEnded {
            cycle,
            error: String::new(),
            fault: CycleFault::Other,
        };
        self.report_fact(&standby.node, VolumeFact::Standby(generation));
        self.report_fact(&standby.node, ended);
        self.run();
        standby.node
    }

    fn lose_for(&mut self, node: &str, seconds: u64) {
        self.cluster.silent.push(id(node));
        self.wait(seconds);
    }
}

#[test]
fn a_current_copy_is_promoted_15_seconds_after_the_last_heartbeat_and_not_before() {
    for name in ["portainer", "traefik"] {
        let (mut world, service) = World::with_copy(name);
        world.lose_for("n2", 13);
        assert_eq!(world.volume().hostname, "n2");

        world.wait(2);
        assert_eq!(world.places(&service), ["n1"]);
        assert_eq!(world.errors(&service), [""]);
        assert!(world.volume().promoted.is_some());
        assert_eq!(world.problem(), None);
    }
}

#[test]
fn a_stale_copy_waits_for_the_operator_unless_it_is_a_proxys() {
    let (mut world, portainer) = World::with_copy("portainer");
    world.report_watch(WatchState::Changing, 0);
    world.lose_for("n2", 60);
    assert_ne!(world.places(&portainer), ["n1"]);
    assert!(
        world
            .problem()
            .unwrap()
            .remedy
            .starts_with("swarm-manager volume adopt data n1 ")
    );

    let (mut world, traefik) = World::with_copy("traefik");
    world.report_watch(WatchState::Changing, 0);
    world.lose_for("n2", 15);
    assert_eq!(world.places(&traefik), ["n1"]);
    let problem = world.problem().unwrap();
    assert!(problem.cause.contains("which n2 keeps"), "{problem:?}");
    assert_eq!(problem.remedy, "swarm-manager volume adopt data n1");

    world.adopt("n1", false).unwrap();
    assert_eq!(world.problem(), None);
}

#[test]
fn a_copy_is_not_current_once_the_agent_has_stopped_and_its_containers_write_on() {
    let (mut world, _) = World::with_copy("portainer");
    world.cluster.silent.push(id("n2"));
    world
        .cluster
        .edit_node("n2", |node| node.status.state = NodeState::Disconnected);

    world.wait(60);
    assert_eq!(world.volume().hostname, "n2");
}

#[test]
fn the_writes_that_a_returning_home_has_beyond_the_copy_are_a_problem() {
    let (mut world, _) = World::with_copy("portainer");
    world.lose_for("n2", 15);
    let volume = world.volume().clone();
    let stamp = world
        .disk("n2")
        .copy
        .as_mut()
        .unwrap()
        .stamp
        .as_mut()
        .unwrap();
    let NodeStep::Write(marked) = node_step(
        &volume,
        &id("n2"),
        &OnDisk {
            copy: Some(LocalCopy {
                stamp: Some(stamp.clone()),
                ..LocalCopy::default()
            }),
            ..OnDisk::default()
        },
    ) else {
        panic!("the copy is marked first");
    };
    *stamp = marked;
    assert_eq!(
        node_step(&volume, &id("n2"), world.disk("n2")),
        NodeStep::Compare(FINGERPRINT)
    );

    world.report_fact(&id("n2"), VolumeFact::Diverged);
    let volume = world.volume().clone();
    assert_eq!(
        node_step(&volume, &id("n2"), world.disk("n2")),
        NodeStep::SetAsideUnused
    );
    assert!(
        world
            .problem()
            .unwrap()
            .cause
            .contains("which n2 keeps in a volume data.aside-")
    );
}

#[test]
fn each_change_is_copied_and_a_volume_at_rest_causes_no_write() {
    let (mut world, _) = World::with_copy("portainer");
    let commits = world.cluster.commits;
    world.wait(30);
    assert_eq!(world.cluster.commits, commits);

    world.report_watch(WatchState::Changing, 0);
    assert_eq!(world.volume().current_copy(), None);
    world.report_watch(WatchState::Quiet, 0);
    assert_eq!(world.complete_cycle(), id("n1"));
    assert!(world.volume().current_copy().is_some());
}

#[test]
fn a_copy_leaves_a_drained_node() {
    let (mut world, _) = World::with_copy("portainer");
    world.set("n1", Availability::Drain);
    world.wait(2);
    assert_eq!(world.complete_cycle(), id("n3"));
}

#[test]
fn a_database_a_pinned_service_and_other_policies_get_no_copy() {
    let mut pinned = program("portainer", "portainer");
    constrain(&mut pinned, "n2");
    let others = ["none", "keep", "move"].map(|policy| database("app", policy));

    for spec in [program("db", "redis-server"), pinned]
        .into_iter()
        .chain(others)
    {
        let mut world = World::new();
        world.create(spec);
        world.report_watch(WatchState::Quiet, 0);
        world.wait(1);
        assert_eq!(world.volume().standby, None);
        assert_eq!(world.problem(), None);
    }
}

#[test]
fn a_copy_is_deleted_with_its_service_with_growth_and_by_a_constraint() {
    let ends: [fn(&mut World, &ServiceId); 3] = [
        |world, service| world.remove(service),
        |world, _| world.report_watch(WatchState::Large, 0),
        |world, service| world.update(service, |spec| constrain(spec, "n2")),
    ];
    for end in ends {
        let (mut world, service) = World::with_copy("portainer");
        end(&mut world, &service);

        let volume = world.volume().clone();
        let step = standby::cleanup(Some(&volume), &id("n1"), &world.disk("n1").standby);
        assert_eq!(step, Some(Cleanup::Delete(0)));

        world.report_fact(&id("n1"), VolumeFact::Standby(Generation::default()));
        world.run();
        assert_eq!(world.volume().standby, None);
    }
}

#[test]
fn a_label_for_a_standby_needs_no_other_and_its_copy_waits_for_the_operator() {
    let (mut world, service) = World::with_copy("portainer");
    world.update(&service, |spec| {
        spec.annotations
            .labels
            .insert(STANDBY.into(), "@hourly".into());
    });
    assert!(!world.volume().is_watched());

    world.lose_for("n2", 60);
    assert_eq!(world.volume().hostname, "n2");
}

#[test]
fn a_volume_that_was_deleted_under_its_task_is_an_error_until_the_advised_restart() {
    let (mut world, db) = World::under_none(database("db", ""));
    let report = VolumeReport::of(world.volume(), VolumeFact::Absent);
    world
        .cluster
        .send_report(&id("n2"), &Report::Volume(report));
    assert!(world.problem().unwrap().is_error);
    assert_eq!(
        world.advice("volume"),
        "swarm-manager service update --force db"
    );

    world.disk("n2").copy = None;
    world.update(&db, |spec| spec.task.force_update += 1);
    assert_eq!(world.advice("volume"), "swarm-manager volume adopt data n2");
    world.adopt("n2", false).unwrap();
    assert_eq!(world.problem(), None);
}
