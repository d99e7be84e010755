//! Where tasks with devices or `privileged` run.

use swarm_model::{
    devices::{DEVICES, PRIVILEGED, exclusive},
    types::{Controller, DeviceOffer, GenericResource, NodeDescription, Outcome, ServiceSpec},
};

use super::*;

const FUSE: &str = "/dev/fuse";
const GPU: &str = "example.com/gpu=0";

fn describe(cluster: &mut Cluster, node: &str, edit: impl FnOnce(&mut NodeDescription)) {
    cluster.edit_node(node, |node| edit(node.description.as_mut().unwrap()));
    cluster.run();
}

fn offer(cluster: &mut Cluster, node: &str, allowed: &[&str], missing: &[&str]) {
    let list = |names: &[&str]| names.iter().copied().map(String::from).collect();
    let offer = DeviceOffer {
        privileged: false,
        allowed: list(allowed),
        missing: list(missing),
    };
    describe(cluster, node, |it| it.devices = offer);
}

fn label(spec: &mut ServiceSpec, name: &str, value: &str) {
    let labels = &mut spec.task.container.labels;
    labels.insert(name.into(), value.into());
}

fn labelled(name: &str, value: &str) -> ServiceSpec {
    let mut spec = service_spec("web", 2);
    label(&mut spec, name, value);
    spec
}

fn nodes(cluster: &Cluster, service: &ServiceId) -> Vec<NodeId> {
    let tasks = cluster.running(service).into_iter();
    tasks.map(|task| task.node.clone()).collect()
}

fn reason(cluster: &Cluster, service: &ServiceId) -> String {
    let mut tasks = cluster.store.tasks_of_service(service);
    let waiting = tasks.find(|it| it.is_wanted() && it.status.state == TaskState::Pending);
    waiting.unwrap().status.err.clone()
}

#[test]
fn a_task_waits_for_a_node_that_allows_and_has_its_device() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    offer(&mut cluster, "n2", &[FUSE], &[FUSE]);
    let web = cluster.create(labelled(DEVICES, FUSE)).unwrap();
    assert_eq!(
        reason(&cluster, &web),
        "no suitable node (device not allowed on 1 node; missing device on 1 node)"
    );
    offer(&mut cluster, "n2", &[FUSE], &[]);
    assert_eq!(nodes(&cluster, &web), [id::<NodeId>("n2"), id("n2")]);
    offer(&mut cluster, "n2", &[], &[]);
    assert_eq!(nodes(&cluster, &web).len(), 2, "running tasks stay");
}

#[test]
fn a_privileged_task_waits_for_a_node_that_allows_it() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let web = cluster.create(labelled(PRIVILEGED, "true")).unwrap();
    let text = "no suitable node (privileged tasks not allowed on 2 nodes)";
    assert_eq!(reason(&cluster, &web), text);
    describe(&mut cluster, "n2", |it| it.devices.privileged = true);
    assert_eq!(nodes(&cluster, &web), [id::<NodeId>("n2"), id("n2")]);
}

#[test]
fn a_global_service_skips_the_nodes_without_its_device_and_says_so() {
    let mut cluster = Cluster::new(&["n1", "n2"]);
    let mut spec = service_spec("web", 0);
    spec.mode = ServiceMode::Global;
    let web = cluster.create(spec).unwrap();
    let says = |cluster: &Cluster| {
        let latest = cluster.service(&web).latest_decision(Controller::Devices);
        latest.map(|it| (it.outcome, it.message.clone()))
    };
    offer(&mut cluster, "n2", &[FUSE], &[]);
    assert_eq!((nodes(&cluster, &web).len(), says(&cluster)), (2, None));

    cluster.update(&web, |spec| label(spec, DEVICES, FUSE));
    cluster.pass(7 * SECOND);
    assert_eq!(nodes(&cluster, &web), [id::<NodeId>("n2")]);
    let skips = "skips n1 (device not allowed)";
    assert_eq!(says(&cluster), Some((Outcome::Waiting, skips.into())));

    let stored = cluster.service(&web);
    let (version, mut misspelt) = (stored.meta.version, stored.spec.clone());
    label(&mut misspelt, DEVICES, "/dev/fuze");
    let refusal = control::update_service(
        &cluster.store,
        &web,
        version,
        misspelt,
        false,
        "admin",
        cluster.now,
    );
    assert!(refusal.unwrap_err().message.contains("lose all its tasks"));

    // The task stays without its device, but gets no replacement until that is back.
    offer(&mut cluster, "n2", &[FUSE], &[FUSE]);
    assert_eq!(says(&cluster).unwrap().0, Outcome::Failed);
    cluster.update(&web, |spec| spec.task.force_update += 1);
    cluster.pass(7 * SECOND);
    let task = cluster.running(&web)[0].id.clone();
    cluster.report(&task, TaskState::Failed, "no device");
    cluster.pass(30 * SECOND);
    assert!((cluster.store.tasks_of_service(&web)).all(|it| it.status.state.is_terminal()));
    for node in ["n1", "n2"] {
        offer(&mut cluster, node, &[FUSE], &[]);
    }
    cluster.pass(30 * SECOND);
    assert_eq!(nodes(&cluster, &web).len(), 2);
    assert_eq!(says(&cluster).unwrap().0, Outcome::Done);
}

#[test]
fn an_exclusive_device_passes_on_only_when_its_task_has_ended() {
    let mut cluster = Cluster::new(&["n1"]);
    let gpus = GenericResource::parse_all(&[alloc::format!("GPU={GPU}")]).unwrap();
    describe(&mut cluster, "n1", |it| {
        it.generic_resources.clone_from(&gpus);
    });
    offer(&mut cluster, "n1", &[], &[GPU]);
    let mut spec = service_spec("web", 1);
    spec.task.resources.generic_reservations = GenericResource::parse_all(&["GPU=1"]).unwrap();
    spec.update.get_or_insert_default().order = UpdateOrder::StartFirst;
    let web = cluster.create(spec).unwrap();
    let missing = "no suitable node (missing device on 1 node)";
    assert_eq!(reason(&cluster, &web), missing);
    offer(&mut cluster, "n1", &[], &[]);
    let holders = |cluster: &Cluster| -> Vec<u64> {
        let tasks = cluster.store.tasks_of_service(&web);
        let tasks = tasks.filter(|it| !it.status.state.is_terminal());
        let tasks = tasks.filter(|it| exclusive(&it.generic_resources).eq([GPU]));
        tasks.map(|it| it.spec_version).collect()
    };

    // The node does not report the end of the old task, also not to a new leader.
    cluster.silent.push(id("n1"));
    cluster.update(&web, |spec| spec.task.force_update += 1);
    cluster.run();
    assert!(cluster.running(&web).is_empty(), "it is stopped first");
    cluster.change_leader();
    cluster.silent.push(id("n1"));
    describe(&mut cluster, "n1", |it| it.generic_resources = gpus);
    assert_eq!(holders(&cluster), [1]);
    cluster.silent.clear();
    cluster.pass(7 * SECOND);
    assert_eq!(holders(&cluster), [2]);
    let latest = cluster.service(&web).latest_decision(Controller::Devices);
    assert_eq!(
        latest.unwrap().message,
        "web.1 gets example.com/gpu=0 on n1"
    );
    assert_eq!(nodes(&cluster, &web).len(), 1);
}
