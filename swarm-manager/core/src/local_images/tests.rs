use alloc::{format, string::String, vec, vec::Vec};

use swarm_model::{
    agent_call::ImageInfo,
    error::Code,
    id::{NodeId, TaskId},
    image_reference::ImageReference,
    local_images::{
        Lookup, RegistryReply, Replies, beats_registry, choose, nodes_to_ask, prepare, settle,
    },
    time::Timestamp,
    types::{
        LocalImage, Node, NodeState, Platform, Role, Service, ServiceSpec, TaskSpec, TaskState,
    },
};

use super::*;
use crate::{
    fixtures::{id, node},
    testing::Cluster,
};

fn digest(version: u64) -> String {
    format!("sha256:{version:064}")
}

/// The build with this number on a node. Managers' names begin with `m`, and those of ARM nodes
/// end with `a`.
fn build(on: &str, version: u64) -> LocalImage {
    LocalImage {
        digest: digest(version),
        platform: platform(on),
        node: id(on),
        on_manager: on.starts_with('m'),
        tagged_at: Timestamp(version),
        ..LocalImage::default()
    }
}

fn platform(node: &str) -> Platform {
    Platform {
        architecture: if node.ends_with('a') {
            "arm64"
        } else {
            "amd64"
        }
        .into(),
        os: "linux".into(),
    }
}

fn nodes() -> Vec<Node> {
    let nodes = ["m1", "m2", "w1", "w2", "wa"].map(|name| {
        let mut node = node(name);
        node.description.as_mut().unwrap().platform = platform(name);
        if name.starts_with('m') {
            node.spec.role = Role::Manager;
        }
        node
    });
    nodes.into()
}

fn name(text: &str) -> ImageReference {
    ImageReference::parse(text).unwrap()
}

/// The replies of all nodes. `NODE=N` has build N, `NODE<N` has pulled it, `NODE?` does not reply.
fn replies(text: &str) -> Replies {
    let mut replies: Replies = nodes().into_iter().map(|node| (node.id, None)).collect();
    for word in text.split_whitespace() {
        let (node, rest) = word.split_at(2);
        let Ok(version) = rest[1..].parse() else {
            replies.remove(&id::<NodeId>(node));
            continue;
        };
        // What a node says about itself does not count.
        let image = LocalImage {
            node: id("m1"),
            on_manager: true,
            ..build(node, version)
        };
        let pulled = rest.starts_with('<');
        replies.insert(
            id(node),
            Some(ImageInfo {
                image,
                pulled,
                pushed: false,
            }),
        );
    }
    replies
}

#[test]
fn managers_go_before_workers_and_later_tags_before_earlier_ones() {
    for (text, expected) in [
        ("", None),
        ("m1=1 m2=2", Some(("m2", 2))),
        ("m1=1 w1=9", Some(("m1", 1))),
        ("w1=2 w2=1", Some(("w1", 2))),
        ("m1<1", None),
        ("m1=1 w1<2 m2?", Some(("m1", 1))),
        ("w1=9 m1<1", None),
        ("w1=9 w2<1", None),
        ("w1=9 m2?", None),
        ("w1=9 w2?", Some(("w1", 9))),
        ("wa=1", Some(("wa", 1))),
        ("m1=2 wa=1", None),
    ] {
        let expected = expected.map(|(node, version)| build(node, version));
        assert_eq!(choose(&nodes(), &replies(text), &[]), expected, "{text}");
    }
    let mut malformed = replies("w1=1");
    for found in malformed.values_mut().flatten() {
        found.image.digest = "sha256:../x".into();
    }
    assert_eq!(choose(&nodes(), &malformed, &[]), None);
}

#[test]
fn a_services_image_stands_in_only_for_a_member_that_does_not_reply() {
    let pinned = [build("m2", 2), build("m9", 3)];
    let chosen = |text| choose(&nodes(), &replies(text), &pinned);
    assert_eq!(chosen("m1=1 m2?"), Some(build("m2", 2)));
    assert_eq!(chosen("m1=1"), Some(build("m1", 1)));
}

#[test]
fn a_node_that_is_down_is_not_asked() {
    let mut nodes = nodes();
    nodes[3].status.state = NodeState::Down;
    let others: Vec<NodeId> = (nodes.iter().map(|node| node.id.clone()))
        .filter(|node| *node != nodes[3].id)
        .collect();
    assert_eq!(nodes_to_ask(&nodes), others);
}

#[test]
fn a_worker_gains_no_registrys_name_by_an_outage() {
    use RegistryReply::{Denied, Failed, Found, NotFound, Unreachable};
    // The reply; a manager's image, a worker's `app`, a worker's `registry.example/app`.
    for (reply, expected) in [
        (Found, [false, false, false]),
        (NotFound, [true, true, true]),
        (Denied, [true, true, false]),
        (Unreachable, [true, true, false]),
        (Failed, [true, false, false]),
    ] {
        let private = "registry.example/app";
        let beats = [("m1", private), ("w1", "app"), ("w1", private)]
            .map(|(node, text)| beats_registry(&build(node, 1), &name(text), reply));
        assert_eq!(beats, expected, "{reply:?}");
    }
}

fn spec(image: &str, local_image: Option<LocalImage>) -> TaskSpec {
    let mut spec = ServiceSpec::replicated("app", image, 1).task;
    spec.local_image = local_image;
    spec
}

#[test]
fn a_name_is_looked_up_again_only_when_the_tasks_are_replaced() {
    type Edit = fn(&mut TaskSpec);
    let scale: Edit = |spec| spec.placement.max_replicas = 3;
    let env: Edit = |spec| spec.container.env.push("A=1".into());
    let force: Edit = |spec| spec.force_update += 1;
    let [first, second] = [1, 2].map(|version| format!("app:latest@{}", digest(version)));
    let untagged = format!("app@{}", digest(1));
    let (pin, app) = (Some(build("m1", 1)), Lookup::Name(name("app")));
    for (stored, local, sent, edit, lookup, keeps) in [
        ("app", true, "app", scale, Lookup::Nothing, true),
        ("app", false, "app", scale, Lookup::Nothing, false),
        ("app", true, "app", env, app.clone(), true),
        ("other", true, "app", scale, app.clone(), false),
        (&first, true, &first, env, Lookup::Nothing, true),
        (&first, true, &first, force, app.clone(), true),
        (&first, false, &first, force, Lookup::Nothing, false),
        (&untagged, true, &untagged, force, Lookup::Nothing, true),
        (
            &first,
            true,
            &second,
            scale,
            Lookup::Origin(name(&second)),
            false,
        ),
    ] {
        let mut service = Service::default();
        service.spec.task = spec(stored, pin.clone().filter(|_| local));
        let mut next = spec(sent, None);
        edit(&mut next);
        assert_eq!(
            prepare(&mut next, Some(&service)),
            lookup,
            "{stored} {sent}"
        );
        assert_eq!(next.local_image.is_some(), keeps, "{stored} {sent}");
    }
}

#[test]
fn a_pin_moves_only_forward_and_never_from_a_manager_to_a_worker() {
    use RegistryReply::{Found, NotFound};
    let pinned = |(node, version)| {
        let image = format!("app:latest@{}", digest(version));
        spec(&image, Some(build(node, version)))
    };
    for (before, found, registry, after) in [
        (("m1", 1), ("m2", 2), NotFound, ("m2", 2)),
        (("m1", 2), ("m2", 1), NotFound, ("m1", 2)),
        (("m1", 1), ("w1", 9), NotFound, ("m1", 1)),
        (("w1", 9), ("m1", 1), NotFound, ("m1", 1)),
        (("m1", 1), ("m1", 2), Found, ("m1", 1)),
    ] {
        let (mut spec, found) = (pinned(before), build(found.0, found.1));
        settle(&mut spec, &name("app"), Some(found), registry);
        assert_eq!(spec, pinned(after), "{before:?} {registry:?}");
    }
    let mut unpinned = spec("app", Some(build("m1", 1)));
    settle(&mut unpinned, &name("app"), None, NotFound);
    assert_eq!(unpinned, spec("app", Some(build("m1", 1))));
    settle(&mut unpinned, &name("app"), None, Found);
    assert_eq!(unpinned, spec("app", None));
}

/// A swarm with the manager `m1`, and a task on `w1`.
fn swarm(local_image: Option<LocalImage>) -> (Cluster, TaskId) {
    let mut swarm = Cluster::new(&["m1", "w1", "w2", "w3"]);
    let mut spec = ServiceSpec::replicated("app", "app", 1);
    spec.task.placement.constraints = vec!["node.hostname==w1".into()];
    spec.task.local_image = local_image;
    let service = swarm.create(spec).unwrap();
    let task = swarm.store.tasks_of_service(&service).next().unwrap();
    let task = task.id.clone();
    (swarm, task)
}

#[test]
fn a_node_may_copy_only_the_image_of_its_own_live_task() {
    let (mut swarm, task) = swarm(Some(build("w3", 1)));
    let refusal = |swarm: &Cluster, node| {
        let transfer = Transfer::of(&swarm.store, &id(node), &task);
        transfer.err().map(|error| error.code)
    };
    assert_eq!(refusal(&swarm, "w2"), Some(Code::PermissionDenied));
    let transfer = Transfer::of(&swarm.store, &id("w1"), &task).unwrap();
    assert_eq!(transfer.reference.digest(), Some(digest(1).as_str()));
    assert_eq!(transfer.sources(&[]), ["w3", "m1", "w2"].map(id::<NodeId>));
    assert_eq!(
        transfer.sources(&[id("w3"), id("m1")]),
        [id::<NodeId>("w2")]
    );
    let accepts = |image| transfer.accepts(&id("w2"), &image);
    assert!(accepts(build("w2", 1)));
    assert!(!accepts(build("w2", 2)) && !accepts(build("wa", 1)));
    swarm.report(&task, TaskState::Rejected, "");
    assert_eq!(refusal(&swarm, "w1"), Some(Code::PermissionDenied));
}

#[test]
fn an_image_without_a_digest_comes_only_from_a_manager() {
    let (swarm, task) = swarm(None);
    let transfer = Transfer::of(&swarm.store, &id("w1"), &task).unwrap();
    assert_eq!(transfer.sources(&[]), [id::<NodeId>("m1")]);
    assert!(transfer.accepts(&id("m1"), &build("m1", 1)));
    assert!(!transfer.accepts(&id("w2"), &build("w2", 1)));
}

#[test]
fn a_task_waits_for_a_node_that_can_get_and_run_its_image() {
    let (mut swarm, task) = swarm(Some(build("wa", 1)));
    let state = |swarm: &Cluster| swarm.store.task(&task).unwrap().status.state;
    assert_eq!(state(&swarm), TaskState::Pending);
    swarm.edit_node("w1", |node| {
        node.description.as_mut().unwrap().platform.architecture = "aarch64".into();
    });
    assert_eq!(state(&swarm), TaskState::Assigned);
}
