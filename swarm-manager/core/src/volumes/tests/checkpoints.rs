//! Homes that return from an old disk image.

use swarm_agent_core::volumes::admit;

use super::*;

impl World {
    /// Takes an image of n2's disk, lets the service get a new task, and boots n2 from that image.
    fn put_disk_back(&mut self, service: &ServiceId) {
        let image = self.disk("n2").clone();
        self.update(service, |spec| spec.task.force_update += 1);
        *self.disk("n2") = image;
        self.run();
        self.crash(service);
    }
}

#[test]
fn a_home_that_is_behind_gets_no_task_until_the_advised_adoption() {
    let (mut world, db) = World::with(postgres("db"));
    world.put_disk_back(&db);

    assert_eq!(world.places(&db), NOWHERE);
    let (volume, disk) = (world.volume().clone(), world.disk("n2").clone());
    assert!(admit(&volume, &id("n2"), &disk).is_err());
    assert!(disk.data(&volume).is_err(), "no cycle or backup reads it");
    let problem = world.problem().unwrap();
    assert_eq!(problem.summary, "n2 has an older state of its data");
    assert_eq!(world.advice("volume"), "swarm-manager volume adopt data n2");

    world.adopt("n2", false).unwrap();
    world.wait(10);
    assert_eq!(world.places(&db), ["n2"]);
    assert_eq!(world.problem(), None);
}

#[test]
fn the_newer_disk_ends_the_wait_by_itself() {
    let (mut world, db) = World::with(postgres("db"));
    let image = world.disk("n2").clone();
    world.crash(&db);
    let newer = core::mem::replace(world.disk("n2"), image);
    world.run();
    world.crash(&db);
    assert_eq!(world.places(&db), NOWHERE);

    *world.disk("n2") = newer;
    world.wait(10);
    assert_eq!(world.places(&db), ["n2"]);
    assert_eq!(world.problem(), None);
}

#[test]
fn an_image_from_before_a_shutdown_is_noticed_without_another_task() {
    let (mut world, _) = World::with(postgres("db"));
    let image = world.disk("n2").clone();
    world.cluster.edit_node("n2", |node| {
        node.description.as_mut().unwrap().shutting_down = true;
    });
    world.run();

    *world.disk("n2") = image;
    world.run();
    assert!(world.volume().is_outdated);
}

#[test]
fn a_disk_that_is_ahead_or_has_no_checkpoint_is_accepted() {
    for checkpoint in [Some(u64::MAX), None] {
        let (mut world, db) = World::with(postgres("db"));
        let copy = world.disk("n2").copy.as_mut().unwrap();
        copy.stamp.as_mut().unwrap().checkpoint = checkpoint;

        world.crash(&db);
        assert_eq!(world.places(&db), ["n2"]);
        assert_eq!(world.problem(), None);
    }
}

#[test]
fn proxies_and_the_policy_none_start_with_what_the_disk_has() {
    for spec in [program("db", "traefik"), database("db", "none")] {
        let (mut world, db) = World::with(spec);
        world.put_disk_back(&db);
        assert_eq!(world.places(&db), ["n2"]);
    }
}

#[test]
fn checkpoints_follow_a_move_and_cause_no_write_at_rest() {
    let (mut world, db) = World::with(postgres("db"));
    world.set("n2", Availability::Drain);
    world.crash(&db);
    assert_eq!(world.places(&db), ["n1"]);
    assert_eq!(
        world.volume().confirmed_checkpoint,
        world.volume().checkpoint
    );

    let commits = world.cluster.commits;
    world.wait(120);
    assert_eq!(world.cluster.commits, commits);
}
