//! Secrets and configs: what may be stored, changed, used and removed.

use alloc::vec::Vec;

use swarm_model::{
    requests::find_file,
    types::{FileKind, FileReference, FileSpec},
};

use super::*;
use crate::{
    control::{create_file, remove_file, update_file},
    fixtures::file_spec,
};

#[test]
fn names_and_sizes_of_secrets_and_configs_have_dockers_limits() {
    let mut cluster = Cluster::new(&["n1"]);
    let mut try_create = |kind, spec: FileSpec| {
        let (store, now) = (&cluster.store, cluster.now);
        create_file(store, kind, spec, now, &mut cluster.rng).map_err(|error| error.message)
    };
    let named = |name: &str| file_spec(name);
    let sized = |bytes: usize| FileSpec {
        data: alloc::vec![0; bytes].into(),
        ..file_spec("x")
    };
    for good in ["x", "a.b_c-d", "7", &"a".repeat(64)] {
        assert!(try_create(FileKind::Secret, named(good)).is_ok(), "{good}");
    }
    let name = "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]";
    let secret = "secret data must be larger than 0 and less than 512000 bytes";
    let config = "config data must be larger than 0 and less than 1024000 bytes";
    for (kind, spec, text) in [
        (FileKind::Secret, named(""), "name must be provided"),
        (FileKind::Secret, named("a/b"), name),
        (FileKind::Config, named("../x"), name),
        (FileKind::Config, named("a-"), name),
        (FileKind::Secret, named(&"a".repeat(65)), name),
        (FileKind::Secret, sized(0), secret),
        (FileKind::Secret, sized(512_000), secret),
        (FileKind::Config, sized(1_024_000), config),
    ] {
        assert_eq!(try_create(kind, spec).unwrap_err(), text);
    }
    assert!(try_create(FileKind::Secret, sized(511_999)).is_ok());
    assert!(try_create(FileKind::Config, sized(1_023_999)).is_ok());
}

#[test]
fn secrets_and_configs_have_separate_names() {
    let mut cluster = Cluster::new(&["n1"]);
    let secret = cluster.create_file(FileKind::Secret, "key").file;
    let config = cluster.create_file(FileKind::Config, "key").file;
    let found = |kind| find_file(&cluster.store, kind, "key").unwrap().id.clone();
    assert_eq!(found(FileKind::Secret), secret);
    assert_eq!(found(FileKind::Config), config);
    let missing = find_file(&cluster.store, FileKind::Secret, config.as_str());
    let text = format!("secret {config} not found");
    assert_eq!(missing.unwrap_err().message, text);
    let (store, now, spec) = (&cluster.store, cluster.now, file_spec("key"));
    let taken = create_file(store, FileKind::Config, spec, now, &mut cluster.rng).unwrap_err();
    let refused = (taken.code, taken.message.as_str());
    assert_eq!(refused, (Code::AlreadyExists, "config key already exists"));
}

#[test]
fn only_labels_of_a_secret_can_change() {
    let mut cluster = Cluster::new(&["n1"]);
    let id = cluster.create_file(FileKind::Secret, "key").file;
    let version = cluster
        .store
        .file(FileKind::Secret, &id)
        .unwrap()
        .meta
        .version;
    let update = |cluster: &Cluster, spec: &FileSpec| {
        let (store, now) = (&cluster.store, cluster.now);
        update_file(store, FileKind::Secret, &id, version, spec, now)
    };
    let mut labelled = file_spec("key");
    labelled.annotations.labels = [("a".to_string(), "b".to_string())].into();
    // A client that lists secrets does not get their content and sends none back.
    let unseen = FileSpec {
        data: Vec::new().into(),
        ..labelled.clone()
    };
    let other_data = FileSpec {
        data: b"other".to_vec().into(),
        ..labelled.clone()
    };
    for changed in [file_spec("other"), other_data] {
        let refused = update(&cluster, &changed).unwrap_err().message;
        assert_eq!(refused, "only updates to Labels are allowed");
    }
    assert!(update(&cluster, &labelled).is_ok());
    let relabelled = update(&cluster, &unseen).unwrap();
    cluster.commit(relabelled);
    assert_eq!(
        cluster.store.file(FileKind::Secret, &id).unwrap().spec,
        labelled
    );
    let late = update(&cluster, &unseen).unwrap_err().message;
    assert_eq!(late, "update out of sequence");
}

#[test]
fn a_secret_in_use_stays_and_its_services_are_named() {
    let mut cluster = Cluster::new(&["n1"]);
    let key = cluster.create_file(FileKind::Secret, "key");
    let remove = |cluster: &Cluster| {
        let (store, now) = (&cluster.store, cluster.now);
        remove_file(store, FileKind::Secret, &key.file, now)
    };
    let mut services = Vec::new();
    for name in ["web", "db"] {
        let mut spec = service_spec(name, 1);
        spec.task.container.secrets.push(key.clone());
        services.push(cluster.create(spec).unwrap());
    }
    let refused = remove(&cluster).unwrap_err();
    let text = "secret 'key' is in use by the following services: db, web";
    assert_eq!(refused.code, Code::InvalidArgument);
    assert_eq!(refused.message, text);
    for id in services {
        cluster.update(&id, |spec| spec.task.container.secrets.clear());
    }
    let removed = remove(&cluster).unwrap();
    cluster.commit(removed);
    assert_eq!(cluster.store.files().count(), 0);
}

#[test]
fn bad_references_to_secrets_and_configs_are_refused_with_dockers_texts() {
    let mut cluster = Cluster::new(&["n1"]);
    let key = cluster.create_file(FileKind::Secret, "key");
    let conf = cluster.create_file(FileKind::Config, "conf");
    let at = |file: &FileReference, target: &str| FileReference {
        target: target.to_string(),
        ..file.clone()
    };
    let unnamed = FileReference {
        name: String::new(),
        ..key.clone()
    };
    let no_target = "malformed file secret reference, invalid target file name provided";
    let clash = "secret references 'key' and 'key' have a conflicting target: 'key'";
    let shadow = "config references 'key' and 'conf' have a conflicting target: '/run/secrets/key'";
    for (secrets, configs, text) in [
        (
            alloc::vec![unnamed],
            Vec::new(),
            "malformed secret reference",
        ),
        ([at(&key, "")].into(), Vec::new(), no_target),
        ([at(&key, "a/")].into(), Vec::new(), no_target),
        ([at(&key, "a/..")].into(), Vec::new(), no_target),
        (
            [at(&key, "../../../../key")].into(),
            [at(&conf, "/etc/.././key")].into(),
            "config references 'key' and 'conf' have a conflicting target: '/etc/.././key'",
        ),
        ([key.clone(), key.clone()].into(), Vec::new(), clash),
        (
            [key.clone()].into(),
            [at(&conf, "/run/secrets/key")].into(),
            shadow,
        ),
        ([conf.clone()].into(), Vec::new(), "secret not found: conf"),
        (
            [at(&key, "/data")].into(),
            Vec::new(),
            "ContainerSpec: duplicate mount point: /data",
        ),
    ] {
        let spec = changed(|spec| {
            spec.task.container.mounts = [mount("/data/")].into();
            spec.task.container.secrets = secrets;
            spec.task.container.configs = configs;
        });
        let refused = (Code::InvalidArgument, text.to_string());
        assert_eq!(refusal(&mut cluster, spec), refused);
    }
}
