use alloc::string::{String, ToString as _};

use swarm_agent_core::volumes::standby::{Slot, SlotState};
use swarm_model::{
    assignments,
    id::ServiceId,
    labels::volume::STANDBY,
    limits::highest_plausible_epoch,
    requests::VolumeChange,
    store::Draft,
    types::{Availability, CycleFault, Generation, MovePhase, OtherCopy, ServiceSpec, Standby},
    volumes::{VolumeFact, VolumeReport},
};

use crate::{
    control::{Observations, change_volume, findings},
    dispatch::assignments_for,
    fixtures::id,
    leader::Report,
    volumes::tests::{World, constrain, database, mount},
};

fn labelled(policy: &str, schedule: &str) -> ServiceSpec {
    let mut spec = database("db", policy);
    spec.annotations
        .labels
        .insert(STANDBY.into(), schedule.into());
    spec
}

impl World {
    /// The home is n2, and n1 has a copy.
    fn with_standby() -> (Self, ServiceId) {
        let (mut world, db) = Self::with(labelled("keep", "@yearly"));
        assert_eq!(world.end_cycle(""), "n1");
        (world, db)
    }

    fn standby(&self) -> Standby {
        self.volume().standby.clone().unwrap()
    }

    /// Returns the target.
    fn end_cycle(&mut self, error: &str) -> String {
        self.end_with(error, CycleFault::Other)
    }

    /// The remedy that `status` advises for the volume.
    fn remedy(&self) -> Option<String> {
        let found = findings(
            &self.cluster.store,
            &Observations::default(),
            self.cluster.now,
        );
        let mut problems = found.problems.into_iter();
        problems
            .find(|it| it.object == "volume")
            .map(|it| it.remedy)
    }

    fn end_with(&mut self, error: &str, fault: CycleFault) -> String {
        let (volume, standby) = (self.volume().clone(), self.standby());
        let (cycle, target) = (
            standby.running().unwrap(),
            standby.node.as_str()[..2].to_string(),
        );
        let generation = Generation {
            id: volume.id.clone(),
            cycle,
            group: standby.group,
            frozen_at: self.cluster.now,
            ..Generation::default()
        };
        let copy = error
            .is_empty()
            .then(|| VolumeFact::Standby(generation.clone()));
        self.disk(&target).standby[0] = Some(Slot {
            state: SlotState::Complete,
            generation,
            ..Slot::default()
        });
        for fact in copy.into_iter().chain([VolumeFact::CycleEnded {
            cycle,
            error: error.into(),
            fault,
        }]) {
            self.cluster.send_report(
                &standby.node,
                &Report::Volume(VolumeReport::of(&volume, fact)),
            );
        }
        self.run();
        target
    }

    /// n1 reports a copy of this cycle, or none for 0. The agents do not run.
    fn claim_copy(&mut self, cycle: u64) {
        let copy = Generation {
            cycle,
            ..self.standby().copy.unwrap_or_default()
        };
        let report = VolumeReport::of(self.volume(), VolumeFact::Standby(copy));
        self.cluster.send_report(&id("n1"), &Report::Volume(report));
    }

    fn sync(&mut self) {
        self.change(&VolumeChange::Sync { is_forced: false })
            .unwrap();
    }
}

#[test]
fn a_label_that_cannot_work_is_refused_or_says_why() {
    for (policy, schedule, reason) in [
        ("none", "@hourly", "needs the label swarm.volume.policy"),
        ("keep", "true", "is not a schedule"),
        ("keep", "@every 10s", "at most once a minute"),
        ("keep", "0 0 30 2 *", "never"),
    ] {
        let refusal = World::new()
            .cluster
            .create(labelled(policy, schedule))
            .unwrap_err();
        assert!(refusal.message.contains(reason), "{refusal}");
    }
    let (mut world, mut spec) = (World::new(), labelled("keep", "@hourly"));
    constrain(&mut spec, "n2");
    let db = world.create(spec);
    assert_eq!(world.places(&db), ["n2"]);
    assert!(world.standby().obstacle.starts_with("no suitable node"));
}

#[test]
fn cycles_follow_the_schedule_and_back_off_after_failures() {
    let (mut world, db) = World::with_standby();
    world.wait(60);
    assert_eq!(world.standby().running(), None);
    world.update(&db, |it| {
        drop(
            it.annotations
                .labels
                .insert(STANDBY.into(), "* * * * *".into()),
        );
    });
    for pause in [5, 30] {
        world.end_cycle("it broke off");
        world.wait(pause - 1);
        assert_eq!(world.standby().running(), None);
        world.wait(1);
    }
    assert_eq!(world.end_cycle(""), "n1");
    assert_eq!(world.standby().message(), "");
}

#[test]
fn a_task_waits_for_its_lost_home_until_the_operator_promotes_the_copy() {
    let (mut world, db) = World::with_standby();
    world.sync();
    world.lose("n2");
    assert_eq!(world.standby().running(), None);
    let said = world.errors(&db).concat();
    assert!(
        said.contains("copy on n1 is 30s old") && said.contains("`volume adopt data n1`"),
        "{said}"
    );
    let (node, copy) = ("n1".into(), world.standby().copy.unwrap());
    world.change(&VolumeChange::Promote { node, copy }).unwrap();
    assert_eq!(world.places(&db), ["n1"]);
    assert_eq!(world.end_cycle(""), "n3");
    world.cluster.silent.clear();
    world.cluster.register("n2");
    world.run();
    assert_eq!(world.disk("n2").copy, None, "it is set aside");
}

#[test]
fn no_promotion_is_advised_that_the_homes_return_would_not_stop() {
    let (mut world, _) = World::with_standby();
    world.lose("n2");
    assert!(world.remedy().unwrap().contains("volume adopt data n1"));
    let mut volume = world.volume().clone();
    volume.other_copies.push(OtherCopy {
        node: id("n1"),
        has_data: true,
        ..OtherCopy::default()
    });
    let mut draft = Draft::new(&world.cluster.store, world.cluster.now);
    draft.put_volume(volume);
    let change = draft.into_transaction();
    world.cluster.commit(change);
    let remedy = world.remedy().unwrap();
    assert!(!remedy.contains("--force"), "{remedy}");
}

#[test]
fn no_promotion_is_advised_of_a_copy_on_the_lost_home() {
    let (mut world, _) = World::with_standby();
    world.change(&VolumeChange::Move("n1".into())).unwrap();
    assert_eq!(world.standby().copy_node, world.volume().node);

    world.lose("n1");
    assert_eq!(
        world.remedy().unwrap(),
        "swarm-manager volume adopt data n2   # if the data on n1 is gone"
    );
}

#[test]
fn a_copy_stays_until_a_new_target_has_one_and_outlives_its_service() {
    let (mut world, db) = World::with_standby();
    let first = world.standby().copy_node;
    world.set("n1", Availability::Drain);
    assert_eq!(world.standby().copy_node, first);
    assert_eq!(world.end_cycle(""), "n3");
    assert_eq!(world.standby().former, [first]);
    world.remove(&db);
    assert!(world.standby().copy.is_some());
    world.create(database("db", "keep"));
    assert_eq!(world.volume().standby, None);
}

#[test]
fn a_move_cancels_a_cycle_and_a_move_to_the_standby_gets_another() {
    let (mut world, _) = World::with_standby();
    world.sync();
    world.change(&VolumeChange::Move("n1".into())).unwrap();
    world.wait(5);
    assert_eq!(world.volume().hostname, "n1");
    assert_eq!(world.end_cycle(""), "n3");
}

#[test]
fn the_targets_of_cycles_and_moves_get_the_current_credentials_of_the_same_registry() {
    let sent_to = |world: &World, node: &str| {
        let assigned = assignments_for(&world.cluster.store, &id(node));
        let info = assignments::volumes(&assigned).next().unwrap();
        info.tasks[0].spec.container.registry_auth.clone()
    };
    let (mut world, db) = World::with_standby();
    world.update(&db, |it| it.task.container.registry_auth = "renewed".into());
    world.sync();
    assert_eq!(sent_to(&world, "n1"), "renewed");
    world.stalls_in = Some(MovePhase::Copying);
    world.change(&VolumeChange::Move("n3".into())).unwrap();
    assert_eq!(sent_to(&world, "n3"), "renewed");
    world.cluster.update(&db, |it| {
        it.task.container.image = "other.example/db".into();
    });
    assert_eq!(sent_to(&world, "n3"), "");
}

#[test]
fn a_standby_leaves_a_full_node_at_once_and_tries_full_nodes_in_turn() {
    let (mut world, _) = World::with_standby();
    world.sync();
    for node in ["n1", "n3"] {
        assert_eq!(world.end_with("no room", CycleFault::TargetFull), node);
    }
    for (pause, node) in [(30, "n1"), (180, "n3")] {
        assert_eq!(world.standby().running(), None);
        world.wait(pause);
        assert_eq!(world.end_with("no room", CycleFault::TargetFull), node);
    }
    assert_eq!(world.standby().copy_node, id("n1"));
    for _ in 0..2 {
        world.sync();
        assert_eq!(world.end_cycle(""), "n1");
    }
}

#[test]
fn a_standby_outlasts_a_reboot_of_its_node_and_leaves_after_five_minutes() {
    let (mut world, _) = World::with_standby();
    world.lose("n1");
    world.wait(200);
    world.cluster.silent.clear();
    world.cluster.register("n1");
    world.run();
    assert_eq!((world.standby().running(), world.remedy()), (None, None));
    world.lose("n1");
    world.wait(360);
    assert_eq!(world.end_cycle(""), "n3");
    assert_eq!(world.remedy(), None);
}

#[test]
fn a_standby_on_a_drained_node_is_a_problem_until_another_node_takes_it() {
    let (mut world, _) = World::with_standby();
    world.set("n3", Availability::Pause);
    world.set("n1", Availability::Drain);
    assert_eq!(world.standby().running(), None);
    assert!(world.remedy().unwrap().ends_with("active n1"));
    world.set("n3", Availability::Active);
    assert_eq!(world.end_cycle(""), "n3");
    assert_eq!(world.remedy(), None);
}

#[test]
fn status_advises_a_forced_cycle_only_for_a_source_that_looks_wiped() {
    let (mut world, _) = World::with_standby();
    for (fault, command) in [
        (CycleFault::SourceWiped, "sync --force data"),
        (CycleFault::Other, "sync data"),
    ] {
        world.sync();
        assert_eq!(world.end_with("it has failed", fault), "n1");
        assert!(world.remedy().unwrap().contains(command));
    }
}

#[test]
fn a_reported_cycle_counts_up_to_a_day_beyond_the_clock() {
    let (mut world, _) = World::with_standby();
    let (known, highest) = (
        world.standby().cycle,
        highest_plausible_epoch(world.cluster.now),
    );
    // The leader of a restored swarm has not begun the last one.
    for (claimed, stored) in [
        (u64::MAX, known),
        (highest + 1000, known),
        (highest, highest),
    ] {
        world.claim_copy(claimed);
        assert_eq!(world.standby().copy.unwrap().cycle, stored);
    }
    world.sync();
    assert!(world.standby().running().is_some());
}

#[test]
fn cycles_go_on_after_an_earlier_leader_has_stored_the_last_number() {
    let (mut world, _) = World::with_standby();
    let mut volume = world.volume().clone();
    let standby = volume.standby.as_mut().unwrap();
    (standby.cycle, standby.ended) = (u64::MAX, u64::MAX);
    standby.copy.as_mut().unwrap().cycle = u64::MAX;
    let mut draft = Draft::new(&world.cluster.store, world.cluster.now);
    draft.put_volume(volume);
    let change = draft.into_transaction();
    world.cluster.commit(change);
    world.wait(1);
    for _ in 0..2 {
        world.sync();
        assert_eq!(world.end_cycle(""), "n1");
        assert!(world.standby().cycle < highest_plausible_epoch(world.cluster.now));
    }
}

#[test]
fn a_target_that_withdraws_its_copy_gets_the_next_cycle_after_a_pause_or_by_a_sync() {
    let withdraw = |world: &mut World| {
        world.disk("n1").standby[0] = None;
        world.claim_copy(0);
        world.wait(1);
        assert_eq!(
            (world.standby().copy, world.standby().running()),
            (None, None)
        );
    };
    let (mut world, _) = World::with_standby();
    world.sync();
    world.end_cycle("");
    withdraw(&mut world);
    world.wait(30);
    assert_eq!(world.end_cycle(""), "n1");
    withdraw(&mut world);
    world.sync();
    assert_eq!(world.end_cycle(""), "n1");
}

#[test]
fn the_targets_of_cycles_and_moves_get_the_image_of_a_task_and_no_environment() {
    let mut spec = labelled("keep", "@yearly");
    spec.task.container.env.push("PASSWORD=hunter2".into());
    spec.task.container.args.push("--password=hunter2".into());
    spec.annotations
        .labels
        .insert("password".into(), "hunter2".into());
    let (mut world, _) = World::with(spec);
    let check = |world: &World, node: &str| {
        let assigned = assignments_for(&world.cluster.store, &id(node));
        let info = assignments::volumes(&assigned).next().unwrap();
        let task = &info.tasks[0];
        assert_eq!(
            (&*task.name(), &*task.spec.container.image),
            ("db.1", "nginx:1")
        );
        assert!(!alloc::format!("{info:?}").contains("hunter2"), "{info:?}");
    };
    check(&world, "n1");
    world.stalls_in = Some(MovePhase::Copying);
    world.change(&VolumeChange::Move("n3".into())).unwrap();
    check(&world, "n3");
}

#[test]
fn a_promotion_takes_the_volumes_of_its_group_and_no_other_that_the_node_names() {
    let mut spec = labelled("keep", "@yearly");
    spec.task.container.mounts.push(mount("wal"));
    let (mut world, _) = World::with(spec);
    let mut other = database("other", "keep");
    other.task.container.mounts = [mount("private")].into();
    constrain(&mut other, "n3");
    world.create(other);
    let promote = |group: &[&str]| {
        let copy = Generation {
            cycle: 1,
            group: group.iter().copied().map(String::from).collect(),
            ..Generation::default()
        };
        let node = "n1".into();
        VolumeChange::Promote { node, copy }
    };
    assert!(world.change(&promote(&["private"])).is_err());
    let (change, cluster) = (promote(&["data", "private", "wal"]), &mut world.cluster);
    let promoted = change_volume(
        &cluster.store,
        "data",
        &change,
        cluster.now,
        &mut cluster.rng,
    );
    cluster.commit(promoted.unwrap());
    let home = |name: &str| cluster.store.volume(name).unwrap().hostname.clone();
    assert_eq!(["data", "wal", "private"].map(home), ["n1", "n1", "n3"]);
}
