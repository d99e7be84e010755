//! Members of a cluster that share a node. A member is a replica with a volume of its own, which
//! keeps it on its node until the operator moves it.

use alloc::{collections::BTreeMap, format, vec::Vec};

use swarm_model::{
    id::NodeId,
    requests::{Advice, Problem, ProblemKind, node_argument},
    store::{Draft, Store},
    time::Timestamp,
    types::{Service, Task, Volume},
    volumes::{followed, mounted, prototype},
};

use crate::{
    scheduler::Placements,
    volumes::{
        hostname,
        moves::{Group, slots},
    },
};

/// Reports the first member that a move would take to a node without one.
pub(super) fn problem(store: &Store, service: &Service, now: Timestamp) -> Option<Problem> {
    let has_members = mounted(&prototype(service, 1))
        .iter()
        .any(|it| it.is_per_slot);
    if !has_members || service.spec.mode.is_job() {
        return None;
    }
    let draft = Draft::new(store, now);
    let mut homes: BTreeMap<&NodeId, Vec<&Volume>> = BTreeMap::new();
    for slot in slots(&draft, service) {
        let mut mounts = followed(&draft, &slot).into_iter();
        let (own, _) = mounts.find(|(it, _)| it.is_per_slot && it.is_writable)?;
        if let Some(volume) = store.volume(&own.name) {
            let home = volume.moving.as_ref().map_or(&volume.node, |it| &it.target);
            homes.entry(home).or_default().push(volume);
        }
    }
    store
        .nodes()
        .find(|it| it.accepts_tasks() && !homes.contains_key(&it.id))?;
    homes
        .values()
        .filter(|it| it.len() > 1)
        .find_map(|volumes| {
            let volume = volumes.last().filter(|it| it.moving.is_none())?;
            let target = best_node(&draft, service, volume).filter(|it| !homes.contains_key(it))?;
            let node = node_argument(store, store.node(&target)?);
            let (home, target) = (&volume.hostname, hostname(&draft, &target));
            let subject = [
                "service",
                service.id.as_str(),
                &service.spec.annotations.name,
            ];
            let summary = format!(
                "{} of its members are on {home}, and {target} has none",
                volumes.len()
            );
            let problem = Problem::new(ProblemKind::MembersTogether, subject, summary)
                .because(format!(
                    "each stays with its volume, and they fail together with {home}"
                ))
                .then(Advice::new(
                    "swarm-manager volume move {} {}",
                    [&volume.name, node],
                ));
            Some(problem)
        })
}

/// The node on which the scheduler would place the volume's member, if that can move without the
/// others. A placement preference may choose the present home.
fn best_node(draft: &Draft<'_>, service: &Service, volume: &Volume) -> Option<NodeId> {
    let group = Group::of(draft, volume)
        .ok()
        .filter(|it| it.is_reachable(draft))?;
    if group
        .tasks
        .iter()
        .filter(|it| it.service == service.id)
        .count()
        != 1
    {
        return None;
    }
    let moves = |task: &Task| {
        group
            .tasks
            .iter()
            .any(|it| it.service == task.service && it.slot == task.slot)
    };
    let mut placements = Placements::default();
    for task in draft.base().tasks().filter(|it| !moves(it)) {
        placements.account(task);
    }
    let mut nodes = group.targets(draft, &placements).ok()?;
    nodes.extend(draft.node(&volume.node));
    group.best_of(draft, &placements, &nodes)
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use swarm_model::{
        id::ServiceId,
        requests::VolumeChange,
        types::{
            Availability::{Active, Drain, Pause},
            MovePhase, ServiceSpec,
        },
    };

    use super::*;
    use crate::{
        control::change_volume,
        fixtures::service_spec,
        testing::Cluster,
        volumes::tests::{World, consenting, constrain, database, mount, scale},
    };

    const OWN: &str = "db-{{.Task.Slot}}";

    fn replicas(count: u64, policy: &str, volumes: &[&str]) -> ServiceSpec {
        let mut spec = database("db", policy);
        spec.task.container.mounts = volumes.iter().copied().map(mount).collect();
        scale(&mut spec, count);
        spec
    }

    /// Four nodes, of which n4 is the busiest. The service has started without those in `paused`.
    fn started(spec: ServiceSpec, paused: &[&str]) -> (World, ServiceId) {
        let (mut world, mut load) = (World::new(), service_spec("load", 5));
        world.cluster = Cluster::new(&["n1", "n2", "n3", "n4"]);
        constrain(&mut load, "n4");
        world.create(load);
        for node in paused {
            world.set(node, Pause);
        }
        let db = world.create(spec);
        for node in paused {
            world.set(node, Active);
        }
        (world, db)
    }

    fn remedy(world: &World, db: &ServiceId) -> Option<String> {
        let store = &world.cluster.store;
        problem(store, store.service(db).unwrap(), world.cluster.now).map(|it| it.remedy)
    }

    #[test]
    fn drains_keep_members_apart_also_while_another_member_is_moving() {
        for (count, paused, drained, expected) in [
            (3, &[][..], &["n3"][..], &["n1", "n2", "n4"][..]),
            (2, &[], &["n1", "n2"], &["n3", "n4"]),
            (2, &["n2", "n3", "n4"], &["n2", "n1"], &["n3", "n4"]),
        ] {
            let (mut world, db) = started(replicas(count, "move", &[OWN]), paused);
            world.stalls_in = Some(MovePhase::Copying);
            for node in drained {
                world.set(node, Drain);
            }
            world.stalls_in = None;
            world.wait(10);
            assert_eq!(world.places(&db), expected, "{drained:?}");
        }
    }

    #[test]
    fn members_on_one_node_are_a_problem_that_the_advised_move_ends() {
        for policy in ["", "keep", "move"] {
            let (mut world, db) = started(replicas(3, policy, &[OWN]), &["n3", "n4"]);
            assert_eq!(
                remedy(&world, &db).unwrap(),
                "swarm-manager volume move db-3 n3"
            );
            let Cluster {
                store, now, rng, ..
            } = &mut world.cluster;
            let begun = change_volume(store, "db-3", &VolumeChange::Move("n3".into()), *now, rng);
            world.cluster.commit(begun.unwrap());
            assert_eq!(remedy(&world, &db), None);
            world.wait(10);
            assert_eq!(world.places(&db), ["n1", "n2", "n3"]);
            assert_eq!(remedy(&world, &db), None);
        }
    }

    #[test]
    fn replicas_that_are_no_members_or_cannot_part_are_no_problem() {
        let mut pinned = replicas(2, "move", &[OWN]);
        constrain(&mut pinned, "n1");
        for spec in [
            replicas(2, "", &[]),
            replicas(2, "", &["uploads"]),
            replicas(2, "cache", &[OWN]),
            consenting(replicas(2, "move", &["uploads"])),
            consenting(replicas(2, "move", &[OWN, "uploads"])),
            pinned,
        ] {
            let (world, db) = started(spec, &["n2", "n3", "n4"]);
            assert_eq!(world.places(&db), ["n1", "n1"]);
            assert_eq!(remedy(&world, &db), None);
        }
    }

    #[test]
    fn members_that_a_placement_preference_puts_together_are_no_problem() {
        let mut spec = replicas(0, "move", &[OWN]);
        spec.task.placement.spread = ["node.labels.zone".into()].into();
        let (mut world, db) = started(spec, &[]);
        world.cluster.edit_node("n1", |it| {
            it.spec.annotations.labels.insert("zone".into(), "a".into());
        });
        world.update(&db, |it| scale(it, 4));
        assert_eq!(world.places(&db), ["n2", "n1", "n3", "n1"]);
        assert_eq!(remedy(&world, &db), None);
    }
}
