//! New content through a stack and by hand, rollbacks, and the removal of versions.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::ServiceId,
    labels::start::AFTER,
    requests::{Rotation, find_file},
    store::StoreError,
    types::{
        FailureAction, FileReference, SecretDriver, ServiceMode, ServiceSpec, Task, TaskState,
        UpdateConfig, UpdateState,
    },
};

use super::*;
use crate::{
    control::{create_file, remove_file, update_service},
    fixtures::{file_spec, service_spec},
    leader::RETENTION,
    testing::Cluster,
};

const SECRET: FileKind = FileKind::Secret;
/// Longer than an update of two tasks takes.
const UPDATE: Duration = Duration::from_secs(15);

fn of_stack(stack: &str, data: &str) -> FileSpec {
    let mut spec = file_spec("key");
    spec.annotations.labels = [(STACK_LABEL.into(), stack.into())].into();
    spec.data = data.as_bytes().to_vec().into();
    spec
}

/// A cluster whose stack `st` has the secret `key` with the content `one`.
fn swarm() -> Cluster {
    let mut it = Cluster::new(&["n1"]);
    let made = create_file(
        &it.store,
        SECRET,
        of_stack("st", "one"),
        it.now,
        &mut it.rng,
    );
    it.commit(made.unwrap().1);
    it
}

fn current(cluster: &Cluster) -> FileId {
    find_file(&cluster.store, SECRET, "key").unwrap().id.clone()
}

fn user(cluster: &mut Cluster, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> ServiceId {
    let mut spec = service_spec(name, 2);
    spec.task.container.secrets.push(FileReference {
        file: current(cluster),
        name: "key".into(),
        target: "key".into(),
        ..FileReference::default()
    });
    edit(&mut spec);
    let id = cluster.create(spec).unwrap();
    cluster.run();
    id
}

fn in_stack(spec: &mut ServiceSpec) {
    (spec.annotations.labels).insert(STACK_LABEL.into(), "st".into());
}

fn deploy(it: &mut Cluster, spec: &FileSpec) -> Result<FileId, String> {
    let id = current(it);
    let version = it.store.file(SECRET, &id).unwrap().meta.version;
    let made = deploy_file(&it.store, SECRET, &id, version, spec, it.now, &mut it.rng);
    let (id, transaction) = made.map_err(|error| error.message)?;
    it.commit(transaction);
    Ok(id)
}

fn decide(it: &mut Cluster, data: &str) -> Result<(Rotation, Transaction), String> {
    let data = data.as_bytes().to_vec().into();
    rotate_file(&it.store, SECRET, "key", &data, it.now, &mut it.rng).map_err(|it| it.message)
}

fn rotate(cluster: &mut Cluster, data: &str) -> Rotation {
    let (rotation, transaction) = decide(cluster, data).unwrap();
    cluster.commit(transaction);
    rotation
}

fn roll_back(it: &mut Cluster, id: &ServiceId) {
    let (version, spec) = (it.service(id).meta.version, ServiceSpec::default());
    it.commit(update_service(&it.store, id, version, spec, true, "admin", it.now).unwrap());
    it.pass(UPDATE);
}

fn text(file: &StoredFile) -> &str {
    str::from_utf8(file.spec.data.bytes()).unwrap()
}

/// What the running tasks read.
fn read<'a>(cluster: &'a Cluster, id: &ServiceId) -> Vec<&'a str> {
    let tasks = cluster.running(id).into_iter();
    let files = tasks.map(|it| {
        cluster
            .store
            .file(SECRET, &it.spec.container.secrets[0].file)
    });
    files.map(|file| text(file.unwrap())).collect()
}

fn stored(cluster: &Cluster) -> Vec<&str> {
    let mut all: Vec<&str> = cluster.store.files().map(text).collect();
    all.sort_unstable();
    all
}

/// Lets time pass in one step, in which no agent reports.
fn wait(cluster: &mut Cluster, time: Duration) -> Vec<&str> {
    cluster.settle();
    cluster.uptime += time;
    cluster.settle();
    stored(cluster)
}

fn the_second_spec_fails(task: &Task, _now: Timestamp) -> TaskState {
    if task.spec_version == 2 && task.desired_state == TaskState::Running {
        TaskState::Failed
    } else {
        task.desired_state
    }
}

#[test]
fn a_stack_replaces_only_its_own_content_and_equal_content_makes_no_version() {
    let mut cluster = swarm();
    let (one, web) = (current(&cluster), user(&mut cluster, "web", in_stack));
    for same in ["one", ""] {
        assert_eq!(deploy(&mut cluster, &of_stack("st", same)), Ok(one.clone()));
    }
    for foreign in [of_stack("other", "two"), file_spec("key")] {
        let refused = deploy(&mut cluster, &foreign).unwrap_err();
        assert_eq!(refused, "only updates to Labels are allowed");
    }
    let before = cluster.service(&web).clone();
    let two = deploy(&mut cluster, &of_stack("st", "two")).unwrap();
    assert_eq!(
        (current(&cluster), cluster.service(&web)),
        (two.clone(), &before)
    );
    assert_eq!(cluster.store.current_files(SECRET).count(), 1);
    let retired = find_file(&cluster.store, SECRET, one.as_str()).unwrap();
    let (spec, version) = (retired.spec.clone(), retired.meta.version);
    let refused = update_file(&cluster.store, SECRET, &one, version, &spec, cluster.now);
    assert!(refused.unwrap_err().message.contains("retired version"));
    let snapshot = serde_json::to_vec(&cluster.store).unwrap();
    assert_eq!(
        serde_json::from_slice::<Store>(&snapshot).unwrap(),
        cluster.store
    );

    cluster.update(&web, |spec| spec.task.container.secrets[0].file = two);
    cluster.pass(UPDATE);
    assert_eq!(read(&cluster, &web), ["two"; 2]);
    roll_back(&mut cluster, &web);
    assert_eq!(read(&cluster, &web), ["one"; 2]);
    let decisions = cluster.service(&web).decisions.iter();
    let actions: Vec<&str> = decisions.map(|it| it.action.as_str()).collect();
    assert_eq!(actions, ["rotate", "restore"]);
    // The file is changed back, and the service has that version already.
    assert_eq!(deploy(&mut cluster, &of_stack("st", "one")), Ok(one));
    assert_eq!(stored(&cluster), ["one", "two"]);
}

#[test]
fn a_template_or_a_driver_is_content_and_new_content_is_checked() {
    let mut cluster = swarm();
    let template = |text| FileSpec {
        is_template: true,
        ..of_stack("st", text)
    };
    let one = current(&cluster);
    assert_ne!(deploy(&mut cluster, &template("one")).unwrap(), one);
    assert!(deploy(&mut cluster, &template("{{")).is_err());
    for bad in ["{{", ""] {
        assert!(decide(&mut cluster, bad).is_err(), "{bad}");
    }
    let two = rotate(&mut cluster, "two").file;
    assert_eq!(
        cluster.store.file(SECRET, &two).unwrap().spec,
        template("two")
    );
    let mut external = of_stack("st", "");
    external.driver = Some(SecretDriver {
        name: "vault".into(),
        ..SecretDriver::default()
    });
    assert_ne!(deploy(&mut cluster, &external).unwrap(), two);
    let refused = decide(&mut cluster, "three").unwrap_err();
    assert!(refused.contains("from the driver vault"), "{refused}");
}

#[test]
fn a_rotation_rolls_services_runs_no_job_and_is_repeated_after_a_rollback() {
    let mut cluster = swarm();
    let web = user(&mut cluster, "web", |_| {});
    let job = user(&mut cluster, "job", |it| it.mode = ServiceMode::GlobalJob);
    let (run, tasks) = (cluster.service(&job).job_status, cluster.table(&job));
    assert!(decide(&mut cluster, "one").unwrap().1.is_empty());
    let rotation = rotate(&mut cluster, "two");
    let services = rotation.services.iter().map(|it| (&it.id, it.is_job));
    assert_eq!(services.collect::<Vec<_>>(), [(&job, true), (&web, false)]);
    cluster.pass(UPDATE);
    assert_eq!(read(&cluster, &web), ["two"; 2]);
    let after = cluster.service(&job);
    assert_eq!(after.spec.task.container.secrets[0].file, rotation.file);
    assert_eq!((after.job_status, cluster.table(&job)), (run, tasks));

    roll_back(&mut cluster, &web);
    assert_eq!(read(&cluster, &web), ["one"; 2]);
    let again = rotate(&mut cluster, "two");
    assert_eq!((again.is_new, again.services.len()), (false, 1));
    cluster.pass(UPDATE);
    assert_eq!(read(&cluster, &web), ["two"; 2]);
}

#[test]
fn content_that_fails_is_rolled_back_or_can_be_corrected() {
    let mut cluster = swarm();
    cluster.conduct = the_second_spec_fails;
    let pauses = user(&mut cluster, "pauses", |_| {});
    let returns = user(&mut cluster, "returns", |spec| {
        spec.update = Some(UpdateConfig {
            failure_action: FailureAction::Rollback,
            ..UpdateConfig::default()
        });
    });
    let good = cluster.service(&pauses).spec.clone();
    rotate(&mut cluster, "bad");
    cluster.pass(UPDATE * 2);
    assert_eq!(read(&cluster, &returns), ["one"; 2]);
    let status = cluster.service(&pauses).update_status.as_ref();
    assert_eq!(status.unwrap().state, UpdateState::Paused);
    rotate(&mut cluster, "two");
    // The leader has not even begun this update.
    rotate(&mut cluster, "three");
    cluster.pass(UPDATE * 4);
    for id in [&pauses, &returns] {
        assert_eq!(read(&cluster, id), ["three"; 2]);
    }
    assert_eq!(cluster.service(&pauses).previous_spec, Some(good));
}

#[test]
fn no_start_order_delays_a_rotation() {
    let mut cluster = swarm();
    let db = cluster.create(service_spec("db", 1)).unwrap();
    let web = user(&mut cluster, "web", |spec| {
        spec.annotations.labels = [(AFTER.into(), "db:healthy".into())].into();
    });
    let scale = |cluster: &mut Cluster, replicas| {
        cluster.update(&db, |spec| spec.mode = ServiceMode::Replicated { replicas });
        cluster.pass(UPDATE);
    };
    scale(&mut cluster, 0);
    for data in ["two", "three"] {
        rotate(&mut cluster, data);
        cluster.pass(UPDATE);
    }
    assert_eq!(wait(&mut cluster, RETENTION), ["three", "two"]);
    assert_eq!(read(&cluster, &web), ["three"; 2]);
}

#[test]
fn a_retired_version_cannot_be_removed_while_a_paused_update_has_tasks_with_it() {
    let mut cluster = swarm();
    cluster.conduct = the_second_spec_fails;
    let (one, web) = (current(&cluster), user(&mut cluster, "web", |_| {}));
    rotate(&mut cluster, "two");
    cluster.pass(UPDATE);
    let refusal = remove_file(&cluster.store, SECRET, &one, cluster.now).unwrap_err();
    assert!(refusal.message.contains("web"), "{refusal:?}");
    roll_back(&mut cluster, &web);
    assert_eq!(read(&cluster, &web), ["one"; 2]);
}

#[test]
fn the_rollback_of_an_update_keeps_the_content_of_a_later_rotation() {
    let mut cluster = swarm();
    cluster.create(service_spec("db", 1)).unwrap();
    let web = user(&mut cluster, "web", |spec| {
        spec.annotations.labels = [(AFTER.into(), "db:healthy".into())].into();
    });
    cluster.update(&web, |spec| spec.task.container.image = "new".into());
    cluster.run();
    let status = cluster.service(&web).update_status.as_ref().unwrap();
    assert_eq!(status.state, UpdateState::Updating);
    let (_, transaction) = decide(&mut cluster, "two").unwrap();
    cluster.commit(transaction);
    assert_eq!(cluster.service(&web).spec.task.container.image, "new");
    roll_back(&mut cluster, &web);
    assert_ne!(cluster.service(&web).spec.task.container.image, "new");
    assert_eq!(read(&cluster, &web), ["two"; 2]);
}

#[test]
fn a_rotation_is_made_for_all_services_or_for_none() {
    let mut cluster = swarm();
    cluster.conduct = the_second_spec_fails;
    let web = user(&mut cluster, "web", |_| {});
    let (_, overtaken) = decide(&mut cluster, "two").unwrap();
    cluster.update(&web, |spec| spec.task.container.image = "broken".into());
    let refused = cluster.store.clone().apply(u64::MAX, overtaken);
    assert!(matches!(refused, Err(StoreError::Stale { .. })));
    cluster.pass(UPDATE);
    let refused = decide(&mut cluster, "two").unwrap_err();
    assert!(refused.contains("service web is paused"), "{refused}");
    roll_back(&mut cluster, &web);
    for name in ["a", "b", "c", "d"] {
        user(&mut cluster, name, |spec| {
            spec.mode = ServiceMode::Replicated { replicas: 0 };
            let variables = (0..9).map(|it| format!("V{it}={}", "x".repeat(100_000)));
            spec.task.container.env = variables.collect();
        });
    }
    let refused = decide(&mut cluster, "two").unwrap_err();
    assert!(refused.contains("5 services at once"), "{refused}");
}

#[test]
fn a_version_goes_after_its_retention_once_no_spec_or_task_needs_it() {
    let mut cluster = swarm();
    let web = user(&mut cluster, "web", |spec| {
        spec.annotations.labels = [(STACK_LABEL.into(), "st".into())].into();
    });
    // No agent reports, so the tasks with the first version do not stop.
    for data in ["two", "three", "four"] {
        let file = deploy(&mut cluster, &of_stack("st", data)).unwrap();
        cluster.update(&web, |spec| spec.task.container.secrets[0].file = file);
    }
    for data in ["unused", "last"] {
        deploy(&mut cluster, &of_stack("st", data)).unwrap();
    }
    let half = RETENTION / 2;
    assert!(wait(&mut cluster, half).contains(&"unused"));
    cluster.set_clock(86_400);
    cluster.change_leader();
    assert!(wait(&mut cluster, half).contains(&"unused"));
    let left = wait(&mut cluster, half);
    assert!(
        !left.contains(&"unused") && left.contains(&"one"),
        "{left:?}"
    );
    cluster.run();
    cluster.pass(UPDATE * 2);
    assert_eq!(wait(&mut cluster, half).len(), 5);

    // These releases push the others out of the history. "four" is the target of a rollback.
    for number in 0..10 {
        let image = format!("nginx:1.{number}");
        cluster.update(&web, |spec| spec.task.container.image = image);
    }
    assert_eq!(wait(&mut cluster, half), ["four", "last"]);
}

#[test]
fn removing_a_secret_removes_its_versions_unless_a_service_uses_one() {
    let mut cluster = swarm();
    let web = user(&mut cluster, "web", |_| {});
    let two = deploy(&mut cluster, &of_stack("st", "two")).unwrap();
    let three = deploy(&mut cluster, &of_stack("st", "three")).unwrap();
    cluster.commit(remove_file(&cluster.store, SECRET, &two, cluster.now).unwrap());
    assert_eq!(stored(&cluster), ["one", "three"]);
    let refused = remove_file(&cluster.store, SECRET, &three, cluster.now).unwrap_err();
    let text = "secret 'key' is in use by the following service: web";
    assert_eq!(refused.message, text);
    cluster.update(&web, |spec| spec.task.container.secrets.clear());
    cluster.commit(remove_file(&cluster.store, SECRET, &three, cluster.now).unwrap());
    assert_eq!(cluster.store.files().count(), 0);
}

#[test]
fn a_stacks_new_secrets_reach_the_services_outside_it_and_roll_back_together() {
    let mut cluster = swarm();
    let certificate = |data| {
        let mut spec = of_stack("st", data);
        spec.annotations.name = "certificate".into();
        spec
    };
    let Cluster {
        store, now, rng, ..
    } = &mut cluster;
    let (file, made) = create_file(store, SECRET, certificate("first"), *now, rng).unwrap();
    cluster.commit(made);
    let proxy = user(&mut cluster, "proxy", |spec| {
        spec.task.container.secrets.push(FileReference {
            file: file.clone(),
            name: "certificate".into(),
            target: "certificate".into(),
            ..FileReference::default()
        });
    });
    let before = cluster.service(&proxy).spec.clone();

    deploy(&mut cluster, &of_stack("st", "two")).unwrap();
    let Cluster {
        store, now, rng, ..
    } = &mut cluster;
    let version = store.file(SECRET, &file).unwrap().meta.version;
    let made = deploy_file(
        store,
        SECRET,
        &file,
        version,
        &certificate("second"),
        *now,
        rng,
    );
    cluster.commit(made.unwrap().1);
    cluster.pass(UPDATE);
    assert_eq!(read(&cluster, &proxy), ["two"; 2]);

    roll_back(&mut cluster, &proxy);
    assert_eq!(cluster.service(&proxy).spec, before);
}
