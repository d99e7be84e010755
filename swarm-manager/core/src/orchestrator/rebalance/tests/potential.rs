//! Rebalancing comes to rest, in random swarms. The potential is computed here from the tasks.

use alloc::collections::BTreeMap;

use proptest::{collection::vec, prelude::*};
use swarm_model::types::UpdateConfig;

use super::*;

const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
/// The gigabytes of each node.
const MEMORY: usize = 8;
const KEYS: [&str; 2] = ["zone", "rack"];

/// A node's zone and rack, and whether it was away when the services were created.
type Place = ([u8; 2], bool);
/// The node of each task, for each service.
type Layout = Vec<Vec<usize>>;

#[derive(Clone, Debug)]
struct Shape {
    replicas: u64,
    preferences: usize,
    max_replicas: usize,
    gigabytes: usize,
    /// The node that a constraint excludes.
    not_on: usize,
}

fn shapes() -> impl Strategy<Value = Vec<Shape>> {
    let values = (1..6u64, 0..3usize, 3..7usize, 0..2usize, 1..10usize);
    let shape = values.prop_map(
        |(replicas, preferences, max_replicas, gigabytes, not_on)| Shape {
            replicas,
            preferences,
            max_replicas,
            gigabytes,
            not_on,
        },
    );
    vec(shape, 1..5)
}

fn swarm(places: &[Place], shapes: &[Shape]) -> (Cluster, Vec<ServiceId>) {
    let names = &NAMES[..places.len()];
    let mut cluster = Cluster::new(names);
    for (name, (values, is_away)) in names.iter().zip(places) {
        cluster.edit_node(name, |node| {
            let labels = KEYS.iter().zip(values);
            let labels = labels.map(|(key, value)| (String::from(*key), format!("{value}")));
            node.spec.annotations.labels.extend(labels);
            if *is_away && *name != "n1" {
                node.spec.availability = Availability::Pause;
            }
        });
    }
    let mut services = Vec::new();
    for (number, shape) in shapes.iter().enumerate() {
        let mut spec = service_spec(&format!("s{number}"), shape.replicas);
        let placement = &mut spec.task.placement;
        let keys = KEYS.iter().take(shape.preferences);
        placement.spread = keys.map(|key| format!("node.labels.{key}")).collect();
        placement.max_replicas = shape.max_replicas.try_into().unwrap();
        placement
            .constraints
            .push(format!("node.hostname!=n{}", shape.not_on + 1));
        spec.task.resources.reservations.memory_bytes = (shape.gigabytes << 30).try_into().unwrap();
        // So that one move ends in each step of the clock.
        let monitor = Duration::from_millis(500);
        spec.update = Some(UpdateConfig {
            monitor,
            ..UpdateConfig::default()
        });
        services.push(cluster.create(spec).unwrap());
    }
    for name in names {
        set_availability(&mut cluster, name, Availability::Active);
    }
    cluster.run();
    (cluster, services)
}

/// Where the tasks run that have their slots.
fn layout(cluster: &Cluster, services: &[ServiceId]) -> Layout {
    let of_service = |service| {
        let tasks = cluster.running(service).into_iter();
        let tasks = tasks.filter(|task| !cluster.service(service).is_on_trial(task));
        tasks
            .map(|task| NAMES.iter().position(|name| task.node == id(name)).unwrap())
            .collect()
    };
    services.iter().map(of_service).collect()
}

fn squares<K: Ord>(keys: impl Iterator<Item = K>) -> u64 {
    let mut counts = BTreeMap::<K, u64>::new();
    for key in keys {
        *counts.entry(key).or_default() += 1;
    }
    counts.values().map(|count| count * count).sum()
}

fn potential(places: &[Place], shapes: &[Shape], layout: &[Vec<usize>]) -> Vec<u64> {
    let mut numbers = Vec::new();
    for (shape, nodes) in shapes.iter().zip(layout) {
        for depth in 1..=shape.preferences {
            numbers.push(squares(nodes.iter().map(|node| &places[*node].0[..depth])));
        }
        numbers.push(squares(nodes.iter()));
    }
    numbers.push(squares(layout.iter().flatten()));
    numbers
}

fn is_allowed(shapes: &[Shape], layout: &[Vec<usize>]) -> bool {
    (0..NAMES.len()).all(|node| {
        let counts = layout
            .iter()
            .map(|nodes| nodes.iter().filter(|it| **it == node).count());
        let mut counts = shapes.iter().zip(counts);
        counts
            .clone()
            .map(|(shape, count)| shape.gigabytes * count)
            .sum::<usize>()
            <= MEMORY
            && counts
                .all(|(it, count)| count <= it.max_replicas && (count == 0 || node != it.not_on))
    })
}

/// Every layout that differs in one task.
fn neighbours(layout: &[Vec<usize>], nodes: usize) -> Vec<Layout> {
    let mut all = Vec::new();
    for (service, tasks) in layout.iter().enumerate() {
        for (task, node) in (0..tasks.len()).flat_map(|it| (0..nodes).map(move |node| (it, node))) {
            let mut other = layout.to_vec();
            other[service][task] = node;
            all.push(other);
        }
    }
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_move_lowers_the_potential_and_the_planned_ones_end_in_a_minimum(
        places in vec(([0..2u8, 0..2u8], any::<bool>()), 2..6),
        shapes in shapes(),
    ) {
        let (mut cluster, services) = swarm(&places, &shapes);
        prop_assume!(cluster.store.tasks().all(|task| task.status.state == TaskState::Running));
        let mut now = layout(&cluster, &services);
        let moves = plan(&cluster).moves;
        request(&mut cluster);
        for planned in moves {
            let moving = cluster.store.services().filter(|it| it.task_move().is_some());
            prop_assert_eq!(moving.count(), 1);
            let found = cluster.service(&planned.service).task_move().unwrap();
            prop_assert_eq!((&found.from, &found.to), (&id(&planned.from), &id(&planned.to)));
            cluster.pass(Duration::from_millis(500));
            let next = layout(&cluster, &services);
            prop_assert!(next.iter().map(Vec::len).eq(now.iter().map(Vec::len)));
            prop_assert!(is_allowed(&shapes, &next));
            prop_assert!(potential(&places, &shapes, &next) < potential(&places, &shapes, &now));
            now = next;
        }
        prop_assert!(cluster.store.services().all(|it| it.rebalance.is_none()));
        let reached = potential(&places, &shapes, &now);
        for other in neighbours(&now, places.len()) {
            let is_better = potential(&places, &shapes, &other) < reached;
            prop_assert!(!(is_better && is_allowed(&shapes, &other)), "{:?}", other);
        }
    }
}
