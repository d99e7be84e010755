//! Feature levels, in a cluster with a leader.

use alloc::vec::Vec;

use swarm_model::{
    assignments::AssignmentKey,
    feature_level::*,
    store::{Object, Store, Transaction},
    types::{FeatureLevel, FileKind, NodeState, Task},
};

use crate::{
    dispatch::assignments_for,
    fixtures::{id, service_spec},
    leader::Leader,
    testing::Cluster as World,
};

const PREVIOUS: FeatureLevel = FeatureLevel(CURRENT.0 - 1);

fn world(level: FeatureLevel) -> World {
    let mut world = World::new(&["n1"]);
    let mut cluster = world.store.cluster().unwrap().clone();
    let version = cluster.meta.version;
    cluster.feature_level = level;
    world.commit(Transaction::new(world.now).put(Object::Cluster(cluster), version));
    world
}

#[test]
fn the_level_rises_once_every_member_reads_a_higher_one() {
    let later = FeatureLevel(CURRENT.0 + 1);
    for (from, members, to) in [
        (FIRST, &[Some(CURRENT)][..], Some(CURRENT)),
        (FIRST, &[Some(CURRENT), Some(FIRST)], None),
        (FIRST, &[Some(CURRENT), None], None), // it has not replied to this leader yet
        (FIRST, &[Some(later), Some(CURRENT)], Some(CURRENT)),
        (FIRST, &[Some(later), Some(later)], Some(CURRENT)), // this leader does not know more
        (CURRENT, &[Some(CURRENT)], None),
        (CURRENT, &[Some(FIRST)], None), // it never falls
        (FIRST, &[], None),
    ] {
        let mut world = world(from);
        let raised = raise(&world.store, members.iter().copied(), world.now);
        assert_eq!(raised.is_some(), to.is_some(), "{from:?} {members:?}");
        world.commit(raised.unwrap_or_default());
        assert_eq!(of(&world.store), to.unwrap_or(from));
    }
}

#[test]
fn the_refusal_of_an_older_manager_names_the_version_it_needs() {
    let world = world(CURRENT);
    assert_eq!(check_join(&world.store, CURRENT), Ok(()));
    assert_eq!(check_join(&world.store, from_wire(CURRENT.0 + 1)), Ok(()));
    let refused = check_join(&world.store, from_wire(0)).unwrap_err().message;
    assert!(
        refused.contains("Install version 0.7.0 on this host"),
        "{refused}"
    );
}

#[test]
fn a_state_of_a_later_release_is_not_read() {
    assert_eq!(check_state(&Store::new()), Ok(()));
    assert_eq!(check_state(&world(CURRENT).store), Ok(()));
    let level = FeatureLevel(CURRENT.0 + 1);
    assert_eq!(check_state(&world(level).store), Err(TooNew { level }));
}

#[test]
fn a_new_feature_waits_for_every_manager_and_for_every_node_that_is_up() {
    let check = |world: &World| {
        check_all(&world.store, "a feature", CURRENT).map_err(|error| error.message)
    };
    let refusal = "a feature cannot be used yet: it needs version 0.7.0 on every manager, and some managers of this swarm are older";
    assert_eq!(check(&world(PREVIOUS)), Err(refusal.into()));

    let mut world = world(CURRENT);
    assert_eq!(check(&world), Ok(()));

    world.edit_node("n1", |node| {
        node.description.as_mut().unwrap().feature_level = PREVIOUS;
    });
    let refusal =
        "a feature cannot be used yet: it needs version 0.7.0 on every node, and n1 is older";
    assert_eq!(check(&world), Err(refusal.into()));

    world.edit_node("n1", |node| node.status.state = NodeState::Down);
    assert_eq!(check(&world), Ok(()));
}

/// The store has the description of a node's last session, which may be of any release.
#[test]
fn a_node_with_an_old_stored_description_keeps_its_tasks_and_their_secrets() {
    for level in FIRST.0..CURRENT.0 {
        let mut world = World::new(&["n1", "n2"]);
        let secret = world.create_file(FileKind::Secret, "key");
        let file = AssignmentKey::File(secret.file.clone());
        let mut spec = service_spec("web", 2);
        spec.task.container.secrets.push(secret);
        let web = world.create(spec).unwrap();
        world.run();
        let running =
            |world: &World| -> Vec<Task> { world.running(&web).into_iter().cloned().collect() };
        let before = running(&world);

        world.edit_node("n2", |node| {
            node.description.as_mut().unwrap().feature_level = FeatureLevel(level);
        });
        world.silent.push(id("n2"));
        world.leader = Leader::new(world.uptime, None);
        world.register("n1");
        world.run();

        assert_eq!(running(&world), before, "level {level}");
        let assigned = assignments_for(&world.store, &id("n2"));
        assert!(assigned.contains_key(&file), "level {level}");
    }
}

#[test]
fn a_new_cluster_has_the_level_of_its_release() {
    assert_eq!(of(&World::new(&["n1"]).store), CURRENT);
    assert_eq!(swarm_model::types::Cluster::default().feature_level, FIRST);
}
