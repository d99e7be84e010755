//! The sizes of objects, in a cluster with a leader.

use swarm_model::store::{Object, Store, size_of};

use crate::testing::Cluster;

fn sizes(store: &Store) -> alloc::vec::Vec<(usize, usize)> {
    let written = |object: &Object| serde_json::to_vec(object).unwrap().len();
    let objects = store.objects();
    objects
        .map(|object| (size_of(&object), written(&object)))
        .collect()
}

/// The estimate is close to the size of the JSON encoding for objects of every kind.
#[test]
fn the_estimate_is_close_to_the_encoded_size() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let network = cluster.create_network("app");
    let mut spec = crate::fixtures::service_spec("web", 2);
    spec.task.networks = [crate::fixtures::attach(&network)].into();
    spec.task.container.env = ["x".repeat(10_000)].into();
    cluster.create(spec).unwrap();
    cluster.run();
    for (counted, written) in sizes(&cluster.store) {
        assert!(counted > written / 4, "{counted} of {written}");
        assert!(
            counted < written.saturating_mul(2),
            "{counted} of {written}"
        );
    }
}
