use alloc::vec;

use serde_json::{Value, json};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, FileInfo},
    types::{
        EndpointMode, FileData, FileReference, FileSpec, PortConfig, Protocol, PublishMode,
        SecretDriver, ServiceSpec, TaskState,
    },
};

use super::*;
use crate::{
    control::{create_file, update_file},
    dispatch::assignments_for,
    fixtures::{file_spec, id, port, publish, service_spec},
    testing::Cluster,
};

fn with_driver(name: &str) -> FileSpec {
    let mut spec = file_spec("key");
    spec.annotations.labels = [("path".into(), "db".into())].into();
    spec.data = FileData::default();
    spec.driver = Some(SecretDriver {
        name: name.into(),
        ..SecretDriver::default()
    });
    spec
}

/// A swarm with the secret `key` of the driver `vault`, and the spec of a service that uses it.
fn swarm() -> (Cluster, FileId, ServiceSpec) {
    let mut cluster = Cluster::new(&["n1"]);
    let (store, now, secret) = (&cluster.store, cluster.now, with_driver("vault"));
    let made = create_file(store, FileKind::Secret, secret, now, &mut cluster.rng);
    let (file, transaction) = made.unwrap();
    cluster.commit(transaction);
    let mut spec = service_spec("web", 1);
    spec.task.container.secrets = vec![FileReference {
        file: file.clone(),
        name: "key".into(),
        target: "key".into(),
        ..FileReference::default()
    }];
    (cluster, file, spec)
}

fn start(cluster: &mut Cluster, spec: ServiceSpec) -> Task {
    let service = cluster.create(spec).unwrap();
    cluster.run();
    cluster.running(&service)[0].clone()
}

#[test]
fn only_a_secret_without_data_has_a_driver_and_keeps_it() {
    let (mut cluster, key, _) = swarm();
    let with_data = FileSpec {
        data: vec![1].into(),
        ..with_driver("vault")
    };
    for (kind, spec, text) in [
        (FileKind::Config, with_driver("vault"), "a config cannot"),
        (FileKind::Secret, with_driver(""), "must have a name"),
        (FileKind::Secret, with_data, "cannot have data"),
    ] {
        let refused = create_file(&cluster.store, kind, spec, cluster.now, &mut cluster.rng);
        let refused = refused.unwrap_err().message;
        assert!(refused.contains(text), "{refused}");
    }
    let (store, kind) = (&cluster.store, FileKind::Secret);
    let version = store.file(kind, &key).unwrap().meta.version;
    let updates = [with_driver("vault"), with_driver("other"), file_spec("key")];
    let taken = updates.map(|it| update_file(store, kind, &key, version, &it, cluster.now).is_ok());
    assert_eq!(taken, [true, false, false]);
}

#[test]
fn the_request_for_a_secret_has_swarmkits_fields() {
    let (mut cluster, key, mut spec) = swarm();
    spec.annotations.labels = [("team".into(), "shop".into())].into();
    spec.task.container.hostname = "www".into();
    let dns = PortConfig {
        name: "dns".into(),
        protocol: Protocol::Udp,
        publish_mode: PublishMode::Host,
        ..port(5353, 53)
    };
    let mut endpoint = publish(&[dns]);
    endpoint.mode = EndpointMode::DnsRoundRobin;
    spec.endpoint = Some(endpoint);
    let task = start(&mut cluster, spec);
    let (plugin, sent) = request(&cluster.store, &task.node, &task.id, &key).unwrap();
    let expected = json!({
        "SecretName": "key",
        "SecretLabels": {"path": "db"},
        "ServiceHostname": "www",
        "ServiceID": task.service,
        "ServiceName": "web",
        "ServiceLabels": {"team": "shop"},
        "TaskID": task.id,
        "TaskName": format!("web.1.{}", task.id),
        "TaskImage": "nginx:1",
        "NodeID": task.node,
        "ServiceEndpointSpec": {"Mode": 1, "Ports": [
            {"Name": "dns", "Protocol": 1, "TargetPort": 53, "PublishedPort": 5353, "PublishMode": 1},
        ]},
    });
    assert_eq!((plugin.as_str(), json!(sent)), ("vault", expected));
}

#[test]
fn a_node_gets_only_the_values_of_its_own_live_tasks() {
    let (mut cluster, key, mut spec) = swarm();
    let plain = cluster.create_file(FileKind::Secret, "plain");
    spec.task.container.secrets.push(plain.clone());
    let task = start(&mut cluster, spec);
    let other = start(&mut cluster, service_spec("other", 1));
    let code = |cluster: &Cluster, node: &str, task: &Task, secret: &FileId| {
        let refusal = request(&cluster.store, &id(node), &task.id, secret).err();
        refusal.map(|it| it.code)
    };
    let denied = Some(Code::PermissionDenied);
    assert_eq!(code(&cluster, "n1", &task, &key), None);
    assert_eq!(code(&cluster, "n2", &task, &key), denied);
    assert_eq!(code(&cluster, "n1", &other, &key), denied);
    assert_eq!(code(&cluster, "n1", &task, &plain.file), denied);
    cluster.report(&task.id, TaskState::Failed, "exit 1");
    assert_eq!(code(&cluster, "n1", &task, &key), denied);
}

#[test]
fn a_node_gets_a_secret_with_a_driver_without_data() {
    let (mut cluster, key, spec) = swarm();
    cluster.create(spec).unwrap();
    cluster.run();

    let assigned = assignments_for(&cluster.store, &id("n1"));
    let file = Assignment::File(FileInfo {
        id: key.clone(),
        has_driver: true,
        ..FileInfo::default()
    });
    assert_eq!(assigned.get(&AssignmentKey::File(key)), Some(&file));
}

#[test]
fn a_value_is_base64_within_dockers_limit_and_errors_do_not_quote_it() {
    let read = |reply: Value| {
        let value = value_in("vault", reply.as_object().unwrap());
        value.map_err(|failure| failure.message)
    };
    for reply in [
        json!({"Value": "a2V5", "DoNotReuse": true}),
        json!({"value": "a2\nV5\n"}),
    ] {
        assert_eq!(read(reply).unwrap().bytes(), b"key");
    }
    let sized = |end: &str| json!({"Value": "AAAA".repeat(170_666) + end});
    assert_eq!(read(sized("AA==")).unwrap().bytes().len(), 511_999);
    let size = "Value must be larger than 0 and less than 512000 bytes";
    for (reply, reason) in [
        (json!({}), "it has no Value"),
        (json!({"Value": 4711}), "it has no Value"),
        (json!({"Value": "my password"}), "Value is not base64"),
        (json!({"Value": ""}), size),
        (sized("AAA="), size),
    ] {
        let text = format!("plugin vault: SecretProvider.GetSecret: invalid reply: {reason}");
        assert_eq!(read(reply), Err(text));
    }
}
