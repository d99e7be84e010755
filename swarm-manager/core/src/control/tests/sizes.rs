//! Specifications beyond the limits.

use alloc::{boxed::Box, vec, vec::Vec};

use swarm_model::{error::ControlError, limits::max_tasks, types::Labels};

use super::*;

fn update(cluster: &Cluster, id: &ServiceId, spec: ServiceSpec) -> Result<(), ControlError> {
    let version = cluster.service(id).meta.version;
    update_service(
        &cluster.store,
        id,
        version,
        spec,
        false,
        "admin",
        cluster.now,
    )
    .map(drop)
}

fn job(max_concurrent: u64, total_completions: u64) -> ServiceMode {
    ServiceMode::ReplicatedJob {
        max_concurrent,
        total_completions,
    }
}

fn texts(text: &str, count: usize) -> Vec<String> {
    vec![text.to_string(); count]
}

fn label(bytes: usize) -> Labels {
    [("text".into(), "x".repeat(bytes))].into()
}

type Edit = fn(&mut ServiceSpec);

const BEYOND: [(Edit, &str); 10] = [
    (
        |spec| spec.mode = ServiceMode::Replicated { replicas: u64::MAX },
        "too many replicas: 18446744073709551615, the limit is 100000",
    ),
    (
        |spec| spec.mode = job(100_001, 1),
        "too many concurrent tasks: 100001, the limit is 100000",
    ),
    (
        |spec| spec.mode = job(1, 100_001),
        "too many completions: 100001, the limit is 100000",
    ),
    (
        |spec| spec.task.container.env = texts("A=1", 10_001),
        "the limit is 10000",
    ),
    (
        |spec| spec.task.placement.constraints = texts("node.id!=x", 1001),
        "the limit is 1000",
    ),
    (
        |spec| spec.task.placement.spread = texts("node.labels.a", 65),
        "the limit is 64",
    ),
    (
        |spec| spec.annotations.labels = label(1 << 20),
        "the limit is 1048576",
    ),
    (
        |spec| {
            spec.annotations.labels = label(100_000);
            spec.mode = ServiceMode::Replicated { replicas: 6000 };
        },
        "the tasks of a service may take 512 MiB",
    ),
    (
        |spec| {
            let megabyte = format!("A={{{{$x := \"x\"}}}}{}", "{{$x = print $x $x}}".repeat(20));
            spec.task.container.env = texts(&megabyte, 100);
        },
        "the limit is 16 MiB of text",
    ),
    (
        |spec| {
            let (separator, items) = ("x".repeat(100_000), " 1".repeat(1000));
            spec.task.container.hostname = format!("{{{{join \"{separator}\"{items}}}}}");
        },
        "the limit is 16 MiB",
    ),
];

#[test]
fn a_service_beyond_a_limit_is_refused_with_the_limit() {
    let mut cluster = Cluster::new(&["n1"]);
    let id = cluster.create(service_spec("web", 0)).unwrap();
    for (edit, end) in BEYOND {
        let mut spec = service_spec("web", 1);
        edit(&mut spec);
        let (code, message) = refusal(&mut cluster, spec.clone());
        assert_eq!(code, Code::InvalidArgument);
        assert!(message.ends_with(end), "{message}");
        assert_eq!(update(&cluster, &id, spec).unwrap_err().message, message);
    }
    assert_eq!(update(&cluster, &id, service_spec("web", 100_000)), Ok(()));
}

#[test]
fn a_stored_service_beyond_the_limits_can_shrink_but_not_grow() {
    let mut cluster = Cluster::new(&["n1"]);
    let id = cluster.create(service_spec("web", 0)).unwrap();
    let scaled = |replicas| {
        let mut spec = service_spec("web", replicas);
        spec.annotations.labels = label(2 << 20);
        spec
    };
    let mut service = cluster.service(&id).clone();
    service.spec = scaled(1_000_000_000);
    let version = service.meta.version;
    cluster.commit(Transaction::new(cluster.now).put(Object::Service(Box::new(service)), version));
    for (replicas, is_accepted) in [(0, true), (200_000, true), (1_000_000_001, false)] {
        assert_eq!(update(&cluster, &id, scaled(replicas)).is_ok(), is_accepted);
    }
    cluster.settle();
    assert_eq!(cluster.table(&id).len() as u64, max_tasks(&scaled(0)));
    cluster.update(&id, |spec| *spec = service_spec("web", 1));
    let (store, version) = (&cluster.store, cluster.service(&id).meta.version);
    let back = update_service(
        store,
        &id,
        version,
        ServiceSpec::default(),
        true,
        "admin",
        cluster.now,
    );
    assert!(back.unwrap_err().message.starts_with("too many replicas"));
}

#[test]
fn other_objects_have_limits_too() {
    let mut cluster = Cluster::new(&["n1"]);
    let (store, now) = (&cluster.store, cluster.now);
    let mut network = network_spec("app");
    network.annotations.labels = label(300_000);
    let network = create_network(store, network, now, &mut cluster.rng).map(drop);
    let mut node = store.node(&id("n1")).unwrap().clone();
    node.spec.annotations.labels = label(300_000);
    let node = update_node(
        store,
        &node.id,
        node.meta.version,
        node.spec,
        &BTreeSet::new(),
        now,
    );
    for refused in [network, node.map(drop)] {
        assert!(
            refused
                .unwrap_err()
                .message
                .ends_with("the limit is 262144")
        );
    }
    let mut settings = store.cluster().unwrap().clone();
    settings.spec.task_history_retention_limit = 10_001;
    let update = ClusterUpdate {
        version: settings.meta.version,
        spec: settings.spec,
        rotate: TokenRotation::default(),
        root: RootChange::Keep,
    };
    let refused = update_cluster(store, update, now, &mut cluster.rng).unwrap_err();
    assert_eq!(
        refused.message,
        "too many tasks in the history: 10001, the limit is 10000"
    );
}
